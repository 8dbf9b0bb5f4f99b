//! State of a background job that is stored in one batch with a change, or not at all.
//!
//! The commit waits for the required copies, and syncs even a relaxed log, because the job may next delete a file at a
//! partner.

use filegrid_tree::{AssociationId, Change, Op, Row, View};

use super::Committer;
use super::activities::ActivityEnd;
use super::claims::WithQueuedRows;
use super::consumer_rows::ConsumerRow;
use crate::StoreError;
use crate::pins::PinSet;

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

impl Committer {
    /// Checks that the rows of a job have the expected values after all queued writes.
    pub(super) fn check_job(&self, job: &JobRecord) -> Result<(), StoreError> {
        let view = self.rows.snapshot();
        for (key, expected) in &job.expected {
            if !has_value(&WithQueuedRows(self, view.as_ref()), key, expected.as_deref())? {
                return Err(StoreError::JobChanged);
            }
        }
        Ok(())
    }

    /// Adds the rows of a job and of its activities. The caller notes the result once they are appended.
    pub(super) fn add_job_rows(
        &self,
        change: &Change,
        job: &JobRecord,
        rows: &mut Vec<ConsumerRow>,
    ) -> Result<Option<ActivityEnd>, StoreError> {
        rows.extend_from_slice(&job.rows);
        let versions = change.ops.iter().filter_map(|op| match op {
            Op::Put {
                row: row @ Row::File(file),
                ..
            } if row.deletion().is_none() => Some(file.version),
            _ => None,
        });
        for ((key, value), version) in job.file_rows.iter().zip(versions) {
            let value = [&version.to_le_bytes(), value.get(8..).unwrap_or_default()].concat();
            rows.push((key.clone(), Some(value)));
        }
        let has_activities = !job.activities.is_empty();
        let end = has_activities.then(|| self.add_activity_rows(change.association, &job.activities, rows));
        end.transpose()
    }

    /// Completes an applied change of a job.
    ///
    /// The job may now remove or deliver a file elsewhere, so even a relaxed log must not lose the change.
    pub(super) async fn complete_job(
        &self,
        association: AssociationId,
        job: &JobRecord,
    ) -> Result<(), StoreError> {
        if !job.activities.is_empty() {
            self.announce_activities(association);
        }
        Ok(self.log.sync().await?)
    }
}

fn has_value(view: &dyn View, key: &[u8], expected: Option<&[u8]>) -> Result<bool, StoreError> {
    let mut is_equal = expected.is_none();
    view.get(key, &mut |value| is_equal = expected == Some(value))?;
    Ok(is_equal)
}
