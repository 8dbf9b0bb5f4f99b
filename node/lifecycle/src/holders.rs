//! Answers if something still needs an object or a target.
//!
//! Each delete and replacement of a mirror asks [`find_holder`], and so does each change of a target. Archives delete
//! nothing.
//!
//! # Layout
//!
//! | key | value |
//! |---|---|
//! | `wyl`, association (16) | the association has lost its files, and awaits the first search for them |
//! | `wys`, association (16), ID (16) | a mirror, or the archive of a target, awaits a search |
//!
//! The values belong to the recovery.

use std::fmt;

use filegrid_base::error::Error;
use filegrid_common::registry::Registry;
use filegrid_jobs::JobKey;
use filegrid_store::{Consumer, RemoteFile, RemoteFileScan};
use filegrid_targets::ObjectPlace;
use filegrid_tree::{AssociationId, RemoteContent, TreePath, View};
use tokio::task::yield_now;
use uuid::Uuid;

use crate::context::LifecycleContext;
use crate::mirrors::MirroredFiles;
use crate::object_info::ObjectInfo;

/// Something at a target that is about to be removed or replaced.
#[derive(Debug, Clone, Copy)]
pub(crate) enum AtTarget<'a> {
    /// An object of a mirror.
    Object {
        /// The mirror.
        files: &'a MirroredFiles,
        /// Key of the object.
        key: &'a str,
        /// Path of its file, if the mirror has not seen that file go. It may then be lost, and not deleted.
        unseen: Option<&'a TreePath>,
        /// The object, if it was looked at. A file does not need one that has other content.
        found: Option<&'a ObjectInfo>,
    },
    /// Everything at the target with this ID.
    All(Uuid),
}

/// Something that needs an object or a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holder {
    /// A file of the tree, whose content is only there.
    File,
    /// Such a file in the bin, which was deleted or replaced.
    BinEntry,
    /// An entry that this node has lost.
    LostEntry,
    /// A search for lost files, which may find some there.
    Recovery,
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::File => "a file has its only content there",
            Self::BinEntry => "a file in the bin has its only content there",
            Self::LostEntry => "a lost file may have its only content there",
            Self::Recovery => "lost files are being searched there",
        })
    }
}

/// Returns something of an association that needs an object or a target; `None` if nothing does.
///
/// # Errors
///
/// If the tree or the metadata cluster cannot be read.
pub(crate) async fn find_holder(
    context: &LifecycleContext,
    association: AssociationId,
    wanted: AtTarget<'_>,
) -> Result<Option<Holder>, Error> {
    // A search that ends before the view is taken has its files in it.
    let is_searching = context.work.is_searching(association);
    // One view for all steps: a file that moves meanwhile cannot be overlooked.
    let view = context.client.view();
    let (is_searched, scans) = match wanted {
        AtTarget::All(target) => {
            let scan = RemoteFileScan::of_target(association, target.as_bytes());
            let is_searched = is_searching || has_lost_tree(view.as_ref(), association)?;
            (is_searched, vec![(scan, None)])
        }
        AtTarget::Object { files, key, .. } => {
            let names = names_of_object(&context.registrar.current(), files, key).into_iter();
            let scan = |name| (RemoteFileScan::of_object(association, &name), Some(name));
            let is_searched = awaits_search(view.as_ref(), association, files.mirror)?;
            (is_searched, names.map(scan).collect())
        }
    };
    if is_searched {
        return Ok(Some(Holder::Recovery));
    }
    // A client may have opened the file while its mirror had the mode `bucket`.
    let mut names = scans.iter().filter_map(|(_, name)| name.as_ref());
    if names.any(|name| context.cache.remote.is_open(association, name)) {
        return Ok(Some(Holder::File));
    }
    let has_content = |file: &RemoteFile| match wanted {
        AtTarget::Object {
            found: Some(found), ..
        } => found.may_have_content_of(&file.row),
        AtTarget::Object { found: None, .. } | AtTarget::All(_) => true,
    };
    for (mut scan, object) in scans {
        while let Some(files) = scan.step(view.as_ref())? {
            let mut files = files.iter().filter(|file| has_content(file));
            match files.find(|file| object.as_ref().is_none_or(|object| file.remote.key == object.key)) {
                Some(file) if file.path.is_some() => return Ok(Some(Holder::File)),
                Some(_) => return Ok(Some(Holder::BinEntry)),
                None if object.is_none() => yield_now().await,
                None => {}
            }
        }
    }
    drop(view);
    match wanted {
        AtTarget::Object {
            unseen: Some(path), ..
        } => {
            context.wait_until_shipped(association).await?;
            let is_lost = context.cluster.has_entry(association, path).await?;
            Ok(is_lost.then_some(Holder::LostEntry))
        }
        AtTarget::Object { unseen: None, .. } | AtTarget::All(_) => Ok(None),
    }
}

/// Returns all names by which files can refer to an object: one for each target that contains it.
fn names_of_object(registry: &Registry, files: &MirroredFiles, key: &str) -> Vec<RemoteContent> {
    let association = files.association;
    let name = |target: Uuid, key| RemoteContent {
        target: target.into_bytes(),
        key,
        etag: None,
    };
    let mut names = vec![name(files.target, key.to_owned())];
    let targets = registry.usable_targets(association);
    let (own, others): (Vec<_>, Vec<_>) = targets.partition(|target| target.id == files.target);
    let own = own.first().filter(|_| !others.is_empty());
    if let Some(place) = own.and_then(|target| ObjectPlace::of_target(target, association)) {
        let object = place.join(key);
        names.extend(others.iter().filter_map(|target| {
            let key = ObjectPlace::of_target(target, association)?.key_of(&object)?;
            Some(name(target.id, key))
        }));
    }
    names
}

/// Returns true if an association has lost its files, until the first search for them has ended.
///
/// Directories may then only seem empty, and objects may be the only copies of files.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn has_lost_tree(view: &dyn View, association: AssociationId) -> Result<bool, Error> {
    let key = Consumer::LostTree.key(&[association.as_bytes()]);
    Ok(view.get(&key, &mut |_| {})?)
}

/// Returns the key of the request to search a mirror, or the archive of a target.
#[must_use]
pub fn search_key(association: AssociationId, id: Uuid) -> Vec<u8> {
    JobKey { association, id }.row(Consumer::Search, &[])
}

/// Returns true if the recovery has to search a mirror before that may change anything.
pub fn awaits_search(view: &dyn View, association: AssociationId, mirror: Uuid) -> Result<bool, Error> {
    let is_requested = view.get(&search_key(association, mirror), &mut |_| {});
    Ok(is_requested? || has_lost_tree(view, association)?)
}
