//! Tests of relayed transfers whose clients pause for longer than the timeouts between nodes.

use std::io::Read as _;
use std::time::Duration;

use filegrid_base::limits::RELAY_SILENCE_MAX;
use filegrid_harness::ftp::{self, Ftp, NAME};
use filegrid_harness::{poll, random_bytes, request, until};

use crate::cluster::member::Member;

#[test]
#[ignore = "slow"]
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
fn only_the_node_of_a_client_limits_its_pauses() {
    let member = Member::started();
    let relay = ("relay", "127.0.0.1:0");
    let mut home = member.node(&[relay, ("stall_timeout_s", "2")]);
    let mut other = member.second_node(&home, &[relay, ("stall_timeout_s", "600")], None);
    for node in [&mut home, &mut other] {
        node.allow_log("metadata cluster unreachable");
    }
    // It must not fit into the buffers of both connections.
    let bytes = random_bytes(64 << 20, 1);
    home.put("/a", &bytes);
    ftp::account(&home, NAME, "/", "RW");
    poll(|| Ftp::connect(&other).try_login(NAME));
    until(404, || other.get("/nothing"));

    let mut download = other.connect();
    download.send(&request(
        &other.token,
        "GET",
        "/api/download/single?path=/a",
        &[],
        b"",
    ));
    assert_eq!(download.head().unwrap().status, 200);
    let mut session = Ftp::login(&other);
    let mut data = session.begin("RETR a");
    // This leaves an idle connection to the home node, which expires during the pause.
    assert_eq!(other.get("/nothing").status, 404);
    std::thread::sleep(RELAY_SILENCE_MAX + Duration::from_secs(10));

    let (mut by_http, mut by_ftp) = (Vec::new(), Vec::new());
    download
        .take(bytes.len() as u64)
        .read_to_end(&mut by_http)
        .unwrap();
    data.read_to_end(&mut by_ftp).unwrap();
    assert_eq!([by_http.len(), by_ftp.len()], [bytes.len(); 2]);
    assert!(by_http == bytes && by_ftp == bytes);
    session.expect_reply(226);
    assert_eq!(other.get("/nothing").status, 404);
}
