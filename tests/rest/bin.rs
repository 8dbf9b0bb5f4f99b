//! Tests of the bin: deleted and replaced files, and what removes them for good.

use filegrid_harness::limits::set_limits;
use filegrid_harness::{Response, Server, blobs, poll, random_bytes};
use filegrid_tree::AssociationId;
use serde_json::{Value, json};

use crate::rest::trees::fill;

#[track_caller]
fn page(server: &Server, token: &str, cursor: &str) -> Value {
    let reply = server.request(token, "GET", &format!("/bin?cursor={cursor}"), &[], b"");
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.json()
}

/// Returns the entries of a bin that a user sees, the newest first.
#[track_caller]
fn bin(server: &Server, token: &str) -> Vec<Value> {
    let page = page(server, token, "");
    assert_eq!(page["cursor"], Value::Null);
    page["items"].as_array().unwrap().clone()
}

/// Returns path, type and size of each entry.
#[track_caller]
fn deleted(server: &Server, token: &str) -> Vec<(String, String, u64)> {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    bin(server, token)
        .iter()
        .map(|entry| {
            (
                text(&entry["path"]),
                text(&entry["type"]),
                entry["size"].as_u64().unwrap(),
            )
        })
        .collect()
}

fn entry(path: &str, kind: &str, size: u64) -> (String, String, u64) {
    (path.to_owned(), kind.to_owned(), size)
}

/// Returns the ID of the newest entry.
#[track_caller]
fn newest(server: &Server) -> String {
    bin(server, &server.token)[0]["id"].as_str().unwrap().to_owned()
}

fn restore(server: &Server, token: &str, id: &str, body: &Value) -> Response {
    server.json(token, &format!("/bin/{id}/restore"), body)
}

#[track_caller]
fn restored(server: &Server, id: &str, body: &Value) -> String {
    let reply = restore(server, &server.token, id, body);
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert!(reply.field("filegrid-event").is_some());
    reply.json()["path"].as_str().unwrap().to_owned()
}

fn remove(server: &Server, token: &str, target: &str) -> Response {
    server.request(token, "DELETE", target, &[], b"")
}

fn delete(server: &Server, paths: &[&str]) {
    server.call("/api/delete", json!({ "Filelist": paths }));
}

#[test]
#[ignore = "slow"]
fn deleted_files_and_directories_come_back() {
    let mut server = Server::start();
    let large = random_bytes(300_000, 1);
    server.put("/d/sub/large", &large);
    server.put("/d/small", b"abc");
    server.put("/f", b"12345");
    let tree = server.tree();
    let events = "/events?types=file.created&cursor=";
    let now = server.request(&server.token, "GET", &format!("{events}now"), &[], b"");
    delete(&server, &["/f"]);
    delete(&server, &["/d"]);
    assert_eq!(server.tree(), ["/"]);
    let both = [entry("/d", "directory", 300_003), entry("/f", "file", 5)];
    assert_eq!(deleted(&server, &server.token), both);
    server.kill_and_restart();
    assert_eq!(deleted(&server, &server.token), both);
    let directory = &bin(&server, &server.token)[0];
    assert_eq!(directory["deletedBy"], server.keys()[1]);
    assert!((filegrid_base::clock::now_ms() - directory["deletedAt"].as_i64().unwrap()).abs() < 60_000);
    assert_eq!(restored(&server, &newest(&server), &json!({})), "/d");
    assert_eq!(restored(&server, &newest(&server), &json!({"to": null})), "/f");
    assert_eq!(server.tree(), tree);
    assert!(server.get("/d/sub/large").body == large);
    assert_eq!(server.get("/f").text(), "12345");
    assert!(bin(&server, &server.token).is_empty());
    // Consumers learn of each file.
    let cursor = now.json()["cursor"].as_str().unwrap().to_owned();
    let events = server.request(&server.token, "GET", &format!("{events}{cursor}"), &[], b"");
    let events = events.json()["items"].clone();
    let mut paths: Vec<_> = events
        .as_array()
        .unwrap()
        .iter()
        .map(|event| event["subject"].as_str().unwrap())
        .collect();
    paths.sort_unstable();
    assert_eq!(paths, ["/d/small", "/d/sub/large", "/f"]);
}

#[test]
#[ignore = "slow"]
fn a_directory_with_many_files_is_one_entry() {
    let server = Server::start();
    server.put("/many/x", b"abc");
    fill(&server, "/many", 2);
    let tree = server.tree();
    assert_eq!(tree.len(), 10_003);
    delete(&server, &["/many"]);
    assert_eq!(deleted(&server, &server.token), [entry("/many", "directory", 3)]);
    assert_eq!(restored(&server, &newest(&server), &json!({})), "/many");
    assert_eq!(server.tree(), tree);
}

#[test]
fn many_entries_are_listed_in_pages() {
    let server = Server::start();
    let names: Vec<_> = (0..300).map(|number| format!("{number:03}")).collect();
    let files: Vec<_> = names
        .iter()
        .map(|name| ("f", name.as_str(), b"1".as_slice()))
        .collect();
    assert_eq!(server.upload(&files, None).status, 200);
    let paths: Vec<_> = names.iter().map(|name| format!("/{name}")).collect();
    server.call("/api/delete", json!({ "Filelist": paths }));
    let first = page(&server, &server.token, "");
    let second = page(&server, &server.token, first["cursor"].as_str().unwrap());
    assert_eq!(second["cursor"], Value::Null);
    let entries = [&first, &second].map(|page| page["items"].as_array().unwrap().as_slice());
    assert_eq!(entries[0].len(), 250);
    let listed: Vec<_> = entries
        .concat()
        .iter()
        .rev()
        .map(|entry| entry["path"].as_str().unwrap().to_owned())
        .collect();
    assert_eq!(listed, paths);
    let wrong = server.request(&server.token, "GET", "/bin?cursor=1", &[], b"");
    wrong.is_problem(400);
}

#[test]
fn a_taken_path_is_refused_and_another_one_works() {
    let server = Server::start();
    server.put("/f", b"old");
    delete(&server, &["/f"]);
    server.put("/f", b"new");
    let id = newest(&server);
    restore(&server, &server.token, &id, &json!({})).is_problem(409);
    restore(&server, &server.token, &id, &json!({"to": "/f/g"})).is_problem(409);
    restore(&server, &server.token, &id, &json!({"to": "/"})).is_problem(409);
    assert_eq!(
        restored(&server, &id, &json!({"to": "/new/place/f"})),
        "/new/place/f"
    );
    assert_eq!(
        (server.get("/f").text(), server.get("/new/place/f").text()),
        ("new".to_owned(), "old".to_owned())
    );
    restore(&server, &server.token, &id, &json!({})).is_problem(404);
    remove(&server, &server.token, &format!("/bin/{id}")).is_problem(404);
}

#[test]
fn a_missing_id_removes_nothing() {
    let server = Server::start();
    server.put("/f", b"1");
    delete(&server, &["/f"]);
    remove(&server, &server.token, "/bin/").is_problem(404);
    let target = format!("/admin/associations/{}/bin/", server.association());
    let refused = server.ask_admin(server.operator_token(), "DELETE", &target, &Value::Null);
    refused.is_problem(404);
    assert_eq!(bin(&server, &server.token).len(), 1);
}

#[test]
#[ignore = "slow"]
fn other_entries_make_room_for_the_directories_of_a_restored_file() {
    let server = Server::start();
    set_limits(&server, None, &json!({"maxFiles": 3}));
    server.put("/d/f", b"old");
    delete(&server, &["/d/f"]);
    delete(&server, &["/d"]);
    server.put("/g", b"new");
    let entries = bin(&server, &server.token);
    assert_eq!((entries.len(), &entries[1]["path"]), (2, &json!("/d/f")));
    assert_eq!(
        restored(&server, entries[1]["id"].as_str().unwrap(), &json!({})),
        "/d/f"
    );
    assert_eq!(server.tree(), ["/", "/d", "/d/f", "/g"]);
    assert!(bin(&server, &server.token).is_empty());
}

#[test]
#[ignore = "slow"]
fn users_see_what_was_deleted_below_their_root() {
    let server = Server::start();
    server.put("/a/f", b"1");
    server.put("/b/g", b"22");
    delete(&server, &["/a/f"]);
    delete(&server, &["/b/g"]);
    let of_b = newest(&server);
    let user = server.user("file.delete file.create", "/a");
    assert_eq!(deleted(&server, &user), [entry("/f", "file", 1)]);
    restore(&server, &user, &of_b, &json!({})).is_problem(404);
    remove(&server, &user, &format!("/bin/{of_b}")).is_problem(404);
    // It empties only its own part.
    assert_eq!(remove(&server, &user, "/bin").status, 204);
    assert!(bin(&server, &user).is_empty());
    assert_eq!(deleted(&server, &server.token), [entry("/b/g", "file", 2)]);
    // Everything below its root is one entry, which it can restore.
    server.put("/a/h", b"333");
    assert_eq!(
        server
            .json(&user, "/api/delete", &json!({"Filelist": ["/"]}))
            .status,
        200
    );
    assert_eq!(deleted(&server, &user), [entry("/", "directory", 3)]);
    let back = restore(&server, &user, &newest(&server), &json!({}));
    assert_eq!(
        (back.status, &back.json()["path"]),
        (200, &json!("/")),
        "{}",
        back.text()
    );
    assert_eq!(server.get("/a/h").text(), "333");
    // Nobody below a deleted directory sees it.
    delete(&server, &["/a"]);
    assert!(bin(&server, &user).is_empty());
    // Users need a scope to look, and another one to restore.
    let reader = server.user("file.read file.list file.create", "/");
    server.request(&reader, "GET", "/bin", &[], b"").is_problem(403);
    let cleaner = server.user("file.delete", "/");
    assert_eq!(bin(&server, &cleaner).len(), 2);
    restore(&server, &cleaner, &of_b, &json!({})).is_problem(403);
}

#[test]
fn a_new_directory_does_not_show_what_was_deleted_in_an_earlier_one() {
    let server = Server::start();
    server.put("/a/f", b"1");
    delete(&server, &["/a/f"]);
    let (id, user) = (newest(&server), server.user("file.delete file.create", "/a"));
    assert_eq!(deleted(&server, &user), [entry("/f", "file", 1)]);
    delete(&server, &["/a"]);
    // The directory now belongs to another customer.
    server.put("/a/g", b"2");
    assert!(bin(&server, &user).is_empty());
    restore(&server, &user, &id, &json!({})).is_problem(404);
    assert_eq!(bin(&server, &server.token).len(), 2);
}

/// Creates an association with a user, and returns the token of the user.
fn other_association(server: &Server) -> String {
    let create = |target: &str, body: &Value| {
        let reply = server.ask_admin(server.operator_token(), "POST", target, body);
        assert_eq!(reply.status, 201, "{}", reply.text());
        reply.json()
    };
    let made = create("/admin/associations", &json!({"name": "Acme"}));
    let key = made["associationKey"].as_str().unwrap();
    let user = json!({"scopes": "file.delete file.create"});
    let keys = create(&format!("/admin/associations/{key}/users"), &user);
    let keys =
        ["associationKey", "accessKey", "secretKey"].map(|name| keys[name].as_str().unwrap().to_owned());
    server.login(&keys)
}

#[test]
fn other_associations_have_other_bins() {
    let server = Server::start();
    server.put("/f", b"1");
    delete(&server, &["/f"]);
    let id = newest(&server);
    let stranger = other_association(&server);
    assert!(bin(&server, &stranger).is_empty());
    restore(&server, &stranger, &id, &json!({})).is_problem(404);
    remove(&server, &stranger, &format!("/bin/{id}")).is_problem(404);
    assert_eq!(remove(&server, &stranger, "/bin").status, 204);
    assert_eq!(bin(&server, &server.token).len(), 1);
}

#[test]
fn operators_restore_and_remove_too() {
    let server = Server::start();
    for name in ["/a", "/b", "/c"] {
        server.put(name, b"1");
        delete(&server, &[name]);
    }
    let operator = server.operator_client();
    let association = server.association().parse::<AssociationId>().unwrap();
    let listed = operator.list_bin(association).unwrap().text;
    let lines: Vec<_> = listed.lines().collect();
    assert!(lines.len() == 3 && lines[0].contains(" file /c, "), "{listed}");
    let ids: Vec<_> = lines.iter().map(|line| line.split_once(' ').unwrap().0).collect();
    operator
        .restore_from_bin(association, ids[0], Some("/d"))
        .unwrap();
    assert_eq!(server.tree(), ["/", "/d"]);
    operator.delete_from_bin(association, Some(ids[1])).unwrap();
    assert!(operator.restore_from_bin(association, ids[1], None).is_err());
    assert_eq!(deleted(&server, &server.token), [entry("/a", "file", 1)]);
    operator.delete_from_bin(association, None).unwrap();
    assert!(bin(&server, &server.token).is_empty());
}

#[test]
#[ignore = "slow"]
fn replaced_files_are_kept_if_the_operator_wants_it() {
    let server = Server::start();
    server.put("/f", b"1");
    server.put("/f", b"22");
    assert!(bin(&server, &server.token).is_empty());
    set_limits(&server, None, &json!({"keepReplaced": true}));
    server.put("/f", b"333");
    assert_eq!(deleted(&server, &server.token), [entry("/f", "file", 2)]);
    restored(&server, &newest(&server), &json!({"to": "/old"}));
    assert_eq!(
        (server.get("/f").text(), server.get("/old").text()),
        ("333".to_owned(), "22".to_owned())
    );
}

#[test]
#[ignore = "slow"]
fn without_days_there_is_no_bin() {
    let server = Server::start();
    server.put("/f", &random_bytes(600_000, 1));
    delete(&server, &["/f"]);
    assert_eq!(
        (bin(&server, &server.token).len(), blobs(server.data()).len()),
        (1, 1)
    );
    set_limits(&server, None, &json!({"binDays": 0}));
    poll(|| bin(&server, &server.token).is_empty() && blobs(server.data()).is_empty());
    server.put("/f", b"1");
    delete(&server, &["/f"]);
    assert!(bin(&server, &server.token).is_empty());
}

#[test]
#[ignore = "slow"]
fn uploads_get_the_room_of_the_oldest_entries() {
    let server = Server::start();
    set_limits(&server, None, &json!({"maxBytes": 1_000_000}));
    for (name, seed) in [("/a", 1), ("/b", 2)] {
        server.put(name, &random_bytes(400_000, seed));
        delete(&server, &[name]);
    }
    server.put("/c", &random_bytes(200_000, 3));
    assert_eq!(bin(&server, &server.token).len(), 2);
    server.put("/d", &random_bytes(300_000, 4));
    assert_eq!(deleted(&server, &server.token), [entry("/b", "file", 400_000)]);
    let refused = server.upload(&[("f", "e", &random_bytes(600_000, 5))], None);
    refused.is_problem(507);
    assert_eq!(bin(&server, &server.token).len(), 1);
}

#[test]
#[ignore = "slow"]
fn a_full_disk_empties_the_bin() {
    let mut server = Server::start();
    server.put("/f", &random_bytes(600_000, 1));
    delete(&server, &["/f"]);
    // The bins give way from 1.125 times the mark on. Other tests may change the free space by some per cent.
    let mark_mib = server.metric("filegrid_disk_free_bytes") * 0.94 / 1_048_576.0;
    server.set("low_water_mib", &format!("{mark_mib:.0}"));
    server.stop_and_restart();
    poll(|| bin(&server, &server.token).is_empty() && blobs(server.data()).is_empty());
}
