//! Quotas under test, and commands of clients with the account `anna`.

use std::process::Command;

use filegrid_harness::limits::set_limits;
use filegrid_harness::process::ssh_with_password;
use filegrid_harness::{Response, Server, directory};
use serde_json::{Value, json};

pub(crate) const NAME: &str = "anna";
/// Scripts of clients contain it unquoted.
pub(crate) const PASSWORD: &str = "secret";

/// Starts a server with the account `anna`, and sets limits of its association.
pub(crate) fn server(limits: &Value) -> Server {
    server_with(&[], limits)
}

pub(crate) fn server_with(settings: &[(&str, &str)], limits: &Value) -> Server {
    let server = Server::start_with(settings);
    server.add_account(NAME, PASSWORD, "/", "RW");
    set_limits(&server, None, limits);
    server
}

/// Returns all bytes that the association stores.
#[track_caller]
pub(crate) fn used_bytes(server: &Server) -> u64 {
    let target = format!("/admin/associations/{}", server.association());
    let association = server.ask_admin(server.operator_token(), "GET", &target, &Value::Null);
    let usage = &association.json()["usage"];
    let bytes = ["bytes", "uploadBytes", "binBytes"].map(|name| usage[name].as_u64().unwrap());
    bytes.iter().sum()
}

/// Uploads a file to `/` by the REST API, and returns the response.
pub(crate) fn upload(server: &Server, name: &str, bytes: &[u8]) -> Response {
    let meta = json!({"files": [{"field": "f", "path": "/"}]});
    server.upload(&[("f", name, bytes)], Some(meta))
}

/// Returns a command for curl with the password of the account.
pub(crate) fn curl() -> Command {
    let mut command = Command::new("curl");
    command.args(["-sS", "-u", &format!("{NAME}:{PASSWORD}")]);
    command
}

/// Returns the URL of the root directory for a protocol of curl.
pub(crate) fn url(server: &Server, scheme: &str) -> String {
    match scheme {
        "http" => format!("http://127.0.0.1:{}/dav/", server.port),
        _ => format!("{scheme}://127.0.0.1:{}/", server.port_of(scheme)),
    }
}

/// Returns a command for lftp that runs a script after the login by FTP.
pub(crate) fn lftp(server: &Server, script: &str) -> Command {
    let mut command = Command::new("lftp");
    let script = format!(
        "set ftp:ssl-allow no; set net:max-retries 1; set cmd:fail-exit no; open -u {NAME},{PASSWORD} {}; {script}",
        url(server, "ftp")
    );
    command.args(["--norc", "-c", &script]);
    command
}

/// Returns a command for a program that uses SSH.
///
/// It accepts every host key, and reads the password from a script.
pub(crate) fn ssh(server: &Server, program: &str) -> Command {
    let mut command = ssh_with_password(server, program, PASSWORD);
    command
        .args(["-F", "/dev/null", "-o", "UserKnownHostsFile=/dev/null"])
        .args(["-o", "StrictHostKeyChecking=no", "-o", "PubkeyAuthentication=no"]);
    command
}

/// Returns a command for OpenSSH's `sftp` that runs a batch, and continues after failures of `-put`.
pub(crate) fn sftp_batch(server: &Server, name: &str, batch: &str) -> Command {
    let file = directory(server, "ask").join(name);
    std::fs::write(&file, batch).unwrap();
    let mut command = ssh(server, "sftp");
    command
        .args(["-q", "-o", "BatchMode=no", "-b"])
        .arg(file)
        .args(["-P", &server.port_of("sftp").to_string()])
        .arg(format!("{NAME}@127.0.0.1"));
    command
}

/// Returns a command that copies local files to `/` by the legacy SCP protocol.
pub(crate) fn scp(server: &Server, files: &[String]) -> Command {
    let mut command = ssh(server, "scp");
    command
        .args(["-q", "-O", "-P", &server.port_of("sftp").to_string()])
        .args(files)
        .arg(format!("{NAME}@127.0.0.1:/"));
    command
}
