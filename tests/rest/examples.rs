//! Runs the examples of `docs/api` and the upload command of the first start.
//!
//! Each page runs against a new server, after the blocks of `README.md`, which log in.

use std::net::TcpListener;
use std::process::Command;

use filegrid_api::limits::{
    CHANGE_MAX_BYTES, FIELD_NAME_MAX_BYTES, LOGIN_BODY_MAX_BYTES, META_MAX_BYTES, PARTS_MAX_COUNT,
    UPLOAD_METADATA_MAX_BYTES,
};
use filegrid_auth::limits::{LINK_MAX_BYTES, TOKEN_MAX_BYTES};
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_dav::limits::REQUEST_BODY_MAX_BYTES;
use filegrid_files::limits::NAME_MAX_BYTES;
use filegrid_files::limits::{PREPARED_ASSOCIATION_MAX_BYTES, PREPARED_FILES_MAX_COUNT};
use filegrid_harness::scripts::{examples, folder, page, run_on, same_http, same_json, same_text};
use filegrid_harness::{Server, ports};
use filegrid_http::limits::{
    FORM_AROUND_MAX_BYTES, HEAD_MAX_BYTES, HEADER_MAX_COUNT, PART_HEAD_MAX_BYTES, RANGES_MAX_COUNT,
    TARGET_MAX_BYTES,
};
use filegrid_http::problem;
use filegrid_store::limits::UPLOAD_RESOURCES_MAX_COUNT;
use filegrid_tree::{COPY_MAX_ENTRIES, PATH_MAX_DEPTH};

/// Runs the examples of the overview and of a page, and compares their output.
fn run(name: &str) {
    let server = start_with_unreachable_targets(&[("cors_origins", "")]);
    let mut all = examples("README.md");
    if name != "README.md" {
        all.extend(examples(name));
    }
    run_on(&server, &all, &[]);
}

/// Starts a server for examples whose storage targets it may not reach.
///
/// A slow run lasts until the first backup.
fn start_with_unreachable_targets(settings: &[(&str, &str)]) -> Server {
    let mut server = Server::start_with(settings);
    server.allow_log("cannot write a cluster backup to a storage target");
    server
}

/// Defines a test for each page.
macro_rules! pages {
    ($($test:ident: $name:literal,)*) => {
        const PAGES: &[&str] = &[$($name),*];
        $(
            #[test]
            #[ignore = "needs curl, http, python3"]
            fn $test() { run($name) }
        )*
    };
}

pages! {
    overview: "README.md",
    admin: "admin.md",
    auth: "auth.md",
    bin: "bin.md",
    brands: "brands.md",
    configurations: "configurations.md",
    copy: "copy.md",
    delete: "delete.md",
    download_multi: "download-multi.md",
    download_prepare: "download-prepare.md",
    download_single: "download-single.md",
    errors: "errors.md",
    events: "events.md",
    expectations: "expectations.md",
    flows: "flows.md",
    folders: "folders.md",
    ftpaccounts: "ftpaccounts.md",
    history: "history.md",
    jobs: "jobs.md",
    jwks: "jwks.md",
    keys: "keys.md",
    links: "links.md",
    list_dirs: "list-dirs.md",
    list_entries: "list-entries.md",
    list_files: "list-files.md",
    list_tree: "list-tree.md",
    login: "login.md",
    me: "me.md",
    mirrors: "mirrors.md",
    mkdir: "mkdir.md",
    move_: "move.md",
    openapi: "openapi.md",
    owners: "owners.md",
    providers: "providers.md",
    resumable_uploads: "resumable-uploads.md",
    retention: "retention.md",
    roles: "roles.md",
    shares: "shares.md",
    steps: "steps.md",
    targets: "targets.md",
    traffic: "traffic.md",
    upload: "upload.md",
    users: "users.md",
    webdav: "webdav.md",
    webhooks: "webhooks.md",
}

#[test]
fn every_page_is_run_and_reached_and_shows_both_clients() {
    let mut found: Vec<_> = std::fs::read_dir(folder())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    found.sort();
    assert_eq!(found, PAGES);
    let overview = page("README.md");
    for name in PAGES.iter().filter(|name| **name != "README.md") {
        assert!(
            overview.contains(&format!("]({name})")),
            "the overview has no link to {name}"
        );
        let scripts: String = examples(name)
            .into_iter()
            .map(|example| example.script + "\n")
            .collect();
        assert!(
            scripts.contains("curl ") && scripts.contains("http "),
            "{name} needs examples for both curl and HTTPie"
        );
        assert!(
            examples(name).iter().any(|example| example.answer.is_some()),
            "{name} shows no output"
        );
    }
}

#[test]
#[ignore = "needs curl, python3, python:requests, python:standardwebhooks"]
fn the_guide_to_uploads_receives_a_picture() {
    let server = Server::start_with(&[("webhook_networks", "127.0.0.1")]);
    let receiver = ports::reserve_address();
    let program = format!(
        "FILEGRID_URL=http://127.0.0.1:{} PORT={} python3 {}",
        server.port,
        receiver.port(),
        folder().join("../guides").display()
    );
    let replaced = [
        ("127.0.0.1:2121", format!("127.0.0.1:{}", server.port_of("ftp"))),
        ("127.0.0.1:9000", receiver.to_string()),
        ("python3 docs/guides", program),
    ];
    run_on(&server, &examples("../guides/react-to-uploads.md"), &replaced);
}

#[test]
#[ignore = "needs curl"]
fn the_guide_to_free_disks_creates_rules() {
    run_on(
        &start_with_unreachable_targets(&[]),
        &examples("../guides/keep-disks-free.md"),
        &[],
    );
}

#[test]
#[ignore = "needs curl"]
fn the_guide_to_late_files_creates_an_expectation() {
    // The guide sends no mail, so nobody needs to accept the connection.
    let mail_server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("smtp://{}", mail_server.local_addr().unwrap());
    let server = Server::start_with(&[
        ("smtp_url", &url),
        ("smtp_from", "files@example.com"),
        ("mail_domains", "example.com"),
    ]);
    run_on(&server, &examples("../guides/expect-a-file.md"), &[]);
}

#[test]
fn the_errors_page_has_every_status() {
    let page = page("errors.md");
    let mut shown: Vec<u16> = page
        .lines()
        .filter_map(|line| line.get(2..6)?.trim().parse().ok())
        .collect();
    shown.sort_unstable();
    let known: Vec<u16> = (400..600)
        .filter(|status| !problem::reason(*status).is_empty())
        .collect();
    assert_eq!(shown, known);
}

#[test]
fn the_overview_tells_the_limits_of_the_code() {
    let page = page("README.md");
    for limit in [
        HEAD_MAX_BYTES,
        HEADER_MAX_COUNT,
        TARGET_MAX_BYTES,
        REQUEST_BODY_MAX_BYTES,
        PARTS_MAX_COUNT,
        PART_HEAD_MAX_BYTES,
        META_MAX_BYTES,
        CHANGE_MAX_BYTES,
        PATH_MAX_BYTES,
        PATH_MAX_DEPTH,
        usize::try_from(COPY_MAX_ENTRIES).unwrap(),
        NAME_MAX_BYTES,
        PREPARED_FILES_MAX_COUNT,
        PREPARED_ASSOCIATION_MAX_BYTES,
        LOGIN_BODY_MAX_BYTES,
        FIELD_NAME_MAX_BYTES,
        FORM_AROUND_MAX_BYTES,
        RANGES_MAX_COUNT,
        UPLOAD_METADATA_MAX_BYTES,
        UPLOAD_RESOURCES_MAX_COUNT,
        TOKEN_MAX_BYTES,
        LINK_MAX_BYTES,
    ] {
        let digits = limit.to_string();
        let groups: Vec<_> = digits
            .as_bytes()
            .rchunks(3)
            .rev()
            .map(String::from_utf8_lossy)
            .collect();
        let shown = format!("| {} ", groups.join(","));
        assert!(page.contains(&shown), "the overview lacks the limit {shown}");
    }
}

#[test]
#[ignore = "needs curl"]
fn the_line_that_the_first_start_prints_uploads_a_file() {
    let server = Server::start();
    let printed = Command::new("bash")
        .args(["-c", &server.first_upload()])
        .env("NO_PROXY", "127.0.0.1")
        .output()
        .unwrap();
    assert_eq!(
        String::from_utf8_lossy(&printed.stdout),
        r#"{"rslt":"OK"}"#,
        "{printed:?}"
    );
    assert!(server.get("/os-release").body == std::fs::read("/etc/os-release").unwrap());
}

#[test]
#[ignore = "needs curl, sftp"]
fn the_transcript_of_the_readme_sends_a_file() {
    let server = Server::start();
    let mut transcript = examples("../../README.md").split_off(1);
    // A person types the password, and accepts the host key.
    let typing = "printf '#!/bin/sh\\necho secret-of-acme' > answer; chmod +x answer\n\
                  export SSH_ASKPASS=$PWD/answer SSH_ASKPASS_REQUIRE=force";
    transcript[0].script = format!("PASTED{typing}\n{}", transcript[0].script);
    let options = "-F none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null";
    let sftp = format!("sftp {options} -P {}", server.port_of("sftp"));
    run_on(
        &server,
        &transcript,
        &[("sftp -P 2222", sftp), ("PASTED", server.first_upload())],
    );
}

#[test]
fn answers_are_told_from_others() {
    assert!(same_text("a…c…e", "abcde") && !same_text("a…c…e", "abde") && !same_text("a…", "ba"));
    assert!(!same_text("…ab", "abc") && !same_text("ab…ab", "ab") && same_text("…", ""));
    assert!(same_json(
        &serde_json::json!({"a": "…", "b": [1]}),
        "{\"b\": [1], \"a\": null}"
    ));
    assert!(!same_json(&serde_json::json!({"a": 1}), "{\"a\": 1, \"b\": 2}"));
    assert!(!same_json(&serde_json::json!([]), "[1]") && !same_json(&serde_json::json!([]), ""));
    let printed = "HTTP/1.1 200 OK\r\nA: 1\r\nB: 2\r\n\r\nbody\n";
    assert!(same_http("HTTP/1.1 200 OK\nB: …\n\nbody", printed));
    for other in [
        "HTTP/1.1 200 OK\nB: 1\n\nbody",
        "HTTP/1.1 200 OK\nB: 2",
        "HTTP/1.1 404 Not Found\n\nbody",
    ] {
        assert!(!same_http(other, printed));
    }
}
