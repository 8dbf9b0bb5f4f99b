//! Tests of uploads and their creators: quotas, present rights, and the list of unfinished ones.

use filegrid_harness::dav::{Dav, NAME, PASSWORD};
use filegrid_harness::ftp::Ftp;
use filegrid_harness::limits::set_limits;
use filegrid_harness::tus::{ROUTE, VERSION, append, create, hang, offset, pair, send, url_of};
use filegrid_harness::{Response, Server, poll_eq, until};
use serde_json::{Value, json};

use super::{link_path, unfinished};

/// Adds an account, and returns its ID and a token.
fn log_in(server: &Server, root: &str, rights: &str) -> (u64, String) {
    let id = server.add_account(NAME, PASSWORD, root, rights);
    let login = json!({"username": NAME, "password": PASSWORD});
    let token = server.json("", "/apiaccess/login", &login).json()["token"].clone();
    (id, token.as_str().unwrap().to_owned())
}

fn create_as(server: &Server, token: &str, endpoint: &str, name: &str, length: usize) -> Response {
    let (length, name) = (length.to_string(), pair("filename", name));
    let fields = [
        VERSION,
        ("Upload-Length", length.as_str()),
        ("Upload-Metadata", name.as_str()),
    ];
    server.request(token, "POST", endpoint, &fields, b"")
}

#[test]
#[ignore = "slow"]
fn a_new_upload_takes_the_room_of_an_idle_one_to_its_path() {
    let server = Server::start();
    let (id, token) = log_in(&server, "/anna", "RW");
    set_limits(&server, Some(id), &json!({"maxBytes": 3000}));
    let begin = |name: &str| create_as(&server, &token, ROUTE, name, 2000);
    let abandon = || {
        let url = url_of(&begin("video"));
        assert_eq!(append(&server, &url, 0, &[1; 1500]).status, 204);
        url
    };
    let first = abandon();
    let refused = until(507, || begin("other"));
    assert!(
        refused.text().contains("unfinished uploads hold 1500 bytes"),
        "{}",
        refused.text()
    );
    // A file that cannot fit cancels nothing.
    create_as(&server, &token, ROUTE, "video", 3001).is_problem(507);
    let running = hang(&server, &first, 1500, &[1; 500], 0);
    begin("video").is_problem(507);
    drop(running);
    assert_eq!(offset(&server, &first), 1500);
    abandon();
    assert_eq!(send(&server, "HEAD", &first, &[], b"").status, 410);
    let dav = Dav::of(&server, NAME);
    dav.put("/video", &[2; 2000]);
    dav.expect(204, "DELETE", "/video", &[], b"");
    abandon();
    Ftp::login_as(&server, NAME).upload("STOR video", &[3; 2000]);
    assert!(unfinished(&server, &token).is_empty());
}

#[test]
fn a_file_near_the_quota_is_replaced_in_chunks() {
    let server = Server::start();
    server.put("/f", &[0; 2000]);
    set_limits(&server, None, &json!({"maxBytes": 3000}));
    until(507, || create_as(&server, &server.token, ROUTE, "f", 3001));
    // The first attempt is abandoned, and the second one needs its room.
    for chunks in [3, 4] {
        let url = create(&server, "f", 2000);
        for chunk in 0..chunks {
            let appended = append(&server, &url, chunk * 500, &[1; 500]);
            assert_eq!(appended.status, 204, "{}", appended.text());
        }
    }
    assert_eq!(server.get("/f").body, [1; 2000]);
}

#[test]
#[ignore = "slow"]
fn a_path_that_cannot_be_published_is_refused_at_once_and_by_name() {
    let server = Server::start();
    server.put("/in/taken", b"1");
    let link = link_path(
        &server,
        "/api/links",
        &json!({"method": "upload", "paths": ["/in"]}),
    );
    let (_, write_only) = log_in(&server, "/in", "WO");
    for (token, endpoint, name, status, detail) in [
        (
            server.token.as_str(),
            ROUTE,
            "in/taken/a/b",
            409,
            "/in/taken is not a directory",
        ),
        ("", link.as_str(), "taken/a", 409, "/taken is not a directory"),
        ("", link.as_str(), "taken", 409, "/taken exists already"),
        (write_only.as_str(), ROUTE, "taken", 412, "/taken exists already"),
    ] {
        let refused = create_as(&server, token, endpoint, name, 3);
        refused.is_problem(status);
        assert_eq!(refused.json()["detail"], detail);
    }
}

#[test]
#[ignore = "slow"]
fn owners_list_and_cancel_uploads() {
    let server = Server::start();
    let (_, token) = log_in(&server, "/anna", "RW");
    let own = url_of(&create_as(&server, &token, ROUTE, "a", 6));
    assert_eq!(append(&server, &own, 0, b"abc").status, 204);
    let other = create(&server, "anna/b", 6);
    let [listed]: [Value; 1] = unfinished(&server, &token).try_into().unwrap();
    let facts = ["path", "offset", "length", "createdBy"].map(|name| listed[name].clone());
    assert_eq!(facts, [json!("/a"), json!(3), json!(6), json!(NAME)]);
    let [first, second]: [Value; 2] = unfinished(&server, &server.token).try_into().unwrap();
    assert_eq!([&first["path"], &second["path"]], ["/anna/a", "/anna/b"]);
    for (scopes, root) in [("file.create", "/"), ("file.delete", "/other")] {
        assert!(
            unfinished(&server, &server.user(scopes, root)).is_empty(),
            "{scopes}"
        );
    }
    let cancel = |token: &str, id: &str| server.request(token, "DELETE", &format!("/uploads/{id}"), &[], b"");
    cancel(&token, second["id"].as_str().unwrap()).is_problem(404);
    let mut running = hang(&server, &own, 3, b"def", 1);
    assert_eq!(cancel(&server.token, first["id"].as_str().unwrap()).status, 204);
    running.reply("PATCH").is_problem(409);
    assert_eq!(send(&server, "HEAD", &own, &[], b"").status, 410);
    assert_eq!(offset(&server, &other), 0);
}

#[test]
#[ignore = "slow"]
fn uploads_end_with_their_link_or_creator() {
    let server = Server::start();
    let (account, token) = log_in(&server, "/", "RW");
    let kept = create(&server, "kept", 6);
    url_of(&create_as(&server, &token, ROUTE, "a", 6));
    server.delete_account(account);
    for (route, body) in [
        ("/api/links", json!({"method": "upload", "paths": ["/in"]})),
        ("/shares", json!({"access": "upload", "paths": ["/in"]})),
    ] {
        let link = server.json(&server.token, route, &body).json();
        let path = link["url"]
            .as_str()
            .unwrap()
            .strip_prefix("http://localhost")
            .unwrap();
        url_of(&create_as(&server, "", path, "a", 6));
        let target = format!("{route}/{}", link["id"].as_str().unwrap());
        assert_eq!(
            server.request(&server.token, "DELETE", &target, &[], b"").status,
            204
        );
    }
    poll_eq!(unfinished(&server, &server.token).len(), 1);
    assert_eq!(offset(&server, &kept), 0);
}

#[test]
#[ignore = "slow"]
fn an_upload_obeys_the_present_settings_of_its_share_link() {
    let server = Server::start();
    for (change, status) in [
        (json!({"access": "read"}), 410),
        (json!({"password": "a new one"}), 410),
        (json!({"maxBytes": 5}), 413),
    ] {
        let share = server
            .json(
                &server.token,
                "/shares",
                &json!({"access": "upload", "paths": ["/in"]}),
            )
            .json();
        let path = share["url"]
            .as_str()
            .unwrap()
            .strip_prefix("http://localhost")
            .unwrap();
        let url = url_of(&create_as(&server, "", path, "late", 6));
        let (target, body) = (
            format!("/shares/{}", share["id"].as_str().unwrap()),
            change.to_string(),
        );
        let fields = [("Content-Type", "application/json")];
        let changed = server.request(&server.token, "PATCH", &target, &fields, body.as_bytes());
        assert_eq!(changed.status, 200, "{}", changed.text());
        append(&server, &url, 0, b"abcdef").is_problem(status);
        assert_eq!(send(&server, "DELETE", &url, &[], b"").status, 204);
    }
    assert_eq!(server.get("/in/late").status, 404);
}
