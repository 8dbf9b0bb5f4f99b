//! Other programs that a test runs, such as clients.
//!
//! A test names each program that a minimal Debian lacks in its `ignore` attribute, and fails without it.

use std::process::{Child, Command, Output};

/// Folder with the packages of Node.js, which `tests/run` installs.
pub const NODE_MODULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/npm/node_modules");

/// Runs a program until it ends. Panics if it is missing.
#[track_caller]
pub fn run(command: &mut Command) -> Output {
    started(command.output(), command)
}

/// Starts a program. Panics if it is missing.
#[track_caller]
pub fn spawn(command: &mut Command) -> Child {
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
pub fn assert_success(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{text}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    text
}
