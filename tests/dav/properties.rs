//! Tests of `PROPFIND` and `PROPPATCH`.

use filegrid_harness::dav::{Dav, NAME, server};

const COLOUR: &[u8] = b"<propfind xmlns='DAV:'><prop><x:colour xmlns:x='urn:x'/></prop></propfind>";

fn set(properties: &str) -> Vec<u8> {
    let update =
        format!("<propertyupdate xmlns='DAV:'><set><prop>{properties}</prop></set></propertyupdate>");
    update.into_bytes()
}

#[test]
#[ignore = "slow"]
fn properties_stay_with_their_file() {
    let mut server = server();
    let dav = Dav::of(&server, NAME);
    dav.put("/f", b"1");
    let red = "<colour xmlns=\"urn:x\">red &amp; blue</colour>";
    dav.expect(207, "PROPPATCH", "/f", &[], &set(red));
    dav.expect(201, "MOVE", "/f", &["Destination: /dav/g"], b"");
    dav.expect(201, "COPY", "/g", &["Destination: /dav/h"], b"");
    dav.put("/g", b"2");
    server.kill_and_restart();
    let dav = Dav::of(&server, NAME);
    for path in ["/g", "/h"] {
        let found = dav.expect(207, "PROPFIND", path, &["Depth: 0"], COLOUR).text();
        assert!(found.contains(red) && !found.contains("404"), "{found}");
    }
    let remove = b"<propertyupdate xmlns='DAV:'><remove><prop><colour xmlns='urn:x'/></prop></remove></propertyupdate>";
    dav.expect(207, "PROPPATCH", "/g", &[], remove);
    let found = dav.expect(207, "PROPFIND", "/g", &["Depth: 0"], COLOUR).text();
    assert!(found.contains("HTTP/1.1 404 Not Found"), "{found}");
}

#[test]
fn properties_are_limited() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    dav.put("/f", b"1");
    let long = format!("<a>{}</a>", "x".repeat(5000));
    dav.expect(413, "PROPPATCH", "/f", &[], &set(&long))
        .is_problem(413);
    dav.expect(413, "PROPPATCH", "/f", &[], &set(&"<a/>".repeat(101)))
        .is_problem(413);
    let refused = dav
        .expect(207, "PROPPATCH", "/f", &[], &set("<getetag>x</getetag><a/>"))
        .text();
    assert!(
        refused.contains("403 Forbidden") && refused.contains("424 Failed Dependency"),
        "{refused}"
    );
    let bomb = b"<!DOCTYPE a [<!ENTITY b \"b\">]><propfind xmlns='DAV:'><allprop>&b;</allprop></propfind>";
    dav.expect(400, "PROPFIND", "/f", &[], bomb).is_problem(400);
    dav.expect(404, "PROPPATCH", "/none", &[], &set("<a/>"))
        .is_problem(404);
}

#[test]
#[ignore = "slow"]
fn listings_have_all_entries_of_the_requested_depth() {
    let server = server();
    // Enough for several pieces of the response.
    for number in 0..300 {
        server.put(&format!("/d/{number}"), b"");
    }
    server.put("/d/e/f&g", b"");
    let dav = Dav::of(&server, NAME);
    for (depth, count) in [("0", 1), ("1", 302), ("infinity", 303)] {
        let listed = dav
            .expect(207, "PROPFIND", "/d", &[&format!("Depth: {depth}")], b"")
            .text();
        assert_eq!(listed.matches("<D:response>").count(), count, "{depth}");
        assert!(listed.ends_with("</D:multistatus>"), "{depth}");
        assert_eq!(
            listed.contains("<D:href>/dav/d/e/f%26g</D:href>"),
            depth == "infinity"
        );
    }
    dav.expect(400, "PROPFIND", "/d", &["Depth: 2"], b"")
        .is_problem(400);
}

#[test]
#[ignore = "slow"]
fn a_time_is_set_or_refused() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    dav.put("/f", b"1");
    let listed = || dav.expect(207, "PROPFIND", "/f", &["Depth: 0"], b"").text();
    for (name, sent, status, shown) in [
        ("lastmodified", "1600000000.5", 200, "Sun, 13 Sep 2020 12:26:40"),
        (
            "lastmodified",
            "2021-01-04T11:00:00+01:00",
            200,
            "Mon, 04 Jan 2021 10:00:00",
        ),
        (
            "getlastmodified",
            "Tue, 5 Jan 2021 10:00:00 GMT",
            200,
            "Tue, 05 Jan 2021 10:00:00",
        ),
        (
            "getlastmodified",
            "Fri, 01 Jan 1965 00:00:00 GMT",
            200,
            "Fri, 01 Jan 1965 00:00:00",
        ),
        ("lastmodified", "yesterday", 409, "Fri, 01 Jan 1965 00:00:00"),
    ] {
        let patched = dav.expect(
            207,
            "PROPPATCH",
            "/f",
            &[],
            &set(&format!("<{name}>{sent}</{name}>")),
        );
        assert!(
            patched.text().contains(&format!("HTTP/1.1 {status}")),
            "{sent}: {}",
            patched.text()
        );
        assert!(listed().contains(shown), "{sent}: {}", listed());
    }
    let old = "Mon, 04 Jan 2021 10:00:00 GMT";
    let windows =
        format!("<Win32LastModifiedTime xmlns='urn:schemas-microsoft-com:'>{old}</Win32LastModifiedTime>");
    dav.expect(207, "PROPPATCH", "/f", &[], &set(&windows));
    assert_eq!(listed().matches(old).count(), 2);
    server.put("/f", b"2");
    assert!(
        listed().contains("Win32LastModifiedTime") && !listed().contains(old),
        "{}",
        listed()
    );
}

#[test]
#[ignore = "slow"]
fn bodies_can_have_any_usual_encoding_and_framing() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    dav.expect(201, "MKCOL", "/d", &["Transfer-Encoding: chunked"], b"");
    dav.expect(415, "MKCOL", "/e", &["Transfer-Encoding: chunked"], b"body");
    dav.expect(207, "PROPFIND", "/d", &[], b" \r\n");
    let text = |encoding: &str| {
        let update =
            String::from_utf8(set(&format!("<colour xmlns='urn:x'>grün {encoding}</colour>"))).unwrap();
        format!("<?xml version='1.0' encoding='{encoding}'?>{update}")
    };
    let wide =
        |text: String, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
    for (encoding, body) in [
        (
            "UTF-16",
            wide(format!("\u{feff}{}", text("UTF-16")), u16::to_le_bytes),
        ),
        ("UTF-16BE", wide(text("UTF-16BE"), u16::to_be_bytes)),
        (
            "ISO-8859-1",
            text("ISO-8859-1")
                .chars()
                .map(|letter| u8::try_from(letter).unwrap())
                .collect(),
        ),
        // Programs that write XML into a string declare its encoding, and send UTF-8.
        ("utf-16", text("utf-16").into_bytes()),
    ] {
        dav.expect(207, "PROPPATCH", "/d", &[], &body);
        let found = dav.expect(207, "PROPFIND", "/d", &[], COLOUR).text();
        assert!(found.contains(&format!(">grün {encoding}<")), "{found}");
    }
}

#[test]
#[ignore = "slow"]
fn checksums_belong_to_the_upload_that_has_sent_one() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    let (sha1, md5) = (
        "SHA1:a9993e364706816aba3e25717850c26c9cd0d89d",
        "MD5:900150983cd24fb0d6963f7d28e17f72",
    );
    let request =
        b"<propfind xmlns='DAV:'><prop><checksums xmlns='http://owncloud.org/ns'/></prop></propfind>";
    let checksums = |path| dav.expect(207, "PROPFIND", path, &[], request).text();
    dav.expect(400, "PUT", "/f", &[&format!("OC-Checksum: {md5}")], b"abd");
    dav.expect(201, "PUT", "/f", &[&format!("OC-Checksum: {sha1}")], b"abc");
    dav.expect(201, "COPY", "/f", &["Destination: /dav/g"], b"");
    assert!(checksums("/g").contains(&format!("<checksum>{sha1} {md5}</checksum>")));
    server.put("/f", b"abd");
    assert!(checksums("/f").contains("404 Not Found"));
}
