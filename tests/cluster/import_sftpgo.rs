//! Twelve usual kinds of SFTPGo users can do exactly what they could before, with curl and OpenSSH.

use std::process::{Command, Stdio};

use filegrid_common::credentials;
use filegrid_harness::process::{assert_success, run, ssh_with_password};
use serde_json::{Value, json};

use crate::cluster::import_accounts::Workplace;

const PASSWORD: &str = "the old password";
/// Operations, each with the commands of `sftp`.
const OPERATIONS: [(&str, &str); 7] = [
    ("list", "ls {dir}"),
    ("download", "get {dir}/old.csv fetched"),
    ("upload", "put local {dir}/new.csv"),
    ("mkdir", "mkdir {dir}/sub"),
    ("overwrite", "put local {dir}/replaced.csv"),
    ("delete", "rm {dir}/deleted.csv"),
    ("rename", "rename {dir}/renamed.csv {dir}/other.csv"),
];
const ALL: &str = "list download upload mkdir overwrite delete rename";

struct Clients(Workplace);

impl Clients {
    /// Runs a command of `sftp` with the password, a key or both. Returns its output if it succeeds.
    fn sftp(&self, name: &str, methods: &str, command: &str) -> Option<String> {
        let (batch, server) = (self.0.write("batch", command), &self.0.server);
        let mut sftp = ssh_with_password(server, "sftp", PASSWORD);
        let options = format!(
            "BatchMode=no User={name} UserKnownHostsFile=hosts StrictHostKeyChecking=accept-new IdentitiesOnly=yes \
             IdentityAgent=none IdentityFile=key NumberOfPasswordPrompts=1 PreferredAuthentications={methods}"
        );
        sftp.args(["-F", "/dev/null"])
            .args(options.split(' ').flat_map(|option| ["-o", option]));
        sftp.args([
            "-P",
            &server.port_of("sftp").to_string(),
            "-b",
            "batch",
            "127.0.0.1",
        ]);
        let output = run(sftp.current_dir(batch.parent().unwrap()).stdin(Stdio::null()));
        output
            .status
            .success()
            .then(|| String::from_utf8(output.stdout).unwrap())
    }

    fn curl(&self, name: &str, url: &str) -> bool {
        let mut curl = Command::new("curl");
        run(curl.args([
            "-q",
            "-fsS",
            "--noproxy",
            "*",
            "-u",
            &format!("{name}:{PASSWORD}"),
            url,
        ]))
        .status
        .success()
    }

    fn has_ftp(&self, name: &str) -> bool {
        self.curl(
            name,
            &format!("ftp://127.0.0.1:{}/", self.0.server.port_of("ftp")),
        )
    }

    /// Returns the operations that work in a directory of a user, whose files are at `path` in the tree.
    fn operations(&self, (name, methods): (&str, &str), directory: &str, path: &str) -> String {
        for file in ["old", "replaced", "deleted", "renamed"] {
            self.0.server.put(&format!("{path}/{file}.csv"), b"old");
        }
        let works = |(operation, command): &(&str, &str)| {
            let output = self.sftp(name, methods, &command.replace("{dir}", directory));
            output.is_some_and(|output| *operation != "list" || output.contains("old.csv"))
        };
        OPERATIONS
            .into_iter()
            .filter(works)
            .map(|(operation, _)| operation)
            .collect::<Vec<_>>()
            .join(" ")
    }
}

fn dump(key: &str) -> Value {
    let hash = credentials::hash(PASSWORD).unwrap();
    let only = |rights: &[&str]| json!({"permissions": {"/": rights}});
    let partner = json!({"/": ["list"], "/in": ["upload", "create_dirs"], "/out": ["list", "download"]});
    let methods = [
        "publickey",
        "password",
        "keyboard-interactive",
        "publickey+keyboard-interactive",
    ];
    let users = [
        ("plain", json!({})),
        ("partner", json!({"permissions": partner})),
        ("anna@acme.example", json!({})),
        ("p521", json!({"password": "", "public_keys": [key]})),
        (
            "keeper",
            only(&["list", "download", "upload", "overwrite", "create_dirs", "rename"]),
        ),
        (
            "csv",
            json!({"filters": {"file_patterns": [{"path": "/", "allowed_patterns": ["*.csv"]}]}}),
        ),
        ("secure", json!({"filters": {"denied_protocols": ["FTP"]}})),
        ("temporary", json!({"expiration_date": 4_000_000_000_000_i64})),
        (
            "both",
            json!({"public_keys": [key], "filters": {"denied_login_methods": methods}}),
        ),
        (
            "sharer",
            json!({
                "virtual_folders": [
                    {"name": "prices", "mapped_path": "/data/shared/prices", "virtual_path": "/prices"},
                ],
                "permissions": {"/": ["*"], "/prices": ["list", "download"]},
            }),
        ),
        ("collector", only(&["list", "download", "delete"])),
        ("device", only(&["upload", "overwrite"])),
    ];
    let user = |(name, mut fields): (&str, Value)| {
        let mut user = json!({
            "status": 1, "username": name, "password": hash, "home_dir": format!("/data/{name}"),
            "permissions": {"/": ["*"]},
        });
        user.as_object_mut()
            .unwrap()
            .append(fields.as_object_mut().unwrap());
        user
    };
    json!({"users": users.map(user)})
}

#[test]
#[ignore = "needs curl, sftp, ssh-keygen"]
fn twelve_kinds_of_users_can_do_exactly_what_they_could() {
    let clients = Clients(Workplace::new());
    let (place, server) = (&clients.0, &clients.0.server);
    let directory = place.write("local", "new").parent().unwrap().to_owned();
    let mut keygen = Command::new("ssh-keygen");
    assert_success(&run(keygen
        .args(["-q", "-t", "ecdsa", "-b", "521", "-N", "", "-f", "key"])
        .current_dir(&directory)));
    place.write(
        "dump",
        dump(&std::fs::read_to_string(directory.join("key.pub")).unwrap()).to_string(),
    );
    let imported = place.import("sftpgo dump --strip /data");
    assert!(
        imported.len() == 12 && imported.iter().all(|line| line.ends_with(" true")),
        "{imported:?}"
    );

    for (name, methods, expected) in [
        ("plain", "password", ALL),
        ("anna@acme.example", "password", ALL),
        ("p521", "publickey", ALL),
        (
            "keeper",
            "password",
            "list download upload mkdir overwrite rename",
        ),
        ("csv", "password", ALL),
        ("secure", "password", ALL),
        ("temporary", "password", ALL),
        ("both", "publickey,password", ALL),
        ("sharer", "password", ALL),
        ("partner", "password", "list"),
        ("collector", "password", "list download delete"),
        ("device", "password", "upload overwrite"),
    ] {
        assert_eq!(
            clients.operations((name, methods), "", &format!("/{name}")),
            expected,
            "{name}"
        );
        assert_eq!(
            clients.has_ftp(name),
            !["p521", "secure", "both"].contains(&name),
            "{name}"
        );
    }
    for (name, directory, path, expected) in [
        ("partner", "/in", "/partner/in", "upload mkdir"),
        ("partner", "/out", "/partner/out", "list download"),
        ("sharer", "/prices", "/shared/prices", "list download"),
    ] {
        assert_eq!(
            clients.operations((name, "password"), directory, path),
            expected,
            "{name} {directory}"
        );
    }
    server.put("/csv/old.exe", b"old");
    for command in [
        "put local new.exe",
        "get old.exe",
        "rm old.exe",
        "rename old.exe old2.csv",
    ] {
        assert_eq!(clients.sftp("csv", "password", command), None, "{command}");
    }
    assert_eq!(
        ["password", "publickey"].map(|method| clients.sftp("both", method, "ls")),
        [None, None]
    );
    assert_eq!(
        place.account("temporary")["expiresAt"],
        "2096-10-02T07:06:40.000Z"
    );
}
