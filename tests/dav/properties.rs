//! Tests of `PROPFIND` and `PROPPATCH`.

use filegrid_harness::dav::{Dav, NAME, server};

const COLOUR: &[u8] = b"<propfind xmlns='DAV:'><prop><x:colour xmlns:x='urn:x'/></prop></propfind>";

fn set(properties: &str) -> Vec<u8> {
    let update =
        format!("<propertyupdate xmlns='DAV:'><set><prop>{properties}</prop></set></propertyupdate>");
    update.into_bytes()
}

#[test]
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
