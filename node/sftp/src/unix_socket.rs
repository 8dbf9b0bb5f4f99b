//! Unix socket in `DATA` for `filegrid sftp-stdio`, which only the node's own user can open.
//!
//! The client sends its account as a line of JSON. The node replies with an empty line, or with a line that
//! gives the reason of a refusal. SFTP packets follow in both directions.
//!
//! `sftp-stdio` is a client of the running node, because only one process can use `DATA`.

use std::fs::{File, Permissions};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixStream as BlockingStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::LoginMethod;
use filegrid_auth::session_log::SessionLog;
use filegrid_base::access_log::RequestId;
use filegrid_base::metrics::ClientProtocol;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};

use super::raw_session;
use super::server::Shared;
use super::service::{Client, SessionProtocol};
use crate::limits::{LOCAL_HELLO_MAX_BYTES, LOCAL_HELLO_TIMEOUT_S};

/// Name of the socket in `DATA`.
const NAME: &str = "sftp.sock";

/// First line of a client.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hello {
    /// Account as `Username` or `Username@AssociationKey`.
    pub account: String,
    /// Address of the remote client, for logs.
    pub peer: Option<IpAddr>,
}

/// Returns the path of the socket by way of an open directory.
///
/// The path of a socket is limited to 107 bytes, that of `DATA` is not.
fn path(directory: &File) -> PathBuf {
    Path::new("/proc/self/fd")
        .join(directory.as_raw_fd().to_string())
        .join(NAME)
}

/// Creates the socket, and first removes one that a killed process has left behind.
///
/// That is safe because this process has locked `DATA`.
pub(super) fn listen(data: &Path) -> io::Result<UnixListener> {
    let directory = File::open(data)?;
    let path = path(&directory);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(&path)?;
    std::fs::set_permissions(&path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// Connects to the node that runs on `data`, and logs in.
///
/// # Errors
///
/// A message for the operator.
pub fn connect(data: &Path, hello: &Hello) -> Result<BlockingStream, String> {
    use std::io::{Read as _, Write as _};
    let nobody = |error: io::Error| {
        format!(
            "cannot reach a node in {}: {error}; start it, or name its directory with --data",
            data.display()
        )
    };
    let directory = File::open(data).map_err(nobody)?;
    let mut stream = BlockingStream::connect(path(&directory)).map_err(nobody)?;
    let mut line = serde_json::to_vec(hello).map_err(|error| error.to_string())?;
    line.push(b'\n');
    stream.write_all(&line).map_err(nobody)?;
    let mut reply = Vec::new();
    let mut byte = [0];
    while reply.len() <= LOCAL_HELLO_MAX_BYTES {
        stream.read_exact(&mut byte).map_err(nobody)?;
        if byte == *b"\n" {
            break;
        }
        reply.extend_from_slice(&byte);
    }
    if reply.is_empty() {
        Ok(stream)
    } else {
        Err(String::from_utf8_lossy(&reply).into_owned())
    }
}

/// Serves connections. Never returns.
pub(super) async fn accept(shared: Arc<Shared>, listener: UnixListener) {
    loop {
        match listener.accept().await.and_then(|(stream, _)| stream.into_std()) {
            Ok(stream) => shared.spawn(serve(Arc::clone(&shared), stream)),
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection of sftp-stdio");
                tokio::time::sleep(Duration::from_millis(filegrid_net::limits::ACCEPT_RETRY_MS)).await;
            }
        }
    }
}

async fn serve(shared: Arc<Shared>, stream: std::os::unix::net::UnixStream) {
    let Ok(mut stream) = UnixStream::from_std(stream) else {
        return;
    };
    let timeout = Duration::from_secs(LOCAL_HELLO_TIMEOUT_S);
    let Ok(Some(hello)) = tokio::time::timeout(timeout, hello(&mut stream)).await else {
        return;
    };
    let peer = hello
        .peer
        .unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
        .to_canonical();
    let account = shared
        .login
        .account_by_name(&hello.account, peer)
        .map_err(|error| error.to_string());
    let admitted = account.and_then(|account| {
        let permit = shared.admission.admit(peer);
        let permit = permit.ok_or_else(|| "there are too many connections".to_owned())?;
        Ok((account, permit.counted(ClientProtocol::Sftp)))
    });
    let reply = match &admitted {
        Ok(_) => "\n".to_owned(),
        Err(reason) => format!("{reason}\n"),
    };
    if stream.write_all(reply.as_bytes()).await.is_ok()
        && let Ok((account, _permit)) = admitted
    {
        let client = Client {
            account,
            log: SessionLog {
                id: RequestId::new(),
                client: peer,
            },
            is_relayed: false,
        };
        let attempt = client.log.ssh_attempt(&hello.account, LoginMethod::External);
        shared.login.note_attempt(&attempt, None).await;
        raw_session::serve(&shared, client, SessionProtocol::Sftp, stream).await;
    }
}

/// Reads the first line of a client; `None` if it is malformed.
async fn hello(stream: &mut UnixStream) -> Option<Hello> {
    let mut line = Vec::new();
    loop {
        // Byte by byte, since SFTP packets follow the line.
        match stream.read_u8().await.ok()? {
            b'\n' => return serde_json::from_slice(&line).ok(),
            byte => line.push(byte),
        }
        if line.len() > LOCAL_HELLO_MAX_BYTES {
            return None;
        }
    }
}
