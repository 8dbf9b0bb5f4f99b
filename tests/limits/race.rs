//! Uploads of all protocols that compete for the last bytes of a quota.

use std::ops::RangeInclusive;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use filegrid_harness::process::spawn;
use filegrid_harness::{Response, Server, directory, tus};
use serde_json::json;

use crate::limits::quota::{curl, lftp, scp, server, sftp_batch, upload, url, used_bytes};

const FILE_BYTES: u64 = 5000;
/// Room for 400 of the 1,000 files.
const QUOTA: u64 = 400 * FILE_BYTES;
/// Number of files that each client uploads, by the beginning of their names.
const CLIENTS: [(&str, usize); 7] = [
    ("dav", 200),
    ("ftp", 200),
    ("lftp", 100),
    ("sftp", 150),
    ("scp", 150),
    ("rest", 100),
    ("tus", 100),
];

/// Returns the numbers of the files that a client uploads in the race.
fn all_files(client: &str) -> RangeInclusive<usize> {
    let (_, count) = CLIENTS.into_iter().find(|(name, _)| *name == client).unwrap();
    1..=count
}

fn names(client: &str, numbers: RangeInclusive<usize>) -> Vec<String> {
    numbers.map(|number| format!("{client}-{number}")).collect()
}

/// Starts the client programs, which upload files of the directory `at`.
fn start(server: &Server, at: &Path, numbers: impl Fn(&str) -> RangeInclusive<usize>) -> Vec<Child> {
    let parallel = |client: &str, scheme: &str| {
        let (first, last) = numbers(client).into_inner();
        let mut command = curl();
        command.args(["-Z", "--parallel-max", "10", "-T"]);
        command.args([format!("{client}-[{first}-{last}]"), url(server, scheme)]);
        command
    };
    let names = |client: &str| names(client, numbers(client));
    let batch: String = names("sftp")
        .iter()
        .map(|name| format!("-put {name}\n"))
        .collect();
    let commands = [
        parallel("dav", "http"),
        parallel("ftp", "ftp"),
        lftp(server, &format!("mput {}", names("lftp").join(" "))),
        sftp_batch(server, "race", &batch),
        scp(server, &names("scp")),
    ];
    let start = |mut command: Command| {
        // The clients report hundreds of refusals.
        let silent = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        spawn(silent.current_dir(at))
    };
    commands.into_iter().map(start).collect()
}

/// Returns true if an upload has succeeded. Otherwise the quota must be the reason.
#[track_caller]
fn is_stored(reply: &Response) -> bool {
    if matches!(reply.status, 200 | 201) {
        return true;
    }
    reply.is_problem(507);
    assert_eq!(reply.json()["type"], "quota-exceeded");
    false
}

/// Reads the usage until the uploads end, and asserts that it is never too high.
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
fn watch_usage(server: &Server, has_ended: &AtomicBool) {
    while !has_ended.load(Ordering::Acquire) {
        let used = used_bytes(server);
        assert!(used <= QUOTA, "{used} bytes");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
#[ignore = "needs curl, lftp, sftp, scp"]
fn a_thousand_uploads_at_once_never_pass_the_quota() {
    let server = server(&json!({"maxBytes": QUOTA}));
    let (at, bytes) = (directory(&server, "files"), vec![7_u8; 5000]);
    for (client, count) in CLIENTS {
        for name in names(client, 0..=count) {
            std::fs::write(at.join(name), &bytes).unwrap();
        }
    }
    // Each client must be able to upload, or it would not take part in the race.
    for mut program in start(&server, &at, |_| 0..=0) {
        program.wait().unwrap();
    }
    assert_eq!(
        server.tree(),
        ["/", "/dav-0", "/ftp-0", "/lftp-0", "/scp-0", "/sftp-0"]
    );
    let (programs, has_ended) = (start(&server, &at, all_files), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| watch_usage(&server, &has_ended));
        let rest = scope.spawn(|| {
            for name in names("rest", all_files("rest")) {
                is_stored(&upload(&server, &name, &bytes));
            }
        });
        let tus = scope.spawn(|| {
            for name in names("tus", all_files("tus")) {
                let (length, name) = (FILE_BYTES.to_string(), tus::pair("filename", &name));
                let fields = [
                    ("Upload-Length", length.as_str()),
                    ("Upload-Metadata", name.as_str()),
                    tus::BYTES,
                ];
                is_stored(&tus::send(&server, "POST", tus::ROUTE, &fields, &bytes));
            }
        });
        let ended = [rest.join().is_ok(), tus.join().is_ok()];
        for mut program in programs {
            let _ = program.wait();
        }
        has_ended.store(true, Ordering::Release);
        assert_eq!(ended, [true, true]);
    });
    // Whatever the race has left free can still be used.
    let mut number = 0;
    while is_stored(&upload(&server, &format!("last-{number}"), &bytes)) {
        number += 1;
    }
    assert_eq!(used_bytes(&server), QUOTA);
    let tree = server.call("/api/list/tree", json!({}));
    let sizes = tree.as_array().unwrap().iter();
    let sizes = sizes.map(|entry| entry["size"].as_u64().unwrap_or(0));
    assert_eq!(sizes.sum::<u64>(), QUOTA);
}
