//! Decides which file an object at a target is. Pure.

use filegrid_lifecycle::history::DataHistory;
use filegrid_lifecycle::object_info::ObjectInfo;
use filegrid_tree::{Fields, FileRow, Protocol, RecoveredFile, RemoteContent, TreePath};
use serde::{Deserialize, Serialize};

/// Largest difference between the time of a file and that of its copy without metadata.
const MTIME_PRECISION_MS: i64 = 2000;

/// Loss of a log. Its last changes are known only to the targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LostPeriod {
    /// The metadata cluster has all changes up to this time, in Unix milliseconds.
    pub(super) known_until_ms: i64,
    /// Time of the first start after the loss.
    pub(super) lost_at_ms: i64,
}

/// Knowledge of this node by which it tells later objects from outdated ones.
#[derive(Debug, Clone, Copy)]
pub(super) struct ObjectAge<'a> {
    pub(super) history: &'a DataHistory,
    /// Loss whose period has not been searched at this target yet.
    pub(super) loss: Option<LostPeriod>,
    /// True if the cluster's rows may be from a backup. External members have all but the last moments.
    pub(super) is_of_backup: bool,
}

impl ObjectAge<'_> {
    /// Returns true if an object with metadata came to its path after `row`, the last known file there.
    pub(super) fn is_later(&self, object: &ObjectInfo, row: Option<&FileRow>) -> bool {
        let Some(version) = object.version else {
            return false;
        };
        let known = row.map_or(0, |row| row.version);
        // Objects without an owner have no time of their upload either.
        let is_new_version = self.history.is_in_gap(version) || (object.owner.is_none() && row.is_some());
        if version == known || (version > known && is_new_version) {
            return version > known;
        }
        let Some(loss) = self.loss else { return false };
        // An older file was moved there, or came back from the bin.
        let after_ms = loss.known_until_ms.max(ms_of(known));
        // A copy at the target has only its arrival. An earlier version of the same file may arrive late too.
        let is_other_file = row.is_none_or(|row| !object.may_be_earlier_version_of(row));
        object.copied_ms.is_some_and(|copied_ms| copied_ms > after_ms)
            || (is_other_file && object.modification_period().1 > after_ms)
    }

    /// Works like [`ObjectAge::is_later`] without metadata, for other content than that of `row`.
    ///
    /// Clients choose the times of such objects. So after a backup each one counts, unless it looks like an earlier
    /// version of the file.
    pub(super) fn is_later_file(&self, object: &ObjectInfo, row: Option<&FileRow>) -> bool {
        let (from_ms, to_ms) = object.modification_period();
        let is_earlier_version = row.is_some_and(|row| {
            row.updated_at.is_some() && to_ms >= row.created_at && to_ms < ms_of(row.version)
        });
        let is_later = self.is_of_backup || self.history.has_gap_between(from_ms, to_ms);
        self.loss.is_some() && is_later && !is_earlier_version
    }

    /// Returns true if size and time prove that an object without metadata has the content of a file.
    ///
    /// They do not if a later upload can have got the same time. Outside of a loss, files are few enough to read them.
    pub(super) fn has_surely(&self, object: &ObjectInfo, row: &FileRow) -> bool {
        let is_recent =
            |loss: LostPeriod| loss.known_until_ms.abs_diff(row.mtime) < MTIME_PRECISION_MS.unsigned_abs();
        let is_ambiguous = self.loss.is_none_or(is_recent) && row.has_crc32();
        object.size == row.size && object.has_exact_mtime_of(row) && !is_ambiguous
    }

    /// Returns true if a file was uploaded before the period of the loss.
    pub(super) fn is_before_loss(&self, row: &FileRow) -> bool {
        self.loss
            .is_some_and(|loss| ms_of(row.version) < loss.known_until_ms)
    }

    /// Returns true if a file was uploaded after the loss, so that no object of that time replaces it.
    pub(super) fn is_after_loss(&self, row: &FileRow) -> bool {
        self.loss
            .is_some_and(|loss| ms_of(row.version) >= loss.lost_at_ms)
    }
}

/// Returns the time at which an object was at its path, as far as it tells.
///
/// Of two later ones the higher wins.
pub(super) fn placed_ms(object: &ObjectInfo) -> i64 {
    object.copied_ms.unwrap_or(object.modified_ms)
}

/// Returns true if an object with metadata has the content of a file.
pub(super) fn has_version_of(object: &ObjectInfo, row: &FileRow) -> bool {
    object.version == Some(row.version) && object.may_have_content_of(row)
}

/// Returns true if an object is older than a file: by its version, or without one by its time.
pub(super) fn is_earlier(object: &ObjectInfo, row: &FileRow) -> bool {
    object
        .version
        .map_or(object.modified_ms <= ms_of(row.version), |version| {
            version < row.version
        })
}

/// Returns the time of a version in Unix milliseconds.
pub(super) fn ms_of(version: u64) -> i64 {
    i64::try_from(version / 1000).unwrap_or(i64::MAX)
}

/// Returns a lost file with the row that the metadata cluster has.
pub(super) fn file_with(path: TreePath, row: &FileRow, remote: Option<RemoteContent>) -> RecoveredFile {
    RecoveredFile {
        path,
        version: Some(row.version),
        size: row.size,
        crc32: row.has_crc32().then_some(row.crc32),
        sha256: row.sha256,
        created_at: row.created_at,
        updated_at: row.updated_at,
        mtime: row.mtime,
        protocol: row.protocol,
        fields: row.fields.clone(),
        remote,
        replaces_below: 0,
    }
}

/// Returns a lost file as the object describes it.
pub(super) fn file_of(object: &ObjectInfo, path: TreePath, location: RemoteContent) -> RecoveredFile {
    let mtime = object.mtime.unwrap_or(object.modified_ms);
    RecoveredFile {
        path,
        version: object.version,
        size: object.size,
        crc32: object.crc32,
        sha256: object.sha256,
        created_at: object.created_at.unwrap_or(mtime),
        updated_at: object.updated_at,
        mtime,
        protocol: Protocol::Api,
        fields: Fields::default(),
        remote: Some(location),
        replaces_below: 0,
    }
}

#[cfg(test)]
mod tests {
    use filegrid_tree::AssociationId;

    use super::*;
    use filegrid_lifecycle::object_info::ObjectOwner;

    /// The backup is from second 50, and the disk was replaced at second 90.
    const LOSS: LostPeriod = LostPeriod {
        known_until_ms: 50_000,
        lost_at_ms: 90_000,
    };

    /// A file that was created at second 10, and replaced at second 30.
    fn row() -> FileRow {
        FileRow {
            version: 30_000_000,
            size: 9,
            crc32: 1,
            sha256: Some([7; 32]),
            created_at: 10_000,
            updated_at: Some(30_000),
            mtime: 30_000,
            protocol: Protocol::Ftp,
            extents: Vec::new(),
            fields: Fields::default(),
        }
    }

    /// Returns an object by the seconds of its version, first write, upload and arrival.
    fn object([version, created, copied, arrived]: [i64; 4]) -> ObjectInfo {
        ObjectInfo {
            version: Some(version.unsigned_abs() * 1_000_000),
            owner: Some(ObjectOwner {
                association: AssociationId::NIL,
                mirror: None,
            }),
            created_at: Some(created * 1000),
            copied_ms: Some(copied * 1000),
            modified_ms: arrived * 1000,
            size: 9,
            ..ObjectInfo::default()
        }
    }

    fn with_age<T>(loss: Option<LostPeriod>, judge: impl FnOnce(ObjectAge<'_>) -> T) -> T {
        judge(ObjectAge {
            history: &DataHistory::begin(90_000_000, Some(50_000_000)),
            loss,
            is_of_backup: true,
        })
    }

    #[test]
    fn the_object_that_came_later_wins() {
        for (times, is_later, cause) in [
            ([30, 10, 60, 60], false, "the same version"),
            ([60, 10, 60, 60], true, "a replacement"),
            ([20, 10, 20, 20], false, "the mirror was behind"),
            ([20, 10, 20, 55], false, "a slow upload of an earlier version"),
            ([20, 10, 60, 60], true, "an earlier version from the bin"),
            ([5, 5, 5, 60], true, "an older file that was moved there"),
            (
                [40, 40, 40, 40],
                false,
                "a file that the known one was moved over",
            ),
        ] {
            let found = with_age(Some(LOSS), |age| age.is_later(&object(times), Some(&row())));
            assert_eq!(found, is_later, "{cause}");
        }
    }

    #[test]
    fn a_file_of_the_same_request_is_no_earlier_version() {
        let (row, moved) = (
            FileRow {
                updated_at: None,
                ..row()
            },
            object([10, 10, 10, 60]),
        );
        assert!(with_age(Some(LOSS), |age| age.is_later(&moved, Some(&row))));
    }

    #[test]
    fn objects_of_files_that_were_deleted_before_the_backup_stay_away() {
        let is_later = |loss, times| with_age(loss, |age| age.is_later(&object(times), None));
        assert!(!is_later(Some(LOSS), [20, 20, 20, 20]));
        assert!(is_later(Some(LOSS), [60, 60, 60, 60]) && is_later(Some(LOSS), [20, 20, 20, 60]));
        assert!(!is_later(None, [20, 20, 20, 60]));
    }

    #[test]
    fn without_metadata_any_time_may_be_later_but_that_of_an_earlier_version() {
        let file = |modified_ms| ObjectInfo {
            modified_ms,
            size: 9,
            ..ObjectInfo::default()
        };
        let is_later = |loss, time| with_age(loss, |age| age.is_later_file(&file(time), Some(&row())));
        assert_eq!(
            [1000, 20_000, 60_000].map(|time| is_later(Some(LOSS), time)),
            [true, false, true]
        );
        assert!(!is_later(None, 60_000));
        assert!(with_age(Some(LOSS), |age| age.has_surely(&file(30_000), &row())));
        let recent = FileRow {
            mtime: 49_500,
            ..row()
        };
        assert!(!with_age(Some(LOSS), |age| age.has_surely(&file(49_000), &recent)));
    }

    #[test]
    fn another_checksum_is_another_file() {
        let same = object([30, 10, 30, 30]);
        assert!(has_version_of(&same, &row()));
        let mut others = [same.clone(), same.clone(), same];
        others[0].sha256 = Some([8; 32]);
        others[1].crc32 = Some(2);
        others[2].size = 8;
        assert!(others.iter().all(|other| !has_version_of(other, &row())));
    }
}
