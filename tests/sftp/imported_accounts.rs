//! Tests of `filegridctl import`, and of logins with the passwords that the accounts had before.
//!
//! `imported/` has files of other servers. Each account has the password `NAMEs old password`.
//!
//! | files | made by |
//! |---|---|
//! | `proftpd/` | `ftpasswd` of ProFTPD 1.3.8, with `--sha512`, `--md5` and `--des`; `--lock` for dora |
//! | `vsftpd/` | `mkpasswd -m` of Debian 12 for `pam_pwdfile`. vsftpd 3.0.3 granted the rights that the test expects. |
//! | `system/` | `useradd`, `usermod -L` and `mkpasswd` |
//! | `sftpgo.json` | written after the structures of SFTPGo 2.7 |

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Parser as _;
use filegrid_harness::Server;
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::sftp::{login, runtime};
use filegridctl::cli::Cli;
use serde_json::{Value, json};

const PUBLIC_KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJAjRd3RacziVnVOz9qHDDRQKnsxTc4KFNulJRaqEcJM anna";

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../tests/sftp/imported")
        .join(name)
}

/// Runs `filegridctl import` and returns its accounts.
fn import(server: &Server, arguments: &[&str]) -> Vec<Value> {
    let directory = tempfile::tempdir().unwrap();
    let config = directory.path().join("filegridctl.toml");
    let (port, token) = (server.port_of("admin"), server.operator_token());
    let settings = format!("admin = \"127.0.0.1:{port}\"\noperator_token = \"{token}\"\n");
    std::fs::write(&config, settings).unwrap();
    let mut all = vec!["filegridctl", "--config", config.to_str().unwrap(), "import"];
    all.extend(arguments);
    let output = Cli::try_parse_from(all).unwrap().run().unwrap();
    let accounts = output.json.as_array().unwrap().clone();
    let has_refused = accounts.iter().any(|account| account["state"] == "refused");
    assert_eq!(output.status, u8::from(has_refused), "{}", output.text);
    accounts
}

/// Returns each account as `NAME STATE RIGHTS ROOT`.
fn lines(accounts: &[Value]) -> Vec<String> {
    let line = |account: &Value| {
        let fields = ["username", "state", "accessRights", "chroot"];
        fields
            .map(|field| account[field].as_str().unwrap_or("-"))
            .join(" ")
    };
    accounts.iter().map(line).collect()
}

/// Returns the notes of an account as one text.
fn notes(accounts: &[Value], name: &str) -> String {
    let account = accounts.iter().find(|account| account["username"] == name);
    account.unwrap()["notes"].to_string()
}

/// Returns true if an account can log in over FTP.
fn logs_in_by_ftp(server: &Server, name: &str, password: &str) -> bool {
    let stream = TcpStream::connect(("127.0.0.1", server.port_of("ftp"))).unwrap();
    let mut session = BufReader::new(stream);
    let mut reply = |command: &str| {
        session.get_mut().write_all(command.as_bytes()).unwrap();
        let mut line = String::new();
        session.read_line(&mut line).unwrap();
        line
    };
    assert!(reply("").starts_with("220"));
    assert!(reply(&format!("USER {name}\r\n")).starts_with("331"));
    reply(&format!("PASS {password}\r\n")).starts_with("230")
}

/// Asserts that accounts log in with their old passwords, over FTP and SFTP, more than once.
#[track_caller]
fn assert_logins(server: &Server, names: &[&str]) {
    let runtime = runtime();
    for name in names {
        let password = format!("{name}s old password");
        assert!(logs_in_by_ftp(server, name, &password), "{name}");
        runtime.block_on(login(server, name, &password)).unwrap();
    }
    assert!(!logs_in_by_ftp(server, names[0], "another password"));
}

#[test]
fn accounts_of_proftpd_keep_their_passwords() {
    let server = Server::start();
    let (users, groups) = (file("proftpd/ftpd.passwd"), file("proftpd/ftpd.group"));
    let (users, groups) = (users.to_str().unwrap(), groups.to_str().unwrap());
    let conf = file("proftpd/proftpd.conf");
    let arguments = [
        "proftpd",
        users,
        "--strip",
        "/srv/ftp",
        "--proftpd-conf",
        conf.to_str().unwrap(),
    ];
    let planned = import(&server, &[&arguments[..], &["--dry-run"]].concat());
    let all = [
        "anna new RW /customers/anna",
        "carl refused RW /customers/carl",
        "erik@example.com new RW /customers/erik",
        "fred refused RW -",
        "dora new RW /customers/dora",
        "bert new RW /customers/bert",
    ];
    assert_eq!(lines(&planned), all);
    for (name, reason) in [
        ("carl", "new password"),
        ("fred", "/var/www/fred is not below /srv/ftp"),
        ("dora", "locked"),
    ] {
        assert!(notes(&planned, name).contains(reason), "{planned:?}");
    }
    let by_group = [
        "--group",
        "customers",
        "--group-file",
        groups,
        "--access",
        "RO",
        "--to",
        "/old",
    ];
    let members = import(&server, &[&arguments[..], &by_group].concat());
    assert_eq!(
        lines(&members),
        [
            "anna created RO /old/customers/anna",
            "dora created RO /old/customers/dora"
        ]
    );
    let imported = import(&server, &arguments);
    let states: Vec<_> = imported
        .iter()
        .map(|account| account["state"].as_str().unwrap())
        .collect();
    assert_eq!(
        states,
        ["exists", "refused", "created", "refused", "exists", "created"]
    );
    assert_logins(&server, &["anna", "bert"]);
    assert!(!logs_in_by_ftp(&server, "dora", "doras old password"));
}

#[test]
#[ignore = "slow"]
fn virtual_users_of_vsftpd_keep_their_passwords_and_rights() {
    let server = Server::start();
    let directory = tempfile::tempdir().unwrap();
    let settings = directory.path().join("vsftpd.conf");
    let common = std::fs::read_to_string(file("vsftpd/vsftpd.conf")).unwrap();
    let own = file("vsftpd/users");
    std::fs::write(&settings, format!("{common}user_config_dir={}\n", own.display())).unwrap();
    let users = file("vsftpd/passwd");
    let waived = "--waive=mkdir,anon_world_readable_only";
    let options = [
        "--vsftpd-conf",
        settings.to_str().unwrap(),
        "--strip",
        "/srv/ftp",
        waived,
    ];
    let imported = import(
        &server,
        &[&["vsftpd", users.to_str().unwrap()][..], &options].concat(),
    );
    assert_eq!(
        lines(&imported),
        [
            "anna created RW /partners/anna",
            "bert created RW /partners/bert",
            "carl created RO /partners/carl",
            "dora refused RO /partners/dora",
            "emil created RW /shared",
        ]
    );
    assert!(
        notes(&imported, "bert").contains("only list, upload, mkdir"),
        "{imported:?}"
    );
    assert_logins(&server, &["anna", "bert", "carl", "emil"]);
}

#[test]
fn accounts_convert_line_ends_if_the_other_server_did() {
    let server = Server::start();
    let directory = tempfile::tempdir().unwrap();
    let (users, conf) = (directory.path().join("users"), directory.path().join("conf"));
    let proftpd = "RequireValidShell off\nAllowOverwrite on\n";
    let vsftpd = "virtual_use_local_privs=YES\nlocal_root=/srv\nascii_upload_enable=YES\n";
    let cases = [
        ("proftpd", "", "--convert-ascii=false", false),
        ("proftpd", "", "", true),
        ("proftpd", "TransferOptions IgnoreASCII", "", false),
        ("vsftpd", "ascii_download_enable=YES", "", true),
        ("vsftpd", "", "", false),
        ("vsftpd", "", "--convert-ascii", true),
    ];
    for (id, (kind, setting, option, converts)) in (1..).zip(cases) {
        let common = if kind == "proftpd" { proftpd } else { vsftpd };
        std::fs::write(&conf, format!("{common}{setting}\n")).unwrap();
        let user = format!("user{id}:$1$LFdBbzSY$Gcptb4ralvlKeTobuhvG1/:1000:1000::/srv:/bin/false\n");
        std::fs::write(&users, user).unwrap();
        let conf = format!("--{kind}-conf={}", conf.display());
        let mut arguments = vec![kind, users.to_str().unwrap(), &conf, "--create-parents=true"];
        arguments.extend(option.split_whitespace());
        let imported = import(&server, &arguments);
        let path = format!("/ftpaccounts/id/{id}");
        let stored = server.request(&server.token, "GET", &path, &[], b"").json();
        for account in [&imported[0], &stored] {
            assert_eq!(
                account["convertAscii"].as_bool(),
                converts.then_some(true),
                "{account}"
            );
            assert_eq!(account["enabled"], true, "{account}");
        }
        assert_eq!(stored["createParents"], true);
        let is_noted = imported[0]["notes"].to_string().contains("in one direction");
        assert_eq!(is_noted, kind == "vsftpd" && setting.is_empty(), "{imported:?}");
    }
}

#[test]
#[ignore = "slow"]
fn users_of_sftpgo_keep_their_passwords_and_keys() {
    let server = Server::start();
    let dump = file("sftpgo.json");
    let imported = import(
        &server,
        &["sftpgo", dump.to_str().unwrap(), "--strip", "/srv/sftpgo"],
    );
    assert_eq!(
        lines(&imported),
        [
            "anna created RW /data/anna",
            "bert created RO /data/bert",
            "carl created RW /partners/carl",
            "dora refused RW /data/dora",
            "emil created RW /data/emil",
        ]
    );
    for (name, note) in [
        ("bert", "/private"),
        ("dora", "new password"),
        ("emil", "expired"),
        ("emil", "/srv/shared"),
    ] {
        assert!(notes(&imported, name).contains(note), "{imported:?}");
    }
    assert_logins(&server, &["anna"]);
    // Its group allows only another network.
    assert!(!logs_in_by_ftp(&server, "carl", "carls old password"));
    let accounts = format!("/admin/associations/{}/accounts", server.association());
    let accounts = server
        .ask_admin(server.operator_token(), "GET", &accounts, &Value::Null)
        .json();
    let accounts = accounts["items"].as_array().unwrap();
    let enabled: Vec<_> = accounts.iter().map(|account| &account["enabled"]).collect();
    assert_eq!(enabled, [true, false, true, false]);
    assert_eq!(
        (&accounts[0]["hasKey"], &accounts[0]["description"]),
        (&json!(true), &json!("Anna Example"))
    );
}

#[test]
#[ignore = "slow"]
fn users_of_a_system_keep_their_passwords_and_keys() {
    let server = Server::start();
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    std::fs::create_dir_all(path("home/anna/.ssh")).unwrap();
    let keys = format!("# mine\n{PUBLIC_KEY}\ncommand=\"backup\" {PUBLIC_KEY}\nssh-dss AAAA\n");
    std::fs::write(path("home/anna/.ssh/authorized_keys"), keys).unwrap();
    std::fs::create_dir(path("etc")).unwrap();
    for name in ["passwd", "shadow", "group"] {
        let text = std::fs::read_to_string(file("system").join(name)).unwrap();
        let homes = format!(":{}/", path("home").display());
        std::fs::write(path("etc").join(name), text.replace(":/home/", &homes)).unwrap();
    }
    let (etc, strip) = (path("etc"), path("home"));
    let common = [
        "system-users",
        "--etc",
        etc.to_str().unwrap(),
        "--strip",
        strip.to_str().unwrap(),
    ];
    let members = import(
        &server,
        &[&common[..], &["--group", "sftp", "--dry-run"]].concat(),
    );
    assert_eq!(
        lines(&members),
        [
            "backup refused RW -",
            "anna new RW /anna",
            "carl refused RW /carl"
        ]
    );
    assert!(notes(&members, "backup").contains("belongs to the system"));
    let imported = import(&server, &common);
    assert_eq!(
        lines(&imported),
        [
            "anna created RW /anna",
            "bert created RW /bert",
            "carl refused RW /carl",
            "dora created RW /dora",
        ]
    );
    let anna = notes(&imported, "anna");
    assert!(
        anna.contains("key 2") && anna.contains("options") && anna.contains("key 3"),
        "{anna}"
    );
    assert!(notes(&imported, "bert").contains("expired"));
    assert_logins(&server, &["anna"]);
    assert!(!logs_in_by_ftp(&server, "bert", "berts old password"));
}

#[test]
#[ignore = "needs ssh-keygen, ssh-keyscan"]
fn host_keys_of_other_servers_spare_clients_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    let (mut files, mut keys) = (Vec::new(), Vec::new());
    // The files have three formats, which OpenSSH, ProFTPD and SFTPGo use.
    for kind in ["ed25519", "ecdsa", "rsa"] {
        let path = directory.path().join(kind);
        let mut command = Command::new("ssh-keygen");
        command
            .args(["-q", "-t", kind, "-m", "PEM", "-N", "", "-f"])
            .arg(&path);
        let created = run(&mut command);
        assert_success(&created);
        let public = std::fs::read_to_string(path.with_extension("pub")).unwrap();
        keys.push(public.split(' ').take(2).collect::<Vec<_>>().join(" "));
        files.push(path.to_str().unwrap().to_owned());
    }
    let server = Server::start_with(&[("sftp_host_keys", &files.join(","))]);
    let port = server.port_of("sftp").to_string();
    let mut command = Command::new("ssh-keyscan");
    command.args(["-t", "ed25519,ecdsa,rsa", "-p", &port, "127.0.0.1"]);
    let scanned = run(&mut command);
    let scanned = assert_success(&scanned);
    for key in keys {
        assert!(scanned.contains(&key), "{key}: {scanned}");
    }
}
