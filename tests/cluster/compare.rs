//! Tests of anti-entropy: missing rows are sent to the cluster, lost entries are marked.

use std::path::Path;

use filegrid_harness::{Server, poll, poll_eq};
use filegrid_meta::cluster_state::{Batch, Reply, ShippedChange, Start, StoreCommand};
use filegrid_meta::node_api::ChangeId;
use filegrid_tree::{AssociationId, Change, DirRow, Fields, FileRow, Id, Op, Protocol, Row, lookup};
use serde_json::{Value, json};

use crate::cluster::member::{Member, event_of, store_events, tree_with};
use crate::cluster::operator::PATIENCE;

const EVERY_SECOND: &[(&str, &str)] = &[("metadata_compare_s", "1")];

/// Writes rows of an association to the cluster without the node.
struct TreeWriter<'m> {
    member: &'m Member,
    event: ChangeId,
    association: AssociationId,
}

impl TreeWriter<'_> {
    fn does(&self, ops: Vec<Op>) {
        let change = Change {
            association: self.association,
            time: 0,
            protocol: Protocol::Api,
            ops,
            fields: Fields::default(),
        };
        let ChangeId { node, log, .. } = self.event;
        let mut batch = Batch {
            node,
            log,
            epoch: 1,
            first: 0,
            as_of_ms: 0,
            changes: vec![ShippedChange {
                generation: 1,
                change: change.encode(),
            }],
        };
        // The node may ship a change in the meantime.
        while let Reply::Gap(next) = self.member.propose(&StoreCommand::PutRows(batch.clone())) {
            batch.first = next;
        }
    }

    fn directory(&self, path: &str) -> Id {
        directory_at(self.member, self.association, path)
    }
}

/// Returns the ID of a directory in the cluster's tree.
fn directory_at(member: &Member, association: AssociationId, path: &str) -> Id {
    let path = filegrid_tree::TreePath::parse(path).unwrap();
    match lookup(&member.store().view(), association, &path) {
        Ok(Some(Row::Dir(row))) => row.id,
        other => panic!("{other:?}"),
    }
}

fn association(server: &Server) -> AssociationId {
    server.association().parse().unwrap()
}

fn file(size: u64) -> Row {
    Row::File(FileRow {
        version: 1,
        size,
        crc32: 0,
        sha256: None,
        created_at: 1,
        updated_at: None,
        mtime: 1,
        protocol: Protocol::Api,
        extents: Vec::new(),
        fields: Fields::default(),
    })
}

fn directory(id: u8) -> Row {
    Row::Dir(DirRow {
        id: Id([id; 16]),
        created_at: 1,
        updated_at: None,
        mtime: 1,
        protocol: Protocol::Api,
        fields: Fields::default(),
    })
}

/// Returns path, kind and size of each lost entry.
fn lost(server: &Server) -> Vec<(String, bool, u64)> {
    let answer = server.ask_admin(server.operator_token(), "GET", "/admin/lost", &Value::Null);
    assert_eq!(answer.status, 200, "{}", answer.text());
    let page = answer.json();
    assert_eq!(page["cursor"], Value::Null);
    let entries = page["items"].as_array().unwrap().iter();
    let mut found: Vec<_> = entries
        .map(|entry| {
            assert_eq!(entry["associationKey"], server.association());
            let path = entry["path"].as_str().unwrap().to_owned();
            (path, entry["isDir"] == true, entry["size"].as_u64().unwrap())
        })
        .collect();
    found.sort();
    found
}

#[test]
#[ignore = "slow"]
fn what_the_cluster_lacks_is_sent_and_what_only_it_has_is_marked() {
    let member = Member::started();
    let mut server = member.node(EVERY_SECOND);
    server.expect_log("the metadata cluster had other rows than this node");
    server.expect_log("the metadata cluster knows files or directories that this node has lost");
    for path in ["/d/e/deep", "/d/right", "/d/wrong", "/gone"] {
        server.put(path, b"1234");
    }
    let last = event_of(&server.json(&server.token, "/api/mkdir", &json!({"Params": "/empty"})));
    let before = tree_with(&server, last);
    let meddler = TreeWriter {
        member: &member,
        event: last,
        association: association(&server),
    };
    let (root, d, e) = (
        meddler.directory("/"),
        meddler.directory("/d"),
        meddler.directory("/d/e"),
    );
    let remove = |directory, name: &str| Op::Remove {
        directory,
        name: name.to_owned(),
        released: Vec::new(),
    };
    meddler.does(vec![
        // Rows that the cluster lacks, one of them a directory.
        remove(e, "deep"),
        remove(root, "empty"),
        Op::put(d, "wrong", file(99)),
        // Entries that only the cluster has.
        Op::put(d, "ghost", file(7)),
        Op::put(root, "haunted", directory(77)),
        Op::put(Id([77; 16]), "below", file(3)),
    ]);
    let lost_ones = vec![
        ("/d/ghost".to_owned(), false, 7),
        ("/haunted".to_owned(), true, 0),
    ];
    poll_eq!(lost(&server), lost_ones);
    let mut expected = before;
    for path in ["/d/ghost", "/haunted", "/haunted/below"] {
        expected.push(path.to_owned());
    }
    expected.sort();
    poll(|| {
        let mut tree = server.tree();
        tree.sort();
        tree == expected
    });
    let listed = server.call("/api/list/tree", json!({"Params": "/d/wrong"}));
    assert_eq!(listed[0]["size"], 4);
    // A new entry at the path clears the mark, even if it is deleted again.
    server.put("/d/ghost", b"new");
    server.call("/api/mkdir", json!({"Params": "/haunted"}));
    let deleted = event_of(&server.json(&server.token, "/api/delete", &json!({"Filelist": ["/haunted"]})));
    tree_with(&server, deleted);
    poll(|| lost(&server).is_empty());
}

#[test]
#[ignore = "slow"]
fn deleting_a_path_removes_its_lost_entries() {
    let member = Member::started();
    let mut server = member.node(EVERY_SECOND);
    server.expect_log("the metadata cluster knows files or directories that this node has lost");
    server.put("/d/kept", b"1");
    let last = event_of(&server.json(&server.token, "/api/mkdir", &json!({"Params": "/e"})));
    tree_with(&server, last);
    let meddler = TreeWriter {
        member: &member,
        event: last,
        association: association(&server),
    };
    let (root, d) = (meddler.directory("/"), meddler.directory("/d"));
    meddler.does(vec![
        Op::put(root, "ghost", file(7)),
        Op::put(root, "haunted", directory(77)),
        Op::put(Id([77; 16]), "below", file(3)),
        Op::put(d, "ghost", file(7)),
    ]);
    let paths = || {
        lost(&server)
            .into_iter()
            .map(|(path, ..)| path)
            .collect::<Vec<_>>()
    };
    poll_eq!(paths(), ["/d/ghost", "/ghost", "/haunted"]);
    let delete = |paths: &[&str]| {
        let deleted = server.json(&server.token, "/api/delete", &json!({ "Filelist": paths }));
        tree_with(&server, event_of(&deleted))
    };
    assert_eq!(
        delete(&["/ghost", "/haunted"]),
        ["/", "/d", "/d/ghost", "/d/kept", "/e"]
    );
    assert_eq!(paths(), ["/d/ghost"]);
    // With a directory, its lost entries are deleted too.
    assert_eq!(delete(&["/d"]), ["/", "/e"]);
    assert!(paths().is_empty());
}

#[test]
#[ignore = "slow"]
fn a_node_from_an_older_backup_says_what_it_has_lost() {
    let member = Member::started();
    let mut server = member.node(&[]);
    server.expect_log("the cluster knows more changes than this node");
    server.expect_log("the metadata cluster knows files or directories that this node has lost");
    server.expect_log("another start has had this number");
    server.put("/d/kept", b"1");
    server.put("/d/deleted-later", b"1");
    let backup = backup_of(&mut server);
    server.start_again();
    server.put("/d/new", b"12345");
    server.put("/new/a", b"1");
    let last = server.json(
        &server.token,
        "/api/delete",
        &json!({"Filelist": ["/d/deleted-later"]}),
    );
    tree_with(&server, event_of(&last));
    restore(&mut server, &backup);
    server.start_again();
    poll_eq!(
        lost(&server),
        [("/d/new".to_owned(), false, 5), ("/new".to_owned(), true, 0)]
    );
    // The cluster has the deleted file again, and keeps the files that the node lost.
    let tree = server.tree();
    assert_eq!(
        tree,
        [
            "/",
            "/d",
            "/d/deleted-later",
            "/d/kept",
            "/d/new",
            "/new",
            "/new/a"
        ]
    );
    assert_eq!(server.get("/d/kept").status, 200);
    server.get("/d/new").is_problem(404);
    // The lost start had the start number that this start would otherwise get.
    server.put("/again/a", b"1");
    poll(|| server.tree().contains(&"/again/a".to_owned()));
    let made = ["/new", "/again"].map(|path| directory_at(&member, association(&server), path));
    assert_eq!(
        made[0].start_number() + Start::NUMBER_GAP,
        made[1].start_number(),
        "{made:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_listing_waits_for_a_change_whose_sequence_the_cluster_has_from_lost_changes() {
    let mut member = Member::started();
    let mut server = member.node(&[]);
    server.expect_log("the cluster knows more changes than this node");
    server.allow_log("metadata cluster unreachable");
    let last = event_of(&server.json(&server.token, "/api/mkdir", &json!({"Params": "/d"})));
    tree_with(&server, last);
    server.terminate();
    assert!(server.wait_for_end().success());
    let ChangeId { node, log, .. } = last;
    let producer = member.store().producer(node, log).unwrap();
    let jump = StoreCommand::SetSequence {
        node,
        log,
        epoch: producer.epoch,
        from: producer.applied,
        to: producer.applied + 1000,
    };
    assert!(matches!(member.propose(&jump), Reply::Applied(_)));
    member.stop();
    server.start_again();
    // Each directory takes the comparison some requests.
    for number in 0..20 {
        server.put(&format!("/d/{number}/a"), b"1");
    }
    let last = event_of(&server.json(&server.token, "/api/mkdir", &json!({"Params": "/d/last"})));
    member.start();
    assert_eq!(tree_with(&server, last).len(), 43);
}

/// A node that cannot know that its data is a copy must create IDs in a separate range until it knows.
#[test]
#[ignore = "slow"]
fn a_node_from_an_older_backup_that_starts_without_the_cluster_starts_once_more() {
    let mut member = Member::started();
    let mut server = member.node(&[]);
    for said in [
        "the metadata cluster knows files or directories that this node has lost",
        "this node's data is an older copy",
        "a shard has stopped",
    ] {
        server.expect_log(said);
    }
    server.allow_log("metadata cluster unreachable");
    // The lost start and the one without the cluster make the same number of changes, so that only the IDs differ.
    store_events(&server);
    server.put("/kept/a", b"1");
    let backup = backup_of(&mut server);
    server.start_again();
    server.put("/new/a", b"1");
    poll(|| server.tree().contains(&"/new/a".to_owned()));
    restore(&mut server, &backup);
    member.stop();
    server.start_again();
    server.put("/alone/a", b"1");
    member.start();
    assert!(!server.wait_for_end().success());
    server.start_again();
    server.put("/again/a", b"1");
    let all = ["/kept", "/new", "/alone", "/again"];
    poll(|| {
        let tree = server.tree();
        all.iter().all(|path| tree.contains(&format!("{path}/a")))
    });
    let [_, new, alone, again] = all.map(|path| directory_at(&member, association(&server), path));
    assert_eq!(new.start_number(), alone.start_number());
    // IDs of starts with the cluster begin at 1, those of starts without it have the highest bit set.
    assert_eq!(
        (new.0[12] & 0x80, alone.0[12] & 0x80),
        (0, 0x80),
        "{new:?} {alone:?}"
    );
    assert!(
        again.start_number() > new.start_number() + Start::NUMBER_GAP,
        "{again:?}"
    );
}

/// Stops a node and copies its data.
fn backup_of(server: &mut Server) -> tempfile::TempDir {
    server.terminate();
    assert!(server.wait_for_end().success());
    let backup = tempfile::tempdir().unwrap();
    copy(server.data(), backup.path());
    backup
}

/// Stops a node and replaces its data by a copy.
fn restore(server: &mut Server, backup: &tempfile::TempDir) {
    server.terminate();
    assert!(server.wait_for_end().success());
    std::fs::remove_dir_all(server.data()).unwrap();
    std::fs::create_dir(server.data()).unwrap();
    copy(backup.path(), server.data());
}

#[test]
#[ignore = "slow"]
fn nothing_differs_while_files_are_made_moved_and_deleted() {
    let member = Member::started();
    let server = member.node(EVERY_SECOND);
    // A comparison begins every second and reads at most 2,000 rows between pauses. A warning would fail the
    // test.
    for round in 0..60 {
        for number in 0..20 {
            server.put(&format!("/r{round}/f{number}"), b"x");
        }
        let moved = json!({"Movelist": [{"from": format!("/r{round}/f1"), "to": format!("/r{round}/g")},
            {"from": format!("/r{round}"), "to": format!("/s{round}")}]});
        server.call("/api/move", moved);
        if round % 3 == 0 {
            server.call("/api/delete", json!({"Filelist": [format!("/s{}", round / 2)]}));
        }
    }
    assert!(lost(&server).is_empty());
}

/// Copies a directory recursively, except sockets.
fn copy(from: &Path, to: &Path) {
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            std::fs::create_dir(&target).unwrap();
            copy(&entry.path(), &target);
        } else if entry.file_type().unwrap().is_file() {
            std::fs::copy(entry.path(), &target).unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn an_operator_has_a_node_compare_now() {
    let member = Member::started();
    let operator = member.operator();
    // Without a request, the node compares every ten minutes.
    let mut server = member.node(&[]);
    server.expect_log("the metadata cluster had other rows than this node");
    server.expect_log("the metadata cluster knows files or directories that this node has lost");
    server.put("/a", b"1");
    let last = event_of(&server.json(&server.token, "/api/mkdir", &json!({"Params": "/b"})));
    let before = tree_with(&server, last);
    let meddler = TreeWriter {
        member: &member,
        event: last,
        association: association(&server),
    };
    let root = meddler.directory("/");
    meddler.does(vec![
        Op::Remove {
            directory: root,
            name: "b".to_owned(),
            released: Vec::new(),
        },
        Op::put(root, "ghost", file(7)),
    ]);
    let fsck = |nodes: &[u64]| member.wait(operator.fsck(nodes, PATIENCE));
    let found = fsck(&[last.node]);
    let sum = |found: &Value, what: &str| {
        let logs = found["logs"].as_array().unwrap().iter();
        logs.map(|log| log[what].as_u64().unwrap()).sum::<u64>()
    };
    assert_eq!(found.status, 1);
    assert_eq!((sum(&found.json, "sent"), sum(&found.json, "lost")), (1, 1));
    let list_lost = || server.operator_client().list_lost().unwrap().json;
    let lost = list_lost();
    assert_eq!(
        (&lost[0]["path"], lost.as_array().unwrap().len()),
        (&json!("/ghost"), 1)
    );
    // An entry stays lost until a new one replaces it.
    let found = fsck(&[]);
    assert_eq!(found.status, 1);
    assert_eq!((sum(&found.json, "sent"), sum(&found.json, "lost")), (0, 1));
    server.put("/ghost", b"new");
    let found = fsck(&[]);
    assert_eq!(found.status, 0, "{}", found.text);
    // The rows are those from before and the new file.
    assert_eq!(sum(&found.json, "rows"), before.len() as u64 + 1);
    assert_eq!(list_lost(), json!([]));
    member.refuses(operator.fsck(&[9], std::time::Duration::ZERO), "0000000000000009");
}
