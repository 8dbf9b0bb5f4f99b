//! Tests of what tus 1.0.0 requires from a server, in the order of its text.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_harness::tus::{BYTES, ROUTE, VERSION, append, create, offset, offset_of, pair, send, url_of};
use filegrid_harness::{Response, Server};

#[test]
#[ignore = "slow"]
fn offsets_and_lengths_are_whole_numbers() {
    let server = Server::start();
    let url = create(&server, "a", 3);
    let name = pair("filename", "a");
    for wrong in ["-1", "+1", "1.0", "x", "", "99999999999999999999"] {
        let fields = [("Upload-Length", wrong), ("Upload-Metadata", name.as_str())];
        send(&server, "POST", ROUTE, &fields, b"").is_problem(400);
        let fields = [BYTES, ("Upload-Offset", wrong)];
        send(&server, "PATCH", &url, &fields, b"abc").is_problem(400);
    }
    send(&server, "PATCH", &url, &[BYTES], b"abc").is_problem(400);
    assert_eq!(offset(&server, &url), 0);
}

#[test]
#[ignore = "slow"]
fn all_responses_have_the_version() {
    let server = Server::start();
    let url = create(&server, "a", 3);
    let has_version = |response: &Response, status: u16| {
        assert_eq!(response.status, status, "{}", response.text());
        assert_eq!(response.field("tus-resumable"), Some("1.0.0"), "{status}");
    };
    has_version(&append(&server, &url, 0, b"a"), 204);
    has_version(&append(&server, &url, 0, b"a"), 409);
    has_version(&send(&server, "HEAD", &url, &[], b""), 200);
    has_version(&send(&server, "GET", &url, &[], b""), 405);
    has_version(&send(&server, "POST", ROUTE, &[], b""), 400);
    has_version(&server.request("", "POST", ROUTE, &[VERSION], b""), 401);
    has_version(&send(&server, "HEAD", &format!("{ROUTE}/x"), &[], b""), 404);
    has_version(&send(&server, "DELETE", &url, &[], b""), 204);
}

#[test]
#[ignore = "slow"]
fn other_versions_are_refused_before_anything_happens() {
    let server = Server::start();
    let url = create(&server, "a", 3);
    for version in [&[][..], &[("Tus-Resumable", "0.2.2")][..]] {
        let fields = [version, &[BYTES, ("Upload-Offset", "0")][..]].concat();
        let refused = server.request("", "PATCH", &url, &fields, b"abc");
        refused.is_problem(412);
        assert_eq!(refused.field("tus-version"), Some("1.0.0"));
        let fields = [version, &[("Upload-Length", "0")][..]].concat();
        server
            .request(&server.token, "POST", ROUTE, &fields, b"")
            .is_problem(412);
        server.request("", "DELETE", &url, version, b"").is_problem(412);
    }
    assert_eq!(offset(&server, &url), 0);
    assert_eq!(server.tree(), ["/"]);
}

#[test]
fn options_report_versions_and_extensions() {
    let server = Server::start();
    let url = create(&server, "a", 3);
    // The version in the request is ignored.
    for (target, fields) in [
        (ROUTE, &[("Tus-Resumable", "0.2.2")][..]),
        (url.as_str(), &[][..]),
    ] {
        let options = server.request("", "OPTIONS", target, fields, b"");
        assert_eq!(options.status, 204);
        assert_eq!(options.field("tus-version"), Some("1.0.0"));
        assert_eq!(
            options.field("tus-extension"),
            Some(
                "creation,creation-with-upload,creation-defer-length,expiration,checksum,termination,concatenation"
            )
        );
        assert_eq!(
            options.field("tus-checksum-algorithm"),
            Some("sha1,sha256,sha384,sha512")
        );
        // No length is too large by itself.
        assert_eq!(options.field("tus-max-size"), None);
    }
}

#[test]
#[ignore = "slow"]
fn a_field_overrides_the_method() {
    let server = Server::start();
    let url = create(&server, "a", 3);
    let method = |name: &'static str| ("X-HTTP-Method-Override", name);
    let fields = [method("PATCH"), BYTES, ("Upload-Offset", "0")];
    let appended = send(&server, "POST", &url, &fields, b"abc");
    assert_eq!((appended.status, offset_of(&appended)), (204, 3));
    assert_eq!(send(&server, "POST", &url, &[method("HEAD")], b"").status, 200);
    // Limits and the check of the origin depend on the method, and spare those that only read.
    send(&server, "GET", &url, &[method("DELETE")], b"").is_problem(405);
    send(&server, "GET", ROUTE, &[method("POST")], b"").is_problem(405);
    assert_eq!(send(&server, "POST", &url, &[method("DELETE")], b"").status, 204);
    assert_eq!(send(&server, "HEAD", &url, &[], b"").status, 410);
}

#[test]
#[ignore = "slow"]
fn a_head_returns_offset_and_length_of_every_upload() {
    let server = Server::start();
    let url = create(&server, "a", 3);
    for (bytes, expected) in [("", "0"), ("a", "1"), ("bc", "3")] {
        let begin = offset(&server, &url);
        assert_eq!(append(&server, &url, begin, bytes.as_bytes()).status, 204);
        let head = send(&server, "HEAD", &url, &[], b"");
        assert_eq!(head.status, 200);
        assert_eq!(head.field("upload-offset"), Some(expected));
        assert_eq!(head.field("upload-length"), Some("3"));
        assert_eq!(head.field("cache-control"), Some("no-store"));
    }
    let missing = send(&server, "HEAD", &format!("{ROUTE}/missing"), &[], b"");
    assert_eq!((missing.status, missing.field("upload-offset")), (404, None));
}

#[test]
#[ignore = "slow"]
fn a_patch_at_another_offset_changes_nothing() {
    let server = Server::start();
    let url = create(&server, "a", 6);
    assert_eq!(append(&server, &url, 0, b"abc").status, 204);
    for wrong in [0, 2, 4, 6] {
        append(&server, &url, wrong, b"xyz").is_problem(409);
    }
    assert_eq!(append(&server, &url, 3, b"def").status, 204);
    assert_eq!(server.get("/a").text(), "abcdef");
}

#[test]
fn a_patch_returns_the_new_offset() {
    let server = Server::start();
    let url = create(&server, "a", 300_002);
    let mut end = 0;
    for length in [1, 0, 300_000, 1] {
        let appended = append(&server, &url, end, &vec![b'x'; length]);
        end += length;
        assert_eq!((appended.status, offset_of(&appended)), (204, end));
        assert_eq!(offset(&server, &url), end);
    }
}

#[test]
fn other_content_types_are_refused() {
    let server = Server::start();
    let url = create(&server, "a", 3);
    let at_begin = ("Upload-Offset", "0");
    for fields in [
        &[at_begin][..],
        &[at_begin, ("Content-Type", "application/octet-stream")][..],
    ] {
        send(&server, "PATCH", &url, fields, b"abc").is_problem(415);
    }
    assert_eq!(offset(&server, &url), 0);
}

#[test]
#[ignore = "slow"]
fn a_length_that_is_deferred_is_set_once() {
    let server = Server::start();
    let name = pair("filename", "a");
    let create = |fields: &[(&str, &str)]| {
        let fields = [fields, &[("Upload-Metadata", name.as_str())][..]].concat();
        send(&server, "POST", ROUTE, &fields, b"")
    };
    create(&[]).is_problem(400);
    create(&[("Upload-Defer-Length", "2")]).is_problem(400);
    create(&[("Upload-Defer-Length", "1"), ("Upload-Length", "3")]).is_problem(400);
    let url = url_of(&create(&[("Upload-Defer-Length", "1")]));
    assert_eq!(append(&server, &url, 0, b"abc").status, 204);
    let head = send(&server, "HEAD", &url, &[], b"");
    assert_eq!(head.field("upload-defer-length"), Some("1"));
    assert_eq!(head.field("upload-length"), None);
    let finish = |offset: &str, length: &str, bytes: &[u8]| {
        let fields = [BYTES, ("Upload-Offset", offset), ("Upload-Length", length)];
        send(&server, "PATCH", &url, &fields, bytes)
    };
    finish("3", "2", b"").is_problem(400);
    assert_eq!(finish("3", "6", b"d").status, 204);
    let head = send(&server, "HEAD", &url, &[], b"");
    assert_eq!(head.field("upload-defer-length"), None);
    assert_eq!(head.field("upload-length"), Some("6"));
    finish("4", "5", b"e").is_problem(400);
    assert_eq!(finish("4", "6", b"ef").status, 204);
    assert_eq!(server.get("/a").text(), "abcdef");
}

#[test]
#[ignore = "slow"]
fn a_length_may_arrive_after_the_last_byte() {
    let server = Server::start();
    let name = pair("filename", "a");
    let fields = [("Upload-Defer-Length", "1"), ("Upload-Metadata", name.as_str())];
    let url = url_of(&send(&server, "POST", ROUTE, &fields, b""));
    assert_eq!(append(&server, &url, 0, b"abc").status, 204);
    let fields = [BYTES, ("Upload-Offset", "3"), ("Upload-Length", "3")];
    assert_eq!(send(&server, "PATCH", &url, &fields, b"").status, 204);
    assert_eq!(server.get("/a").text(), "abc");
}

#[test]
fn an_empty_upload_is_complete_at_once() {
    let server = Server::start();
    let url = create(&server, "empty", 0);
    assert_eq!(server.get("/empty").status, 200);
    assert_eq!(offset(&server, &url), 0);
}

#[test]
#[ignore = "slow"]
fn metadata_are_returned_as_they_were_sent() {
    let server = Server::start();
    let (name, note) = (pair("filename", "a b/c.txt"), pair("note", "ü"));
    let metadata = format!("{name},is_confidential,{note}");
    let create = |metadata: &str| {
        let fields = [("Upload-Length", "3"), ("Upload-Metadata", metadata)];
        send(&server, "POST", ROUTE, &fields, b"")
    };
    let url = url_of(&create(&metadata));
    for bytes in ["abc", ""] {
        let head = send(&server, "HEAD", &url, &[], b"");
        assert_eq!(head.field("upload-metadata"), Some(metadata.as_str()));
        let appended = append(&server, &url, offset_of(&head), bytes.as_bytes());
        assert_eq!(appended.status, 204);
    }
    assert_eq!(server.get("/a%20b/c.txt").text(), "abc");
    let name = pair("filename", "b");
    for wrong in [
        format!("{name},"),
        format!("{name},, x"),
        format!("{name},{name}"),
        format!("{name},key not-base64!"),
        "filename".to_owned(),
    ] {
        create(&wrong).is_problem(400);
    }
}

#[test]
#[ignore = "slow"]
fn a_creation_may_have_the_first_bytes() {
    let server = Server::start();
    let name = pair("filename", "a");
    let metadata = ("Upload-Metadata", name.as_str());
    let create = |length: &str, fields: &[(&str, &str)], bytes: &[u8]| {
        let fields = [fields, &[metadata, ("Upload-Length", length)][..]].concat();
        send(&server, "POST", ROUTE, &fields, bytes)
    };
    create("6", &[], b"abc").is_problem(415);
    create("2", &[BYTES], b"abc").is_problem(413);
    let created = create("6", &[BYTES], b"abc");
    assert_eq!(offset_of(&created), 3);
    assert_eq!(append(&server, &url_of(&created), 3, b"def").status, 204);
    assert_eq!(server.get("/a").text(), "abcdef");
    let created = create("3", &[BYTES], b"all");
    assert_eq!(offset_of(&created), 3);
    assert_eq!(server.get("/a").text(), "all");
    assert_eq!(offset(&server, &url_of(&created)), 3);
}

#[test]
#[ignore = "slow"]
#[allow(clippy::disallowed_methods, reason = "a test may read the clock")]
fn unfinished_uploads_say_when_they_expire() {
    let server = Server::start();
    let is_in_a_week = |response: &Response| {
        let expires = response.field("upload-expires").unwrap();
        let expires = httpdate::parse_http_date(expires).unwrap();
        let left = expires.duration_since(std::time::SystemTime::now()).unwrap();
        assert_eq!((left.as_secs() + 3600) / 86_400, 7, "{left:?}");
    };
    let name = pair("filename", "a");
    let fields = [("Upload-Length", "3"), ("Upload-Metadata", name.as_str())];
    let created = send(&server, "POST", ROUTE, &fields, b"");
    is_in_a_week(&created);
    let url = url_of(&created);
    is_in_a_week(&append(&server, &url, 0, b"ab"));
    is_in_a_week(&send(&server, "HEAD", &url, &[], b""));
    assert_eq!(append(&server, &url, 2, b"c").field("upload-expires"), None);
}

#[test]
#[ignore = "slow"]
fn bytes_with_another_checksum_are_dropped() {
    let server = Server::start();
    let bytes = vec![b'x'; 200_000];
    let url = create(&server, "a", 4 * bytes.len());
    let digests = [
        ("sha1", &aws_lc_rs::digest::SHA1_FOR_LEGACY_USE_ONLY),
        ("sha256", &aws_lc_rs::digest::SHA256),
        ("sha384", &aws_lc_rs::digest::SHA384),
        ("sha512", &aws_lc_rs::digest::SHA512),
    ];
    let checked = |offset: usize, checksum: &str, bytes: &[u8]| {
        let offset = offset.to_string();
        let fields = [
            BYTES,
            ("Upload-Offset", offset.as_str()),
            ("Upload-Checksum", checksum),
        ];
        send(&server, "PATCH", &url, &fields, bytes)
    };
    let mut end = 0;
    for (name, algorithm) in digests {
        let digest = aws_lc_rs::digest::digest(algorithm, &bytes);
        let checksum = format!("{name} {}", STANDARD.encode(digest));
        checked(end, &checksum, &bytes[1..]).is_problem(460);
        assert_eq!(offset(&server, &url), end);
        assert_eq!(checked(end, &checksum, &bytes).status, 204);
        end += bytes.len();
    }
    assert_eq!(server.get("/a").body.len(), end);
    let url = create(&server, "b", 3);
    let fields = [BYTES, ("Upload-Offset", "0"), ("Upload-Checksum", "md5 YQ==")];
    send(&server, "PATCH", &url, &fields, b"abc").is_problem(400);
    assert_eq!(offset(&server, &url), 0);
}

#[test]
#[ignore = "slow"]
fn a_terminated_upload_is_gone() {
    let server = Server::start();
    let url = create(&server, "a", 300_000);
    assert_eq!(append(&server, &url, 0, &[b'x'; 200_000]).status, 204);
    assert_eq!(send(&server, "DELETE", &url, &[], b"").status, 204);
    append(&server, &url, 200_000, b"x").is_problem(410);
    send(&server, "DELETE", &url, &[], b"").is_problem(410);
    assert_eq!(send(&server, "HEAD", &url, &[], b"").status, 410);
    assert_eq!(server.tree(), ["/"]);
}
