//! Files of real clients survive the loss of the disk in Garage and in MinIO, as the guide says.
//!
//! To test a release build:
//!
//! `FILEGRID=$PWD/target/release/filegrid cargo test --workspace --test single_node real_stores -- --ignored`

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Server, directory, poll, program, random_bytes, until};
use serde_json::{Value, json};

use crate::targets::messages::create;
use crate::targets::mirrors::{get, node, wait_until_current};
use crate::targets::recovery::{self, lose_disk, scripts};
use crate::targets::servers::TargetServer;

const ACCOUNT: &str = "anna";
const PASSWORD: &str = "a-long-password";
const TEXT: &[u8] = include_bytes!("../../Cargo.lock");
const PICTURE: &[u8] = include_bytes!("../../docs/pictures/web-client.png");

#[derive(Debug, Clone, Copy)]
enum Protocol {
    Rest,
    Ftp,
    Sftp,
}

const PROTOCOLS: [Protocol; 3] = [Protocol::Rest, Protocol::Ftp, Protocol::Sftp];

/// Node with the files that it has acknowledged.
struct Site {
    node: Server,
    /// Directory of the clients.
    local: PathBuf,
    files: BTreeMap<String, Vec<u8>>,
}

impl Site {
    fn start() -> Self {
        let node = node();
        let local = directory(&node, "clients");
        let mut keygen = Command::new("ssh-keygen");
        keygen.args(["-q", "-t", "ed25519", "-N", "", "-f", "key"]);
        assert_success(&run(keygen.current_dir(&local)));
        let key = std::fs::read_to_string(local.join("key.pub")).unwrap();
        let account = json!({
            "Username": ACCOUNT, "Password": PASSWORD, "RsaKey": key.trim(), "Chroot": "/", "AccessRights": "RW",
        });
        node.call("/ftpaccounts/create", account);
        let files = BTreeMap::new();
        Self { node, local, files }
    }

    /// Runs curl, which fails for an error of the server.
    fn curl(&self, arguments: &[&str]) {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--noproxy", "*"]).args(arguments);
        assert_success(&run(curl.current_dir(&self.local)));
    }

    /// Runs commands with the SFTP client of OpenSSH.
    fn sftp(&self, commands: &str) {
        std::fs::write(self.local.join("batch"), commands).unwrap();
        let mut sftp = Command::new("sftp");
        sftp.args([
            "-F",
            "/dev/null",
            "-b",
            "batch",
            "-i",
            "key",
            "-o",
            "IdentitiesOnly=yes",
        ])
        .args([
            "-o",
            "UserKnownHostsFile=/dev/null",
            "-o",
            "StrictHostKeyChecking=no",
        ])
        .args([
            "-P",
            &self.node.port_of("sftp").to_string(),
            &format!("{ACCOUNT}@127.0.0.1"),
        ]);
        assert_success(&run(sftp.current_dir(&self.local)));
    }

    fn ftp_url(&self, path: &str) -> String {
        format!(
            "ftp://{ACCOUNT}:{PASSWORD}@127.0.0.1:{}{path}",
            self.node.port_of("ftp")
        )
    }

    fn upload(&mut self, protocol: Protocol, path: &str, bytes: &[u8]) {
        std::fs::write(self.local.join("upload"), bytes).unwrap();
        let (parent, name) = path.rsplit_once('/').unwrap();
        match protocol {
            Protocol::Rest => self.curl(&[
                "--oauth2-bearer",
                &self.node.token,
                "--form-string",
                &format!("meta={}", json!({"files": [{"field": "f", "path": parent}]})),
                "-F",
                &format!("f=@upload;filename={name}"),
                &format!("http://127.0.0.1:{}/api/upload", self.node.port),
            ]),
            Protocol::Ftp => self.curl(&["--ftp-create-dirs", "-T", "upload", &self.ftp_url(path)]),
            Protocol::Sftp => self.sftp(&format!("-mkdir {parent}\nput upload {path}\n")),
        }
        self.files.insert(path.to_owned(), bytes.to_vec());
    }

    fn set_root(&self, root: &str) {
        let change = json!({"Id": 1, "Chroot": root});
        let changed = self.node.ask(&self.node.token, "PATCH", "/ftpaccounts", &change);
        assert_eq!(changed.status, 200, "{}", changed.text());
    }

    /// Moves a file or a directory.
    fn rename(&mut self, from: &str, to: &str) {
        self.node
            .call("/api/move", json!({"Movelist": [{"from": from, "to": to}]}));
        let files = std::mem::take(&mut self.files).into_iter();
        let moved = |path: String| {
            path.strip_prefix(from)
                .map_or(path.clone(), |rest| format!("{to}{rest}"))
        };
        self.files = files.map(|(path, bytes)| (moved(path), bytes)).collect();
    }

    /// Sends a request that creates something, and returns its path in the API.
    fn create(&self, path: &str, fields: &Value) -> String {
        let created = self.node.json(&self.node.token, path, fields);
        assert_eq!(created.status, 201, "{}", created.text());
        let list = path
            .strip_suffix("/run")
            .map_or(path.to_owned(), |rule| format!("{rule}/runs"));
        format!("{list}/{}", created.json()["id"].as_str().unwrap())
    }

    /// Runs the rule for `/cold`, which must archive this number of files.
    fn archive(&self, rule: &str, count: usize) {
        poll(|| {
            let tree = self.node.call("/api/list/tree", json!({"Params": "/cold"}));
            let entries = tree.as_array().unwrap().iter();
            let paths = entries.filter(|entry| entry["checksum"] != "");
            paths.count()
                == self
                    .files
                    .keys()
                    .filter(|path| path.starts_with("/cold/"))
                    .count()
        });
        let run = self.create(&format!("{rule}/run"), &json!({}));
        poll(|| !get(&self.node, &run)["endedAt"].is_null());
        let run = get(&self.node, &run);
        assert_eq!(
            (&run["files"], &run["failed"]),
            (&json!(count), &json!(0)),
            "{run}"
        );
    }

    /// Lets the only mirror compare all objects, and waits until it is current.
    fn verify_mirror(&self) {
        let id = get(&self.node, "/mirrors")["items"][0]["id"].clone();
        let mirror = format!("/mirrors/{}", id.as_str().unwrap());
        wait_until_current(&self.node, &mirror);
        let verified_at = || get(&self.node, &mirror)["status"]["verifiedAt"].clone();
        let earlier = verified_at();
        let begun = self
            .node
            .request(&self.node.token, "POST", &format!("{mirror}/verify"), &[], b"");
        assert_eq!(begun.status, 204, "{}", begun.text());
        poll(|| verified_at() != earlier);
        wait_until_current(&self.node, &mirror);
    }

    /// Waits until each file is listed again. The first download must have its bytes.
    fn wait_for_files(&self) {
        for (path, bytes) in &self.files {
            // The output of a failed test names the file.
            println!("waiting for {path}");
            assert!(
                until(200, || self.node.get(path)).body == *bytes,
                "{path} has another content"
            );
        }
    }

    /// Downloads each file by all protocols.
    fn assert_all_bytes(&self) {
        for (path, bytes) in &self.files {
            assert!(self.node.get(path).body == *bytes, "{path} by REST");
            self.curl(&["-o", "by-ftp", &self.ftp_url(path)]);
            self.sftp(&format!("get {path} by-sftp\n"));
            for name in ["by-ftp", "by-sftp"] {
                assert!(
                    std::fs::read(self.local.join(name)).unwrap() == *bytes,
                    "{path} {name}"
                );
            }
        }
    }
}

/// Runs commands of the guide with the credentials of a store.
fn follow_guide(node: &Server, store: &TargetServer, script: &str) {
    let [id, secret] = ["accessKeyId", "secretAccessKey"].map(|name| store.target[name].as_str().unwrap());
    let script = script
        .replace(":\"ID\"", &format!(":\"{id}\""))
        .replace(":\"SECRET\"", &format!(":\"{secret}\""))
        .replace("_ID=ID", &format!("_ID={id}"))
        .replace("ACCESS_KEY=SECRET", &format!("ACCESS_KEY={secret}"))
        .replace("filegrid restore", &format!("'{}' restore", program().display()));
    recovery::run(node, store, &script);
}

fn check_lost_disk(store: TargetServer) {
    let scripts = scripts();
    let (restore, prepare) = scripts.split_last().unwrap();
    let mut site = Site::start();
    for (seed, protocol) in (1..).zip(PROTOCOLS) {
        site.upload(protocol, &format!("/{protocol:?}/Cargo.lock"), TEXT);
        site.upload(protocol, &format!("/{protocol:?}/empty"), b"");
        site.upload(
            protocol,
            &format!("/{protocol:?}/large.bin"),
            &random_bytes(9 << 20, seed),
        );
        site.upload(protocol, &format!("/cold/{protocol:?}.png"), PICTURE);
    }
    site.upload(Protocol::Ftp, "/cold/large.bin", &random_bytes(17 << 20, 4));
    // The archive has a target of its own, inside the directory of the bucket that the mirror gets.
    let prefix = json!({"prefix": format!("{}/archive", site.node.association())});
    let target = create(&site.node, &store.target, &prefix);
    let rule = json!({"path": "/cold", "action": "archive", "olderThanDays": 0, "target": target});
    let rule = site.create("/retention", &rule);
    site.archive(&rule, 4);
    follow_guide(&site.node, &store, &prepare.join("\n"));
    // Later files that an account can reach would become conflicts.
    site.set_root("/elsewhere");
    site.node.wait_until_saved();

    // Only the bucket knows these changes.
    for protocol in PROTOCOLS {
        site.upload(Protocol::Rest, &format!("/late/{protocol:?}.png"), PICTURE);
    }
    site.upload(Protocol::Rest, "/Rest/Cargo.lock", b"replaced");
    site.upload(Protocol::Rest, "/Sftp/empty", b"filled");
    site.rename("/Ftp", "/moved");
    site.rename("/cold/Ftp.png", "/late/archived-and-moved.png");
    site.upload(Protocol::Rest, "/cold/late.lock", TEXT);
    site.archive(&rule, 1);
    site.upload(Protocol::Rest, "/cold/Sftp.png", b"archived and replaced");
    site.verify_mirror();

    lose_disk(&mut site.node);
    follow_guide(&site.node, &store, restore);
    site.node.start_again();
    // Until the search has ended, a replaced file has the content of the last round.
    site.node.wait_for_log("this node had lost all files");
    site.wait_for_files();
    poll(|| {
        site.node
            .log()
            .contains("the content of all recovered files is on this node again")
    });
    site.verify_mirror();
    site.set_root("/");
    site.assert_all_bytes();
}

#[test]
#[ignore = "needs garage, curl, sftp, ssh-keygen"]
fn garage_returns_every_byte_after_the_loss_of_the_disk() {
    check_lost_disk(TargetServer::garage());
}

#[test]
#[ignore = "needs minio, curl, sftp, ssh-keygen"]
fn minio_returns_every_byte_after_the_loss_of_the_disk() {
    check_lost_disk(TargetServer::minio());
}
