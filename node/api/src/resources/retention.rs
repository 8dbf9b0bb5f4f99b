//! `/retention`: rules that delete, move or archive files of a certain age.

use std::rc::Rc;

use filegrid_auth::{Principal, Scope};
use filegrid_base::error::Error;
use filegrid_common::registry::{Resource, ResourceKind};
use filegrid_http::exchange::{Exchange, RequestHead};
use filegrid_http::urlencoded::pairs;
use filegrid_lifecycle::retention::{RetentionEntry, RetentionSettings};
use serde_json::Value;
use uuid::Uuid;

use super::{NoCredentials, ResourceSettings, SettingsContext, settings_of};
use crate::router::Parameters;
use crate::{Api, root_prefix, strip_root};

impl ResourceSettings for RetentionSettings {
    type Credentials = NoCredentials;

    const KIND: ResourceKind = ResourceKind::Retention;

    fn scopes(&self) -> &'static [Scope] {
        self.needed_scopes()
    }

    fn uses(&self) -> Vec<Uuid> {
        self.target.into_iter().collect()
    }

    fn check(&self, context: &SettingsContext<'_, NoCredentials>) -> Result<(), Error> {
        self.check_fields(context.root)?;
        let old = context.registry.resource(context.association, context.id);
        let old = old.and_then(|old| settings_of::<Self>(old).ok());
        self.check_new_paths(old.as_ref())
    }

    fn status(api: &Api, resource: &Resource) -> Result<Option<Value>, Error> {
        let status = serde_json::to_value(api.storage.retention.status(resource)?);
        status
            .map(Some)
            .map_err(|error| Error::Internal(error.to_string()))
    }
}

impl Api {
    /// Lists the files on which the next run of a rule would act.
    pub(crate) async fn preview_retention(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        principal.require(Scope::FileList)?;
        let rule = self
            .resources(&principal)
            .find_own::<RetentionSettings>(parameters.get(0))?;
        let cursor = cursor_of(exchange.head())?;
        let mut preview = self.storage.retention.preview(&rule, cursor.as_deref()).await?;
        strip_roots(&principal, &mut preview.items);
        self.send_list(exchange, &principal, &preview).await
    }

    /// Runs a rule now. The response does not wait for its end.
    pub(crate) async fn run_retention(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let rule = self
            .resources(&principal)
            .find_own::<RetentionSettings>(parameters.get(0))?;
        let settings: RetentionSettings = settings_of(&rule)?;
        let mut scopes = settings.needed_scopes().iter();
        scopes.try_for_each(|scope| principal.require(*scope))?;
        let started = self.storage.retention.start_run(&rule, &principal.access_key);
        self.created(exchange, &started.await?).await
    }

    pub(crate) async fn list_retention_runs(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        let rule = self
            .resources(&principal)
            .find_own::<RetentionSettings>(parameters.get(0))?;
        let cursor = cursor_of(exchange.head())?;
        let runs = self.storage.retention.runs(&rule, cursor.as_deref())?;
        self.send_list(exchange, &principal, &runs).await
    }

    /// Returns a run with the files on which it has acted.
    pub(crate) async fn get_retention_run(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
        parameters: Parameters,
    ) -> Result<(), Error> {
        principal.require(Scope::FileList)?;
        let rule = self
            .resources(&principal)
            .find_own::<RetentionSettings>(parameters.get(0))?;
        let (run, cursor) = (parameters.get(1), cursor_of(exchange.head())?);
        let mut run = self
            .storage
            .retention
            .run_entries(&rule, run, cursor.as_deref())?;
        strip_roots(&principal, &mut run.items);
        self.send_list(exchange, &principal, &run).await
    }
}

/// Returns the query parameter `cursor`, the only one of these routes.
pub(crate) fn cursor_of(head: &RequestHead) -> Result<Option<String>, Error> {
    let mut parameters = pairs(head.query().unwrap_or_default().as_bytes())?;
    Ok(parameters.next().map(|(_, value)| value.into_owned()))
}

/// Shows paths as the API user sees them.
fn strip_roots(principal: &Principal, entries: &mut [RetentionEntry]) {
    let prefix = root_prefix(principal);
    for entry in entries {
        entry.path = strip_root(&prefix, &entry.path).to_owned();
    }
}
