//! Finds and opens resumable uploads.

use std::ops::ControlFlow;
use std::sync::Arc;

use filegrid_base::clock;
use filegrid_tree::{AssociationId, Id, Row, TreePath, View, lookup};

use super::{PublishedUpload, ResumableUpload, UploadResource, published_key, resource_key};
use crate::kv::read_decoded;
use crate::limits::PUBLISHED_UPLOAD_LIFETIME_MS;
use crate::{BlobLocation, FileReader, Store, StoreError};

/// Name of an upload resource in errors.
const RESOURCE: &str = "an upload resource";

/// State of an upload resource.
pub enum UploadState {
    /// The file is not published.
    Unfinished(Box<OpenUpload>),
    /// The file is published.
    Published(PublishedUpload),
}

/// An unfinished upload resource with its content.
pub struct OpenUpload {
    /// The upload.
    pub resource: UploadResource,
    /// Reader of the received bytes.
    pub content: FileReader,
    /// Number of extents at the end of the content that are in the log.
    pub logged_extents: usize,
}

impl Store {
    /// Returns the state of an upload resource; `None` if it never existed, or was ended or forgotten.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn upload_state(
        &self,
        association: AssociationId,
        id: Id,
    ) -> Result<Option<UploadState>, StoreError> {
        let key = resource_key(association, id);
        let (found, pins) = self.0.pins.pin_found(|pin| -> Result<_, StoreError> {
            let view = self.view();
            let decode = |value: &[u8]| UploadResource::decode(&key, value);
            let found = read_decoded(view.as_ref(), &key, RESOURCE, decode)?;
            let Some(resource) = found.filter(|found| !found.info.is_held()) else {
                return Ok(None);
            };
            let located = self.locate(association, view.as_ref(), &resource.row.extents, pin)?;
            Ok(Some((resource, located)))
        });
        if let Some((resource, located)) = found? {
            let is_logged = |place: &BlobLocation| matches!(place, BlobLocation::Inline(_));
            let logged_extents = located
                .iter()
                .rev()
                .take_while(|located| is_logged(&located.place))
                .count();
            return Ok(Some(UploadState::Unfinished(Box::new(OpenUpload {
                resource,
                content: self.reader(association, located, Some(Arc::new(pins))),
                logged_extents,
            }))));
        }
        let Some(key) = published_key(self.log_of(association), &key) else {
            return Ok(None);
        };
        let published = read_decoded(self.view().as_ref(), &key, RESOURCE, PublishedUpload::decode)?;
        // The expiry may remove the note later. With a key, only the expiry decides, by the trusted clock.
        let oldest_ms = clock::now_ms() - PUBLISHED_UPLOAD_LIFETIME_MS;
        let published = published.filter(|note| note.has_key || note.time_ms > oldest_ms);
        Ok(published.map(UploadState::Published))
    }

    /// Returns up to `max` unfinished upload resources of an association, behind the ID `after`.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn upload_resources(
        &self,
        association: AssociationId,
        after: Option<Id>,
        max: usize,
    ) -> Result<Vec<UploadResource>, StoreError> {
        let bounds = [after.unwrap_or(Id([0; 16])), Id([u8::MAX; 16])];
        let [from, to] = bounds.map(|id| [resource_key(association, id), vec![0]].concat());
        let mut found = Vec::new();
        self.view().scan(&from, &to, &mut |key, value| {
            found.extend(UploadResource::decode(key, value).filter(|upload| !upload.info.is_held()));
            if found.len() < max {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        Ok(found)
    }

    /// Returns the resumable upload of an account to a path.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn resumable_upload(
        &self,
        association: AssociationId,
        account: u64,
        path: &TreePath,
    ) -> Result<Option<ResumableUpload>, StoreError> {
        find_upload(self.view().as_ref(), association, account, path)
    }

    /// Opens the resumable upload of an account to a path, with its content.
    ///
    /// # Errors
    ///
    /// If the tree cannot be read.
    pub fn open_resumable(
        &self,
        association: AssociationId,
        account: u64,
        path: &TreePath,
    ) -> Result<Option<(ResumableUpload, FileReader)>, StoreError> {
        let (found, pins) = self.0.pins.pin_found(|pin| -> Result<_, StoreError> {
            let view = self.view();
            let Some(upload) = find_upload(view.as_ref(), association, account, path)? else {
                return Ok(None);
            };
            let located = self.locate(association, view.as_ref(), &upload.row.extents, pin)?;
            Ok(Some((upload, located)))
        });
        Ok(found?.map(|(upload, located)| {
            let content = self.reader(association, located, Some(Arc::new(pins)));
            (upload, content)
        }))
    }
}

fn find_upload(
    view: &dyn View,
    association: AssociationId,
    account: u64,
    path: &TreePath,
) -> Result<Option<ResumableUpload>, StoreError> {
    let (Some(name), Some(parent)) = (path.name(), path.parent()) else {
        return Ok(None);
    };
    let Some(Row::Dir(parent)) = lookup(view, association, &parent)? else {
        return Ok(None);
    };
    let key = super::key(parent.id, name, account);
    let what = format_args!("the resumable upload to {path}");
    read_decoded(view, &key, what, ResumableUpload::decode)
}
