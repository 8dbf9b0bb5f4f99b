//! Tests with common SFTP clients other than OpenSSH's.

use std::process::Command;

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::sftp::{NAME, PASSWORD, server, server_with, until};
use filegrid_harness::{directory, random_bytes};

#[test]
#[ignore = "needs python3, python:paramiko, python:asyncssh"]
fn clients_of_python() {
    for module in ["paramiko", "asyncssh"] {
        let server = server();
        let script = format!("{}/../tests/sftp/{module}_client.py", env!("CARGO_MANIFEST_DIR"));
        let mut command = Command::new("python3");
        command
            .args([&script, &server.port_of("sftp").to_string(), NAME, PASSWORD])
            .current_dir(directory(&server, "files"));
        let output = run(&mut command);
        assert_eq!(assert_success(&output), "done\n");
    }
}

#[test]
#[ignore = "needs lftp, ssh, rclone"]
fn lftp_and_rclone() {
    let server = server();
    let at = directory(&server, "files");
    let bytes = random_bytes(600_000, 1);
    std::fs::create_dir_all(at.join("tree/below")).unwrap();
    std::fs::write(at.join("tree/up"), &bytes).unwrap();
    std::fs::write(at.join("tree/below/f"), b"below").unwrap();
    let port = server.port_of("sftp").to_string();
    let mut lftp = Command::new("lftp");
    let script = format!(
        "set sftp:auto-confirm yes; set net:max-retries 1; set sftp:connect-program 'ssh -a -x -F /dev/null -o \
         UserKnownHostsFile=/dev/null'; open -u '{NAME},{PASSWORD}' sftp://127.0.0.1:{port}; mirror -R tree; get \
         tree/up -o down; cls tree; mv tree moved; rm moved/up"
    );
    let output = run(lftp.args(["-c", &script]).current_dir(&at));
    let output_text = assert_success(&output);
    assert!(output_text.contains("tree/up"), "{output_text}");
    assert_eq!(std::fs::read(at.join("down")).unwrap(), bytes);
    assert_eq!(server.get("/moved/below/f").body, b"below");
    assert_eq!(server.get("/moved/up").status, 404);
    let obscured = run(Command::new("rclone").args(["obscure", PASSWORD]));
    let there = format!(
        ":sftp,host=127.0.0.1,port={port},user={NAME},pass={}:",
        assert_success(&obscured).trim()
    );
    for arguments in [
        &["copy", "tree", "copied"][..],
        &["check", "--download", "tree", "copied"],
        &["moveto", "copied/up", "copied/there"],
        &["deletefile", "copied/there"],
    ] {
        let mut rclone = Command::new("rclone");
        rclone.env("RCLONE_CONFIG", "/dev/null").arg(arguments[0]);
        for argument in &arguments[1..] {
            let remote = argument.starts_with("copied");
            rclone.arg(if remote {
                format!("{there}{argument}")
            } else {
                (*argument).to_owned()
            });
        }
        assert_success(&run(rclone.current_dir(&at)));
    }
    assert_eq!(server.get("/copied/below/f").body, b"below");
    assert_eq!(server.get("/copied/there").status, 404);
}

/// Mounted directory. Unmounted when it is dropped.
struct Mounted(std::path::PathBuf);

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = Command::new("fusermount3").arg("-u").arg(&self.0).status();
    }
}

#[test]
#[ignore = "needs fuse, sshfs, ssh, fusermount3"]
fn sshfs() {
    let server = server();
    let at = directory(&server, "mounted");
    let mut mount = crate::sftp::openssh::command_with_password(&server, "sshfs");
    mount
        .arg(format!("{NAME}@127.0.0.1:/"))
        .arg(&at)
        .args(["-F", "/dev/null", "-p", &server.port_of("sftp").to_string()])
        .args([
            "-o",
            "UserKnownHostsFile=/dev/null,StrictHostKeyChecking=no,PubkeyAuthentication=no",
        ]);
    let output = run(&mut mount);
    assert_success(&output);
    let mounted = Mounted(at.clone());
    let bytes = random_bytes(2_000_000, 3);
    std::fs::write(at.join("whole"), &bytes).unwrap();
    // sshfs closes files asynchronously.
    until(|| (server.get("/whole").body == bytes).then_some(()));
    assert!(std::fs::read(at.join("whole")).unwrap() == bytes);
    let mut file = std::fs::File::options()
        .read(true)
        .write(true)
        .open(at.join("whole"))
        .unwrap();
    let mut expected = bytes;
    for n in 0..10_usize {
        std::io::Seek::seek(&mut file, std::io::SeekFrom::Start(n as u64 * 99_999)).unwrap();
        std::io::Write::write_all(&mut file, &[7; 5_000]).unwrap();
        expected[n * 99_999..][..5_000].fill(7);
    }
    file.sync_all().unwrap();
    drop(file);
    until(|| (server.get("/whole").body == expected).then_some(()));
    assert!(std::fs::read(at.join("whole")).unwrap() == expected);
    std::fs::create_dir(at.join("d")).unwrap();
    std::fs::rename(at.join("whole"), at.join("d/moved")).unwrap();
    let names: Vec<_> = std::fs::read_dir(at.join("d"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(names, ["moved"]);
    assert!(std::fs::remove_dir(at.join("d")).is_err());
    std::fs::remove_file(at.join("d/moved")).unwrap();
    std::fs::remove_dir(at.join("d")).unwrap();
    drop(mounted);
    assert_eq!(server.tree(), ["/"]);
}

#[test]
#[ignore = "needs scp, curl"]
fn old_clients_need_a_switch() {
    let bytes = random_bytes(300_000, 2);
    for (switch, works) in [("true", true), ("false", false)] {
        let server = server_with(&[("sftp_old_clients", switch)]);
        let at = directory(&server, "files");
        std::fs::write(at.join("up"), &bytes).unwrap();
        let old = [
            "-o",
            "Ciphers=aes128-ctr",
            "-o",
            "KexAlgorithms=diffie-hellman-group14-sha256",
        ];
        let old = [
            &old[..],
            &[
                "-o",
                "HostKeyAlgorithms=ecdsa-sha2-nistp256",
                "-o",
                "MACs=hmac-sha2-256",
            ],
        ]
        .concat();
        let mut scp = crate::sftp::openssh::command(&server, "scp");
        scp.args(old)
            .args(["-P", &server.port_of("sftp").to_string(), "up"]);
        scp.arg(format!("{NAME}@127.0.0.1:/old")).current_dir(&at);
        let output = run(&mut scp);
        assert_eq!(output.status.success(), works);
        if !works {
            continue;
        }
        assert_eq!(server.get("/old").body, bytes);
        let url = format!("sftp://127.0.0.1:{}/by-curl", server.port_of("sftp"));
        let mut curl = Command::new("curl");
        curl.args(["-sSk", "-u", &format!("{NAME}:{PASSWORD}"), "-T", "up", &url]);
        let output = run(curl.current_dir(&at));
        assert_success(&output);
        assert_eq!(server.get("/by-curl").body, bytes);
    }
}

#[test]
#[ignore = "needs ssh-audit"]
fn an_audit_finds_no_failure() {
    let server = server();
    let mut audit = Command::new("ssh-audit");
    audit.args(["-n", "-p", &server.port_of("sftp").to_string(), "127.0.0.1"]);
    let output = run(&mut audit);
    let report = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(!report.contains("[fail]"), "{report}");
    assert!(report.contains("ecdh-sha2-nistp256"), "{report}");
}
