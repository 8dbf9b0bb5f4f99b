//! Programs that copy a tree to a server and back, each with its fastest settings that keep times.

use std::path::Path;
use std::process::Command;

use loadtest::run_config::{Access, SftpAccess};

use super::login::{PASSWORD, USER};
use super::programs::{Program, ours};
use super::{Endpoint, ServerEnvironment, ServerKind, Service, filegrid, minio, openssh, s3};

/// Copy of a tree.
pub(crate) struct TreeCopy<'a> {
    pub(crate) place: &'a ServerEnvironment,
    pub(crate) door: &'a Endpoint,
    pub(crate) local: &'a Path,
    /// Path below the served directory.
    pub(crate) remote: &'a str,
    pub(crate) is_upload: bool,
}

/// A program with a server.
pub(crate) struct ClientKind {
    pub(crate) name: &'static str,
    pub(crate) server: fn() -> ServerKind,
    pub(crate) service: Service,
    /// Divisor of the number of small files, for programs that would need many minutes for all.
    pub(crate) divisor: u64,
    pub(crate) command: fn(&TreeCopy<'_>) -> Result<Command, String>,
}

/// Returns all programs, ours first.
pub(crate) fn all() -> Vec<ClientKind> {
    use Service::{Ftp, Http, Sftp};
    vec![
        kind("filegridctl, filegrid", filegrid::kind, Http, 1, |copy| {
            filegridctl(copy, copy.place.program.as_deref())
        }),
        kind("rclone, 16 transfers, MinIO", minio::kind, Http, 40, |copy| {
            rclone_s3(copy, 16)
        }),
        kind("rclone, 64 transfers, MinIO", minio::kind, Http, 40, |copy| {
            rclone_s3(copy, 64)
        }),
        kind("rclone, 256 transfers, MinIO", minio::kind, Http, 40, |copy| {
            rclone_s3(copy, 256)
        }),
        kind("rclone, 16 transfers, OpenSSH", openssh::kind, Sftp, 40, |copy| {
            rclone_sftp(copy, 16)
        }),
        kind("rclone, 64 transfers, OpenSSH", openssh::kind, Sftp, 40, |copy| {
            rclone_sftp(copy, 64)
        }),
        kind("rsync, OpenSSH", openssh::kind, Sftp, 1, rsync),
        kind(
            "WebDAV of rclone, 32 transfers, filegrid",
            filegrid::kind,
            Http,
            40,
            rclone_webdav,
        ),
        kind("lftp, 32 transfers, filegrid", filegrid::kind, Ftp, 40, lftp),
    ]
}

/// Returns the programs of `--baseline`.
pub(crate) fn baseline() -> ClientKind {
    kind(
        "filegridctl, baseline",
        filegrid::baseline,
        Service::Http,
        1,
        |copy| filegridctl(copy, copy.place.baseline.as_deref()),
    )
}

fn kind(
    name: &'static str,
    server: fn() -> ServerKind,
    service: Service,
    divisor: u64,
    command: fn(&TreeCopy<'_>) -> Result<Command, String>,
) -> ClientKind {
    ClientKind {
        name,
        server,
        service,
        divisor,
        command,
    }
}

impl TreeCopy<'_> {
    /// Returns source and destination. `prefix` names the server.
    fn ends(&self, prefix: &str) -> [String; 2] {
        let local = format!("{}/", self.local.display());
        let remote = format!("{prefix}{}{}/", self.door.base, self.remote);
        if self.is_upload {
            [local, remote]
        } else {
            [remote, local]
        }
    }

    /// Returns the user and the key file of an SSH server.
    fn ssh_login(&self) -> Result<(&str, String), String> {
        match &self.door.access {
            Access::Sftp(SftpAccess {
                user, key: Some(key), ..
            }) => Ok((user, key.display().to_string())),
            _ => Err("the server has no key".to_owned()),
        }
    }
}

/// Returns the `filegridctl` beside a node's program, or else beside this one.
fn filegridctl(copy: &TreeCopy<'_>, node: Option<&Path>) -> Result<Command, String> {
    let program = node
        .map(|node| node.with_file_name("filegridctl"))
        .or_else(|| ours("filegridctl"));
    let mut command = Command::new(program.ok_or("filegridctl is not built")?);
    command
        .arg(if copy.is_upload { "push" } else { "pull" })
        .args(copy.ends(""))
        .arg(format!("--server=http://{}", copy.door.target.authority))
        .envs([("FILEGRIDCTL_USERNAME", USER), ("FILEGRIDCTL_PASSWORD", PASSWORD)])
        .env("XDG_STATE_HOME", copy.local.with_file_name("state"));
    Ok(command)
}

/// Returns rclone with the settings of a remote. As variables, versions that lack one ignore it.
fn rclone(copy: &TreeCopy<'_>, transfers: u32, settings: &[(&str, &str)]) -> Result<Command, String> {
    let mut command = Program::need("rclone")?.command();
    command
        .args(["copy", "--config=", "--create-empty-src-dirs"])
        .args(["transfers", "checkers"].map(|option| format!("--{option}={transfers}")))
        .args(copy.ends("remote:"))
        .envs(
            settings
                .iter()
                .map(|(name, value)| (format!("RCLONE_CONFIG_REMOTE_{name}"), value)),
        )
        // Its S3 client fails with this variable.
        .env_remove("AWS_CA_BUNDLE");
    Ok(command)
}

fn rclone_s3(copy: &TreeCopy<'_>, transfers: u32) -> Result<Command, String> {
    let endpoint = format!("http://{}", copy.door.target.authority);
    let settings = [
        ("TYPE", "s3"),
        ("PROVIDER", "Minio"),
        ("ENDPOINT", &endpoint),
        ("ACCESS_KEY_ID", s3::KEY_ID),
        ("SECRET_ACCESS_KEY", s3::SECRET),
        ("NO_CHECK_BUCKET", "true"),
        ("NO_HEAD", "true"),
    ];
    rclone(copy, transfers, &settings)
}

fn rclone_sftp(copy: &TreeCopy<'_>, transfers: u32) -> Result<Command, String> {
    let ((user, key), port) = (copy.ssh_login()?, copy.door.target.port.to_string());
    let settings = [
        ("TYPE", "sftp"),
        ("HOST", &copy.door.target.host),
        ("PORT", &port),
        ("USER", user),
        ("KEY_FILE", &key),
        ("SHELL_TYPE", "none"),
        ("DISABLE_HASHCHECK", "true"),
    ];
    let mut command = rclone(copy, transfers, &settings)?;
    command.env("RCLONE_INPLACE", "true");
    Ok(command)
}

fn rclone_webdav(copy: &TreeCopy<'_>) -> Result<Command, String> {
    let obscured = Program::need("rclone")?
        .command()
        .args(["obscure", PASSWORD])
        .output();
    let password = String::from_utf8_lossy(&obscured.map_err(|error| error.to_string())?.stdout).into_owned();
    let url = format!("http://{}/dav", copy.door.target.authority);
    let settings = [
        ("TYPE", "webdav"),
        ("URL", &url),
        ("VENDOR", "owncloud"),
        ("USER", USER),
        ("PASS", password.trim()),
        ("PACER_MIN_SLEEP", "0"),
    ];
    rclone(copy, 32, &settings)
}

fn rsync(copy: &TreeCopy<'_>) -> Result<Command, String> {
    let ((user, key), target) = (copy.ssh_login()?, &copy.door.target);
    let ssh = format!(
        "ssh -F none -i {key} -p {} -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null",
        target.port
    );
    let mut command = Program::need("rsync")?.command();
    command
        .args(["-rt", "-e", &ssh])
        .args(copy.ends(&format!("{user}@{}:", target.host)));
    Ok(command)
}

fn lftp(copy: &TreeCopy<'_>) -> Result<Command, String> {
    let ([from, to], reverse) = (copy.ends(""), if copy.is_upload { "-R" } else { "" });
    let script = format!(
        "set ftp:ssl-allow no; open -u {USER},{PASSWORD} ftp://{}; \
         mirror {reverse} --parallel=32 --no-perms '{from}' '{to}'",
        copy.door.target.authority
    );
    let mut command = Program::need("lftp")?.command();
    command.args(["-c", &script]);
    Ok(command)
}
