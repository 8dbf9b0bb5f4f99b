//! The cluster of `tools/example/run`, which starts three members and two nodes as separate processes.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::process::{self, run, spawn};
use crate::signal::{self, Signal};

/// Running example. Stops its processes when it is dropped.
pub struct ExampleCluster {
    child: Child,
    lines: Vec<String>,
}

impl ExampleCluster {
    /// Starts the example with these programs. `port` comes from [`crate::ports::reserve`].
    pub fn start(home: &Path, port: u16, programs: &Path, replicas: u8) -> Self {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tools/example/run");
        let mut child = spawn(
            Command::new(script)
                .arg(home)
                .env("FILEGRID_BIN", programs)
                .env("PORT", port.to_string())
                .env("REPLICAS", replicas.to_string())
                .stdout(Stdio::piped()),
        );
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut lines: Vec<String> = Vec::new();
        for line in output {
            lines.push(line.unwrap());
            if lines.last().is_some_and(|line| line.contains("Ctrl-C stops")) {
                break;
            }
        }
        let example = Self { child, lines };
        let keys = example.all("SecretKey").len();
        assert_eq!(keys, 2, "the example did not start; see its output");
        example
    }

    /// Returns the process ID of the script, whose children are the members and nodes.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the printed values of a name, one for each node.
    pub fn all(&self, name: &str) -> Vec<&str> {
        let head = format!("  {name}: ");
        let values = self.lines.iter().filter_map(|line| line.strip_prefix(&head));
        values.collect()
    }
}

impl Drop for ExampleCluster {
    fn drop(&mut self) {
        signal::send(self.child.id(), Signal::TERM);
        process::wait(&mut self.child);
    }
}

/// Runs curl and returns its output.
pub fn curl(arguments: &[&str]) -> String {
    let output = run(Command::new("curl").arg("-sS").args(arguments));
    String::from_utf8(output.stdout).unwrap()
}

/// Logs in with the keys of both associations, and returns a header field for each.
pub fn tokens(example: &ExampleCluster, port: u16) -> Vec<String> {
    let names = ["AssociationKey", "AccessKey", "SecretKey"];
    let keys = names.map(|name| example.all(name));
    let login = |number: usize| {
        let at = format!(
            "http://127.0.0.1:{}/apiaccess/auth",
            port + 10 * (number as u16 + 1) + 1
        );
        let body: serde_json::Map<_, _> = names
            .iter()
            .zip(&keys)
            .map(|(name, values)| ((*name).to_owned(), values[number].into()))
            .collect();
        let body = serde_json::Value::Object(body).to_string();
        let answer: serde_json::Value = serde_json::from_str(&curl(&[&at, "--json", &body])).unwrap();
        format!("Authorization: Bearer {}", answer["token"].as_str().unwrap())
    };
    (0..2).map(login).collect()
}
