//! Tests of paths in requests and in error messages.

use filegrid_harness::Server;
use serde_json::json;

#[test]
#[ignore = "slow"]
fn paths_are_folded_and_bad_ones_refused_wherever_they_stand() {
    let server = Server::start();
    server.put("/a/with space/ü.txt", b"1");
    for path in [
        "a//with%20space/./%C3%BC.txt",
        "/a/with+space/%C3%BC.txt",
        "%2Fa%2Fwith%20space%2F%C3%BC.txt/",
    ] {
        assert_eq!(server.get(path).text(), "1", "{path}");
    }
    let name_too_long = "x".repeat(256);
    let path_too_long = "/x".repeat(2049);
    for path in [
        "..",
        "/a/..",
        "a/../../b",
        "/a\0b",
        &name_too_long,
        &path_too_long,
    ] {
        for (target, body) in [
            ("/api/list/files", json!({"Params": path})),
            ("/api/list/dirs", json!({"Params": path})),
            ("/api/list/tree", json!({"Params": path})),
            ("/api/mkdir", json!({"Params": path})),
            ("/api/move", json!({"Movelist": [{"from": path, "to": "/y"}]})),
            ("/api/move", json!({"Movelist": [{"from": "/a", "to": path}]})),
            (
                "/api/move",
                json!({"Movelist": [{"from": "/a", "to": format!("/{path}")}]}),
            ),
            ("/api/delete", json!({"Filelist": ["/a", path]})),
            ("/api/download/prepare", json!({"Filelist": ["/a", path]})),
        ] {
            let refused = server.json(&server.token, target, &body);
            assert_eq!(refused.status, 400, "{target} {body}: {}", refused.text());
        }
        // Data of earlier versions can have paths above the limit, so that a cursor may be longer.
        let behind = server.json(&server.token, "/api/list/tree", &json!({"Cursor": path}));
        assert_eq!(
            behind.status,
            if *path == path_too_long { 200 } else { 400 },
            "{path}"
        );
        let meta = json!({"files": [{"field": "f", "path": path}]});
        server.upload(&[("f", "n", b"1")], Some(meta)).is_problem(400);
        let encoded = path.replace('\0', "%00");
        server.get(&encoded).is_problem(400);
    }
    assert_eq!(server.tree(), ["/", "/a", "/a/with space", "/a/with space/ü.txt"]);
    server
        .request(&server.token, "GET", "/api/download/single", &[], b"")
        .is_problem(400);
    server
        .request(&server.token, "GET", "/api/download/multi", &[], b"")
        .is_problem(400);
}

#[test]
fn every_path_of_the_tree_can_be_named() {
    let server = Server::start();
    // 16 names of 254 bytes and their slashes have 4080 bytes.
    let deep = format!("/{}", "d".repeat(254)).repeat(16);
    server.put(&format!("{deep}/fifteen bytes!"), b"1");
    let upload = |name: &str| {
        let meta = json!({"files": [{"field": "f", "path": deep}]});
        server.upload(&[("f", name, b"1")], Some(meta))
    };
    upload("sixteen bytes !!").is_problem(400);
    server.put("/f", b"2");
    let moved = |from: String, to: &str| {
        server.json(
            &server.token,
            "/api/move",
            &json!({"Movelist": [{"from": from, "to": to}]}),
        )
    };
    moved(format!("{deep}/fifteen bytes!"), "sixteen bytes !!").is_problem(400);
    assert_eq!(server.get(&format!("{deep}/fifteen%20bytes!")).text(), "1");
}

#[test]
#[ignore = "slow"]
fn new_paths_have_at_most_256_levels() {
    let server = Server::start();
    let above = "/a".repeat(255);
    server.put(&format!("{above}/f"), b"1");
    let meta = json!({"files": [{"field": "f", "path": above}]});
    for refused in [
        server.upload(&[("f", "d/f", b"1")], Some(meta)),
        server.json(
            &server.token,
            "/api/mkdir",
            &json!({"Params": format!("{above}/d/e")}),
        ),
    ] {
        refused.is_problem(400);
        assert!(refused.text().contains("256 levels"), "{}", refused.text());
    }
    assert_eq!(server.tree().len(), 257);
    // An upload with a known path is refused before its content arrives.
    server.call("/api/mkdir", json!({"Params": format!("{above}/d")}));
    let mut connection = server.connect();
    let fields = format!(
        "Host: a\r\nAuthorization: Bearer {}\r\nContent-Length: 100000000",
        server.token
    );
    connection.send(format!("PUT /dav{above}/d/f HTTP/1.1\r\n{fields}\r\n\r\n").as_bytes());
    assert_eq!(connection.reply("PUT").status, 400);
}

#[test]
#[ignore = "slow"]
fn moves_and_copies_take_no_contents_beyond_the_limits() {
    let mut server = Server::start();
    let long = format!("/{}", "d".repeat(254)).repeat(14);
    server.call("/api/mkdir", json!({"Params": format!("/target{long}")}));
    let target = format!("/target{}/moved", &long[..3 * 255]);
    for (below, limit) in [(long.clone(), "4096 bytes"), ("/a".repeat(252), "256 levels")] {
        server.put(&format!("/from/in{below}/f"), b"1");
        server.kill_and_restart();
        let pair = json!([{"from": "/from", "to": target}]);
        for (route, body) in [
            ("/api/move", json!({"Movelist": pair})),
            ("/api/copy", json!({"Copylist": pair})),
        ] {
            let refused = server.json(&server.token, route, &body);
            refused.is_problem(400);
            assert!(refused.text().contains(limit), "{}", refused.text());
        }
        // The directory fits again without its long path.
        server.call("/api/delete", json!({"Filelist": ["/from/in"]}));
        server.call("/api/move", json!({"Movelist": pair}));
        server.call("/api/delete", json!({"Filelist": [target]}));
    }
}

#[test]
#[ignore = "slow"]
fn a_form_with_too_many_folders_is_refused() {
    let server = Server::start();
    let names: Vec<_> = (0..400)
        .map(|number| format!("{number}/{}x", "a/".repeat(250)))
        .collect();
    let files: Vec<_> = names
        .iter()
        .map(|name| ("f", name.as_str(), b"".as_slice()))
        .collect();
    let meta = json!({"files": [{"field": "f", "path": "/"}]});
    server.upload(&files, Some(meta)).is_problem(413);
    assert_eq!(server.tree(), ["/"]);
}

#[test]
#[ignore = "slow"]
fn errors_show_paths_as_the_user_sees_them() {
    let server = Server::start();
    server.put("/box/hidden/f", b"1");
    server.put("/box/hidden/d/g", b"2");
    server.put("/blocked", b"3");
    let scopes = "file.create file.read file.list file.rename file.delete";
    let token = server.user(scopes, "/box/hidden");
    let detail = |target: &str, body: serde_json::Value, status: u16| {
        let refused = server.json(&token, target, &body);
        refused.is_problem(status);
        refused.json()["detail"].as_str().unwrap().to_owned()
    };
    assert_eq!(
        detail("/api/list/files", json!({"Params": "/no"}), 404),
        "/no does not exist"
    );
    assert_eq!(
        detail("/api/list/files", json!({"Params": "/f"}), 409),
        "/f is not a directory"
    );
    assert_eq!(
        detail("/api/mkdir", json!({"Params": "/f/x"}), 409),
        "/f is not a directory"
    );
    assert_eq!(
        detail("/api/download/single?path=/", json!({}), 409),
        "/ is a directory"
    );
    assert_eq!(
        detail("/api/download/prepare", json!({"Filelist": ["/no"]}), 404),
        "/no does not exist"
    );
    let moves = |from: &str, to: &str| json!({"Movelist": [{"from": from, "to": to}]});
    assert_eq!(detail("/api/move", moves("/no", "/x"), 404), "/no does not exist");
    assert_eq!(detail("/api/move", moves("/f", "/d"), 409), "/d exists already");
    assert!(detail("/api/move", moves("/f", "/"), 409).contains("cannot be replaced"));
    assert_eq!(
        detail("/api/move", moves("/d", "/d/e"), 409),
        "/d cannot be moved or copied into itself"
    );
    assert_eq!(
        detail("/api/move", moves("/f/x", "/y"), 404),
        "/f/x does not exist"
    );
    assert_eq!(
        detail("/api/move", moves("/d", "/f/x"), 409),
        "/f is not a directory"
    );
    assert_eq!(
        detail("/api/move", moves("/d", "/no/x"), 404),
        "/no does not exist"
    );
    // A root directory that does not exist yet.
    let token = server.user(scopes, "/to/come");
    for target in ["/api/list/files", "/api/list/dirs", "/api/list/tree"] {
        assert_eq!(
            server.json(&token, target, &json!({})).json(),
            json!([]),
            "{target}"
        );
    }
    // A root directory below a file.
    let token = server.user(scopes, "/blocked/box");
    let refused = server.json(&token, "/api/mkdir", &json!({"Params": "/x"}));
    refused.is_problem(409);
    assert!(!refused.text().contains("blocked"), "{}", refused.text());
}
