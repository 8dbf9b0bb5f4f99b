//! Settings of a provider, as the registry stores them and clients see them.
//!
//! An issuer needs `https`, except on loopback. The client's secret and the keys that verify tokens pass through it.
//!
//! `recheckDays` has no value for never, so the keys of a person who has left always lapse.

use std::net::IpAddr;

use filegrid_base::error::Error;
use hyper::Uri;
use serde::{Deserialize, Serialize};

use crate::limits::{RECHECK_MAX_DAYS, RULES_MAX_COUNT, TEXT_MAX_BYTES};
use crate::rules::ProviderRule;

/// Settings of a provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProviderSettings {
    /// Text on its button.
    pub name: String,
    kind: ProviderKind,
    /// `iss` of its tokens, below which it describes itself.
    pub issuer: String,
    /// Name of this server at the provider.
    pub client_id: String,
    #[serde(default = "default_scope")]
    pub(crate) scope: String,
    #[serde(default = "default_name_claim")]
    pub(crate) name_claim: String,
    #[serde(default = "default_groups_claim")]
    pub(crate) groups_claim: String,
    /// Rights by group, in the order in which they apply.
    pub rules: Vec<ProviderRule>,
    /// Days after a login for which keys and app passwords work.
    #[serde(default = "default_recheck_days")]
    pub recheck_days: u16,
    /// URL at which browsers open the console; `None` for a provider of an association.
    #[serde(default)]
    pub console_url: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ProviderKind {
    Oidc,
}

/// Secret of a provider.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProviderCredentials {
    /// `None` for a public client, which PKCE alone protects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
}

fn default_scope() -> String {
    "openid profile".to_owned()
}

fn default_name_claim() -> String {
    "preferred_username".to_owned()
}

fn default_groups_claim() -> String {
    "groups".to_owned()
}

fn default_recheck_days() -> u16 {
    30
}

impl ProviderSettings {
    /// Refuses settings that cannot work.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    pub fn check_fields(&self, is_for_console: bool) -> Result<(), Error> {
        let check = |field: &str, result: Result<(), String>| {
            result.map_err(|reason| Error::BadRequest(format!("{field}: {reason}")))
        };
        let require = |holds: bool, reason: &str| holds.then_some(()).ok_or_else(|| reason.to_owned());
        for (field, text) in [
            ("name", &self.name),
            ("issuer", &self.issuer),
            ("clientId", &self.client_id),
            ("scope", &self.scope),
            ("nameClaim", &self.name_claim),
            ("groupsClaim", &self.groups_claim),
        ] {
            check(field, check_text(text))?;
        }
        check("issuer", parse_url(&self.issuer).map(drop))?;
        let is_plain = !self.issuer.contains('?') && !self.issuer.contains("/.well-known/");
        check(
            "issuer",
            require(
                is_plain,
                "expected the URL without a query and without /.well-known/…",
            ),
        )?;
        check(
            "scope",
            require(
                self.scope.split(' ').any(|name| name == "openid"),
                "must contain openid",
            ),
        )?;
        let reason = format!("expected a number from 0 to {RECHECK_MAX_DAYS}");
        check(
            "recheckDays",
            require(self.recheck_days <= RECHECK_MAX_DAYS, &reason),
        )?;
        check(
            "consoleUrl",
            match (&self.console_url, is_for_console) {
                (None, false) => Ok(()),
                (Some(_), false) => Err("only a provider of the console has one".to_owned()),
                (None, true) => Err("expected the URL at which browsers open the console".to_owned()),
                (Some(url), true) => parse_url(url).and_then(|url| {
                    require(
                        url.path() == "/" && url.query().is_none(),
                        "expected a URL without a path",
                    )
                }),
            },
        )?;
        let reason = format!("expected 1 to {RULES_MAX_COUNT} rules");
        check(
            "rules",
            require((1..=RULES_MAX_COUNT).contains(&self.rules.len()), &reason),
        )?;
        let mut rules = self.rules.iter().enumerate();
        rules.try_for_each(|(index, rule)| check(&format!("rules[{index}]"), rule.check(is_for_console)))
    }
}

pub(crate) fn check_text(text: &str) -> Result<(), String> {
    if text.trim().is_empty() || text.len() > TEXT_MAX_BYTES || text.contains(char::is_control) {
        return Err(format!("expected 1 to {TEXT_MAX_BYTES} bytes on one line"));
    }
    Ok(())
}

/// Parses a URL through which codes or tokens pass. Only one of this machine may lack TLS.
pub(crate) fn parse_url(text: &str) -> Result<Uri, String> {
    let url = text
        .parse::<Uri>()
        .ok()
        .filter(|_| text.is_ascii() && !text.contains('#'));
    let is_safe = |url: &Uri| {
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
        let has_user = url
            .authority()
            .is_some_and(|authority| authority.as_str().contains('@'));
        !host.is_empty()
            && !has_user
            && (url.scheme_str() == Some("https") || (url.scheme_str() == Some("http") && is_local))
    };
    url.filter(is_safe)
        .ok_or_else(|| "expected a URL that begins with https://".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_urls_of_this_machine_may_lack_tls() {
        for url in [
            "https://id.example/realms/a",
            "http://127.0.0.1:1",
            "http://[::1]:1",
            "http://localhost",
        ] {
            assert!(parse_url(url).is_ok(), "{url}");
        }
        for url in [
            "http://id.example",
            "id.example",
            "javascript:a",
            "https://a@id.example",
            "https://id.example#a",
        ] {
            assert!(parse_url(url).is_err(), "{url}");
        }
    }
}
