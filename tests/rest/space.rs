//! Tests of what a node returns when space is short, and of a `DATA` that disappears.

use std::io::Read as _;

use filegrid_harness::{Server, files_in, form, poll, poll_eq, random_bytes, request};
use serde_json::{Value, json};

const SETTINGS: [(&str, &str); 1] = [("log_segment_mib", "8")];
const LOGS: [&str; 2] = ["shard-00", "shard-01"];

/// Restarts a node with a low-water mark that no disk reaches.
fn make_space_short(server: &mut Server) {
    server.stop_in_order();
    server.set("low_water_mib", "1000000000");
    server.start_again();
}

/// Uploads `count` pictures into twelve directories in turn, and returns their names.
pub(super) fn upload_from_twelve_cameras(
    server: &Server,
    count: usize,
    per_form: usize,
    bytes: &[u8],
) -> Vec<String> {
    let names = Vec::from_iter((0..count).map(|number| format!("{}/{number}", number % 12)));
    for round in names.chunks(per_form) {
        let files = Vec::from_iter(round.iter().map(|name| ("f", name.as_str(), bytes)));
        assert_eq!(server.upload(&files, None).status, 200);
    }
    names
}

fn segment_count(server: &Server) -> usize {
    let count = |log| {
        std::fs::read_dir(server.data().join(log).join("log"))
            .unwrap()
            .count()
    };
    LOGS.map(count).iter().sum()
}

#[test]
#[ignore = "slow"]
fn scattered_deletes_return_their_space_and_bins_that_cannot_help_stay() {
    let mut server = Server::start_with(&SETTINGS);
    let bytes = random_bytes(100_000, 1);
    // Eight segments, of which two fifths become garbage.
    for round in 0..128 {
        let names: Vec<_> = (0..5).map(|camera| format!("{camera}/{round}")).collect();
        let files: Vec<_> = names
            .iter()
            .map(|name| ("f", name.as_str(), &bytes[..]))
            .collect();
        assert_eq!(server.upload(&files, None).status, 200);
    }
    server.call("/api/delete", json!({"Filelist": ["/0", "/1"]}));
    server.empty_bin();
    server.call("/api/delete", json!({"Filelist": ["/2/0"]}));
    let before = segment_count(&server);
    make_space_short(&mut server);
    poll(|| segment_count(&server) <= before - 2);
    assert!((0..128).all(|round| server.get(&format!("/4/{round}")).body == bytes));
    let bin = server.ask(&server.token, "GET", "/bin", &Value::Null).json();
    assert_eq!(bin["items"][0]["path"], "/2/0");
}

#[test]
#[ignore = "slow"]
fn the_quarantine_gives_way() {
    let mut server = Server::start_with(&SETTINGS);
    server.stop_in_order();
    let directory = server.data().join("shard-00/blobs/00/01");
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join(format!("{:032x}", 1)), [0; 4096]).unwrap();
    server.start_again();
    poll_eq!(files_in(server.data(), "quarantine").len(), 1);
    make_space_short(&mut server);
    server.wait_for_log("emptied the quarantine");
    assert!(files_in(server.data(), "quarantine").is_empty());
}

#[test]
fn no_upload_is_confirmed_after_the_logs_were_removed() {
    let mut server = Server::start_with(&SETTINGS);
    server.put("/a", b"1");
    server.expect_log("the directory was removed");
    for text in [" WARN ", " ERROR ", "stopped"] {
        server.allow_log(text);
    }
    let mut connection = server.connect();
    for log in LOGS {
        // The node may be creating a segment.
        std::fs::rename(server.data().join(log), server.data().join("gone")).unwrap();
        std::fs::remove_dir_all(server.data().join("gone")).unwrap();
    }
    let fields = [
        ("Content-Type", "multipart/form-data; boundary=b0"),
        ("Connection", "close"),
    ];
    let body = form(&[("f", "b", b"2")], None);
    connection.send(&request(&server.token, "POST", "/api/upload", &fields, &body));
    let mut reply = Vec::new();
    // The node may reset the connection.
    let _ = connection.read_to_end(&mut reply);
    assert!(!reply.starts_with(b"HTTP/1.1 200"));
    assert!(!server.wait_for_end().success());
}

#[test]
#[ignore = "slow"]
fn a_full_disk_gets_the_space_of_one_camera_in_twelve() {
    let mut server = Server::start_with(&SETTINGS);
    let bytes = random_bytes(100_000, 1);
    let names = upload_from_twelve_cameras(&server, 12 * 250, 12, &bytes);
    let before = segment_count(&server);
    server.call("/api/delete", json!({"Filelist": ["/0"]}));
    server.empty_bin();
    make_space_short(&mut server);
    poll(|| server.log().matches("compacted a segment").count() >= 30);
    poll(|| segment_count(&server) < before);
    assert!(
        names
            .iter()
            .skip(1)
            .step_by(12)
            .all(|name| server.get(&format!("/{name}")).body == bytes)
    );
}
