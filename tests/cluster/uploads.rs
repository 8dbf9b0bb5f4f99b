//! Tests of resumable uploads through the relay: every node continues them.

use filegrid_harness::tus::{append, create, hang, offset, send};
use filegrid_harness::{random_bytes, until};

use crate::cluster::relay::Pair;

#[test]
#[ignore = "slow"]
fn an_upload_continues_on_any_node() {
    let pair = Pair::start();
    let bytes = random_bytes(3_000_000, 1);
    let url = create(&pair.other, "a", bytes.len());
    let mut end = 0;
    for (server, length) in [
        (&pair.home, 10),
        (&pair.other, 1_000_000),
        (&pair.home, 1_000_000),
    ] {
        let appended = append(server, &url, end, &bytes[end..end + length]);
        assert_eq!(appended.status, 204, "{}", appended.text());
        end += length;
        assert_eq!(offset(&pair.other, &url), end);
    }
    // The connection of a client hangs, and it continues at another node.
    let _hanging = hang(&pair.other, &url, end, &bytes[end..], 500_000);
    let end = offset(&pair.home, &url);
    let last = append(&pair.home, &url, end, &bytes[end..]);
    assert_eq!(last.status, 204, "{}", last.text());
    assert!(pair.other.get("/a").body == bytes);
    let url = create(&pair.home, "b", 1);
    assert_eq!(send(&pair.other, "DELETE", &url, &[], b"").status, 204);
    assert_eq!(send(&pair.other, "HEAD", &url, &[], b"").status, 410);
}

#[test]
#[ignore = "slow"]
fn clients_wait_while_the_home_node_restarts() {
    let mut pair = Pair::start();
    let bytes = random_bytes(300_000, 1);
    let url = create(&pair.other, "a", bytes.len());
    assert_eq!(append(&pair.other, &url, 0, &bytes[..200_000]).status, 204);
    pair.home.terminate();
    assert!(pair.home.wait_for_end().success());
    // After another status, clients would start from zero.
    assert_eq!(send(&pair.other, "HEAD", &url, &[], b"").status, 423);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| {
            until(200, || {
                let head = send(&pair.other, "HEAD", &url, &[], b"");
                assert!(matches!(head.status, 200 | 423), "{}", head.status);
                head
            })
        });
        pair.home.start_again();
        let head = waiting.join().unwrap();
        assert_eq!(head.field("upload-offset"), Some("200000"));
    });
    assert_eq!(append(&pair.other, &url, 200_000, &bytes[200_000..]).status, 204);
    assert!(pair.other.get("/a").body == bytes);
}
