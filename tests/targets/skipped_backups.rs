//! `filegrid restore` takes an older backup only if the newer ones are unusable, and names them.

use std::process::Command;

use filegrid_harness::poll;
use filegrid_harness::process::assert_success;
use serde_json::json;

use crate::targets::damaged_reads::{Site, files};

const NEWER: &str = "20991224180000.backup";

#[test]
#[ignore = "slow"]
fn a_damaged_backup_is_named_and_a_failed_attempt_ends_the_restore() {
    let mut site = Site::start();
    site.server.begin_at_version_0_5();
    let mirror = json!({"path": "/", "target": site.target});
    assert_eq!(
        site.server.json(&site.server.token, "/mirrors", &mirror).status,
        201
    );
    poll(|| site.server.log().contains("wrote an encrypted cluster backup"));
    site.server.stop_in_order();
    let mut backups = files(site.objects.path());
    backups.retain(|path| path.extension().is_some_and(|extension| extension == "backup"));
    let (older, newer) = (&backups[0], backups[0].with_file_name(NEWER));
    let directory = tempfile::tempdir().unwrap();
    // A limit of the size of files stands for a failure that has nothing to do with the backup.
    let restore = |name: &str, options: &[&str]| {
        let mut command = Command::new("sh");
        command.args([
            "-c",
            "trap '' XFSZ; ulimit -f 400000; exec \"$@\"",
            "sh",
            env!("CARGO_BIN_EXE_filegrid"),
        ]);
        command
            .arg("restore")
            .arg("--data")
            .arg(directory.path().join(name));
        command
            .arg("--secrets-key")
            .arg(site.server.data().join("secrets.key"));
        command
            .arg("--from")
            .arg(site.objects.path())
            .args(options)
            .output()
            .unwrap()
    };

    std::fs::write(&newer, b"damaged").unwrap();
    let output = assert_success(&restore("damaged", &[]));
    assert!(
        output.contains(&format!("Skipped the backup {NEWER}: it is damaged")),
        "{output}"
    );

    std::fs::File::create(&newer).unwrap().set_len(1 << 30).unwrap();
    let output = restore("failed", &[]);
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        error.contains(&format!("cannot restore the backup {NEWER}")),
        "{error}"
    );
    assert!(!output.status.success() && !directory.path().join("failed").exists());
    let name = older.file_name().unwrap().to_str().unwrap();
    assert!(error.contains(name), "{error}");
    assert_success(&restore("chosen", &["--backup", name]));
    assert!(!restore("unknown", &["--backup", "other"]).status.success());
    let error = restore("mistyped", &["--set", "prefx=a"]).stderr;
    assert!(String::from_utf8_lossy(&error).contains("--set prefx"));
}

#[test]
#[ignore = "slow"]
fn a_backup_from_a_clock_that_was_ahead_does_not_hide_later_ones() {
    let mut site = Site::start();
    site.server.begin_at_version_0_5();
    let (server, mirror) = (&site.server, json!({"path": "/", "target": site.target}));
    assert_eq!(server.json(&server.token, "/mirrors", &mirror).status, 201);
    let newest = || {
        let mut backups = files(site.objects.path());
        backups.retain(|path| path.extension().is_some_and(|extension| extension == "backup"));
        backups.into_iter().max()
    };
    poll(|| newest().is_some());
    let ahead = newest().unwrap().with_file_name(NEWER);
    std::fs::copy(newest().unwrap(), &ahead).unwrap();
    server.user("file.list", "/");
    poll(|| newest().unwrap() > ahead);
}
