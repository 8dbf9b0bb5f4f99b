//! Command line of a node under test.

use std::io::{Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::OnceLock;

use filegrid_common::atomic_file;
use rcgen::{KeyPair, PKCS_RSA_SHA256, RsaKeySize};
use russh::keys::decode_secret_key;
use russh::keys::ssh_key::LineEnding;

use crate::built_programs::node_program;
use crate::{process, watchdog};

/// Returns the program under test. The variable `FILEGRID` may have the absolute path of another build.
pub fn program() -> PathBuf {
    watchdog::watch();
    std::env::var_os("FILEGRID").map_or_else(node_program, PathBuf::from)
}

/// Returns the file with the RSA host key of all test nodes, which saves each of them a second.
fn rsa_host_key() -> &'static Path {
    static PATH: OnceLock<PathBuf> = OnceLock::new();
    PATH.get_or_init(|| {
        let path = std::env::current_exe()
            .unwrap()
            .with_file_name("ssh_host_rsa_key");
        if !path.exists() {
            let key = KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_3072).unwrap();
            // A node reads the format of OpenSSH without arithmetic.
            let key = decode_secret_key(&key.serialize_pem(), None).unwrap();
            atomic_file::create(&path, key.to_openssh(LineEnding::LF).unwrap().as_bytes()).unwrap();
        }
        path
    })
}

/// Returns the command of a small node whose listeners have free ports of 127.0.0.1.
pub fn node_command(data: &Path) -> Command {
    node_command_with(data, &[])
}

/// Returns a command like [`node_command`], with changes to the configuration.
pub fn node_command_with(data: &Path, settings: &[(&str, &str)]) -> Command {
    let mut command = Command::new(program());
    let setting = |name: &str| Some(settings.iter().rfind(|(key, _)| *key == name)?.1);
    command.arg("--data").arg(data);
    command.args(["--shards", setting("shards").unwrap_or("2")]);
    // A passive node takes its listeners only from options.
    for listener in ["listen", "listen_tls", "admin", "metrics"] {
        command.arg(format!("--{}", listener.replace('_', "-")));
        command.arg(setting(listener).unwrap_or("127.0.0.1:0"));
    }
    for listener in ["FILEGRID_FTP", "FILEGRID_FTPS", "FILEGRID_SFTP"] {
        command.env(listener, "127.0.0.1:0");
    }
    command.env("FILEGRID_TEST_SSH_RSA_KEY", rsa_host_key());
    command.envs([("FILEGRID_LOG_SEGMENT_MIB", "8"), ("FILEGRID_LOW_WATER_MIB", "1")]);
    for (key, value) in settings {
        command.env(format!("FILEGRID_{}", key.to_uppercase()), value);
    }
    command
}

/// Starts a node that must fail, and returns its output. Kills it and panics if it keeps running.
///
/// `limits` are options of `ulimit` such as `-n 12`, or empty.
#[track_caller]
pub fn failed_start(node: &Command, limits: &str) -> Output {
    let limits = if limits.is_empty() {
        String::new()
    } else {
        format!("ulimit {limits} &&")
    };
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{limits} exec \"$@\""), "sh"]);
    shell.arg(node.get_program()).args(node.get_args());
    shell.envs(node.get_envs().filter_map(|(name, value)| Some((name, value?))));
    shell.current_dir(node.get_current_dir().unwrap_or(Path::new(".")));
    let files = [(); 2].map(|()| tempfile::tempfile().unwrap());
    shell.stdin(Stdio::null()).stdout(files[0].try_clone().unwrap());
    shell.stderr(files[1].try_clone().unwrap());
    let status = process::wait(&mut process::spawn(&mut shell));
    let [stdout, stderr] = files.map(|mut file| {
        let mut bytes = Vec::new();
        file.rewind().and_then(|()| file.read_to_end(&mut bytes)).unwrap();
        bytes
    });
    assert!(!status.success(), "{}", String::from_utf8_lossy(&stderr));
    Output {
        status,
        stdout,
        stderr,
    }
}
