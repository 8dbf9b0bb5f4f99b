//! Resources: storage targets, mirrors, retention rules and share links.
//!
//! `/targets`, `/mirrors`, `/retention` and `/shares` use this code. In JSON, a resource has the fields of its
//! settings, whose type is that of the route, and those that all resources have. An API user sees the resources whose
//! root is its own or below it. Paths in the settings begin at the root of the resource, which is that of its creator.

mod access;
mod json;
mod mirrors;
mod operator;
pub(crate) mod retention;
pub(crate) mod targets;
#[cfg(test)]
mod tests;

use std::rc::Rc;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_http::exchange::Exchange;
use filegrid_tree::TreePath;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::Api;
use crate::router::Parameters;
use crate::webhooks::{ItemPage, is_not_missing};

pub(super) use self::access::ResourceAccess;
pub(super) use self::json::{ResourceJson, ResourceRequest, settings_of};

/// Settings of a kind of resource, as the registry stores them and clients see them.
///
/// A request with a field that the settings do not serialize is refused, so they must serialize all of them. Fields
/// without a default are required.
pub(super) trait ResourceSettings: Serialize + DeserializeOwned {
    /// Secrets, such as a password. Requests may have them as further fields, and responses never do.
    type Credentials: Default + Serialize + DeserializeOwned;

    /// Kind in the registry.
    const KIND: ResourceKind;

    /// Fields of the operator's resources that API users see. Without any, they do not see these resources.
    const SHARED_FIELDS: &'static [&'static str] = &[];

    /// False if a resource ends with the rights of its creator, and nobody can take it over.
    const HAS_SUCCESSORS: bool = true;

    /// Sets the fields that the server chooses if the client does not.
    ///
    /// `now_ms` is the time in Unix milliseconds.
    fn complete(&mut self, _now_ms: i64) {}

    /// Returns the scopes that the creator needs, and everyone who changes the resource.
    fn scopes(&self) -> &'static [Scope];

    /// Returns the targets that the resource needs.
    fn uses(&self) -> Vec<Uuid> {
        Vec::new()
    }

    /// Returns true if the credentials for `old` settings may be used for these.
    ///
    /// They must not be after a change of the address, which is all that decides where files go, such as host and
    /// bucket: they would be sent to another server.
    fn may_keep_credentials(&self, _old: &Self) -> bool {
        true
    }

    /// Refuses settings that cannot work.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    fn check(&self, context: &SettingsContext<'_, Self::Credentials>) -> Result<(), Error>;

    /// Returns the field `status` of a resource; `None` if it has none.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if the resource was deleted meanwhile.
    fn status(_api: &Api, _resource: &Resource) -> Result<Option<Value>, Error> {
        Ok(None)
    }
}

/// Circumstances in which settings are checked.
pub(super) struct SettingsContext<'a, C> {
    /// ID of the resource.
    pub(super) id: Uuid,
    /// AssociationKey; nil for a resource of the operator.
    pub(super) association: Uuid,
    /// Root directory of the resource.
    pub(super) root: &'a TreePath,
    /// Credentials after the change.
    pub(super) credentials: &'a C,
    /// The registry before the change.
    pub(super) registry: &'a Registry,
}

/// Credentials of resources that have none.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct NoCredentials {}

impl Api {
    /// Returns the resources that an API user may see and change.
    pub(super) fn resources<'a>(&'a self, principal: &'a Principal) -> ResourceAccess<'a> {
        ResourceAccess::of_user(&self.registrar, principal)
    }

    pub(super) async fn create_resource<S: ResourceSettings>(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let request = ResourceRequest::read::<S>(exchange).await?;
        let resources = self.resources(&principal);
        let created = resources.create::<S>(request).await?;
        self.created(exchange, &resources.describe::<S>(&created)?).await
    }

    pub(super) async fn list_resources<S: ResourceSettings>(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let resources = self.resources(&principal).list::<S>();
        let items = resources
            .iter()
            .map(|resource| self.resource_with_status::<S>(&principal, resource));
        let page = ItemPage {
            items: items.filter(is_not_missing).collect::<Result<Vec<_>, _>>()?,
            cursor: None,
        };
        self.send_list(exchange, &principal, &page).await
    }

    pub(super) async fn get_resource<S: ResourceSettings>(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let resource = self.resources(&principal).find::<S>(parameters.get(0))?;
        let found = self.resource_with_status::<S>(&principal, &resource)?;
        self.json_of(exchange, &found).await
    }

    pub(super) async fn update_resource<S: ResourceSettings>(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let request = ResourceRequest::read::<S>(exchange).await?;
        let id = parameters.get(0);
        self.resources(&principal).update::<S>(id, request).await?;
        self.get_resource::<S>(exchange, principal, parameters).await
    }

    pub(super) async fn delete_resource<S: ResourceSettings>(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let id = parameters.get(0);
        self.resources(&principal).delete::<S>(id).await?;
        self.no_content(exchange).await
    }

    pub(super) fn resource_with_status<S: ResourceSettings>(
        &self,
        principal: &Principal,
        resource: &Resource,
    ) -> Result<ResourceJson, Error> {
        let mut described = self.resources(principal).describe::<S>(resource)?;
        // That of the operator's resources could tell about other associations.
        if !resource.association.is_nil() {
            described.status = S::status(self, resource)?;
        }
        Ok(described)
    }
}
