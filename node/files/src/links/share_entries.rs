//! Binds share links to their entries.
//!
//! The registry has the paths that the creator has named, and the home node an [`Anchor`] for each. The committer
//! changes it when the entry moves or is deleted. Readers find out here what has happened to the directories above the
//! entry, and store the end of a link, so that it lasts.
//!
//! A pass over all links also stores these ends, every 10 minutes and before a directory is restored. The committer
//! would have to search all links at each move of a directory.

use std::collections::HashSet;

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_common::registry::{AccountView, Resource, ResourceKind};
use filegrid_store::{Anchor, AnchorState, Store, forgotten_share_row};
use filegrid_tree::{AssociationId, NAME_MAX_BYTES, Row, TreePath};
use uuid::Uuid;

use super::directories::Directories;
use super::share::ended;
use super::{ConsumerRow, ShareSettings};
use crate::limits::SHARE_DIRECTORIES_MAX_COUNT;
use crate::zip::numbered;
use crate::{Gate, Right, SharedGate, UserFiles};

/// Entries of a share link, in the order of its paths.
pub(super) struct SharedEntries {
    /// Root directory of the link.
    root: TreePath,
    /// Mark of each path, with the present path of its entry or the reason why it has none.
    entries: Vec<(u32, Result<TreePath, AnchorState>)>,
    /// False if entries are missing, because too many directories are above them.
    is_complete: bool,
    /// Names for visitors of the entries that have the name of an earlier one.
    aliases: Vec<(TreePath, String)>,
    /// Anchors that are not stored yet.
    rows: Vec<ConsumerRow>,
}

/// Returns the mark by which an anchor or an upload names a path in the settings of its link.
pub(super) fn mark_of(path: &TreePath) -> u32 {
    crc32fast::hash(path.as_str().as_bytes())
}

impl SharedEntries {
    /// Returns the settings of a link, and finds its entries. `is_new` ignores the stored anchors.
    pub(super) fn read(
        store: &Store,
        share: &Resource,
        is_new: bool,
    ) -> Result<(ShareSettings, Self), Error> {
        let (settings, view) = (ShareSettings::of(share)?, store.view());
        let (view, association) = (view.as_ref(), share.association);
        let mut anchors = Anchor::of_link(view, association, share.id)?;
        let root = TreePath::from_walk(&share.root);
        let (mut entries, mut rows) = (Vec::new(), Vec::new());
        let mut directories = Directories::new(view, association);
        for (index, text) in (0..u8::MAX).zip(&settings.paths) {
            let named = TreePath::parse(text)
                .map_err(|error| Error::Internal(format!("a share link has an invalid path: {error}")))?;
            let path = root.join(&named);
            let (mark, stored) = (mark_of(&path), anchors.remove(&index));
            let (anchor, found) = match stored.clone().filter(|anchor| anchor.mark == mark && !is_new) {
                // The anchor stays as it is, so the link opens again when its entries have moved up.
                valid if directories.is_exhausted() => (valid, None),
                Some(anchor) => {
                    let found = locate(&mut directories, &root, &anchor)?;
                    let state = found.as_ref().err().copied().unwrap_or(AnchorState::Present);
                    (Some(Anchor { state, ..anchor }), Some(found))
                }
                // The root is no entry of its user: it stays what it is, whatever happens to the directory.
                None if named.is_root() => (None, Some(Ok(path))),
                None => (anchor_at(&mut directories, &path)?, Some(Ok(path))),
            };
            if anchor != stored {
                rows.push(Anchor::row((association, share.id, index), anchor.as_ref()));
            }
            entries.extend(found.map(|found| (mark, found)));
        }
        let obsolete = anchors.into_keys();
        rows.extend(obsolete.map(|index| Anchor::row((association, share.id, index), None)));
        let mut found = Self {
            root,
            is_complete: entries.len() == settings.paths.len(),
            entries,
            aliases: Vec::new(),
            rows,
        };
        if found.entries.len() > 1 {
            found.aliases = found.find_aliases(|_| None);
        }
        Ok((settings, found))
    }

    /// Gives the shared folders of an account the names under which it sees them.
    pub(super) fn name_as_in(&mut self, view: &AccountView) {
        let folder_name = |path: &TreePath| view.places().find(|place| place.path == *path)?.name.name();
        self.aliases = self.find_aliases(folder_name);
    }

    fn find_aliases<'a>(
        &'a self,
        folder_name: impl Fn(&TreePath) -> Option<&'a str>,
    ) -> Vec<(TreePath, String)> {
        let name_of = |path: &'a TreePath| folder_name(path).or_else(|| path.name());
        let names: HashSet<_> = self.paths().filter_map(name_of).collect();
        let mut given = HashSet::new();
        let (mut seen, mut aliases) = (HashSet::new(), Vec::new());
        for path in self.distinct_paths() {
            let name = name_of(path).unwrap_or_default();
            if seen.insert(name) {
                aliases.extend(folder_name(path).map(|name| (path.clone(), name.to_owned())));
                continue;
            }
            // Visitors must be able to send the name back.
            let length = name.floor_char_boundary(NAME_MAX_BYTES - " (200)".len());
            let name = name.get(..length).unwrap_or_default();
            let mut candidates = (1..=200).map(|number| numbered(name, number));
            let alias =
                candidates.find(|alias| !names.contains(alias.as_str()) && given.insert(alias.clone()));
            aliases.extend(alias.map(|alias| (path.clone(), alias)));
        }
        aliases
    }

    /// Returns the name that visitors see for an entry, unless it is its own.
    pub(super) fn alias_of(&self, path: &TreePath) -> Option<&str> {
        let found = self.aliases.iter().find(|(known, _)| known == path);
        found.map(|(_, alias)| alias.as_str())
    }

    /// Returns the anchors to store; none if `share` is outdated, as they would replace newer ones.
    pub(super) fn take_rows(&mut self, gate: &Gate, share: &Resource) -> Vec<ConsumerRow> {
        let is_present = || {
            let registry = gate.registry().current();
            registry
                .share(share.id)
                .is_some_and(|present| **present == *share)
        };
        if self.rows.is_empty() || !is_present() {
            return Vec::new();
        }
        std::mem::take(&mut self.rows)
    }

    /// Returns mark and present path of the entries that are left.
    pub(super) fn live(&self) -> impl Iterator<Item = (u32, &TreePath)> {
        let entries = self.entries.iter();
        entries.filter_map(|(mark, found)| Some((*mark, found.as_ref().ok()?)))
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &TreePath> {
        self.live().map(|(_, path)| path)
    }

    /// Returns each path once. An entry can move to a path of its link that has no anchor yet.
    pub(super) fn distinct_paths(&self) -> impl Iterator<Item = &TreePath> {
        let mut seen = HashSet::new();
        self.paths().filter(move |path| seen.insert(*path))
    }

    /// Returns true if the settings still name an entry that had this mark and this path.
    pub(super) fn has(&self, mark: u32, path: &TreePath) -> bool {
        let mut entries = self.entries.iter();
        entries.any(|(known, found)| *known == mark || found.as_ref() == Ok(path))
    }

    pub(super) fn check_any_left(&self) -> Result<(), Error> {
        match self.entries.first() {
            _ if !self.is_complete => Err(Error::Gone(format!(
                "the link is closed while more than {SHARE_DIRECTORIES_MAX_COUNT} directories are above its entries: \
                 move them up, or share fewer"
            )).with(ErrorCode::LinkEnded)),
            _ if self.live().next().is_some() => Ok(()),
            Some((_, Err(AnchorState::MovedOut))) => Err(ended(
                ErrorCode::LinkEntryMoved,
                "the shared file or directory was moved out of its creator's reach",
            )),
            _ => Err(ended(ErrorCode::LinkEntryDeleted, "the shared file or directory was deleted")),
        }
    }

    /// Returns the paths for the owner: those of the entries that are left, or else those of the settings.
    pub(super) fn shown(&self, settings: &ShareSettings, files: &UserFiles) -> Vec<String> {
        if files.folders().is_some() || !self.root.starts_with(files.root()) {
            // The settings have paths of the tree, which this user must not learn.
            let named = settings
                .paths
                .iter()
                .map(|text| self.root.join(&TreePath::from_walk(text)));
            // Somebody may have moved an entry into a folder whose names this user must not learn either.
            let is_known = |(mark, path): &(u32, &TreePath)| {
                mark_of(path) == *mark || files.folders().is_none() || files.has_right(Right::List, path)
            };
            let mut paths: Vec<_> = self
                .live()
                .filter(is_known)
                .map(|(_, path)| path.clone())
                .collect();
            if paths.is_empty() || !self.is_complete {
                paths = named.collect();
            }
            let shown = paths
                .iter()
                .filter_map(|path| files.path_below(files.root(), path));
            return shown.map(|path| path.to_string()).collect();
        }
        let entries = self.entries.iter().zip(&settings.paths);
        let shown = entries.filter_map(|((mark, found), text)| match found.as_ref().ok()? {
            path if mark_of(path) == *mark => Some(text.clone()),
            path => Some(path.strip_prefix(&self.root)?.to_string()),
        });
        let shown: Vec<_> = shown.collect();
        if shown.is_empty() || !self.is_complete {
            return settings.paths.clone();
        }
        shown
    }
}

/// Returns the anchor for a path; `None` while its parent directory does not exist.
fn anchor_at(directories: &mut Directories<'_>, path: &TreePath) -> Result<Option<Anchor>, Error> {
    let parent = directories.find(&path.parent().unwrap_or_default())?;
    let (Some(directory), Some(name)) = (parent, path.name()) else {
        return Ok(None);
    };
    Ok(Some(Anchor {
        mark: mark_of(path),
        state: AnchorState::Present,
        directory,
        name: name.to_owned(),
    }))
}

/// Returns the present path of an anchor, or the reason why it has none.
fn locate(
    directories: &mut Directories<'_>,
    root: &TreePath,
    anchor: &Anchor,
) -> Result<Result<TreePath, AnchorState>, Error> {
    if anchor.state != AnchorState::Present {
        return Ok(Err(anchor.state));
    }
    Ok(match directories.path_of(anchor.directory)? {
        Some(above) if above.starts_with(root) => Ok(above.join(&TreePath::from_walk(&anchor.name))),
        Some(_) => Err(AnchorState::MovedOut),
        None => Err(AnchorState::Deleted),
    })
}

/// Stores anchors. After a failure, such as a full disk, the next reader of the link tries it again.
pub(super) async fn store_anchors(store: &Store, association: AssociationId, rows: Vec<ConsumerRow>) {
    if !rows.is_empty()
        && let Err(error) = store.event_log().write(association, rows).await
    {
        tracing::debug!(%association, error = error.to_string(), "cannot store the anchors of share links");
    }
}

/// Removes the anchors and the uses of a deleted link.
async fn forget(store: &Store, association: AssociationId, link: Uuid) -> Result<(), Error> {
    let anchors = Anchor::of_link(store.view().as_ref(), association, link)?.into_keys();
    let rows = anchors.map(|index| Anchor::row((association, link, index), None));
    let rows = rows.chain([forgotten_share_row(association, &link.to_string())]);
    Ok(store.event_log().write(association, rows.collect()).await?)
}

impl SharedGate {
    /// Binds the share links of a shard's logs that have no anchors, and stores the end of others.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read or written.
    pub async fn bind_shares(&self, store: &Store) -> Result<(), Error> {
        let registry = self.registry.current();
        for association in registry.associations().map(|state| state.association().key) {
            if store.owns(association) && !matches!(self.registry.remote_home(association), Ok(Some(_))) {
                self.bind_shares_of(store, association).await?;
            }
        }
        Ok(())
    }

    /// Works like [`SharedGate::bind_shares`] for one association.
    async fn bind_shares_of(&self, store: &Store, association: AssociationId) -> Result<(), Error> {
        let registry = self.registry.current();
        let (mut slice, mut rows) = (Slice::first(), Vec::new());
        for listed in registry.resources_of(association, ResourceKind::Share) {
            if slice.is_over() {
                store_anchors(store, association, std::mem::take(&mut rows)).await;
                slice.renew(Party::Association(association)).await;
            }
            // Its paths may have changed meanwhile.
            if let Some(share) = self.registry.current().share(listed.id) {
                rows.extend(SharedEntries::read(store, share, false)?.1.rows);
            }
        }
        store_anchors(store, association, rows).await;
        Ok(())
    }

    /// Removes the rows of share links that were deleted without a request, as with their account.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read or written.
    pub async fn forget_shares(&self, store: &Store) -> Result<(), Error> {
        let registry = self.registry.current();
        self.visits.retain_links(|link| registry.share(link).is_some());
        let (mut slice, mut after) = (Slice::first(), None);
        loop {
            after = Anchor::next_link(store.view().as_ref(), after)?;
            let Some((association, link)) = after else {
                return Ok(());
            };
            let is_gone = self.registry.current().share(link).is_none();
            if is_gone && store.owns(association) && self.registry.removal_hold(association).is_none() {
                forget(store, association, link).await?;
            }
            slice.renew(Party::Association(association)).await;
        }
    }
}

impl UserFiles {
    /// Binds a share link to the entries that its paths name at this moment.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::require`], or the tree cannot be read.
    pub async fn bind_share(&self, share: &Resource) -> Result<(), Error> {
        self.require(Scope::ShareManage)?;
        let (_, entries) = SharedEntries::read(self.store(), share, true)?;
        store_anchors(self.store(), share.association, entries.rows).await;
        Ok(())
    }

    /// Stores the end of the links below a deleted directory, which its restore would open again.
    pub(crate) async fn end_shares_in_bin(&self, id: &str) -> Result<(), Error> {
        let (store, association) = (self.store(), self.association());
        let entry = store.find_in_bin(association, id)?;
        if entry.is_some_and(|entry| matches!(entry.row, Row::Dir(_))) {
            self.gate().shared().bind_shares_of(store, association).await?;
        }
        Ok(())
    }

    /// Removes the anchors and the uses of a share link that was deleted.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read or written.
    pub async fn forget_share(&self, link: Uuid) -> Result<(), Error> {
        forget(self.store(), self.association(), link).await
    }
}
