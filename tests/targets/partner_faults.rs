//! Partners that lose replies, deny files or misdirect connections.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use filegrid_targets::{Partner, PartnerError};
use futures::future::join_all;
use serde_json::json;

use crate::targets::faults::block_on;
use crate::targets::partners::{open, read, write};

/// Requests that a server has received.
#[derive(Clone, Default)]
struct Requests(Arc<Mutex<Vec<String>>>);

impl Requests {
    fn add(&self, request: &str) {
        self.0.lock().unwrap().push(request.to_owned());
    }

    fn count(&self, start: &str) -> usize {
        self.0
            .lock()
            .unwrap()
            .iter()
            .filter(|request| request.starts_with(start))
            .count()
    }
}

/// Serves each connection on a thread. Returns the port.
fn listen(serve: impl Fn(TcpStream) -> Option<()> + Clone + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            std::thread::spawn(move || serve(stream));
        }
    });
    port
}

/// Starts an S3 server without objects.
///
/// It answers the request that publishes one with `status`, or with 0 not at all. Unless it `serves_reads`, a
/// `GET` receives the same error.
fn s3(status: u16, code: &'static str, serves_reads: bool) -> (Arc<dyn Partner>, Requests) {
    let requests = Requests::default();
    let log = requests.clone();
    let port = listen(move |mut stream| {
        let mut reader = BufReader::new(stream.try_clone().ok()?);
        loop {
            let head: Vec<_> = reader
                .by_ref()
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .collect();
            let (line, field) = (head.first()?, |name| {
                head.iter().find_map(|line| line.strip_prefix(name))
            });
            let length = field("content-length: ").map_or(0, |length| length.parse().unwrap());
            reader.read_exact(&mut vec![0; length]).ok()?;
            let (status, body) = match line.split_once(' ')?.0 {
                "HEAD" => (404, String::new()),
                "GET" if serves_reads => (404, "<Error><Code>NoSuchKey</Code></Error>".to_owned()),
                "GET" => (status, format!("<Error><Code>{code}</Code></Error>")),
                "POST" if line.contains("?uploads") => (200, "<R><UploadId>1</UploadId></R>".to_owned()),
                "PUT" | "DELETE" if line.contains("uploadId=") => (200, String::new()),
                _ => {
                    log.add(field("if-none-match: ").unwrap_or("unconditional"));
                    (
                        Some(status).filter(|status| *status != 0)?,
                        format!("<Error><Code>{code}</Code></Error>"),
                    )
                }
            };
            write!(
                stream,
                "HTTP/1.1 {status} \r\nETag: \"1\"\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            )
            .ok()?;
        }
    });
    let target = json!({
        "name": "a", "kind": "s3", "endpoint": format!("http://127.0.0.1:{port}"), "bucket": "files",
        "accessKeyId": "id", "secretAccessKey": "secret",
    });
    (open(&target, &json!({})), requests)
}

pub(super) fn outcome<T>(result: &Result<T, PartnerError>) -> &'static str {
    match result {
        Ok(_) => "done",
        Err(PartnerError::Missing) => "missing",
        Err(PartnerError::Exists) => "exists",
        Err(PartnerError::Login(_)) => "login",
        Err(PartnerError::NotDone(_)) => "not done",
        Err(PartnerError::Failed(_)) => "unknown",
    }
}

#[test]
#[ignore = "slow"]
fn an_object_is_published_by_one_conditional_request() {
    for (status, code, expected) in [
        (0, "", "unknown"),
        (500, "InternalError", "unknown"),
        (504, "", "unknown"),
        (503, "SlowDown", "not done"),
        (403, "AccessDenied", "not done"),
        (403, "SignatureDoesNotMatch", "login"),
        (412, "PreconditionFailed", "exists"),
    ] {
        for size in [1, 9 << 20] {
            let (partner, requests) = s3(status, code, false);
            let written = block_on(write(&*partner, "a", &vec![0; size], false));
            assert_eq!(outcome(&written), expected, "{status} {size}: {written:?}");
            assert_eq!(
                (requests.count(""), requests.count("*")),
                (1, 1),
                "{status} {size}"
            );
        }
    }
}

#[test]
fn a_signature_that_fails_for_one_name_is_no_refused_login() {
    let (partner, _) = s3(403, "SignatureDoesNotMatch", true);
    assert_eq!(outcome(&block_on(write(&*partner, "a", b"1", false))), "not done");
}

/// Starts an FTP server with the file `/a`.
///
/// `replies` replaces those to some commands; an empty one ends the session.
///
/// Its reply to `PASV` names a second address, where it listens only to log connections.
fn ftp(replies: &'static [(&str, &str)]) -> (Arc<dyn Partner>, Requests) {
    let requests = Requests::default();
    let log = requests.clone();
    let port = listen(move |mut stream| {
        let data = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = data.local_addr().unwrap().port();
        let decoy = TcpListener::bind(("127.0.0.2", port)).unwrap();
        decoy.set_nonblocking(true).unwrap();
        stream.write_all(b"220 ready\r\n").ok()?;
        for line in BufReader::new(stream.try_clone().ok()?)
            .lines()
            .map_while(Result::ok)
        {
            log.add(&line);
            let changed = replies.iter().find(|(command, _)| line.starts_with(command));
            let usual = match line.as_str() {
                "PWD" => "257 \"/\"".to_owned(),
                "PASV" => format!("227 (127,0,0,2,{},{})", port >> 8, port & 255),
                "LIST -a" if decoy.accept().is_ok() => "425 wrong address".to_owned(),
                // The server declines before the transfer.
                "LIST -a" if changed.is_some_and(|(_, reply)| reply.contains("50 ")) => String::new(),
                "LIST -a" => {
                    stream.write_all(b"150 listing\r\n").ok()?;
                    data.accept()
                        .ok()?
                        .0
                        .write_all(b"-rw-r--r-- 1 0 0 5 Jan 01 00:00 a\r\n")
                        .ok()?;
                    "226 done".to_owned()
                }
                "RETR /a" => {
                    stream.write_all(b"150 content\r\n").ok()?;
                    data.accept().ok()?.0.write_all(b"more than five bytes").ok()?;
                    "226 done".to_owned()
                }
                "SIZE /a" => "213 5".to_owned(),
                "MDTM /a" => "213 20260101000000".to_owned(),
                "RNFR /a" => "350 ready".to_owned(),
                "CWD /" => "250 done".to_owned(),
                line if line.contains(" /") => "550 no".to_owned(),
                _ => "200 done".to_owned(),
            };
            let reply = changed.map_or(usual.as_str(), |(_, reply)| reply);
            stream
                .write_all(format!("{}\r\n", Some(reply).filter(|reply| !reply.is_empty())?).as_bytes())
                .ok()?;
        }
        None
    });
    let target = json!({
        "name": "a", "kind": "ftp", "host": "127.0.0.1", "port": port, "tls": "none", "username": "u", "password": "p",
    });
    (open(&target, &json!({})), requests)
}

#[test]
fn a_rename_by_ftp_is_sent_once() {
    let cases: [(&[_], _); 5] = [
        (&[("RNTO", "250 done")], "done"),
        (&[("RNTO", "")], "unknown"),
        (&[("RNTO", "451 local error")], "unknown"),
        (&[("RNTO", "500 OOPS: child died")], "unknown"),
        (&[("RNTO", "553 not allowed")], "not done"),
    ];
    for (replies, expected) in cases {
        let (partner, requests) = ftp(replies);
        let renamed = block_on(partner.rename("a", "b", false));
        assert_eq!(outcome(&renamed), expected, "{replies:?}: {renamed:?}");
        assert_eq!(requests.count("RNTO"), 1, "{replies:?}");
    }
}

#[test]
fn only_a_complete_listing_proves_that_a_file_is_missing() {
    let cases: [(&[_], _, _); 8] = [
        (&[], "b", "missing"),
        (&[], "sub/b", "missing"),
        (&[("SIZE", "550 denied")], "a", "done"),
        (&[("SIZE", "502 unknown")], ".b", "not done"),
        (&[("PASV", "550 denied")], "b", "not done"),
        (&[("CWD", "550 denied")], "b", "not done"),
        (&[("LIST", "426 aborted")], "b", "not done"),
        (
            &[("LIST", "226 Transfer done (but failed to open directory).")],
            "b",
            "not done",
        ),
    ];
    for (replies, path, expected) in cases {
        let found = block_on(ftp(replies).0.stat(path));
        assert_eq!(outcome(&found), expected, "{replies:?} {path}: {found:?}");
    }
}

#[test]
fn operations_share_few_connections_and_one_refused_login() {
    let cases: [(&[_], _, _); 3] = [
        (&[], "done", 2),
        (&[("USER", "530 Login incorrect.")], "login", 1),
        (
            &[(
                "USER",
                "530 Sorry, the maximum number of clients are already connected.",
            )],
            "not done",
            1,
        ),
    ];
    for (replies, expected, logins) in cases {
        let (partner, requests) = ftp(replies);
        for found in block_on(join_all((0..10).map(|_| partner.stat("a")))) {
            assert_eq!(outcome(&found), expected, "{found:?}");
        }
        assert_eq!(requests.count("USER"), logins, "{replies:?}");
    }
}

/// Leaves a login once the server has the credentials, and returns the outcome of the next one.
pub(super) async fn leave_and_log_in(partner: &dyn Partner, has_arrived: impl Fn() -> bool) -> &'static str {
    let arrived = async {
        while !has_arrived() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        () = arrived => {}
        _ = partner.connect() => {}
    }
    outcome(&partner.connect().await)
}

#[test]
fn a_refusal_counts_although_its_operation_has_ended() {
    let (partner, requests) = ftp(&[("USER", "530 Login incorrect.")]);
    let next = block_on(leave_and_log_in(&*partner, || requests.count("USER") > 0));
    assert_eq!((next, requests.count("USER")), ("login", 1));
}

#[test]
fn only_the_reply_of_the_ftp_server_ends_a_download() {
    let (partner, requests) = ftp(&[]);
    assert_eq!(block_on(read(&*partner, "a")).unwrap(), b"more than five bytes");
    assert_eq!((requests.count("RETR"), requests.count("SIZE")), (1, 0));
    let aborted = block_on(read(&*ftp(&[("RETR", "426 aborted")]).0, "a"));
    assert_eq!(outcome(&aborted), "not done", "{aborted:?}");
}

#[test]
fn an_empty_directory_differs_from_a_forbidden_one() {
    let cases: [(&[_], _); 4] = [
        (&[("LIST", "550 No files found.")], Ok(0)),
        (&[("LIST", "450 No files found")], Ok(0)),
        (&[("LIST", "550 Permission denied.")], Err(true)),
        (&[("LIST", "451 Local error")], Err(false)),
    ];
    for (replies, expected) in cases {
        let listed = block_on(ftp(replies).0.list("", &|_| true, 10));
        let listed = listed
            .map(|listing| listing.files.len())
            .map_err(|error| error.is_refusal());
        assert_eq!(listed, expected, "{replies:?}");
    }
}

#[test]
fn an_upload_by_ftp_tells_if_it_may_have_begun() {
    let cases: [(&[_], _, _); 5] = [
        (&[("PASV", "")], "not done", false),
        (&[("PASV", "421 Timeout")], "not done", false),
        (&[("STOR", "553 Not allowed")], "not done", true),
        (&[("STOR", "452 Disk full")], "not done", false),
        (&[("STOR", "")], "unknown", false),
    ];
    for (replies, expected, is_refusal) in cases {
        let (partner, requests) = ftp(replies);
        let written = block_on(write(&*partner, "b", b"1", true));
        assert_eq!(outcome(&written), expected, "{replies:?}: {written:?}");
        assert_eq!(written.unwrap_err().is_refusal(), is_refusal, "{replies:?}");
        assert_eq!(
            ["SIZE", "CWD", "LIST"].map(|command| requests.count(command)),
            [0; 3]
        );
    }
}

#[test]
fn errors_name_the_refused_request() {
    let partner = ftp(&[("RNFR", "550 Permission denied.")]).0;
    block_on(async {
        for (refused, expected) in [
            (
                partner.rename("a", "b", true).await,
                "the server refuses to rename /a to /b",
            ),
            (partner.remove("a").await, "the server refuses to delete /a"),
        ] {
            let error = refused.unwrap_err();
            assert!(
                error.is_refusal() && error.to_string().starts_with(expected),
                "{error}"
            );
        }
    });
}
