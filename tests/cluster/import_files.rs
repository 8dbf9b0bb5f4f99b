//! Tests of `filegridctl import files`.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Command, Stdio};

use filegrid_harness::{Server, poll, random_bytes};
use serde_json::{Value, json};

use super::transfers::{assert_equal, count, write};

fn command(server: &Server, source: &Path, options: &[&str]) -> Command {
    let mut command = server.operator_command();
    command
        .args(["--json", "import", "files", "--to", "/old", "--server"])
        .arg(format!("http://127.0.0.1:{}", server.port))
        .args(options)
        .arg(source);
    command
}

/// Runs an import, and returns its output.
fn import(server: &Server, source: &Path, options: &[&str]) -> Value {
    let output = command(server, source, options).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{errors}"));
    assert_eq!(output.status.success(), result["leftOutCount"] == 0, "{result}");
    result
}

#[test]
#[ignore = "slow"]
fn an_import_copies_names_times_and_empty_directories() {
    let server = Server::start();
    let source = tempfile::tempdir().unwrap();
    let root = source.path();
    let long = "é".repeat(127);
    for (number, name) in [
        "a b/ c .txt",
        "a b/\"quoted\"%22'.txt",
        "a b/C:\\Users\\x;y=z",
        "a b/line\nbreak\u{1}",
        "a-b/meta",
        "a/🐟/~x.part",
        long.as_str(),
    ]
    .into_iter()
    .enumerate()
    {
        write(root, name, name.as_bytes(), 250_000_000_123 * number as i64 - 1);
    }
    for size in [0, 1, 131_072, 131_073, 262_143, 262_144, 5_000_001] {
        write(
            root,
            &format!("sizes/{size}"),
            &random_bytes(size, 1),
            1_700_000_000_000,
        );
    }
    fs::create_dir_all(root.join("empty/within")).unwrap();

    let planned = import(&server, root, &["--dry-run"]);
    assert_eq!(
        (count(&planned, "transferred"), &planned["dryRun"]),
        (14, &json!(true))
    );
    assert_eq!(server.tree(), ["/"]);
    let first = import(&server, root, &[]);
    assert_eq!(
        (count(&first, "transferred"), count(&first, "unchanged")),
        (14, 0)
    );
    assert_equal(&server, root);
    let second = import(&server, root, &[]);
    assert_eq!(
        (count(&second, "transferred"), count(&second, "unchanged")),
        (0, 14)
    );
    // The API user of the import is deleted.
    let users = format!("/admin/associations/{}/users", server.association());
    let users = server.ask_admin(server.operator_token(), "GET", &users, &Value::Null);
    assert_eq!(users.json()["items"].as_array().unwrap().len(), 1);

    write(root, "sizes/1", b"y", 1_700_000_001_000);
    write(root, "sizes/new", b"new", 1_700_000_000_000);
    fs::remove_dir_all(root.join("a b")).unwrap();
    let third = import(&server, root, &[]);
    assert_eq!(
        (count(&third, "transferred"), &third["onlyInFilegrid"]),
        (2, &json!(1))
    );
    let fourth = import(&server, root, &["--delete"]);
    assert_eq!(
        (count(&fourth, "transferred"), &fourth["onlyInFilegrid"]),
        (0, &json!(1))
    );
    assert_equal(&server, root);

    // Only checksums show this change.
    write(root, "sizes/new", b"NEW", 1_700_000_000_000);
    assert_eq!(count(&import(&server, root, &[]), "transferred"), 0);
    let verified = import(&server, root, &["--verify"]);
    assert_eq!(
        (count(&verified, "transferred"), &verified["different"]),
        (1, &json!(1))
    );
    assert_equal(&server, root);
}

#[test]
fn a_dry_run_counts_the_files_in_directories_that_it_would_delete() {
    let server = Server::start();
    for path in [
        "/old/customer/a",
        "/old/customer/in/b",
        "/old/customer.txt",
        "/old/kept",
    ] {
        server.put(path, b"12345");
    }
    let source = tempfile::tempdir().unwrap();
    write(source.path(), "kept", b"12345", 0);
    let planned = import(&server, source.path(), &["--delete", "--dry-run"]);
    assert_eq!(
        planned["onlyInFilegridContent"],
        json!({ "files": 3, "bytes": 15 })
    );
    assert_eq!(
        planned["onlyInFilegridPaths"],
        json!(["/customer", "/customer.txt"])
    );
}

#[test]
fn an_import_names_all_that_it_leaves_out() {
    let server = Server::start();
    server.put("/old/directory/x", b"1");
    server.put("/old/file", b"1");
    let source = tempfile::tempdir().unwrap();
    let root = source.path();
    write(root, "directory", b"2", 0);
    write(root, "file/x", b"2", 0);
    write(root, "good", b"2", 0);
    fs::write(root.join(OsStr::from_bytes(b"caf\xe9")), "2").unwrap();
    symlink("/etc/passwd", root.join("outside")).unwrap();
    symlink("good", root.join("within")).unwrap();
    let _socket = UnixListener::bind(root.join("socket")).unwrap();
    let result = import(&server, root, &["--delete"]);
    assert_eq!(count(&result, "transferred"), 2);
    let left_out = result["leftOut"].as_array().unwrap().iter();
    let paths: Vec<_> = left_out.map(|entry| entry["path"].as_str().unwrap()).collect();
    assert_eq!(
        paths,
        ["/caf\u{fffd}", "/directory", "/file", "/outside", "/socket"]
    );
    assert_eq!(
        server.tree(),
        [
            "/",
            "/old",
            "/old/directory",
            "/old/directory/x",
            "/old/file",
            "/old/good",
            "/old/within"
        ]
    );
    let empty = tempfile::tempdir().unwrap();
    let refused = command(&server, empty.path(), &["--delete"]).output().unwrap();
    assert!(!refused.status.success());
    assert_eq!(server.get("/old/good").text(), "2");
}

#[test]
#[ignore = "slow"]
fn an_import_that_was_killed_continues() {
    const FILES: u64 = 10_000;
    let server = Server::start();
    let source = tempfile::tempdir().unwrap();
    for number in 0..FILES {
        let name = format!("{}/{number}", number % 100);
        write(source.path(), &name, name.as_bytes(), 1_700_000_000_000);
    }
    let mut first = command(&server, source.path(), &[])
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    poll(|| server.tree().iter().any(|path| path.starts_with("/old/0/")));
    first.kill().unwrap();
    first.wait().unwrap();
    let second = import(&server, source.path(), &[]);
    assert!(count(&second, "unchanged") > 0, "{second}");
    assert_eq!(count(&second, "transferred") + count(&second, "unchanged"), FILES);
    assert_equal(&server, source.path());
}
