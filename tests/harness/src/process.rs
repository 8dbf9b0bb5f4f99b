//! Other programs that a test runs, such as clients.
//!
//! A test names each program that a minimal Debian lacks in its `ignore` attribute, and fails without it.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output};

use rustix::process::{Pid, Signal, kill_process};

use crate::{Patience, Server, directory, poll, watchdog};

/// Folder with the packages of Node.js, which `tests/run` installs.
pub const NODE_MODULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/npm/node_modules");

/// Runs a program until it ends. Panics if it is missing.
#[track_caller]
pub fn run(command: &mut Command) -> Output {
    watchdog::watch();
    started(command.output(), command)
}

/// Starts a program. Panics if it is missing.
#[track_caller]
pub fn spawn(command: &mut Command) -> Child {
    watchdog::watch();
    started(command.spawn(), command)
}

/// Waits until a process has ended. Kills it and panics if it keeps running.
#[track_caller]
pub fn wait(child: &mut Child) -> ExitStatus {
    /// Kills the process if the wait fails.
    struct Awaited<'c>(&'c mut Child);
    impl Drop for Awaited<'_> {
        fn drop(&mut self) {
            kill_with_descendants(self.0);
        }
    }
    let awaited = Awaited(child);
    Patience::PROCESS.poll(|| awaited.0.try_wait().unwrap().ok_or("the process has not ended"))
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

/// Returns a command for a program that uses OpenSSH, which reads the password from a script.
///
/// The first call for a server sets the password.
pub fn ssh_with_password(server: &Server, program: &str, password: &str) -> Command {
    let askpass = directory(server, "ask").join("tell");
    if !askpass.exists() {
        fs::write(&askpass, format!("#!/bin/sh\necho '{password}'\n")).unwrap();
        fs::set_permissions(&askpass, Permissions::from_mode(0o700)).unwrap();
    }
    let mut command = Command::new(program);
    command
        .env("SSH_ASKPASS", &askpass)
        .env("SSH_ASKPASS_REQUIRE", "force");
    command
}

/// Kills a process with the processes that it has started, unless it has ended.
pub(crate) fn kill_with_descendants(child: &mut Child) {
    if let Ok(None) = child.try_wait() {
        kill_tree(Pid::from_child(child));
        let _ = child.wait();
    }
}

/// Kills a process with its descendants, also those that have left its process group.
pub(crate) fn kill_tree(root: Pid) {
    // A stopped process starts no further one, and reaps none.
    let (mut found, mut pending) = (Vec::new(), vec![root]);
    while let Some(pid) = pending.pop() {
        if kill_process(pid, Signal::STOP).is_ok() {
            // A process that waits for a disk may not stop. The others must be killed all the same.
            let mut attempts = 0..100;
            let has_stopped = || status_of(pid).is_none_or(|(state, _)| matches!(state, 'T' | 'Z'));
            poll(|| has_stopped() || attempts.next().is_none());
            pending.extend(children_of(pid));
            found.push(pid);
        }
    }
    for pid in found.into_iter().rev() {
        // It may have ended by itself.
        let _ = kill_process(pid, Signal::KILL);
    }
}

/// Returns the state and the parent of a process.
fn status_of(pid: Pid) -> Option<(char, i32)> {
    let status = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    let mut fields = status.rsplit_once(") ")?.1.split(' ');
    Some((fields.next()?.chars().next()?, fields.next()?.parse().ok()?))
}

/// Returns the processes that a process has started and not yet waited for.
pub(crate) fn children_of(parent: Pid) -> Vec<Pid> {
    let entries = fs::read_dir("/proc").unwrap().flatten();
    let all = entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
    all.filter(|pid| status_of(*pid).is_some_and(|(_, id)| id == parent.as_raw_nonzero().get()))
        .collect()
}

/// Process that is killed when it is dropped.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Mounted directory. Unmounted when it is dropped, after the upload of all changes.
pub struct Mounted(pub PathBuf);

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.0).status();
    }
}
