//! Space that clients show to their users.

use std::path::Path;
use std::process::{Command, Stdio};

use filegrid_harness::ftp::Ftp;
use filegrid_harness::limits::set_limits;
use filegrid_harness::process::{Mounted, assert_success, run};
use filegrid_harness::sftp::{self, Sftp};
use filegrid_harness::{Server, directory, poll};
use filegrid_sftp::field_reader::{FieldReader, put_string};
use serde_json::json;

use crate::limits::quota::{NAME, PASSWORD, server, ssh, upload, url};

const QUOTA: u64 = 100 << 20;
const USED: u64 = 1000 * 4096;
const FREE: u64 = QUOTA - USED;

/// Starts a server whose association has used 1,000 blocks and 1 of 50 files.
fn used_server() -> Server {
    let server = server(&json!({"maxBytes": QUOTA, "maxFiles": 50}));
    let bytes = vec![7; usize::try_from(USED).unwrap()];
    assert_eq!(upload(&server, "f", &bytes).status, 200);
    server
}

#[test]
fn each_protocol_shows_the_quota_as_free_space() {
    let server = used_server();
    sftp::account(&server, "raw", "/", "RW");
    let mut ftp = Ftp::login_as(&server, "raw");
    assert_eq!(ftp.expect("AVBL", 213).trim_end(), format!("213 {FREE}"));
    let quota = ftp.expect("SITE QUOTA", 200);
    assert!(quota.contains("Bytes: 3.9 MiB used, 96.0 MiB free"), "{quota}");
    assert!(
        quota.contains("Files and directories: 1 used, 49 free"),
        "{quota}"
    );
    let mut sftp = Sftp::start_as(&server, "raw");
    let (kind, reply) = sftp.ask(200, |out| {
        put_string(out, b"statvfs@openssh.com");
        put_string(out, b"/");
    });
    let mut fields = FieldReader::new(&reply);
    let numbers: Vec<_> = (0..8).map(|_| fields.u64().unwrap()).collect();
    assert_eq!(kind, 201);
    let (blocks, free) = (QUOTA / 4096, FREE / 4096);
    assert_eq!(numbers, [4096, 4096, blocks, free, free, 50, 49, 49]);
    let properties =
        "<propfind xmlns='DAV:'><prop><quota-available-bytes/><quota-used-bytes/></prop></propfind>";
    let find = |body: &str| {
        let found = server.request(
            &server.token,
            "PROPFIND",
            "/dav/",
            &[("Depth", "0")],
            body.as_bytes(),
        );
        assert_eq!(found.status, 207, "{}", found.text());
        found.text()
    };
    let found = find(properties);
    let available = format!("<D:quota-available-bytes>{FREE}</D:quota-available-bytes>");
    let used = format!("<D:quota-used-bytes>{USED}</D:quota-used-bytes>");
    assert!(found.contains(&available) && found.contains(&used), "{found}");
    assert!(!find("").contains("quota"));
    // The metrics add up all associations.
    let series = format!("filegrid_stored_bytes {USED}");
    poll(|| server.probe("/metrics").text().contains(&series));
    // Without a quota, clients see the disk.
    set_limits(&server, None, &json!({"maxBytes": null, "maxFiles": null}));
    assert_ne!(ftp.expect("AVBL", 213).trim_end(), format!("213 {FREE}"));
    assert!(ftp.expect("SITE QUOTA", 200).contains("no quota"));
}

/// Returns size and free bytes of a filesystem as `df` shows them.
fn df(at: &Path) -> Vec<u64> {
    let mut command = Command::new("df");
    command.args(["-B1", "--output=size,avail"]).arg(at);
    let text = assert_success(&command.output().unwrap());
    let numbers = text.lines().last().unwrap().split_whitespace();
    numbers.map(|number| number.parse().unwrap()).collect()
}

#[test]
#[ignore = "needs root, fuse, sshfs, ssh, mount.davfs"]
fn df_shows_the_quota_of_mounted_directories() {
    let server = used_server();
    let at = directory(&server, "sshfs");
    let mut mount = ssh(&server, "sshfs");
    mount.args(["-p", &server.port_of("sftp").to_string()]);
    mount.arg(format!("{NAME}@127.0.0.1:/")).arg(&at);
    let output = run(&mut mount);
    assert_success(&output);
    let mounted = Mounted(at);
    assert_eq!(df(&mounted.0), [QUOTA, FREE]);
    let at = directory(&server, "davfs2");
    let answers = directory(&server, "ask").join("answers");
    std::fs::write(&answers, format!("{NAME}\n{PASSWORD}\n")).unwrap();
    let mut mount = Command::new("mount.davfs");
    mount.arg(url(&server, "http")).arg(&at);
    mount.stdin(Stdio::from(std::fs::File::open(answers).unwrap()));
    assert_success(&run(&mut mount));
    let mounted = Mounted(at);
    assert_eq!(df(&mounted.0), [QUOTA, FREE]);
}
