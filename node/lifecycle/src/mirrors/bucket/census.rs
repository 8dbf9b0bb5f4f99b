//! End of a refresh: finds the known objects that the listing lacks, and lets their files follow.

use std::rc::Rc;

use filegrid_base::error::Error;
use filegrid_tree::View;

use super::BucketState;
use super::identity::{Findings, Identity};
use super::refresh::{Refresh, STEP_MAX_COUNT};
use super::requests::Bucket;
use crate::mirrors::mirror::Mirror;
use crate::mirrors::missing_files::Doubt;
use crate::mirrors::phase::Input;
use crate::mirrors::rows::{path_of, read_objects};
use crate::upload::TransferError;

/// Pass over the known objects after a listing. If some are gone and may go, a second pass queues them.
#[derive(Default)]
pub(super) struct Census {
    after: Option<String>,
    is_second: bool,
    /// Number of the changes of objects at its beginning.
    pub changes: u64,
    bytes: u64,
    findings: Findings,
}

impl BucketState {
    /// Does the next part of a census, and ends the refresh after it.
    pub(super) fn take_census(
        &mut self,
        mirror: &mut Mirror,
        bucket: &Rc<Bucket>,
        mut refresh: Box<Refresh>,
    ) -> Result<(), Error> {
        if mirror.count_objects(&mut refresh)? {
            self.refresh.ready = Some(refresh);
            return Ok(());
        }
        let census = &mut refresh.census;
        if std::mem::replace(&mut census.is_second, true) {
            self.finish_refresh(mirror, refresh);
            return Ok(());
        }
        if census.changes == mirror.touched.count && mirror.transfers.is_empty() {
            // A crash after an adoption leaves the totals behind the rows.
            mirror.progress.objects = census.findings.objects;
            mirror.progress.bytes = census.bytes;
        }
        // These listings do not count missing objects, so they cannot vouch for the bucket.
        let is_blind = mirror.repairs_objects() || mirror.progress.phase().is_verification();
        if census.findings.gone == 0 && (is_blind || self.refresh.has_seen_identity) {
            let may_remove = mirror.may_remove(&census.findings, true);
            self.continue_census(mirror, refresh, may_remove);
            return Ok(());
        }
        let number = mirror.progress.bucket.identity_number;
        let [asked, bucket] = [bucket; 2].map(Rc::clone);
        mirror.spawn_in_bucket(
            async move { asked.has_identity(number).await },
            move |state, mirror, found| {
                match found {
                    Ok(has_identity) => state.note_identity(mirror, bucket, refresh, has_identity),
                    // Credentials that may only read the prefix get no answer about other keys.
                    Err(TransferError::Target(error))
                        if error.is_refusal() && mirror.progress.bucket.refusal.is_some() =>
                    {
                        state.note_identity(mirror, bucket, refresh, false)
                    }
                    Err(error) => state.fail_refresh(mirror, &error)?,
                }
                Ok(())
            },
        );
        Ok(())
    }

    /// Continues a census after the look at the identity object, which it writes into an accepted bucket.
    fn note_identity(
        &mut self,
        mirror: &mut Mirror,
        bucket: Rc<Bucket>,
        refresh: Box<Refresh>,
        has_identity: bool,
    ) {
        let may_remove = mirror.may_remove(&refresh.census.findings, has_identity);
        let is_accepted = may_remove || refresh.census.findings.gone == 0;
        let is_read_only = mirror.progress.bucket.refusal.is_some() || self.refusal.is_some();
        self.refresh.has_seen_identity = has_identity;
        let stored = &mut mirror.progress.bucket;
        let is_missed = !has_identity && stored.identity == Identity::Written;
        stored.identity_number += u32::from(is_missed);
        stored.identity = match (has_identity, is_accepted, is_missed) {
            (true, ..) => Identity::Written,
            (false, true, _) => Identity::Address,
            (false, false, true) => Identity::Lost,
            (false, false, false) => stored.identity,
        };
        let number = stored.identity_number;
        if has_identity || !is_accepted || is_read_only {
            return self.continue_census(mirror, refresh, may_remove);
        }

        mirror.spawn_in_bucket(
            async move { bucket.write_identity(number).await },
            move |state, mirror, written| {
                // The next refresh repeats a failed write.
                if written.is_ok() {
                    mirror.progress.bucket.identity = Identity::Written;
                    state.refresh.has_seen_identity = true;
                }
                state.continue_census(mirror, refresh, may_remove);
                Ok(())
            },
        );
    }

    fn continue_census(&mut self, mirror: &mut Mirror, refresh: Box<Refresh>, may_remove: bool) {
        if may_remove {
            self.refresh.ready = Some(refresh);
        } else {
            self.finish_refresh(mirror, refresh);
        }
    }
}

impl Mirror {
    /// Lets the files follow whose removal waits.
    pub(in crate::mirrors) fn confirm_removals(&mut self) {
        if self.progress.bucket.removals.held().is_some() {
            self.progress.bucket.removals.confirm();
            self.progress.apply(Input::List);
        }
    }

    /// Compares some known objects with the complete listing. Returns false after the last one.
    fn count_objects(&mut self, refresh: &mut Refresh) -> Result<bool, Error> {
        let view = self.context.client.view();
        let after = refresh.census.after.as_deref();
        let page = read_objects(view.as_ref(), &self.rows, self.key, "", after, STEP_MAX_COUNT)?;
        for (path, object) in page
            .entries
            .iter()
            .filter(|(path, _)| page.end.as_ref().is_none_or(|end| path <= end))
        {
            let path = path_of(path);
            let is_listed = refresh.has_seen(&path);
            let census = &mut refresh.census;
            census.findings.objects += 1;
            census.bytes = census.bytes.saturating_add(object.size);
            if object.listing >= refresh.number {
                // It was stored during the listing.
            } else if is_listed {
                census.findings.has_witness |= object.listing < self.progress.bucket.last_listing;
            } else if self.progress.phase().is_verification() {
                self.look_at(&path, Doubt::Content, false)?;
            } else if census.is_second || !self.would_remove(view.as_ref(), &path, object.version)? {
                self.look_at(&path, Doubt::Existence, census.is_second)?;
            } else {
                census.findings.gone += 1;
                census.findings.example = path;
            }
        }
        refresh.census.after = page.end.map(|end| path_of(&end));
        Ok(refresh.census.after.is_some())
    }

    /// Returns true if the file of a path would follow the delete of an object with this version.
    fn would_remove(&self, view: &dyn View, path: &str, version: u64) -> Result<bool, Error> {
        let Some(row) = self
            .mirrored_row(view, &self.files.full_path(path))?
            .filter(|_| !self.repairs_objects())
        else {
            return Ok(false);
        };
        let is_at_key = row.remote().and_then(|remote| self.files.path_of(&remote.key))
            == Some(self.files.full_path(path));
        if is_at_key {
            return Ok(true);
        }
        let open = self.open_requests(path)?;
        let agreed = if self.conflict(path)?.is_some() {
            open.delivered
        } else {
            Some(version)
        };
        Ok(agreed == Some(row.version) && !open.may_have_deleted(row.version))
    }
}
