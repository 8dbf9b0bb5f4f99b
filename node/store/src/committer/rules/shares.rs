//! Uses of share links.
//!
//! The committer counts them, so that parallel requests cannot exceed the limits of a link.
//!
//! # Layout
//!
//! Row of a consumer: `w`, `h`, association (16), ID of the link as text; numbers of downloads, of uploaded files, of
//! their bytes, and of the files and directories that uploads have created (8 each, little endian).
//! A missing number is 0.
//!
//! # Crash
//!
//! Uploaded files and their count are in one batch of the log. A download is counted before its first byte, so one that
//! a crash interrupts stays counted.

use filegrid_base::clock;
use filegrid_base::trusted_clock;
use filegrid_tree::{AssociationId, Command, View};
use serde::{Deserialize, Serialize};

use super::links::UploadLink;
use crate::committer::transaction::Transaction;
use crate::limits::{SHARE_ENTRIES_MAX_COUNT, SHARE_UPLOAD_IDLE_MS, SHARE_UPLOADS_MAX_COUNT};
use crate::resumable::{ResumableChange, ResumableIndex};
use crate::{Consumer, DownloadCount, StoreError};

/// Limits of the uploads by a share link, and the settings with which one has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ShareLimits {
    /// Maximum number of uploaded files; `None` for any.
    pub max_uploads: Option<u64>,
    /// Maximum size of all uploaded files together, in bytes.
    pub max_bytes: u64,
    /// CRC32 of the encrypted password; `None` if an earlier version has stored the upload.
    #[serde(default)]
    pub password_mark: Option<u32>,
    /// CRC32 of the path in the settings; `None` as above.
    #[serde(default)]
    pub directory_mark: Option<u32>,
}

/// Uses of a share link so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ShareUsage {
    /// Number of downloads, those in progress included.
    pub downloads: u64,
    /// Number of uploaded files.
    pub uploads: u64,
    /// Size of these files in bytes.
    pub uploaded_bytes: u64,
    /// Number of files and directories that uploads have created.
    #[serde(skip)]
    pub entries: u64,
}

impl ShareUsage {
    /// Checks that a link takes `more` files.
    ///
    /// # Errors
    ///
    /// [`StoreError::ShareUsedUp`] or [`StoreError::ShareEntries`].
    pub fn check_files(&self, max_uploads: Option<u64>, more: u64) -> Result<(), StoreError> {
        if max_uploads.is_some_and(|max| self.uploads + more > max) {
            return Err(StoreError::ShareUsedUp("files"));
        }
        let max_entries = SHARE_ENTRIES_MAX_COUNT.saturating_add(max_uploads.unwrap_or(0));
        if self.entries + more > max_entries {
            return Err(StoreError::ShareEntries(max_entries));
        }
        Ok(())
    }

    fn encode(&self) -> Vec<u8> {
        let numbers = [self.downloads, self.uploads, self.uploaded_bytes, self.entries];
        numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
    }

    /// Decodes a value. Missing numbers are 0.
    fn decode(value: &[u8]) -> Self {
        let mut numbers = value.as_chunks().0.iter().copied();
        let mut next = || numbers.next().map_or(0, u64::from_le_bytes);
        Self {
            downloads: next(),
            uploads: next(),
            uploaded_bytes: next(),
            entries: next(),
        }
    }
}

/// Returns the uses of a share link so far.
///
/// # Errors
///
/// The tree cannot be read.
pub fn share_usage(view: &dyn View, association: AssociationId, id: &str) -> Result<ShareUsage, StoreError> {
    let mut usage = ShareUsage::default();
    view.get(&key(association, id), &mut |value| {
        usage = ShareUsage::decode(value);
    })?;
    Ok(usage)
}

/// Returns the row that forgets a deleted share link.
///
/// It is for [`EventLog::write`](crate::EventLog::write).
#[must_use]
pub fn forgotten_share_row(association: AssociationId, id: &str) -> (Vec<u8>, Option<Vec<u8>>) {
    (key(association, id), None)
}

fn key(association: AssociationId, id: &str) -> Vec<u8> {
    Consumer::ShareUses.key(&[association.as_bytes(), id.as_bytes()])
}

/// Counts a download by a share link, or takes one back.
pub(crate) fn count_download(
    transaction: &mut Transaction<'_>,
    association: AssociationId,
    id: &str,
    count: DownloadCount,
) -> Result<(), StoreError> {
    let key = key(association, id);
    let mut usage = ShareUsage::default();
    let is_known = transaction.get(&key, &mut |value| usage = ShareUsage::decode(value))?;
    match count {
        DownloadCount::Begin { max } if max.is_some_and(|max| usage.downloads >= max) => {
            return Err(StoreError::ShareUsedUp("downloads"));
        }
        DownloadCount::Begin { .. } => usage.downloads += 1,
        // The link was deleted meanwhile.
        DownloadCount::Return if !is_known => return Ok(()),
        DownloadCount::Return => usage.downloads = usage.downloads.saturating_sub(1),
    }
    transaction.put([(key, Some(usage.encode()))]);
    Ok(())
}

/// Counts an upload by a share link, with the `entries` that it creates.
///
/// # Errors
///
/// [`StoreError::ShareUsedUp`] or [`StoreError::ShareFull`] if they exceed a limit, [`StoreError::LinkEnded`] if
/// the link has expired.
pub(super) fn count_uploads(
    transaction: &mut Transaction<'_>,
    association: AssociationId,
    link: &UploadLink,
    limits: &ShareLimits,
    command: &Command,
    entries: u64,
) -> Result<(), StoreError> {
    let files = match command {
        Command::Publish { files, .. } => &files[..],
        Command::MakeDir { .. } => &[],
        _ => return Err(StoreError::Bug("a share link can only add entries".to_owned())),
    };
    if link.until_ms <= clock::now_ms() {
        return Err(StoreError::LinkEnded);
    }
    let mut usage = share_usage(transaction, association, &link.id)?;
    usage.uploads += files.len() as u64;
    usage.entries += entries;
    for file in files {
        usage.uploaded_bytes = usage.uploaded_bytes.saturating_add(file.content.size);
    }
    usage.check_files(limits.max_uploads, 0)?;
    if usage.uploaded_bytes > limits.max_bytes {
        return Err(StoreError::ShareFull);
    }
    transaction.put([(key(association, &link.id), Some(usage.encode()))]);
    Ok(())
}

/// Returns the changes that end idle uploads of a share link, so that there is room for another one.
///
/// `upload` is the key of the other upload, and `bytes` its length.
///
/// # Errors
///
/// [`StoreError::ShareFull`] if there is no room all the same.
pub(crate) fn make_share_room(
    transaction: &Transaction<'_>,
    uploads: &ResumableIndex,
    association: AssociationId,
    link: &UploadLink,
    limits: &ShareLimits,
    upload: &[u8],
    bytes: u64,
) -> Result<Vec<ResumableChange>, StoreError> {
    let usage = share_usage(transaction, association, &link.id)?;
    let mut others = uploads.of_link(association, &link.id);
    others.retain(|(other, _)| other.as_slice() != upload);
    others.sort_by_key(|(_, known)| known.kept_at);
    let mut count = others.len();
    let mut total = usage.uploaded_bytes.saturating_add(bytes);
    for (_, known) in &others {
        total = total.saturating_add(known.bytes);
    }
    let fits = |count: usize, total: u64| count < SHARE_UPLOADS_MAX_COUNT && total <= limits.max_bytes;
    let idle_since_ms = trusted_clock::now().minus_ms(SHARE_UPLOAD_IDLE_MS).earliest_ms();
    let mut ended = Vec::new();
    for (other, known) in others {
        if fits(count, total) || known.kept_at > idle_since_ms {
            break;
        }
        count -= 1;
        total = total.saturating_sub(known.bytes);
        ended.push(ResumableChange::Ended(other.clone()));
    }
    if fits(count, total) {
        Ok(ended)
    } else {
        Err(StoreError::ShareFull)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_back() {
        let usage = ShareUsage {
            downloads: 1,
            uploads: 1 << 40,
            uploaded_bytes: u64::MAX,
            entries: 2,
        };
        assert_eq!(ShareUsage::decode(&usage.encode()), usage);
        assert_eq!(ShareUsage::decode(b""), ShareUsage::default());
    }

    #[test]
    fn directories_count_as_entries_besides_the_files_that_the_creator_allows() {
        let usage = ShareUsage {
            uploads: 1,
            entries: SHARE_ENTRIES_MAX_COUNT,
            ..ShareUsage::default()
        };
        assert!(usage.check_files(None, 0).is_ok() && usage.check_files(Some(2), 1).is_ok());
        assert!(matches!(
            usage.check_files(None, 1),
            Err(StoreError::ShareEntries(100_000))
        ));
    }
}
