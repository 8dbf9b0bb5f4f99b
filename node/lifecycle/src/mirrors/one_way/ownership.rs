//! Decides if a mirror may replace or delete the object that it has found at a key. Pure.

use filegrid_tree::FileRow;

use crate::history::DataHistory;
use crate::mirrors::rows::{ConflictKind, ObjectRow};
use crate::object_info::ObjectInfo;

/// Writer of an object, as its metadata tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Writer {
    /// This mirror.
    Mirror,
    /// An earlier mirror of the association, its archive, or a version that named no owners.
    Predecessor,
    /// Another association, or another mirror that still uses the place.
    Other,
}

/// Right of a mirror to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The object has the content of the file.
    Equal,
    /// The mirror may replace and delete the object.
    Own,
    /// The mirror never deletes the object, and replaces it only by a file of that name.
    Foreign,
    /// The object stays as it is until a user decides.
    Conflict(ConflictKind),
}

/// Knowledge of a mirror about a key, before it looks there.
#[derive(Debug, Clone, Default)]
pub(super) struct Expectation {
    /// Object that the mirror has written or adopted.
    pub known: Option<ObjectRow>,
    /// Conflict that the mirror has found at the key. `known` is then the object in question.
    pub conflict: Option<ConflictKind>,
    /// True if a request without a reply may have written an object.
    pub may_be_sent: bool,
    /// True if the mirror has not seen the object since the start of the node.
    pub is_unchecked: bool,
    /// True if the content has to be compared where the target keeps no checksums.
    pub is_doubted: bool,
    /// True if the mirror had its place before this start, so that a later `DATA` may have written there.
    pub is_inherited: bool,
}

impl Expectation {
    /// Returns true if an object is the one that the mirror knows.
    pub(super) fn is_known(&self, found: &ObjectInfo) -> bool {
        self.known.as_ref().is_some_and(|known| {
            let has_same_etag = match (known.etag.as_str(), found.version) {
                // Some SFTP servers do not tell the time of a new file.
                ("", None) => known.version != 0,
                (etag, _) => !etag.is_empty() && etag == found.etag,
            };
            known.size == found.size && (has_same_etag || found.version == Some(known.version))
        })
    }

    /// Returns true if a conflict still holds. A file that was uploaded after a newer object ends it.
    pub(super) fn is_held(&self, file: Option<u64>) -> bool {
        let object = self.known.as_ref().map_or(0, |known| known.version);
        match self.conflict {
            None => false,
            Some(ConflictKind::Newer) => file.is_none_or(|file| file <= object),
            Some(ConflictKind::OtherOwner | ConflictKind::BothChanged | ConflictKind::Outdated) => {
                file.is_some()
            }
        }
    }
}

/// An object that a mirror has found, with all that decides about it.
#[derive(Debug, Clone, Copy)]
pub(super) struct FoundObject<'a> {
    pub info: &'a ObjectInfo,
    pub writer: Writer,
    /// False for a file at an SFTP server or in a directory, which names neither owner nor version.
    pub has_metadata: bool,
    /// File of the key; `None` if the target must have no object.
    pub file: Option<&'a FileRow>,
    /// True if the object has the content of that file.
    pub is_equal: bool,
    pub expected: &'a Expectation,
    pub history: &'a DataHistory,
    /// The history with the gaps before the last search.
    ///
    /// The search after a restore covers only the last gap.
    pub full_history: &'a DataHistory,
    /// Start of this node in Unix microseconds.
    ///
    /// Files with a higher version are newer than all that it has found.
    pub started: u64,
    /// End of the last search of the recovery at this mirror in Unix microseconds; 0 if there was none.
    pub searched_until: u64,
}

impl FoundObject<'_> {
    /// Returns the right of the mirror to the object.
    pub(super) fn verdict(&self) -> Verdict {
        let (expected, file) = (self.expected, self.file.map(|file| file.version));
        let is_known = expected.is_known(self.info) && expected.conflict.is_none();
        match self.info.version {
            Some(_) if self.writer == Writer::Other && !is_known => match file {
                Some(_) => Verdict::Conflict(ConflictKind::OtherOwner),
                None => Verdict::Foreign,
            },
            _ if self.is_equal => Verdict::Equal,
            _ if is_known => Verdict::Own,
            None if self.has_metadata => Verdict::Foreign,
            _ if self.is_disputed() => Verdict::Conflict(ConflictKind::Newer),
            Some(version) => self.by_version(version, file),
            None => self.by_time(file),
        }
    }

    /// Returns true if the recovery has preferred other content for the path, or if a conflict still holds.
    ///
    /// Sources disagree if one was behind, and times do not always tell which. A wrong choice must not destroy the
    /// other content.
    fn is_disputed(&self) -> bool {
        let (expected, Some(file)) = (self.expected, self.file) else {
            return false;
        };
        if expected.conflict == Some(ConflictKind::Newer) {
            return expected.is_held(Some(file.version));
        }
        let is_new = expected.known.is_none() && expected.is_unchecked && !expected.may_be_sent;
        let is_outdated = self.info.version < Some(file.version) && self.info.may_be_earlier_version_of(file);
        is_new && file.version <= self.searched_until && !is_outdated
    }

    /// Returns true if the file has taken a name that seemed free, before the mirror has checked it.
    ///
    /// Its sender did not mean to replace anything, and may be the visitor of a share link.
    fn has_taken_free_name(&self) -> bool {
        let expected = self.expected;
        let is_unreported = expected.is_unchecked && expected.is_inherited && expected.known.is_none();
        is_unreported && self.file.is_some_and(|file| file.updated_at.is_none())
    }

    /// Judges an object of this association that the mirror does not know.
    fn by_version(&self, version: u64, file: Option<u64>) -> Verdict {
        let expected = self.expected;
        let is_forgotten = self.history.is_in_gap(version) && self.has_taken_free_name();
        if file.is_some_and(|file| file >= version) && !is_forgotten {
            return Verdict::Own;
        }
        if self.history.is_in_gap(version) || expected.conflict == Some(ConflictKind::Newer) {
            return Verdict::Conflict(ConflictKind::Newer);
        }
        let is_own_leftover = self.writer == Writer::Mirror && self.full_history.knows(version);
        match file {
            _ if expected.may_be_sent => Verdict::Own,
            Some(_) => Verdict::Conflict(ConflictKind::Newer),
            None if is_own_leftover => Verdict::Own,
            None => Verdict::Foreign,
        }
    }

    /// Judges a file that the mirror does not know.
    ///
    /// It has the modification time of the file that it was copied from.
    fn by_time(&self, file: Option<u64>) -> Verdict {
        let expected = self.expected;
        if expected.is_held(file) {
            return Verdict::Conflict(ConflictKind::Newer);
        }
        let is_replaced = file.is_some_and(|file| file >= self.started) && !self.has_taken_free_name();
        let is_superseded = expected.conflict.is_some() || is_replaced;
        if expected.is_unchecked && !is_superseded {
            let (from_ms, to_ms) = self.info.modification_period();
            let was_changed = expected.known.is_some() && !expected.may_be_sent;
            let is_of_a_file = file.is_some() || expected.may_be_sent;
            // A time that a client has set does not tell if the request without a reply has written the object.
            let is_undated = expected.may_be_sent
                && (expected.known.is_some() || self.searched_until < self.started)
                && self.history.begins_after(to_ms);
            let may_be_forgotten = expected.is_inherited && file.is_some() && !expected.may_be_sent;
            if was_changed
                || is_undated
                || may_be_forgotten
                || (is_of_a_file && self.history.has_gap_between(from_ms, to_ms))
            {
                return Verdict::Conflict(ConflictKind::Newer);
            }
        }
        if expected.may_be_sent {
            Verdict::Own
        } else {
            Verdict::Foreign
        }
    }
}

#[cfg(test)]
mod tests {
    use filegrid_tree::{Fields, Protocol};
    use proptest::prelude::*;

    use super::*;

    const NEWER: Verdict = Verdict::Conflict(ConflictKind::Newer);
    /// The log knows the versions up to 2 s, and the node has started at 5 s.
    const STARTED: u64 = 5_000_000;

    fn verdict(info: &ObjectInfo, writer: Writer, file: Option<u64>, expected: &Expectation) -> Verdict {
        let mut history = DataHistory::begin(1_000_000, None);
        history.note_start(2_000_000, STARTED);
        let file = file.map(|version| FileRow {
            version,
            size: 1,
            crc32: 1,
            sha256: None,
            created_at: 1,
            updated_at: None,
            mtime: 1,
            protocol: Protocol::Api,
            extents: Vec::new(),
            fields: Fields::default(),
        });
        let found = FoundObject {
            info,
            writer,
            has_metadata: info.modified_ms == 0,
            file: file.as_ref(),
            is_equal: false,
            expected,
            history: &history,
            started: STARTED,
            full_history: &history,
            searched_until: 0,
        };
        found.verdict()
    }

    fn object(version: u64) -> ObjectInfo {
        ObjectInfo {
            version: Some(version),
            etag: "new".to_owned(),
            ..ObjectInfo::default()
        }
    }

    fn knowing(version: u64) -> Expectation {
        let known = ObjectRow {
            version,
            size: 0,
            listing: 0,
            etag: "old".to_owned(),
            modified_s: None,
        };
        Expectation {
            known: Some(known),
            ..Expectation::default()
        }
    }

    #[test]
    fn only_own_objects_are_deleted() {
        let of = |info: &ObjectInfo, writer| verdict(info, writer, None, &Expectation::default());
        assert_eq!(of(&object(1_500_000), Writer::Mirror), Verdict::Own);
        assert_eq!(of(&object(1_500_000), Writer::Predecessor), Verdict::Foreign);
        assert_eq!(of(&object(1_500_000), Writer::Other), Verdict::Foreign);
        assert_eq!(
            of(&object(500), Writer::Mirror),
            Verdict::Foreign,
            "older than the log"
        );
        assert_eq!(of(&ObjectInfo::default(), Writer::Predecessor), Verdict::Foreign);
        let adopted = verdict(&object(500), Writer::Predecessor, None, &knowing(500));
        assert_eq!(adopted, Verdict::Own);
    }

    #[test]
    fn an_older_file_replaces_only_an_object_that_the_mirror_has_written() {
        let (object, file) = (object(1_900_000), Some(1_100_000));
        assert_eq!(
            verdict(&object, Writer::Mirror, file, &knowing(1_900_000)),
            Verdict::Own
        );
        assert_eq!(verdict(&object, Writer::Mirror, file, &knowing(1_100_000)), NEWER);
        let unanswered = Expectation {
            may_be_sent: true,
            ..knowing(1_100_000)
        };
        assert_eq!(verdict(&object, Writer::Mirror, file, &unanswered), Verdict::Own);
    }

    #[test]
    fn a_changed_file_without_metadata_is_newer_until_it_was_checked() {
        let changed = |modified_ms| ObjectInfo {
            version: None,
            modified_ms,
            ..object(0)
        };
        let of = |modified_ms, file, expected: &Expectation| {
            verdict(&changed(modified_ms), Writer::Predecessor, file, expected)
        };
        let unchecked = Expectation {
            is_unchecked: true,
            ..knowing(1_100_000)
        };
        assert_eq!(of(7, Some(1_100_000), &unchecked), NEWER);
        assert_eq!(of(7, Some(STARTED + 1), &unchecked), Verdict::Foreign);
        assert_eq!(of(7, Some(1_100_000), &knowing(1_100_000)), Verdict::Foreign);
        let without_row = |is_inherited| Expectation {
            is_unchecked: true,
            is_inherited,
            ..Expectation::default()
        };
        assert_eq!(of(7, Some(1_100_000), &without_row(true)), NEWER);
        assert_eq!(of(7, Some(STARTED + 1), &without_row(true)), NEWER);
        assert_eq!(of(7, Some(1_100_000), &without_row(false)), Verdict::Foreign);
        let unanswered = Expectation {
            may_be_sent: true,
            ..unchecked
        };
        assert_eq!(of(1_500, None, &unanswered), Verdict::Own);
        assert_eq!(of(3_000, None, &unanswered), NEWER);
    }

    proptest! {
        #[test]
        fn objects_of_a_gap_and_of_others_are_never_given_up(
            version in 2_000_001..STARTED,
            file in proptest::option::of(1_000_000..2_000_000_u64),
            (has_row, may_be_sent, is_unchecked) in any::<(bool, bool, bool)>(),
        ) {
            let known = knowing(1_500_000).known.filter(|_| has_row);
            let expected = Expectation { known, may_be_sent, is_unchecked, ..Expectation::default() };
            for writer in [Writer::Mirror, Writer::Predecessor] {
                prop_assert_eq!(verdict(&object(version), writer, file, &expected), NEWER);
            }
            let other = file.map_or(Verdict::Foreign, |_| Verdict::Conflict(ConflictKind::OtherOwner));
            prop_assert_eq!(verdict(&object(version), Writer::Other, file, &expected), other);
        }
    }
}
