//! Invitation to a cluster: certificates, keys and settings that a machine fetches once with a token.
//!
//! `filegrid invite` prepares everything in `DATA/invitation`, so the node needs no key of the authority. Both sides
//! derive their certificates for this one connection from the secret in the token.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::runtime_thread::RuntimeThread;
use filegrid_common::atomic_file;
use filegrid_common::rpc::{Identity, Security};
use filegrid_net::{GroupPreface, Handoff};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::limits::{INVITATION_LIFETIME_S, INVITATION_MAX_BYTES, INVITATION_TIMEOUT_S};

/// Texts of files by their names.
pub(crate) type Files = BTreeMap<String, String>;

/// Everything that a new machine needs.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Welcome {
    /// Configuration of the first node, without the keys of its own machine.
    pub settings: serde_json::Map<String, serde_json::Value>,
    /// Texts of the files that settings name, by key.
    pub named_files: BTreeMap<String, Vec<String>>,
    /// Certificates of a node.
    pub node: Files,
    /// Number and certificates of a member.
    pub member: (u64, Files),
}

/// Contents of `DATA/invitation`, as JSON.
#[derive(Serialize, Deserialize)]
struct Invitation {
    secret: [u8; 32],
    /// Unix time in seconds.
    expires_at: u64,
    welcome: Welcome,
}

/// Address of a node's relay with the secret of its invitation, as `HOST:PORT/SECRET`.
#[derive(Debug, Clone)]
pub(crate) struct Token {
    address: String,
    secret: [u8; 32],
}

impl std::fmt::Display for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.address, hex::encode(self.secret))
    }
}

impl FromStr for Token {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let wrong = "expected HOST:PORT/ and 64 hexadecimal digits, as `filegrid invite` prints it";
        let ((address, digits), mut secret) = (text.trim().split_once('/').ok_or(wrong)?, [0; 32]);
        hex::decode_to_slice(digits, &mut secret).map_err(|_| wrong)?;
        let address = address.to_owned();
        Ok(Self { address, secret })
    }
}

fn path(data: &Path) -> PathBuf {
    data.join("invitation")
}

/// Identities in the certificates of the two sides.
fn host() -> Identity {
    Identity::member(1)
}

fn guest() -> Identity {
    Identity::node(&format!("{:016x}", 1))
}

/// Replaces the invitation of the node with a `DATA` and a relay address, and returns its token.
pub(crate) fn create(data: &Path, address: String, welcome: Welcome) -> Result<Token, String> {
    let mut secret = [0; 32];
    let random = rustls::crypto::aws_lc_rs::default_provider().secure_random;
    random
        .fill(&mut secret)
        .map_err(|_| "the system provides no random bytes")?;
    let invitation = Invitation {
        secret,
        expires_at: clock::now_s() + INVITATION_LIFETIME_S,
        welcome,
    };
    let write = || {
        std::fs::create_dir_all(data)?;
        // Root may run the command in the directory of the service's user, who must not redirect it by a link.
        let fresh = path(data).with_extension("new");
        let _ = std::fs::remove_file(&fresh);
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&fresh)?;
        fchown(&file, Some(data.metadata()?.uid()), None)?;
        file.write_all(&serde_json::to_vec(&invitation)?)?;
        file.sync_all()?;
        std::fs::rename(fresh, path(data))?;
        atomic_file::sync_parent(&path(data))
    };
    write().map_err(|error| format!("cannot write {}: {error}", path(data).display()))?;
    Ok(Token { address, secret })
}

/// Starts the thread that serves the connections of invited machines.
pub(crate) fn start(
    data: &Path,
    mut connections: mpsc::UnboundedReceiver<Handoff>,
) -> Result<RuntimeThread, String> {
    let path = path(data);
    RuntimeThread::start("invitation", async move |mut stop| {
        loop {
            let connection = tokio::select! {
                () = stop.stopped() => return,
                Some(connection) = connections.recv() => connection,
            };
            let served = timeout(
                Duration::from_secs(INVITATION_TIMEOUT_S),
                serve(path.clone(), connection),
            );
            tokio::spawn(async move {
                match served.await.map_err(io::Error::from).flatten() {
                    Ok(address) => tracing::info!(%address, "a machine has accepted the invitation"),
                    // Anybody who reaches the port can cause this.
                    Err(error) => tracing::debug!(%error, "cannot hand over the invitation"),
                }
            });
        }
    })
}

/// Reads the invitation, and removes one that has expired. Blocks.
fn read(path: &Path) -> io::Result<Invitation> {
    let invitation: Invitation = serde_json::from_slice(&std::fs::read(path)?)?;
    if clock::now_s() >= invitation.expires_at {
        std::fs::remove_file(path)?;
        return Err(io::Error::other("the invitation has expired"));
    }
    Ok(invitation)
}

async fn serve(path: PathBuf, connection: Handoff) -> io::Result<IpAddr> {
    let (stream, _permit) = (TcpStream::from_std(connection.fd.into())?, connection.permit);
    let (address, file) = (stream.peer_addr()?.ip(), path.clone());
    let invitation = spawn_blocking(move || read(&file)).await??;
    let security = Security::from_seed(&invitation.secret, &host()).map_err(io::Error::other)?;
    let (_, _, mut writer) = security.accept_node(stream).await?;
    // Of two machines with the token only one can remove the file.
    let use_up = move || {
        if read(&path)?.secret != invitation.secret {
            return Err(io::Error::other("the invitation was replaced"));
        }
        std::fs::remove_file(&path)?;
        atomic_file::sync_parent(&path)
    };
    spawn_blocking(use_up).await??;
    writer
        .write_all(&serde_json::to_vec(&invitation.welcome)?)
        .await?;
    writer.shutdown().await.map(|()| address)
}

/// Uses up an invitation. Also returns the address of this machine on the way to the other one.
pub(crate) async fn accept(token: &Token) -> Result<(Welcome, IpAddr), String> {
    let (address, patience) = (&token.address, Duration::from_secs(INVITATION_TIMEOUT_S));
    let stream = timeout(patience, TcpStream::connect(address)).await;
    let mut stream = stream.map_err(io::Error::from).flatten().map_err(|error| {
        format!(
            "cannot connect to {address}: {error}; start the member and the node there, and open this port"
        )
    })?;
    let security = Security::from_seed(&token.secret, &guest())?;
    let fetch = async {
        let (own, mut json) = (stream.local_addr()?.ip(), Vec::new());
        stream.write_all(&GroupPreface::Invitation.write()).await?;
        let (reader, _writer) = security.connect_to(&host(), stream).await?;
        reader.take(INVITATION_MAX_BYTES).read_to_end(&mut json).await?;
        Ok::<_, io::Error>((serde_json::from_slice(&json)?, own))
    };
    timeout(patience, fetch).await.map_err(io::Error::from).flatten().map_err(|_| {
        format!("{address} refuses the token: it is wrong, used or expired; run `filegrid invite` there for a new one")
    })
}
