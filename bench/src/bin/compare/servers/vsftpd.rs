//! vsftpd with a transfer log.

use super::account::Account;
use super::process::{Process, configuration, free_address};
use super::programs::Program;
use super::{Install, PEER, RunningServer, ServerEnvironment, ServerKind, Service};

pub(super) fn kind() -> ServerKind {
    ServerKind {
        name: "vsftpd",
        speaks: &[Service::Ftp, Service::Ftps],
        needs_root: true,
        install: Install::Unpack(&["vsftpd"]),
        version: || Program::find("vsftpd")?.version_said_to_input("-v"),
        start,
        ..PEER
    }
}

fn start(place: &ServerEnvironment) -> Result<RunningServer, String> {
    let files = place.files()?;
    let account = Account::new(&files)?;
    let address = free_address()?;
    // Only an installed package creates the default one.
    let empty = place.directory.join("empty");
    std::fs::create_dir_all(&empty).map_err(|error| format!("{}: {error}", empty.display()))?;
    let settings = format!(
        "listen=YES\nlisten_address=127.0.0.1\nlisten_port={}\nbackground=NO\nanonymous_enable=NO\nlocal_enable=YES\n\
         write_enable=YES\nchroot_local_user=YES\nallow_writeable_chroot=YES\nxferlog_enable=YES\n\
         vsftpd_log_file={}/access.log\nseccomp_sandbox=NO\nmax_clients=0\nmax_per_ip=0\nlocal_umask=022\n\
         ssl_enable=YES\nrsa_cert_file={}\n\
         rsa_private_key_file={}\nforce_local_logins_ssl=NO\nforce_local_data_ssl=NO\nrequire_ssl_reuse=NO\n\
         ssl_ciphers=HIGH\nsecure_chroot_dir={}\n",
        address.port(),
        place.directory.display(),
        place.certificate.display(),
        place.key.display(),
        empty.display()
    );
    let settings = configuration(&place.directory, "vsftpd.conf", &settings)?;
    let mut command = Program::need("vsftpd")?.command();
    let mut process = Process::start(command.arg(settings), &place.directory)?;
    process.wait_for_port(address)?;
    let doors = account.doors(address, &place.trust)?;
    Ok(RunningServer::new(process, doors, Some(files)))
}
