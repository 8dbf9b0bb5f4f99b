//! Mail server of the operator, and the domains to which it may send.

use std::net::IpAddr;

use hyper::Uri;
use lettre::message::Mailbox;
use percent_encoding::percent_decode_str;

/// Protection of the connection to the mail server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encryption {
    None,
    StartTls,
    /// TLS from the first byte on.
    Implicit,
}

/// User and password. Debug output omits them.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Login(pub(super) String, pub(super) String);

impl Login {
    /// Returns a reply without the password.
    pub(super) fn hide_in(&self, reply: &str) -> String {
        match self.1.as_str() {
            "" => reply.to_owned(),
            password => reply.replace(password, "…"),
        }
    }
}

impl std::fmt::Debug for Login {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Login")
    }
}

/// The settings `smtp_url`, `smtp_from` and `mail_domains`.
#[derive(Debug, Clone)]
pub struct MailSettings {
    /// Name or address, without brackets.
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) encryption: Encryption,
    pub(super) credentials: Option<Login>,
    pub(super) oauth: Option<super::oauth::TokenRequest>,
    pub(super) from: Mailbox,
    domains: Vec<String>,
}

impl MailSettings {
    /// Checks the settings. Returns `None` if there is no mail server.
    ///
    /// # Errors
    ///
    /// A message that names the setting. It does not repeat the URL, which may contain a password.
    pub fn parse(url: &str, from: &str, domains: &[String]) -> Result<Option<Self>, String> {
        if url.is_empty() {
            return Ok(None);
        }
        let invalid = || {
            "smtp_url: not the URL of a mail server; expected smtp://HOST:PORT or smtps://HOST:PORT, with \
             USER:PASSWORD@ before the host if it needs a login, and special characters in these percent-encoded"
        };
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        let authority = uri
            .authority()
            .filter(|_| matches!(uri.path(), "" | "/"))
            .ok_or_else(invalid)?;
        let (login, address) = authority
            .as_str()
            .rsplit_once('@')
            .unwrap_or(("", authority.as_str()));
        let credentials = match login {
            "" => None,
            login => Some(credentials_of(login).ok_or_else(invalid)?),
        };
        let host = authority.host().trim_matches(['[', ']']);
        let is_local =
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        let (encryption, usual_port) = match (uri.scheme_str(), uri.query()) {
            (Some("smtps"), None) => (Encryption::Implicit, 465),
            (Some("smtp"), None) if is_local => (Encryption::None, 25),
            (Some("smtp"), Some("tls=none")) => (Encryption::None, 25),
            (Some("smtp"), None | Some("tls=required")) => (Encryption::StartTls, 587),
            _ => return Err(invalid().to_owned()),
        };
        let port = authority
            .port_u16()
            .or((address == authority.host()).then_some(usual_port));
        if encryption == Encryption::None && credentials.is_some() && !is_local {
            return Err("smtp_url: a password needs TLS outside of this machine; remove tls=none".to_owned());
        }
        Ok(Some(Self {
            host: host.to_owned(),
            port: port.filter(|_| !host.is_empty()).ok_or_else(invalid)?,
            encryption,
            credentials,
            oauth: None,
            from: from.parse().map_err(|_| {
                format!("smtp_from: {from:?} is not an address; expected one such as \"Files <files@example.com>\"")
            })?,
            domains: checked_domains(domains)?,
        }))
    }

    /// Logs in by a token from `url`, unless that is empty. The password is then the client secret.
    ///
    /// # Errors
    ///
    /// A message that names the setting.
    pub fn with_oauth(mut self, url: &str) -> Result<Self, String> {
        if !url.is_empty() {
            let login = self
                .credentials
                .take()
                .ok_or("smtp_oauth_url: put MAILBOX:CLIENT_SECRET@ into smtp_url")?;
            self.oauth = Some(super::oauth::TokenRequest::parse(url, login)?);
        }
        Ok(self)
    }

    /// Returns true if the operator allows mails to an address.
    pub(super) fn allows(&self, address: &str) -> bool {
        let (_, domain) = address.rsplit_once('@').unwrap_or_default();
        let mut allowed = self.domains.iter();
        allowed.any(|allowed| allowed == "*" || allowed.eq_ignore_ascii_case(domain))
    }
}

/// Decodes `USER:PASSWORD`.
fn credentials_of(login: &str) -> Option<Login> {
    let decode = |text| Some(percent_decode_str(text).decode_utf8().ok()?.into_owned());
    let (user, password) = login.split_once(':')?;
    Some(Login(decode(user)?, decode(password)?))
}

fn checked_domains(domains: &[String]) -> Result<Vec<String>, String> {
    let is_label = |label: &str| {
        !label.is_empty()
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_wrong = |domain: &&String| *domain != "*" && !domain.split('.').all(is_label);
    let cause = match domains.iter().find(is_wrong) {
        Some(wrong) => format!("{wrong:?} is not a domain"),
        None if domains.is_empty() => "empty, so smtp_url could send to nobody".to_owned(),
        None => return Ok(domains.to_vec()),
    };
    Err(format!(
        "mail_domains: {cause}; expected names such as \"example.com\", or \"*\" for all"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<MailSettings, String> {
        MailSettings::parse(url, "Files <files@example.com>", &["Example.com".to_owned()]).map(Option::unwrap)
    }

    #[test]
    fn only_loopback_is_unencrypted_by_default() {
        for (url, host, port, encryption) in [
            (
                "smtp://mail.example.com",
                "mail.example.com",
                587,
                Encryption::StartTls,
            ),
            (
                "smtp://mail.example.com?tls=none",
                "mail.example.com",
                25,
                Encryption::None,
            ),
            (
                "smtps://a:b@mail.example.com/",
                "mail.example.com",
                465,
                Encryption::Implicit,
            ),
            ("smtp://a:b@localhost", "localhost", 25, Encryption::None),
            (
                "smtp://[::1]:2525?tls=required",
                "::1",
                2525,
                Encryption::StartTls,
            ),
        ] {
            let settings = parse(url).unwrap();
            assert_eq!(
                (settings.host.as_str(), settings.port, settings.encryption),
                (host, port, encryption)
            );
        }
        let credentials = parse("smtp://a%40b.c:p%3A%2F:x@host").unwrap().credentials;
        assert_eq!(credentials, Some(Login("a@b.c".to_owned(), "p:/:x".to_owned())));
    }

    #[test]
    fn errors_name_the_setting_and_no_password() {
        for url in [
            "mail.example.com:25",
            "https://a:hunter2@host",
            "smtp://a:hunter2@host?tls=none",
            "smtp://a:hunter2@host?tls=maybe",
            "smtp://a:hunter2@host:99999",
            "smtp://a:hunter2/x@host",
            "smtp://hunter2@host",
        ] {
            let error = parse(url).unwrap_err();
            assert!(
                error.starts_with("smtp_url: ") && !error.contains("hunter2"),
                "{url}: {error}"
            );
        }
        assert!(!format!("{:?}", parse("smtp://a:hunter2@host")).contains("hunter2"));
        for (from, domains, name) in [
            ("", &["*"][..], "smtp_from"),
            ("a@b.c", &[], "mail_domains"),
            ("a@b.c", &["@example.com"], "mail_domains"),
            ("a@b.c", &["*.example.com"], "mail_domains"),
        ] {
            let domains: Vec<_> = domains.iter().map(|domain| (*domain).to_owned()).collect();
            assert!(
                MailSettings::parse("smtp://host", from, &domains)
                    .unwrap_err()
                    .starts_with(name)
            );
        }
    }

    #[test]
    fn a_domain_allows_no_other_that_contains_it() {
        let settings = parse("smtp://host").unwrap();
        assert!(settings.allows("ops@example.COM"));
        for address in [
            "ops@a.example.com",
            "ops@badexample.com",
            "example.com@b.c",
            "example.com",
        ] {
            assert!(!settings.allows(address), "{address}");
        }
    }
}
