//! Tests of what scripts and cron see of a transfer.

use std::fs::File;
use std::process::{Command, Stdio};

use filegrid_harness::Server;

use super::{Machine, write_all};

/// Runs a push without `--json`, and returns its status and both outputs.
fn push(machine: &Machine, options: &[&str], output: Stdio) -> (Option<i32>, [String; 2]) {
    let mut command: Command = machine.text_command(&["push", "source", "/old"]);
    let ended = command.args(options).stdout(output).output().unwrap();
    (
        ended.status.code(),
        [ended.stdout, ended.stderr].map(|bytes| String::from_utf8(bytes).unwrap()),
    )
}

#[test]
fn each_file_can_have_a_line_and_failures_reach_standard_error() {
    let server = Server::start();
    let machine = Machine::new(&server);
    write_all(&machine.source, &["a\n"]);
    server.put("/old/b/x", b"");
    let (_, [lines, _]) = push(&machine, &["-v", "--delete", "--dry-run"], Stdio::piped());
    assert!(
        lines.starts_with("would be sent /a\\n\nwould be deleted /b\n"),
        "{lines}"
    );
    let (_, [lines, _]) = push(&machine, &["-v", "--delete", "--max-delete=0"], Stdio::piped());
    assert_eq!(lines, "sent /a\\n\nkept /b\n");
    File::create(machine.source.join("log")).unwrap();
    let (status, [_, errors]) = push(&machine, &["--delete", "--min-age=1h"], Stdio::null());
    assert_eq!(
        (status, &*errors),
        (
            Some(0),
            "filegridctl: --delete waits for a run that transfers /log\n"
        )
    );
    write_all(&machine.source, &["b"]);
    let (status, [_, errors]) = push(&machine, &[], Stdio::null());
    assert_eq!(
        (status, &*errors),
        (
            Some(1),
            "filegridctl: left out /b: filegrid has a directory with this path\n"
        )
    );
}

#[test]
fn a_closed_pipe_is_no_fault_but_a_full_disk_is() {
    let server = Server::start();
    let machine = Machine::new(&server);
    write_all(&machine.source, &["a"]);
    let (_, closed) = std::io::pipe().unwrap();
    assert_eq!(
        push(&machine, &["-v"], closed.into()),
        (Some(0), Default::default())
    );
    let (status, [_, errors]) = push(&machine, &[], File::create("/dev/full").unwrap().into());
    assert!(
        status == Some(1) && errors.contains("output cannot be written"),
        "{errors}"
    );
}
