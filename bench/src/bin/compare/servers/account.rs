//! System accounts for servers without accounts of their own.
//!
//! They exist only for this program, because [`crate::network`] gives it a private `/etc`.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use loadtest::cli::FtpTls;
use loadtest::tls::Trust;

use super::login::{self, PASSWORD};
use super::{Endpoint, FILES, Service};

/// System account.
pub(super) struct Account {
    name: String,
}

impl Account {
    /// Creates an account whose home directory shows `files`.
    ///
    /// Each server gets a new one: the home of an account cannot change while one of its sessions ends.
    pub(super) fn new(files: &Path) -> Result<Self, String> {
        static COUNT: AtomicU32 = AtomicU32::new(1);
        let name = format!("fgbench{}", COUNT.fetch_add(1, Ordering::Relaxed));
        // vsftpd enters the home as the account, which may not pass the parents of `files`, such as `/root`.
        let home = &Path::new("/etc").join(&name);
        std::fs::create_dir(home).map_err(|error| format!("{}: {error}", home.display()))?;
        run(Command::new("mount").arg("--bind").arg(files).arg(home), "")?;
        let options = [
            "--no-create-home",
            "--no-user-group",
            "--shell",
            "/bin/sh",
            "--home-dir",
        ];
        run(Command::new("useradd").args(options).arg(home).arg(&name), "")?;
        run(&mut Command::new("chpasswd"), &format!("{name}:{PASSWORD}\n"))?;
        run(Command::new("chown").arg(&name).arg(home), "")?;
        Ok(Self { name })
    }

    /// Returns the endpoints of an FTP server with explicit TLS.
    pub(super) fn doors(&self, address: SocketAddr, trust: &Trust) -> Result<Vec<Endpoint>, String> {
        let url = format!("ftp://{address}");
        let access = |tls| login::ftp(&self.name, tls, trust);
        Ok(vec![
            Endpoint::new(Service::Ftp, &url, access(None), FILES)?,
            Endpoint::new(Service::Ftps, &url, access(Some(FtpTls::Explicit)), FILES)?,
        ])
    }
}

/// Runs a command with `input` on its standard input.
pub(super) fn run(command: &mut Command, input: &str) -> Result<(), String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let failed = |error: std::io::Error| format!("{name}: {error}");
    let mut child = command.stdin(Stdio::piped()).spawn().map_err(failed)?;
    if let Some(mut pipe) = child.stdin.take().filter(|_| !input.is_empty()) {
        pipe.write_all(input.as_bytes()).map_err(failed)?;
    }
    let status = child.wait().map_err(failed)?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("{name} failed with {status}"))
    }
}
