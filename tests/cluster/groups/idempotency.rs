//! Tests that idempotency keys follow the files of their association.

use filegrid_harness::tus::{self, BYTES, ROUTE};
use filegrid_harness::{Server, form, until};

use super::Cluster;

/// Uploads a form and a file by tus, and returns the IDs of their changes.
#[track_caller]
fn upload(node: &Server, key: &str, is_replayed: bool) -> [String; 2] {
    let body = form(&[("f", "form", b"1")], None);
    let fields = [
        ("Content-Type", "multipart/form-data; boundary=b0"),
        ("Idempotency-Key", key),
    ];
    let stored = until(200, || {
        node.request(&node.token, "POST", "/api/upload", &fields, &body)
    });
    let name = tus::pair("filename", key);
    let fields = [
        BYTES,
        ("Upload-Length", "1"),
        ("Upload-Metadata", &name),
        ("Idempotency-Key", &name),
    ];
    let created = until(201, || tus::send(node, "POST", ROUTE, &fields, b"1"));
    until(200, || tus::send(node, "HEAD", &tus::url_of(&created), &[], b""));
    [stored, created].map(|reply| {
        assert!(!is_replayed || reply.field("idempotent-replayed").is_some());
        reply.field("filegrid-event").unwrap().to_owned()
    })
}

#[test]
#[ignore = "slow"]
fn keys_survive_a_catch_up_a_failover_and_a_move() {
    let mut cluster = Cluster::start(2, &[]);
    let copied = upload(&cluster.nodes[0], "copied", false);
    cluster.enable();
    let replicated = upload(&cluster.nodes[0], "replicated", false);
    let repeat = |node: &Server| {
        assert_eq!(upload(node, "copied", true), copied);
        assert_eq!(upload(node, "replicated", true), replicated);
    };
    repeat(&cluster.nodes[1]);
    cluster.kill(0);
    cluster.wait_until(|group| group.primary == cluster.ids[1]);
    repeat(&cluster.nodes[1]);
    cluster.nodes[0].start_again();
    cluster.wait_for_groups();
    cluster.move_to(1);
    repeat(&cluster.nodes[1]);
}
