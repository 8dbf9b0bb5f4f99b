//! Objects that stay as they are until a user decides: newer ones, and those of other owners.

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::ResourceKind;
use filegrid_jobs::JobKey;
use filegrid_store::{forgotten_uses_row, uses_forgotten_at};
use filegrid_tree::{AssociationId, FileRow};

use super::bucket::BucketState;

use super::mirror::Mirror;
use super::rows::{
    ConflictKind, OUTDATED, ObjectRow, conflict_row, damaged_object, read_conflicts, read_paths,
    read_progress, row_key,
};
use super::settings::stopped_reason;
use crate::context::LifecycleContext;
use crate::holders::{has_lost_tree, search_key};
use crate::object_info::ObjectInfo;

/// Conflicts that are noted or given up at a time.
const STEP_MAX_COUNT: usize = 250;
/// Time after the start for which rules wait for the mirrors to compare.
///
/// A target that is down must not fill the disk.
const COMPARISON_MAX_US: u64 = 3_600_000_000;

impl BucketState {
    /// Makes conflicts of some objects that the recovery found outdated. Returns true if more may follow.
    ///
    /// A refresh would otherwise serve them as the present files, and so hide the loss.
    pub(super) fn note_outdated(&mut self, mirror: &mut Mirror) -> Result<bool, Error> {
        let Some(after) = self.outdated_after.take() else {
            return Ok(false);
        };
        let (view, decode) = (mirror.context.client.view(), |row: &[u8]| {
            ObjectRow::decode(row).ok_or_else(damaged_object)
        });
        for (path, object) in read_paths(
            view.as_ref(),
            (mirror.key, OUTDATED),
            Some(&after),
            STEP_MAX_COUNT,
            decode,
        )? {
            if mirror.object(&path)?.is_none() {
                mirror.put_object(&path, &object)?;
                mirror.rows.put(
                    conflict_row(mirror.key, &path),
                    ConflictKind::Outdated.encode(false),
                );
                mirror.progress.conflicts += 1;
            }
            mirror.rows.remove(row_key(mirror.key, OUTDATED, &path))?;
            self.outdated_after = Some(path);
        }
        Ok(self.outdated_after.is_some())
    }
}

impl Mirror {
    /// Returns the conflict of a path.
    pub(super) fn conflict(&self, path: &str) -> Result<Option<ConflictKind>, Error> {
        if self.progress.conflicts == 0 {
            return Ok(None);
        }
        let row = self.rows.get(&conflict_row(self.key, path))?;
        Ok(row.map(|row| ConflictKind::decode(&row)))
    }

    /// Notes an object that stays as it is.
    pub(super) fn put_conflict(
        &mut self,
        (path, file): (&str, Option<&FileRow>),
        found: &ObjectInfo,
        kind: ConflictKind,
    ) -> Result<(), Error> {
        let known = self.conflict(path)?;
        // A file that is uploaded after this start is newer than an object that names no version.
        let version = found.version.unwrap_or(self.context.work.started);
        let object = ObjectRow {
            // Only a later file ends the conflict.
            version: version.max(file.map_or(0, |file| file.version)),
            size: found.size,
            listing: self.progress.listing,
            etag: found.etag.clone(),
            modified_s: None,
        };
        if known.is_none() && self.progress.conflicts == 0 {
            tracing::warn!(
                association = %self.key.association,
                mirror = %self.key.id,
                example = ?self.files.full_path(path),
                reason = kind.reason(),
                "a mirror leaves objects as they are until a user decides: see GET /mirrors/ID/conflicts"
            );
        }
        // That stops the rules and ends the links of all users, so one with a root of its own must not cause it.
        let (from_ms, to_ms) = found.modification_period();
        let is_of_gap = match found.version {
            Some(version) => self.history.is_in_gap(version),
            None => self.history.has_gap_between(from_ms, to_ms),
        };
        let shows_backup = kind == ConflictKind::Newer && self.progress.root == "/" && is_of_gap;
        if shows_backup && known.is_none() && self.progress.newer == 0 {
            self.end_links()?;
        }
        self.put_object(path, &object)?;
        self.rows
            .put(conflict_row(self.key, path), kind.encode(shows_backup));
        self.progress.conflicts += 1;
        self.progress.newer += u64::from(shows_backup);
        Ok(())
    }

    /// Ends the links whose use an older `DATA` has forgotten.
    fn end_links(&mut self) -> Result<(), Error> {
        let association = self.key.association;
        let started_ms = i64::try_from(self.context.work.started / 1000).unwrap_or(i64::MAX);
        if uses_forgotten_at(self.context.client.view().as_ref(), association)? < started_ms {
            let (key, value) = forgotten_uses_row(association, started_ms);
            self.rows.put(key, value.unwrap_or_default());
        }
        Ok(())
    }

    /// Ends the conflict of a path, if it has one.
    pub(super) fn remove_conflict(&mut self, path: &str) -> Result<(), Error> {
        if self.progress.conflicts > 0
            && let Some(row) = self.rows.get(&conflict_row(self.key, path))?
        {
            self.rows.remove(conflict_row(self.key, path))?;
            self.progress.conflicts -= 1;
            let newer = u64::from(ConflictKind::shows_backup(&row));
            self.progress.newer = self.progress.newer.saturating_sub(newer);
        }
        Ok(())
    }

    /// Makes some objects in conflicts the mirror's own, if a user has requested that.
    ///
    /// Returns true if more follow.
    pub(super) fn overwrite_next(&mut self) -> Result<bool, Error> {
        let Some(after) = self.progress.overwriting.clone() else {
            return Ok(false);
        };
        // The scan sees only written rows.
        if after.is_empty() && !self.rows.is_written() {
            return Ok(false);
        }
        let view = self.context.client.view();
        let conflicts = read_conflicts(view.as_ref(), self.key, Some(&after), STEP_MAX_COUNT)?;
        for (path, _) in &conflicts {
            // Its version was only the limit for the files that end the conflict.
            if self.conflict(path)?.is_some()
                && let Some(object) = self.object(path)?
            {
                if self.progress.bucket.keeps_objects {
                    self.prefer_object(path, object)?;
                } else {
                    self.put_object(path, &ObjectRow { version: 0, ..object })?;
                }
            }
        }
        self.progress.overwriting = conflicts.last().map(|(path, _)| path.clone());
        if conflicts.is_empty() {
            self.progress.compare_again();
        }
        Ok(true)
    }

    /// Lets the recovery take the newer objects into the tree.
    pub(super) fn request_search(&mut self) -> Result<(), Error> {
        let key = search_key(self.key.association, self.key.id);
        if self.rows.get(&key)?.is_none() {
            self.rows.put(key, Vec::new());
        }
        Ok(())
    }
}

/// Returns the reason why rules must remove nothing and flows must wait: they may be from a backup.
///
/// # Errors
///
/// If the tree cannot be read.
pub(crate) fn older_data_reason(
    context: &LifecycleContext,
    association: AssociationId,
) -> Result<Option<String>, Error> {
    if let Some(reason) = context.registrar.registry().removal_hold(association) {
        return Ok(Some(reason.to_owned()));
    }
    let view = context.client.view();
    if has_lost_tree(view.as_ref(), association)? {
        return Ok(Some("the node is recovering its lost files".to_owned()));
    }
    for key in running_mirrors(context, association) {
        if read_progress(view.as_ref(), key)?.is_some_and(|progress| progress.newer > 0) {
            let id = key.id;
            return Ok(Some(format!(
                "the mirror {id} has objects that are newer than the data of the node: decide its conflicts first"
            )));
        }
    }
    Ok(None)
}

/// Returns the mirrors that have still to show if the start of the node was from a backup.
#[must_use]
pub(crate) fn awaited_mirrors(context: &LifecycleContext, association: AssociationId) -> Vec<JobKey> {
    let started = context.work.started;
    if clock::now_us().abs_diff(started) >= COMPARISON_MAX_US {
        return Vec::new();
    }
    let view = context.client.view();
    let is_checked = |key| {
        let progress = read_progress(view.as_ref(), key).ok().flatten();
        progress
            .is_some_and(|progress| progress.checked_start == started && !progress.phase().is_inspecting())
    };
    let mirrors = running_mirrors(context, association).into_iter();
    mirrors.filter(|key| !is_checked(*key)).collect()
}

fn running_mirrors(context: &LifecycleContext, association: AssociationId) -> Vec<JobKey> {
    let registry = context.registrar.current();
    let mirrors = registry.resources_of(association, ResourceKind::Mirror);
    let running = mirrors.filter(|mirror| stopped_reason(&registry, mirror).is_none());
    running.map(|mirror| JobKey::of(mirror)).collect()
}
