//! Tests that a share link belongs to its entry, and that running work follows the present link.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use filegrid_harness::{Server, read_until_closed, tus};
use serde_json::{Value, json};

use super::shares::{Share, names};

fn share(server: &Server, path: &str) -> Share {
    Share::create(server, &json!({"paths": [path]}))
}

fn rename(server: &Server, from: &str, to: &str) {
    server.call("/api/move", json!({"Movelist": [{"from": from, "to": to}]}));
}

fn delete(server: &Server, path: &str) {
    server.call("/api/delete", json!({"Filelist": [path]}));
}

fn restore_newest(server: &Server) {
    let bin = server.request(&server.token, "GET", "/bin", &[], b"").json();
    let target = format!("/bin/{}/restore", bin["items"][0]["id"].as_str().unwrap());
    assert_eq!(server.json(&server.token, &target, &json!({})).status, 200);
}

#[track_caller]
fn assert_ended(server: &Server, share: &Share, reason: &str) {
    let refused = share.get(server, "");
    refused.is_problem(410);
    assert!(refused.text().contains(reason), "{}", refused.text());
    assert_eq!(share.status(server)["endedReason"], refused.json()["detail"]);
}

/// Begins an upload of two bytes by tus, and returns its URL.
fn begin_upload(server: &Server, share: &Share) -> String {
    let fields = [
        ("Tus-Resumable", "1.0.0"),
        ("Upload-Metadata", "filename Yg=="),
        ("Upload-Length", "2"),
    ];
    tus::url_of(&share.send(server, "POST", "", &fields, b""))
}

#[test]
#[ignore = "slow"]
fn a_link_follows_its_file_and_its_parents_across_a_crash() {
    let mut server = Server::start();
    server.put("/d/offer", b"first");
    let link = share(&server, "/d/offer");
    rename(&server, "/d/offer", "/d/sent");
    server.put("/d/offer", b"for another customer");
    rename(&server, "/d", "/e");
    server.kill_and_restart();
    assert_eq!(link.get(&server, "").text(), "first");
    rename(&server, "/e/sent", "/top");
    server.put("/top", b"second");
    let shown = link.show(&server);
    assert_eq!(shown["paths"], json!(["/top"]));
    assert_eq!(link.change(&server, &shown).json(), shown);
    assert_eq!(link.get(&server, "").text(), "second");
    // The owner names the path of the creation again, which has another entry.
    server.put("/d/offer", b"third");
    link.change(&server, &json!({"paths": ["/d/offer"]}));
    assert_eq!(link.get(&server, "").text(), "third");
}

#[test]
#[ignore = "slow"]
fn a_link_ends_for_good_with_its_entry() {
    let mut server = Server::start();
    for path in ["/report", "/d/sub/f", "/a/f", "/a/g", "/kept"] {
        server.put(path, b"1");
    }
    let [file, below] = ["/report", "/d/sub/f"].map(|path| share(&server, path));
    let several = Share::create(&server, &json!({"paths": ["/report", "/kept"]}));
    for path in ["/report", "/d"] {
        delete(&server, path);
        restore_newest(&server);
    }
    let user = server.user("share.manage file.read file.list", "/a");
    let moved = Share::create_as(&server, &user, &json!({"paths": ["/f"]}));
    rename(&server, "/a/f", "/outside");
    assert_ended(&server, &moved, "was moved");
    rename(&server, "/outside", "/a/f");
    server.kill_and_restart();
    assert_eq!(file.change(&server, &file.show(&server)).status, 200);
    assert_ended(&server, &file, "was deleted");
    assert_ended(&server, &below, "was deleted");
    assert_ended(&server, &moved, "was moved");
    assert_eq!(names(&several.get(&server, "/entries")), ["kept"]);
    assert_eq!(several.show(&server)["paths"], json!(["/kept"]));
    several.get(&server, "/files?path=report").is_problem(404);
}

#[test]
#[ignore = "slow"]
fn a_link_survives_each_way_to_replace_its_file() {
    let server = Server::start();
    server.put("/f", b"old");
    let link = share(&server, "/f");
    // An empty target deletes.
    let ways: [&[(&str, &str)]; 3] = [
        &[("/f", ""), ("/new", "/f")],
        &[("/f", "/old"), ("/new", "/f"), ("/old", "")],
        &[("/f", "/old"), ("/old", ""), ("/new", "/f")],
    ];
    for steps in ways {
        let content = format!("{steps:?}");
        server.put("/new", content.as_bytes());
        for (from, to) in steps {
            match *to {
                "" => delete(&server, from),
                to => rename(&server, from, to),
            }
        }
        assert_eq!(link.get(&server, "").text(), content);
    }
    for method in ["COPY", "MOVE"] {
        server.put("/new", method.as_bytes());
        let replaced = server.request(
            &server.token,
            method,
            "/dav/new",
            &[("Destination", "/dav/f")],
            b"",
        );
        assert_eq!(replaced.status, 204);
        assert_eq!(link.get(&server, "").text(), method);
    }
    // Neither the file of another user nor a later one is a replacement.
    server.put("/new", b"of another user");
    delete(&server, "/f");
    let moves = json!({"Movelist": [{"from": "/new", "to": "/f"}]});
    assert_eq!(
        server
            .json(&server.user("file.rename", "/"), "/api/move", &moves)
            .status,
        200
    );
    assert_ended(&server, &link, "was deleted");
    let link = share(&server, "/f");
    delete(&server, "/f");
    server.put("/new", b"later");
    rename(&server, "/new", "/f");
    assert_ended(&server, &link, "was deleted");
}

#[test]
#[ignore = "slow"]
fn entries_that_replace_each_other_leave_one_path() {
    let server = Server::start();
    for path in ["/a", "/b", "/c"] {
        server.put(path, path.as_bytes());
    }
    let link = Share::create(&server, &json!({"paths": ["/a", "/b", "/c"]}));
    for from in ["/dav/a", "/dav/c"] {
        let moved = server.request(&server.token, "MOVE", from, &[("Destination", "/dav/b")], b"");
        assert_eq!(moved.status, 204);
    }
    assert_eq!(link.show(&server)["paths"], json!(["/b"]));
    assert_eq!(link.get(&server, "/files?path=b").text(), "/c");
    delete(&server, "/b");
    assert_ended(&server, &link, "was deleted");
}

#[test]
#[ignore = "slow"]
fn visitors_can_tell_entries_of_one_name_apart() {
    let server = Server::start();
    for path in ["/a/x.pdf", "/b/y.pdf", "/a/d/f", "/b/e/g"] {
        server.put(path, path.as_bytes());
    }
    let link = Share::create(
        &server,
        &json!({"paths": ["/a/x.pdf", "/b/y.pdf", "/a/d", "/b/e"]}),
    );
    rename(&server, "/b/y.pdf", "/b/x.pdf");
    rename(&server, "/b/e", "/b/d");
    assert_eq!(
        names(&link.get(&server, "/entries")),
        ["x.pdf", "x (1).pdf", "d", "d (1)"]
    );
    for (name, content) in [
        ("x.pdf", "/a/x.pdf"),
        ("x%20(1).pdf", "/b/y.pdf"),
        ("d%20(1)/g", "/b/e/g"),
    ] {
        assert_eq!(link.get(&server, &format!("/files?path={name}")).text(), content);
    }
    let archive = link.get(&server, "").body;
    for name in ["x.pdf", "x (1).pdf", "d/f", "d (1)/g"] {
        assert!(String::from_utf8_lossy(&archive).contains(name), "{name}");
    }
}

#[test]
#[ignore = "slow"]
fn a_link_is_closed_while_too_many_directories_are_above_its_entries() {
    let server = Server::start();
    let paths: Vec<_> = (0..10).map(|n| format!("/f{n}")).collect();
    let deep = |n: usize| format!("/{n}{}/f{n}", "/d".repeat(249));
    for path in &paths {
        server.put(path, b"1");
    }
    let link = Share::create(&server, &json!({"paths": paths}));
    for (n, path) in paths.iter().enumerate() {
        server.put(&format!("{}.other", deep(n)), b"");
        rename(&server, path, &deep(n));
    }
    assert_ended(&server, &link, "2000 directories");
    for (n, path) in paths.iter().enumerate().take(3) {
        rename(&server, &deep(n), path);
    }
    assert_eq!(names(&link.get(&server, "/entries")).len(), 10);
}

#[test]
fn a_link_to_a_missing_path_belongs_to_the_first_entry_there() {
    let server = Server::start();
    server.put("/other", b"0");
    let early = share(&server, "/soon");
    assert!(names(&early.get(&server, "/entries")).is_empty());
    server.put("/soon", b"1");
    rename(&server, "/soon", "/here");
    assert_eq!(early.get(&server, "").text(), "1");
    let inbox = Share::create(&server, &json!({"paths": ["/a/b/in"], "access": "upload"}));
    assert_eq!(inbox.send(&server, "PUT", "/x", &[], b"1").status, 200);
    rename(&server, "/a/b/in", "/a/b/moved");
    let url = begin_upload(&server, &inbox);
    rename(&server, "/a", "/z");
    assert_eq!(tus::append(&server, &url, 0, b"12").status, 204);
    assert_eq!(server.get("/z/b/moved/b").text(), "12");
}

#[test]
#[ignore = "slow"]
fn a_start_binds_links_that_have_no_entry_yet() {
    let mut server = Server::start();
    // Without a parent directory it has no anchor, like a link of an earlier version.
    let link = share(&server, "/d/f");
    server.put("/d/f", b"shared");
    server.stop_and_restart();
    rename(&server, "/d/f", "/g");
    server.put("/d/f", b"later");
    assert_eq!(link.get(&server, "").text(), "shared");
}

#[test]
#[ignore = "slow"]
fn a_resumable_upload_is_checked_against_the_present_link() {
    let server = Server::start();
    for (change, status) in [
        (json!({"access": "read"}), 410),
        (json!({"password": "new"}), 410),
        (json!({"paths": ["/other"]}), 410),
        (json!({"enabled": false}), 410),
        (json!({"expiresAt": 1_500_000_000_000_u64}), 410),
        (json!({"maxBytes": 1}), 413),
        (json!({"description": "for Bob"}), 204),
    ] {
        let link = Share::create(&server, &json!({"paths": ["/in"], "access": "upload"}));
        let url = begin_upload(&server, &link);
        assert_eq!(link.change(&server, &change).status, 200);
        assert_eq!(tus::append(&server, &url, 0, b"12").status, status, "{change}");
        assert_eq!(server.get("/in/b").status == 200, status == 204, "{change}");
    }
}

#[test]
#[ignore = "slow"]
fn only_a_narrowed_link_ends_a_running_download() {
    const LENGTH: usize = 24 << 20;
    let server = Server::start();
    server.put("/d/large", &vec![7; LENGTH]);
    let changes: [(Value, bool); 5] = [
        (json!({"description": "new", "maxDownloads": 1}), true),
        (json!({"password": "new"}), false),
        (json!({"access": "upload"}), false),
        (json!({"paths": ["/other"]}), false),
        (json!({"enabled": false}), false),
    ];
    for (change, continues) in changes {
        let link = share(&server, "/d");
        let mut client = TcpStream::connect(("127.0.0.1", server.port_of("http"))).unwrap();
        client.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let request = format!(
            "GET {} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n",
            link.path
        );
        client.write_all(request.as_bytes()).unwrap();
        let mut received = vec![0; 1000];
        client.read_exact(&mut received).unwrap();
        assert_eq!(link.change(&server, &change).status, 200);
        received.extend(read_until_closed(&mut client));
        assert_eq!(received.len() > LENGTH, continues, "{change}");
    }
}
