//! What an operator still has after the loss of all machines.

use std::path::Path;
use std::process::{Command, Output};
use std::sync::Arc;

use filegrid_common::atomic_file;
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Server, program};
use tempfile::TempDir;

use super::bucket::Bucket;

/// Settings with which tenants reach the buckets of the tests.
pub(crate) const SETTINGS: [(&str, &str); 1] = [("target_networks", "127.0.0.1")];

/// The bucket and the secrets key, and the credentials with which a test logs in afterwards.
pub(crate) struct RecoveryKit {
    bucket: Arc<Bucket>,
    pub(crate) secrets_key: Vec<u8>,
    keys: Vec<String>,
    operator_token: String,
}

/// Result of `filegrid restore`.
pub(crate) struct Restored {
    /// Parent of `DATA`.
    directory: TempDir,
    pub(crate) output: Output,
}

impl RecoveryKit {
    /// Creates the kit of a single server.
    pub(crate) fn new(node: &Server, bucket: &Arc<Bucket>) -> Self {
        Self::with_key(node, bucket, &node.data().join("secrets.key"))
    }

    pub(crate) fn with_key(node: &Server, bucket: &Arc<Bucket>, secrets_key: &Path) -> Self {
        Self {
            bucket: Arc::clone(bucket),
            secrets_key: std::fs::read(secrets_key).unwrap(),
            keys: node.keys().to_vec(),
            operator_token: node.operator_token().to_owned(),
        }
    }

    /// Returns `filegrid restore` without a bucket. Its temporary files go to `scratch`.
    pub(crate) fn command_in(&self, directory: &Path, scratch: &Path) -> Command {
        atomic_file::create(&directory.join("key"), &self.secrets_key).unwrap();
        let mut command = Command::new(program());
        command.current_dir(directory).env("TMPDIR", scratch);
        command.envs([("FILEGRID_LOG_SEGMENT_MIB", "8"), ("FILEGRID_LOW_WATER_MIB", "1")]);
        command.env("FILEGRID_TARGET_NETWORKS", "127.0.0.1");
        command.args(["restore", "--data=data", "--secrets-key=key"]);
        command
    }

    /// Runs `filegrid restore` in a new directory.
    pub(crate) fn restore(&self, options: &[&str]) -> Restored {
        self.restore_by(options, |_| {})
    }

    /// Works like [`Self::restore`] with a changed command.
    pub(crate) fn restore_by(&self, options: &[&str], change: impl FnOnce(&mut Command)) -> Restored {
        let (directory, scratch) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut command = self.command_in(directory.path(), scratch.path());
        change(&mut command);
        let output = run(command.args(self.bucket.restore_options()).args(options));
        assert_eq!(
            scratch.path().read_dir().unwrap().count(),
            0,
            "temporary files remain"
        );
        Restored { directory, output }
    }

    /// Runs `filegrid restore --check`, asserts its exit code, and returns what it has printed.
    #[track_caller]
    pub(crate) fn check(&self, code: i32) -> String {
        let checked = self.restore(&["--check"]);
        assert_eq!(checked.output.status.code(), Some(code), "{}", checked.text());
        assert!(!checked.has_data());
        checked.text()
    }

    /// Runs `filegrid restore --export`, asserts its exit code, and returns what it has printed.
    #[track_caller]
    pub(crate) fn export(&self, directory: &Path, options: &[&str], code: i32) -> String {
        let exported = self.restore(&[&["--export", directory.to_str().unwrap()], options].concat());
        assert_eq!(exported.output.status.code(), Some(code), "{}", exported.text());
        assert!(!exported.has_data());
        exported.text()
    }

    /// Starts a server on the result of a successful restore.
    #[track_caller]
    pub(crate) fn start(&self, restored: Restored, options: &[&str]) -> Server {
        assert_success(&restored.output);
        let (keys, token) = (self.keys.clone(), &self.operator_token);
        let mut node = Server::start_on(restored.directory, keys, token, &SETTINGS, |command| {
            command.args(options);
        });
        allow_loss(&mut node);
        node
    }

    /// Restores and starts the server.
    #[track_caller]
    pub(crate) fn recover(&self) -> Server {
        self.start(self.restore(&[]), &[])
    }
}

impl Restored {
    /// Returns standard output and standard error.
    pub(crate) fn text(&self) -> String {
        String::from_utf8([&self.output.stdout[..], &self.output.stderr[..]].concat()).unwrap()
    }

    pub(crate) fn has_data(&self) -> bool {
        self.directory.path().join("data").exists()
    }
}

/// Allows the messages of a node that has lost its files.
pub(crate) fn allow_loss(node: &mut Server) {
    for message in [
        " WARN ",
        "another start has had this number",
        "this node has lost the files of an association",
        "this node had lost all files",
        "knows files or directories that this node has lost",
        "no mirror has some lost files",
    ] {
        node.allow_log(message);
    }
}
