//! Events in the form that clients receive.

use std::net::IpAddr;

use filegrid_common::calendar;
use filegrid_store::StoredEvent;
use filegrid_tree::AssociationId;
use serde::{Serialize, Serializer};

use super::cursor::EventCursor;
use super::filter::VisibleEvent;

/// Event as clients see it. Its JSON is a CloudEvents 1.0 object and a Standard Webhooks payload.
#[derive(Debug, Clone, Serialize)]
pub struct ClientEvent {
    specversion: &'static str,
    /// ID, which is the same if the event is read again.
    pub id: String,
    /// Association, as a path.
    pub source: String,
    /// Type, such as `file.created`.
    pub r#type: &'static str,
    /// Path, as in `data`.
    pub subject: String,
    /// Time of the change (RFC 3339).
    pub time: String,
    /// The same time under the name that Standard Webhooks requires.
    timestamp: String,
    /// Number of the event in its association. The events of files in a moved directory share it.
    #[serde(serialize_with = "serialize_sequence")]
    pub sequence: u64,
    /// Facts about the change.
    pub data: EventData,
    /// Position of a consumer that has received this event.
    #[serde(skip)]
    pub cursor: EventCursor,
    /// Version of the file, if the event shows its content.
    #[serde(skip)]
    pub(super) file: Option<FileVersion>,
}

/// Facts about a change. Paths begin at the root of the consumer.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EventData {
    /// Path, after a move the new one.
    pub path: String,
    /// Path before a move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// Size of a file in bytes; `None` for a directory and after a deletion.
    pub size: Option<u64>,
    /// CRC32 of a file in hexadecimal.
    pub crc32: Option<String>,
    /// SHA-256 of a file in hexadecimal; `None` until it is computed.
    pub checksum: Option<String>,
    /// True for an empty file whose client sends the content later.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub placeholder: bool,
    /// Protocol of the client.
    pub protocol: String,
    /// Person or program that caused the change.
    pub actor: EventActor,
    /// Address of the client; `None` for the server itself.
    pub client_address: Option<IpAddr>,
    /// ID of the request or session, as in the access log.
    pub request_id: Option<String>,
    /// Reference of the signed link with which the file was uploaded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// Change that the event is part of.
    pub batch: ChangeRef,
}

/// Person or program that caused a change.
#[derive(Debug, Clone, Serialize)]
pub struct EventActor {
    /// `user`, `account`, `link`, `operator`, `retention` or `system`.
    pub kind: String,
    /// Name; empty for a kind without names.
    pub name: String,
    /// Account or API user on whose behalf a link was used.
    #[serde(rename = "onBehalfOf", skip_serializing_if = "Option::is_none")]
    pub(super) on_behalf_of: Option<Box<Self>>,
    /// Present description of the link, API user, flow or rule. Only the history has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) description: Option<String>,
}

impl EventActor {
    /// Creates the actor from its kind and its name as events store it.
    pub(super) fn new(kind: &str, stored_name: &str) -> Self {
        let (name, owner) = filegrid_base::history::split_actor_name(kind, stored_name);
        Self {
            kind: kind.to_owned(),
            name: name.to_owned(),
            on_behalf_of: owner.map(|(kind, name)| Box::new(Self::new(kind, name))),
            description: None,
        }
    }
}

/// Place of an event among those of its change.
#[derive(Debug, Clone, Serialize)]
pub struct ChangeRef {
    /// ID of the change.
    pub id: String,
    /// Number of the event in the change, from 0.
    pub index: u32,
    /// Number of events of the change.
    pub count: u32,
}

/// Version of a file in the association's tree.
#[derive(Debug, Clone)]
pub(super) struct FileVersion {
    pub(super) path: String,
    pub(super) version: u64,
    pub(super) size: u64,
    pub(super) crc32: Option<u32>,
}

impl ClientEvent {
    /// Creates an event. `file` is the content that it shows.
    pub(super) fn new(
        association: AssociationId,
        stored: &StoredEvent,
        id: String,
        visible: VisibleEvent,
        file: Option<FileVersion>,
        cursor: EventCursor,
    ) -> Self {
        let time = calendar::rfc3339(stored.time_ms);
        Self {
            specversion: "1.0",
            id,
            source: format!("/associations/{association}"),
            r#type: visible.kind.name(),
            subject: visible.path.clone(),
            timestamp: time.clone(),
            time,
            sequence: stored.sequence,
            data: EventData {
                path: visible.path,
                from: visible.from,
                size: file.as_ref().map(|file| file.size),
                crc32: file
                    .as_ref()
                    .and_then(|file| file.crc32)
                    .map(|crc32| format!("{crc32:08x}")),
                checksum: None,
                placeholder: stored.kind.is_placeholder(),
                protocol: stored.protocol.clone(),
                actor: EventActor::new(&stored.actor, &stored.name),
                client_address: stored.address,
                request_id: (stored.request_id != 0).then(|| format!("{:016x}", stored.request_id)),
                reference: Some(stored.reference.clone()).filter(|text| !text.is_empty()),
                batch: ChangeRef {
                    id: stored.change.clone(),
                    index: stored.index,
                    count: stored.count,
                },
            },
            cursor,
            file,
        }
    }

    /// Sets the SHA-256 of the file, in hexadecimal.
    pub fn set_checksum(&mut self, checksum: String) {
        self.data.checksum = Some(checksum);
    }
}

/// Writes 20 digits, since CloudEvents compares sequences as text.
#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn serialize_sequence<S: Serializer>(sequence: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{sequence:020}"))
}
