//! Tests with the official packages for webhooks, and with the programs and commands of the guide.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use filegrid_harness::process::{NODE_MODULES, assert_success, run};
use filegrid_harness::receiver::{Attempt, Receiver};
use filegrid_harness::{Server, directory, ports};
use serde_json::{Map, Value, json};

use crate::events::hook::{Hook, server};

fn node() -> Command {
    let mut command = Command::new("node");
    command.env("NODE_PATH", NODE_MODULES);
    command
}

/// Returns a line for the verifying scripts.
fn line(attempt: &Attempt, secret: &str) -> String {
    let fields = attempt.fields.iter().cloned();
    let headers: Map<String, Value> = fields.map(|(name, value)| (name, value.into())).collect();
    let body = String::from_utf8(attempt.body.clone()).unwrap();
    json!({"secret": secret, "headers": headers, "body": body}).to_string()
}

/// Verifies deliveries with the packages of an interpreter.
fn verify(mut interpreter: Command, script: &str, file: &Path) {
    let script = format!("{}/../tests/events/{script}", env!("CARGO_MANIFEST_DIR"));
    let output = run(interpreter.arg(script).arg(file));
    let deliveries = std::fs::read_to_string(file).unwrap();
    assert_eq!(
        assert_success(&output).lines().count(),
        deliveries.lines().count()
    );
}

#[test]
#[ignore = "needs python3, python:standardwebhooks, python:cloudevents, node, npm:standardwebhooks"]
fn the_official_packages_accept_what_is_sent() {
    let server = server();
    let mut lines = Vec::new();
    for (format, kind) in [
        ("standard", "application/json"),
        ("cloudevents", "application/cloudevents+json"),
    ] {
        let receiver = Receiver::start();
        let hook = Hook::create(&server, &receiver, json!({"format": format, "exclude": []}));
        server.put("/in/größe 1 \u{1f4f7}.jpg", b"picture");
        server.put("/in/empty", b"");
        server.call("/api/move", json!({"Movelist": [{"from": "/in", "to": "/out"}]}));
        server.call("/api/delete", json!({"Filelist": ["/out"]}));
        receiver.accepted(5);
        let rotated = hook.rotate(&server, &receiver);
        for attempt in receiver.attempts() {
            assert_eq!(attempt.field("content-type"), kind);
            // The former secret stays valid for a day.
            lines.push(line(&attempt, &hook.secret));
            if attempt.is_signed_with(&rotated) {
                lines.push(line(&attempt, &rotated));
            }
        }
        hook.call(&server, "DELETE", "", &Value::Null);
        server.call("/api/delete", json!({"Filelist": ["/rotated"]}));
    }
    let file = directory(&server, "sent").join("deliveries");
    std::fs::write(&file, lines.join("\n")).unwrap();
    verify(Command::new("python3"), "verify.py", &file);
    verify(node(), "verify.js", &file);
}

/// Returns the commands of the guide, each with its expected output.
fn commands(page: &str) -> Vec<(String, String)> {
    let mut commands: Vec<(String, String)> = Vec::new();
    for block in page.split("\n```\n") {
        let Some((_, block)) = block.split_once("\n```") else {
            continue;
        };
        match (block.split_once('\n'), commands.last_mut()) {
            (Some(("sh", script)), _) => commands.push((script.to_owned(), String::new())),
            (Some(("text", output)), Some(command)) => output.clone_into(&mut command.1),
            _ => panic!("a block of the guide is neither a script nor its output: {block}"),
        }
    }
    commands
}

/// Returns true if a text has the parts of another one in order, which `…` separates.
fn is_like(text: &str, expected: &str) -> bool {
    let mut rest = text.trim_end();
    let has_parts = expected.split('…').all(|part| match rest.split_once(part) {
        Some((_, after)) => {
            rest = after;
            true
        }
        None => false,
    });
    has_parts && (rest.is_empty() || expected.ends_with('…'))
}

/// Runs the commands of the guide, with another command to start the program.
fn follow_guide(program: &str) {
    const GUIDES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides");
    const START: &str = "python3 docs/guides/react-to-uploads.py";
    let server = Server::start_with(&[("webhook_networks", "127.0.0.1")]);
    let folder = directory(&server, "guide");
    let port = ports::reserve();
    let page = std::fs::read_to_string(format!("{GUIDES}/react-to-uploads.md")).unwrap();
    assert!(page.contains(START), "the guide does not start the program");
    let commands = commands(&page);
    let mut script = "set -euo pipefail\ntrap 'kill $! 2>/dev/null || true' EXIT\n".to_owned();
    for (number, (command, _)) in commands.iter().enumerate() {
        let command = command
            .replace(START, program)
            .replace("docs/guides", GUIDES)
            .replace("127.0.0.1:8080", &format!("127.0.0.1:{}", server.port))
            .replace("127.0.0.1:2121", &format!("127.0.0.1:{}", server.port_of("ftp")))
            .replace("127.0.0.1:9000", &format!("127.0.0.1:{port}"));
        script += &format!("{{\n{command}\n}} >{number}.out\n");
        if command.contains("react-to-uploads") {
            // Without this the first delivery could fail, and the next one follows seconds later.
            script += &format!("until (exec 3<>/dev/tcp/127.0.0.1/{port}) 2>/dev/null; do sleep 0.1; done\n");
        }
    }
    // The limit only ends a test that hangs.
    let mut bash = Command::new("timeout");
    bash.args(["120", "bash", "-c", &script]).current_dir(&folder);
    bash.env("FILEGRID_URL", format!("http://127.0.0.1:{}", server.port))
        .env("PORT", port.to_string())
        .env("NODE_PATH", NODE_MODULES)
        .env("NO_PROXY", "127.0.0.1");
    let mut child = bash.stdin(Stdio::piped()).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    for (name, key) in ["AssociationKey", "AccessKey", "SecretKey"]
        .iter()
        .zip(server.keys())
    {
        writeln!(input, "{name}: {key}").unwrap();
    }
    drop(input);
    assert!(child.wait().unwrap().success(), "a command of the guide failed");
    for (number, (command, expected)) in commands.iter().enumerate() {
        let output = std::fs::read_to_string(folder.join(format!("{number}.out"))).unwrap();
        assert!(is_like(&output, expected), "{command}\nprinted\n{output}");
    }
    assert_eq!(server.get("/done/picture.jpg").text(), "a picture\n");
    assert_eq!(server.get("/inbox/picture.jpg").status, 404);
}

#[test]
#[ignore = "needs curl, python3, python:requests, python:standardwebhooks"]
fn the_guide_works_with_the_python_program() {
    follow_guide("python3 docs/guides/react-to-uploads.py");
}

#[test]
#[ignore = "needs curl, node, npm:standardwebhooks"]
fn the_guide_works_with_the_javascript_program() {
    follow_guide("node docs/guides/react-to-uploads.js");
}
