//! Mirrors and archives in which lost files are searched.
//!
//! # Layout
//!
//! `wys`, association (16), ID of a mirror or of the target of an archive (16): it awaits a search. The value is the
//! [`LostPeriod`] as JSON if the search after a loss has failed there, and empty if a user has requested it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use filegrid_common::registry::{Account, AssociationState, Registry, Resource, ResourceKind, Rights};
use filegrid_lifecycle::context::LifecycleContext;
use filegrid_lifecycle::history::DataHistory;
use filegrid_lifecycle::mirrors::MirroredFiles;
use filegrid_lifecycle::object_info::{ObjectInfo, ObjectOwner};
use filegrid_lifecycle::upload::{TransferError, has_content_of};
use filegrid_store::{Consumer, StoreError};
use filegrid_targets::{OpenTarget, TargetError, TargetKind, TargetSettings};
use filegrid_tree::{AssociationId, FileRow, RemoteContent, TreePath, View};
use object_store::path::Path as ObjectPath;
use uuid::Uuid;

use super::found_object::LostPeriod;

/// Reason for which a restore of the past has disabled a resource. No such mirror is searched.
pub(crate) const RETURNED_TO_THE_PAST: &str = "a restore has returned to an earlier moment";

/// Searches that have to be made, by association and ID of the source.
pub(super) type SearchRequests = BTreeMap<AssociationId, BTreeMap<Uuid, Option<LostPeriod>>>;

/// Reads the searches that have to be made.
pub(super) fn search_requests(view: &dyn View) -> Result<SearchRequests, StoreError> {
    read_requests(view, &[])
}

/// Reads the searches that have to be made for an association, by the ID of the source.
pub(super) fn search_requests_of(
    view: &dyn View,
    association: AssociationId,
) -> Result<BTreeMap<Uuid, Option<LostPeriod>>, StoreError> {
    let mut requests = read_requests(view, association.as_bytes())?;
    Ok(requests.remove(&association).unwrap_or_default())
}

/// Returns the beginning of the lost periods that await a search, of one association or of all.
pub(crate) fn unsearched_since(
    view: &dyn View,
    association: Option<AssociationId>,
) -> Result<Option<i64>, StoreError> {
    let requests = read_requests(
        view,
        association
            .as_ref()
            .map_or(&[], |association| association.as_bytes()),
    )?;
    let losses = requests.values().flat_map(BTreeMap::values).flatten();
    Ok(losses.map(|loss| loss.known_until_ms).min())
}

fn read_requests(view: &dyn View, prefix: &[u8]) -> Result<SearchRequests, StoreError> {
    let mut requests = SearchRequests::new();
    let (from, to) = (
        Consumer::Search.key(&[prefix]),
        Consumer::Search.key(&[prefix, &[0xff; 33]]),
    );
    view.scan(&from, &to, &mut |key, value| {
        let ids = key.last_chunk::<32>().and_then(|ids| ids.split_first_chunk());
        if let Some((association, id)) = ids
            && let Ok(id) = Uuid::from_slice(id)
        {
            let of_association = requests
                .entry(AssociationId::from_bytes(*association))
                .or_default();
            of_association.insert(id, serde_json::from_slice(value).ok());
        }
        ControlFlow::Continue(())
    })?;
    Ok(requests)
}

/// Returns the mirrors of an association, also disabled ones, and then its possible archives.
pub(super) fn sources_of(
    registry: &Registry,
    association: AssociationId,
) -> impl Iterator<Item = &Arc<Resource>> {
    let targets = registry.usable_targets(association);
    // An FTP server has no objects. Its search would fail, and be repeated without end.
    let targets = targets.filter(|target| {
        let settings = serde_json::from_str::<TargetSettings>(&target.settings);
        !settings.is_ok_and(|settings| matches!(settings.kind, TargetKind::Ftp(_)))
    });
    registry
        .resources_of(association, ResourceKind::Mirror)
        .filter(|mirror| mirror.enabled || mirror.disabled_reason != RETURNED_TO_THE_PAST)
        .chain(targets)
}

/// A mirror or an archive whose target is open.
pub(super) struct Source {
    /// ID of the mirror, or of the target of the archive.
    pub(super) id: Uuid,
    association: AssociationId,
    /// Files of the mirror; `None` for an archive.
    pub(super) mirror: Option<MirroredFiles>,
    pub(super) target: Arc<OpenTarget>,
    /// Root of the user that has created the mirror, or the target of the archive.
    root: TreePath,
    /// Further roots whose rules archive files at the target.
    archived_roots: Vec<TreePath>,
    /// True if the target also serves users beyond that root.
    is_shared: bool,
    /// Accounts of the association if they may be from a backup.
    restored_accounts: Option<Arc<AssociationState>>,
    /// Loss whose period has not been searched here yet.
    pub(super) loss: Option<LostPeriod>,
    /// True if a user wants the objects that are newer than the data of the node.
    pub(super) is_requested: bool,
    /// True once a request has failed, so that the search has to be repeated.
    has_failed: Cell<bool>,
    /// True once the whole target has failed. The search goes on in the other sources.
    is_down: Cell<bool>,
    /// True once [`Self::may_publish`] has refused an object.
    pub(super) has_withheld: Cell<bool>,
    /// True once an object was read.
    has_read: Cell<bool>,
    /// Refusal of an object that no known file needs.
    refusal: RefCell<Option<TargetError>>,
}

impl Source {
    /// Opens a mirror, or the archive of a target. Logs the cause if that fails.
    pub(super) fn open(
        context: &LifecycleContext,
        association: AssociationId,
        resource: &Resource,
    ) -> Option<Self> {
        let open = || {
            let is_mirror = resource.kind == ResourceKind::Mirror;
            let mirror = is_mirror.then(|| MirroredFiles::new(resource)).transpose();
            let mirror = mirror.map_err(|error| error.to_string())?;
            let target = mirror.as_ref().map_or(resource.id, |mirror| mirror.target);
            let (registry, root) = (context.registrar.current(), TreePath::from_walk(&resource.root));
            let is_shared = registry
                .usable_resource(association, target)
                .is_none_or(|target| TreePath::from_walk(&target.root).strip_prefix(&root).is_none());
            let rules = registry.resources_of(association, ResourceKind::Retention);
            let rules = rules.filter(|rule| rule.uses.contains(&resource.id));
            let archived_roots = rules.map(|rule| TreePath::from_walk(&rule.root)).collect();
            let target = context.targets.open_to_read(association, target);
            Ok::<_, String>(Self {
                id: resource.id,
                association,
                mirror,
                target: target.map_err(|error| error.text)?,
                root,
                archived_roots,
                is_shared,
                restored_accounts: registry
                    .shared_state(association)
                    .filter(|_| context.cluster.is_embedded())
                    .cloned(),
                loss: None,
                is_requested: false,
                has_failed: Cell::new(false),
                is_down: Cell::new(false),
                has_withheld: Cell::new(false),
                has_read: Cell::new(false),
                refusal: RefCell::default(),
            })
        };
        open().inspect_err(|error| warn(resource.id, error)).ok()
    }

    /// Returns true if some objects could not be looked at.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.get()
    }

    /// Returns true if further requests are useless.
    pub(super) fn is_down(&self) -> bool {
        self.is_down.get()
    }

    /// Notes that a request has failed.
    pub(super) fn note_failure(&self, error: &TargetError) {
        if !self.has_failed.replace(true) {
            warn(self.id, &error.text);
        }
        self.is_down.set(self.is_down() || error.is_target_wide());
    }

    /// Returns the object with a key; `None` if there is none of this association, or if the request fails.
    pub(super) async fn find(&self, key: &str) -> Option<ObjectInfo> {
        let found = self.read(key).await;
        found.inspect_err(|error| self.note_object_failure(error)).ok()?
    }

    /// Works like [`Source::find`] for an object that may be a foreign one, which need not be readable.
    pub(super) async fn find_listed(&self, key: &str) -> Option<ObjectInfo> {
        match self.read(key).await {
            Ok(found) => return found,
            Err(error) if error.is_refusal() => *self.refusal.borrow_mut() = Some(error),
            Err(error) => self.note_object_failure(&error),
        }
        None
    }

    /// Notes the end of a listing. Refusals count as a failure if no object at all was readable.
    pub(super) fn end_listing(&self) {
        match self.refusal.take() {
            Some(error) if self.has_read.get() => {
                tracing::warn!(source = %self.id, %error, "the recovery leaves out objects that it may not read");
            }
            Some(error) => self.note_failure(&error),
            None => {}
        }
    }

    async fn read(&self, key: &str) -> Result<Option<ObjectInfo>, TargetError> {
        let Some(location) = ObjectPath::parse(key).ok().filter(|_| !self.is_down()) else {
            return Ok(None);
        };
        let found = ObjectInfo::read(&self.target, &location).await?;
        self.has_read.set(self.has_read.get() || found.is_some());
        let is_own = |owner: ObjectOwner| owner.association == self.association;
        Ok(found.filter(|found| found.owner.is_none_or(is_own) && !found.is_unfinished_copy()))
    }

    /// Returns true if the source may name a path. A user can store any object at its own target.
    pub(super) fn may_name(&self, path: &TreePath) -> bool {
        let mut roots = [&self.root].into_iter().chain(&self.archived_roots);
        roots.any(|root| path.strip_prefix(root).is_some())
    }

    /// Returns true if the user of the source may get an object as a file.
    ///
    /// At a shared target, others may have left objects below the prefix of its mirror. One without an owner must
    /// therefore be from a time of which the node knows nothing.
    pub(super) fn may_take(&self, object: &ObjectInfo, history: &DataHistory) -> bool {
        let (from_ms, to_ms) = object.modification_period();
        !self.is_shared
            || match (object.owner, object.version) {
                (Some(owner), _) => owner.mirror == Some(self.id),
                (None, Some(version)) => history.is_in_gap(version),
                (None, None) => history.has_gap_between(from_ms, to_ms),
            }
    }

    /// Returns true if an object that is newer than the data of the node may become the file at a path.
    ///
    /// The lost changes may have closed its folder for an account. An ordinary mirror then lists the object as a
    /// conflict, which it can do only with metadata. A bucket mirror would adopt the object anyway.
    pub(super) fn may_publish(&self, path: &TreePath) -> bool {
        let reaches = |account: &Arc<Account>| {
            let view = account.view();
            view.map_or(true, |view| view.rights_at(path.as_str()) != Rights::NONE)
        };
        let mut accounts = self.restored_accounts.iter().flat_map(|state| state.accounts());
        let is_ordinary = self.mirror.is_some() && !self.is_bucket();
        let is_withheld =
            is_ordinary && !self.is_requested && self.target.has_metadata() && accounts.any(reaches);
        self.has_withheld.update(|has| has || is_withheld);
        !is_withheld
    }

    /// Returns the path for a file that cannot have its own, by a number that identifies it.
    pub(super) fn lost_and_found(&self, number: u64) -> TreePath {
        self.root
            .join(&TreePath::from_walk(&format!("/lost+found/{number}")))
    }

    /// Reads an object, and returns true if it has the content of a file; `None` if the request fails.
    pub(super) async fn has_content_of(&self, key: &str, row: &FileRow) -> Option<bool> {
        match has_content_of(&self.target, row, key).await {
            Ok(has_content) => Some(has_content && row.has_crc32()),
            Err(TransferError::Target(error)) => {
                self.note_object_failure(&error);
                None
            }
            Err(TransferError::Changed | TransferError::Store(_)) => None,
        }
    }

    fn note_object_failure(&self, error: &TargetError) {
        // Nobody can read such an object, so there is nothing to repeat.
        if !error.is_permanent() || error.is_target_wide() {
            self.note_failure(error);
        }
    }

    /// Returns true for a bucket mirror.
    ///
    /// Its files stay in the bucket, and it finds later objects by itself.
    pub(super) fn is_bucket(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.is_bucket)
    }

    pub(super) fn location(&self, key: String, etag: &str) -> RemoteContent {
        RemoteContent {
            target: self.target.id.into_bytes(),
            key,
            etag: self.is_bucket().then(|| etag.to_owned()),
        }
    }
}

fn warn(source: Uuid, error: &str) {
    tracing::warn!(%source, error, "cannot recover files from a mirror or a storage target; trying again");
}
