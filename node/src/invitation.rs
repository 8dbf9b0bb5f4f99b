//! Invitation to a cluster: certificates, keys and settings that a machine fetches once with a token.
//!
//! `filegrid invite` prepares everything in `DATA/invitation`. Both sides derive their certificates for this one
//! connection from the secret in the token. That secret also encrypts the key of the cluster's authority, and is not in
//! the file. So the node, which clients can reach, hands out the key without being able to read it.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::runtime_thread::RuntimeThread;
use filegrid_common::rpc::{CertificateAuthority, Identity, Security, seal, unseal};
use filegrid_common::{atomic_file, tasks};
use filegrid_net::{GroupPreface, Handoff};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::limits::{INVITATION_LIFETIME_S, INVITATION_MAX_BYTES, INVITATION_TIMEOUT_S};

/// Texts of files by their names.
pub(crate) type Files = BTreeMap<String, String>;

/// Everything that a new machine needs.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Welcome {
    /// Configuration of the inviting node, without the keys of its own machine.
    pub settings: serde_json::Map<String, serde_json::Value>,
    /// Texts of the files that settings name, by key.
    pub named_files: BTreeMap<String, Vec<String>>,
    /// Certificates of a node.
    pub node: Files,
    /// Number and certificates of a member. A machine that receives the authority may take a higher number.
    pub member: (u64, Files),
    /// Files of the authority as JSON, sealed with the secret of the token, in hexadecimal.
    ///
    /// 0.3.1 sends none.
    #[serde(default)]
    pub sealed_authority: Option<String>,
}

/// Contents of `DATA/invitation`, as JSON.
#[derive(Serialize, Deserialize)]
struct Invitation {
    #[serde(flatten)]
    keys: HostKeys,
    /// Unix time in seconds.
    expires_at: u64,
    welcome: Welcome,
}

/// Keys with which the node proves itself to the holder of the token.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum HostKeys {
    /// Certificate of the token's authority, certificate of the node and its key, in PEM.
    Certificates([String; 3]),
    /// The secret of the token, as 0.3.1 has stored it.
    Secret([u8; 32]),
}

impl HostKeys {
    fn derive(secret: &[u8; 32]) -> Result<Self, String> {
        let keys = CertificateAuthority::from_seed(secret).and_then(|authority| {
            let own = authority.certify(&host())?;
            Ok([authority.certificate().to_owned(), own.certificate, own.key])
        });
        keys.map(Self::Certificates)
            .map_err(|error| format!("cannot create a certificate: {error}"))
    }

    fn security(&self) -> Result<Security, String> {
        match self {
            Self::Certificates([authority, certificate, key]) => {
                Security::from_pem(authority, certificate, key)
            }
            Self::Secret(secret) => Security::from_seed(secret, &host()),
        }
    }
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

impl Token {
    /// Decrypts the files of the authority, if an invitation has them.
    pub(crate) fn open_authority(&self, welcome: &Welcome) -> Result<Option<Files>, String> {
        let open =
            |sealed: &String| serde_json::from_slice(&unseal(&self.secret, hex::decode(sealed).ok()?)?).ok();
        let damaged =
            || "cannot decrypt the authority in the invitation; run `filegrid invite` again".to_owned();
        welcome
            .sealed_authority
            .as_ref()
            .map(|sealed| open(sealed).ok_or_else(damaged))
            .transpose()
    }
}

/// Returns the path of the invitation in a `DATA`.
pub(crate) fn path(data: &Path) -> PathBuf {
    data.join("invitation")
}

/// Identities in the certificates of the two sides.
fn host() -> Identity {
    Identity::member(1)
}

fn guest() -> Identity {
    Identity::node(&format!("{:016x}", 1))
}

/// Creates an invitation for the node with a relay address.
///
/// Returns its token, and the contents of its file.
pub(crate) fn create(
    address: String,
    mut welcome: Welcome,
    authority: &Files,
) -> Result<(Token, Vec<u8>), String> {
    let mut secret = [0; 32];
    let random = rustls::crypto::aws_lc_rs::default_provider().secure_random;
    random
        .fill(&mut secret)
        .map_err(|_| "the system provides no random bytes")?;
    let sealed = serde_json::to_vec(authority)
        .ok()
        .and_then(|json| seal(&secret, json));
    welcome.sealed_authority = Some(hex::encode(sealed.ok_or("cannot encrypt the authority")?));
    let invitation = Invitation {
        keys: HostKeys::derive(&secret)?,
        expires_at: clock::now_s() + INVITATION_LIFETIME_S,
        welcome,
    };
    let json = serde_json::to_vec(&invitation).map_err(|error| error.to_string())?;
    Ok((Token { address, secret }, json))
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
            tasks::spawn(async move {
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
    let invitation = tasks::spawn_blocking(move || read(&file)).await??;
    let security = invitation.keys.security().map_err(io::Error::other)?;
    let (_, _, mut writer) = security.accept_node(stream).await?;
    // Of two machines with the token only one can remove the file.
    let use_up = move || {
        if read(&path)?.keys != invitation.keys {
            return Err(io::Error::other("the invitation was replaced"));
        }
        std::fs::remove_file(&path)?;
        atomic_file::sync_parent(&path)
    };
    tasks::spawn_blocking(use_up).await??;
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
        Ok::<_, io::Error>((json, own))
    };
    let again = "run `filegrid invite` there for a new one";
    let (json, own) = match timeout(patience, fetch).await {
        Ok(Ok(fetched)) => fetched,
        Ok(Err(_)) => {
            return Err(format!(
                "{address} refuses the token: it is wrong, used or expired; {again}"
            ));
        }
        Err(_) => {
            return Err(format!(
                "cannot join: {address} has accepted the connection, but has not replied within {INVITATION_TIMEOUT_S} \
                 seconds; check that its node runs and is not overloaded, and repeat this command"
            ));
        }
    };
    let welcome = serde_json::from_slice(&json).map_err(|error| {
        format!("cannot read the invitation of {address}: {error}; the token is used up, so {again}")
    })?;
    Ok((welcome, own))
}
