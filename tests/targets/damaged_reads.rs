//! No protocol completes a read of damaged content, from the disk or from a target.

use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_harness::ftp::Ftp;
use filegrid_harness::sftp::{NAME, OK, PASSWORD, READ, Sftp, WRITE, account, login, runtime};
use filegrid_harness::wire::Wire;
use filegrid_harness::{
    Server, blobs, connect, poll, poll_eq, random_bytes, read_until_closed, request, until,
};
use russh::ChannelMsg;
use serde_json::{Value, json};

/// Size of the files: several reads of each protocol.
const SIZE: usize = 1_500_000;

/// Node with a directory as its target, and an account.
pub(crate) struct Site {
    pub(crate) server: Server,
    pub(crate) objects: tempfile::TempDir,
    pub(crate) target: String,
    pub(crate) account: u64,
}

impl Site {
    pub(crate) fn start() -> Self {
        let objects = tempfile::tempdir().unwrap();
        let path = objects.path().to_str().unwrap();
        let server = Server::start_with(&[("target_directories", path), ("scrub_mib_s", "0")]);
        let fields = json!({"name": "disk", "kind": "directory", "path": path});
        let created = server.ask_admin(server.operator_token(), "POST", "/admin/targets", &fields);
        Self {
            target: created.json()["id"].as_str().unwrap().to_owned(),
            account: account(&server, NAME, "/", "RW"),
            server,
            objects,
        }
    }

    pub(crate) fn get(&self, target: &str) -> Value {
        self.server
            .request(&self.server.token, "GET", target, &[], b"")
            .json()
    }

    /// Waits until the files of a directory have their SHA-256, so that no job reads them any more.
    fn wait_for_checksums(&self, path: &str) {
        poll(|| {
            let page = self
                .server
                .json(&self.server.token, "/api/list/entries", &json!({"path": path}))
                .json();
            page["items"]
                .as_array()
                .unwrap()
                .iter()
                .all(|item| item["checksum"] != "")
        });
    }

    /// Archives the files of a directory, and removes the rule.
    pub(crate) fn archive(&self, path: &str) {
        self.wait_for_checksums(path);
        let server = &self.server;
        let rule = json!({"path": path, "action": "archive", "olderThanDays": 0, "target": self.target});
        let rule = server.json(&server.token, "/retention", &rule).json();
        let rule = format!("/retention/{}", rule["id"].as_str().unwrap());
        let run = server
            .request(&server.token, "POST", &format!("{rule}/run"), &[], b"")
            .json();
        let run = format!("{rule}/runs/{}", run["id"].as_str().unwrap());
        poll(|| !self.get(&run)["endedAt"].is_null());
        let run = self.get(&run);
        assert_eq!(run["failed"], 0, "{run}");
        assert_eq!(
            server.request(&server.token, "DELETE", &rule, &[], b"").status,
            204
        );
    }

    /// Returns the usage of the association.
    pub(crate) fn usage(&self) -> Value {
        let server = &self.server;
        let target = format!("/admin/associations/{}", server.association());
        server
            .ask_admin(server.operator_token(), "GET", &target, &Value::Null)
            .json()["usage"]
            .take()
    }

    fn count(&self, metric: &str) -> u64 {
        let metrics = self.server.probe("/metrics").text();
        let value = metrics.lines().find_map(|line| line.strip_prefix(metric));
        value.unwrap().trim().parse().unwrap()
    }
}

/// Returns all files below a directory.
pub(crate) fn files(directory: &Path) -> Vec<PathBuf> {
    // Entries may disappear at any time.
    let entries = std::fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    entries
        .flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] })
        .collect()
}

fn find(files: &[PathBuf], content: &[u8]) -> PathBuf {
    let has_content = |path: &&PathBuf| std::fs::read(path).is_ok_and(|bytes| bytes.starts_with(content));
    files.iter().find(has_content).unwrap().clone()
}

/// Changes an early byte of a file that has this content.
fn damage(path: &Path, content: &[u8]) {
    let file = std::fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&[!content[5000]], 5000).unwrap();
    file.sync_all().unwrap();
}

/// Returns true if a GET request gets `200` and the whole length of its body.
fn http(server: &Server, listener: &str, target: &str, authorization: &str) -> bool {
    let stream = connect(server.port_of(listener));
    let mut wire = match listener {
        "https" => Wire::secure(stream, &server.data().join("tls/self-made.pem")),
        _ => Wire::Plain(stream),
    };
    let fields = [("Connection", "close"), ("Authorization", authorization)];
    wire.write_all(&request("", "GET", target, &fields, b"")).unwrap();
    let response = read_until_closed(&mut wire);
    let Some(end) = response.windows(4).position(|four| four == b"\r\n\r\n") else {
        return false;
    };
    let head = String::from_utf8_lossy(&response[..end + 2]).to_lowercase();
    head.starts_with("http/1.1 200")
        && head.contains(&format!("content-length: {}\r\n", response.len() - end - 4))
}

fn rest(server: &Server, listener: &str, path: &str) -> bool {
    let target = format!("/api/download/single?path={path}");
    http(server, listener, &target, &format!("Bearer {}", server.token))
}

fn zip(server: &Server, path: &str) -> bool {
    let prepared = server.call("/api/download/prepare", json!({"Filelist": [path, "/other"]}));
    let target = format!("/api/download/multi?id={}", prepared["rslt"].as_str().unwrap());
    http(server, "https", &target, &format!("Bearer {}", server.token))
}

fn dav(server: &Server, path: &str) -> bool {
    let basic = format!("Basic {}", STANDARD.encode(format!("{NAME}:{PASSWORD}")));
    http(server, "https", &format!("/dav{path}"), &basic)
}

fn ftp_download(server: &Server, is_secure: bool, path: &str) -> bool {
    let mut ftp = Ftp::connect(server);
    if is_secure {
        ftp.secure(server);
    }
    assert!(ftp.try_login(NAME));
    let data = ftp.passive();
    if ftp.ask(&format!("RETR {path}")).0 != 150 {
        return false;
    }
    let bytes = read_until_closed(&mut ftp.wire(data));
    let is_complete = ftp.reply().0 == 226;
    assert_eq!(is_complete, bytes.len() == SIZE);
    is_complete
}

/// Sends `APPE`, or `STOR` after `REST`.
fn ftp_upload(server: &Server, offset: Option<usize>, path: &str) -> bool {
    let mut ftp = Ftp::login(server);
    let mut data = ftp.passive();
    let verb = offset.map_or("APPE", |offset| {
        ftp.expect(&format!("REST {offset}"), 350);
        "STOR"
    });
    ftp.expect(&format!("{verb} {path}"), 150);
    // The server may have failed already.
    let _ = data.write_all(b"more");
    drop(data);
    ftp.reply().0 == 226
}

/// Reads the blocks of a file in an order, and the last one again if it fails.
fn sftp_download(server: &Server, path: &str, order: impl Fn(u64) -> u64) -> bool {
    let mut sftp = Sftp::start(server);
    let open = sftp.open(path, READ);
    let mut read = |block| sftp.read(&open, order(block) * 50_000, 50_000).is_ok();
    (0..SIZE as u64 / 50_000).all(|block| read(block) || read(block))
}

fn sftp_patch(server: &Server, path: &str, offset: u64, bytes: &[u8]) -> bool {
    let mut sftp = Sftp::start(server);
    let open = sftp.open(path, WRITE);
    assert_eq!(sftp.write(&open, offset, bytes), OK);
    sftp.close(&open) == OK
}

fn scp(server: &Server, path: &str) -> bool {
    runtime().block_on(async {
        let session = login(server, NAME, PASSWORD).await.unwrap();
        let mut channel = session.channel_open_session().await.unwrap();
        channel.exec(true, format!("scp -f {path}")).await.unwrap();
        channel.data(&[0, 0, 0][..]).await.unwrap();
        let (mut received, mut status) = (0, None);
        while let Some(message) = channel.wait().await {
            match message {
                ChannelMsg::Data { data } => received += data.len(),
                ChannelMsg::ExitStatus { exit_status } => status = Some(exit_status),
                _ => {}
            }
        }
        assert_eq!(received > SIZE, status == Some(0));
        received > SIZE
    })
}

/// Name of a way to read a file, and a function that returns true if the server reports success.
type Way = (&'static str, fn(&Server, &str) -> bool);

/// Ways on which all bytes pass through the process.
const VERIFIED: [Way; 10] = [
    ("https", |server, path| rest(server, "https", path)),
    ("zip", zip),
    ("dav", dav),
    ("ftps", |server, path| ftp_download(server, true, path)),
    ("sftp", |server, path| sftp_download(server, path, |block| block)),
    ("sftp-shuffled", |server, path| {
        sftp_download(server, path, |block| (block * 7 + 3) % 30)
    }),
    ("scp", scp),
    // These give a part of the file a new checksum.
    ("ftp-cut", |server, path| ftp_upload(server, Some(10_000), path)),
    ("sftp-patch", |server, path| {
        sftp_patch(server, path, 300_000, &[1; 200_000])
    }),
    ("sftp-gap", |server, path| {
        sftp_patch(server, path, SIZE as u64 + 10, b"more")
    }),
];

/// Ways on which only the bytes of an archived file pass through it.
const VERIFIED_IF_ARCHIVED: [Way; 3] = [
    ("http", |server, path| rest(server, "http", path)),
    ("ftp", |server, path| ftp_download(server, false, path)),
    ("ftp-append", |server, path| ftp_upload(server, None, path)),
];

/// Tries each way with an intact file and with one whose damage no earlier read has found.
fn check_ways(site: &Site, ways: &[Way], stored: impl Fn() -> Vec<PathBuf>) {
    let content = |number: usize| random_bytes(SIZE, number as u64 + 1);
    site.server.put("/other", b"other");
    for (number, (name, _)) in ways.iter().enumerate() {
        site.server.put(&format!("/in/{name}-intact.bin"), &content(100));
        site.server.put(&format!("/in/{name}.bin"), &content(number));
    }
    site.wait_for_checksums("/in");
    let stored = stored();
    for (number, (name, way)) in ways.iter().enumerate() {
        assert!(way(&site.server, &format!("/in/{name}-intact.bin")), "{name}");
        let (path, content) = (format!("/in/{name}.bin"), content(number));
        damage(&find(&stored, &content), &content);
        assert!(!way(&site.server, &path), "{name} has succeeded");
        // A client that continues its download must not get the rest.
        site.server
            .get_with(&path, &[("Range", "bytes=-10")])
            .is_problem(500);
    }
}

fn allow_damage(server: &mut Server) {
    for text in ["damaged", "does not match its checksum"] {
        server.allow_log(text);
    }
}

#[test]
#[ignore = "slow"]
fn no_protocol_completes_a_damaged_large_file() {
    let mut site = Site::start();
    allow_damage(&mut site.server);
    check_ways(&site, &VERIFIED, || blobs(site.server.data()));
    let is_set_aside = |path: &&PathBuf| path.parent().unwrap().ends_with("damaged");
    poll_eq!(
        files(site.server.data()).iter().filter(is_set_aside).count(),
        VERIFIED.len()
    );
    assert_eq!(site.count("filegrid_blobs_damaged_total"), VERIFIED.len() as u64);
    site.server.stop_and_restart();
    site.server
        .get_with("/in/https.bin", &[("Range", "bytes=-10")])
        .is_problem(500);
}

#[test]
#[ignore = "slow"]
fn no_protocol_completes_a_damaged_archived_file() {
    let mut site = Site::start();
    allow_damage(&mut site.server);
    let ways = [VERIFIED.as_slice(), &VERIFIED_IF_ARCHIVED].concat();
    check_ways(&site, &ways, || {
        site.archive("/in");
        files(site.objects.path())
    });
    assert!(site.count("filegrid_objects_damaged_total") >= ways.len() as u64);
}

#[test]
#[ignore = "slow"]
fn an_object_of_another_size_is_refused_until_it_is_repaired() {
    let mut site = Site::start();
    allow_damage(&mut site.server);
    site.server.expect_log("an object at a storage target is damaged");
    let sizes = [0, 999, 1001];
    for size in sizes {
        site.server
            .put(&format!("/in/{size}.bin"), &random_bytes(1000, size + 1));
    }
    site.archive("/in");
    let objects = files(site.objects.path());
    for size in sizes {
        let (path, content) = (format!("/in/{size}.bin"), random_bytes(1000, size + 1));
        let object = find(&objects, &content);
        std::fs::File::options()
            .write(true)
            .open(&object)
            .unwrap()
            .set_len(size)
            .unwrap();
        site.server
            .get_with(&path, &[("Range", "bytes=0-9")])
            .is_problem(500);
        std::fs::write(object, &content).unwrap();
        assert_eq!(until(200, || site.server.get(&path)).body, content);
    }
}

#[test]
fn a_file_that_is_copied_from_old_and_new_bytes_has_both() {
    let site = Site::start();
    let (mut content, new) = (random_bytes(SIZE, 1), random_bytes(200_000, 2));
    site.server.put("/a", &content);
    let mut sftp = Sftp::start(&site.server);
    let open = sftp.open("/a", WRITE);
    assert_eq!(sftp.write(&open, 10, &new), OK);
    // Only a copy can store the gap.
    assert_eq!(sftp.write(&open, SIZE as u64 + 1, b"!"), OK);
    assert_eq!(sftp.close(&open), OK);
    content[10..200_010].copy_from_slice(&new);
    content.extend(b"\0!");
    assert!(site.server.get("/a").body == content);
}
