//! Runs the commands of `encrypt-the-disks.md` on loop devices, and searches their raw images.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use filegrid_harness::process::{Running, assert_success, run, spawn};
use filegrid_harness::receiver::{Receiver, Reply};
use filegrid_harness::{Patience, Server, poll, ports, random_bytes};
use serde_json::json;

use crate::targets::backup_guide::{self, bash, operator, scripts_of};
use crate::targets::servers::TargetServer;

const GUIDE: &str = include_str!("../../docs/guides/encrypt-the-disks.md");
const UNITS: [&str; 2] = [
    include_str!("../../packaging/systemd/filegrid.service"),
    include_str!("../../packaging/systemd/filegrid-meta.service"),
];
/// Text in the names and contents of uploads.
const MARKER: &str = "confidential-7f3a91";
/// Text outside of the encrypted directories, which proves that the search finds plain text.
const CONTROL: &str = "public-52c8e0";
/// Mount points with their sizes in MiB. Replicas go to the disk with more free space.
const DISKS: [(&str, u32); 2] = [("root", 600), ("disk2", 800)];

/// Two filesystems on which the guide has encrypted its directories.
struct Machine(tempfile::TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        for (disk, mib) in DISKS {
            machine.run(&format!(
                "mkdir {disk}; truncate -s {mib}M {disk}.image; mkfs.ext4 -q -b 4096 -O encrypt {disk}.image
                 mount -o loop {disk}.image {disk}; echo {CONTROL} > {disk}/control"
            ));
        }
        let script = scripts_of::<2>(GUIDE, "Encrypt the directories").join("\n");
        // The calibration of passphrases takes seconds, and the user of the package does not exist.
        let script = script.replacen("fscrypt setup", "fscrypt setup --time=1ms", 1);
        machine.run(&script.replace("filegrid:filegrid", "root:root"));
        machine
    }

    fn path(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    /// Moves the paths of a script to the filesystems of the test.
    fn localize(&self, script: &str) -> String {
        let home = self.0.path().display();
        let places = [
            ("/var/lib", "/root/var/lib"),
            ("/etc", "/root/etc"),
            ("/mnt", ""),
            ("/media/key", ""),
        ];
        let script = places.iter().fold(script.to_owned(), |script, (old, new)| {
            script.replace(&format!("{old}/"), &format!("$MACHINE{new}/"))
        });
        format!("export MACHINE={home} FSCRYPT_CONF={home}/conf FSCRYPT_ROOT_MNT={home}/root\n{script}")
    }

    fn shell(&self, script: &str) -> Command {
        bash(self.0.path(), &self.localize(script))
    }

    #[track_caller]
    fn run(&self, script: &str) {
        assert_success(&run(&mut self.shell(script)));
    }

    fn contains(&self, path: &str, text: &str) -> bool {
        run(&mut self.shell(&format!("LC_ALL=C grep -rqF {text} {path}")))
            .status
            .success()
    }

    /// Asserts that a process writes only to encrypted files, apart from its log. Returns their paths.
    fn check_open_files(&self, pid: u32) -> Vec<PathBuf> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten() {
            // The mode of the link is the mode in which the file was opened.
            let is_written = entry
                .metadata()
                .is_ok_and(|link| link.permissions().mode() & 0o200 != 0);
            let is_log = entry.file_name() == "1" || entry.file_name() == "2";
            if is_written && !is_log && entry.path().is_file() {
                paths.extend(fs::read_link(entry.path()).ok().filter(|path| path.is_absolute()));
            }
        }
        let directories = [
            "root/var/lib/filegrid",
            "root/var/lib/filegrid-meta",
            "disk2/filegrid",
        ];
        let is_inside = |path: &PathBuf| directories.iter().any(|name| path.starts_with(self.path(name)));
        assert!(!paths.is_empty() && paths.iter().all(is_inside), "{paths:?}");
        paths
    }

    fn check_images(&self) {
        for (disk, _) in DISKS {
            self.run(&format!("sync -f {disk}"));
            assert!(self.contains(&format!("{disk}.image"), CONTROL), "{disk}");
            assert!(!self.contains(&format!("{disk}.image"), MARKER), "{disk}");
        }
    }

    /// Mounts the filesystems again, which makes the kernel forget their keys.
    fn reboot(&self) {
        for (disk, _) in DISKS {
            poll(|| run(Command::new("umount").arg(self.path(disk))).status.success());
            self.run(&format!("mount -o loop {disk}.image {disk}"));
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for (disk, _) in DISKS {
            let _ = Command::new("umount").arg("--lazy").arg(self.path(disk)).status();
        }
    }
}

/// Uploads a file for the write-ahead log, and a file for a blob.
fn upload_markers(node: &Server) {
    node.put(&format!("/{MARKER}/{MARKER}.txt"), MARKER.as_bytes());
    node.put(
        "/sign/large",
        &[MARKER.as_bytes(), &random_bytes(3 << 20, 1)].concat(),
    );
}

/// Starts a flow whose second step waits, so that the result of its first step stays in the spool.
fn fill_spool(node: &Server, program: &Receiver) {
    let key = node.json(
        &node.token,
        "/keys",
        &json!({"name": "own", "generate": "curve25519"}),
    );
    let flow = json!({
        "from": {"path": "/sign"}, "to": {"path": "/out"}, "after": "delete",
        "secret": "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw",
        "steps": [{"kind": "sign", "signer": key.json()["id"]}, {"kind": "call", "url": program.url()}],
    });
    let created = node.json(&node.token, "/flows", &flow);
    assert_eq!(created.status, 201, "{}", created.text());
    poll(|| !program.attempts().is_empty());
}

#[test]
#[ignore = "needs ext4-encryption, fscrypt, loop, mkfs.ext4, root"]
fn a_server_with_flows_checks_and_exports_leaves_no_plain_text() {
    let (machine, s3) = (Machine::new(), TargetServer::durable_s3());
    let program = Receiver::start_with(|_, _| Reply::Hang);
    let (data, temporary) = (
        machine.path("root/var/lib/filegrid"),
        machine.path("root/var/lib/filegrid-tmp"),
    );
    let mut node = Server::start_by(&[("webhook_networks", "127.0.0.1")], |command| {
        symlink(&data, command.get_args().nth(1).unwrap()).unwrap();
    });
    upload_markers(&node);
    backup_guide::upload_samples(&node);
    backup_guide::protect(&node, &s3);

    let [set_directory] = scripts_of(GUIDE, "Keep restores inside");
    let [check, _] = scripts_of(backup_guide::GUIDE, "Check and rehearse");
    let mut check = operator(
        &node,
        &s3,
        &machine.localize(&format!("{set_directory}\n{check}")),
    );
    let modified = |path: &Path| path.metadata().unwrap().modified().unwrap();
    let before = modified(&temporary);
    assert_success(&run(&mut check));
    assert_ne!(modified(&temporary), before, "the check has worked elsewhere");

    fill_spool(&node, &program);
    let is_spool =
        |path: &PathBuf| path.parent() == Some(&data) && path.to_string_lossy().ends_with("(deleted)");
    assert!(machine.check_open_files(node.pid()).iter().any(is_spool));
    assert!(machine.contains("/var/lib/filegrid", MARKER));
    machine.check_images();
    node.stop_in_order();

    machine.reboot();
    assert!(!data.join("state").exists());
    assert!(
        !run(&mut check).status.success(),
        "the check has worked elsewhere"
    );
    let [unlock] = scripts_of(GUIDE, "Unlock after each boot");
    machine.run(&unlock);
    backup_guide::export(&data, &temporary);
    backup_guide::assert_exported(&temporary);
    machine.check_images();
}

#[test]
#[ignore = "needs ext4-encryption, fscrypt, loop, mkfs.ext4, root"]
fn a_member_and_a_replica_on_a_further_disk_leave_no_plain_text() {
    let machine = Machine::new();
    for line in UNITS.iter().flat_map(|unit| unit.lines()) {
        match line.split_once("Directory=") {
            Some(("State", name)) => machine.run(&format!("fscrypt status /var/lib/{name}")),
            Some(("Working", path)) => machine.run(&format!("mkdir -p {path}; fscrypt status {path}")),
            other => assert_eq!(other, None, "the guide must encrypt this directory"),
        }
    }
    let address = ports::reserve_address();
    let member = Running(spawn(&mut machine.shell(&format!(
        "cd /etc/filegrid/member
         printf '%s\\n' 'listen=\"{address}\"' 'members=[\"1@{address}\"]' 'metrics=\"off\"' \
           'secret_file=\"secret\"' replicas=2 > filegrid-meta.toml
         exec filegrid-meta --config filegrid-meta.toml --data /var/lib/filegrid-meta"
    ))));
    poll(|| machine.path("root/var/lib/filegrid-meta/ports.json").exists());
    let [secret, key, more_data] = [
        "root/etc/filegrid/member/secret",
        "root/etc/filegrid/secrets.key",
        "disk2/filegrid",
    ]
    .map(|path| machine.path(path).display().to_string());
    let members = format!("1@{address}");
    let mut settings = vec![
        ("metadata_members", members.as_str()),
        ("metadata_secret_file", &secret),
        ("secrets_key", &key),
        ("relay", "127.0.0.1:0"),
    ];
    let mut primary = Server::start_with(&settings);
    primary.allow_log(" WARN ");
    upload_markers(&primary);
    settings.push(("more_data", &more_data));
    let home = tempfile::tempdir().unwrap();
    symlink(machine.path("root/var/lib/filegrid"), home.path().join("data")).unwrap();
    let mut node = Server::start_on(
        home,
        primary.keys().to_vec(),
        primary.operator_token(),
        &settings,
        |_| {},
    );
    node.allow_log(" WARN ");

    for path in [
        "/var/lib/filegrid-meta",
        "/mnt/disk2/filegrid/groups/*/shard-*/blobs",
    ] {
        Patience::CLUSTER.poll(|| machine.contains(path, MARKER).then_some(()).ok_or(path));
    }
    machine.check_open_files(member.0.id());
    machine.check_open_files(node.pid());
    Server::kill_together([&mut primary, &mut node]);
    machine.check_images();
}
