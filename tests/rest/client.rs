//! Helpers for tests with client programs.
//!
//! A test names each program that a minimal Debian lacks in its `ignore` attribute, and fails without it.

use std::path::PathBuf;
use std::process::{Child, Command, Output};
use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::Value;

use crate::support::{Server, poll};

/// Folder with the packages of Node.js, which `tests/run` installs.
pub(crate) const NODE_MODULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/npm/node_modules");

/// Runs a program until it ends. Panics if it is missing.
#[track_caller]
pub(crate) fn run(command: &mut Command) -> Output {
    started(command.output(), command)
}

/// Starts a program. Panics if it is missing.
#[track_caller]
pub(crate) fn spawn(command: &mut Command) -> Child {
    started(command.spawn(), command)
}

#[track_caller]
fn started<T>(result: std::io::Result<T>, command: &Command) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("cannot run {}: {error}", command.get_program().display()),
    }
}

/// Asserts that a client succeeded, and returns its output.
#[track_caller]
pub(crate) fn assert_success(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{text}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    text
}

/// Creates a directory beside the server's data.
pub(crate) fn directory(server: &Server, name: &str) -> PathBuf {
    let path = server.data().with_extension(name);
    std::fs::create_dir_all(&path).unwrap();
    path
}

/// Sets limits of an account, or of the association, by the operator's API.
#[track_caller]
pub(crate) fn set_limits(server: &Server, account: Option<u64>, limits: &Value) {
    let association = format!("/admin/associations/{}", server.association());
    let path = match account {
        Some(id) => format!("{association}/accounts/{id}"),
        None => association,
    };
    let changed = server.ask_admin(server.operator_token(), "PATCH", &path, limits);
    assert_eq!(changed.status, 200, "{}", changed.text());
}

/// Asserts that two downloads get fair parts of the next `bytes` that both receive together.
///
/// The downloads count their bytes. What one has received before the other has begun does not count here.
#[track_caller]
pub(crate) fn assert_fair(received: &[AtomicU64; 2], bytes: u64) {
    let read = || received.each_ref().map(|count| count.load(Ordering::Relaxed));
    poll(|| read().iter().all(|count| *count > 0));
    let [first, second] = read();
    let parts = || {
        let [first_now, second_now] = read();
        [first_now - first, second_now - second]
    };
    poll(|| parts().iter().sum::<u64>() >= bytes);
    let parts = parts();
    assert!(parts.iter().all(|part| *part >= bytes / 4), "{parts:?}");
}
