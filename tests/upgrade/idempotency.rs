//! Idempotency keys need no cluster version: the last release ignores their rows, and keeps them.

use filegrid_harness::{built_programs, poll, poll_eq, ports};

use crate::upgrade::flows::Client;
use crate::upgrade::{cluster, release_programs};

/// Uploads a form with a key, and returns true if the result is replayed.
fn is_replayed(client: &Client) -> bool {
    let arguments = ["-i", "-H", "Idempotency-Key: form", "-F", "f=1;filename=form"];
    client
        .until("200", "/api/upload", &arguments)
        .contains("Idempotent-Replayed: true")
}

/// Sends one byte by tus, and returns the head of the response.
fn send_byte(client: &Client, (method, status): (&str, &str), route: &str, fields: &[&str]) -> String {
    let common = [
        "Tus-Resumable: 1.0.0",
        "Content-Type: application/offset+octet-stream",
    ];
    let mut arguments = vec!["-i", "-X", method, "-d", "1"];
    arguments.extend(common.iter().chain(fields).flat_map(|field| ["-H", field]));
    client.until(status, route, &arguments)
}

#[test]
#[ignore = "takes minutes; needs history, curl"]
fn keys_outlast_a_failover_and_a_rollback_to_the_last_release() {
    let (old, new) = (&release_programs::of_0_4(), built_programs::directory());
    let (directory, port) = (tempfile::tempdir().unwrap(), ports::reserve());
    let (mut cluster, _, tokens) = cluster::create(directory.path(), port, old);
    let [first, second] = [port + 11, port + 21].map(|port| Client {
        port,
        token: tokens[0].clone(),
    });
    poll(|| cluster.ctl(&["cluster", "enable-groups"]).is_ok());
    cluster.wait_for_copies();
    cluster.replace("node-1", new);
    cluster.wait_for_failback();
    poll_eq!(first.get("/me")["idempotencyKeys"], true);
    is_replayed(&first);
    assert!(is_replayed(&second));
    let create = |length: u8| {
        let (key, length) = (
            format!("Idempotency-Key: {length}"),
            format!("Upload-Length: {length}"),
        );
        let head = send_byte(
            &first,
            ("POST", "201"),
            "/api/uploads",
            &[&key, &length, "Upload-Metadata: filename Zg=="],
        );
        head.lines()
            .find_map(|line| line.strip_prefix("Location: "))
            .unwrap()
            .to_owned()
    };
    let (finished, unfinished) = (create(1), create(2));

    cluster.wait_for_copies();
    cluster.kill("node-1");
    assert!(!is_replayed(&second));
    cluster.start("node-1", old);
    cluster.wait_for_failback();
    first.until("200", &finished, &["-I", "-H", "Tus-Resumable: 1.0.0"]);
    send_byte(&first, ("PATCH", "204"), &unfinished, &["Upload-Offset: 1"]);
    assert_eq!(first.until("200", "/api/download/single?path=/f", &[]), "11");

    // A node answers for the node with the files.
    for (node, has_keys) in [("node-2", false), ("node-1", true)] {
        cluster.wait_for_copies();
        cluster.replace(node, new);
        cluster.wait_for_failback();
        poll_eq!(second.get("/me")["idempotencyKeys"], has_keys);
        assert_eq!(is_replayed(&second), has_keys);
    }
    assert_eq!(first.get("/me")["clusterVersion"], "0.4");
}
