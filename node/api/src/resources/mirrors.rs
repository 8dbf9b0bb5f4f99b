//! `/mirrors`: directories that are copied to a storage target.

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_common::registry::{Resource, ResourceKind};
use filegrid_http::exchange::Exchange;
use filegrid_lifecycle::mirrors::{
    MIRROR_SCOPES, MirrorRequest, MirrorSettings, MirroredFiles, find_overlap,
};
use serde_json::Value;
use uuid::Uuid;

use super::retention::cursor_of;
use super::{NoCredentials, ResourceSettings, SettingsContext};
use crate::limits::MISSING_OBJECTS_PAGE_COUNT;
use crate::router::Parameters;
use crate::{Api, root_prefix, strip_root};

impl ResourceSettings for MirrorSettings {
    type Credentials = NoCredentials;

    const KIND: ResourceKind = ResourceKind::Mirror;

    fn scopes(&self) -> &'static [Scope] {
        MIRROR_SCOPES
    }

    fn uses(&self) -> Vec<Uuid> {
        vec![self.target]
    }

    fn check(&self, context: &SettingsContext<'_, NoCredentials>) -> Result<(), Error> {
        MirroredFiles::with_settings(context.association, context.id, context.root, self)?;
        match find_overlap(context.registry, context.association, context.id, self) {
            None => Ok(()),
            Some(other) => Err(Error::BadRequest(format!(
                "prefix: the mirror {other} writes the same objects, perhaps by another target; choose another prefix"
            ))),
        }
    }

    fn status(api: &Api, resource: &Resource) -> Result<Option<Value>, Error> {
        let status = api.storage.mirrors.status(resource.association, resource.id)?;
        let status = serde_json::to_value(status);
        status
            .map(Some)
            .map_err(|error| Error::Internal(error.to_string()))
    }
}

impl Api {
    /// Lists the files whose objects are missing or outdated, with the reasons.
    pub(crate) async fn list_missing_objects(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        principal.require(Scope::FileList)?;
        let mirror = self.find_mirror(&principal, &parameters)?;
        let cursor = cursor_of(exchange.head())?;
        let mirrors = &self.storage.mirrors;
        let mut page = mirrors.missing(&mirror, cursor.as_deref(), MISSING_OBJECTS_PAGE_COUNT)?;
        let prefix = root_prefix(&principal);
        for item in &mut page.items {
            item.path = strip_root(&prefix, &item.path).to_owned();
        }
        self.send_list(exchange, &principal, &page).await
    }

    /// Lists the objects that stay as they are until a user decides.
    pub(crate) async fn list_conflicts(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        principal.require(Scope::FileList)?;
        let mirror = self.find_mirror(&principal, &parameters)?;
        let cursor = cursor_of(exchange.head())?;
        let mirrors = &self.storage.mirrors;
        let mut page = mirrors.conflicts(&mirror, cursor.as_deref(), MISSING_OBJECTS_PAGE_COUNT)?;
        let prefix = root_prefix(&principal);
        for item in &mut page.items {
            item.path = strip_root(&prefix, &item.path).to_owned();
        }
        self.send_list(exchange, &principal, &page).await
    }

    /// Passes a request to a mirror. The response does not wait for the work.
    pub(crate) async fn request_of_mirror(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
        request: MirrorRequest,
    ) -> Result<(), Error> {
        match request {
            MirrorRequest::Verify | MirrorRequest::ConfirmDeletes => {}
            MirrorRequest::Recover => principal.require(Scope::FileCreate)?,
            // The objects may be the only copies of files.
            MirrorRequest::Overwrite => principal.require(Scope::FileDelete)?,
        }
        let mirror = self.find_mirror(&principal, &parameters)?;
        self.storage
            .mirrors
            .request(mirror.association, mirror.id, request)?;
        self.no_content(exchange).await
    }

    fn find_mirror(&self, principal: &Principal, parameters: &Parameters) -> Result<Arc<Resource>, Error> {
        self.resources(principal)
            .find_own::<MirrorSettings>(parameters.get(0))
    }
}
