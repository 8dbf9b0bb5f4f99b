//! Nodes that lose their disk or start from a backup, and the last copies of their files.

mod lost_disk;
mod needed_objects;
mod older_data;
mod rights;

use std::path::{Path, PathBuf};
use std::process::Command;

use filegrid_harness::process::assert_success;
use filegrid_harness::{Response, Server, poll, until};
use futures::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use serde_json::{Value, json};

use crate::targets::mirrors::{at_target, get, node, wait_until_current};
use crate::targets::recovery::lose_disk;
use crate::targets::retention::{create, entry, run_rule};
use crate::targets::servers::{BUCKET, TargetServer};

/// Warnings of a node whose targets are down, or have other objects than it expects.
const WARNINGS: [&str; 5] = [
    "cannot recover files from a mirror",
    "cannot fetch recovered files",
    "cannot write a cluster backup",
    "cannot list a target",
    "a mirror leaves objects as they are",
];

/// A single node, and a bucket that outlives it.
struct Office {
    node: Server,
    s3: TargetServer,
}

impl Office {
    fn start() -> Self {
        let mut node = node();
        node.begin_at_version_0_5();
        for warning in WARNINGS {
            node.allow_log(warning);
        }
        let s3 = TargetServer::durable_s3();
        Self { node, s3 }
    }

    /// Creates a target with a prefix in the bucket, and returns its ID.
    fn target(&self, prefix: &str) -> String {
        let mut target = self.s3.target.clone();
        target["prefix"] = prefix.into();
        create(&self.node, "/targets", &target)
    }

    /// Creates a mirror, and returns its path in the API once it has all files.
    fn mirror(&self, target: &str, path: &str, prefix: &str) -> String {
        let mirror = json!({"target": target, "path": path, "prefix": prefix});
        let mirror = format!("/mirrors/{}", create(&self.node, "/mirrors", &mirror));
        wait_until_current(&self.node, &mirror);
        mirror
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> Response {
        let (node, json) = (&self.node, [("Content-Type", "application/json")]);
        node.request(&node.token, method, path, &json, body.to_string().as_bytes())
    }

    fn ask(&self, method: &str, path: &str) -> Response {
        self.node.request(&self.node.token, method, path, &[], b"")
    }

    fn status(&self, mirror: &str) -> Value {
        get(&self.node, mirror)["status"].clone()
    }

    /// Returns the content of an object of the bucket.
    fn object(&self, key: &str) -> Option<String> {
        at_target(&self.s3.target, async |store| {
            let found = store.get(&key.into()).await.ok()?;
            String::from_utf8(found.bytes().await.unwrap().to_vec()).ok()
        })
    }

    /// Creates a share link for uploads to `/in`, and returns its path.
    fn upload_link(&self) -> String {
        self.node.call("/api/mkdir", json!({"Params": "/in"}));
        let link = self.send("POST", "/shares", &json!({"paths": ["/in"], "access": "upload"}));
        let url = link.json()["url"].as_str().unwrap().to_owned();
        url[url.find("/s/").unwrap()..].to_owned()
    }

    /// Uploads the file `scan` by a share link, and returns the status.
    fn visit(&self, link: &str, content: &str) -> u16 {
        let target = format!("{link}/scan");
        self.node
            .request("", "PUT", &target, &[], content.as_bytes())
            .status
    }

    /// Waits until a backup that the node writes from now on is in the bucket.
    fn back_up(&self) {
        let count = || {
            self.node
                .log()
                .matches("wrote an encrypted cluster backup")
                .count()
        };
        // The first one may have begun before.
        for _ in 0..2 {
            let before = count();
            self.node.user("file.list", "/");
            poll(|| count() > before);
        }
    }

    /// Deletes `DATA`, and restores it from the newest backup below a prefix. The node is not started.
    fn lose_and_restore(&mut self, prefix: &str) {
        let key = self.lose();
        self.restore(&key, prefix);
    }

    /// Deletes `DATA`, and returns the path of a copy of its secrets key.
    fn lose(&mut self) -> PathBuf {
        let key = self.node.data().with_extension("key");
        std::fs::copy(self.node.data().join("secrets.key"), &key).unwrap();
        lose_disk(&mut self.node);
        key
    }

    /// Returns the keys of all backups and rounds.
    fn backups(&self) -> Vec<object_store::path::Path> {
        at_target(&self.s3.target, async |store| {
            let objects = store.list(Some(&".filegrid".into()));
            objects
                .map_ok(|object| object.location)
                .try_collect()
                .await
                .unwrap()
        })
    }

    /// Deletes all other backups and rounds, as if the node had been lost before it wrote them.
    fn keep_backups(&self, kept: &[object_store::path::Path]) {
        for key in self.backups().iter().filter(|key| !kept.contains(key)) {
            at_target(&self.s3.target, async |store| store.delete(key).await.unwrap());
        }
    }

    fn restore(&self, key: &Path, prefix: &str) {
        let mut restore = Command::new(env!("CARGO_BIN_EXE_filegrid"));
        restore.arg("restore").arg("--data").arg(self.node.data());
        restore.arg("--secrets-key").arg(key);
        restore.args(["--from", &format!("s3://{BUCKET}/{prefix}")]);
        restore.args(["--set", &format!("endpoint={}", self.s3.url())]);
        restore.envs([("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret")]);
        assert_success(&restore.output().unwrap());
    }
}

/// Uploads a file, archives it, and returns the path of the rule in the API.
fn archive(node: &Server, target: &str, path: &str, content: &str) -> String {
    node.put(path, content.as_bytes());
    poll(|| entry(node, path)["checksum"] != "");
    let (directory, _) = path.rsplit_once('/').unwrap();
    let rule = json!({"path": directory, "action": "archive", "olderThanDays": 0, "target": target});
    let rule = create(node, "/retention", &rule);
    let run = run_rule(node, &rule);
    assert_eq!((&run["files"], &run["failed"]), (&json!(1), &json!(0)), "{run}");
    format!("/retention/{rule}")
}

/// Waits until a file can be read, and checks its content.
#[track_caller]
fn assert_returns(node: &Server, path: &str, content: &str) {
    assert_eq!(until(200, || node.get(path)).text(), content, "{path}");
}

/// Copies `DATA` of a node while it is stopped.
fn copy_data(node: &mut Server) -> PathBuf {
    let copy = node.data().with_extension("copy");
    node.stop_in_order();
    let copied = Command::new("cp").arg("-a").arg(node.data()).arg(&copy).output();
    assert_success(&copied.unwrap());
    node.start_again();
    copy
}

/// Starts a node from a copy of its `DATA`.
fn go_back(node: &mut Server, copy: &Path) {
    node.stop_in_order();
    std::fs::remove_dir_all(node.data()).unwrap();
    std::fs::rename(copy, node.data()).unwrap();
    node.start_again();
}
