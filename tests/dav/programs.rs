//! Tests with common WebDAV clients.

use std::process::{Command, Stdio};

use filegrid_harness::dav::{events, now};
use filegrid_harness::process::{Mounted, assert_success, run};
use filegrid_harness::{Server, directory, poll, random_bytes};

/// Not every client can send a password with a space.
const PASSWORD: &str = "secret";

fn server() -> Server {
    let server = Server::start();
    server.add_account("anna", PASSWORD, "/", "RW");
    server
}

fn url(server: &Server) -> String {
    format!("http://127.0.0.1:{}/dav/", server.port)
}

/// The test suite of WebDAV, with 104 tests.
#[test]
#[ignore = "needs litmus"]
fn litmus() {
    let server = server();
    let mut litmus = Command::new("litmus");
    litmus.args(["-k", &url(&server), "anna", PASSWORD]);
    let output = run(litmus.current_dir(directory(&server, "litmus")));
    let text = assert_success(&output);
    for (suite, tests) in [
        ("basic", 16),
        ("copymove", 13),
        ("props", 30),
        ("locks", 41),
        ("http", 4),
    ] {
        let summary = format!("<- summary for `{suite}': of {tests} tests run: {tests} passed, 0 failed.");
        assert!(text.contains(&summary), "{text}");
    }
    assert!(!text.contains("WARNING"), "{text}");
}

#[test]
#[ignore = "needs curl"]
fn curl() {
    let server = server();
    let at = directory(&server, "files");
    let bytes = random_bytes(2_000_000, 1);
    std::fs::write(at.join("up"), &bytes).unwrap();
    let curl = |arguments: &[&str]| {
        let mut command = Command::new("curl");
        command.args(["-sSf", "-u", "anna:secret"]).args(arguments);
        assert_success(&run(command.current_dir(&at)))
    };
    let url = url(&server);
    curl(&["-T", "up", &url]);
    curl(&["-o", "down", &format!("{url}up")]);
    assert!(std::fs::read(at.join("down")).unwrap() == bytes);
    // The length of an upload from a pipe is unknown.
    let mut piped = Command::new("curl");
    piped.args(["-sSf", "-u", "anna:secret", "-T", "-", &format!("{url}piped")]);
    piped.stdin(Stdio::from(std::fs::File::open(at.join("up")).unwrap()));
    assert_success(&run(&mut piped));
    assert!(server.get("/piped").body == bytes);
}

#[test]
#[ignore = "needs rclone"]
fn rclone() {
    let server = server();
    let at = directory(&server, "files");
    std::fs::create_dir_all(at.join("tree/below")).unwrap();
    let bytes = random_bytes(600_000, 1);
    std::fs::write(at.join("tree/up"), &bytes).unwrap();
    std::fs::write(at.join("tree/below/ü &%#"), b"below").unwrap();
    std::fs::write(at.join("tree/empty"), b"").unwrap();
    let obscured = run(Command::new("rclone").args(["obscure", PASSWORD]));
    let there = format!(
        ":webdav,url='{}',vendor=owncloud,user=anna,pass={}:",
        url(&server),
        assert_success(&obscured).trim()
    );
    let rclone = |arguments: &[&str]| {
        let mut command = Command::new("rclone");
        command.env("RCLONE_CONFIG", "/dev/null").args(arguments);
        let output = run(command.current_dir(&at));
        assert_success(&output);
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let copied = format!("{there}copied");
    let cursor = now(&server);
    rclone(&["copy", "tree", &copied]);
    assert_eq!(events(&server, &cursor, "&types=file.created").len(), 3);
    // Unchanged files are not uploaded again.
    let again = rclone(&["copy", "-v", "tree", &copied]);
    assert!(again.contains("There was nothing to transfer"), "{again}");
    rclone(&["check", "--download", "tree", &copied]);
    // Only its checksum shows that this file has changed.
    std::fs::write(at.join("tree/below/ü &%#"), b"other").unwrap();
    rclone(&["sync", "--checksum", "tree", &copied]);
    rclone(&["check", "--download", "tree", &copied]);
    server.add_account("sender", PASSWORD, "/copied", "WO");
    rclone(&[
        "copy",
        "tree",
        &format!("{}sent", there.replace("anna", "sender")),
    ]);
    assert!(server.get("/copied/sent/up").body == bytes);
    rclone(&["moveto", &format!("{copied}/up"), &format!("{copied}/there")]);
    assert!(server.get("/copied/there").body == bytes);
    rclone(&["purge", &copied]);
    assert_eq!(server.tree(), ["/"]);
}

#[test]
#[ignore = "needs cadaver"]
fn cadaver() {
    let server = server();
    let at = directory(&server, "files");
    std::fs::write(at.join("up"), b"content").unwrap();
    let login = format!("machine 127.0.0.1 login anna password {PASSWORD}\n");
    std::fs::write(at.join(".netrc"), login).unwrap();
    let commands = "mkcol d\nput up d/f\ncopy d/f d/g\nmove d/f d/h\nlock d/h\nunlock d/h\npropset d/h a b\nget d/h \
                    down\nls d\nquit\n";
    std::fs::write(at.join("commands"), commands).unwrap();
    let mut cadaver = Command::new("cadaver");
    cadaver.arg(url(&server)).env("HOME", &at).current_dir(&at);
    cadaver.stdin(Stdio::from(std::fs::File::open(at.join("commands")).unwrap()));
    let output = run(&mut cadaver);
    let text = assert_success(&output);
    assert!(!text.contains("failed"), "{text}");
    assert_eq!(std::fs::read(at.join("down")).unwrap(), b"content");
    assert_eq!(server.tree(), ["/", "/d", "/d/g", "/d/h"]);
}

#[test]
#[ignore = "needs cadaver"]
fn cadaver_uploads_for_a_write_only_account() {
    let server = server();
    server.add_account("sender", PASSWORD, "/in", "WO");
    let at = directory(&server, "files");
    let login = format!("machine 127.0.0.1 login sender password {PASSWORD}\n");
    std::fs::write(at.join(".netrc"), login).unwrap();
    std::fs::write(at.join("commands"), "put commands f\nquit\n").unwrap();
    let mut cadaver = Command::new("cadaver");
    cadaver.arg(url(&server)).env("HOME", &at).current_dir(&at);
    cadaver.stdin(Stdio::from(std::fs::File::open(at.join("commands")).unwrap()));
    assert_success(&run(&mut cadaver));
    assert_eq!(server.tree(), ["/", "/in", "/in/f"]);
}

#[test]
#[ignore = "needs lftp"]
fn lftp() {
    let server = server();
    let at = directory(&server, "files");
    std::fs::create_dir_all(at.join("tree/below")).unwrap();
    std::fs::write(at.join("tree/below/a b"), b"content").unwrap();
    let commands = "set cmd:fail-exit yes; set net:max-retries 1; mirror -R tree up; mirror up down; quit";
    let mut lftp = Command::new("lftp");
    lftp.args(["-u", "anna,secret", "-e", commands, &url(&server)]);
    assert_success(&run(lftp.env("HOME", &at).current_dir(&at)));
    assert_eq!(server.tree(), ["/", "/up", "/up/below", "/up/below/a b"]);
    assert_eq!(std::fs::read(at.join("down/below/a b")).unwrap(), b"content");
}

#[test]
#[ignore = "needs root, fuse, mount.davfs"]
fn davfs2() {
    let server = server();
    let at = directory(&server, "mounted");
    let answers = directory(&server, "files").join("answers");
    std::fs::write(&answers, format!("anna\n{PASSWORD}\n")).unwrap();
    let cursor = now(&server);
    let mut mount = Command::new("mount.davfs");
    mount.arg(url(&server)).arg(&at);
    mount.stdin(Stdio::from(std::fs::File::open(answers).unwrap()));
    assert_success(&run(&mut mount));
    let mounted = Mounted(at.clone());
    let bytes = random_bytes(2_000_000, 3);
    std::fs::create_dir(at.join("d")).unwrap();
    std::fs::write(at.join("d/f"), &bytes).unwrap();
    assert!(std::fs::read(at.join("d/f")).unwrap() == bytes);
    std::fs::write(at.join("d/empty"), b"").unwrap();
    drop(mounted);
    assert!(server.get("/d/f").body == bytes);
    let seen = || events(&server, &cursor, "&types=file.created&types=file.replaced");
    poll(|| seen().len() > 1);
    let expected = ["/d/f", "/d/empty"].map(|path| ("file.created".to_owned(), path.to_owned()));
    assert!(
        seen().len() == 2 && expected.iter().all(|event| seen().contains(event)),
        "{:?}",
        seen()
    );
}
