//! Events of a change: what clients see of it, and who caused it.
//!
//! A link's event stores the creator of the link, because the link may be deleted before somebody reads the event.
//!
//! # Layout
//!
//! The kinds of actors are 0 the server, 1 an API user, 2 an account, 3 a link, 4 an operator, 5 a retention rule and 6
//! a flow. From the cluster version 0.5 on, 7 is a bucket mirror. With the cluster version 0.4, the name of a link has
//! three lines: its ID, the kind of its creator as text, and the name of its creator. Activities and entries of the bin
//! store the same name.

use std::net::{IpAddr, Ipv6Addr};

/// Effect of a row operation that clients see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum EventKind {
    /// A file appears at a path without one.
    FileCreated = 1,
    /// The content of a file is replaced.
    FileReplaced = 2,
    /// A file is moved to a path without one.
    FileMoved = 3,
    /// A file is moved and replaces another one.
    FileMovedOver = 4,
    /// A file is deleted.
    FileDeleted = 5,
    /// A directory appears.
    DirectoryCreated = 6,
    /// A directory is moved with its contents.
    DirectoryMoved = 7,
    /// A directory is deleted with its contents.
    DirectoryDeleted = 8,
    /// A directory appears as the copy of another one, with its contents.
    DirectoryCopied = 9,
    /// An empty file appears, whose client sends the content later.
    PlaceholderCreated = 10,
    /// Such a file is moved to a path without one.
    PlaceholderMoved = 11,
    /// Such a file is deleted.
    PlaceholderDeleted = 12,
}

impl EventKind {
    /// All kinds.
    pub const ALL: [Self; 12] = [
        Self::FileCreated,
        Self::FileReplaced,
        Self::FileMoved,
        Self::FileMovedOver,
        Self::FileDeleted,
        Self::DirectoryCreated,
        Self::DirectoryMoved,
        Self::DirectoryDeleted,
        Self::DirectoryCopied,
        Self::PlaceholderCreated,
        Self::PlaceholderMoved,
        Self::PlaceholderDeleted,
    ];

    /// Returns true for the events of an empty file whose client sends the content later.
    #[must_use]
    pub fn is_placeholder(self) -> bool {
        matches!(
            self,
            Self::PlaceholderCreated | Self::PlaceholderMoved | Self::PlaceholderDeleted
        )
    }

    /// Returns true for the events of a directory that concern everything below it.
    #[must_use]
    pub fn has_contents(self) -> bool {
        matches!(
            self,
            Self::DirectoryMoved | Self::DirectoryDeleted | Self::DirectoryCopied
        )
    }

    /// Returns the kind with a number.
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == number)
    }
}

/// Events of a change, one at most for each of its operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangeEvents<'a> {
    /// Sequence of the first event in the association, from 1. Those of the others follow without gaps.
    pub first: u64,
    /// Number of [`EventKind`] for each operation; 0 for one that clients do not see.
    pub kinds: &'a [u8],
}

impl<'a> ChangeEvents<'a> {
    /// Returns the number of events.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.kinds.iter().filter(|kind| **kind != 0).count() as u64
    }

    /// Returns the sequence of the last event.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.first + self.count() - 1
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        [self.first.to_le_bytes().as_slice(), self.kinds].concat()
    }

    /// Decodes the events; `None` if there are none or the first sequence is 0.
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (first, kinds) = bytes.split_first_chunk()?;
        let events = Self {
            first: u64::from_le_bytes(*first),
            kinds,
        };
        (events.first > 0 && events.count() > 0).then_some(events)
    }
}

/// Person or program that causes a change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Actor {
    /// The server itself.
    #[default]
    System,
    /// An API user, by its access key.
    User(String),
    /// An account, by its name.
    Account(String),
    /// A signed or shared link, by its ID.
    Link(String),
    /// An operator.
    Operator,
    /// A retention rule, by its ID.
    Retention(String),
    /// A flow, by its ID.
    Flow(String),
    /// A mirror that follows an outside change of its bucket, by its ID.
    Mirror(String),
}

impl Actor {
    /// Returns the kind as clients see it.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::System => "system",
            Self::User(_) => "user",
            Self::Account(_) => "account",
            Self::Link(_) => "link",
            Self::Operator => "operator",
            Self::Retention(_) => "retention",
            Self::Flow(_) => "flow",
            Self::Mirror(_) => "mirror",
        }
    }

    /// Returns the name; empty for a kind without names.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::User(name)
            | Self::Account(name)
            | Self::Link(name)
            | Self::Retention(name)
            | Self::Flow(name)
            | Self::Mirror(name) => name,
            Self::System | Self::Operator => "",
        }
    }

    /// Returns the number of the kind in stored bytes.
    pub(crate) fn number(&self) -> u8 {
        match self {
            Self::System => 0,
            Self::User(_) => 1,
            Self::Account(_) => 2,
            Self::Link(_) => 3,
            Self::Operator => 4,
            Self::Retention(_) => 5,
            Self::Flow(_) => 6,
            Self::Mirror(_) => 7,
        }
    }

    /// Returns the actor with such a number. An unknown kind becomes the system.
    pub(crate) fn from_number(number: u8, name: String) -> Self {
        match number {
            1 => Self::User(name),
            2 => Self::Account(name),
            3 => Self::Link(name),
            4 => Self::Operator,
            5 => Self::Retention(name),
            6 => Self::Flow(name),
            7 => Self::Mirror(name),
            _ => Self::System,
        }
    }
}

/// Origin of a change: who caused it, from where, and in which request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    /// Client or part of the server that caused the change.
    pub actor: Actor,
    /// Address of the client; `None` for the server itself.
    pub address: Option<IpAddr>,
    /// ID of the request or session, as in the access log; 0 if there is none.
    pub request_id: u64,
    /// Text from the creator of the link that was used, such as an order number; empty if there is none.
    pub reference: String,
}

impl Origin {
    /// Returns the origin of changes that no client causes.
    #[must_use]
    pub fn system() -> &'static Self {
        static SYSTEM: Origin = Origin {
            actor: Actor::System,
            address: None,
            request_id: 0,
            reference: String::new(),
        };
        &SYSTEM
    }

    /// Returns true for a change of the server itself.
    #[must_use]
    pub fn is_system(&self) -> bool {
        self.actor == Actor::System
    }

    /// Encodes the origin without the reference.
    ///
    /// Request ID (8 bytes), address as IPv6 (16, zero if unknown), kind of the actor (1) and its name.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let address = match self.address {
            None => Ipv6Addr::UNSPECIFIED,
            Some(IpAddr::V4(address)) => address.to_ipv6_mapped(),
            Some(IpAddr::V6(address)) => address,
        };
        let (request_id, kind) = (self.request_id.to_le_bytes(), self.actor.number());
        let name = self.actor.name().as_bytes();
        [&request_id[..], &address.octets(), &[kind], name].concat()
    }

    /// Decodes an origin.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (request_id, rest) = bytes.split_first_chunk()?;
        let (address, rest) = rest.split_first_chunk::<16>()?;
        let (kind, name) = rest.split_first()?;
        let name = String::from_utf8(name.to_vec()).ok()?;
        let address = Ipv6Addr::from(*address);
        Some(Self {
            actor: Actor::from_number(*kind, name),
            address: (!address.is_unspecified()).then(|| IpAddr::V6(address).to_canonical()),
            request_id: u64::from_le_bytes(*request_id),
            reference: String::new(),
        })
    }
}
