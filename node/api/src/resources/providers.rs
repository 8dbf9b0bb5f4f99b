//! `/providers` and `/admin/providers`: single sign-on for the web client and for the console.

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Principal, RegistryWriter, Scope, Scopes, SecretBox, resource_context};
use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_http::exchange::Exchange;
use filegrid_oidc::{ProviderConnection, ProviderCredentials, ProviderSettings};
use serde_json::json;

use super::access::update_command;
use super::json::{Fields, ResourceRequest, parse_stored, settings_of, write_fields};
use super::kind::{OperatorRole, ResourceSettings, SettingsContext};
use crate::Api;
use crate::accounts::CallerGuards;
use crate::admin::Admin;
use crate::dependents::{serve_for_provider, stopped_by};
use crate::login::people::{People, apply_provider_rules};
use crate::router::{GET, Route, RouteRules};

impl ResourceSettings for ProviderSettings {
    type Credentials = ProviderCredentials;

    const KIND: ResourceKind = ResourceKind::Provider;
    const PATH: &'static str = "/providers";
    const SCOPE: Scope = Scope::AccountCreate;
    const OPERATOR: OperatorRole = OperatorRole::Owner;
    const NAME_FIELD: Option<&'static str> = Some("name");

    fn actions(rules: RouteRules) -> Vec<Route<Api>> {
        vec![
            rules.user("POST", "/providers/{id}/test", test),
            rules.user("POST", "/providers/{id}/keep-accounts", keep_accounts),
            rules.user(GET, "/providers/{id}/dependents", serve_dependents),
            rules.user("POST", "/providers/{id}/dependents", preview_change),
            rules.user("POST", "/providers/{id}/dependents/take-over", serve_dependents),
        ]
    }

    fn operator_actions(rules: RouteRules) -> Vec<Route<Admin>> {
        vec![rules.open("POST", "/admin/providers/{id}/test", test_for_operator)]
    }

    /// Ignores the fields of responses.
    async fn prepare(
        _: &RegistryWriter,
        _: filegrid_tree::AssociationId,
        request: &mut ResourceRequest,
    ) -> Result<(), Error> {
        request
            .settings
            .retain(|name, _| name != "loginUrl" && name != "redirectUri");
        Ok(())
    }

    fn granted_scopes(&self) -> Scopes {
        self.needed_scopes()
    }

    /// Refuses a way to a manager without the guards of the caller, who could run a provider of its own.
    fn check_caller(&self, registry: &Registry, caller: &Principal, old: &Resource) -> Result<(), Error> {
        let (old, guards) = (settings_of::<Self>(old).ok(), CallerGuards::of(registry, caller)?);
        guards.check_provider()?;
        let mut rules = self.new_managing_rules(old.as_ref());
        rules.try_for_each(|rule| guards.check_rule(rule.limits()))
    }

    async fn note_changed(api: &Api, provider: &Resource) -> Result<(), Error> {
        match apply_provider_rules(&api.registrar, &api.admin.folder_creator(), provider).await {
            // The home node applies them too, and repeats that until it succeeds.
            Err(Error::Conflict(_)) => Ok(()),
            applied => applied,
        }
    }

    fn may_keep_credentials(&self, old: &Self) -> bool {
        self.issuer == old.issuer
    }

    fn reaches_same(&self, old: &Self, _: bool) -> bool {
        self == old
    }

    fn check(&self, context: &SettingsContext<'_, ProviderCredentials>) -> Result<(), Error> {
        self.check_fields(context.association.is_nil())
    }

    fn computed_fields(api: &Api, _: &Exchange, _: &Principal, provider: &Resource) -> Result<Fields, Error> {
        urls_of(provider, api.settings.external_url.as_deref())
    }

    fn operator_fields(provider: &Resource) -> Result<Fields, Error> {
        urls_of(provider, None)
    }
}

/// Returns the URL at which a login begins; `None` if that needs the missing `external_url`.
fn login_url(provider: &Resource, settings: &ProviderSettings, external_url: Option<&str>) -> Option<String> {
    let (base, path) = match &settings.console_url {
        Some(url) => (url.trim_end_matches('/'), "admin"),
        None => (external_url?, "apiaccess"),
    };
    Some(format!("{base}/{path}/oidc/{}", provider.id))
}

fn urls_of(provider: &Resource, external_url: Option<&str>) -> Result<Fields, Error> {
    let url = login_url(provider, &settings_of(provider)?, external_url);
    write_fields(&json!({"loginUrl": url, "redirectUri": url.as_ref().map(|url| format!("{url}/callback"))}))
}

/// Returns a provider with all that requests to it need.
pub(crate) fn connection_to(
    resource: Arc<Resource>,
    secrets: &SecretBox,
    external_url: Option<&str>,
) -> Result<Arc<ProviderConnection>, Error> {
    let settings = settings_of(&resource)?;
    // The `Host` of a request must not decide where a provider sends codes.
    let missing =
        || Error::Conflict("single sign-on needs the setting external_url; ask the operator".to_owned());
    let url = login_url(&resource, &settings, external_url).ok_or_else(missing)?;
    let credentials = match resource.sealed.as_str() {
        "" => ProviderCredentials::default(),
        sealed => parse_stored(
            &resource,
            &secrets.unseal(&resource_context(resource.id), sealed)?,
        )?,
    };
    Ok(Arc::new(ProviderConnection {
        resource,
        settings,
        credentials,
        redirect_uri: format!("{url}/callback"),
    }))
}

async fn test(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let provider = api.own_resource::<ProviderSettings>(exchange, &principal)?;
    let provider = connection_to(provider, &api.secrets, api.settings.external_url.as_deref())?;
    let result = api.engines.providers.test(&provider).await;
    api.json_of(exchange, &result).await
}

/// Confirms that the present issuer has the people of the former one, with the same subjects.
async fn keep_accounts(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let provider = api
        .resources(&principal)
        .find_own::<ProviderSettings>(exchange.parameter(0))?;
    let settings: ProviderSettings = settings_of(&provider)?;
    principal.require_grantable(settings.needed_scopes())?;
    let count = People::new(&api.registrar, &provider, &settings)
        .keep_accounts(exchange.author())
        .await?;
    api.json_of(exchange, &json!({ "accounts": count })).await
}

async fn serve_dependents(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let provider = api
        .resources(&principal)
        .find_changeable::<ProviderSettings>(exchange.parameter(0))?;
    let dependents = serve_for_provider(&api.registrar, exchange, &principal, &provider).await?;
    api.json_of(exchange, &dependents).await
}

/// Lists the jobs that a `PATCH` with the same body would stop.
async fn preview_change(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let resources = api.resources(&principal);
    let request = resources.read_request::<ProviderSettings>(exchange).await?;
    let (old, new) = resources.prepare_update::<ProviderSettings>(exchange.parameter(0), request)?;
    let mut commands = People::new(&api.registrar, &new, &settings_of(&new)?).corrections_of_owners();
    commands.push(update_command(&old, new));
    let stopped = stopped_by(&api.registrar, Some(&principal), old.association, &commands)?;
    api.json_of(exchange, &stopped).await
}

async fn test_for_operator(admin: &Admin, exchange: &mut Exchange) -> Result<(), Error> {
    let provider = admin
        .resources()
        .find::<ProviderSettings>(exchange.parameter(0))?;
    let provider = connection_to(provider, admin.registrar.secrets(), None)?;
    let result = admin.engines.providers.test(&provider).await;
    admin.json_of(exchange, &result).await
}
