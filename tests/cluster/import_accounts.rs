//! Tests that `filegridctl import` grants no more than the other server did, and refuses wrong files.

use std::path::PathBuf;
use std::process::{Command, Output};

use filegrid_harness::Server;
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) const HASH: &str = "$1$w4VTv7/F$r6jbZM78o3YeA4N0edQBS/";
const VSFTPD_CONF: &str =
    "guest_enable=YES\nwrite_enable=YES\nvirtual_use_local_privs=YES\nlocal_root=/srv\n";
const VSFTPD: &str = "vsftpd users --vsftpd-conf vsftpd.conf";

/// A node, and a directory in which `filegridctl` runs.
pub(crate) struct Workplace {
    pub(crate) server: Server,
    directory: TempDir,
}

impl Workplace {
    pub(crate) fn new() -> Self {
        Self {
            server: Server::start(),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        path
    }

    pub(crate) fn command(&self, arguments: &str) -> Command {
        let mut command = self.server.operator_command();
        command
            .current_dir(self.directory.path())
            .args(arguments.split(' '));
        command
    }

    fn run(&self, arguments: &str) -> Output {
        self.command(arguments).output().unwrap()
    }

    /// Returns the message of a command that must fail.
    pub(crate) fn failure(&self, arguments: &str) -> String {
        let output = self.run(arguments);
        let message = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{arguments}: {message}");
        message
    }

    /// Runs an import, and returns each account as `NAME RIGHTS ENABLED RESTRICTIONS`.
    pub(crate) fn import(&self, arguments: &str) -> Vec<String> {
        let output = self.run(&format!("--json import {arguments}"));
        let errors = String::from_utf8_lossy(&output.stderr);
        let accounts: Vec<Value> =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{errors}"));
        let line = |account: &Value| {
            let fields =
                ["username", "accessRights", "enabled", "restrictions"].map(|name| account[name].to_string());
            fields
                .join(" ")
                .replace(['"', '[', ']'], "")
                .trim_end()
                .to_owned()
        };
        accounts.iter().map(line).collect()
    }

    /// Returns an account as the node has it.
    pub(crate) fn account(&self, name: &str) -> Value {
        serde_json::from_slice(&self.run(&format!("--json account show {name}")).stdout).unwrap()
    }
}

#[test]
fn restrictions_of_vsftpd_are_applied_or_disable_the_account() {
    let place = Workplace::new();
    let users = [
        (
            "anna",
            "cmds_allowed=PASV,CWD,LIST,RETR\nlocal_max_rate=5000",
            "RO true",
        ),
        ("bert", "cmds_denied=dele, RNFR", "RW true"),
        ("carl", "dirlist_enable=NO", "RW true"),
        (
            "dora",
            "deny_file=*.key\nnew_setting=NO",
            "RW false deny_file,new_setting",
        ),
        ("emil", "# banned", "RW false"),
        (
            "fred",
            "virtual_use_local_privs=NO",
            "RO false anon_world_readable_only",
        ),
        ("gina", "idle_session_timeout=5\ntcp_wrappers=NO", "RW true"),
    ];
    let lines = users.map(|(name, _, _)| format!("{name}:{HASH}\n\n"));
    place.write("users", format!("# FTP users\n#gone:{HASH}\n{}", lines.concat()));
    let lists = "user_config_dir=own\nuserlist_enable=YES\nuserlist_file=banned\n";
    place.write("vsftpd.conf", format!("{VSFTPD_CONF}{lists}"));
    assert!(
        place
            .failure(&format!("import {VSFTPD}"))
            .contains("user_config_dir")
    );
    for (name, settings, _) in users {
        place.write(&format!("own/{name}"), settings);
    }
    assert!(
        place
            .failure(&format!("import {VSFTPD}"))
            .contains("userlist_file")
    );
    place.write("banned", "emil\r\n");
    let waived = place.import(&format!("{VSFTPD} --dry-run --waive delete,rename,deny_file"));
    assert_eq!(
        [&waived[1], &waived[3]],
        ["bert RW true", "dora RW false new_setting"]
    );
    assert_eq!(
        place.import(VSFTPD),
        users.map(|(name, _, result)| format!("{name} {result}"))
    );
    let rights = json!(["list", "download", "upload", "mkdir", "overwrite"]);
    assert_eq!(place.account("bert")["rights"], rights);
    assert_eq!(place.account("anna")["downloadBytesPerSecond"], 5000);
    assert_eq!(place.account("dora")["enabled"], false);
    place.write("own/gina", "write_enable=NO\nhide_file=*");
    let again = String::from_utf8(place.run(&format!("import {VSFTPD}")).stdout).unwrap();
    assert!(
        again.contains("would be disabled: hide_file") && again.contains("it keeps RW in /srv"),
        "{again}"
    );
}

#[test]
fn a_hash_in_a_database_never_becomes_the_password() {
    let place = Workplace::new();
    place.write("vsftpd.conf", VSFTPD_CONF);
    place.write(
        "users",
        "anna\nuUxEQ/875sbqQ\nbert\n$7$CU..../....salt$digits\ncarl\n*\ndora\nplain text\n",
    );
    assert_eq!(
        place.import(VSFTPD),
        ["anna RW null", "bert RW null", "carl RW null", "dora RW true"]
    );
}

#[test]
fn users_of_sftpgo_keep_their_expiry_protocols_names_and_factors() {
    let place = Workplace::new();
    let user = |name: &str, filters: Value| {
        json!({
            "username": name, "status": 1, "password": HASH, "home_dir": "/a", "permissions": { "/": ["*"] },
            "expiration_date": 4_102_444_800_000_i64, "filters": filters,
        })
    };
    let patterns = |path| json!({ "file_patterns": [{ "path": path, "allowed_patterns": ["*.csv"] }] });
    let single = ["publickey", "password", "keyboard-interactive"];
    let users = [
        user("anna", json!({ "denied_protocols": ["FTP"] })),
        user("bert", patterns("/")),
        user("carl", json!({ "denied_login_methods": single })),
        user("dora", patterns("/in")),
        user("emil", json!({ "denied_login_methods": ["password"] })),
        user(
            "fred",
            json!({ "denied_protocols": ["FTP", "SSH", "DAV", "HTTP"] }),
        ),
    ];
    place.write("dump", json!({ "users": users }).to_string());
    let expected = [
        "anna RW true",
        "bert RW true",
        "carl RW true",
        "dora RW false file_patterns",
        "emil RW false denied_login_methods",
        "fred RW false",
    ];
    assert_eq!(place.import("sftpgo dump"), expected);
    let [anna, bert, carl] = ["anna", "bert", "carl"].map(|name| place.account(name));
    assert_eq!(anna["expiresAt"], "2100-01-01T00:00:00.000Z");
    assert_eq!(anna["protocols"], json!(["sftp", "webdav", "http"]));
    assert!(bert["allowedNames"] == json!(["*.csv"]) && bert["strictNames"] == true);
    assert_eq!(
        (&carl["requireKeyAndPassword"], &carl["protocols"]),
        (&json!(true), &json!(["sftp"]))
    );

    let shown = place
        .run("account update anna --protocols= --denied-names *.exe,*.bat")
        .stdout;
    let lines = "\nExpires at: 2100-01-01T00:00:00.000Z\nDenied names: *.exe, *.bat\n";
    assert!(String::from_utf8(shown).unwrap().ends_with(lines));
    place.write(
        "dump",
        json!({ "users": [user("gina", patterns("/"))] }).to_string(),
    );
    assert_eq!(
        place.import("sftpgo dump --waive expiry,file_patterns"),
        ["gina RW true"]
    );
    let gina = place.account("gina");
    assert!(
        gina["expiresAt"].is_null() && gina["allowedNames"].is_null(),
        "{gina}"
    );
}

#[test]
fn restrictions_of_sftpgo_are_applied_or_disable_the_account() {
    let place = Workplace::new();
    let user = |name: &str, mut user: Value| {
        let common = json!({ "username": name, "status": 1, "password": HASH, "home_dir": "/a" });
        user.as_object_mut()
            .unwrap()
            .extend(common.as_object().unwrap().clone());
        user["permissions"]["/"] = json!(["*"]);
        user
    };
    let groups = json!([{ "name": "first", "type": 1 }, { "name": "second", "type": 2 }]);
    let first = json!({ "quota_size": 1, "quota_files": 7, "upload_bandwidth": 2, "max_sessions": 3 });
    let dump = json!({
        "users": [
            user("anna", json!({ "quota_size": 5000, "groups": groups, "filters": { "allowed_ip": ["10.0.0.0/8"] } })),
            user("bert", json!({ "groups": [{ "name": "third", "type": 2 }] })),
            user("carl", json!({ "new_field": 1, "filters": { "denied_ip": ["10.0.0.0/8"] } })),
            user("dora", json!({ "expiration_date": i64::MAX, "groups": [{ "name": "gone", "type": 1 }] })),
        ],
        "groups": [
            { "name": "first", "user_settings": first },
            { "name": "second", "user_settings": { "filters": { "allowed_ip": ["192.0.2.0/24"] } } },
            { "name": "third", "user_settings": { "permissions": { "/private": ["list"] } } },
        ],
    });
    place.write("dump", dump.to_string());
    let expected = [
        "anna RW true",
        "bert RW true",
        "carl RW false denied_ip,new_field",
        "dora RW false groups",
    ];
    assert_eq!(place.import("sftpgo dump"), expected);
    assert_eq!(
        place.account("bert")["folders"],
        json!([{"name": "private", "rights": ["list"]}])
    );
    let anna = place.account("anna");
    let limits = ["maxBytes", "maxFiles", "uploadBytesPerSecond", "maxSessions"].map(|name| &anna[name]);
    assert_eq!(limits, [5000, 7, 2048, 3]);
    assert_eq!(anna["allowedNetworks"], json!(["10.0.0.0/8", "192.0.2.0/24"]));
}

#[test]
#[ignore = "slow"]
fn restrictions_of_proftpd_disable_the_accounts() {
    let place = Workplace::new();
    place.write("users", format!("anna:{HASH}:2001:2001::/srv/anna:/bin/false\n"));
    let harmless = "RequireValidShell off\nAllowOverwrite on\nDefaultRoot ~\nInclude conf.d/\n\
                    <Anonymous ~ftp>\n <Limit WRITE>\n  DenyAll\n </Limit>\n</Anonymous>\n";
    place.write("proftpd.conf", harmless);
    for (more, result) in [
        ("SQLConnectInfo db user \\\n secret", "anna RW true"),
        (
            "<Limit WRITE>\n DenyUser anna\n</Limit>",
            "anna RW false DenyUser",
        ),
        (
            "DefaultRoot ~/in\nAllowOverwrite off",
            "anna RW false DefaultRoot",
        ),
    ] {
        place.write("conf.d/more.conf", more);
        assert_eq!(
            place.import("proftpd users --proftpd-conf proftpd.conf --dry-run"),
            [result]
        );
    }
}

#[test]
fn a_grant_in_a_section_does_not_count_for_all() {
    let place = Workplace::new();
    let passwd = ["anna:x:1000:7", "bert:x:1001:8"].map(|user| format!("{user}::/none:/bin/false\n"));
    place.write("etc/passwd", passwd.concat());
    place.write("etc/shadow", format!("anna:{HASH}:\nbert:{HASH}:\n"));
    place.write("etc/group", "sftp:x:7:\n");
    let sshd = "Include missing/*.conf\nMatch Group sftp\n ForceCommand internal-sftp\n";
    place.write("etc/ssh/sshd_config", sshd);
    let import = || place.import("system-users --etc etc --dry-run");
    assert_eq!(import(), ["anna RW true", "bert RW false shell"]);
    let proftpd = "<IfUser bert>\nAllowOverwrite on\n</IfUser>\n<Global>\nRequireValidShell off\n</Global>\n";
    place.write("etc/proftpd.conf", proftpd);
    place.import("system-users --etc etc");
    let rights = json!(["list", "download", "upload", "mkdir", "delete", "rename"]);
    assert_eq!(place.account("anna")["rights"], rights);
}

#[test]
fn restrictions_of_system_users_are_applied_or_disable_the_account() {
    let place = Workplace::new();
    let users = [
        ("anna", "/bin/sh", "20000:0:99999:7::", "RO true"),
        ("bert", "/sbin/nologin", "20000:0:99999:7::", "RO false shell"),
        ("carl", "/bin/sh", "20000:0:1:7::99999", "RO false password-age"),
        ("dora", "/bin/sh", "20000:0:99999:7::", "RO false ftpusers"),
    ];
    let passwd = users.map(|(name, shell, _, _)| format!("{name}:x:1000:1000::/none/{name}:{shell}\n"));
    place.write("etc/passwd", passwd.concat());
    place.write(
        "etc/shadow",
        users
            .map(|(name, _, days, _)| format!("{name}:{HASH}:{days}:\n"))
            .concat(),
    );
    place.write("etc/ftpusers", "root\ndora\n");
    place.write("etc/vsftpd.conf", "local_enable=YES\n");
    let import = || place.import("system-users --etc etc --dry-run");
    assert_eq!(
        import(),
        users.map(|(name, _, _, result)| format!("{name} {result}"))
    );
    place.write(
        "etc/ssh/sshd_config",
        "Include /etc/ssh/more/*.conf\nUsePAM yes\n",
    );
    place.write(
        "etc/ssh/more/a.conf",
        "DenyUsers anna\nForceCommand internal-sftp -R\n",
    );
    assert_eq!(import()[0], "anna RO false DenyUsers,ForceCommand");
}

#[test]
fn the_wrong_file_is_no_successful_import() {
    let place = Workplace::new();
    place.write("vsftpd.conf", VSFTPD_CONF);
    for (import, content, cause) in [
        (
            "sftpgo users",
            r#"{"error":"token is unauthorized"}"#,
            "token is unauthorized",
        ),
        ("sftpgo users", r#"{"common":{},"sftpd":{}}"#, "no list of users"),
        ("sftpgo users", r#"{"users":[]}"#, "no accounts in users"),
        (VSFTPD, "", "no accounts in users"),
        (VSFTPD, "\0\0\0\0\x01\0\0\0\0\0\0\0a\x15\x06\0", "db_dump -p"),
        (VSFTPD, VSFTPD_CONF, "users, line 1"),
        ("proftpd users", "# nobody\n", "no accounts in users"),
    ] {
        place.write("users", content);
        let message = place.failure(&format!("import {import}"));
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn partners_come_from_a_spreadsheet_and_from_the_command_line() {
    let place = Workplace::new();
    let output = |arguments: &str| {
        let output = place.run(arguments);
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(output("account create acme --role partner").contains("role partner in /partners/acme"));
    let changed = output("account update acme --allow-sharing true");
    assert!(
        changed.contains("Role: partner\nDiffers from its role in: allowSharing"),
        "{changed}"
    );

    place.write("partners.csv", "Username;Email\nacme;\nbeta;b@example.com\n");
    let preview = output("import csv partners.csv --role partner --dry-run");
    assert!(
        preview.contains("would create beta: partner in /partners/beta") && preview.contains("skipped acme")
    );
    place.failure("account show beta");
    output("import csv partners.csv --role partner");
    assert!(output("account show beta").contains("Sharing: forbidden"));

    place.write("faulty.csv", "username,email\ngamma,nowhere\n,a@example.com\n");
    let message = place.failure("import csv faulty.csv --role partner");
    assert!(
        message.contains("\nline 2: Email") && message.contains("\nline 3: "),
        "{message}"
    );
}
