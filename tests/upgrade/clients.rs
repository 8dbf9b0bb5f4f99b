//! Clients that use the example cluster by all protocols while its processes are replaced.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use filegrid_harness::ftp::PASSWORD;

/// Schemes of URLs with the ports of their listeners, counted from the first port of a node.
const SCHEMES: [(&str, u16); 5] = [("ftp", 5), ("ftps", 6), ("sftp", 7), ("http", 1), ("https", 2)];

/// State that the clients share with the test.
pub(crate) struct Clients {
    /// Port from which the ports of the nodes are counted.
    pub(crate) port: u16,
    /// AssociationKeys. The home node of each has the same index.
    pub(crate) associations: Vec<String>,
    /// Directory for the files to upload.
    pub(crate) directory: PathBuf,
    /// Counts the begin and the end of each restart of a node.
    pub(crate) restarts: [AtomicUsize; 2],
    /// True once the clients must stop.
    pub(crate) is_over: AtomicBool,
}

impl Clients {
    /// Uploads, downloads and lists files of an association. Returns the names of all stored files.
    pub(crate) fn run(&self, home: usize) -> Vec<String> {
        let source = self.directory.join(format!("upload-{home}"));
        let mut names: Vec<String> = Vec::new();
        while !self.is_over.load(Ordering::Acquire) {
            let number = names.len();
            let scheme = number % SCHEMES.len();
            let node = number / SCHEMES.len() % 2;
            let name = format!("{number}-{}", SCHEMES[scheme].0);
            std::fs::write(&source, content(&name)).unwrap();
            self.request(home, node, scheme, &name, &["-T", source.to_str().unwrap()]);
            names.push(name);
            let earlier = &names[number * 7 % names.len()];
            let found = self.request(home, 1 - node, scheme, earlier, &[]);
            assert!(found == content(earlier), "{earlier} has another content");
            let list = self.request(home, node, 0, "", &["--list-only"]);
            assert_eq!(String::from_utf8(list).unwrap().lines().count(), names.len());
        }
        names
    }

    /// Checks that all files are there, through both nodes.
    pub(crate) fn check_at(&self, home: usize, node_of: impl Fn(usize) -> usize, names: &[String]) {
        for (number, name) in names.iter().enumerate() {
            let found = self.request(home, node_of(number), number % SCHEMES.len(), name, &[]);
            assert!(found == content(name), "{name} has another content");
        }
    }

    /// Sends a request until it succeeds. It may fail only while a node restarts that it needs.
    #[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
    fn request(&self, home: usize, node: usize, scheme: usize, name: &str, arguments: &[&str]) -> Vec<u8> {
        let restarts = || [home, node].map(|node| self.restarts[node].load(Ordering::Acquire));
        loop {
            let before = restarts();
            let error = match self.try_request(home, node, scheme, name, arguments) {
                Ok(body) => return body,
                Err(error) => error,
            };
            let after = restarts();
            let is_restarting = before != after || after.iter().any(|count| count % 2 == 1);
            assert!(is_restarting, "node {}, {name}: {error}", node + 1);
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Returns true if a node serves the association, itself or through the home node.
    pub(crate) fn is_served(&self, home: usize, node: usize) -> bool {
        self.try_request(home, node, 0, "", &["--list-only"]).is_ok()
    }

    /// Sends a request with a login of its own, and returns the body of the response.
    fn try_request(
        &self,
        home: usize,
        node: usize,
        scheme: usize,
        name: &str,
        arguments: &[&str],
    ) -> Result<Vec<u8>, String> {
        let (scheme, listener) = SCHEMES[scheme];
        let port = usize::from(self.port) + 10 * (node + 1) + usize::from(listener);
        let folder = if scheme.starts_with("http") { "dav/" } else { "" };
        let output = Command::new("curl")
            .args(["-sSk", "--fail", "--user"])
            .arg(format!("anna@{}:{PASSWORD}", self.associations[home]))
            .args(arguments)
            .arg(format!("{scheme}://127.0.0.1:{port}/{folder}{name}"))
            .output()
            .unwrap();
        if output.status.success() {
            return Ok(output.stdout);
        }
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

/// Returns the content of a file. Of seven, one gets a blob file, and one is a picture in the log.
fn content(name: &str) -> Vec<u8> {
    let number: usize = name.split('-').next().unwrap().parse().unwrap();
    let lines = match number % 7 {
        0 => 100_000,
        1 => 30_000,
        _ => 100,
    };
    format!("{name}\n").repeat(lines).into_bytes()
}
