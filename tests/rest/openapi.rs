//! Tests of the OpenAPI documents, with common programs that read them.
//!
//! `support` compares the responses of all other tests with the documents.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_harness::contract::check_examples;
use filegrid_harness::process::{NODE_MODULES, assert_success, run};
use filegrid_harness::{Server, directory};

/// Folder with the scripts of the tests.
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/rest/openapi");

fn url(server: &Server) -> String {
    format!("http://127.0.0.1:{}", server.port)
}

/// Returns a command that reaches the server directly and runs in a directory.
fn command(program: &str, at: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(at).env("NO_PROXY", "127.0.0.1");
    command
}

/// Returns a directory with the OpenAPI document of a server.
fn with_document(server: &Server) -> PathBuf {
    let at = directory(server, "openapi");
    let document = server.request("", "GET", "/openapi.json", &[], b"");
    assert_eq!(document.status, 200);
    std::fs::write(at.join("openapi.json"), document.body).unwrap();
    at
}

#[test]
fn the_examples_match_their_schemas() {
    assert!(check_examples() > 80);
}

#[test]
#[ignore = "slow"]
fn the_document_has_the_url_that_the_client_uses() {
    let server = Server::start();
    let document = server.request("", "GET", "/openapi.json", &[], b"").json();
    assert_eq!(document["servers"][0]["url"], "http://localhost");
    let ours = "https://files.example.com";
    let server = Server::start_with(&[("external_url", ours)]);
    let document = server.request("", "GET", "/openapi.json/", &[], b"").json();
    assert_eq!(document["servers"][0]["url"], ours);
}

#[test]
fn the_page_allows_only_its_own_script_and_style() {
    let server = Server::start();
    let page = server.request("", "GET", "/docs", &[], b"");
    let policy = page.field("content-security-policy").unwrap();
    assert!(policy.starts_with("default-src 'none'; connect-src 'self'; "));
    assert!(!policy.contains("unsafe"));
    let text = page.text();
    for name in ["style", "script"] {
        let (_, element) = text.split_once(&format!("<{name}>")).unwrap();
        let (content, _) = element.split_once(&format!("</{name}>")).unwrap();
        let hash = STANDARD.encode(digest(&SHA256, content.as_bytes()));
        assert!(
            policy.contains(&format!("{name}-src 'sha256-{hash}'")),
            "{name}: {policy}"
        );
    }
    assert!(!text.contains("//cdn") && !text.contains("src="));
}

#[test]
#[ignore = "needs schemathesis"]
fn schemathesis_finds_no_wrong_response() {
    // There is no such proxy, so no event reaches a URL that schemathesis has made up.
    let mut server = Server::start_with(&[("outbound_proxy", "http://127.0.0.1:1")]);
    // It creates uploads that are larger than the disk.
    server.allow_log("low_water_mib");
    let mut schemathesis = command("schemathesis", &directory(&server, "schemathesis"));
    schemathesis
        .arg(format!("--config-file={SCRIPTS}/schemathesis.toml"))
        .args(["run", &format!("{}/openapi.json", url(&server))])
        .args(["--url", &url(&server)])
        .env("SCHEMATHESIS_HOOKS", format!("{SCRIPTS}/schemathesis_hooks.py"))
        .env("FILEGRID_TOKEN", &server.token);
    let output = run(&mut schemathesis);
    assert_success(&output);
}

#[test]
#[ignore = "needs openapi-python-client, python3, python:httpx, python:attrs"]
fn a_generated_python_client_uploads_a_file() {
    let server = Server::start();
    let at = with_document(&server);
    let mut generator = command("openapi-python-client", &at);
    generator.args([
        "generate",
        "--path",
        "openapi.json",
        "--meta",
        "none",
        "--fail-on-warning",
    ]);
    generator.args(["--output-path", "filegrid_client"]);
    let output = run(generator.arg(format!("--config={SCRIPTS}/python_client.json")));
    assert_success(&output);
    let mut python = command("python3", &at);
    python
        .arg(format!("{SCRIPTS}/python_client.py"))
        .arg(url(&server));
    let output = run(python.args(server.keys()).env("PYTHONPATH", &at));
    assert_eq!(assert_success(&output), "a report\n");
    assert_eq!(server.get("/inbox/report.txt").text(), "a report");
}

#[test]
#[ignore = "needs node, npm:openapi-typescript, npm:openapi-fetch, npm:typescript"]
fn a_generated_typescript_client_uploads_a_file() {
    let server = Server::start();
    let at = with_document(&server);
    // The compiler looks for packages beside the program.
    symlink(NODE_MODULES, at.join("node_modules")).unwrap();
    std::fs::copy(format!("{SCRIPTS}/typescript_client.mts"), at.join("client.mts")).unwrap();
    let node = |arguments: &[&str]| {
        let output = run(command("node", &at).args(arguments));
        assert_success(&output)
    };
    let generator = "node_modules/openapi-typescript/bin/cli.js";
    node(&[generator, "openapi.json", "--output", "api.d.mts"]);
    let compiler = "node_modules/typescript/bin/tsc";
    node(&[
        compiler,
        "--strict",
        "--skipLibCheck",
        "--target",
        "es2022",
        "--module",
        "nodenext",
        "client.mts",
    ]);
    let (url, keys) = (url(&server), server.keys());
    let printed = node(&["client.mjs", &url, &keys[0], &keys[1], &keys[2]]);
    assert_eq!(printed, "a report\n");
    assert_eq!(server.get("/inbox/report.txt").text(), "a report");
}
