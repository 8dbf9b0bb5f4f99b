//! Names and bytes of rounds. Pure.
//!
//! # Layout
//!
//! `.filegrid/state/STREAM/SERIES/NUMBER` is a [sealed file](super::sealed_file), whose purpose contains that name.
//! Its content is frames: a length (4, little endian), and so many bytes of deflate. The first frame is a [`Header`] as
//! JSON. Each further one is a [chunk](filegrid_common::chunk) whose keys begin with the number of an [`Edit`].

use std::fmt;
use std::io::{self, Write as _};

use bytes::{Buf as _, Bytes};
use filegrid_auth::SecretBox;
use filegrid_common::chunk::{self, Chunk};
use filegrid_lifecycle::history::DataHistory;
use filegrid_tree::AssociationId;
use miniz_oxide::deflate::compress_to_vec;
use miniz_oxide::inflate::decompress_to_vec;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::sealed_file::{SealingWriter, unseal};

/// Directory of all rounds at a target.
pub(crate) const DIRECTORY: &str = ".filegrid/state";
/// Version of the layout and of the rows. A reader refuses a higher one.
pub(super) const FORMAT: u32 = 1;
/// Bytes of edits at which a frame is complete.
const FRAME_BYTES: usize = 1 << 20;
const FASTEST_COMPRESSION: u8 = 1;

/// Set of rows that has its own rounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stream {
    /// Tree, bin, history and state of the jobs of an association.
    Association(AssociationId),
    /// Registry and host keys, as a node has them.
    Registry(u64),
    /// History of the operators on a node.
    Operators(u64),
}

impl Stream {
    pub(crate) fn directory(self) -> Path {
        format!("{DIRECTORY}/{self}").into()
    }
}

impl fmt::Display for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Association(association) => association.fmt(f),
            Self::Registry(node) => write!(f, "{node:016x}"),
            Self::Operators(node) => write!(f, "{node:016x}-history"),
        }
    }
}

/// Identity of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RoundName {
    pub stream: Stream,
    /// Rises with each full round.
    ///
    /// Only one run of one job writes a series, so two writers cannot mix their rounds.
    pub series: u64,
    /// 0 for the full round. Each later one has the changes since the round before it.
    pub number: u32,
}

impl fmt::Display for RoundName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{DIRECTORY}/{}/{:015}/{:08}",
            self.stream, self.series, self.number
        )
    }
}

impl RoundName {
    /// Returns `None` for the key of another object.
    pub(crate) fn parse(location: &Path) -> Option<Self> {
        let mut parts = location.as_ref().strip_prefix(DIRECTORY)?.split('/').skip(1);
        let (stream, node) = (parts.next()?, |text| u64::from_str_radix(text, 16).ok());
        let stream = match stream.strip_suffix("-history") {
            Some(text) => Stream::Operators(node(text)?),
            None => node(stream)
                .map(Stream::Registry)
                .or_else(|| stream.parse().ok().map(Stream::Association))?,
        };
        let name = Self {
            stream,
            series: parts.next()?.parse().ok()?,
            number: parts.next()?.parse().ok()?,
        };
        (name.location() == *location).then_some(name)
    }

    pub(crate) fn location(&self) -> Path {
        Path::from(self.to_string())
    }

    /// Binds the encryption to the name, so that no round can take the place of another.
    fn purpose(&self) -> String {
        format!("round {self}")
    }
}

/// Origin of a round.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Header {
    pub format: u32,
    /// Time of the snapshot in Unix milliseconds.
    pub taken_ms: i64,
    /// ID of the target in the registry.
    pub target: Uuid,
    pub node: u64,
    /// Number of the node's logs.
    pub logs: u8,
    pub start_number: u32,
    /// Sequence of the last change in the association's log.
    pub sequence: u64,
    /// Time at which the association was created. A later one may have its key.
    pub created_at: Option<i64>,
    /// Periods of which its rows know nothing.
    pub history: DataHistory,
    /// Epoch and revision of the registry in its rounds.
    pub position: (u64, u64),
    /// In a round of the registry, the Unix milliseconds up to which the node has saved all associations.
    ///
    /// `None` from a version that writes no such round while nothing changes.
    pub saved_until_ms: Option<i64>,
}

/// Change of the saved rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Edit {
    /// 0: sets a row.
    Put(Vec<u8>, Vec<u8>),
    /// 1: removes a row.
    Delete(Vec<u8>),
    /// 2: removes all rows with a prefix.
    Clear(Vec<u8>),
}

/// Encodes a round piece by piece.
pub(super) struct RoundWriter {
    sealing: SealingWriter<Vec<u8>>,
    frame: Chunk,
    frame_bytes: usize,
}

impl RoundWriter {
    pub(super) fn begin(secrets: &SecretBox, name: &RoundName, header: &Header) -> io::Result<Self> {
        let sealing = SealingWriter::begin(Vec::new(), secrets, &name.purpose())?;
        let mut writer = Self {
            sealing,
            frame: Chunk::new(),
            frame_bytes: 0,
        };
        writer.write_frame(&serde_json::to_vec(header)?)?;
        Ok(writer)
    }

    pub(super) fn add(&mut self, edit: Edit) -> io::Result<()> {
        let (number, mut key, value) = match edit {
            Edit::Put(key, value) => (0, key, value),
            Edit::Delete(key) => (1, key, Vec::new()),
            Edit::Clear(prefix) => (2, prefix, Vec::new()),
        };
        key.insert(0, number);
        self.frame_bytes += key.len() + value.len();
        self.frame.push((key, value));
        if self.frame_bytes >= FRAME_BYTES {
            self.end_frame()
        } else {
            Ok(())
        }
    }

    /// Returns the bytes that are ready, which the caller may take.
    pub(super) fn output(&mut self) -> &mut Vec<u8> {
        self.sealing.output()
    }

    /// Returns the remaining bytes.
    pub(super) fn finish(mut self) -> io::Result<Vec<u8>> {
        self.end_frame()?;
        self.sealing.finish()
    }

    fn end_frame(&mut self) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(chunk::length_of(&self.frame));
        chunk::put(&mut bytes, &std::mem::take(&mut self.frame));
        self.frame_bytes = 0;
        self.write_frame(&bytes)
    }

    fn write_frame(&mut self, bytes: &[u8]) -> io::Result<()> {
        let packed = compress_to_vec(bytes, FASTEST_COMPRESSION);
        self.sealing.write_all(
            &u32::try_from(packed.len())
                .map_err(io::Error::other)?
                .to_le_bytes(),
        )?;
        self.sealing.write_all(&packed)
    }
}

/// A round that is known to be whole.
pub(crate) struct Round {
    pub header: Header,
    frames: Bytes,
}

impl Round {
    /// Decrypts and verifies a round. The error is its cause for a person.
    pub(crate) fn open(secrets: &SecretBox, name: &RoundName, sealed: &[u8]) -> Result<Self, String> {
        let mut plain = Vec::with_capacity(sealed.len());
        unseal(sealed, secrets, &name.purpose(), &mut plain)?;
        let mut frames = Bytes::from(plain);
        let header = next_frame(&mut frames).and_then(|json| serde_json::from_slice(&json).ok());
        let header = header.filter(|header: &Header| header.format <= FORMAT);
        Ok(Self {
            header: header.ok_or_else(unreadable)?,
            frames,
        })
    }

    /// Returns the next edits; `None` at the end.
    pub(crate) fn next_edits(&mut self) -> Result<Option<Vec<Edit>>, String> {
        if self.frames.is_empty() {
            return Ok(None);
        }
        let decode = |(mut key, value): (Vec<u8>, Vec<u8>)| match (!key.is_empty()).then(|| key.remove(0))? {
            0 => Some(Edit::Put(key, value)),
            1 => Some(Edit::Delete(key)),
            2 => Some(Edit::Clear(key)),
            _ => None,
        };
        let rows = next_frame(&mut self.frames).and_then(|mut frame| chunk::get(&mut frame));
        let edits = rows.and_then(|rows| rows.into_iter().map(decode).collect());
        edits.map(Some).ok_or_else(unreadable)
    }
}

fn next_frame(frames: &mut Bytes) -> Option<Bytes> {
    let length = frames.try_get_u32_le().ok()? as usize;
    let packed = (length <= frames.len()).then(|| frames.split_to(length))?;
    decompress_to_vec(&packed).ok().map(Bytes::from)
}

fn unreadable() -> String {
    "only a later version of filegrid can read it".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_reads_back_only_under_its_own_name() {
        let directory = tempfile::tempdir().unwrap();
        let secrets = SecretBox::open(&directory.path().join("secrets.key")).unwrap();
        let edits = [
            Edit::Clear(vec![1]),
            Edit::Put(vec![2], vec![7; FRAME_BYTES]),
            Edit::Delete(vec![3]),
        ];
        for stream in [
            Stream::Association(AssociationId::from_u128(9)),
            Stream::Registry(9),
            Stream::Operators(9),
        ] {
            let name = RoundName {
                stream,
                series: 5,
                number: 1,
            };
            assert_eq!(RoundName::parse(&name.location()), Some(name));
            let mut writer = RoundWriter::begin(&secrets, &name, &Header::default()).unwrap();
            edits.iter().for_each(|edit| writer.add(edit.clone()).unwrap());
            let sealed = writer.finish().unwrap();
            let mut round = Round::open(&secrets, &name, &sealed).unwrap();
            let read: Vec<_> = std::iter::from_fn(|| round.next_edits().unwrap())
                .flatten()
                .collect();
            assert!(read == edits);
            assert!(Round::open(&secrets, &RoundName { number: 2, ..name }, &sealed).is_err());
        }
    }
}
