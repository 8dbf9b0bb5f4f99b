//! `/providers` and `/admin/providers`: LDAP directories, and single sign-on by OpenID Connect.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Principal, RegistryWriter, Scope, Scopes, SecretBox, resource_context};
use filegrid_base::error::Error;
use filegrid_common::registry::{Grant, Registry, Resource, ResourceKind};
use filegrid_dav::limits::REQUEST_BODY_MAX_BYTES;
use filegrid_http::exchange::Exchange;
use filegrid_providers::{Directory, ProviderConnection, ProviderCredentials, ProviderSettings};
use filegrid_tree::TreePath;
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::access::update_command;
use super::json::{Fields, ResourceRequest, parse_stored, settings_of, write_fields};
use super::kind::{OperatorRole, ResourceSettings, SettingsContext};
use crate::Api;
use crate::accounts::CallerGuards;
use crate::accounts::membership::find_role;
use crate::admin::Admin;
use crate::control::require_whole_tree;
use crate::dependents::serve_for_provider;
use crate::grants::stopped_by_grant;
use crate::login::people::People;
use crate::request::body;
use crate::request::json::{convert, parse_exactly};
use crate::response::to_json;
use crate::router::{GET, Route, RouteRules};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TestRequest {
    /// Person whom a directory is asked about.
    #[serde(default)]
    username: Option<String>,
}

impl ResourceSettings for ProviderSettings {
    type Credentials = ProviderCredentials;

    const KIND: ResourceKind = ResourceKind::Provider;
    const PATH: &'static str = "/providers";
    const SCOPE: Scope = Scope::AccountCreate;
    const OPERATOR: OperatorRole = OperatorRole::Owner;
    const UNSTORED_DEFAULTS: &'static [&'static str] = &["urls", "bindDn", "baseDn", "nameAttribute"];
    const NAME_FIELD: Option<&'static str> = Some("name");

    fn actions(rules: RouteRules) -> Vec<Route<Api>> {
        vec![
            rules.user("POST", "/providers/ldap/test", test_unsaved),
            rules.user("POST", "/providers/{id}/test", test),
            rules.user("POST", "/providers/{id}/refresh", refresh),
            rules.user("POST", "/providers/{id}/keep-accounts", keep_accounts),
            rules.user(GET, "/providers/{id}/dependents", serve_dependents),
            rules.user("POST", "/providers/{id}/dependents", preview_change),
            rules.user("POST", "/providers/{id}/dependents/take-over", serve_dependents),
        ]
    }

    fn operator_actions(rules: RouteRules) -> Vec<Route<Admin>> {
        vec![rules.open("POST", "/admin/providers/{id}/test", test_for_operator)]
    }

    /// Ignores the fields of responses, and refuses unknown fields of rules.
    async fn prepare(
        _: &RegistryWriter,
        _: filegrid_tree::AssociationId,
        request: &mut ResourceRequest,
    ) -> Result<(), Error> {
        request
            .settings
            .retain(|name, _| name != "loginUrl" && name != "redirectUri");
        // The parser of a rule cannot name a faulty field of its grant.
        let Some(Value::Array(mut rules)) = request.settings.get("rules").cloned() else {
            return Ok(());
        };
        for rule in rules.iter_mut().filter_map(Value::as_object_mut) {
            rule.retain(|name, _| name != "group" && name != "role");
        }
        convert::<BTreeMap<String, Vec<Grant>>>(json!({ "rules": rules })).map(drop)
    }

    fn shown_fields(&self) -> Result<Fields, Error> {
        let mut fields = write_fields(self)?;
        fields.retain(|name, _| !self.is_directory() || !Self::OIDC_FIELDS.contains(&name.as_str()));
        Ok(fields)
    }

    fn granted_scopes(&self, registry: &Registry, provider: &Resource) -> Scopes {
        self.clone()
            .with_roles(registry, provider.association)
            .needed_scopes()
    }

    fn check_caller(&self, registry: &Registry, caller: &Principal, old: &Resource) -> Result<(), Error> {
        if self.is_directory() {
            require_whole_tree(
                caller,
                "a directory receives the passwords of the whole association",
            )?;
        }
        let former = acting_settings(registry, old).ok();
        if former
            .as_ref()
            .is_some_and(|former| former.is_directory() != self.is_directory())
        {
            return Err(Error::BadRequest(
                "kind: it cannot change; create another provider".to_owned(),
            ));
        }
        let new = self.clone().with_roles(registry, old.association);
        check_rules(registry, caller, former.as_ref(), &new)
    }

    async fn note_changed(api: &Api, exchange: &Exchange, provider: &Resource) -> Result<(), Error> {
        api.apply_grants(exchange.author(), provider.association).await
    }

    fn may_keep_credentials(&self, old: &Self) -> bool {
        self.has_servers_of(old)
    }

    fn reaches_same(&self, old: &Self, _: bool) -> bool {
        self == old
    }

    fn check(&self, context: &SettingsContext<'_, ProviderCredentials>) -> Result<(), Error> {
        let SettingsContext {
            registry,
            association,
            ..
        } = *context;
        let rules = self.rules.iter().enumerate().filter(|_| !association.is_nil());
        for (index, name) in rules.filter_map(|(index, rule)| Some((index, rule.role.as_ref()?))) {
            let missing = |error: Error| Error::BadRequest(format!("rules[{index}]: {error}"));
            find_role(registry, association, name).map_err(missing)?;
        }
        let (field, secret) = if self.is_directory() {
            ("clientSecret", &context.credentials.client_secret)
        } else {
            ("bindPassword", &context.credentials.bind_password)
        };
        if secret.is_some() {
            return Err(Error::BadRequest(format!(
                "{field}: this kind of provider has none"
            )));
        }
        self.clone()
            .with_roles(registry, association)
            .check_fields(association.is_nil())
    }

    fn computed_fields(api: &Api, _: &Exchange, _: &Principal, provider: &Resource) -> Result<Fields, Error> {
        if provider.is_directory() {
            return Ok(Fields::new());
        }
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
    Ok(Arc::new(ProviderConnection {
        credentials: credentials_of(&resource, secrets)?,
        resource,
        settings,
        redirect_uri: format!("{url}/callback"),
    }))
}

/// Returns a directory with all that requests to it need.
pub(crate) fn directory_of(
    registrar: &RegistryWriter,
    resource: Arc<Resource>,
) -> Result<Arc<Directory>, Error> {
    Ok(Arc::new(Directory {
        settings: acting_settings(&registrar.current(), &resource)?,
        bind_password: credentials_of(&resource, registrar.secrets())?.bind_password,
        resource,
    }))
}

fn credentials_of(provider: &Resource, secrets: &SecretBox) -> Result<ProviderCredentials, Error> {
    match provider.sealed.as_str() {
        "" => Ok(ProviderCredentials::default()),
        sealed => parse_stored(provider, &secrets.unseal(&resource_context(provider.id), sealed)?),
    }
}

/// Returns the settings of a provider, [with the roles](ProviderSettings::with_roles) of a registry.
pub(crate) fn acting_settings(registry: &Registry, provider: &Resource) -> Result<ProviderSettings, Error> {
    Ok(settings_of::<ProviderSettings>(provider)?.with_roles(registry, provider.association))
}

/// Refuses a way to a manager without the guards of the caller, who could run a provider of its own.
///
/// Both settings have their roles.
pub(crate) fn check_rules(
    registry: &Registry,
    caller: &Principal,
    old: Option<&ProviderSettings>,
    new: &ProviderSettings,
) -> Result<(), Error> {
    let guards = CallerGuards::of(registry, caller)?;
    guards.check_provider()?;
    // The check of the settings refuses a rule without valid values.
    let rules = new.new_managing_rules(old);
    let mut all = rules.filter_map(|rule| rule.grant.values(&TreePath::root(), "name").ok());
    all.try_for_each(|values| guards.check_rule(&values, new.is_directory()))
}

async fn test(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let provider = api.own_resource::<ProviderSettings>(exchange, &principal)?;
    if provider.is_directory() {
        let TestRequest { username } = body::read(exchange).await?;
        return api.test_directory(exchange, provider, username).await;
    }
    let provider = connection_to(provider, &api.secrets, api.settings.external_url.as_deref())?;
    let result = api.engines.providers.test(&provider).await;
    api.json_of(exchange, &result).await
}

/// Tests a directory as a `POST` would create it, or with `id` as a `PATCH` would change it.
///
/// Saves nothing.
async fn test_unsaved(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let mut fields: Fields = parse_exactly(
        "the body",
        &body::read_object(exchange, REQUEST_BODY_MAX_BYTES).await?,
    )?;
    let username = convert(fields.remove("username").unwrap_or_default())?;
    let id: Option<String> = convert(fields.remove("id").unwrap_or_default())?;
    let mut request = ResourceRequest::parse::<ProviderSettings>(to_json(&fields)?)?;
    ProviderSettings::prepare(&api.registrar, principal.association, &mut request).await?;
    let resources = api.resources(&principal);
    let mut provider = match id {
        Some(id) => Resource::clone(&*resources.find_changeable::<ProviderSettings>(&id)?),
        None => resources.empty::<ProviderSettings>(Uuid::new_v4()),
    };
    resources.apply::<ProviderSettings>(&mut provider, request)?;
    if !provider.is_directory() {
        return Err(Error::BadRequest(
            "kind: only the kind ldap can be tested before it is saved".to_owned(),
        ));
    }
    api.test_directory(exchange, Arc::new(provider), username).await
}

/// Rechecks all people of a directory.
async fn refresh(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let provider = api.own_resource::<ProviderSettings>(exchange, &principal)?;
    if !provider.is_directory() || !provider.enabled {
        return Err(Error::Conflict(
            "only an enabled provider of the kind ldap can recheck people".to_owned(),
        ));
    }
    let folders = api.admin.folder_creator();
    api.directories(&folders).recheck(provider).await?;
    api.no_content(exchange).await
}

/// Confirms that the present issuer has the people of the former one, with the same subjects.
async fn keep_accounts(api: &Api, exchange: &mut Exchange, principal: Rc<Principal>) -> Result<(), Error> {
    let provider = api
        .resources(&principal)
        .find_own::<ProviderSettings>(exchange.parameter(0))?;
    let registry = api.registrar.current();
    let settings = acting_settings(&registry, &provider)?;
    principal.require_grantable(settings.needed_scopes())?;
    let count = People::new(&registry, &provider, &settings)
        .keep_accounts(&api.registrar, exchange.author())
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
    let stopped = stopped_by_grant(&api.registrar, &principal, update_command(&old, new))?;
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
