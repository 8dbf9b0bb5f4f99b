//! Tests of uploads whose client closes both connections at once, as ffmpeg does.

use std::io::Write as _;

use filegrid_harness::ftp::{Ftp, account, server};
use filegrid_harness::limits::set_limits;
use filegrid_harness::{Server, blobs, dav, poll, random_bytes};
use serde_json::{Value, json};

use super::devices::wait_a_moment;

/// Returns the lines of the access log about unconfirmed uploads.
fn reports(server: &Server) -> Vec<String> {
    let log = server.log();
    let lines = log
        .lines()
        .filter(|line| line.contains("both connections at once"));
    lines.map(str::to_owned).collect()
}

/// Closes the control connection in the middle of an upload. Returns the line of the log.
#[track_caller]
fn hang_up(server: &Server, mut ftp: Ftp, line: &str, bytes: &[u8]) -> String {
    let earlier = reports(server).len();
    let (first, rest) = bytes.split_at(bytes.len() / 2);
    let mut data = ftp.begin(line);
    data.write_all(first).unwrap();
    wait_a_moment();
    drop(ftp);
    wait_a_moment();
    data.write_all(rest).unwrap();
    drop(data);
    poll(|| reports(server).len() > earlier);
    reports(server).remove(earlier)
}

fn items(server: &Server, target: &str) -> Vec<Value> {
    let page = server.request(&server.token, "GET", target, &[], b"").json();
    page["items"].as_array().unwrap().clone()
}

/// Returns the paths in the bin, the newest first.
fn binned(server: &Server) -> Vec<Value> {
    items(server, "/bin")
        .iter()
        .map(|entry| entry["path"].clone())
        .collect()
}

/// Restores the newest entry of the bin to a path, and returns its content.
#[track_caller]
fn restore(server: &Server, to: &str) -> Vec<u8> {
    let entry = items(server, "/bin").remove(0);
    assert_eq!(entry["unconfirmed"], true, "{entry}");
    let target = format!("/bin/{}/restore", entry["id"].as_str().unwrap());
    let restored = server.json(&server.token, &target, &json!({ "to": to }));
    assert_eq!(restored.status, 200, "{}", restored.text());
    server.get(to).body
}

#[test]
#[ignore = "slow"]
fn an_unconfirmed_upload_is_restored_from_the_bin_and_causes_no_event() {
    let mut server = server();
    account(&server, "door", "/door", "WO");
    server.put("/door/other", b"1");
    for size in [3000, 600_000] {
        let (bytes, path) = (random_bytes(size, 1), format!("/door/{size}.ts"));
        let cursor = dav::now(&server);
        let ftp = Ftp::login_as(&server, "door");
        let report = hang_up(&server, ftp, &format!("STOR {size}.ts"), &bytes);
        assert!(report.contains("restore it from the bin"), "{report}");
        assert_eq!(server.get(&path).status, 404);
        let events = dav::events(&server, &cursor, "");
        assert!(
            !events.iter().any(|(kind, _)| kind.starts_with("file.")),
            "{events:?}"
        );
        server.kill_and_restart();
        assert_eq!(binned(&server), [path.as_str()]);
        assert!(restore(&server, &path) == bytes, "{size}");
    }
}

#[test]
fn repeated_unconfirmed_uploads_leave_the_old_file_and_raise_an_alarm() {
    let server = server();
    server.put("/report", b"good");
    let has_alarm = || {
        let status = server.ask_admin(server.operator_token(), "GET", "/admin/status", &Value::Null);
        status.text().contains("FilegridUploadsUnconfirmed")
    };
    for (number, line, offset, kept) in [
        (1, "STOR report", 2, "gonew bytes"),
        (2, "APPE report", 0, "new bytes"),
        (3, "STOR report", 0, "new bytes"),
    ] {
        assert!(!has_alarm());
        let mut ftp = Ftp::login(&server);
        ftp.expect(&format!("REST {offset}"), 350);
        hang_up(&server, ftp, line, b"new bytes");
        assert_eq!(server.get("/report").text(), "good");
        assert_eq!(restore(&server, &format!("/{number}")), kept.as_bytes());
    }
    assert_eq!(server.metric("filegrid_uploads_unconfirmed_total"), 3.0);
    poll(has_alarm);
    poll(|| {
        let failures = Value::from(items(&server, "/history?types=transfer.failed")).to_string();
        failures.contains("restore it from the bin") && failures.contains("PublishUnconfirmed")
    });
}

#[test]
#[ignore = "slow"]
fn an_unconfirmed_upload_is_resumed_whatever_happens_to_its_entry() {
    let server = server();
    for part in [2000, 300_000, 600_000] {
        let bytes = random_bytes(3 * part, 2);
        hang_up(&server, Ftp::login(&server), "STOR f", &bytes[..part]);
        server.empty_bin();
        let mut ftp = Ftp::login(&server);
        ftp.expect(&format!("REST {part}"), 350);
        hang_up(&server, ftp, "STOR f", &bytes[part..2 * part]);
        let mut ftp = Ftp::login(&server);
        assert_eq!(ftp.expect("SIZE f", 213), format!("213 {}\r\n", 2 * part));
        ftp.upload("APPE f", &bytes[2 * part..]);
        assert!(server.get("/f").body == bytes, "{part}");
        // The entry outlives the file with which it shares blobs.
        let entry = items(&server, "/bin").remove(0);
        ftp.expect("DELE f", 250);
        let deleted = items(&server, "/bin").remove(0);
        let target = format!("/bin/{}", deleted["id"].as_str().unwrap());
        assert_eq!(
            server.request(&server.token, "DELETE", &target, &[], b"").status,
            204
        );
        assert_eq!(items(&server, "/bin"), [entry]);
        assert!(restore(&server, "/part") == bytes[..2 * part], "{part}");
        ftp.expect("DELE part", 250);
        server.empty_bin();
    }
    poll(|| blobs(server.data()).is_empty());
}

#[test]
fn without_a_bin_the_account_publishes_an_unconfirmed_upload_by_appending_nothing() {
    let server = server();
    set_limits(&server, None, &json!({"binDays": 0}));
    let report = hang_up(&server, Ftp::login(&server), "STOR clip.ts", b"recording");
    assert!(report.contains("binDays") && report.contains("APPE"), "{report}");
    assert!(binned(&server).is_empty());
    Ftp::login(&server).upload("APPE clip.ts", b"");
    assert_eq!(server.get("/clip.ts").text(), "recording");
}

#[test]
fn unconfirmed_uploads_displace_no_deleted_file() {
    let server = server();
    set_limits(&server, None, &json!({"maxBytes": 10_000}));
    server.put("/report", b"good");
    server.put("/deleted", &[1; 4000]);
    server.call("/api/delete", json!({"Filelist": ["/deleted"]}));
    for text in ["restore it from the bin", "no room"] {
        let report = hang_up(&server, Ftp::login(&server), "STOR report", &[2; 4000]);
        assert!(report.contains(text), "{report}");
        assert_eq!(binned(&server), ["/report", "/deleted"]);
    }
    // The unconfirmed upload makes room, although it is the newer entry.
    server.put("/new", &[3; 4000]);
    assert_eq!(binned(&server), ["/deleted"]);
}

#[test]
fn close_notify_confirms_an_upload_only_for_an_account_that_trusts_it() {
    let server = server();
    let id = account(&server, "camera", "/", "RW");
    let begin = || {
        let mut ftp = Ftp::connect(&server);
        ftp.secure(&server);
        assert!(ftp.try_login("camera"));
        let mut data = ftp.begin("STOR report");
        data.write_all(b"half").unwrap();
        wait_a_moment();
        (ftp, data)
    };
    server.put("/report", b"yesterday");
    // Both connections end at once. Each order is the one whose result a pause of this thread cannot change.
    let (ftp, mut data) = begin();
    drop(ftp);
    data.end();
    poll(|| reports(&server).len() == 1);
    assert_eq!(server.get("/report").text(), "yesterday");

    let change = json!({"Id": id, "TrustCloseNotify": true});
    assert_eq!(
        server.ask(&server.token, "PATCH", "/ftpaccounts", &change).status,
        200
    );
    let (ftp, mut data) = begin();
    data.end();
    drop(ftp);
    poll(|| server.get("/report").text() == "half");
}
