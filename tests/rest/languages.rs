//! Runs the programs of `docs/examples`.

use std::fs::File;
use std::net::TcpStream;
use std::process::Command;

use filegrid_harness::process::{NODE_MODULES, Running, assert_success, run, spawn};
use filegrid_harness::{Server, directory, poll, poll_eq, ports, random_bytes};
use serde_json::json;

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples");
/// Folder for the build cache of Go.
const GO_PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/go");
/// File that the programs upload.
const NAME: &str = "report 1.bin";

/// Returns a command with the server and its keys in the environment.
fn command(server: &Server, program: &str) -> Command {
    let mut command = Command::new(program);
    let names = ["AssociationKey", "AccessKey", "SecretKey"];
    command.envs(names.iter().zip(server.keys()));
    command
        .env("FILEGRID_URL", format!("http://127.0.0.1:{}", server.port))
        .env("NO_PROXY", "127.0.0.1")
        .env("NODE_PATH", NODE_MODULES)
        .env("GOPATH", GO_PATH)
        .env("GOCACHE", format!("{GO_PATH}/cache"));
    command
}

/// Runs a program that uploads a file to `/inbox`, and returns its output.
fn upload(server: &Server, interpreter: &[&str], program: &str, bytes: &[u8]) -> String {
    let folder = directory(server, "files");
    std::fs::write(folder.join(NAME), bytes).unwrap();
    let (first, options) = interpreter.split_first().unwrap();
    let mut command = command(server, first);
    command
        .args(options)
        .arg(format!("{EXAMPLES}/{program}"))
        .arg(NAME);
    let printed = assert_success(&run(command.current_dir(folder)));
    assert!(server.get("/inbox/report%201.bin").body == bytes, "{program}");
    printed
}

/// Runs a program that also lists the directory, and downloads the file again.
fn transfer(interpreter: &[&str], program: &str) {
    let (server, bytes) = (Server::start(), random_bytes(300_000, 1));
    let printed = upload(&server, interpreter, program, &bytes);
    assert!(printed.contains(NAME) && printed.contains("300000"), "{printed}");
    let copy = directory(&server, "files").join(format!("copy of {NAME}"));
    assert!(std::fs::read(copy).unwrap() == bytes, "{program}");
}

#[test]
#[ignore = "needs curl"]
fn the_shell_transfers_files() {
    transfer(&["sh"], "files.sh");
}

#[test]
#[ignore = "needs python3, python:requests"]
fn python_transfers_files() {
    transfer(&["python3"], "files.py");
}

#[test]
#[ignore = "needs node"]
fn node_transfers_files() {
    transfer(&["node"], "files.mjs");
}

#[test]
#[ignore = "needs go"]
fn go_transfers_files() {
    transfer(&["go", "run"], "files.go");
}

#[test]
#[ignore = "needs java, javac"]
fn java_transfers_files() {
    transfer(&["java"], "Files.java");
}

#[test]
#[ignore = "needs php"]
fn php_transfers_files() {
    transfer(&["php"], "files.php");
}

#[test]
#[ignore = "needs python3, python:requests, python:tusclient"]
fn python_resumes_uploads() {
    upload(
        &Server::start(),
        &["python3"],
        "resumable.py",
        &random_bytes(3_000_000, 2),
    );
}

#[test]
#[ignore = "needs node, npm:tus-js-client"]
fn node_resumes_uploads() {
    upload(
        &Server::start(),
        &["node"],
        "resumable.js",
        &random_bytes(3_000_000, 2),
    );
}

/// Runs the functions for web pages in Node.js, which has `fetch` and `FormData` as browsers have them.
#[test]
#[ignore = "needs node"]
fn the_functions_for_browsers_transfer_files() {
    let server = Server::start();
    server.add_account("anna", "secret", "/", "RW");
    let import = format!("import {{ download, list, logIn, upload }} from '{EXAMPLES}/browser.mjs';");
    let script = r#"
        const { File } = await import("node:buffer");
        const call = await logIn(process.env.FILEGRID_URL, "anna", "secret");
        await upload(call, "/in", [new File(["one"], "a b.txt"), new File(["three"], "c.txt")]);
        for (const file of await list(call, "/in")) console.log(file.name, file.size);
        console.log(await (await download(call, "/in/a b.txt")).text());
    "#;
    let mut command = command(&server, "node");
    command.args(["--input-type=module", "-e", &(import + script)]);
    let output = run(&mut command);
    assert_eq!(assert_success(&output), "a b.txt 3\nc.txt 5\none\n");
}

#[test]
#[ignore = "needs php"]
fn php_receives_events() {
    let server = Server::start_with(&[("webhook_networks", "127.0.0.1")]);
    let address = ports::reserve_address();
    let webhook = json!({"url": format!("http://{address}/"), "types": ["file.created"]});
    let webhook = server.json(&server.token, "/webhooks", &webhook).json();
    let printed = directory(&server, "events").join("printed");
    let mut command = command(&server, "php");
    command
        .args(["-S", &address.to_string(), &format!("{EXAMPLES}/webhook.php")])
        .env("WEBHOOK_SECRET", webhook["secret"].as_str().unwrap())
        .stdout(File::create(&printed).unwrap());
    let _receiver = Running(spawn(&mut command));
    poll(|| TcpStream::connect(address).is_ok());
    server.put("/in/a.txt", b"1");
    poll_eq!(
        std::fs::read_to_string(&printed).unwrap(),
        "file.created /in/a.txt\n"
    );
}
