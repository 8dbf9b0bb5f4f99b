//! Stored form of an event. Changes and activities share its beginning, which a search reads.
//!
//! # Layout
//!
//! Length of the rest (4, little endian), kind (1), protocol, kind of the actor, its name, address (0, 4 or 16 bytes),
//! path, former path, time in Unix milliseconds (8, big endian), request ID (8), then the fields of the kind. Texts and
//! the address follow their length, and lengths and numbers are LEB128.
//!
//! The fields that change least are first, so that compression finds them as one match.

use std::net::IpAddr;

/// Client or part of the server that causes an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EventClient<'a> {
    /// Name of the protocol.
    pub protocol: &'a str,
    /// Kind of the actor.
    pub actor: &'a str,
    /// Name of the actor; empty for a kind without names. See [`split_actor_name`].
    pub name: &'a str,
    /// Address of the client.
    pub address: Option<IpAddr>,
    /// ID of the request or session; 0 if there is none.
    pub request_id: u64,
}

impl EventClient<'_> {
    /// The server itself.
    pub const SYSTEM: EventClient<'static> = EventClient {
        protocol: "API",
        actor: "system",
        name: "",
        address: None,
        request_id: 0,
    };

    /// Returns the text by which searches find the actor: its name, or its kind if it has none.
    #[must_use]
    pub fn search_name(&self) -> &str {
        if self.name.is_empty() {
            self.actor
        } else {
            split_actor_name(self.actor, self.name).0
        }
    }

    /// Returns the name of the account or API user on whose behalf a link was used.
    #[must_use]
    pub fn owner_name(&self) -> Option<&str> {
        split_actor_name(self.actor, self.name).1.map(|(_, name)| name)
    }
}

/// Returns the stored name of a link's actor: its ID and its owner's kind and name, each on a line.
#[must_use]
pub fn link_actor_name(id: &str, (kind, name): (&str, &str)) -> String {
    [id, kind, name].join("\n")
}

/// Splits a stored name into that of the actor, and the kind and name of a link's owner.
#[must_use]
pub fn split_actor_name<'n>(kind: &str, stored: &'n str) -> (&'n str, Option<(&'n str, &'n str)>) {
    stored
        .split_once('\n')
        .filter(|_| kind == "link")
        .map_or((stored, None), |(id, owner)| (id, owner.split_once('\n')))
}

/// Stored event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    /// Number of its `EventKind`, or of its [`ActivityKind`](super::ActivityKind).
    pub kind: u8,
    /// Cause of the event.
    pub client: EventClient<'a>,
    /// Path in the tree of the association; empty if the event has none.
    pub path: &'a str,
    /// Path before a move; empty for other events.
    pub from: &'a str,
    /// Time in Unix milliseconds.
    pub time_ms: i64,
    /// Fields of the kind.
    pub rest: &'a [u8],
}

/// Appends a number as LEB128.
pub fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

/// Appends bytes after their length.
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Unread fields of a record. Each method returns `None` if the bytes are invalid.
#[derive(Debug)]
pub struct RecordFields<'a>(pub &'a [u8]);

impl<'a> RecordFields<'a> {
    /// Reads a field of a fixed length.
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*array)
    }

    /// Reads the result of [`put_number`].
    pub fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let [byte] = self.array()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    /// Reads the result of [`put_bytes`].
    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::try_from(self.number()?).ok()?;
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes)
    }

    /// Reads a text after its length.
    pub fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }
}

impl<'a> Record<'a> {
    /// Appends the record. `more` appends further fields of the kind.
    pub fn encode(&self, out: &mut Vec<u8>, more: impl FnOnce(&mut Vec<u8>)) {
        let (start, client) = (out.len(), &self.client);
        out.extend_from_slice(&[0, 0, 0, 0, self.kind]);
        for text in [client.protocol, client.actor, client.name] {
            put_bytes(out, text.as_bytes());
        }
        match client.address.map(|address| address.to_canonical()) {
            None => put_bytes(out, &[]),
            Some(IpAddr::V4(address)) => put_bytes(out, &address.octets()),
            Some(IpAddr::V6(address)) => put_bytes(out, &address.octets()),
        }
        put_bytes(out, self.path.as_bytes());
        put_bytes(out, self.from.as_bytes());
        out.extend_from_slice(&self.time_ms.to_be_bytes());
        out.extend_from_slice(&client.request_id.to_le_bytes());
        out.extend_from_slice(self.rest);
        more(out);
        let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
        if let Some(field) = out.get_mut(start..).and_then(<[u8]>::first_chunk_mut) {
            *field = length.to_le_bytes();
        }
    }

    /// Decodes an item of [`split_records`]; `None` if it is invalid.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut fields = RecordFields(bytes);
        let [_, _, _, _, kind] = fields.array()?;
        let (protocol, actor, name) = (fields.text()?, fields.text()?, fields.text()?);
        let address = match fields.bytes()? {
            [] => None,
            &[a, b, c, d] => Some(IpAddr::from([a, b, c, d])),
            other => Some(IpAddr::from(<[u8; 16]>::try_from(other).ok()?)),
        };
        let (path, from) = (fields.text()?, fields.text()?);
        let time_ms = i64::from_be_bytes(fields.array()?);
        let client = EventClient {
            protocol,
            actor,
            name,
            address,
            request_id: u64::from_le_bytes(fields.array()?),
        };
        Some(Self {
            kind,
            client,
            path,
            from,
            time_ms,
            rest: fields.0,
        })
    }
}

/// Splits a series of records. The last item has all remaining bytes if its length is wrong.
pub fn split_records(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = bytes
            .first_chunk()
            .map_or(0, |length| u32::from_le_bytes(*length));
        let (record, rest) = bytes.split_at((length as usize).saturating_add(4).min(bytes.len()));
        bytes = rest;
        (!record.is_empty()).then_some(record)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn records_read_back(
            texts in proptest::collection::vec(".{0,200}", 3),
            address in any::<Option<IpAddr>>(),
            (kind, time_ms, request_id) in any::<(u8, i64, u64)>(),
        ) {
            let client = EventClient {
                name: &texts[0],
                address: address.map(|address| address.to_canonical()),
                request_id,
                ..EventClient::SYSTEM
            };
            let record = Record { kind, client, path: &texts[1], from: &texts[2], time_ms, rest: b"rest" };
            let mut bytes = Vec::new();
            record.encode(&mut bytes, |_| {});
            record.encode(&mut bytes, |_| {});
            let read: Vec<_> = split_records(&bytes).map(Record::decode).collect();
            prop_assert_eq!(read, [Some(record); 2]);
        }

        #[test]
        fn any_bytes_are_split_completely(bytes in proptest::collection::vec(0..5_u8, 0..64)) {
            let lengths = split_records(&bytes).map(|record| Record::decode(record).map_or(0, |_| 0) + record.len());
            prop_assert_eq!(lengths.sum::<usize>(), bytes.len());
        }
    }
}
