//! Other programs read a mirror, and compare it with the files of the node.

use std::process::Command;

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Server, directory, random_bytes};
use serde_json::json;

use crate::targets::mirrors::{create_mirror, node, wait_until_current};
use crate::targets::servers::{BUCKET, TargetServer};

/// Account that can read all files.
const NAME: &str = "reader";
const PASSWORD: &str = "secret";

/// Runs rclone without a configuration.
#[track_caller]
fn rclone(arguments: &[&str]) -> String {
    let mut command = Command::new("rclone");
    // rclone 1.60 cannot use the last one.
    command
        .env("RCLONE_CONFIG", "/dev/null")
        .env("NO_PROXY", "127.0.0.1")
        .env_remove("AWS_CA_BUNDLE");
    assert_success(&run(command.args(arguments)))
}

/// Returns the name by which rclone knows a directory of an S3 server.
fn s3_remote(server: &TargetServer, directory: &str) -> String {
    let url = server.url();
    format!(":s3,provider=Other,endpoint='{url}',access_key_id=id,secret_access_key=secret:{directory}")
}

/// Returns the name by which rclone knows a directory of the node, which it reads by WebDAV.
fn node_remote(node: &Server, directory: &str) -> String {
    let (port, password) = (node.port, rclone(&["obscure", PASSWORD]));
    let password = password.trim();
    format!(":webdav,url='http://127.0.0.1:{port}/dav/',vendor=other,user={NAME},pass={password}:{directory}")
}

/// Lets rclone compare the content of all files in a directory with that of their objects.
#[track_caller]
pub(crate) fn compare(node: &Server, path: &str, server: &TargetServer, directory: &str) {
    node.add_account(NAME, PASSWORD, "/", "RO");
    let (files, objects) = (node_remote(node, path), s3_remote(server, directory));
    rclone(&["check", "--download", "--checkers", "16", &files, &objects]);
}

#[test]
#[ignore = "needs aws, rclone, python3, python:moto.server"]
fn rclone_and_the_aws_cli_find_all_files_in_a_mirror() {
    let server = TargetServer::s3();
    let node = node();
    for (number, path) in [
        "a b+c&d=e.txt",
        "100%.txt",
        "ümlaut ☂.txt",
        "dir/[x]~'z",
        "dir/sub/empty",
    ]
    .into_iter()
    .enumerate()
    {
        node.put(&format!("/in/{path}"), &random_bytes(1000 * (4 - number), 1));
    }
    node.put("/in/dir/large.bin", &random_bytes(20 << 20, 2));
    let mirror = create_mirror(&node, &server.target, json!({"path": "/in", "prefix": "copy"}));
    wait_until_current(&node, &mirror);
    let copy = format!("{BUCKET}/copy");
    compare(&node, "in", &server, &copy);

    let downloaded = directory(&node, "downloaded");
    let downloaded = downloaded.to_str().unwrap();
    let (url, source) = (server.url(), format!("s3://{copy}"));
    let mut aws = Command::new("aws");
    aws.args(["--endpoint-url", &url, "s3", "cp", "--recursive", "--quiet"])
        .args([source.as_str(), downloaded])
        .env("AWS_ACCESS_KEY_ID", "id")
        .env("AWS_SECRET_ACCESS_KEY", "secret")
        .env("AWS_DEFAULT_REGION", "us-east-1")
        .env("AWS_CONFIG_FILE", "/dev/null")
        .env("LC_ALL", "C.UTF-8")
        .env("NO_PROXY", "127.0.0.1");
    assert_success(&run(&mut aws));
    // By MD5, which the server returns for objects that were not uploaded in parts.
    rclone(&["check", downloaded, &s3_remote(&server, &copy)]);
    rclone(&["check", "--download", downloaded, &node_remote(&node, "in")]);
}
