//! Tests of the change from an embedded member to a separate one.

use filegrid_harness::Server;

use crate::cluster::member::{Member, event_of, store_events, tree_with};

#[test]
fn the_member_of_a_node_becomes_one_by_itself() {
    let mut server = Server::start();
    server.allow_log("metadata cluster unreachable");
    store_events(&server);
    server.put("/before", b"1");
    let before = event_of(&server.upload(&[("f", "last", b"2")], None));
    assert_eq!(server.tree(), ["/", "/before", "/last"]);
    server.terminate();
    assert!(server.wait_for_end().success());
    let moved = server.data().with_extension("member");
    std::fs::rename(server.data().join("meta"), &moved).unwrap();
    let member = Member::on(&moved);
    let producer = member.store().producer(before.node, before.log).unwrap();
    assert_eq!(producer.applied, before.sequence);
    server.set("metadata_members", &member.name());
    server.set("metadata_secret_file", &member.secret());
    server.set("relay", "127.0.0.1:0");
    server.start_again();
    let after = event_of(&server.upload(&[("f", "next", b"3")], None));
    assert_eq!(after.sequence, before.sequence + 1);
    assert_eq!(tree_with(&server, after), ["/", "/before", "/last", "/next"]);
    assert!(!server.data().join("meta").exists());
}
