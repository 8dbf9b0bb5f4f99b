//! Tests with the official clients of tus and their default options, over connections that break.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use filegrid_harness::process::{NODE_MODULES, assert_success, run};
use filegrid_harness::tus::ROUTE;
use filegrid_harness::{Server, directory, random_bytes};
use serde_json::Value;

/// Bytes that a connection passes on before it breaks.
const BREAK_AFTER_BYTES: usize = 1_500_000;

/// Starts a proxy whose first `breaks` connections with an upload break, and returns its port.
///
/// The server does not see that: its side of the connection hangs, as after the loss of a network.
fn start_proxy(server: &Server, breaks: usize) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, target) = (listener.local_addr().unwrap().port(), server.port);
    let breaks = Arc::new(AtomicUsize::new(breaks));
    std::thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let breaks = Arc::clone(&breaks);
            // Each connection ends with its client or the test.
            std::thread::spawn(move || pass_on(client, target, &breaks));
        }
    });
    port
}

fn pass_on(mut client: TcpStream, target: u16, breaks: &AtomicUsize) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", target))?;
    let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
    let (mut buffer, mut passed) = (vec![0; 64 << 10], 0);
    loop {
        let read = client.read(&mut buffer)?;
        if read == 0 {
            return server.shutdown(Shutdown::Write);
        }
        server.write_all(&buffer[..read])?;
        passed += read;
        let must_break = passed > BREAK_AFTER_BYTES
            && breaks
                .try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1))
                .is_ok();
        if must_break {
            // The other thread keeps the connection to the server open.
            return client.shutdown(Shutdown::Both);
        }
    }
}

/// Uploads files with a script that prints how often it was interrupted.
fn upload_with(interpreter: &str, script: &str) {
    let script = format!("{}/../tests/tus/{script}", env!("CARGO_MANIFEST_DIR"));
    let server = Server::start();
    let folder = directory(&server, "files");
    for (name, path, length, breaks) in [
        ("empty", "/empty", 0, 0),
        ("small ü.txt", "/small%20%C3%BC.txt", 1000, 0),
        ("large.bin", "/large.bin", 8_000_000, 2),
    ] {
        let bytes = random_bytes(length, 1);
        std::fs::write(folder.join(name), &bytes).unwrap();
        let route = format!("http://127.0.0.1:{}{ROUTE}", start_proxy(&server, breaks));
        let mut upload = Command::new(interpreter);
        upload.env("NODE_PATH", NODE_MODULES).env("NO_PROXY", "127.0.0.1");
        upload
            .args([&script, &route, &server.token])
            .arg(folder.join(name));
        let printed = assert_success(&run(&mut upload));
        assert_eq!(printed.trim(), breaks.to_string(), "{name}");
        let stored = server.get(path);
        assert!(stored.status == 200 && stored.body == bytes, "{name} has changed");
    }
}

#[test]
#[ignore = "needs python3, python:tusclient"]
fn tuspy_uploads_over_connections_that_break() {
    upload_with("python3", "tuspy.py");
}

#[test]
#[ignore = "needs node, npm:tus-js-client"]
fn tus_js_client_uploads_over_connections_that_break() {
    upload_with("node", "tus-js-client.js");
}

#[test]
#[ignore = "needs node, npm:tus-js-client"]
fn tus_js_client_uploads_parts_in_parallel() {
    let server = Server::start();
    let (file, bytes) = (directory(&server, "files").join("f"), random_bytes(6_000_001, 1));
    std::fs::write(&file, &bytes).unwrap();
    let route = format!("http://127.0.0.1:{}{ROUTE}", start_proxy(&server, 1));
    let mut upload = Command::new("node");
    upload.env("NODE_PATH", NODE_MODULES).env("NO_PROXY", "127.0.0.1");
    upload.arg(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/tus/tus-js-client.js"
    ));
    assert_success(&run(upload.args([&route, &server.token]).arg(file).arg("3")));
    assert!(server.get("/f").body == bytes);
}

/// A page of another origin uploads by a signed link, with Uppy in a real browser.
#[test]
#[ignore = "needs node, chromium-headless-shell, npm:@uppy/core, npm:@uppy/tus, npm:esbuild, npm:playwright-core"]
fn uppy_continues_in_a_browser_after_the_end_of_its_link() {
    let mut server = Server::start_with(&[("token_lifetime_s", "5")]);
    // Events are stored from the first request on.
    server.request(&server.token, "GET", "/events", &[], b"");
    let (file, bytes) = (
        directory(&server, "files").join("report.bin"),
        random_bytes(8_000_000, 1),
    );
    std::fs::write(&file, &bytes).unwrap();
    let mut application = Command::new("node");
    application
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/tus/uppy.js"))
        .arg(format!("http://127.0.0.1:{}", start_proxy(&server, 3)))
        .arg(&file)
        .env("NODE_PATH", NODE_MODULES)
        .env("NO_PROXY", "127.0.0.1");
    let names = ["AssociationKey", "AccessKey", "SecretKey"];
    application.envs(names.iter().zip(server.keys()));
    let printed = assert_success(&run(&mut application));
    let count = |method: &str| printed.lines().filter(|line| line.starts_with(method)).count();
    assert_eq!(count("POST"), 1, "the upload began again: {printed}");
    // After each broken connection, and in the second page.
    assert!(count("PATCH") >= 4, "{printed}");
    server.token = server.login(server.keys());
    assert!(server.get("/orders/report.bin").body == bytes);
    let events = server.request(&server.token, "GET", "/events?types=file.created", &[], b"");
    let events = events.json()["items"].as_array().unwrap().clone();
    let references: Vec<&Value> = events.iter().map(|event| &event["data"]["reference"]).collect();
    assert_eq!(references, ["order 4711"]);
}
