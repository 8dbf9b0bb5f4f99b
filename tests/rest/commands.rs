//! Tests of `filegridctl` with a single process.

use std::process::Command;

use clap::Parser as _;
use filegrid_harness::{Server, built_programs, poll, process};
use filegridctl::cli::Cli;
use serde_json::{Value, json};

/// Operator with a configuration for a server.
struct Operator(tempfile::TempDir);

impl Operator {
    fn new(server: &Server) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (port, token) = (server.port_of("admin"), server.operator_token());
        let settings = format!("admin = \"127.0.0.1:{port}\"\noperator_token = \"{token}\"\n");
        std::fs::write(directory.path().join("filegridctl.toml"), settings).unwrap();
        Self(directory)
    }

    /// Runs a command and returns its JSON output, or the error.
    fn run(&self, arguments: &[&str]) -> Result<Value, String> {
        let config = self.0.path().join("filegridctl.toml");
        let mut all = vec!["filegridctl", "--config", config.to_str().unwrap()];
        all.extend(arguments);
        let command = Cli::try_parse_from(all).unwrap();
        command.run().map(|output| output.json)
    }
}

#[test]
#[ignore = "slow"]
fn associations_and_their_users_are_created_and_changed() {
    let server = Server::start();
    let operator = Operator::new(&server);
    let run = |arguments: &[&str]| operator.run(arguments).unwrap();
    // The cluster admits the node soon after its start.
    poll(|| run(&["node", "list"])["nodes"][0].is_object());
    let made = run(&["association", "create", "Acme"]);
    let node = made["home"].as_str().unwrap();
    assert_eq!((&made["created"], &made["ready"]), (&true.into(), &true.into()));
    let key = made["associationKey"].as_str().unwrap();
    let own = "00000000-0000-4000-8000-000000000001";
    for created in [true, false] {
        let create = ["association", "create", "Own", "--key", own, "--home", node];
        assert_eq!(run(&create)["created"], created);
    }
    assert_eq!(run(&["association", "list"]).as_array().unwrap().len(), 3);
    let update = [
        "association",
        "update",
        key,
        "--name",
        "Acme Ltd",
        "--handle",
        "acme",
    ];
    let updated = run(&update);
    assert_eq!(
        (&updated["name"], &updated["handle"], &updated["ends"]),
        (&"Acme Ltd".into(), &"acme".into(), &false.into())
    );

    let scopes = "file.list file.read";
    let keys = run(&["api-user", "create", key, "--scopes", scopes, "--root", "/in"]);
    let access_key = keys["accessKey"].as_str().unwrap();
    assert!(keys["secretKey"].as_str().unwrap().starts_with("sk_"));
    let rotated = run(&["api-user", "rotate", key, access_key]);
    assert_ne!(rotated["secretKey"], keys["secretKey"]);
    let updated = run(&["api-user", "update", key, access_key, "--scopes", "all"]);
    assert!(updated["scopes"].as_str().unwrap().contains("file.delete"));
    for (command, enabled) in [("disable", false), ("enable", true)] {
        assert_eq!(run(&["api-user", command, key, access_key])["enabled"], enabled);
    }
    let users = run(&["api-user", "list", key]);
    assert_eq!(
        users,
        json!([{
            "id": access_key, "accessKey": access_key, "scopes": updated["scopes"], "root": "/in", "description": "",
            "expiresAt": null, "enabled": true, "createdAt": users[0]["createdAt"], "createdBy": "operator",
        }])
    );
    for (wrong, named) in [
        (
            &["api-user", "create", key, "--scopes", "all", "--root", "/.."][..],
            "Root",
        ),
        (&["api-user", "delete", key, "AK_nobody"], "AK_nobody"),
        (&["api-user", "rotate", key, "AK_a/b"], "AK_a/b"),
        (
            &["association", "show", "00000000-0000-4000-8000-0000000000ff"],
            "does not exist",
        ),
        (&["association", "create", "Other", "--key", own], "another name"),
        (
            &["association", "create", "x", "--home", "00000000000000ff"],
            node,
        ),
        (&["association", "delete", key], "disable it first"),
    ] {
        let refused = operator.run(wrong).unwrap_err();
        assert!(refused.contains(named), "{refused}");
    }
    run(&["api-user", "delete", key, access_key]);
    assert_eq!(run(&["api-user", "list", key]), json!([]));
    assert_eq!(run(&["association", "disable", key])["enabled"], false);
    assert_eq!(run(&["association", "delete", key])["deleted"], true);
    assert_eq!(run(&["association", "list"]).as_array().unwrap().len(), 2);
}

#[test]
fn client_options_of_an_account_are_turned_on_and_off() {
    let server = Server::start();
    let operator = Operator::new(&server);
    let options = |arguments: &str| {
        let account = operator.run(&arguments.split(' ').collect::<Vec<_>>()).unwrap();
        ["createParents", "publishUnconfirmed", "convertAscii", "allowSha1"].map(|name| account[name] == true)
    };
    let created = options("account create anna --create-parents --allow-sha1");
    assert_eq!(created, [true, false, false, true]);
    let updated = options("account update anna --publish-unconfirmed --convert-ascii --allow-sha1 false");
    assert_eq!(updated, [true, true, true, false]);
}

#[test]
#[ignore = "slow"]
fn accounts_are_created_changed_and_deleted_by_name() {
    let server = Server::start();
    let operator = Operator::new(&server);
    let run = |arguments: &[&str]| operator.run(arguments).unwrap();
    let log_in = |name: &str, password: &Value| {
        let login = json!({"username": name, "password": password});
        server.json("", "/apiaccess/login", &login).status
    };
    let created = run(&["account", "create", "anna"]);
    assert_eq!(
        (&created["chroot"], &created["accessRights"]),
        (&"/anna".into(), &"RW".into())
    );
    assert_eq!(log_in("anna", &created["password"]), 200);
    let updated = run(&[
        "account",
        "update",
        "anna",
        "--new-password",
        "--access",
        "RO",
        "--root",
        "/in",
    ]);
    assert_eq!(
        (&updated["chroot"], &updated["accessRights"]),
        (&"/in".into(), &"RO".into())
    );
    assert_eq!(log_in("anna", &updated["password"]), 200);
    assert_eq!(run(&["account", "disable", "anna"])["enabled"], false);
    assert_eq!(run(&["account", "enable", "anna"])["enabled"], true);

    let keys = tempfile::NamedTempFile::new().unwrap();
    let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJAjRd3RacziVnVOz9qHDDRQKnsxTc4KFNulJRaqEcJM anna";
    std::fs::write(&keys, key).unwrap();
    let with_key = [
        "account",
        "create",
        "robot",
        "--key",
        keys.path().to_str().unwrap(),
    ];
    let created = run(&with_key);
    assert_eq!(
        (&created["hasPassword"], &created["hasKey"]),
        (&false.into(), &true.into())
    );

    let other = run(&["association", "create", "Acme"]);
    let other = other["associationKey"].as_str().unwrap();
    let refused = operator.run(&["account", "list"]).unwrap_err();
    assert!(refused.contains("--association"), "{refused}");
    run(&["association", "update", "Acme", "--handle", "acme"]);
    for named in ["Acme", "acme", other] {
        let created = run(&["account", "create", "bert", "--association", named]);
        assert_eq!(created["login"], "bert@acme");
        for list in [
            &["account", "list", named][..],
            &["account", "list", "--association", named],
        ] {
            assert_eq!(run(list).as_array().unwrap().len(), 1);
        }
        run(&["account", "delete", "bert", "--association", named]);
    }
    let missing = ["account", "delete", "bert", "--association", "acme"];
    assert!(
        operator
            .run(&missing)
            .unwrap_err()
            .contains("bert does not exist")
    );
}

#[test]
fn nodes_accounts_and_lost_entries_are_listed() {
    let server = Server::start();
    server.add_account("anna", "a long password", "/", "RO");
    let operator = Operator::new(&server);
    let run = |arguments: &[&str]| operator.run(arguments).unwrap();
    let accounts = run(&["account", "list", server.association()]);
    assert_eq!(
        accounts,
        json!([{
            "id": accounts[0]["id"], "username": "anna", "login": "anna", "accessRights": "RO", "chroot": "/",
            "hasPassword": true, "hasKey": false, "description": "", "enabled": true,
            "maxBytes": null, "maxFiles": null, "maxSessions": null, "allowedNetworks": [],
            "uploadBytesPerSecond": null, "downloadBytesPerSecond": null,
            "usage": {"bytes": 0, "files": 0, "archivedBytes": 0, "uploadBytes": 0},
            "createdAt": accounts[0]["createdAt"], "createdBy": server.keys()[1],
        }])
    );
    assert_eq!(run(&["lost"]), json!([]));

    let nodes = run(&["node", "list"]);
    let node = nodes["nodes"][0]["id"].as_str().unwrap();
    assert_eq!(nodes["nodes"].as_array().unwrap().len(), 1);
    assert_eq!(nodes["nodes"][0]["associations"], 1);
    assert_eq!(run(&["node", "drain", node])["drained"], true);
    let refused = operator.run(&["association", "create", "late"]).unwrap_err();
    assert!(refused.contains("drained"), "{refused}");
    assert_eq!(run(&["node", "undrain", node])["drained"], false);
    assert_eq!(run(&["node", "list"])["nodes"][0]["drained"], false);
    for (wrong, named) in [
        ("00000000000000ff", "00000000000000ff"),
        ("here", "00c0ffee00c0ffee"),
    ] {
        let refused = operator.run(&["node", "drain", wrong]).unwrap_err();
        assert!(refused.contains(named), "{refused}");
    }
}

#[test]
fn status_needs_no_token_beside_the_data_and_fails_with_a_job() {
    let mut server = Server::start();
    server.allow_log("cannot write a cluster backup to a storage target");
    let home = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(server.data(), home.path().join("filegrid-data")).unwrap();
    let ctl = |arguments: &[&str]| {
        let mut command = Command::new(built_programs::directory().join("filegridctl"));
        command.env(
            "FILEGRIDCTL_ADMIN",
            format!("127.0.0.1:{}", server.port_of("admin")),
        );
        let output = process::run(command.current_dir(home.path()).args(arguments));
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    };
    let (code, text) = ctl(&["status"]);
    assert!(
        code == 0 && text.starts_with("Everything runs, but no backup"),
        "{text}"
    );
    assert!(ctl(&["setup"]).1.contains("/#setup="));
    for (command, advice) in [
        (&["backup", "file"], "filegridctl protect"),
        (&["group", "list"], "filegridctl status"),
    ] {
        let (code, text) = ctl(command);
        assert!(
            code == 1 && text.contains("needs a cluster") && text.contains(advice),
            "{text}"
        );
    }

    let check = |host| {
        server
            .ask(
                &server.token,
                "POST",
                "/targets/host/check",
                &json!({"host": host}),
            )
            .json()
    };
    assert_eq!(check("localhost")["isAllowed"], false);
    let target = json!({
        "name": "store", "kind": "s3", "endpoint": "http://127.0.0.1:9", "bucket": "files", "accessKeyId": "a",
        "secretAccessKey": "b",
    });
    let id = server.ask(&server.token, "POST", "/targets", &target).json()["id"].take();
    server.ask(
        &server.token,
        "POST",
        &format!("/targets/{}/test", id.as_str().unwrap()),
        &json!({}),
    );
    let (code, text) = ctl(&["status"]);
    assert!(
        code == 1 && text.contains("- target \"store\"") && text.contains("target_networks"),
        "{text}"
    );
    let (code, text) = ctl(&["status", "--json"]);
    assert!(
        code == 1 && serde_json::from_str::<Value>(&text).unwrap()["must_act"] == true,
        "{text}"
    );
}
