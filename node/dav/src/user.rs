//! Authentication of a request, by token or by password.

use std::rc::Rc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_auth::{Login, LoginMethod, LoginName, Principal};
use filegrid_base::error::Error;
use filegrid_http::exchange::{Caller, Exchange};
use filegrid_tree::Protocol;

/// User of a request.
#[derive(Debug)]
pub(super) struct DavUser {
    /// API user or account, with its rights.
    pub(super) principal: Rc<Principal>,
    /// True if the user has sent a password instead of a token, as mounted directories do.
    pub(super) has_password: bool,
}

impl DavUser {
    /// Authenticates a request. `principal` is the result for its token.
    ///
    /// Mounted directories send the password with each request. [`Login::account`] verifies it slowly only once, and
    /// knows it for some minutes, unless the account changes.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] for a password that others could read, otherwise those of [`Login::account`] or of the
    /// token.
    pub(super) async fn authenticate(
        exchange: &mut Exchange,
        login: &Login,
        principal: Result<Rc<Principal>, Error>,
    ) -> Result<Self, Error> {
        let credentials = basic_credentials(exchange.head().header("authorization"));
        let has_password = credentials.is_some();
        let principal = match credentials {
            Some((name, password)) => Rc::new(log_in(exchange, login, name, password).await?),
            None => principal?,
        };
        exchange.log().caller = Caller::User(Rc::clone(&principal));
        Ok(Self {
            principal,
            has_password,
        })
    }
}

async fn log_in(
    exchange: &mut Exchange,
    login: &Login,
    name: String,
    password: String,
) -> Result<Principal, Error> {
    exchange.log().caller = Caller::Named {
        association: None,
        name: name.clone(),
    };
    // The node that relays a request has checked this.
    if !exchange.accepts_passwords() && !exchange.is_relayed() {
        let detail = "passwords are accepted over TLS only: use https://";
        return Err(Error::Forbidden(detail.to_owned()));
    }
    let account = login
        .account(&name, password, exchange.client().ip(), Protocol::WebDav)
        .await;
    // The node that relays a request has reported its login.
    if !exchange.is_relayed() {
        let attempt = exchange.login_attempt(LoginName::Account(&name), LoginMethod::Basic, Protocol::WebDav);
        login.note_password(&attempt, &account, None).await;
    }
    login.account_rights(&account?)
}

/// Returns the name and password of Basic authentication (RFC 7617).
pub fn basic_credentials(authorization: Option<&[u8]>) -> Option<(String, String)> {
    let (scheme, encoded) = authorization?.split_at_checked(6)?;
    let decoded = STANDARD.decode(encoded.trim_ascii()).ok()?;
    // Older clients use ISO 8859-1, whatever the server asks for.
    let latin = |bytes: Vec<u8>| bytes.into_iter().map(char::from).collect::<String>();
    let text = String::from_utf8(decoded).unwrap_or_else(|error| latin(error.into_bytes()));
    let (name, password) = text.split_once(':')?;
    let is_basic = scheme.eq_ignore_ascii_case(b"basic ");
    is_basic.then(|| (name.to_owned(), password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_passwords_are_read() {
        let read = |value: &str| basic_credentials(Some(value.as_bytes()));
        let encoded = STANDARD.encode("anna:a:b é");
        for scheme in ["Basic ", "basic  "] {
            let expected = Some(("anna".to_owned(), "a:b é".to_owned()));
            assert_eq!(read(&format!("{scheme}{encoded}")), expected);
        }
        assert_eq!(read("Basic YTr8"), Some(("a".to_owned(), "ü".to_owned())));
        for other in ["", "Basic", "Basic !", "Basic YW5uYQ==", "Bearer YTpi"] {
            assert_eq!(read(other), None, "{other}");
        }
        assert_eq!(basic_credentials(None), None);
    }
}
