//! Tests of names that are equivalent in Unicode.

use filegrid_harness::dav::{Dav, NAME, server};

const COMPOSED: &str = "/M%C3%BCller";
const DECOMPOSED: &str = "/Mu%CC%88ller";

#[test]
fn a_missing_name_finds_its_other_form() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    dav.expect(201, "MKCOL", COMPOSED, &[], b"");
    dav.expect(405, "MKCOL", DECOMPOSED, &[], b"");
    let (stored, other) = (
        format!("{COMPOSED}{DECOMPOSED}"),
        format!("{DECOMPOSED}{COMPOSED}"),
    );
    dav.expect(201, "PUT", &stored, &[], b"1");
    dav.expect(204, "PUT", &other, &[], b"2");
    dav.put("/f", b"3");
    dav.expect(204, "MOVE", "/f", &[&format!("Destination: /dav{other}")], b"");
    assert_eq!(dav.expect(200, "GET", &stored, &[], b"").body, b"3");
    let token = dav.lock(200, &stored, &[], "exclusive");
    dav.expect(423, "PUT", &other, &[], b"4");
    dav.expect(
        204,
        "PUT",
        &other,
        &[&format!("If: </dav{other}> ({token})")],
        b"4",
    );
    for depth in ["Depth: 1", "Depth: infinity"] {
        // Clients look for the URL that they have requested.
        let listed = dav.expect(207, "PROPFIND", DECOMPOSED, &[depth], b"").text();
        for part in [
            &format!("<D:href>/dav{DECOMPOSED}/</D:href>"),
            &format!("<D:href>/dav{DECOMPOSED}{DECOMPOSED}</D:href>"),
            token.trim_matches(['<', '>']),
        ] {
            assert!(listed.contains(part), "{part}: {listed}");
        }
    }
    assert_eq!(server.tree(), ["/", "/M\u{fc}ller", "/M\u{fc}ller/Mu\u{308}ller"]);
}

#[test]
#[ignore = "slow"]
fn exact_names_win_and_forms_can_be_mixed_or_changed() {
    let server = server();
    let dav = Dav::of(&server, NAME);
    server.put("/M\u{fc}ller", b"1");
    server.put("/Mu\u{308}ller", b"2");
    assert_eq!(dav.expect(200, "GET", COMPOSED, &[], b"").body, b"1");
    assert_eq!(dav.expect(200, "GET", DECOMPOSED, &[], b"").body, b"2");
    dav.expect(204, "DELETE", COMPOSED, &[], b"");
    dav.expect(
        201,
        "MOVE",
        DECOMPOSED,
        &[&format!("Destination: /dav{COMPOSED}")],
        b"",
    );
    assert_eq!(server.tree(), ["/", "/M\u{fc}ller"]);
    server.put("/Ba\u{308}r \u{f6}", b"3");
    for path in ["/B%C3%A4r%20%C3%B6", "/Ba%CC%88r%20o%CC%88"] {
        assert_eq!(dav.expect(200, "GET", path, &[], b"").body, b"3");
    }
    dav.expect(404, "GET", "/Bar%20%C3%B6", &[], b"");
}
