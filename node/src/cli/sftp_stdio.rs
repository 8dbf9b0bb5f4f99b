//! `filegrid sftp-stdio`: an SFTP session on standard input and output, for users who may read `DATA`.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Shutdown};
use std::os::fd::AsFd;

use clap::Args;
use filegrid_base::limits::SFTP_PACKET_MAX_BYTES;
use filegrid_common::threads;
use filegrid_sftp::{Hello, connect};

use crate::config::Config;

/// Options of `sftp-stdio`.
#[derive(Debug, Args)]
pub struct SftpStdio {
    /// Name of the account [default: $USER].
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
}

/// Connects standard input and output to the node that runs with a `DATA`, until the session ends.
///
/// # Errors
///
/// Describes why the session cannot be opened, or has failed.
pub fn sftp_stdio(config: &Config, session: &SftpStdio) -> Result<(), String> {
    let user = session.user.clone().or_else(|| std::env::var("USER").ok());
    let hello = Hello {
        account: user.ok_or("cannot open a session: USER is not set; name the account with --user")?,
        peer: ssh_client(),
    };
    let stream = connect(&config.data, &hello)?;
    let failed = |error: io::Error| format!("cannot relay standard input and output: {error}");
    // Duplicates have no buffers, which would delay the packets.
    let mut input = duplicate(&io::stdin()).map_err(failed)?;
    let mut output = duplicate(&io::stdout()).map_err(failed)?;
    let mut to_node = stream.try_clone().map_err(failed)?;
    let relay_input = move || {
        // The node must see the end of the input even after an error.
        let _ = pass_on(&mut input, &mut to_node);
        let _ = to_node.shutdown(Shutdown::Write);
    };
    threads::spawn("stdin", relay_input).map_err(failed)?;
    pass_on(&mut &stream, &mut output).map_err(failed)
}

/// Copies bytes until the end of the input.
///
/// `io::copy` would use `splice`. While that waits for the socket it locks the pipe that it writes to, and
/// the reader of the pipe cannot get bytes that are there already.
fn pass_on(from: &mut impl Read, to: &mut impl Write) -> io::Result<()> {
    let mut buffer = vec![0; SFTP_PACKET_MAX_BYTES];
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(read) => to.write_all(buffer.get(..read).unwrap_or_default())?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

fn duplicate(of: &impl AsFd) -> io::Result<File> {
    of.as_fd().try_clone_to_owned().map(File::from)
}

/// Returns the address of the SSH client, if sshd has started this process.
fn ssh_client() -> Option<IpAddr> {
    let connection = std::env::var("SSH_CONNECTION").ok()?;
    connection.split(' ').next()?.parse().ok()
}
