//! State of a background job that is stored in one batch with a change, or not at all.
//!
//! The commit waits for the required copies, and syncs even a relaxed log, because the job may next delete a file at a
//! partner.

use filegrid_tree::{Change, Op, Row, View};

use crate::committer::activities::{ActivityEnd, put_activities};
use crate::committer::events::EventState;
use crate::committer::transaction::Transaction;
use crate::pins::PinSet;
use crate::{ChangeSource, StoreError};

/// Rows and activities of a job for [`StoreClient::commit_job`](crate::StoreClient::commit_job).
#[derive(Debug, Default)]
pub struct JobRecord {
    /// Rows of consumers with the values that they must have.
    ///
    /// The request of an abandoned attempt may still be on its way. It must not follow that of the next one.
    pub expected: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// New values of rows of consumers.
    pub rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// One row for each file that the change publishes.
    ///
    /// Its version (8, little endian) replaces the first bytes.
    pub file_rows: Vec<(Vec<u8>, Vec<u8>)>,
    /// Records of activities.
    pub activities: Vec<u8>,
    /// Keeps the large blobs of the change.
    #[allow(dead_code, reason = "pins work until they are dropped")]
    pub(crate) pins: Vec<PinSet>,
}

/// Checks that the rows of a job have the expected values.
pub(super) fn check_expected(transaction: &Transaction<'_>, source: &ChangeSource) -> Result<(), StoreError> {
    let Some(job) = &source.job else { return Ok(()) };
    for (key, expected) in &job.expected {
        let mut is_equal = expected.is_none();
        transaction.get(key, &mut |value| is_equal = expected.as_deref() == Some(value))?;
        if !is_equal {
            return Err(StoreError::JobChanged);
        }
    }
    Ok(())
}

/// Puts the rows of a job and of its activities. The caller notes the result once they are appended.
pub(super) fn put_rows(
    transaction: &mut Transaction<'_>,
    events: &EventState,
    source: &ChangeSource,
    change: &Change,
) -> Result<Option<ActivityEnd>, StoreError> {
    let Some(job) = &source.job else { return Ok(None) };
    transaction.put(job.rows.iter().cloned());
    let versions = change.ops.iter().filter_map(|op| match op {
        Op::Put {
            row: row @ Row::File(file),
            ..
        } if row.deletion().is_none() => Some(file.version),
        _ => None,
    });
    for ((key, value), version) in job.file_rows.iter().zip(versions) {
        let value = [&version.to_le_bytes(), value.get(8..).unwrap_or_default()].concat();
        transaction.put([(key.clone(), Some(value))]);
    }
    let has_activities = !job.activities.is_empty();
    let end =
        has_activities.then(|| put_activities(transaction, events, change.association, &job.activities));
    end.transpose()
}
