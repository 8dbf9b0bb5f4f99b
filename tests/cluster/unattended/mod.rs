//! Tests of `filegridctl push` and `pull` as cron runs them.

mod deletions;
mod disks;
mod exactly_once;
mod markers;
mod moves;
mod network;
mod output;
mod proxy;

use std::fs;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use filegrid_harness::Server;
use serde_json::{Value, json};

use super::transfers::{Machine, count, local_tree, write};

const MIB: usize = 1 << 20;
const TIME_MS: i64 = 1_700_000_000_000;
const MIN_AGE: &str = "--min-age=4s";
/// Arguments of a push that moves its files.
const MOVE: [&str; 4] = ["push", "source", "/old", "--move"];

/// Writes old files that contain their names.
fn write_all(root: &Path, names: &[&str]) {
    names
        .iter()
        .for_each(|name| write(root, name, name.as_bytes(), TIME_MS));
}

/// Lets all files become older than [`MIN_AGE`], and runs `work` while one file keeps changing.
///
/// No program can backdate a change time, so the test has to wait.
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
fn while_changing<T>(young: Option<&Path>, work: impl FnOnce() -> T) -> T {
    let (end, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        if let Some(path) = young {
            scope.spawn(move || {
                while ended.recv_timeout(Duration::from_millis(50)) == Err(RecvTimeoutError::Timeout) {
                    fs::set_permissions(path, fs::metadata(path).unwrap().permissions()).unwrap();
                }
            });
        }
        let _end = end;
        thread::sleep(Duration::from_millis(4100));
        work()
    })
}

/// Returns the paths below a local directory, with those of hidden files.
fn local_paths(root: &Path) -> Vec<String> {
    local_tree(root, "").into_keys().collect()
}

/// Returns the path below `/old` of each upload, in their order.
fn uploads(server: &Server) -> Vec<String> {
    let page = server
        .ask(&server.token, "GET", "/events?limit=1000", &Value::Null)
        .json();
    let events = page["items"].as_array().unwrap().iter();
    let uploads = events.filter(|event| event["type"] == "file.created" || event["type"] == "file.replaced");
    uploads
        .map(|event| event["data"]["path"].as_str().unwrap().replace("/old/", ""))
        .collect()
}

fn delete(server: &Server, path: &str) {
    server.call("/api/delete", json!({ "Filelist": [path] }));
}

/// Creates an account with further fields, and lets a machine log in as it.
fn log_in_as(machine: &mut Machine, server: &Server, mut account: Value) {
    let login = [("USERNAME", "anna"), ("PASSWORD", "a long password")];
    for (field, value) in [
        ("Username", login[0].1),
        ("Password", login[1].1),
        ("Chroot", "/"),
    ] {
        account[field] = value.into();
    }
    server.call("/ftpaccounts/create", account);
    machine.login = login.map(|(name, value)| (name, value.to_owned())).into();
}

#[track_caller]
fn assert_left_out(result: &Value, path: &str, reason: &str) {
    let entry = &result["leftOut"][0];
    assert_eq!(
        (&result["leftOutCount"], &entry["path"]),
        (&json!(1), &json!(path)),
        "{result}"
    );
    assert!(entry["reason"].as_str().unwrap().contains(reason), "{result}");
}
