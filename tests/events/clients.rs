//! Tests with the requests that clients send for one upload: a new file is exactly one `file.created`.

use std::io::Write as _;
use std::net::TcpListener;
use std::process::Command;

use filegrid_harness::ftp::{Ftp, NAME, PASSWORD};
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::receiver::Receiver;
use filegrid_harness::sftp::{NO_SUCH_FILE, OK, Sftp};
use filegrid_harness::{Server, directory, random_bytes};
use filegrid_sftp::field_reader::{put_string, put_u32};
use serde_json::json;

use crate::events::hook::{Hook, events_until_now, server, summary};

const REMOVE: u8 = 13;
const STAT: u8 = 17;
const RENAME: u8 = 18;
const SETSTAT: u8 = 9;
const EXTENDED: u8 = 200;

/// Starts a server with an ordered webhook for all types of events.
fn start() -> (Server, Receiver) {
    let (server, receiver) = (server(), Receiver::start());
    Hook::create(&server, &receiver, json!({"ordered": true}));
    (server, receiver)
}

/// Uploads as WinSCP does with files above 100 KiB.
fn winscp(sftp: &mut Sftp, path: &str, bytes: &[u8]) {
    let part = format!("{path}.filepart");
    let exists = sftp.stat(path).is_ok();
    assert_eq!(sftp.path(STAT, &part), NO_SUCH_FILE);
    sftp.put(&part, bytes);
    let removed = if exists { OK } else { NO_SUCH_FILE };
    assert_eq!(sftp.path(REMOVE, path), removed);
    let renamed = sftp.status(RENAME, |out| {
        put_string(out, part.as_bytes());
        put_string(out, path.as_bytes());
    });
    assert_eq!(renamed, OK);
    // The times of the local file.
    let changed = sftp.status(SETSTAT, |out| {
        put_string(out, path.as_bytes());
        [8, 1_700_000_000, 1_700_000_000]
            .iter()
            .for_each(|field| put_u32(out, *field));
    });
    assert_eq!(changed, OK);
}

#[test]
#[ignore = "slow"]
fn winscp_creates_a_file_once() {
    let (server, receiver) = start();
    let mut sftp = Sftp::start(&server);
    winscp(&mut sftp, "/report.pdf", &random_bytes(200_000, 1));
    let events = events_until_now(&server, &receiver);
    assert_eq!(summary(&events), [("file.created", "/report.pdf")]);
    assert_eq!(events[0]["data"]["size"], 200_000);
    // The client replaces a file by a delete and a rename.
    winscp(&mut sftp, "/report.pdf", &random_bytes(150_000, 2));
    let events = events_until_now(&server, &receiver);
    let expected = [("file.deleted", "/report.pdf"), ("file.created", "/report.pdf")];
    assert_eq!(summary(&events)[1..], expected);
}

#[test]
fn rclone_with_partial_names_creates_a_file_once() {
    let (server, receiver) = start();
    let mut sftp = Sftp::start(&server);
    let part = "/report.pdf.1a2b3c4d.partial";
    sftp.put(part, b"content");
    let renamed = sftp.status(EXTENDED, |out| {
        for field in ["posix-rename@openssh.com", part, "/report.pdf"] {
            put_string(out, field.as_bytes());
        }
    });
    assert_eq!(renamed, OK);
    let events = events_until_now(&server, &receiver);
    assert_eq!(summary(&events), [("file.created", "/report.pdf")]);
}

#[test]
fn cameras_create_each_picture_once() {
    let (server, receiver) = start();
    let mut ftp = Ftp::login(&server);
    ftp.expect("XMKD cam1", 257);
    ftp.expect("CWD cam1", 250);
    for name in ["0.jpg", "1.jpg"] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        ftp.expect(&format!("PORT 127,0,0,1,{},{}", port >> 8, port & 255), 200);
        ftp.expect(&format!("STOR {name}.tmp"), 150);
        let mut data = listener.accept().unwrap().0;
        data.write_all(&random_bytes(100_000, 1)).unwrap();
        drop(data);
        ftp.expect_reply(226);
        ftp.expect(&format!("RNFR {name}.tmp"), 350);
        ftp.expect(&format!("RNTO {name}"), 250);
    }
    // Others use the final name at once.
    ftp.upload("STOR 2.jpg", b"picture");
    let events = events_until_now(&server, &receiver);
    let expected = [
        ("directory.created", "/cam1"),
        ("file.created", "/cam1/0.jpg"),
        ("file.created", "/cam1/1.jpg"),
        ("file.created", "/cam1/2.jpg"),
    ];
    assert_eq!(summary(&events), expected);
}

#[test]
#[ignore = "needs lftp, ssh, rclone"]
fn lftp_and_rclone_create_each_file_once() {
    let (server, receiver) = start();
    let files = directory(&server, "files");
    std::fs::write(files.join("small"), b"small").unwrap();
    std::fs::write(files.join("large"), random_bytes(300_000, 1)).unwrap();
    let created = |directory: &str| {
        let events = events_until_now(&server, &receiver);
        let mut created: Vec<String> = Vec::new();
        for (kind, path) in summary(&events) {
            match kind {
                "file.created" => created.push(path.to_owned()),
                other => assert_eq!(other, "directory.created", "{path}"),
            }
        }
        // Clients upload in parallel.
        created.retain(|path| path.starts_with(directory));
        created.sort();
        assert_eq!(
            created,
            ["large", "small"].map(|name| format!("{directory}/{name}"))
        );
    };
    let (ftp_port, sftp_port) = (server.port_of("ftp"), server.port_of("sftp"));
    let ssh = "ssh -a -x -F /dev/null -o UserKnownHostsFile=/dev/null";
    for (number, (url, uses_temporary_names)) in [
        (format!("ftp://127.0.0.1:{ftp_port}"), "no"),
        (format!("ftp://127.0.0.1:{ftp_port}"), "yes"),
        (format!("sftp://127.0.0.1:{sftp_port}"), "yes"),
    ]
    .iter()
    .enumerate()
    {
        let script = format!(
            "set ftp:ssl-allow no; set sftp:auto-confirm yes; set sftp:connect-program '{ssh}'; \
             set net:max-retries 2; set cmd:fail-exit yes; set xfer:use-temp-file {uses_temporary_names}; \
             open -u '{NAME},{PASSWORD}' {url}; mirror -R {} /lftp{number}; bye",
            files.display()
        );
        let output = run(Command::new("lftp").args(["--norc", "-c", &script]));
        assert_success(&output);
        created(&format!("/lftp{number}"));
    }
    let obscured = run(Command::new("rclone").args(["obscure", PASSWORD]));
    let login = format!(
        "host=127.0.0.1,user={NAME},pass={}",
        assert_success(&obscured).trim()
    );
    for remote in [
        format!(":ftp,{login},port={ftp_port}:rclone-ftp"),
        format!(":sftp,{login},port={sftp_port},shell_type=none:rclone-sftp"),
    ] {
        let mut rclone = Command::new("rclone");
        rclone.env("RCLONE_CONFIG", "/dev/null");
        rclone.args(["copy", "--retries", "1"]).arg(&files).arg(&remote);
        assert_success(&run(&mut rclone));
        let directory = remote.rsplit_once(':').unwrap().1;
        created(&format!("/{directory}"));
    }
}
