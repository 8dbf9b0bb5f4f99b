//! `/targets` and `/admin/targets`: storage for mirrors and archives.

use std::rc::Rc;
use std::time::Duration;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_common::registry::ResourceKind;
use filegrid_http::exchange::Exchange;
use filegrid_lifecycle::mirrors::check_target_change;
use filegrid_targets::{TargetCredentials, TargetSettings};
use uuid::Uuid;

use super::{ResourceRequest, ResourceSettings, SettingsContext};
use crate::Api;
use crate::router::Parameters;

/// Time for which a request waits for the check of a change, which then goes on by itself.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

impl ResourceSettings for TargetSettings {
    type Credentials = TargetCredentials;

    const KIND: ResourceKind = ResourceKind::Target;
    const SHARED_FIELDS: &'static [&'static str] = &["name", "kind", "storageClass"];

    fn scopes(&self) -> &'static [Scope] {
        &[Scope::TargetManage]
    }

    fn may_keep_credentials(&self, old: &Self) -> bool {
        self.has_same_address(old)
    }

    fn check(&self, context: &SettingsContext<'_, TargetCredentials>) -> Result<(), Error> {
        let is_operators = context.association.is_nil();
        self.check_fields(context.credentials, is_operators)
            .map_err(Error::BadRequest)
    }
}

impl Api {
    pub(crate) async fn update_target(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let request = ResourceRequest::read::<TargetSettings>(exchange).await?;
        let resources = self.resources(&principal);
        let (old, new) = resources.prepare_update::<TargetSettings>(parameters.get(0), request)?;
        check_target_change(&self.storage.context, &old, Some(&new), CHECK_TIMEOUT).await?;
        resources.submit_update(&old, new).await?;
        self.get_resource::<TargetSettings>(exchange, principal, parameters)
            .await
    }

    pub(crate) async fn delete_target(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let target = self
            .resources(&principal)
            .find_own::<TargetSettings>(parameters.get(0))?;
        check_target_change(&self.storage.context, &target, None, CHECK_TIMEOUT).await?;
        self.delete_resource::<TargetSettings>(exchange, principal, parameters)
            .await
    }

    /// Tests a target, which may be one of the operator.
    pub(crate) async fn test_target(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let target = self
            .resources(&principal)
            .find::<TargetSettings>(parameters.get(0))?;
        let is_shared = target.association.is_nil();
        let test = self.targets.test(Uuid::from_bytes(principal.association), target);
        let mut result = test.await?;
        if is_shared {
            // It would identify the operator's server.
            result.host_key = None;
        }
        self.json_of(exchange, &result).await
    }
}
