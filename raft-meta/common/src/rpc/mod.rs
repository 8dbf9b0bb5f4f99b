//! Remote procedure calls between members, nodes and operators.
//!
//! A connection carries many requests concurrently. Each has a number, and replies arrive in any order. A
//! request is a [`Method`] and bytes; this module does not interpret either.

mod authority;
mod connection;
mod dialer;
mod frame;
mod sealed;
mod server;
#[cfg(test)]
mod tests;
mod text;
mod tls;

use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use rustls::pki_types::CertificateDer;

pub use self::authority::{CertificateAuthority, KeyAndCertificate};
pub use self::connection::{Connection, ItemStream};
pub use self::dialer::Dialer;
pub use self::sealed::{seal, unseal};
pub use self::server::{ItemSender, Listener};
pub use self::text::{get_text, put_text};
pub use self::tls::{Credentials, Reader, Security, TlsFiles, Writer, identities_of};

/// Method of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Method(pub u16);

impl Method {
    /// Requests a vote for a candidate.
    pub const VOTE: Self = Self(1);
    /// Appends entries of a leader.
    pub const APPEND: Self = Self(2);
    /// Begins to send a snapshot.
    pub const SNAPSHOT_BEGIN: Self = Self(3);
    /// Sends rows of a snapshot.
    pub const SNAPSHOT_ROWS: Self = Self(4);
    /// Ends a snapshot.
    pub const SNAPSHOT_END: Self = Self(5);
    /// Returns the number of entries that a member must have applied before a read.
    pub const READ_INDEX: Self = Self(6);
    /// Makes the member stand for election now.
    pub const ELECT: Self = Self(7);
    /// Tells the address of the calling member.
    ///
    /// Returns, as JSON, addresses of members that the log may lack.
    pub const ANNOUNCE: Self = Self(8);
    /// Proposes commands.
    pub const PROPOSE: Self = Self(16);
    /// Returns the status of a member.
    pub const STATUS: Self = Self(17);
    /// Changes the members, or the leader.
    pub const MEMBERS: Self = Self(18);
    /// Passes a request on to the leader.
    pub const FORWARD: Self = Self(19);
    /// Returns a number (8) that no present or former member exceeds.
    pub const HIGHEST_MEMBER: Self = Self(20);
    /// First method of the application.
    pub const APPLICATION: Self = Self(256);
}

/// Role of a process in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum PeerRole {
    /// A member of the metadata cluster. Its name is its ID.
    Member = 1,
    /// A storage node.
    Node = 2,
    /// An operator.
    Operator = 3,
}

/// Identity of a process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Role of the process.
    pub role: PeerRole,
    /// Name within the role.
    pub name: String,
}

impl PeerRole {
    const ALL: [(Self, &'static str); 3] = [
        (Self::Member, "member"),
        (Self::Node, "node"),
        (Self::Operator, "operator"),
    ];

    fn of(number: u8) -> Option<Self> {
        let mut all = Self::ALL.into_iter().map(|(role, _)| role);
        all.find(|role| *role as u8 == number)
    }

    fn word(self) -> &'static str {
        let found = Self::ALL.into_iter().find(|(role, _)| *role == self);
        found.map_or("", |(_, word)| word)
    }
}

impl Identity {
    /// Returns the identity of a member.
    #[must_use]
    pub fn member(id: u64) -> Self {
        Self {
            role: PeerRole::Member,
            name: id.to_string(),
        }
    }

    /// Returns the identity of a node.
    #[must_use]
    pub fn node(name: &str) -> Self {
        Self {
            role: PeerRole::Node,
            name: name.to_owned(),
        }
    }

    /// Returns the identity of an operator.
    #[must_use]
    pub fn operator(name: &str) -> Self {
        Self {
            role: PeerRole::Operator,
            name: name.to_owned(),
        }
    }

    /// Encodes the role (1) and the name, as a text.
    pub fn write(&self, to: &mut impl BufMut) {
        to.put_u8(self.role as u8);
        put_text(to, &self.name);
    }

    /// Decodes an identity. Returns `None` if the bytes are malformed.
    pub fn read(from: &mut impl Buf) -> Option<Self> {
        let role = PeerRole::of(from.try_get_u8().ok()?)?;
        get_text(from).map(|name| Self { role, name })
    }

    /// Returns the ID of a node, whose name has 16 hexadecimal digits.
    #[must_use]
    pub fn node_id(&self) -> Option<u64> {
        (self.role == PeerRole::Node)
            .then(|| u64::from_str_radix(&self.name, 16).ok())
            .flatten()
    }

    /// Returns the DNS names for its certificate (RFC 5280 §4.2.1.6): `ROLE.NAME.filegrid`.
    ///
    /// Members have `member.filegrid` too, the name that clients verify.
    #[must_use]
    pub fn certificate_names(&self) -> Vec<String> {
        let own = format!("{}.{}.filegrid", self.role.word(), self.name);
        match self.role {
            PeerRole::Member => vec![own, tls::ANY_MEMBER.to_owned()],
            PeerRole::Node | PeerRole::Operator => vec![own],
        }
    }

    /// Returns the identities in a certificate. The caller must verify the certificate.
    #[must_use]
    pub fn of_certificate(certificate: &CertificateDer<'_>) -> Vec<Self> {
        let Ok(certificate) = webpki::EndEntityCert::try_from(certificate) else {
            return Vec::new();
        };
        let names = certificate.valid_dns_names();
        names.filter_map(Self::of_certificate_name).collect()
    }

    /// Returns the identity in a DNS name of a certificate.
    fn of_certificate_name(name: &str) -> Option<Self> {
        let (word, rest) = name.strip_suffix(".filegrid")?.split_once('.')?;
        let (role, _) = PeerRole::ALL.into_iter().find(|(_, of)| *of == word)?;
        Some(Self {
            role,
            name: rest.to_owned(),
        })
    }
}

/// Writes `member-1`, `node-00c0ffee00c0ffee`, or only the name of an operator.
impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.role {
            PeerRole::Member | PeerRole::Node => write!(f, "{}-{}", self.role.word(), self.name),
            PeerRole::Operator => f.write_str(&self.name),
        }
    }
}

/// Destination of a request.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Destination {
    /// ID of the member that must reply.
    pub member: u64,
    /// Host and port.
    pub address: String,
}

/// Error that the receiver of a request returns.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RpcError {
    /// The request is malformed or cannot be served by this member. A retry does not help.
    #[error("bad request: {0}")]
    BadRequest(String),
    /// The caller does not have the permission.
    #[error("forbidden: {0}")]
    Forbidden(String),
    /// Another member leads. Contains it if it is known. The request was not executed.
    #[error("another member leads")]
    NotLeader(Option<Destination>),
    /// The request was not executed. A later retry may succeed.
    #[error("temporarily unavailable: {0}")]
    NotNow(String),
    /// The request may have been executed or not.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
    /// The member has failed.
    #[error("the member has failed: {0}")]
    Failed(String),
    /// The caller was a member and was removed from the cluster.
    #[error("this member was removed from the cluster")]
    Removed,
}

impl RpcError {
    /// Encodes the error.
    ///
    /// # Layout
    ///
    /// Code (1), then a text. For [`RpcError::NotLeader`] the ID of the member (8) and its address, or nothing.
    fn write(&self) -> Bytes {
        let mut to = BytesMut::new();
        let (code, text) = match self {
            Self::BadRequest(text) => (1, text.as_str()),
            Self::Forbidden(text) => (2, text.as_str()),
            Self::NotLeader(leader) => {
                to.put_u8(3);
                if let Some(leader) = leader {
                    to.put_u64_le(leader.member);
                    to.put_slice(leader.address.as_bytes());
                }
                return to.freeze();
            }
            Self::NotNow(text) => (4, text.as_str()),
            Self::Unknown(text) => (5, text.as_str()),
            Self::Failed(text) => (6, text.as_str()),
            Self::Removed => (7, ""),
        };
        to.put_u8(code);
        to.put_slice(text.as_bytes());
        to.freeze()
    }

    fn read(mut from: Bytes) -> Self {
        let code = from.try_get_u8().unwrap_or(0);
        if code == 3 {
            let leader = from.try_get_u64_le().ok().map(|member| Destination {
                member,
                address: String::from_utf8_lossy(&from).into_owned(),
            });
            return Self::NotLeader(leader);
        }
        let text = String::from_utf8_lossy(&from).into_owned();
        match code {
            1 => Self::BadRequest(text),
            2 => Self::Forbidden(text),
            4 => Self::NotNow(text),
            5 => Self::Unknown(text),
            7 => Self::Removed,
            // A later version may send other codes. They promise nothing about the execution.
            _ => Self::Failed(text),
        }
    }
}

/// Encodes a reply as JSON.
///
/// # Errors
///
/// [`RpcError::Failed`] if JSON cannot represent it.
pub fn write_json(reply: &impl serde::Serialize) -> Result<Bytes, RpcError> {
    let json = serde_json::to_vec(reply).map_err(|error| RpcError::Failed(error.to_string()))?;
    Ok(json.into())
}

/// Reason why a request has no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request was not sent.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The request was sent, and it is unknown whether it was executed.
    #[error("connection lost: {0}")]
    Lost(String),
    /// The receiver returned an error.
    #[error(transparent)]
    Refused(#[from] RpcError),
}

/// Sends requests to members.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request and returns the reply.
    ///
    /// If the future is dropped, the request may still be executed.
    fn call(
        &self,
        to: &Destination,
        method: Method,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, CallError>>;
}

/// Serves requests.
pub trait Service: Send + Sync + 'static {
    /// Handles a request and returns the reply.
    fn call(
        &self,
        from: &Identity,
        method: Method,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, RpcError>>;

    /// Checks that `from` may propose a command.
    ///
    /// # Errors
    ///
    /// [`RpcError::Forbidden`], for example if a node sends a command for another one.
    fn authorize(&self, from: &Identity, command: &[u8]) -> Result<(), RpcError>;

    /// Handles a request for a stream of items.
    ///
    /// The stream ends with the future, or when the client cancels it.
    fn watch(
        &self,
        from: &Identity,
        method: Method,
        body: Bytes,
        to: ItemSender,
    ) -> BoxFuture<'static, Result<(), RpcError>>;
}
