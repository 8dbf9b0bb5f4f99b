//! The two halves of a login, between which the browser is at the provider, and the test of a provider.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::credentials::random_text;
use filegrid_common::registry::Resource;
use serde::{Deserialize, Serialize};

use super::client::{Discovery, ProviderClient, ProviderSession};
use super::id_token::{self, Claims, KeySet};
use crate::limits::LOGIN_MAX_S;
use crate::settings::parse_url;
use crate::{Person, ProviderCredentials, ProviderSettings, ProviderTest};

/// Provider with all that requests to it need.
pub struct ProviderConnection {
    /// The provider in the registry.
    pub resource: Arc<Resource>,
    /// Its settings.
    pub settings: ProviderSettings,
    /// Its secret.
    pub credentials: ProviderCredentials,
    /// URL to which the browser returns. Each provider has its own, against mix-ups (RFC 9700 §4.4.2.2).
    pub redirect_uri: String,
}

/// Secrets of a begun login. The browser keeps them, encrypted, so that any node can finish it.
#[derive(Serialize, Deserialize)]
pub struct PendingLogin {
    state: String,
    nonce: String,
    verifier: String,
    until_s: u64,
    /// True if the provider was told to ignore its own session.
    is_fresh: bool,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

impl PendingLogin {
    fn new(is_fresh: bool) -> Result<Self, Error> {
        let random = |bytes| random_text(bytes).map_err(Error::Internal);
        Ok(Self {
            state: random(16)?,
            nonce: random(16)?,
            verifier: random(32)?,
            until_s: clock::now_s() + LOGIN_MAX_S,
            is_fresh,
        })
    }

    /// Returns true if a response of the provider with this `state` belongs to the login, and is in time.
    #[must_use]
    pub fn expects(&self, state: &str) -> bool {
        self.state == state && clock::now_s() < self.until_s
    }
}

impl ProviderClient {
    /// Begins a login, and returns the URL to which the browser goes.
    ///
    /// With `is_fresh`, the provider must authenticate the person again, also if the browser has a session there.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if the provider cannot be used.
    pub async fn begin(
        &self,
        provider: &ProviderConnection,
        is_fresh: bool,
    ) -> Result<(String, PendingLogin), Error> {
        let (settings, login) = (&provider.settings, PendingLogin::new(is_fresh)?);
        let issuer = settings.issuer.clone();
        let discover = |session: Arc<ProviderSession>| async move { session.discovery(&issuer).await };
        let discovery = self.run(&provider.resource, discover).await?;
        let query = form_of(&[
            ("response_type", "code"),
            ("client_id", &settings.client_id),
            ("redirect_uri", &provider.redirect_uri),
            ("scope", &settings.scope),
            ("state", &login.state),
            ("nonce", &login.nonce),
            (
                "code_challenge",
                &BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, login.verifier.as_bytes())),
            ),
            ("code_challenge_method", "S256"),
        ]);
        let endpoint = &discovery.authorization_endpoint;
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        // authentik takes `max_age=0` for no limit.
        let again = if is_fresh { "&max_age=0&prompt=login" } else { "" };
        Ok((format!("{endpoint}{separator}{query}{again}"), login))
    }

    /// Exchanges the code with which the browser has returned, and returns the person and the ID token.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthorized`] with the reason, or [`Error::Unavailable`] if the provider cannot be used.
    pub async fn finish(
        &self,
        provider: &Arc<ProviderConnection>,
        login: PendingLogin,
        code: String,
    ) -> Result<(Person, String), Error> {
        let own = Arc::clone(provider);
        let work = |session: Arc<ProviderSession>| async move { own.finish(&session, &login, &code).await };
        self.run(&provider.resource, work).await
    }

    /// Returns the URL that ends the browser's session at the provider (RP-Initiated Logout 1.0).
    ///
    /// Some providers, such as Okta, require the ID token of the login.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] if the provider names none, or [`Error::Unavailable`] if it cannot be used.
    pub async fn logout_url(
        &self,
        provider: &ProviderConnection,
        id_token: Option<&str>,
    ) -> Result<String, Error> {
        let issuer = provider.settings.issuer.clone();
        let discover = |session: Arc<ProviderSession>| async move { session.discovery(&issuer).await };
        let discovery = self.run(&provider.resource, discover).await?;
        let endpoint = discovery
            .end_session_endpoint
            .as_ref()
            .filter(|url| parse_url(url).is_ok());
        let missing = || Error::NotFound("the provider offers no logout; log out on its own page".to_owned());
        let endpoint = endpoint.ok_or_else(missing)?;
        let separator = if endpoint.contains('?') { '&' } else { '?' };
        let mut query = vec![("client_id", provider.settings.client_id.as_str())];
        query.extend(id_token.map(|token| ("id_token_hint", token)));
        Ok(format!("{endpoint}{separator}{}", form_of(&query)))
    }

    /// Tries all of a login that needs no person, and stops at the first stage that fails.
    pub async fn test(&self, provider: &Arc<ProviderConnection>) -> ProviderTest {
        let mut test = ProviderTest::new();
        for name in ["discovery", "keys", "client"] {
            let own = Arc::clone(provider);
            let work = |session: Arc<ProviderSession>| async move { own.test(&session, name).await };
            let result = self.run(&provider.resource, work).await;
            if !test.note(name, result.map_err(|error| error.to_string())) {
                break;
            }
        }
        test
    }
}

impl ProviderConnection {
    async fn finish(
        &self,
        session: &ProviderSession,
        login: &PendingLogin,
        code: &str,
    ) -> Result<(Person, String), Error> {
        let settings = &self.settings;
        let discovery = session.discovery(&settings.issuer).await?;
        let tokens = self
            .exchange(session, &discovery, login, code)
            .await
            .map_err(|error| match error {
                Error::Unauthorized(reason) => {
                    Error::Unauthorized(format!("the provider has refused the code: {reason}"))
                }
                other => other,
            })?;
        // Without a cache, a new key of the provider works at once. Only real logins get this far.
        let keys: KeySet = session.send(&discovery.jwks_uri, None, None).await?;
        let mut claims = id_token::verify(&tokens.id_token, &keys, settings, &login.nonce, clock::now_s())?;
        if !id_token::is_complete(&claims, settings)
            && let (Some(url), Some(token)) = (&discovery.userinfo_endpoint, &tokens.access_token)
        {
            let mut more: Claims = match session.send(url, Some(&format!("Bearer {token}")), None).await {
                // ADFS refuses UserInfo, and leaves the claim out of the token for a person without groups.
                Err(Error::Unauthorized(_)) if id_token::suffices(&claims, settings) => claims.clone(),
                described => described.map_err(explain_user_info)?,
            };
            // OpenID Connect Core 1.0 §5.3.2.
            if more.get("sub") != claims.get("sub") {
                return Err(Error::Unauthorized(
                    "the provider has described another person".to_owned(),
                ));
            }
            more.extend(claims);
            claims = more;
        }
        let mut person = Person::of(&claims, settings)?;
        if login.is_fresh {
            // Some providers never send `auth_time`. Their people could otherwise add no key.
            person.authenticated_s.get_or_insert(clock::now_s());
        }
        Ok((person, tokens.id_token))
    }

    async fn exchange(
        &self,
        session: &ProviderSession,
        discovery: &Discovery,
        login: &PendingLogin,
        code: &str,
    ) -> Result<Tokens, Error> {
        let client = self.settings.client_id.as_str();
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &self.redirect_uri),
            ("code_verifier", &login.verifier),
        ];
        let methods = discovery
            .token_endpoint_auth_methods_supported
            .as_deref()
            .unwrap_or_default();
        let has_basic = methods.is_empty() || methods.iter().any(|method| method == "client_secret_basic");
        let mut authorization = None;
        match &self.credentials.client_secret {
            Some(secret) if has_basic => {
                // RFC 6749 §2.3.1.
                let encoded =
                    |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
                let pair = format!("{}:{}", encoded(client), encoded(secret));
                authorization = Some(format!("Basic {}", BASE64_STANDARD.encode(pair)));
            }
            Some(secret) => form.extend([("client_id", client), ("client_secret", secret)]),
            None => form.push(("client_id", client)),
        }
        session
            .send(
                &discovery.token_endpoint,
                authorization.as_deref(),
                Some(form_of(&form)),
            )
            .await
    }

    async fn test(&self, session: &ProviderSession, stage: &str) -> Result<String, Error> {
        let issuer = &self.settings.issuer;
        if stage == "discovery" {
            return session
                .discover(issuer)
                .await
                .map(|_| format!("{issuer} describes itself"));
        }
        let discovery = session.discovery(issuer).await?;
        if stage == "keys" {
            let keys: KeySet = session.send(&discovery.jwks_uri, None, None).await?;
            return match keys.usable(None).count() {
                0 => Err(Error::Unauthorized(
                    "the provider has no key of RSA, ECDSA or Ed25519".to_owned(),
                )),
                count => Ok(format!("keys for signatures: {count}")),
            };
        }
        // Most providers check the client first, and then refuse the code with `invalid_grant`.
        match self
            .exchange(session, &discovery, &PendingLogin::new(false)?, "test")
            .await
        {
            Err(Error::Unauthorized(reason)) if reason.starts_with("invalid_grant:") => Ok(format!(
                "the provider has not objected to clientId and clientSecret; it must allow the redirect URI {}",
                self.redirect_uri
            )),
            Err(Error::Unauthorized(reason)) => Err(Error::Unauthorized(format!(
                "{reason}; check clientId and clientSecret"
            ))),
            Err(error) => Err(error),
            Ok(_) => Err(Error::Unauthorized(
                "the provider accepts a code that it has not issued".to_owned(),
            )),
        }
    }
}

/// Adds the remedy to a failure of the UserInfo endpoint, which some providers refuse or sign.
fn explain_user_info(mut error: Error) -> Error {
    if let Error::Unauthorized(detail) | Error::Unavailable { detail, .. } = &mut error {
        detail.push_str("; UserInfo has failed, so let the provider add name and groups to the ID token");
    }
    error
}

fn form_of(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish()
}
