//! Tests of the end date, the protocols, the file names and the SSH factors of an account.

use std::process::Command;

use base64::Engine as _;
use filegrid_common::calendar::rfc3339;
use filegrid_common::clock::now_ms;
use filegrid_harness::process::{assert_success, run, ssh_with_password};
use filegrid_harness::sftp::{DENIED, PUT, Sftp};
use filegrid_harness::{directory, poll, tus};

use super::*;

fn change(server: &Server, fields: &Value) -> Value {
    expect(200, as_operator(server, "PATCH", "/accounts/1", fields))
}

/// Sends a request of WebDAV with the password, and returns its status.
fn dav(server: &Server, method: &str, path: &str, destination: Option<&str>) -> u16 {
    let basic = base64::prelude::BASE64_STANDARD.encode(format!("{NAME}:{PASSWORD}"));
    let basic = format!("Basic {basic}");
    let mut fields = vec![("Authorization", basic.as_str())];
    fields.extend(destination.map(|path| ("Destination", path)));
    server
        .request("", method, &format!("/dav{path}"), &fields, b"")
        .status
}

/// Returns the protocols over which the account can log in with its password.
fn open_protocols(server: &Server) -> Vec<&'static str> {
    let all = [
        ("ftp", Ftp::connect(server).try_login(NAME)),
        ("ftps", Ftp::implicit(server).try_login(NAME)),
        ("sftp", ssh_admits(server, Secret::Password(PASSWORD))),
        ("webdav", dav(server, "GET", "/missing", None) == 404),
        ("http", log_in(server, PASSWORD, None).status == 200),
    ];
    all.into_iter()
        .filter_map(|(name, works)| works.then_some(name))
        .collect()
}

#[test]
fn restrictions_are_shown_while_they_are_set_and_wrong_ones_are_refused() {
    let server = Server::start();
    let set = json!({
        "expiresAt": "2090-01-31T19:00:00+01:00", "protocols": "SFTP, http", "allowedNames": ["*.csv"],
        "deniedNames": ["secret*"], "requireKeyAndPassword": true,
    });
    anna(&server, &set);
    let shown = json!({
        "expiresAt": "2090-01-31T18:00:00.000Z", "protocols": ["sftp", "http"], "allowedNames": ["*.csv"],
        "deniedNames": ["secret*"], "requireKeyAndPassword": true,
    });
    let names = || shown.as_object().unwrap().keys();
    let read = || expect(200, server.ask(&server.token, "GET", "/ftpaccounts/id/1", NONE));
    expect(200, server.ask(&server.token, "PATCH", "/ftpaccounts", &read()));
    for account in [read(), change(&server, &json!({"description": "other"}))] {
        assert!(names().all(|name| account[name] == shown[name]), "{account}");
    }
    for wrong in [
        json!({"expiresAt": "2090-01-31T18:00:00"}),
        json!({"expiresAt": 5}),
        json!({"protocols": ["gopher"]}),
        json!({"allowedNames": ["in/*.csv"]}),
        json!({"deniedNames": [""]}),
        json!({"deniedNames": vec!["a"; 65]}),
    ] {
        let problem = expect(400, as_operator(&server, "PATCH", "/accounts/1", &wrong));
        let field = wrong.as_object().unwrap().keys().next().unwrap();
        assert!(text(&problem["field"]).eq_ignore_ascii_case(field), "{problem}");
    }
    let none = json!({
        "expiresAt": null, "protocols": [], "allowedNames": null, "deniedNames": "", "requireKeyAndPassword": false,
    });
    let account = change(&server, &none);
    assert!(names().all(|name| account.get(name).is_none()), "{account}");
}

#[test]
#[ignore = "slow"]
fn an_account_ends_at_its_time_with_its_sessions_tokens_and_links() {
    let server = Server::start();
    server.put("/home/file", b"bytes");
    anna(&server, &json!({"rsaKey": sftp::own_key()}));
    assert_eq!(open_protocols(&server).len(), 5);
    let end_ms = now_ms() + 10_000;
    change(&server, &json!({"expiresAt": rfc3339(end_ms)}));
    let (mut ftp, mut ssh) = (Ftp::login(&server), Sftp::start(&server));
    let token = token(&server, PASSWORD);
    let share = expect(
        201,
        server.ask(&token, "POST", "/shares", &json!({"paths": ["/file"]})),
    );
    let url = text(&share["url"]);
    let visit = || {
        server
            .ask("", "GET", &url[url.find("/s/").unwrap()..], NONE)
            .status
    };
    assert_eq!(visit(), 200);

    poll(|| now_ms() > end_ms);
    assert_eq!(ftp.reply().0, 421);
    assert!(ssh.has_ended());
    expect(401, server.ask(&token, "GET", "/me", NONE));
    assert_ne!(visit(), 200);
    assert_eq!(open_protocols(&server), [""; 0]);
    assert!(!ssh_admits(&server, Secret::OwnKey));
    change(&server, &json!({"expiresAt": null}));
    assert!(programs_admit(&server, PASSWORD));
}

#[test]
#[ignore = "slow"]
fn an_account_uses_only_its_protocols() {
    // Each refusal counts as a failed login, and many of those would be throttled.
    let start = |protocol: &str| {
        let server = Server::start();
        anna(
            &server,
            &json!({"rsaKey": sftp::own_key(), "protocols": [protocol]}),
        );
        server
    };
    for protocol in ["ftp", "ftps", "sftp", "webdav", "http"] {
        let server = start(protocol);
        assert_eq!(open_protocols(&server), [protocol]);
        assert_eq!(ssh_admits(&server, Secret::OwnKey), protocol == "sftp");
    }
    let server = start("ftps");
    // FTPS covers the data connections too.
    let mut ftp = Ftp::implicit(&server);
    assert!(ftp.try_login(NAME));
    ftp.upload("STOR file", b"bytes");
    ftp.expect("PROT C", 200);
    ftp.passive_port();
    ftp.expect("RETR file", 521);
    // A token does not open WebDAV.
    change(&server, &json!({"protocols": ["http"]}));
    let token = token(&server, PASSWORD);
    expect(200, server.ask(&token, "GET", "/me", NONE));
    expect(401, server.ask(&token, "GET", "/dav/file", NONE));
    // Another protocol does not tell a right password from a wrong one.
    change(&server, &json!({"protocols": ["sftp"]}));
    let detail = |password| expect(401, log_in(&server, password, None))["detail"].take();
    assert_eq!(detail(PASSWORD), detail("wrong"));
}

#[test]
fn no_way_in_gives_a_file_a_refused_name() {
    let server = Server::start();
    anna(
        &server,
        &json!({"allowedNames": ["*.csv"], "deniedNames": ["secret*"]}),
    );
    let (mut ftp, mut ssh) = (Ftp::login(&server), Sftp::start(&server));
    let token = token(&server, PASSWORD);
    let begin_tus = |name: &str| {
        let name = tus::pair("filename", name);
        let fields = [tus::VERSION, ("Upload-Length", "5"), ("Upload-Metadata", &name)];
        server.request(&token, "POST", tus::ROUTE, &fields, b"")
    };
    ftp.upload("STOR a.CSV.filepart", b"bytes");
    ftp.expect("RNFR a.CSV.filepart", 350);
    ftp.expect("RNTO a.CSV", 250);
    // Directories have any name.
    ftp.expect("MKD one", 257);
    ftp.expect("RNFR one", 350);
    ftp.expect("RNTO two", 250);
    for name in ["a.exe", "a.exe.part", "Secret.csv"] {
        ftp.passive_port();
        ftp.expect(&format!("STOR {name}"), 550);
        ftp.expect("RNFR a.CSV", 350);
        ftp.expect(&format!("RNTO {name}"), 550);
        assert_eq!(ssh.try_open(name, PUT), Err(DENIED));
        expect(403, server.upload_as(&token, &[("f", name, b"bytes")], None));
        assert_eq!(begin_tus(name).status, 403);
        assert_eq!(dav(&server, "PUT", &format!("/{name}"), None), 403);
        for method in ["COPY", "MOVE"] {
            assert_eq!(dav(&server, method, "/a.CSV", Some(&format!("/dav/{name}"))), 403);
        }
    }
    for (path, status) in [("/a.CSV", 403), ("/two", 200)] {
        expect(
            200,
            server.ask(&token, "POST", "/api/delete", &json!({"Filelist": [path]})),
        );
        let id = text(&expect(200, server.ask(&token, "GET", "/bin", NONE))["items"][0]["id"]);
        let to = json!({"to": "/restored"});
        expect(
            status,
            server.ask(&token, "POST", &format!("/bin/{id}/restore"), &to),
        );
    }
    // An upload that has begun earlier meets the new rules.
    let url = tus::url_of(&begin_tus("late.csv"));
    change(&server, &json!({"deniedNames": ["late*"]}));
    assert_eq!(tus::append(&server, &url, 0, b"bytes").status, 403);
    assert_eq!(Ftp::login(&server).listing("NLST"), ["restored"]);
}

#[test]
#[ignore = "needs sftp, ssh-keygen"]
fn openssh_logs_in_with_a_key_and_a_password_but_not_with_one_of_them() {
    let server = Server::start();
    let key = directory(&server, "keys").join("key");
    assert_success(&run(Command::new("ssh-keygen")
        .args(["-q", "-t", "ed25519", "-N", "", "-f"])
        .arg(&key)));
    let keys = std::fs::read_to_string(key.with_extension("pub")).unwrap() + &sftp::own_key();
    anna(&server, &json!({"rsaKey": keys, "requireKeyAndPassword": true}));
    assert!(!ssh_admits(&server, Secret::OwnKey));
    assert!(!ssh_admits(&server, Secret::Password(PASSWORD)));
    for second in ["password", "keyboard-interactive"] {
        let mut command = ssh_with_password(&server, "sftp", PASSWORD);
        command.args([
            "-F",
            "/dev/null",
            "-oUserKnownHostsFile=/dev/null",
            "-oStrictHostKeyChecking=no",
        ]);
        command.arg(format!("-oPreferredAuthentications=publickey,{second}"));
        command
            .args(["-oBatchMode=no", "-b", "/dev/null", "-i"])
            .arg(&key);
        command.args([
            format!("-P{}", server.port_of("sftp")),
            format!("{NAME}@127.0.0.1"),
        ]);
        assert_success(&run(&mut command));
    }
}
