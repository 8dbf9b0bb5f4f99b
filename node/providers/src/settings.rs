//! Settings of a provider, as the registry stores them and clients see them.
//!
//! An issuer needs `https`, except on loopback. The client's secret and the keys that verify tokens pass through it.
//!
//! `recheckDays` has no value for never, so the keys of a person who has left always lapse.

use std::net::IpAddr;

use filegrid_base::error::Error;
use filegrid_common::registry::DIRECTORY_ISSUER;
use hyper::Uri;
use serde::{Deserialize, Serialize};

use crate::ldap::{ServerUrl, is_dn};
use crate::limits::{RECHECK_MAX_DAYS, RULES_MAX_COUNT, TEXT_MAX_BYTES, URLS_MAX_COUNT};
use crate::rules::ProviderRule;

/// Settings of a provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProviderSettings {
    /// Text on its button.
    pub name: String,
    kind: ProviderKind,
    /// `iss` of its tokens, below which it describes itself.
    #[serde(default)]
    pub issuer: String,
    /// Name of this server at the provider.
    #[serde(default)]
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
    /// Servers of a directory, in the order in which they are tried.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) urls: Vec<String>,
    /// Account with which the node searches the directory; `None` searches anonymously.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) bind_dn: Option<String>,
    /// Entry below which all people and groups are.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) base_dn: String,
    /// Attribute with the login name; `None` for `sAMAccountName`, or else `uid`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) name_attribute: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ProviderKind {
    Oidc,
    Ldap,
}

/// Secret of a provider.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ProviderCredentials {
    /// `None` for a public client, which PKCE alone protects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
    /// Password of a directory's `bindDn`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bind_password: Option<String>,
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

/// Returns the error for a field whose check has failed.
fn check(field: &str, result: Result<(), String>) -> Result<(), Error> {
    result.map_err(|reason| Error::BadRequest(format!("{field}: {reason}")))
}

fn require(holds: bool, reason: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| reason.to_owned())
}

impl ProviderSettings {
    /// Fields that only a provider of the kind `oidc` has.
    pub const OIDC_FIELDS: &'static [&'static str] = &[
        "issuer",
        "clientId",
        "scope",
        "nameClaim",
        "groupsClaim",
        "consoleUrl",
    ];

    /// Returns true for the kind `ldap`.
    #[must_use]
    pub fn is_directory(&self) -> bool {
        self.kind == ProviderKind::Ldap
    }

    /// Returns the issuer that the accounts of its people store.
    #[must_use]
    pub fn issuer_of_people(&self) -> &str {
        match self.kind {
            ProviderKind::Oidc => &self.issuer,
            ProviderKind::Ldap => DIRECTORY_ISSUER,
        }
    }

    /// Returns true if the secret for `old` settings goes to the same servers with these.
    #[must_use]
    pub fn has_servers_of(&self, old: &Self) -> bool {
        self.issuer == old.issuer && self.urls.iter().all(|url| old.urls.contains(url))
    }

    /// Refuses settings that cannot work. The rules must [have their roles](Self::with_roles).
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    pub fn check_fields(&self, is_for_console: bool) -> Result<(), Error> {
        check("name", check_text(&self.name))?;
        match self.kind {
            ProviderKind::Oidc => self.check_oidc(is_for_console)?,
            ProviderKind::Ldap if is_for_console => {
                check("kind", Err("the console accepts only oidc".to_owned()))?;
            }
            ProviderKind::Ldap => self.check_directory()?,
        }
        let reason = format!("expected a number from 0 to {RECHECK_MAX_DAYS}");
        check(
            "recheckDays",
            require(self.recheck_days <= RECHECK_MAX_DAYS, &reason),
        )?;
        let reason = format!("expected 1 to {RULES_MAX_COUNT} rules");
        check(
            "rules",
            require((1..=RULES_MAX_COUNT).contains(&self.rules.len()), &reason),
        )?;
        for (index, rule) in self.rules.iter().enumerate() {
            let field = format!("rules[{index}]");
            check(&field, rule.check(is_for_console))?;
            let is_group = !self.is_directory() || rule.group == "*" || is_dn(&rule.group);
            let reason = "group: expected * or a whole name such as CN=Sales,OU=Groups,DC=example,DC=com";
            check(&field, require(is_group, reason))?;
        }
        Ok(())
    }

    fn check_directory(&self) -> Result<(), Error> {
        let oidc_fields = [
            ("issuer", self.issuer.is_empty()),
            ("clientId", self.client_id.is_empty()),
            ("scope", self.scope == default_scope()),
            ("nameClaim", self.name_claim == default_name_claim()),
            ("groupsClaim", self.groups_claim == default_groups_claim()),
            ("consoleUrl", self.console_url.is_none()),
        ];
        for (field, is_absent) in oidc_fields {
            check(field, require(is_absent, "only the kind oidc has this field"))?;
        }
        let reason = format!("expected 1 to {URLS_MAX_COUNT} URLs such as ldaps://dc1.example.com");
        check(
            "urls",
            require((1..=URLS_MAX_COUNT).contains(&self.urls.len()), &reason),
        )?;
        for url in &self.urls {
            check(
                "urls",
                check_text(url).and_then(|()| ServerUrl::parse(url).map(drop)),
            )?;
        }
        check(
            "baseDn",
            require(is_dn(&self.base_dn), "expected a name such as DC=example,DC=com"),
        )?;
        check("baseDn", check_text(&self.base_dn))?;
        check("bindDn", self.bind_dn.as_deref().map_or(Ok(()), check_text))?;
        let is_attribute = |name: &str| {
            check_text(name).is_ok()
                && name
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        let reason = "expected the name of an attribute, such as sAMAccountName or uid";
        check(
            "nameAttribute",
            require(self.name_attribute.as_deref().is_none_or(is_attribute), reason),
        )
    }

    fn check_oidc(&self, is_for_console: bool) -> Result<(), Error> {
        let directory_fields = [
            ("urls", self.urls.is_empty()),
            ("bindDn", self.bind_dn.is_none()),
            ("baseDn", self.base_dn.is_empty()),
            ("nameAttribute", self.name_attribute.is_none()),
        ];
        for (field, is_absent) in directory_fields {
            check(field, require(is_absent, "only the kind ldap has this field"))?;
        }
        for (field, text) in [("issuer", &self.issuer), ("clientId", &self.client_id)] {
            check(
                "the body",
                require(!text.is_empty(), &format!("missing field `{field}`")),
            )?;
        }
        for (field, text) in [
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
        )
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
