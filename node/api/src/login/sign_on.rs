//! `/apiaccess/oidc` and `/admin/oidc`: single sign-on, for the web client and for the console.
//!
//! Both end at the start page, with the result in the fragment of its URL, which reaches no server and no log.

use std::sync::Arc;

use filegrid_auth::{ConsoleUser, LoginMethod, LoginName, SecretBox, console_token};
use filegrid_base::access_log::report_error;
use filegrid_base::error::Error;
use filegrid_base::history::{Activity, ActivityKind, EventClient};
use filegrid_base::page::Page;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_http::exchange::{Caller, Exchange, ResponseHead};
use filegrid_http::problem;
use filegrid_providers::{
    LOGIN_MAX_S, PendingLogin, Person, ProviderClient, ProviderConnection, ProviderRule, ProviderSettings,
};
use filegrid_tree::{AssociationId, Protocol, TreePath};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use uuid::Uuid;

use super::people::People;
use super::session::{cookie_value, set_session};
use crate::admin::Admin;
use crate::limits::{ID_TOKEN_MAX_BYTES, LOGOUT_COOKIE_S};
use crate::request::query;
use crate::resources::BrandSettings;
use crate::resources::{acting_settings, connection_to, settings_of};
use crate::response::{empty, to_json};
use crate::{Api, internal};

/// Cookie with the [`PendingLogin`].
const COOKIE: &str = "filegrid_oidc";
/// Cookie with the ID token of the last login, which only the logout receives.
const LOGOUT_COOKIE: &str = "filegrid_oidc_logout";
/// Characters of a provider's refusal that the page shows.
const REASON_MAX_COUNT: usize = 200;

/// Provider on the login page.
#[derive(Serialize)]
struct ButtonJson {
    id: Uuid,
    name: String,
}

/// Returns the association that a login page names, or else the one whose logins need no suffix.
fn association_of_page(registry: &Registry, exchange: &Exchange) -> Result<Option<AssociationId>, Error> {
    let named = query::last(exchange.head(), "association")?;
    let login = named.map(|name| format!("@{name}")).unwrap_or_default();
    Ok(registry.parse_login(&login).0.filter(|key| !key.is_nil()))
}

impl Api {
    /// Lists the providers of the association in the query, or of the one whose accounts need no suffix.
    pub(crate) async fn list_sign_ons(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let registry = self.registrar.current();
        let association = association_of_page(&registry, exchange)?;
        let buttons = association
            .map(|key| buttons_of(&registry, key))
            .unwrap_or_default();
        self.json_of(exchange, &Page::whole(buttons)).await
    }

    /// Shows the name and logo for a login page. An unknown association looks like one without a brand.
    pub(crate) async fn show_login_brand(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let registry = self.registrar.current();
        let brand = association_of_page(&registry, exchange)?.map(|key| BrandSettings::of(&registry, key));
        self.json_of(exchange, &brand.unwrap_or_default()).await
    }

    pub(crate) async fn begin_sign_on(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let provider = self.provider(exchange);
        begin(&self.engines.providers, &self.secrets, provider, exchange).await
    }

    pub(crate) async fn finish_sign_on(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let result = self.sign_on(exchange).await;
        redirect(exchange, result.map(|()| "/#sso".to_owned())).await
    }

    /// Sends a browser to the provider's logout, whose session would otherwise log the person in again.
    pub(crate) async fn sign_off(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let url = self.logout_url(exchange).await;
        redirect(exchange, url).await
    }

    async fn logout_url(&self, exchange: &mut Exchange) -> Result<String, Error> {
        let provider = self.provider(exchange)?;
        let id_token = unseal_cookie(exchange, LOGOUT_COOKIE, &self.secrets, &logout_context(&provider));
        let id_token = id_token.and_then(|token| String::from_utf8(token).ok());
        let url = self
            .engines
            .providers
            .logout_url(&provider, id_token.as_deref())
            .await?;
        exchange.set_cookie(logout_cookie(&provider, None));
        Ok(url)
    }

    async fn sign_on(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let provider = self.provider(exchange)?;
        let (person, id_token) = finish(&self.engines.providers, &self.secrets, &provider, exchange).await?;
        // The rules may have changed while the provider was asked.
        if self.provider(exchange)?.resource.revision != provider.resource.revision {
            return Err(Error::Conflict(
                "the provider was changed meanwhile; log in again".to_owned(),
            ));
        }
        let resource = &*provider.resource;
        let client = exchange.client().ip();
        let registry = self.registrar.current();
        let settings = acting_settings(&registry, resource)?;
        let account = People::new(&registry, resource, &settings)
            .sign_on(&self.registrar, &self.admin.folder_creator(), &person, client)
            .await;
        let account = account.and_then(|id| self.login.confirmed_person(resource.association, id, client));
        let name = account
            .as_ref()
            .map_or(&person.name, |account| &account.username)
            .clone();
        let login = format!("{name}@{}", resource.association);
        let association = Some(resource.association);
        exchange.log().caller = Caller::Named { association, name };
        let attempt =
            exchange.login_attempt(LoginName::Account(&login), LoginMethod::Provider, Protocol::Web);
        self.login.note_attempt(&attempt, account.as_ref().err()).await;
        set_session(
            exchange,
            &self.login.provider_token(&account?, person.authenticated_s)?,
        );
        let sealed = self
            .secrets
            .seal(&logout_context(&provider), id_token.as_bytes())?;
        let kept = (id_token.len() <= ID_TOKEN_MAX_BYTES).then_some(sealed.as_str());
        exchange.set_cookie(logout_cookie(&provider, kept));
        Ok(())
    }

    /// Returns the provider of an association that the path names, if it may log people in.
    fn provider(&self, exchange: &Exchange) -> Result<Arc<ProviderConnection>, Error> {
        super::require_tls(exchange)?;
        let (registry, id) = (
            self.registrar.current(),
            Uuid::try_parse(exchange.parameter(0)).ok(),
        );
        let found = id.and_then(|id| registry.public_resource(ResourceKind::Provider, id));
        let found = found.filter(|provider| !provider.association.is_nil());
        connection_to(
            usable(found)?,
            &self.secrets,
            self.settings.external_url.as_deref(),
        )
    }
}

impl Admin {
    pub(crate) async fn list_sign_ons(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let buttons = buttons_of(&self.registrar.current(), AssociationId::NIL);
        self.json_of(exchange, &Page::whole(buttons)).await
    }

    pub(crate) async fn begin_sign_on(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let provider = self.provider(exchange);
        begin(
            &self.engines.providers,
            self.registrar.secrets(),
            provider,
            exchange,
        )
        .await
    }

    pub(crate) async fn finish_sign_on(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let token = self.sign_on(exchange).await;
        redirect(exchange, token.map(|token| format!("/#token={token}"))).await
    }

    async fn sign_on(&self, exchange: &mut Exchange) -> Result<String, Error> {
        let (provider, secrets) = (self.provider(exchange)?, self.registrar.secrets());
        let (person, _) = finish(&self.engines.providers, secrets, &provider, exchange).await?;
        // No named operator has a colon.
        let name = format!("sso:{}", person.name);
        exchange.log().caller = Caller::Named {
            association: None,
            name: name.clone(),
        };
        let role = provider
            .settings
            .rule_for(&person.groups)
            .and_then(ProviderRule::console_role);
        let mut facts = serde_json::json!({"name": name, "method": "oidc", "fingerprint": null});
        let kind = match (role, facts.as_object_mut()) {
            (None, Some(facts)) => {
                facts.extend([
                    ("reason".to_owned(), person.refusal().into()),
                    ("count".to_owned(), 1.into()),
                ]);
                ActivityKind::LoginFailed
            }
            _ => ActivityKind::LoginSucceeded,
        };
        let author = exchange.author();
        let client = EventClient {
            protocol: Protocol::Web.name(),
            actor: "operator",
            name: &name,
            address: author.address,
            request_id: author.request_id,
        };
        self.gate
            .note_in_cluster(&Activity::new(kind, 0, client, &facts.to_string()));
        let role = role.ok_or_else(|| Error::Unauthorized(person.refusal().to_owned()))?;
        console_token(secrets, &provider.resource, ConsoleUser { name, role })
    }

    fn provider(&self, exchange: &Exchange) -> Result<Arc<ProviderConnection>, Error> {
        let (registry, id) = (
            self.registrar.current(),
            Uuid::try_parse(exchange.parameter(0)).ok(),
        );
        let found = id.and_then(|id| registry.resource(AssociationId::NIL, id));
        connection_to(usable(found)?, self.registrar.secrets(), None)
    }
}

/// Returns true for an enabled provider of OpenID Connect.
///
/// People of a directory use the form for passwords.
fn is_usable(provider: &Resource) -> bool {
    provider.enabled && !provider.is_directory()
}

fn usable(found: Option<&Arc<Resource>>) -> Result<Arc<Resource>, Error> {
    let found = found.filter(|resource| resource.kind == ResourceKind::Provider && is_usable(resource));
    found
        .cloned()
        .ok_or_else(|| Error::NotFound("the provider does not exist, or is disabled".to_owned()))
}

fn buttons_of(registry: &Registry, association: AssociationId) -> Vec<ButtonJson> {
    let providers = registry.resources_of(association, ResourceKind::Provider);
    // The administrator of one directory must not put a button on the page of all.
    let buttons = providers
        .filter(|provider| is_usable(provider) && TreePath::from_walk(&provider.root).is_root())
        .filter_map(|provider| {
            let name = settings_of::<ProviderSettings>(provider).ok()?.name;
            Some(ButtonJson {
                id: provider.id,
                name,
            })
        });
    let mut buttons: Vec<_> = buttons.collect();
    buttons.sort_by(|first, second| first.name.cmp(&second.name));
    buttons
}

fn cookie_context(provider: &ProviderConnection) -> String {
    format!("sign-on/{}", provider.resource.id)
}

/// Binds an ID token to its issuer and client, which a change of the provider may replace.
fn logout_context(provider: &ProviderConnection) -> String {
    format!(
        "sign-off/{} {}",
        provider.settings.issuer, provider.settings.client_id
    )
}

/// Returns the cookie that stores a sealed ID token, or removes the stored one.
fn logout_cookie(provider: &ProviderConnection, sealed: Option<&str>) -> String {
    let (value, lifetime_s) = sealed.map_or(("", 0), |value| (value, LOGOUT_COOKIE_S));
    let (path, secure) = (
        format!("/apiaccess/oidc/{}/logout", provider.resource.id),
        secure_attribute(provider),
    );
    // With the token, a provider logs out without asking. `Strict` keeps other sites from causing that.
    format!("{LOGOUT_COOKIE}={value}; Path={path}; Max-Age={lifetime_s}; HttpOnly; SameSite=Strict{secure}")
}

fn secure_attribute(provider: &ProviderConnection) -> &'static str {
    if provider.redirect_uri.starts_with("https:") {
        "; Secure"
    } else {
        ""
    }
}

/// Returns the content of a sealed cookie; `None` if it is missing or cannot be decrypted.
fn unseal_cookie(exchange: &Exchange, name: &str, secrets: &SecretBox, context: &str) -> Option<Vec<u8>> {
    let sealed = std::str::from_utf8(cookie_value(exchange.head(), name)?).ok()?;
    secrets.unseal(context, sealed).ok()
}

/// Notes a person whose name is not known yet. The list of failures omits requests without any caller.
fn note_caller(exchange: &mut Exchange, provider: &ProviderConnection) {
    let association = Some(provider.resource.association).filter(|key| !key.is_nil());
    let name = format!("sso:{}", provider.resource.id);
    exchange.log().caller = Caller::Named { association, name };
}

/// Sends a browser to the provider, or after a failure to the login page.
async fn begin(
    client: &ProviderClient,
    secrets: &SecretBox,
    provider: Result<Arc<ProviderConnection>, Error>,
    exchange: &mut Exchange,
) -> Result<(), Error> {
    let url = async { prepare(client, secrets, &*provider?, exchange).await }.await;
    redirect(exchange, url).await
}

/// Gives the browser the secrets of a new login, and returns the URL at the provider.
async fn prepare(
    client: &ProviderClient,
    secrets: &SecretBox,
    provider: &ProviderConnection,
    exchange: &mut Exchange,
) -> Result<String, Error> {
    note_caller(exchange, provider);
    let is_fresh = query::last(exchange.head(), "fresh")?.is_some_and(|value| value == "true");
    let (url, login) = client.begin(provider, is_fresh).await?;
    let value = secrets.seal(&cookie_context(provider), &to_json(&login)?)?;
    let secure = secure_attribute(provider);
    let route = if provider.resource.association.is_nil() {
        "admin"
    } else {
        "apiaccess"
    };
    // With `Strict`, the browser would not send it when it returns from the provider.
    exchange.set_cookie(format!(
        "{COOKIE}={value}; Path=/{route}/oidc/{}; Max-Age={LOGIN_MAX_S}; HttpOnly; SameSite=Lax{secure}",
        provider.resource.id
    ));
    Ok(url)
}

/// Returns the person with whom a browser returns from the provider, and the ID token.
async fn finish(
    client: &ProviderClient,
    secrets: &SecretBox,
    provider: &Arc<ProviderConnection>,
    exchange: &mut Exchange,
) -> Result<(Person, String), Error> {
    note_caller(exchange, provider);
    let parameter = |name| query::last(exchange.head(), name);
    let login = unseal_cookie(exchange, COOKIE, secrets, &cookie_context(provider))
        .map(|json| serde_json::from_slice::<PendingLogin>(&json))
        .transpose();
    let state = parameter("state")?.unwrap_or_default();
    let Some(login) = login.map_err(internal)?.filter(|login| login.expects(&state)) else {
        let url = provider.redirect_uri.trim_end_matches("/callback");
        return Err(Error::Unauthorized(format!(
            "the login has taken too long, or has begun at another address or in another tab; begin again at {url}"
        )));
    };
    let Some(code) = parameter("code")? else {
        let reason = parameter("error_description")?
            .or(parameter("error")?)
            .unwrap_or_default();
        let reason: String = reason.chars().take(REASON_MAX_COUNT).collect();
        return Err(Error::Unauthorized(format!(
            "the provider has refused the login: {reason}"
        )));
    };
    client.finish(provider, login, code).await
}

/// Sends a browser on, after a failure to the login page. Other programs get the error itself.
async fn redirect(exchange: &mut Exchange, url: Result<String, Error>) -> Result<(), Error> {
    let url = match url {
        Ok(url) => url,
        Err(error)
            if filegrid_web::accepts_page(exchange.head())
                && problem::status(&error).is_some_and(|status| status != 500) =>
        {
            report_error(&error, exchange.log().request_id);
            exchange.log().fail(&error);
            format!(
                "/#sso-error={}",
                utf8_percent_encode(&error.to_string(), NON_ALPHANUMERIC)
            )
        }
        Err(error) => return Err(error),
    };
    let head = ResponseHead::new(303)
        .field("Location", &url)
        .field("Cache-Control", "no-store")
        .field("Referrer-Policy", "no-referrer");
    exchange.reply(empty(head)).await
}
