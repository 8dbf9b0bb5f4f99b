//! Replies to uploads that do not fit into a quota.

use std::io::Write as _;
use std::process::{Command, Output};

use filegrid_harness::ftp::Ftp;
use filegrid_harness::process::run;
use filegrid_harness::sftp::{self, FAILURE, OK, PUT, Sftp, write_fields};
use filegrid_harness::{Response, directory, tus};
use filegrid_sftp::field_reader::{FieldReader, put_string};
use serde_json::json;

use crate::limits::quota::{curl, lftp, scp, server, sftp_batch, upload, url};

#[track_caller]
fn assert_quota(reply: &Response) {
    reply.is_problem(507);
    let problem = reply.json();
    assert_eq!(problem["type"], "quota-exceeded");
    let detail = problem["detail"].as_str().unwrap();
    assert!(detail.contains("quota of the association"), "{detail}");
}

#[test]
fn the_reply_of_each_protocol_names_the_quota() {
    let server = server(&json!({"maxBytes": 1000}));
    sftp::account(&server, "raw", "/", "RW");
    let bytes = vec![7; 2000];
    assert_quota(&upload(&server, "rest", &bytes));
    let (length, name) = ("2000", tus::pair("filename", "tus"));
    let fields = [("Upload-Length", length), ("Upload-Metadata", name.as_str())];
    assert_quota(&tus::send(&server, "POST", tus::ROUTE, &fields, b""));
    let mut ftp = Ftp::login_as(&server, "raw");
    assert!(ftp.expect("ALLO 2000", 552).contains("quota"));
    // The next command forgets the length. Without one, the upload ends as soon as too much has arrived.
    ftp.expect("CWD /", 250);
    let mut data = ftp.begin("STOR ftp");
    let _ = data.write_all(&bytes);
    data.end();
    assert!(ftp.expect_reply(552).contains("quota"));
    let mut sftp = Sftp::start_as(&server, "raw");
    let file = sftp.open("/sftp", PUT);
    assert_eq!(sftp.write(&file, 0, &bytes[..900]), OK);
    let refused = sftp.ask(6, |out| write_fields(out, &file, 900, &bytes[..900]));
    assert_status(refused);
    // The client closes the file all the same, and it must not look complete.
    let refused = sftp.ask(4, |out| put_string(out, &file));
    assert_status(refused);
    assert_eq!(server.tree(), ["/"]);
}

/// Asserts that an SFTP reply is a failure because of the quota.
#[track_caller]
fn assert_status((kind, reply): (u8, Vec<u8>)) {
    let mut fields = FieldReader::new(&reply);
    assert_eq!((kind, fields.u32()), (101, Ok(FAILURE)));
    let text = String::from_utf8_lossy(fields.string().unwrap()).into_owned();
    assert!(text.contains("quota"), "{text}");
}

#[test]
#[ignore = "needs curl, lftp, sftp, scp"]
fn client_programs_report_a_failure() {
    let server = server(&json!({"maxBytes": 100_000}));
    let at = directory(&server, "files");
    std::fs::write(at.join("large"), vec![7; 200_000]).unwrap();
    let upload_by = |scheme: &str| {
        let mut command = curl();
        command.args(["-f", "-T", "large", &url(&server, scheme)]);
        command
    };
    let files = ["large".to_owned()];
    // OpenSSH's sftp and curl do not show the text.
    let programs: [(Command, bool); 5] = [
        (upload_by("http"), false),
        (upload_by("ftp"), false),
        (lftp(&server, "put large"), true),
        (sftp_batch(&server, "one", "put large\n"), false),
        (scp(&server, &files), true),
    ];
    for (mut command, shows_text) in programs {
        let program = command.get_program().to_string_lossy().into_owned();
        let Output {
            status,
            stdout,
            stderr,
        } = run(command.current_dir(&at));
        let text = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        assert!(!status.success(), "{program}: {text}");
        assert!(!shows_text || text.contains("quota"), "{program}: {text}");
    }
    assert_eq!(server.tree(), ["/"]);
}

#[test]
#[ignore = "slow"]
fn a_declared_length_is_refused_before_the_body() {
    let server = server(&json!({"maxBytes": 1_000_000}));
    sftp::account(&server, "raw", "/", "RW");
    let waits = |line: &str, length: usize, fields: &str| {
        let mut connection = server.connect();
        let head = format!(
            "{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\nExpect: 100-continue\r\n\
             Content-Length: {length}\r\n{fields}\r\n",
            server.token
        );
        connection.send(head.as_bytes());
        connection.reply(line.split(' ').next().unwrap())
    };
    // A status 100 would fail these tests.
    assert_quota(&waits("PUT /dav/f", 1_000_001, ""));
    let form = "Content-Type: multipart/form-data; boundary=b0\r\n";
    assert_quota(&waits("POST /api/upload", 50_000_000, form));
    let fields = format!(
        "Tus-Resumable: 1.0.0\r\nContent-Type: application/offset+octet-stream\r\nUpload-Length: 1000001\r\n\
         Upload-Metadata: {}\r\n",
        tus::pair("filename", "f")
    );
    assert_quota(&waits("POST /api/uploads", 1_000_001, &fields));
    assert_eq!(upload(&server, "f", &vec![7; 600_000]).status, 200);
    let mut ftp = Ftp::login_as(&server, "raw");
    ftp.expect("ALLO 1000001", 552);
    for (name, code) in [("g", 552), ("f", 150)] {
        ftp.expect("ALLO 700000", 200);
        let data = ftp.passive();
        ftp.expect(&format!("STOR {name}"), code);
        drop(data);
        // The second upload replaces the file, so it has room. It is empty, and frees the quota.
        if code == 150 {
            ftp.expect_reply(226);
        }
    }
    assert_eq!(upload(&server, "g", &vec![7; 1_000_000]).status, 200);
}
