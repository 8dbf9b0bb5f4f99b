//! The bin undoes everything that one account has deleted or replaced since a time.

use filegrid_common::calendar::parse_rfc3339;
use filegrid_harness::ftp::{Ftp, PASSWORD};
use filegrid_harness::{Server, until};
use serde_json::{Value, json};

use super::protection::ctl;
use super::requests::{assert_present, download, items, moment, pause, put, put_many, send};

fn start() -> Server {
    let node = Server::start();
    let route = format!("/admin/associations/{}", node.association());
    send(&node, "PATCH", &route, &json!({"keepReplaced": true}));
    node.add_account("bob", PASSWORD, "/", "RW");
    node
}

/// Returns a request that undoes what a user does from now on.
fn accident_of(name: &str) -> Value {
    json!({"deletedBy": name, "since": parse_rfc3339(&moment())})
}

#[test]
fn each_path_gets_its_state_from_before_the_accident() {
    let node = start();
    let files = ["/ledger", "/in/deleted", "/in/reused"];
    put(&node, &files);
    put(&node, &["/earlier", "/by another"]);
    let mut bob = Ftp::login_as(&node, "bob");
    bob.expect("DELE /earlier", 250);
    let since = moment();
    for garbage in ["first", "second"] {
        bob.upload("STOR /ledger", garbage.as_bytes());
    }
    bob.expect("DELE /in/deleted", 250);
    bob.expect("DELE /in/reused", 250);
    node.put("/in/reused", b"newer");
    node.call("/api/delete", json!({"Filelist": ["/by another"]}));

    let undo = ["bin", "undo", "bob", "--since", &since, "--yes"];
    let preview = ctl(&node, &undo[..5], 0);
    assert!(
        preview.contains("would restore 3 entries") && preview.contains("would move 2"),
        "{preview}"
    );
    assert_eq!(download(&node, &node.token, "/ledger"), "second");
    assert!(ctl(&node, &undo, 0).contains("restored 3 entries"));
    // The first garbage is still in the bin, and stays there.
    assert!(ctl(&node, &undo, 0).contains("nothing to restore: compare the name and the time"));
    assert_present(&node, &files);
    let mut left: Vec<_> = items(&node, "/bin")
        .iter()
        .map(|entry| format!("{} {}", entry["path"], entry["size"]))
        .collect();
    left.sort();
    assert_eq!(
        left,
        [
            r#""/by another" 11"#,
            r#""/earlier" 8"#,
            r#""/in/reused" 5"#,
            r#""/ledger" 5"#,
            r#""/ledger" 6"#
        ]
    );
}

#[test]
fn a_deleted_directory_returns_before_its_replaced_files() {
    let node = start();
    put(&node, &["/books/2026/a", "/books/b", "/blocked/c"]);
    let request = accident_of(&node.keys()[1]);
    node.put("/books/2026/a", b"garbage");
    node.call("/api/delete", json!({"Filelist": ["/books", "/blocked"]}));
    put(&node, &["/blocked/new"]);
    let undone = send(&node, "POST", "/bin/undo", &request);
    assert_eq!(
        (&undone["restored"], &undone["failed"][0]["path"]),
        (&json!(2), &json!("/blocked"))
    );
    assert_present(&node, &["/books/2026/a", "/books/b", "/blocked/new"]);
}

#[test]
#[ignore = "slow"]
fn an_undo_names_each_entry_that_it_leaves_and_spares_later_work() {
    let node = start();
    put(&node, &["/in/monday", "/ledger"]);
    let mut bob = Ftp::login_as(&node, "bob");
    let nightly = accident_of(&node.keys()[1]);
    let request = accident_of("bob");
    for next in ["/in/tuesday", "/today"] {
        node.call("/api/delete", json!({"Filelist": ["/in"]}));
        put(&node, &[next]);
    }
    let undone = send(&node, "POST", "/bin/undo", &nightly);
    assert!(
        undone["restored"] == 1 && undone["failed"][0]["path"] == "/in",
        "{undone}"
    );

    for path in ["/ledger", "/ledger", "/today"] {
        bob.upload(&format!("STOR {path}"), b"garbage");
    }
    assert_eq!(send(&node, "POST", "/bin/undo", &request)["restored"], 2);
    assert_present(&node, &["/in/monday", "/ledger", "/today"]);
    pause(2);
    node.put("/ledger", b"edited");
    let repeated = send(&node, "POST", "/bin/undo", &request);
    assert_eq!(download(&node, &node.token, "/ledger"), "edited");
    assert_eq!(repeated["failed"][0]["path"], "/ledger");

    put(&node, &["/own"]);
    let request = accident_of("bob");
    for content in ["garbage", "more garbage"] {
        bob.upload("STOR /own", content.as_bytes());
    }
    send(&node, "POST", "/bin/undo", &request);
    bob.upload("STOR /own", b"edited");
    send(&node, "POST", "/bin/undo", &request);
    assert_eq!(download(&node, &node.token, "/own"), "edited");
}

#[test]
fn an_undo_reaches_only_what_its_caller_may_restore() {
    let node = start();
    put(&node, &["/team/a", "/other/a"]);
    let mut bob = Ftp::login_as(&node, "bob");
    let request = accident_of("bob");
    for path in ["/team/a", "/other/a"] {
        bob.upload(&format!("STOR {path}"), b"garbage");
    }
    let undo = |scopes, request: &Value| node.ask(&node.user(scopes, "/team"), "POST", "/bin/undo", request);
    assert_eq!(undo("file.delete", &request).status, 403);
    let in_seconds = json!({"deletedBy": "bob", "since": 1_700_000_000});
    assert_eq!(undo("file.delete file.create", &in_seconds).status, 400);
    assert_eq!(
        undo("file.delete file.create", &request).json()["examples"],
        json!(["/a"])
    );
    assert_present(&node, &["/team/a"]);
    assert_eq!(download(&node, &node.token, "/other/a"), "garbage");
}

#[test]
#[ignore = "slow"]
fn a_large_accident_is_undone_in_pages() {
    let node = start();
    let write = |content| (0..6).for_each(|batch| put_many(&node, &format!("{batch}-"), 900, content));
    write(b"good");
    let since = moment();
    write(b"garbage");
    let text = ctl(
        &node,
        &["bin", "undo", &node.keys()[1], "--since", &since, "--yes"],
        0,
    );
    assert!(text.contains("restored 5400 entries"), "{text}");
    for path in ["/0-0", "/5-99"] {
        assert_eq!(until(200, || node.get(path)).text(), "good");
    }
}
