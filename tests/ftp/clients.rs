//! Tests with common FTP clients.

use std::path::Path;
use std::process::Command;

use filegrid_harness::ftp::{Ftp, NAME, PASSWORD, server, server_with};
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Server, directory, random_bytes};

/// Starts a server and waits until the account can log in.
fn ready() -> Server {
    let server = server();
    Ftp::login(&server);
    server
}

#[test]
#[ignore = "needs python3"]
fn pythons_ftplib() {
    let server = ready();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/ftp/client.py");
    for mode in ["plain", "tls"] {
        let mut command = Command::new("python3");
        command.args([script, &server.port_of("ftp").to_string()]);
        command.arg(server.data().join("tls/self-made.pem")).arg(mode);
        let output = run(&mut command);
        assert_eq!(assert_success(&output), "done\n");
    }
}

fn joined<'a>(some: &[&'a str], more: &[&'a str]) -> Vec<&'a str> {
    [some, more].concat()
}

#[test]
#[ignore = "needs curl"]
fn curl_goes_on_after_a_refused_upload_over_tls() {
    let server = ready();
    server.put("/directory/export", b"monday");
    let mut ftp = Ftp::login(&server);
    let _unfinished = ftp.begin("STOR directory/export");
    let file = directory(&server, "files").join("up");
    std::fs::write(&file, b"tuesday").unwrap();
    for (name, option) in [("directory", "--no-append"), ("directory/export", "--append")] {
        let mut command = Command::new("curl");
        command.args(["-sS", "--ssl-reqd", "-u", &format!("{NAME}:{PASSWORD}"), option]);
        command
            .arg("--cacert")
            .arg(server.data().join("tls/self-made.pem"));
        for name in [name, &format!("next{option}")] {
            let url = format!("ftp://localhost:{}/{name}", server.port_of("ftp"));
            command.arg("-T").arg(&file).arg(url);
        }
        let errors = String::from_utf8(run(&mut command).stderr).unwrap();
        assert!(errors.contains("Failed FTP upload: 550"), "{option}: {errors}");
        assert_eq!(
            server.get(&format!("/next{option}")).text(),
            "tuesday",
            "{errors}"
        );
    }
}

#[test]
#[ignore = "needs curl"]
fn curl() {
    let server = ready();
    let files = directory(&server, "files");
    let bytes = random_bytes(300_000, 1);
    std::fs::write(files.join("up"), &bytes).unwrap();
    std::fs::write(files.join("half"), &bytes[..100_000]).unwrap();
    let up = files.join("up");
    let user = format!("{NAME}:{PASSWORD}");
    let pem = server.data().join("tls/self-made.pem");
    let curl = |scheme: &str, path: &str, args: &[&str]| {
        let port = server.port_of(if scheme == "ftps" { "ftps" } else { "ftp" });
        let mut command = Command::new("curl");
        command
            .args(["-sS", "--cacert"])
            .arg(&pem)
            .args(["-u", &user])
            .args(args);
        command.arg(format!("{scheme}://localhost:{port}{path}"));
        run(&mut command)
    };
    let upload = up.to_str().unwrap();
    let down = files.join("down");
    let download = down.to_str().unwrap();
    for (scheme, args) in [
        ("ftp", vec![]),
        ("ftp", vec!["--ssl-reqd"]),
        ("ftps", vec![]),
        ("ftp", vec!["-P", "-"]),
        ("ftp", vec!["--disable-epsv", "--ftp-pasv"]),
        // Without --ssl-reqd together with -P: curl 7.88 then opens data connections without TLS, which the
        // server rejects.
    ] {
        let output = curl(
            scheme,
            "/deep/er/file",
            &joined(&args, &["--ftp-create-dirs", "-T", upload]),
        );
        assert_success(&output);
        assert_success(&curl(scheme, "/deep/er/file", &joined(&args, &["-o", download])));
        assert!(std::fs::read(&down).unwrap() == bytes, "{scheme} {args:?}");
        std::fs::copy(files.join("half"), &down).unwrap();
        assert_success(&curl(
            scheme,
            "/deep/er/file",
            &joined(&args, &["-C", "-", "-o", download]),
        ));
        assert!(std::fs::read(&down).unwrap() == bytes, "{scheme} {args:?} -C");
        let half = files.join("half");
        assert_success(&curl(
            scheme,
            "/deep/er/resumed",
            &joined(&args, &["-T", half.to_str().unwrap()]),
        ));
        assert_success(&curl(
            scheme,
            "/deep/er/resumed",
            &joined(&args, &["-C", "-", "-T", upload]),
        ));
        assert!(
            server.get("/deep/er/resumed").body == bytes,
            "{scheme} {args:?} -C -T"
        );
        assert_success(&curl(
            scheme,
            "/deep/er/resumed",
            &joined(&args, &["-a", "-T", half.to_str().unwrap()]),
        ));
        assert_eq!(server.get("/deep/er/resumed").body.len(), 400_000);
        let listed = assert_success(&curl(scheme, "/deep/er/", &joined(&args, &["-l"])));
        assert_eq!(listed.lines().collect::<Vec<_>>(), ["file", "resumed"]);
        assert_success(&curl(
            scheme,
            "/",
            &joined(
                &args,
                &["-Q", "DELE /deep/er/resumed", "-Q", "DELE /deep/er/file"],
            ),
        ));
    }
    assert_eq!(server.tree(), ["/", "/deep", "/deep/er"]);
}

#[test]
#[ignore = "needs lftp"]
fn lftp_mirrors_both_ways() {
    let server = ready();
    let files = directory(&server, "files");
    make_files(&files);
    for (round, settings) in [
        "set ftp:ssl-allow no",
        "set ftp:ssl-force yes; set ftp:ssl-protect-data yes",
        "set ftp:ssl-allow no; set ftp:passive-mode no",
    ]
    .iter()
    .enumerate()
    {
        let copy = directory(&server, &format!("copy{round}"));
        let script = format!(
            "set ssl:ca-file {pem}; set cmd:fail-exit yes; set net:max-retries 2; {settings}; \
             open -u {NAME},'{PASSWORD}' ftp://localhost:{port}; \
             mirror -R --parallel=3 {files} /mirror{round}; mirror --parallel=3 /mirror{round} {copy}/m; \
             pget -n 3 /mirror{round}/big -o {copy}/big; cls /mirror{round}; rm -r /mirror{round}; bye",
            pem = server.data().join("tls/self-made.pem").display(),
            port = server.port_of("ftp"),
            files = files.display(),
            copy = copy.display(),
        );
        let mut command = Command::new("lftp");
        command.args(["--norc", "-c", &script]);
        let output = run(&mut command);
        assert_success(&output);
        same_files(&files, &copy.join("m"));
        same(&files.join("big"), &copy.join("big"));
        assert_eq!(server.tree(), ["/"]);
    }
}

/// Names and sizes of the mirrored files.
const FILES: [(&str, usize); 4] = [("a", 10), ("b c/d", 200_000), ("b c/é", 0), ("big", 3_000_000)];

fn make_files(directory: &Path) {
    for (name, size) in FILES {
        let path = directory.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, random_bytes(size, size as u64)).unwrap();
    }
}

fn same_files(one: &Path, other: &Path) {
    for (name, _) in FILES {
        same(&one.join(name), &other.join(name));
    }
}

fn same(one: &Path, other: &Path) {
    assert!(
        std::fs::read(one).unwrap() == std::fs::read(other).unwrap(),
        "{}",
        other.display()
    );
}

#[test]
#[ignore = "needs ncftpput, ncftpget"]
fn ncftp_puts_and_gets() {
    let server = ready();
    let files = directory(&server, "files");
    std::fs::write(files.join("one"), random_bytes(50_000, 1)).unwrap();
    std::fs::write(files.join("two"), b"2").unwrap();
    let port = server.port_of("ftp").to_string();
    let login = ["-u", NAME, "-p", PASSWORD, "-P", &port];
    let mut put = Command::new("ncftpput");
    put.args(login).args(["-m", "-R", "127.0.0.1", "/in"]).arg(&files);
    let output = run(&mut put);
    assert_success(&output);
    let name = files.file_name().unwrap().to_str().unwrap().to_owned();
    let copy = directory(&server, "copy");
    let mut get = Command::new("ncftpget");
    get.args(login)
        .args(["-R", "127.0.0.1"])
        .arg(&copy)
        .arg(format!("/in/{name}"));
    assert_success(&run(&mut get));
    same(&files.join("one"), &copy.join(&name).join("one"));
    same(&files.join("two"), &copy.join(&name).join("two"));
}

#[test]
#[ignore = "needs rclone"]
fn rclone_copies_checks_and_moves() {
    let server = ready();
    let files = directory(&server, "files");
    make_files(&files);
    let obscured = run(Command::new("rclone").args(["obscure", PASSWORD]));
    let obscured = assert_success(&obscured);
    let pem = server.data().join("tls/self-made.pem");
    let copy = directory(&server, "copy");
    for (listener, security) in [
        ("ftp", None),
        ("ftp", Some("--ftp-explicit-tls")),
        ("ftps", Some("--ftp-tls")),
    ] {
        let rclone = |args: &[&str]| {
            let mut command = Command::new("rclone");
            command
                .env("RCLONE_CONFIG", "/dev/null")
                .args(args)
                .args(security);
            command.args(["--retries", "1", "--ftp-host", "localhost", "--ftp-user", NAME]);
            command.args(["--ftp-port", &server.port_of(listener).to_string()]);
            command
                .args(["--ftp-pass", obscured.trim()])
                .env("SSL_CERT_FILE", &pem);
            assert_success(&run(&mut command))
        };
        let (from, to) = (files.to_str().unwrap(), copy.to_str().unwrap());
        rclone(&["copy", from, ":ftp:in"]);
        rclone(&["check", "--download", from, ":ftp:in"]);
        // Sizes and times are preserved, so that nothing is uploaded again.
        let again = rclone(&["sync", "--dry-run", "--update", from, ":ftp:in"]);
        assert_eq!(again, "");
        rclone(&["move", ":ftp:in", to]);
        same_files(&files, &copy);
        rclone(&["purge", ":ftp:in"]);
        assert_eq!(server.tree(), ["/"], "{listener} {security:?}");
    }
}

#[test]
#[ignore = "needs curl"]
fn curl_over_ipv6() {
    let server = server_with(&[("ftp", "[::1]:0")]);
    let files = directory(&server, "files");
    let bytes = random_bytes(300_000, 1);
    let (up, down) = (files.join("up"), files.join("down"));
    std::fs::write(&up, &bytes).unwrap();
    let url = format!("ftp://[::1]:{}/f", server.port_of("ftp"));
    let user = format!("{NAME}:{PASSWORD}");
    let curl = |args: &[&str], file: &Path| {
        let mut command = Command::new("curl");
        command
            .args(["-sS", "--retry", "3", "-u", &user])
            .args(args)
            .arg(file);
        run(command.arg(&url))
    };
    // Passive mode with EPSV, active mode with EPRT.
    for args in [&[][..], &["-P", "-"][..]] {
        let output = curl(&joined(args, &["-T"]), &up);
        assert_success(&output);
        assert_success(&curl(&joined(args, &["-o"]), &down));
        same(&up, &down);
    }
}

#[test]
#[ignore = "needs curl"]
fn clients_work_where_tls_and_resumption_are_required() {
    let server = server_with(&[("ftp_tls", "required"), ("ftp_resumption_required", "true")]);
    let mut ftp = Ftp::connect(&server);
    ftp.secure(&server);
    assert!(ftp.try_login(NAME));
    let files = directory(&server, "files");
    std::fs::write(files.join("up"), random_bytes(100_000, 1)).unwrap();
    let user = format!("{NAME}:{PASSWORD}");
    let url = format!("ftp://localhost:{}/up", server.port_of("ftp"));
    let mut command = Command::new("curl");
    command
        .args(["-sS", "--ssl-reqd", "--cacert"])
        .arg(server.data().join("tls/self-made.pem"));
    command.args(["-u", &user, "-T"]).arg(files.join("up")).arg(&url);
    let output = run(&mut command);
    assert_success(&output);
    assert_eq!(server.get("/up").body.len(), 100_000);
}
