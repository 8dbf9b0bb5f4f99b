//! Runs the commands of `back-up-and-restore.md`.

use std::path::Path;
use std::process::Command;

use filegrid_harness::process::{Running, assert_success, run, spawn};
use filegrid_harness::{Server, built_programs, poll, random_bytes};
use serde_json::{Value, json};

use crate::targets::recovery::lose_disk;
use crate::targets::servers::TargetServer;

pub(crate) const GUIDE: &str = include_str!("../../docs/guides/back-up-and-restore.md");

/// Returns the scripts between a heading of a page and the next heading.
#[track_caller]
pub(crate) fn scripts_of<const COUNT: usize>(page: &str, heading: &str) -> [String; COUNT] {
    let (_, rest) = page.split_once(&format!("# {heading}\n")).unwrap();
    let blocks = rest.split("\n#").next().unwrap().split("```sh\n").skip(1);
    let scripts = blocks.map(|block| block.split_once("```").unwrap().0.trim().to_owned());
    scripts.collect::<Vec<_>>().try_into().unwrap()
}

/// Returns a shell that finds the built programs, and starts small nodes.
pub(crate) fn bash(directory: &Path, script: &str) -> Command {
    let (programs, path) = (built_programs::directory(), std::env::var("PATH").unwrap());
    let mut bash = Command::new("bash");
    bash.args(["-euo", "pipefail", "-c", script])
        .current_dir(directory);
    bash.env("PATH", format!("{}:{path}", programs.display())).envs([
        ("NO_PROXY", "127.0.0.1"),
        ("FILEGRID_SHARDS", "2"),
        ("FILEGRID_LOG_SEGMENT_MIB", "8"),
        ("FILEGRID_LOW_WATER_MIB", "1"),
        ("FILEGRID_LOG", "error"),
    ]);
    bash
}

/// Returns the shell of a node's operator, beside `DATA` and with the guide's variables for the bucket.
pub(crate) fn operator(node: &Server, s3: &TargetServer, script: &str) -> Command {
    let [variables, ..] = scripts_of::<4>(GUIDE, "Protect the installation");
    let script = format!("{variables}\n{script}")
        .replace("https://s3.example.com", &s3.url())
        .replace("filegrid-data", "data");
    let mut bash = bash(node.data().parent().unwrap(), &script);
    bash.env(
        "FILEGRIDCTL_ADMIN",
        format!("127.0.0.1:{}", node.port_of("admin")),
    )
    .env("FILEGRIDCTL_OPERATOR_TOKEN", node.operator_token());
    bash
}

/// Protects a node, copies its key, and waits until the bucket has everything.
pub(crate) fn protect(node: &Server, s3: &TargetServer) {
    let [_, name_bucket, keep_key, show] = scripts_of(GUIDE, "Protect the installation");
    assert_success(&run(&mut operator(
        node,
        s3,
        &format!("{name_bucket}\n{keep_key}"),
    )));
    poll(|| {
        let status = node
            .ask_admin(node.operator_token(), "GET", "/admin/backups", &Value::Null)
            .json();
        status["isProtected"] == true && status["isCurrent"] == true && !status["lastBackupAt"].is_null()
    });
    assert_success(&run(&mut operator(node, s3, &show)));
}

/// Runs `start`, which serves the directory `copy`, and downloads one file and then all files.
fn download_from_copy(directory: &Path, start: &mut Command) {
    let [_, log_in, single, remove] = scripts_of(GUIDE, "Restore single files");
    let [all] = scripts_of(GUIDE, "Export all files");
    let (mut passive, ports) = (Running(spawn(start)), directory.join("copy/ports.json"));
    poll(|| ports.exists() || passive.0.try_wait().unwrap().is_some());
    let ports: Value = serde_json::from_slice(&std::fs::read(ports).unwrap()).unwrap();
    let script = [log_in, all, single]
        .join("\n")
        .replace(":8180", &format!(":{}", ports["http"]));
    assert_success(&run(&mut bash(directory, &script)));
    drop(passive);
    assert_success(&run(&mut bash(directory, &remove)));
}

/// Lets the passive node of a script choose its port, and replace its shell.
fn with_free_port(script: &str) -> String {
    script
        .replace("filegrid --passive", "exec filegrid --passive")
        .replace(":8180", ":0")
}

/// Exports the files of a stopped node into a directory.
pub(crate) fn export(data: &Path, directory: &Path) {
    let [start, ..] = scripts_of::<4>(GUIDE, "Restore single files");
    let start = with_free_port(&start).replace("/backup/filegrid-2026-12-24", data.to_str().unwrap());
    std::fs::remove_file(data.join("ports.json")).unwrap();
    download_from_copy(directory, &mut bash(directory, &start));
}

fn samples() -> [(&'static str, Vec<u8>); 3] {
    [
        ("in/report.pdf", b"report".to_vec()),
        ("in/2026/large.bin", random_bytes(1 << 20, 1)),
        (".empty", Vec::new()),
    ]
}

/// Uploads the files that [`assert_exported`] expects.
pub(crate) fn upload_samples(node: &Server) {
    for (path, bytes) in samples() {
        node.put(&format!("/{path}"), &bytes);
    }
    node.call("/api/mkdir", json!({"Params": "/unused"}));
}

pub(crate) fn assert_exported(directory: &Path) {
    for (path, bytes) in samples() {
        assert!(
            std::fs::read(directory.join("export").join(path)).unwrap() == bytes,
            "{path}"
        );
    }
    assert!(directory.join("export/unused").is_dir());
    assert_eq!(
        std::fs::read(directory.join("found/report.pdf")).unwrap(),
        b"report"
    );
}

#[test]
fn the_files_of_a_stopped_node_are_exported() {
    let mut node = Server::start();
    upload_samples(&node);
    node.stop_in_order();
    let directory = node.data().parent().unwrap();
    export(node.data(), directory);
    assert_exported(directory);
}

#[test]
#[ignore = "slow"]
fn a_protected_node_is_checked_rehearsed_and_restored() {
    let s3 = TargetServer::durable_s3();
    let mut node = Server::start();
    upload_samples(&node);
    protect(&node, &s3);
    let [check, rehearse] = scripts_of(GUIDE, "Check and rehearse");
    assert_success(&run(&mut operator(&node, &s3, &check)));
    let directory = node.data().parent().unwrap();
    download_from_copy(directory, &mut operator(&node, &s3, &with_free_port(&rehearse)));
    assert_exported(directory);

    let [export] = scripts_of(GUIDE, "Get files from the bucket");
    let export = export.replace("yesterday 18:00", "now").replace("found", "past");
    assert_success(&run(&mut operator(&node, &s3, &export)));
    assert_eq!(
        std::fs::read(directory.join("past/in/report.pdf")).unwrap(),
        b"report"
    );

    lose_disk(&mut node);
    let [restore] = scripts_of(GUIDE, "Restore from the bucket");
    assert_success(&run(&mut operator(&node, &s3, &restore)));
    node.start_again();
    for (path, bytes) in samples() {
        assert!(node.get(&format!("/{path}")).body == bytes, "{path}");
    }
}
