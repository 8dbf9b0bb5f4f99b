//! Refuses moves of a bucket mirror's directory, and all changes in it if the bucket is read-only.
//!
//! It also claims the versions that are replaced before they are sent.
//!
//! The committers ask before each change, so the rules hold for all protocols and jobs.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use filegrid_auth::RegistryCache;
use filegrid_common::registry::ResourceKind;
use filegrid_files::Senders;
use filegrid_flows::Rewrites;
use filegrid_jobs::{JobKey, Supervisor};
use filegrid_store::{BucketGuard, BucketRefusal, ChangeSource, Claimant, StoreError};
use filegrid_tree::{
    Actor, AssociationId, Bin, Claim, Command, Leaving, LeavingFile, TreePath, View, lookup,
};
use parking_lot::{Mutex, RwLock};

use super::BucketProgress;
use super::readiness::is_finished;
use super::superseded::Superseded;
use crate::mirrors::kind::MirrorKind;
use crate::mirrors::rows::read_object;
use crate::mirrors::settings::MirroredFiles;
use crate::mirrors::with_progress;
use crate::target_work::Work;

/// Directory of a mirror in any mode, since a former bucket mirror may still fetch its files back.
struct Directory {
    key: JobKey,
    files: MirroredFiles,
    is_enabled: bool,
}

impl Directory {
    fn serves_bucket(&self) -> bool {
        self.files.is_bucket && self.is_enabled
    }
}

/// Directories of the associations that were looked up in one version of the registry.
#[derive(Default)]
struct KnownDirectories {
    version: u64,
    by_association: BTreeMap<AssociationId, Arc<[Directory]>>,
}

/// Guard of the mirrored directories of this node.
pub(in crate::mirrors) struct DirectoryGuard {
    /// Weak, because the supervisor owns the store, which owns this guard.
    supervisor: Weak<Supervisor<MirrorKind>>,
    registry: Arc<RegistryCache>,
    known: RwLock<KnownDirectories>,
    senders: Arc<Senders>,
    rewrites: Mutex<Rewrites>,
}

impl DirectoryGuard {
    pub(in crate::mirrors) fn new(supervisor: &Arc<Supervisor<MirrorKind>>) -> Self {
        Self {
            supervisor: Arc::downgrade(supervisor),
            registry: Arc::clone(supervisor.kind.context.registrar.registry()),
            known: RwLock::default(),
            senders: Arc::clone(&supervisor.kind.context.senders),
            rewrites: Mutex::default(),
        }
    }

    fn directories(&self, association: AssociationId) -> Arc<[Directory]> {
        let (version, known) = (self.registry.version(), self.known.read());
        if let Some(directories) = known
            .by_association
            .get(&association)
            .filter(|_| known.version == version)
        {
            return Arc::clone(directories);
        }
        drop(known);
        let registry = self.registry.current();
        let mirrors = registry.resources_of(association, ResourceKind::Mirror);
        let directories = mirrors.filter_map(|mirror| {
            let files = MirroredFiles::new(mirror).ok()?;
            Some(Directory {
                key: JobKey::of(mirror),
                files,
                is_enabled: mirror.enabled,
            })
        });
        let directories: Arc<[Directory]> = directories.collect();
        let mut known = self.known.write();
        if std::mem::replace(&mut known.version, version) != version {
            known.by_association.clear();
        }
        known.by_association.insert(association, Arc::clone(&directories));
        directories
    }

    /// Returns the supervisor, which is gone only when the node stops.
    fn supervisor(&self) -> Result<Arc<Supervisor<MirrorKind>>, StoreError> {
        self.supervisor.upgrade().ok_or(StoreError::Fenced)
    }

    fn test_progress(
        &self,
        directory: &Directory,
        test: fn(&BucketProgress) -> bool,
    ) -> Result<bool, StoreError> {
        with_progress(&*self.supervisor()?, directory.key, |progress| {
            test(&progress.bucket)
        })
        .map_err(|error| StoreError::Disk(error.to_string()))
    }

    fn check_writable(&self, directory: &Directory) -> Result<(), StoreError> {
        if self.test_progress(directory, |progress| progress.refusal.is_some())? {
            return Err(BucketRefusal::ReadOnly.into());
        }
        Ok(())
    }

    /// Returns true if a command changes what clients see in a directory.
    fn changes(&self, command: &Command, directory: &Directory) -> Result<bool, StoreError> {
        let association = directory.key.association;
        let view = || {
            self.supervisor()
                .map(|supervisor| supervisor.kind.context.client.view())
        };
        let is_inside = |path: &TreePath| path.starts_with(&directory.files.directory);
        let overlaps = |path: &TreePath| is_inside(path) || directory.files.directory.starts_with(path);
        Ok(match command {
            Command::Publish { files, .. } => files.iter().any(|file| is_inside(&file.path)),
            // Clients create their directories before they read them, and expect the usual reply.
            Command::MakeDir { path, .. } => {
                is_inside(path) && lookup(view()?.as_ref(), association, path)?.is_none()
            }
            Command::Remove { path, .. }
            | Command::SetTime { path, .. }
            | Command::SetProperties { path, .. }
            | Command::CreatePlaceholder { path, .. } => is_inside(path),
            Command::Move { moves, .. } => moves.iter().any(|(from, to)| overlaps(from) || overlaps(to)),
            Command::MoveOver { from, to } | Command::MoveVersion { from, to, .. } => {
                overlaps(from) || overlaps(to)
            }
            Command::Copy { copies, .. } => copies.iter().any(|(_, to)| overlaps(to)),
            Command::Delete { paths, .. } => paths.iter().any(overlaps),
            Command::Restore { to: Some(to), .. } => overlaps(to),
            Command::Restore { id, to: None, .. } => {
                let view = view()?;
                let entry = Bin::find(view.as_ref(), association)?.map(|bin| bin.entry(view.as_ref(), id));
                let entry = entry.transpose()?.flatten();
                entry.is_some_and(|entry| overlaps(&TreePath::from_walk(&entry.deletion.path)))
            }
            Command::All(commands) => {
                let mut results = commands.iter().map(|command| self.changes(command, directory));
                results
                    .find(|result| !matches!(result, Ok(false)))
                    .unwrap_or(Ok(false))?
            }
            // These concern the bin, the place of content, or work that the server has to finish.
            Command::CreateRoot
            | Command::PrepareDir { .. }
            | Command::KeepUnconfirmed { .. }
            | Command::PurgeBin { .. }
            | Command::PurgeLocal { .. }
            | Command::EmptyBin
            | Command::Release { .. }
            | Command::SettlePlaceholder { .. }
            | Command::StoreEvents
            | Command::SetSha256 { .. }
            | Command::Offload { .. }
            | Command::Relocate { .. }
            | Command::Adopt { .. }
            | Command::Recall { .. }
            | Command::Recover { .. }
            | Command::RecoverRoot { .. } => false,
        })
    }

    /// Returns true while an association is deleted with its files. Its mirrors have stopped for good.
    fn is_retired(&self, association: AssociationId) -> bool {
        let registry = self.registry.current();
        registry
            .association_state(association)
            .is_none_or(|state| state.association().retired)
    }
}

/// Returns true if a command moves a directory, or one above it.
fn moves_away(command: &Command, directory: &TreePath) -> bool {
    matches!(command, Command::Move { moves, .. } if moves.iter().any(|(from, _)| directory.starts_with(from)))
        || matches!(command, Command::MoveOver { from, .. } if directory.starts_with(from))
}

impl Claimant for DirectoryGuard {
    fn claim(
        &self,
        view: &dyn View,
        association: AssociationId,
        file: LeavingFile<'_>,
        has_room: bool,
    ) -> (Claim, Vec<(Vec<u8>, Option<Vec<u8>>)>) {
        let LeavingFile { path, row, stamp, .. } = file;
        let keeps_all = match file.way {
            Leaving::Replaced => stamp.bin.keeps_replaced,
            // Some clients delete a file just before they rename its next version into place.
            Leaving::Deleted if file.is_deleted_early() => stamp.bin.keeps_deleted,
            Leaving::Deleted | Leaving::Continued => return Default::default(),
        };
        if matches!(stamp.origin.actor, Actor::Mirror(_)) || row.extents.is_empty() {
            return Default::default();
        }
        for Directory { key, files, .. } in self.directories(association).iter() {
            let is_mirrored = files.is_bucket && files.shows_file(path.as_str(), false);
            let Some(below) = files.below(path.as_str()).filter(|_| is_mirrored) else {
                continue;
            };
            let object = read_object(view, *key, below).ok().flatten();
            if object.is_some_and(|object| object.version == row.version)
                || !is_finished(&self.senders, (association, path), row, stamp.now_ms)
            {
                break;
            }
            let may_stay = file.way == Leaving::Replaced
                && has_room
                && self.registry.user_limits(association, None).bin.days > 0;
            let superseded = Superseded {
                size: row.size,
                is_in_bin: may_stay || keeps_all,
            };
            let claim = Claim {
                spare: (may_stay && !keeps_all).then(|| self.rewrites.lock().spare(association, &file)),
                ..Claim::default()
            };
            return (claim, vec![superseded.row(*key, below, row.version)]);
        }
        Default::default()
    }
}

impl BucketGuard for DirectoryGuard {
    fn check_command(
        &self,
        association: AssociationId,
        source: &ChangeSource,
        command: &Command,
    ) -> Result<(), StoreError> {
        if let Some(Actor::Mirror(id)) = source.origin.as_ref().map(|origin| &origin.actor) {
            // A change of the mirror relies on finding no file that depends on the bucket.
            if matches!(command, Command::Offload { .. } | Command::Adopt { .. })
                && let Ok(id) = id.parse()
                && let Some(revision) = self
                    .registry
                    .current()
                    .resource(association, id)
                    .map(|row| row.revision)
                && self
                    .supervisor()?
                    .kind
                    .context
                    .work
                    .is_running(Work::Release(id, revision))
            {
                return Err(StoreError::JobChanged);
            }
            return Ok(());
        }
        for directory in self.directories(association).iter() {
            if moves_away(command, &directory.files.directory)
                && (directory.files.is_bucket
                    || self.test_progress(directory, |progress| progress.is_active)?)
            {
                return Err(BucketRefusal::Moved.into());
            }
            if directory.serves_bucket()
                && self.changes(command, directory)?
                && let Err(refusal) = self.check_writable(directory)
                && !self.is_retired(association)
            {
                return Err(refusal);
            }
        }
        Ok(())
    }

    fn check_upload(&self, association: AssociationId, path: &TreePath) -> Result<(), StoreError> {
        self.directories(association)
            .iter()
            .filter(|directory| directory.serves_bucket() && path.starts_with(&directory.files.directory))
            .try_for_each(|directory| self.check_writable(directory))
    }

    fn is_in_bucket(&self, association: AssociationId, path: &TreePath) -> bool {
        self.directories(association)
            .iter()
            .any(|directory| directory.serves_bucket() && path.starts_with(&directory.files.directory))
    }
}
