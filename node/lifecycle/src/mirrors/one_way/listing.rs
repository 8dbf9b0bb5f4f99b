//! Listing of the target of a one-way mirror, which finds the objects that the mirror does not expect.

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_files::limits::EVENTS_STEP_TIMEOUT;
use filegrid_targets::TargetError;
use futures::{FutureExt as _, StreamExt as _};
use object_store::ObjectMeta;

use super::{Listed, OneWayState};
use crate::history::CLOCK_OFFSET_MAX_MS;
use crate::mirrors::mirror::Mirror;
use crate::mirrors::missing_files::{Doubt, MissingFile};
use crate::mirrors::rows::{ObjectRow, object_row};
use crate::mirrors::settings::MirrorMode;
use crate::object_info::plain_etag;
use crate::upload::location_of;

/// Objects of a listing that are read at a time.
const LISTED_MAX_COUNT: usize = 250;

impl OneWayState {
    /// Begins to list the target if the phase requires that, to find the objects that exist already.
    pub(in crate::mirrors) fn begin_listing(&mut self, mirror: &mut Mirror) {
        if self.listing.is_some() || !mirror.progress.phase().is_listing() {
            return;
        }
        let listing = mirror
            .context
            .targets
            .open(mirror.key.association, mirror.files.target);
        let prefix = location_of(&mirror.files.prefix);
        match (listing, prefix) {
            (Ok(target), Ok(prefix)) => {
                let prefix = Some(&prefix).filter(|prefix| !prefix.is_root());
                self.listing = Some(target.store.list(prefix).fuse().boxed());
            }
            (Err(error), _) => mirror.note_failure(&error),
            // The settings were checked.
            (_, Err(error)) => tracing::error!(%error, mirror = %mirror.key.id, "cannot list a target"),
        }
    }

    /// Notes an object of the target and some that have arrived with it, or the end of the listing.
    pub(in crate::mirrors) fn note_listed(
        &mut self,
        mirror: &mut Mirror,
        listed: Option<Listed>,
    ) -> Result<(), Error> {
        let target = match mirror
            .context
            .targets
            .open(mirror.key.association, mirror.files.target)
        {
            Ok(target) => target,
            Err(error) => {
                self.listing = None;
                mirror.note_failure(&error);
                return Ok(());
            }
        };
        let Some(mut object) = listed else {
            self.listing = None;
            mirror.note_success();
            mirror
                .progress
                .finish_listing(target.has_metadata(), mirror.context.work.started);
            return Ok(());
        };
        let end = clock::monotonic() + EVENTS_STEP_TIMEOUT;
        for count in 1.. {
            match object {
                Ok(object) => mirror.note_object(&object, target.has_metadata())?,
                Err(error) => {
                    // It begins again after the pause.
                    self.listing = None;
                    mirror.note_failure(&TargetError::from(error));
                    return Ok(());
                }
            }
            let has_time = count < LISTED_MAX_COUNT && clock::monotonic() < end;
            let listing = self.listing.as_mut().filter(|_| has_time);
            // The listing is fused, so the next call finds its end again.
            match listing.and_then(|listing| listing.next().now_or_never().flatten()) {
                Some(next) => object = next,
                None => break,
            }
        }
        Ok(())
    }
}

impl Mirror {
    /// Compares a listed object with its row. The mirror looks closer at one that it does not expect.
    fn note_object(&mut self, listed: &ObjectMeta, has_metadata: bool) -> Result<(), Error> {
        let Some(full_path) = self.files.path_of(listed.location.as_ref()) else {
            return Ok(());
        };
        let path = self.files.below(&full_path).unwrap_or_default().to_owned();
        let is_checked = self.progress.checked_start == self.context.work.started;
        // Without metadata, a changed object is newer unless the start has found it unchanged.
        let is_repair = self.progress.phase().is_verification() && (has_metadata || is_checked);
        let is_unexpected = match self.object(&path)? {
            // It was stored during this listing.
            Some(object) if object.listing == self.progress.listing => false,
            Some(object) => self.note_known(&path, object, listed)?,
            None if self
                .mirrored_row(self.context.client.view().as_ref(), &full_path)?
                .is_some() =>
            {
                true
            }
            None => {
                self.progress.foreign += 1;
                self.progress.has_unknown_objects = true;
                let arrived_ms = listed.last_modified.timestamp_millis();
                let checked_ms = i64::try_from(self.progress.checked_start / 1000).unwrap_or(0);
                let may_be_newer =
                    arrived_ms > checked_ms - CLOCK_OFFSET_MAX_MS && self.history.may_be_of_gap(arrived_ms);
                has_metadata && (may_be_newer || (is_repair && self.settings.mode == MirrorMode::Mirror))
            }
        };
        if !is_unexpected {
            return Ok(());
        }
        let pending = self.missing.get(&path).cloned();
        let is_repair = is_repair && pending.as_ref().is_none_or(|file| file.doubt != Doubt::Version);
        let change = MissingFile {
            doubt: if is_repair { Doubt::Content } else { Doubt::Version },
            ..pending.unwrap_or_else(|| MissingFile::doubted(clock::now_ms(), Doubt::Nothing))
        };
        self.add_missing(&path, change)
    }

    /// Notes that the target still has an object. Returns true if it has changed, or is in a conflict.
    fn note_known(&mut self, path: &str, mut object: ObjectRow, listed: &ObjectMeta) -> Result<bool, Error> {
        let etag = plain_etag(listed.e_tag.as_deref().unwrap_or_default());
        let is_same = object.is_listed_as(listed);
        let has_conflict = self.conflict(path)?.is_some();
        if is_same && !etag.is_empty() {
            etag.clone_into(&mut object.etag);
        } else if !is_same && !has_conflict {
            // Each comparison finds it, until the mirror has looked at it.
            object.version = 0;
        }
        object.listing = self.progress.listing;
        self.rows.put(object_row(self.key, path), object.encode());
        Ok(!is_same || has_conflict)
    }
}
