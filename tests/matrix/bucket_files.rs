//! Evicted and adopted files behave like local ones: in each way, and in work that builds on them.

use std::io::Write as _;

use aws_lc_rs::digest::{SHA256, digest};
use clap::Parser as _;
use filegrid_harness::ftp::{Ftp, PASSWORD};
use filegrid_harness::receiver::Receiver;
use filegrid_harness::sftp::{self, Sftp};
use filegrid_harness::{poll, random_bytes};
use filegrid_sftp::field_reader::put_string;
use filegridctl::cli::Cli;
use serde_json::{Value, json};

use super::bucket::BucketFiles::{self, Adopted, Evicted};
use super::bucket::CacheUse::{self, Brief, Bypassed};
use super::bucket::MatrixBucket;
use super::run::{Cell, Run};
use super::site::{BIN, Entry, Site};
use super::table::Column;
use super::trial::{OTHER, contains, in_tree};
use super::way::Verb;
use super::ways::http::string;
use super::ways::sftp::EXTENDED;
use crate::flows::flow::send;

/// Length of a file that is too large for the log, and that takes several reads.
const LARGE_BYTES: usize = 700_000;

#[test]
#[ignore = "takes minutes"]
fn each_way_works_on_evicted_files() {
    // This column has a cell in each row.
    Run::of(Column::Names).in_bucket(Evicted, Bypassed).test(take_way);
}

#[test]
#[ignore = "slow"]
fn each_way_works_on_adopted_files() {
    Run::of(Column::Names).in_bucket(Adopted, Brief).test(take_way);
}

fn take_way(cell: &Cell) {
    let mut trial = cell.trial();
    let job = trial.job();
    let path = in_tree(&job.path);
    if cell.way.verb == Verb::Upload {
        trial.site.put_fixture(&path, OTHER);
        let outcome = trial.attempt(&job);
        let (content, _) = trial.site.get(&path).unwrap();
        // Links and `STOU` never replace a file.
        if cell.way.login.link_scope().is_some() || cell.way.covers == ["FTP STOU"] {
            assert_eq!(content, OTHER);
        } else {
            let kept = if cell.way.covers == ["FTP APPE"] {
                OTHER
            } else {
                b""
            };
            assert_eq!(
                (outcome.map(drop), content),
                (Ok(()), [kept, &job.content].concat())
            );
        }
    } else {
        let shown = trial.succeed(&job);
        let crc32 = crc32fast::hash(&job.content).to_le_bytes();
        assert!(
            cell.way.verb != Verb::Zip || contains(&shown, &crc32),
            "the archive lacks the CRC32"
        );
    }
    let site = &trial.site;
    for path in [&path, &in_tree(&job.source)] {
        assert_eq!(
            site.object(path),
            site.get(path).map(|(content, _)| content),
            "object of {path}"
        );
    }
    // The object has gone from its key by now.
    if let (Verb::Delete, Some(Entry::Deleted { id })) =
        (cell.way.verb, site.snapshot().get(&format!("{BIN}{path}")))
    {
        site.owner
            .call("POST", &format!("/bin/{id}/restore"), &json!({"to": path}));
        assert_content(site, &job.path, &job.content);
    }
}

#[test]
#[ignore = "slow"]
fn work_builds_on_evicted_files() {
    build_on(Evicted, Brief);
}

#[test]
#[ignore = "slow"]
fn work_builds_on_adopted_files() {
    build_on(Adopted, Brief);
}

#[test]
#[ignore = "slow"]
fn work_builds_on_adopted_files_that_do_not_fit_the_cache() {
    build_on(Adopted, Bypassed);
}

#[test]
#[ignore = "slow"]
fn free_space_is_that_of_the_requested_directory() {
    let (bucket, server) = (
        MatrixBucket::start(Evicted),
        sftp::server_with(&[("target_networks", "127.0.0.1")]),
    );
    server.call("/api/mkdir", json!({"Params": "/stored"}));
    let target = send(&server, "POST", "/targets", &bucket.target("space")).json()["id"].take();
    let mirror = json!({"mode": "bucket", "path": "/stored", "target": target});
    assert_eq!(send(&server, "POST", "/mirrors", &mirror).status, 201);
    for (path, is_stored) in [("/", false), ("/stored", true)] {
        let by_ftp = Ftp::login(&server).expect(&format!("AVBL {path}"), 213);
        let (_, by_sftp) = Sftp::start(&server).ask(EXTENDED, |out| {
            put_string(out, b"statvfs@openssh.com");
            put_string(out, path.as_bytes());
        });
        let free_blocks = u64::from_be_bytes(by_sftp[24..32].try_into().unwrap());
        let free_bytes = [
            by_ftp.split_whitespace().last().unwrap().parse().unwrap(),
            free_blocks << 12,
        ];
        assert_eq!(
            free_bytes.map(|bytes: u64| bytes > 1 << 49),
            [is_stored; 2],
            "{path}"
        );
    }
}

fn build_on(files: BucketFiles, cache: CacheUse) {
    type Work = (&'static str, fn(&Site));
    const WORKS: &[Work] = &[
        ("hashes", hashes),
        ("archive", archive),
        ("pull", pull),
        ("webhook", webhook),
        ("delivery", delivery),
        ("partial writes", partial_writes),
        ("concurrent appends", concurrent_appends),
        ("eviction during an append", eviction_during_an_append),
    ];
    let mut works = WORKS.to_vec();
    // A disk without room for the cache has none for the temporary files of steps either.
    if matches!(cache, Brief) {
        works.push(("steps", steps));
    }
    // The user of this row is an account.
    let run = Run::of(Column::Names)
        .only_row("ftp::APPE")
        .in_bucket(files, cache);
    run.setting("webhook_networks", "127.0.0.1")
        .test_cases(|_| works.clone(), |cell, (_, work)| work(&cell.trial().site));
}

/// Creates a file of the user in the bucket, and returns its content.
fn create(site: &Site, path: &str, length: usize) -> Vec<u8> {
    let content = random_bytes(length, crc32fast::hash(path.as_bytes()).into());
    site.put_fixture(&in_tree(path), &content);
    content
}

#[track_caller]
fn assert_content(site: &Site, path: &str, expected: &[u8]) {
    assert!(
        site.object(&in_tree(path)).unwrap() == expected,
        "the object of {path} differs"
    );
    assert!(site.get(&in_tree(path)).unwrap().0 == expected, "{path} differs");
}

fn ftp(site: &Site) -> Ftp {
    let mut ftp = Ftp::login_as(&site.owner.server, &format!("anna@{}", site.key));
    ftp.expect("TYPE I", 200);
    ftp
}

fn sftp(site: &Site) -> Sftp {
    Sftp::start_as(&site.owner.server, &format!("anna@{}", site.key))
}

fn hashes(site: &Site) {
    let crc32 = crc32fast::hash(&create(site, "/crc", 100));
    let (_, reply) = ftp(site).ask("XCRC /crc");
    assert!(reply.to_lowercase().contains(&format!("{crc32:08x}")), "{reply}");

    let sha256 = digest(&SHA256, &create(site, "/hash", LARGE_BYTES));
    assert!(ftp(site).expect("HASH /hash", 213).contains(&hex::encode(sha256)));

    let sha256 = digest(&SHA256, &create(site, "/check", 100));
    let (_, reply) = sftp(site).ask(EXTENDED, |out| {
        for text in ["check-file-name", "/check", "sha256"] {
            put_string(out, text.as_bytes());
        }
        out.extend([0; 20]);
    });
    assert!(reply.ends_with(sha256.as_ref()), "{}", reply.escape_ascii());
}

/// The first archive equals later ones, so that a client can continue it.
fn archive(site: &Site) {
    let contents = [create(site, "/a/same", 100), create(site, "/b/same", LARGE_BYTES)];
    let download = || {
        let request = json!({"Filelist": [in_tree("/a/same"), in_tree("/dir"), in_tree("/b/same")]});
        let id = string(&site.owner.call("POST", "/api/download/prepare", &request)["rslt"]);
        let target = format!("/api/download/multi?id={id}");
        site.owner.json("GET", &target, &Value::Null).unwrap()
    };
    let (first, second) = (download(), download());
    assert!(first.body == second.body && first.field("etag") == second.field("etag"));
    for content in contents {
        assert!(
            contains(&first.body, &content)
                && contains(&first.body, &crc32fast::hash(&content).to_le_bytes())
        );
    }
}

fn pull(site: &Site) {
    let files = [("a", 100), ("b", 200), ("large", 5 << 20)];
    let files = files.map(|(name, length)| (name, create(site, &format!("/dir/{name}"), length)));
    let directory = tempfile::tempdir().unwrap();
    let (local, port) = (directory.path().display(), site.owner.server.port);
    let login = format!("username = 'anna@{}'\npassword = '{PASSWORD}'\n", site.key);
    std::fs::write(format!("{local}/config"), login).unwrap();
    let command = format!(
        "filegridctl --config {local}/config pull /dir {local}/copy --server http://127.0.0.1:{port}"
    );
    let output = Cli::try_parse_from(command.split(' ')).unwrap().run().unwrap();
    assert_eq!(output.status, 0, "{}", output.text);
    for (name, content) in files {
        assert!(
            std::fs::read(format!("{local}/copy/{name}")).unwrap() == content,
            "{name} differs"
        );
    }
}

fn webhook(site: &Site) {
    let receiver = Receiver::start();
    let settings = json!({"url": receiver.url(), "checksum": true, "types": ["file.created"]});
    site.owner.call("POST", "/webhooks", &settings);
    create(site, "/new", 100);
    assert_eq!(receiver.accepted(1)[0]["subject"], in_tree("/new"));
}

/// Runs a flow for the new file `order`, and returns its content.
fn run_flow(site: &Site, to: &Value, steps: &Value) -> Vec<u8> {
    let content = create(site, "/dir/order", LARGE_BYTES);
    let settings = json!({
        "from": {"path": in_tree("/dir")}, "to": to, "steps": steps, "schedule": "0 0 29 2 *", "settleSeconds": 0,
    });
    let id = string(&site.owner.call("POST", "/flows", &settings)["id"]);
    site.owner.call("POST", &format!("/flows/{id}/run"), &Value::Null);
    content
}

fn delivery(site: &Site) {
    let partner = site.mirror().bucket.target(&format!("{}-partner", site.key));
    let partner = site.owner.call("POST", "/targets", &partner)["id"].take();
    let content = run_flow(site, &json!({"path": "/", "target": partner}), &json!([]));
    poll(|| site.object("-partner/order").as_ref() == Some(&content));
}

fn steps(site: &Site) {
    let key = json!({"name": "own", "generate": "curve25519"});
    let key = site.owner.call("POST", "/keys", &key)["id"].take();
    let steps = json!([{"kind": "encrypt", "keys": [key]}, {"kind": "decrypt", "keys": [key]}]);
    let content = run_flow(site, &json!({"path": in_tree("/out")}), &steps);
    poll(|| site.get(&in_tree("/out/order")).is_some());
    assert_content(site, "/out/order", &content);
}

fn partial_writes(site: &Site) {
    let (mut ftp, mut sftp) = (ftp(site), sftp(site));
    let content = create(site, "/restarted", LARGE_BYTES);
    ftp.expect("REST 300000", 350);
    ftp.upload("STOR /restarted", OTHER);
    assert_content(site, "/restarted", &[&content[..300_000], OTHER].concat());

    for (path, offset) in [("/patched", 300_000), ("/resumed", LARGE_BYTES)] {
        let content = create(site, path, LARGE_BYTES);
        let file = sftp.open(path, sftp::READ | sftp::WRITE);
        assert_eq!(sftp.write(&file, offset as u64, OTHER), sftp::OK);
        assert_eq!(sftp.read(&file, 10, 10).unwrap(), content[10..20]);
        assert_eq!(sftp.close(&file), sftp::OK);
        let rest = content.get(offset + OTHER.len()..).unwrap_or_default();
        assert_content(site, path, &[&content[..offset], OTHER, rest].concat());
    }
}

/// Each client opens the file before the other one has appended its line.
fn concurrent_appends(site: &Site) {
    let content = create(site, "/log", LARGE_BYTES);
    let (mut ftp, mut slow) = (ftp(site), sftp(site));
    let mut data = ftp.begin("APPE /log");
    let append = |sftp: &mut Sftp, line: &[u8]| {
        let file = sftp.open("/log", sftp::WRITE | sftp::APPEND);
        assert_eq!(sftp.write(&file, LARGE_BYTES as u64, line), sftp::OK);
        file
    };
    let mut quick = sftp(site);
    let (first, second) = (append(&mut quick, b"1"), append(&mut slow, b"2"));
    assert_eq!(quick.close(&first), sftp::OK);
    // The bucket receives the file only after the other appends.
    assert!(site.get(&in_tree("/log")).unwrap().0 == [&content[..], b"1"].concat());
    assert_eq!(slow.close(&second), sftp::OK);
    data.write_all(b"3").unwrap();
    drop(data);
    ftp.expect_reply(226);
    assert_content(site, "/log", &[&content[..], b"123"].concat());
}

fn eviction_during_an_append(site: &Site) {
    let mut ftp = ftp(site);
    let mut data = ftp.begin("APPE /log");
    let content = create(site, "/log", 100);
    data.write_all(OTHER).unwrap();
    drop(data);
    ftp.expect_reply(226);
    assert_content(site, "/log", &[&content[..], OTHER].concat());
}
