//! Tests of `filegrid init` without a terminal.

use std::path::Path;
use std::process::{Command, Stdio};

use filegrid_harness::Server;

/// Runs the command in a directory, and returns its output or its error.
fn init(directory: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_filegrid"));
    command.current_dir(directory).arg("init").args(arguments);
    command.args(["--config", "filegrid.toml"]).stdin(Stdio::null());
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() {
        Ok(text(output.stdout))
    } else {
        Err(text(output.stderr))
    }
}

#[test]
fn a_reader_that_has_ended_does_not_stop_the_command() {
    let directory = tempfile::tempdir().unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(env!("CARGO_BIN_EXE_filegrid"));
    command
        .current_dir(directory.path())
        .stdin(Stdio::null())
        .stdout(writer);
    command.args([
        "init",
        "--config=filegrid.toml",
        "--name=a.example",
        "--self-signed",
        "--yes",
    ]);
    assert!(command.status().unwrap().success());
    assert!(directory.path().join("filegrid.toml").exists());
}

#[test]
fn missing_and_wrong_options_are_named() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("empty.pem"), "").unwrap();
    let files = [
        "--name",
        "a.example",
        "--certificate",
        "empty.pem",
        "--key",
        "empty.pem",
    ];
    for (arguments, named) in [
        (&[][..], "--name"),
        (&["--name", "a.example"], "--self-signed"),
        (
            &["--name", "https://a.example", "--self-signed"],
            "https://a.example",
        ),
        (&["--name", "192.0.2.1", "--email", "me@a.example"], "192.0.2.1"),
        (&files, "empty.pem"),
    ] {
        let refused = init(directory.path(), arguments).unwrap_err();
        assert!(refused.contains(named), "{refused}");
        assert!(!directory.path().join("filegrid.toml").exists());
    }
}

#[test]
#[ignore = "slow"]
fn a_configuration_starts_and_is_not_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("filegrid.toml");
    let draft = directory.path().join("filegrid.new");
    std::fs::write(&draft, "draft").unwrap();
    let shown = init(directory.path(), &["--yes", "--name", "Localhost", "--no-ftp"]).unwrap();
    assert_eq!(std::fs::read(draft).unwrap(), b"draft");
    assert!(shown.contains(config.to_str().unwrap()), "{shown}");
    let written = std::fs::read_to_string(&config).unwrap();
    assert!(
        written.contains("external_url = \"https://localhost"),
        "{written}"
    );
    let refused = init(directory.path(), &["--yes", "--name", "b.example"]).unwrap_err();
    assert!(refused.contains("--force"), "{refused}");
    assert_eq!(std::fs::read_to_string(&config).unwrap(), written);
    let server = Server::start_by(&[], |command| {
        command.arg("--config").arg(&config).env_remove("FILEGRID_FTP");
    });
    let ports = std::fs::read_to_string(server.data().join("ports.json")).unwrap();
    assert!(!ports.contains("\"ftp\""), "{ports}");
    server.put("/a", b"a");
    init(directory.path(), &["--yes", "--name", "b.example", "--force"]).unwrap();
    assert!(
        std::fs::read_to_string(&config)
            .unwrap()
            .contains("https://b.example")
    );
}
