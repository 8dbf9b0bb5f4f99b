//! A node that has lost its disk gets its files back from a mirror.

use std::path::Path;
use std::process::Command;

use filegrid_common::authority_directory::AuthorityDirectory;
use filegrid_common::rpc::Identity;
use filegrid_harness::certificates::{files as certificates, member};
use filegrid_harness::process::assert_success;
use filegrid_harness::scripts::{examples, run_on};
use filegrid_harness::signal::{self, Signal};
use filegrid_harness::{Server, built_programs, poll, poll_eq, random_bytes, until};
use serde_json::{Value, json};

use crate::targets::backup_guide::{GUIDE, scripts_of};
use crate::targets::servers::TargetServer;

/// Script that mirrors the whole tree to a target of the operator.
const MIRROR: &str = r#"OPERATOR_TOKEN=TOKEN
TARGET=$(curl -fsS http://127.0.0.1:8081/admin/targets -H "Authorization: Bearer $OPERATOR_TOKEN" --json \
  '{"name":"backup","kind":"s3","endpoint":"https://s3.example.com","bucket":"files",
    "accessKeyId":"ID","secretAccessKey":"SECRET"}' | sed 's/.*"id":"\([^"]*\)".*/\1/')
TOKEN=$(curl -fsS http://127.0.0.1:8080/apiaccess/auth \
  -d "AssociationKey=ASSOCIATION_KEY" -d "AccessKey=ACCESS_KEY" -d "SecretKey=SECRET_KEY" |
  sed 's/.*"token":"\([^"]*\)".*/\1/')
curl -fsS http://127.0.0.1:8080/mirrors -H "Authorization: Bearer $TOKEN" --json \
  '{"path":"/","exclude":[],"target":"'$TARGET'"}'"#;
/// Messages of a node that has lost its files.
const LOSS_MESSAGES: [&str; 6] = [
    "another start has had this number",
    "this node has lost the files of an association",
    "this node had lost all files",
    "knows files or directories that this node has lost",
    "no mirror has some lost files",
    "metadata cluster unreachable",
];

/// Returns a script that creates a mirror, and the guide's scripts that keep the key and restore.
pub(crate) fn scripts() -> Vec<String> {
    let [variables, _, keep_key, _] = scripts_of(GUIDE, "Protect the installation");
    let [restore] = scripts_of(GUIDE, "Restore from the bucket");
    vec![MIRROR.to_owned(), keep_key, format!("{variables}\n{restore}")]
}

/// Runs a script of the guide beside `DATA`, with the addresses and keys of these servers.
pub(crate) fn run(node: &Server, s3: &TargetServer, script: &str) {
    let [association, access_key, secret_key] = node.keys() else {
        panic!("the node has no keys")
    };
    let mut script = script.to_owned();
    for (old, new) in [
        ("127.0.0.1:8080", format!("127.0.0.1:{}", node.port)),
        ("127.0.0.1:8081", format!("127.0.0.1:{}", node.port_of("admin"))),
        ("https://s3.example.com", s3.url()),
        (
            "OPERATOR_TOKEN=TOKEN",
            format!("OPERATOR_TOKEN={}", node.operator_token()),
        ),
        ("=ASSOCIATION_KEY", format!("={association}")),
        ("=ACCESS_KEY", format!("={access_key}")),
        ("=SECRET_KEY", format!("={secret_key}")),
        ("filegrid-data", "data".to_owned()),
        (
            "filegrid restore",
            format!("{} restore", env!("CARGO_BIN_EXE_filegrid")),
        ),
    ] {
        script = script.replace(old, &new);
    }
    let mut bash = Command::new("bash");
    bash.args(["-euo", "pipefail", "-c", &script])
        .env("NO_PROXY", "127.0.0.1");
    let output = bash.current_dir(node.data().parent().unwrap()).output().unwrap();
    assert_success(&output);
}

/// Uploads small, large and empty files, and returns them.
fn upload(node: &Server) -> Vec<(&'static str, Vec<u8>)> {
    let files = vec![
        ("/a.txt", b"small".to_vec()),
        ("/in/empty", Vec::new()),
        ("/in/2026/large.bin", random_bytes(3 << 20, 1)),
        ("/in/2026/medium.bin", random_bytes(100_000, 2)),
    ];
    for (path, bytes) in &files {
        node.put(path, bytes);
    }
    node.call("/api/mkdir", json!({"Params": "/out/empty"}));
    files
}

/// Waits until the only mirror of the first association has all files.
fn wait_until_mirrored(node: &Server) {
    poll(|| {
        let mirrors = node.request(&node.token, "GET", "/mirrors", &[], b"").json();
        mirrors["items"][0]["status"]["isCurrent"] == true
    });
}

/// Deletes `DATA` of a node that is killed.
pub(crate) fn lose_disk(node: &mut Server) {
    signal::send(node.pid(), Signal::KILL);
    node.wait_for_end();
    std::fs::remove_dir_all(node.data()).unwrap();
    for message in LOSS_MESSAGES {
        node.allow_log(message);
    }
}

/// Waits until clients can read all files, and until the node no longer needs the mirror for that.
fn wait_until_recovered(node: &Server, files: &[(&str, Vec<u8>)]) {
    for (path, bytes) in files {
        let found = until(200, || node.get(path));
        assert!(found.body == *bytes, "{path} has another content");
    }
    poll(|| {
        node.log()
            .contains("the content of all recovered files is on this node again")
    });
}

#[test]
#[ignore = "needs curl, python3, openssl"]
fn flows_do_not_repeat_their_jobs_after_the_loss_of_a_disk() {
    let (s3, scripts) = (TargetServer::s3(), scripts());
    let [prepare @ .., restore] = scripts.as_slice() else {
        panic!("the guide has no scripts")
    };
    let mut node = Server::start();
    let settings =
        json!({"from": {"path": "/in"}, "to": {"path": "/out"}, "after": "keep", "ifExists": "rename"});
    let flow = node.ask(&node.token, "POST", "/flows", &settings).json()["id"].take();
    node.put("/in/pay.xml", b"1");
    until(200, || node.get("/out/pay.xml"));
    run(&node, &s3, &prepare.join("\n"));
    node.wait_until_saved();
    wait_until_mirrored(&node);

    lose_disk(&mut node);
    run(&node, &s3, restore);
    node.start_again();
    let target = format!("/flows/{}", flow.as_str().unwrap());
    let read = || node.ask(&node.token, "GET", &target, &Value::Null).json();
    poll_eq!(read()["enabled"], false);
    assert!(read().to_string().contains("lost its data"), "{}", read());
    wait_until_recovered(
        &node,
        &[("/in/pay.xml", b"1".to_vec()), ("/out/pay.xml", b"1".to_vec())],
    );
    node.ask(&node.token, "POST", &format!("{target}/run"), &Value::Null)
        .is_problem(409);
    assert_eq!(
        node.tree()
            .iter()
            .filter(|path| path.starts_with("/out/"))
            .count(),
        1
    );
}

#[test]
#[ignore = "needs curl, python3, openssl"]
fn backups_are_restored_after_the_secrets_key_was_replaced() {
    let (s3, scripts) = (TargetServer::durable_s3(), scripts());
    let [prepare @ .., restore] = scripts.as_slice() else {
        panic!("the guide has no scripts")
    };
    let mut node = Server::start();
    let files = upload(&node);
    run(&node, &s3, &prepare.join("\n"));
    node.wait_until_saved();
    let (key, copy) = (
        node.data().join("secrets.key"),
        node.data().with_file_name("filegrid-secrets.key"),
    );
    let old = std::fs::read_to_string(&key).unwrap();
    let control = format!(
        "FILEGRIDCTL_ADMIN=127.0.0.1:{} FILEGRIDCTL_OPERATOR_TOKEN={} {}/filegridctl ",
        node.port_of("admin"),
        node.operator_token(),
        built_programs::directory().display()
    );
    let replaced = [
        ("/var/lib/filegrid/secrets.key", key.display().to_string()),
        ("filegridctl ", control),
    ];
    run_on(&node, &examples("../operations/secrets-key.md"), &replaced);
    let new = std::fs::read_to_string(&key).unwrap();
    assert!(new.lines().count() == 1 && new != old);
    // The mirror needs the credentials of its target, and a start writes a backup.
    node.stop_in_order();
    node.start_again();
    node.wait_until_saved();
    node.put("/late.txt", b"late");
    wait_until_mirrored(&node);

    // The newest backup has the new key, wherever the file has it.
    for keys in [new.clone(), format!("{old}{new}")] {
        lose_disk(&mut node);
        std::fs::write(&copy, keys).unwrap();
        run(&node, &s3, restore);
        node.start_again();
        wait_until_recovered(&node, &files);
        assert_eq!(until(200, || node.get("/late.txt")).text(), "late");
    }
    node.allow_log("storage target");
    node.allow_log("mirror");
}

#[test]
#[ignore = "needs curl, python3, python:moto.server"]
fn a_single_node_survives_the_loss_of_its_disk() {
    let mut s3 = TargetServer::s3();
    let scripts = scripts();
    let [prepare @ .., restore] = scripts.as_slice() else {
        panic!("the guide has no scripts")
    };
    let mut node = Server::start();
    let mut files = upload(&node);
    node.add_account("anna", "a long password", "/in", "RW");
    let host_key = std::fs::read(node.data().join("ssh/ed25519")).unwrap();
    run(&node, &s3, &prepare.join("\n"));
    node.wait_until_saved();
    node.put("/in/late.txt", b"late");
    node.put("/a.txt", b"replaced");
    node.call(
        "/api/move",
        json!({"Movelist": [{"from": "/in/2026", "to": "/in/2027"}]}),
    );
    files[0].1 = b"replaced".to_vec();
    files[2].0 = "/in/2027/large.bin";
    files[3].0 = "/in/2027/medium.bin";
    files.push(("/in/late.txt", b"late".to_vec()));
    wait_until_mirrored(&node);
    // Otherwise the files that anna can reach would be conflicts.
    node.wait_until_saved();

    lose_disk(&mut node);
    run(&node, &s3, restore);
    // The first API user logs in.
    node.start_again();
    let login = json!({"username": "anna", "password": "a long password"});
    assert_eq!(node.json("", "/apiaccess/login", &login).status, 200);
    assert_eq!(std::fs::read(node.data().join("ssh/ed25519")).unwrap(), host_key);
    assert!(node.tree().contains(&"/out/empty".to_owned()));
    wait_until_recovered(&node, &files);
    s3.kill();
    for (path, bytes) in &files {
        assert!(node.get(path).body == *bytes, "{path} is not on the disk");
    }
    node.allow_log("storage target");
    node.allow_log("mirror");
}

/// Runs a test with a node whose member is separate, and a directory for storage targets.
pub(crate) fn with_node_of_cluster(test: impl FnOnce(Server, &Path)) {
    let directory = tempfile::tempdir().unwrap();
    let authority = AuthorityDirectory::create(&directory.path().join("made")).unwrap();
    let (runtime, serving, address) = member(&authority, &directory.path().join("member"));
    let own = authority.certify(&Identity::node("00000000000000ab")).unwrap();
    let [root, certificate, key] = certificates(&own);
    let secrets_key = directory.path().join("made/secrets.key");
    let node = Server::start_with(&[
        ("metadata_members", &address),
        ("metadata_tls_authority", &root),
        ("metadata_tls_certificate", &certificate),
        ("metadata_tls_key", &key),
        ("secrets_key", secrets_key.to_str().unwrap()),
        ("relay", "127.0.0.1:0"),
        ("target_directories", directory.path().to_str().unwrap()),
    ]);
    test(node, directory.path());
    runtime.block_on(serving.stop());
}

#[test]
#[ignore = "slow"]
fn a_node_of_a_cluster_gets_lost_files_from_a_mirror() {
    with_node_of_cluster(recover_from_directory);
}

fn recover_from_directory(mut node: Server, directory: &Path) {
    let bucket = directory.join("bucket");
    std::fs::create_dir(&bucket).unwrap();
    let files = upload(&node);
    let target = json!({"name": "backup", "kind": "directory", "path": bucket});
    let target = node.ask_admin(node.operator_token(), "POST", "/admin/targets", &target);
    assert_eq!(target.status, 201, "{}", target.text());
    let mirror = json!({"path": "/", "exclude": [], "target": target.json()["id"]});
    let mirror = node.json(&node.token, "/mirrors", &mirror);
    assert_eq!(mirror.status, 201, "{}", mirror.text());
    wait_until_mirrored(&node);
    let events = node
        .request(&node.token, "GET", "/events?cursor=now", &[], b"")
        .json();
    let cursor = events["cursor"].as_str().unwrap().to_owned();
    // Nothing brings this file back.
    let objects = bucket.join(node.association());
    std::fs::remove_file(objects.join("in/2026/medium.bin")).unwrap();

    lose_disk(&mut node);
    node.start_again();
    // A client uploads before the old files are back. If its name still seems free, the mirror keeps the old object.
    node.allow_log("a mirror leaves objects as they are");
    node.put("/a.txt", b"newer");
    node.put("/in/new.txt", b"new");
    let kept = [
        ("/a.txt", b"newer".to_vec()),
        ("/in/new.txt", b"new".to_vec()),
        files[1].clone(),
        files[2].clone(),
    ];
    wait_until_recovered(&node, &kept);
    assert_eq!(node.get("/in/2026/medium.bin").status, 404);
    // The comparison at the start finds this file only if it follows the restoration of the directories. The next one
    // is 10 minutes later.
    poll(|| {
        let lost = node.ask_admin(node.operator_token(), "GET", "/admin/lost", &Value::Null);
        let items = &lost.json()["items"];
        items[0]["path"] == "/in/2026/medium.bin" && items[1].is_null()
    });
    // Clients that follow events learn that they have missed some.
    let missed = node.request(&node.token, "GET", &format!("/events?cursor={cursor}"), &[], b"");
    assert_eq!(missed.status, 410, "{}", missed.text());
}
