//! Test that starts this version with the `DATA` of a later one.

use std::process::Command;

#[test]
fn data_of_a_later_version_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path();
    std::fs::write(data.join("version"), "1000.2.0\n").unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_filegrid"));
    command
        .arg("--data")
        .arg(data)
        .args(["--listen", "127.0.0.1:0", "--metrics", "off"]);
    for listener in ["--listen-tls", "--ftp", "--ftps", "--sftp", "--admin"] {
        command.args([listener, "off"]);
    }
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{errors}");
    for named in [data.to_str().unwrap(), "1000.2.0", env!("CARGO_PKG_VERSION")] {
        assert!(errors.contains(named), "{errors}");
    }
    assert!(!data.join("state").exists());
}
