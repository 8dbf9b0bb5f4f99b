//! Tests of offsets and lengths beyond 4 GiB, with real files.

use std::io::{Read, Write as _};
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use filegrid_harness::ftp::{self, Ftp};
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Server, random_bytes, request, tus};
use serde_json::json;

use super::{begin_download, expect_bytes};

const GIB_4: usize = 1 << 32;
/// Length of the files.
const LENGTH: usize = GIB_4 + 3_000_000;

/// Content whose period does not divide 4 GiB, so that a truncated offset finds other bytes.
struct Content(Vec<u8>);

impl Content {
    fn new() -> Self {
        Self(random_bytes(1_000_003, 1))
    }

    /// Passes the bytes of a range in pieces.
    fn each(&self, mut from: usize, to: usize, mut take: impl FnMut(&[u8])) {
        while from < to {
            let rest = &self.0[from % self.0.len()..];
            let piece = &rest[..rest.len().min(to - from)];
            take(piece);
            from += piece.len();
        }
    }

    fn bytes(&self, from: usize, to: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.each(from, to, |piece| bytes.extend_from_slice(piece));
        bytes
    }

    fn expect_all(&self, reader: &mut impl Read) {
        self.each(0, LENGTH, |piece| expect_bytes(reader, piece));
    }
}

/// Uploads `/large` by tus: more than 4 GiB in one request, and the rest in another one.
fn upload_by_tus(server: &Server, content: &Content) {
    let (url, first) = (tus::create(server, "large", LENGTH), GIB_4 + 1_000_000);
    let length = first.to_string();
    let fields = [
        tus::VERSION,
        tus::BYTES,
        ("Upload-Offset", "0"),
        ("Content-Length", length.as_str()),
    ];
    let mut connection = server.connect();
    connection.send(&request("", "PATCH", &url, &fields, b""));
    content.each(0, first, |piece| connection.send(piece));
    assert_eq!(tus::offset_of(&connection.reply("PATCH")), first);
    assert_eq!(tus::offset(server, &url), first);
    let last = tus::append(server, &url, first, &content.bytes(first, LENGTH));
    assert_eq!(tus::offset_of(&last), LENGTH);
}

/// Lets Python read an archive of `/large` and another file, from a copy of its two ends.
fn check_archive(server: &Server) {
    server.put("/small", b"behind 4 GiB");
    let prepared = server.call("/api/download/prepare", json!({"Filelist": ["/large", "/small"]}));
    let target = format!("/api/download/multi?id={}", prepared["rslt"].as_str().unwrap());
    let copy = tempfile::NamedTempFile::new().unwrap();
    for (offset, range) in [
        (0, "bytes=0-999".to_owned()),
        (LENGTH, format!("bytes={LENGTH}-")),
    ] {
        let part = server.request(&server.token, "GET", &target, &[("Range", &range)], b"");
        assert_eq!(part.status, 206);
        copy.as_file().write_all_at(&part.body, offset as u64).unwrap();
    }
    let script = "import sys, zipfile; z = zipfile.ZipFile(sys.argv[1]); z.open('large').read(1); \
                  print(z.getinfo('large').file_size, z.read('small').decode())";
    let output = run(Command::new("python3").args(["-c", script]).arg(copy.path()));
    assert_eq!(assert_success(&output).trim(), format!("{LENGTH} behind 4 GiB"));
}

#[test]
#[ignore = "takes minutes; needs python3"]
fn tus_ranges_restarts_and_archives_work_beyond_4_gib() {
    let (server, content) = (ftp::server(), Content::new());
    upload_by_tus(&server, &content);
    for (from, to) in [(GIB_4 - 10, GIB_4 + 10), (GIB_4 + 5, LENGTH)] {
        let range = format!("{from}-{}", to - 1);
        let part = server.get_with("/large", &[("Range", &format!("bytes={range}"))]);
        assert_eq!(
            part.field("content-range").unwrap(),
            format!("bytes {range}/{LENGTH}")
        );
        assert!(part.body == content.bytes(from, to));
    }
    content.expect_all(&mut begin_download(&server, &server.token, "large"));
    check_archive(&server);

    let mut session = Ftp::login(&server);
    let cut = GIB_4 + 77;
    session.expect(&format!("REST {cut}"), 350);
    session.upload("STOR large", b"restarted");
    session.upload("APPE large", b", appended");
    let end = [&content.bytes(GIB_4, cut)[..], b"restarted, appended"].concat();
    let length = GIB_4 + end.len();
    assert_eq!(session.expect("SIZE large", 213), format!("213 {length}\r\n"));
    assert!(session.expect("MLST large", 250).contains(&format!("={length};")));
    session.expect(&format!("REST {GIB_4}"), 350);
    assert_eq!(session.download("RETR large"), end);
}

#[test]
#[ignore = "takes minutes"]
fn a_form_and_an_ftp_transfer_carry_more_than_4_gib() {
    let (server, content) = (ftp::server(), Content::new());
    let start = b"--b0\r\nContent-Disposition: form-data; name=\"f\"; filename=\"form\"\r\n\r\n";
    let end = b"\r\n--b0--\r\n";
    let length = (start.len() + LENGTH + end.len()).to_string();
    let fields = [
        ("Content-Type", "multipart/form-data; boundary=b0"),
        ("Content-Length", length.as_str()),
    ];
    let head = request(&server.token, "PUT", "/api/upload", &fields, b"");
    let mut connection = server.connect();
    // For a POST, `request` would add a length of its own.
    connection.send(&[b"POST", &head[b"PUT".len()..], start].concat());
    content.each(0, LENGTH, |piece| connection.send(piece));
    connection.send(end);
    assert_eq!(connection.reply("POST").status, 200);
    let mut session = Ftp::login(&server);
    content.expect_all(&mut session.begin("RETR form"));
    session.expect_reply(226);
    session.expect("DELE form", 250);
    server.empty_bin();

    let mut data = session.begin("STOR stored");
    content.each(0, LENGTH, |piece| data.write_all(piece).unwrap());
    data.end();
    session.expect_reply(226);
    content.expect_all(&mut begin_download(&server, &server.token, "stored"));
}
