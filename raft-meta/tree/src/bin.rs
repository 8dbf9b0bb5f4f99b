//! Bin of an association: entries that clients have deleted or replaced, and can restore.
//!
//! The bin is a directory in [`ROOTS`] beside the root of the association, so no path leads to it. A directory moves
//! there with its contents in one operation, and back in another.
//!
//! Old clients would synchronize a visible bin such as `/.bin`. With a flag for deleted files, each listing would have
//! to skip them. Entries are named by their time, so they need no index.
//!
//! # Layout
//!
//! The name of an entry is its ID: 20 hexadecimal digits, which rise with the time of the deletion. Its row has a
//! [`Deletion`] as an optional field.

use std::ops::ControlFlow;

use crate::walk::read_row;
use crate::{
    Actor, AssociationId, DirId, Id, ROOTS, Row, RowRef, TreeError, View, keys, list_dir, list_dir_back,
    root_name,
};

/// Kinds of entries that go to the bin. All others are removed for good.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BinPolicy {
    /// True for files and directories that are deleted.
    pub keeps_deleted: bool,
    /// True for files that are replaced.
    pub keeps_replaced: bool,
}

/// Details of an entry in the bin.
///
/// # Layout
///
/// Time (8, little endian), kind of the entry (1), kind of the actor (1), length of its name (2, little endian), the
/// name, the path. The kind of the entry is 1 for an emptied directory, the number of a [`Spare`], 5 for a withdrawn
/// file, or else 0. All releases read a kind that they do not know like 0.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deletion {
    /// Time in Unix milliseconds.
    pub time_ms: i64,
    /// Client that has deleted or replaced the entry.
    pub actor: Actor,
    /// Path that the entry had.
    pub path: String,
    /// Reason why the entry is in the bin.
    pub kind: DeletionKind,
}

/// Reason why an entry is in the bin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DeletionKind {
    /// It was deleted or replaced.
    #[default]
    Usual,
    /// It has the contents of a directory that was emptied. The directory itself stayed at its path.
    Emptied,
    /// Nobody has asked the bin to keep it.
    Spare(Spare),
    /// It was deleted while a flow owed it.
    Withdrawn,
}

impl DeletionKind {
    fn number(self) -> u8 {
        match self {
            Self::Usual => 0,
            Self::Emptied => 1,
            Self::Spare(spare) => spare as u8,
            Self::Withdrawn => 5,
        }
    }

    fn from_number(number: u8) -> Self {
        let spares = Spare::ALL.into_iter().map(Self::Spare);
        let mut all = spares.chain([Self::Emptied, Self::Withdrawn]);
        all.find(|kind| kind.number() == number).unwrap_or_default()
    }
}

/// Kind of an entry that enters the bin only if there is room, and leaves it before any deleted file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spare {
    /// An unconfirmed upload, which was never at its path and may be incomplete.
    Unconfirmed = 2,
    /// A version that was replaced while a flow owed it.
    Superseded = 3,
    /// Such a version of a file that keeps being rewritten.
    Surplus = 4,
}

impl Spare {
    /// All kinds, in the order in which they make room.
    pub const ALL: [Self; 3] = [Self::Surplus, Self::Unconfirmed, Self::Superseded];
}

impl Deletion {
    /// Encodes the value of the optional field.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let name = self.actor.name().as_bytes();
        let length = u16::try_from(name.len()).unwrap_or(u16::MAX).to_le_bytes();
        let kinds = [self.kind.number(), self.actor.number()];
        let time = self.time_ms.to_le_bytes();
        [&time[..], &kinds, &length, name, self.path.as_bytes()].concat()
    }

    /// Decodes such a value; `None` if it is invalid.
    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        let (time_ms, rest) = value.split_first_chunk()?;
        let ([entry_kind, kind], rest) = rest.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (name, path) = rest.split_at_checked(usize::from(u16::from_le_bytes(*length)))?;
        Some(Self {
            time_ms: i64::from_le_bytes(*time_ms),
            actor: Actor::from_number(*kind, String::from_utf8(name.to_vec()).ok()?),
            path: String::from_utf8(path.to_vec()).ok()?,
            kind: DeletionKind::from_number(*entry_kind),
        })
    }
}

/// Entry of a bin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BinEntry {
    /// ID in the bin.
    pub id: String,
    /// Time, cause and old path.
    pub deletion: Deletion,
    /// Row of the file or directory.
    pub row: Row,
}

/// Returns the name of an association's bin in [`ROOTS`].
#[must_use]
pub fn bin_name(association: AssociationId) -> String {
    root_name(association) + ".bin"
}

/// Returns the position of a change's first entry. Its others fit before that of the next version.
pub(crate) fn first_position(version: u64) -> u128 {
    u128::from(version) << 16
}

/// Returns the ID of the entry at a position. IDs sort like positions.
pub(crate) fn entry_id(position: u128) -> String {
    format!("{position:020x}")
}

/// Returns the position of an entry; `None` if no entry has such an ID.
pub(crate) fn position_of(id: &str) -> Option<u128> {
    let is_id = id.len() == 20 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    u128::from_str_radix(id, 16).ok().filter(|_| is_id)
}

/// The bin of an association.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bin {
    /// ID of the directory with the entries.
    pub directory: DirId,
    /// Position after which all entries are.
    ///
    /// A scan over many removed rows is slow until the tree is compacted, so it begins after them.
    pub(crate) start: u128,
}

impl Bin {
    /// Finds the bin; `None` if nothing was deleted yet.
    ///
    /// # Errors
    ///
    /// Returns an error if rows cannot be read.
    pub fn find(view: &dyn View, association: AssociationId) -> Result<Option<Self>, TreeError> {
        let row = read_row(view, ROOTS, &bin_name(association))?;
        Ok(row.as_ref().and_then(Self::of))
    }

    /// Returns the ID and the row of an entry that a restore adds without a change.
    ///
    /// `version` must be unused, and above that of each earlier change.
    #[must_use]
    pub fn restored_entry(version: u64, mut row: Row, deletion: &Deletion) -> (String, Row) {
        row.set_deletion(Some(deletion));
        (entry_id(first_position(version)), row)
    }

    /// Returns the bin with a row; `None` for the row of a file.
    pub(crate) fn of(row: &Row) -> Option<Self> {
        let Row::Dir(row) = row else { return None };
        Some(Self {
            directory: row.id,
            start: row.bin_start(),
        })
    }

    /// Returns an entry; `None` if the bin does not have it.
    ///
    /// # Errors
    ///
    /// Returns an error if rows cannot be read.
    pub fn entry(&self, view: &dyn View, id: &str) -> Result<Option<BinEntry>, TreeError> {
        Ok(read_row(view, self.directory, id)?.map(|row| BinEntry::new(id, row)))
    }

    /// Returns the oldest entries after the one with the ID `after`, at most `max`, the oldest first.
    ///
    /// # Errors
    ///
    /// Returns an error if rows cannot be read.
    pub fn oldest(
        &self,
        view: &dyn View,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<BinEntry>, TreeError> {
        let start = entry_id(self.start);
        let (after, mut entries) = (after.max(Some(start.as_str())), Ok(Vec::new()));
        list_dir(view, self.directory, after, &mut |id, row| {
            add_entry(&mut entries, max, id, &row)
        })?;
        entries
    }

    /// Returns the newest entries before the one with the ID `before`, at most `max`, the newest first.
    ///
    /// # Errors
    ///
    /// Returns an error if rows cannot be read.
    pub fn newest(
        &self,
        view: &dyn View,
        before: Option<&str>,
        max: usize,
    ) -> Result<Vec<BinEntry>, TreeError> {
        let before = before.map(|id| entry_id(position_of(id).unwrap_or(0)));
        let (start, mut entries) = (entry_id(self.start), Ok(Vec::new()));
        list_dir_back(
            view,
            self.directory,
            Some(&start),
            before.as_deref(),
            &mut |id, row| add_entry(&mut entries, max, id, &row),
        )?;
        entries
    }
}

/// Adds an entry to those that were read. Breaks at `max` entries, and after an error.
fn add_entry(
    entries: &mut Result<Vec<BinEntry>, TreeError>,
    max: usize,
    id: &str,
    row: &RowRef<'_>,
) -> ControlFlow<()> {
    match (entries.as_mut(), row.to_row()) {
        (Ok(entries), Ok(row)) => entries.push(BinEntry::new(id, row)),
        (_, Err(error)) => *entries = Err(error),
        (Err(_), Ok(_)) => {}
    }
    if entries.as_ref().is_ok_and(|entries| entries.len() < max) {
        return ControlFlow::Continue(());
    }
    ControlFlow::Break(())
}

impl BinEntry {
    fn new(id: &str, row: Row) -> Self {
        Self {
            id: id.to_owned(),
            // An entry without details counts as very old.
            deletion: row.deletion().unwrap_or_default(),
            row,
        }
    }
}

/// Returns true if a directory is in a bin, or below a directory there.
///
/// # Errors
///
/// If rows cannot be read.
pub fn is_in_bin(view: &dyn View, directory: DirId) -> Result<bool, TreeError> {
    let mut at = directory;
    loop {
        let mut place = Vec::new();
        view.get(&keys::parent(at), &mut |value| place = value.to_vec())?;
        let Some((above, name)) = place.split_first_chunk() else {
            return Ok(false);
        };
        at = Id(*above);
        if at == ROOTS {
            return Ok(name.ends_with(b".bin"));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn deletions_read_back(
            time_ms: i64,
            (kind, name) in (0..6_u8, "[a-zé]{1,9}"),
            path in "[a-zé/]{0,40}",
            entry_kind in 0..6_u8,
        ) {
            let actor = Actor::from_number(kind, name);
            let deletion = Deletion { time_ms, actor, path, kind: DeletionKind::from_number(entry_kind) };
            prop_assert_eq!(deletion.kind.number(), entry_kind);
            prop_assert_eq!(Deletion::decode(&deletion.encode()), Some(deletion));
        }

        #[test]
        fn any_bytes_are_refused_or_read(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let _ = Deletion::decode(&bytes);
        }
    }

    #[test]
    fn ids_sort_like_positions() {
        let positions = [0, 1, 0xffff, 1 << 16, 1 << 67, (1 << 80) - 1];
        let ids = positions.map(entry_id);
        assert!(ids.is_sorted());
        assert_eq!(ids.each_ref().map(|id| position_of(id)), positions.map(Some));
        for other in ["", "1", "+0000000000000000001", "0000000000000000000g"] {
            assert_eq!(position_of(other), None, "{other}");
        }
    }
}
