//! Pairs of features that store or remove content.

use std::io::Write as _;
use std::os::unix::fs::FileExt as _;

use filegrid_harness::ftp::Ftp;
use filegrid_harness::sftp::{NAME, PASSWORD};
use filegrid_harness::{Server, blobs, poll, poll_eq, random_bytes, tus};
use serde_json::{Value, json};

use crate::targets::damaged_reads::{Site, files};
use crate::targets::retention::{create, entry, run_rule};

fn log_in(server: &Server) -> Ftp {
    let mut ftp = Ftp::connect(server);
    assert!(ftp.try_password(NAME, PASSWORD));
    ftp.expect("TYPE I", 200);
    ftp
}

/// Archives a directory, and returns the run.
fn archive(site: &Site, path: &str) -> Value {
    let rule = json!({"path": path, "action": "archive", "olderThanDays": 0, "target": site.target});
    run_rule(&site.server, &create(&site.server, "/retention", &rule))
}

fn delete_and_restore(site: &Site, path: &str) {
    site.server.call("/api/delete", json!({"Filelist": [path]}));
    restore(site);
}

fn restore(site: &Site) {
    let id = site.get("/bin")["items"][0]["id"].clone();
    site.server
        .call(&format!("/bin/{}/restore", id.as_str().unwrap()), json!({}));
}

#[test]
#[ignore = "slow"]
fn unfinished_uploads_outlast_an_archive_and_the_bin() {
    let (mut site, bytes) = (Site::start(), random_bytes(900_000, 1));
    site.server.put("/replaced", b"old");
    site.server.put("/in/other", b"other");
    let upload = tus::create(&site.server, "replaced", bytes.len());
    assert_eq!(
        tus::append(&site.server, &upload, 0, &bytes[..300_001]).status,
        204
    );
    let mut ftp = log_in(&site.server);
    let mut data = ftp.begin("STOR /in/partial");
    data.write_all(&bytes[..600_000]).unwrap();
    poll_eq!(blobs(site.server.data()).len(), 2);
    ftp.expect("ABOR", 426);
    ftp.reply();
    drop((data, ftp));

    for path in ["/in/other", "/replaced"] {
        poll(|| entry(&site.server, path)["checksum"] != "");
    }
    assert_eq!(archive(&site, "/")["files"], 2);
    assert_eq!(site.usage()["archivedBytes"], 8);
    log_in(&site.server).expect("SIZE /in/partial", 213);
    delete_and_restore(&site, "/in");
    delete_and_restore(&site, "/replaced");
    site.server.kill_and_restart();

    let (server, mut ftp) = (&site.server, log_in(&site.server));
    // The part ends if the node looks at it while its directory is in the bin.
    let (code, size) = ftp.ask("SIZE /in/partial");
    let size = size.split_whitespace().last().filter(|_| code == 213);
    ftp.upload(
        "APPE /in/partial",
        &bytes[size.map_or(0, |size| size.parse().unwrap())..],
    );
    assert_eq!(
        tus::append(server, &upload, 300_001, &bytes[300_001..]).status,
        204
    );
    assert!(server.get("/in/partial").body == bytes && server.get("/replaced").body == bytes);
    assert_eq!(server.get("/in/other").text(), "other");
}

#[test]
#[ignore = "slow"]
fn damage_is_not_archived_and_no_copy_or_bin_hides_it() {
    let mut site = Site::start();
    site.server.put("/in/large", &random_bytes(600_000, 1));
    poll(|| entry(&site.server, "/in/large")["checksum"] != "");
    let copies = ["/copy", "/deleted"].map(|to| json!({"from": "/in/large", "to": to}));
    site.server.call("/api/copy", json!({"Copylist": copies}));
    site.server.call("/api/delete", json!({"Filelist": ["/deleted"]}));
    site.server.stop_in_order();
    let blob = blobs(site.server.data()).remove(0);
    let file = std::fs::File::options().write(true).open(&blob).unwrap();
    file.write_all_at(b"damage", 5000).unwrap();
    for text in ["damaged", "checksum", "archive"] {
        site.server.allow_log(text);
    }
    site.server.start_again();

    let run = archive(&site, "/in");
    assert_eq!((&run["files"], &run["failed"]), (&json!(0), &json!(1)), "{run}");
    let is_archived = |path: &std::path::PathBuf| path.to_str().unwrap().ends_with("-large");
    assert!(!files(site.objects.path()).iter().any(is_archived));
    poll(|| !blob.exists());
    restore(&site);
    for path in ["/in/large", "/copy", "/deleted"] {
        assert_eq!(site.server.get(path).status, 500, "{path}");
    }
}
