//! Configurations and command lines of the servers of partners.

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::PartnerKind;
use super::bucket::BUCKET;
use crate::process::{assert_success, run};

pub(super) const USER: &str = "partner";
pub(super) const PASSWORD: &str = "partner-password";
/// Output of `openssl passwd -5 -salt filegrid` for [`PASSWORD`].
const PASSWORD_HASH: &str = "$5$filegrid$gLlzL7P8FQEcd3WVU9wZhEiJfnkozZlsD.jYbcN.p9A";
/// User and group that Pure-FTPd becomes. It refuses root.
const NOBODY: u32 = 65534;

/// Writes the files that a server needs, and returns the fields of a target that uses it.
pub(super) fn configure(kind: PartnerKind, directory: &Path, port: u16) -> Value {
    let path = directory.to_str().unwrap();
    let mut target = match kind {
        PartnerKind::OpenSsh => return openssh(path, port),
        PartnerKind::Minio => {
            return json!({
                "name": "minio", "kind": "s3", "endpoint": format!("http://127.0.0.1:{port}"), "bucket": BUCKET,
                "accessKeyId": USER, "secretAccessKey": PASSWORD,
            });
        }
        PartnerKind::Vsftpd => vsftpd(path, port, "explicit"),
        PartnerKind::VsftpdImplicit => vsftpd(path, port, "implicit"),
        PartnerKind::Proftpd => proftpd(path, port),
        PartnerKind::PureFtpd => pure_ftpd(path),
    };
    let key = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    write(
        path,
        "tls.pem",
        &(key.signing_key.serialize_pem() + &key.cert.pem()),
    );
    let common = json!({
        "name": format!("{kind:?}"), "kind": "ftp", "host": "127.0.0.1", "port": port, "password": PASSWORD,
        "certificate": key.cert.pem(),
    });
    target
        .as_object_mut()
        .unwrap()
        .extend(common.as_object().unwrap().clone());
    target
}

/// Returns the command that runs a server in the foreground.
pub(super) fn command(kind: PartnerKind, directory: &Path, port: u16) -> Command {
    let path = directory.to_str().unwrap();
    let (program, arguments) = match kind {
        PartnerKind::OpenSsh => ("sshd", format!("-D -e -f {path}/config")),
        PartnerKind::Vsftpd | PartnerKind::VsftpdImplicit => ("vsftpd", format!("{path}/config")),
        PartnerKind::Proftpd => ("proftpd", format!("--nodaemon --config {path}/config")),
        PartnerKind::PureFtpd => (
            "pure-ftpd",
            format!(
                "-S 127.0.0.1,{port} -l puredb:{path}/users.pdb -E -H -Y 1 -2 {path}/tls.pem -g {path}/pid \
                 -f none -p 32768:60999"
            ),
        ),
        PartnerKind::Minio => ("minio", format!("server files --address 127.0.0.1:{port}")),
    };
    let mut command = Command::new(find_program(program));
    command
        .args(arguments.split(' '))
        .current_dir(directory)
        .env_clear();
    if kind == PartnerKind::Minio {
        command.envs([
            ("HOME", path),
            ("MINIO_ROOT_USER", USER),
            ("MINIO_ROOT_PASSWORD", PASSWORD),
        ]);
        // It connects to no other host, and opens no further port.
        command.envs(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"].map(|name| (name, "off")));
    }
    command
}

/// Returns the absolute path of a program in `PATH`.
pub(crate) fn find_program(name: &str) -> PathBuf {
    let directories = std::env::var_os("PATH").unwrap_or_default();
    let mut paths = std::env::split_paths(&directories).map(|directory| directory.join(name));
    let path = paths.find(|path| path.is_file());
    std::path::absolute(path.unwrap_or_else(|| panic!("cannot find {name} in PATH"))).unwrap()
}

/// Writes a file that only its owner can read.
fn write(directory: &str, name: &str, text: &str) {
    let path = Path::new(directory).join(name);
    fs::write(&path, text).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
}

/// Returns the output of `id`.
fn id(option: &str) -> String {
    assert_success(&run(Command::new("id").arg(option)))
        .trim()
        .to_owned()
}

fn openssh(path: &str, port: u16) -> Value {
    // Only root needs it.
    let _ = DirBuilder::new().mode(0o755).create("/run/sshd");
    for name in ["host", "user"] {
        let mut command = Command::new("ssh-keygen");
        command.args(["-q", "-t", "ed25519", "-N", "", "-f", &format!("{path}/{name}")]);
        assert_success(&run(&mut command));
    }
    let config = format!(
        "Port {port}\nListenAddress 127.0.0.1\nHostKey {path}/host\nAuthorizedKeysFile {path}/user.pub\n\
         PidFile none\nStrictModes no\nUsePAM no\nSubsystem sftp internal-sftp\n"
    );
    write(path, "config", &config);
    let read = |name: &str| fs::read_to_string(format!("{path}/{name}")).unwrap();
    json!({
        "name": "openssh", "kind": "sftp", "host": "127.0.0.1", "port": port, "path": format!("{path}/files"),
        "username": id("-un"), "hostKey": read("host.pub"), "privateKey": read("user"),
    })
}

/// Uses the anonymous account with a password, since any other would be one of the system.
fn vsftpd(path: &str, port: u16, tls: &str) -> Value {
    let on = "listen run_as_launching_user anonymous_enable secure_email_list_enable write_enable anon_upload_enable \
              anon_mkdir_write_enable anon_other_write_enable ssl_enable allow_anon_ssl force_anon_logins_ssl \
              force_anon_data_ssl require_ssl_reuse";
    let off = "background anon_world_readable_only seccomp_sandbox isolate isolate_network";
    let mut config = format!(
        "listen_address=127.0.0.1\nlisten_port={port}\nanon_root={path}/files\nrsa_cert_file={path}/tls.pem\n\
         email_password_file={path}/passwords\nftp_username={}\n\
         ssl_ciphers=HIGH\npasv_min_port=32768\npasv_max_port=60999\nimplicit_ssl={}\n",
        id("-un"),
        if tls == "implicit" { "YES" } else { "NO" }
    );
    config.extend(on.split(' ').map(|name| format!("{name}=YES\n")));
    config.extend(off.split(' ').map(|name| format!("{name}=NO\n")));
    write(path, "config", &config);
    write(path, "passwords", &format!("{PASSWORD}\n"));
    json!({"username": "anonymous", "tls": tls, "path": format!("{path}/files")})
}

fn proftpd(path: &str, port: u16) -> Value {
    let modules = find_program("proftpd").with_file_name("../lib/proftpd");
    let config = format!(
        "ServerType standalone\nDefaultServer on\nDefaultAddress 127.0.0.1\nSocketBindTight on\nPort {port}\n\
         UseIPv6 off\nUseReverseDNS off\nUser {}\nGroup {}\nPidFile {path}/pid\nScoreboardFile {path}/scoreboard\n\
         DelayTable none\nWtmpLog off\nTransferLog none\nAuthOrder mod_auth_file.c\nAuthUserFile {path}/users\n\
         RequireValidShell off\nRootLogin on\nUseFtpUsers off\nModulePath {}\nLoadModule mod_tls.c\nTLSEngine on\n\
         TLSRequired on\nTLSProtocol TLSv1.2 TLSv1.3\nTLSECCertificateFile {path}/tls.pem\n\
         TLSECCertificateKeyFile {path}/tls.pem\nTLSLog {path}/log\nControlsEngine off\n\
         AllowOverwrite on\n",
        id("-un"),
        id("-gn"),
        modules.display(),
    );
    write(path, "config", &config);
    let account = format!(
        "{USER}:{PASSWORD_HASH}:{}:{}::{path}/files:/bin/false\n",
        id("-u"),
        id("-g")
    );
    write(path, "users", &account);
    json!({"username": USER})
}

fn pure_ftpd(path: &str) -> Value {
    write(
        path,
        "users",
        &format!("{USER}:{PASSWORD_HASH}:{NOBODY}:{NOBODY}::{path}/files/./::::::::::::\n"),
    );
    let mut command = Command::new("pure-pw");
    command.args([
        "mkdb",
        &format!("{path}/users.pdb"),
        "-f",
        &format!("{path}/users"),
    ]);
    assert_success(&run(&mut command));
    json!({"username": USER})
}
