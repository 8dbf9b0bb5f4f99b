//! `/apiaccess` and `GET /.well-known/jwks.json`: tokens, and the keys that verify them.

use std::rc::Rc;

use filegrid_auth::{AccessToken, Credentials, LoginMethod, LoginName, Principal};
use filegrid_base::error::Error;
use filegrid_common::registry::Scopes;
use filegrid_http::exchange::{Caller, Exchange};
use filegrid_tree::Protocol;
use serde::{Deserialize, Serialize};

use super::{require_tls, session};
use crate::Api;
use crate::limits::LOGIN_BODY_MAX_BYTES;
use crate::request::body;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserLogin {
    #[serde(rename = "AssociationKey")]
    association: String,
    #[serde(rename = "AccessKey")]
    access_key: String,
    #[serde(rename = "SecretKey")]
    secret_key: String,
    /// True for a session of a browser instead of a token.
    #[serde(default, deserialize_with = "body::flag")]
    session: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AccountLogin {
    username: String,
    password: String,
    /// Code of the second factor, or a recovery code.
    #[serde(default)]
    code: Option<String>,
    /// True for a session of a browser instead of a token.
    #[serde(default, deserialize_with = "body::flag")]
    session: Option<bool>,
}

/// Response with a new session, whose token is in the cookie.
#[derive(Serialize)]
struct NewSession {
    expires_in: u64,
    /// Rights of the token, which the page cannot read.
    scope: Scopes,
}

impl Api {
    pub(crate) async fn login(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let request: UserLogin = body::read_up_to(exchange, LOGIN_BODY_MAX_BYTES).await?;
        let credentials = Credentials {
            association: request.association,
            access_key: request.access_key,
            secret_key: request.secret_key,
        };
        exchange.log().caller = Caller::Named {
            association: credentials.association(),
            name: credentials.access_key.clone(),
        };
        let (association, access_key) = (credentials.association(), credentials.access_key.clone());
        let name = LoginName::User(association, &access_key);
        let protocol = self.protocol_of_login(exchange, request.session)?;
        let attempt = exchange.login_attempt(name, LoginMethod::SecretKey, protocol);
        let token = self.login.login(credentials, attempt.address).await;
        self.login.note_attempt(&attempt, token.as_ref().err()).await;
        self.reply_with_token(exchange, protocol, &token?).await
    }

    /// Returns [`Protocol::Web`] for a login that asks for a session, which only pages of this server may.
    fn protocol_of_login(&self, exchange: &Exchange, session: Option<bool>) -> Result<Protocol, Error> {
        match session {
            Some(true) => self.refuse_foreign_page(exchange).map(|()| Protocol::Web),
            Some(false) | None => Ok(Protocol::Api),
        }
    }

    async fn reply_with_token(
        &self,
        exchange: &mut Exchange,
        protocol: Protocol,
        token: &AccessToken,
    ) -> Result<(), Error> {
        if protocol == Protocol::Web {
            return self.reply_with_session(exchange, token).await;
        }
        self.json_of(exchange, token).await
    }

    pub(crate) async fn login_account(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let request: AccountLogin = body::read_up_to(exchange, LOGIN_BODY_MAX_BYTES).await?;
        exchange.log().caller = Caller::Named {
            association: None,
            name: request.username.clone(),
        };
        require_tls(exchange)?;
        let protocol = self.protocol_of_login(exchange, request.session)?;
        let attempt = exchange.login_attempt(
            LoginName::Account(&request.username),
            LoginMethod::Password,
            protocol,
        );
        let account = self
            .login
            .account_with_code(
                &self.registrar,
                &request.username,
                (request.password, request.code.as_deref()),
                attempt.address,
            )
            .await;
        self.login
            .note_password(&attempt, &account, request.code.as_deref())
            .await;
        let account = account?;
        exchange.log().caller = Caller::Named {
            association: Some(account.association),
            name: account.username.clone(),
        };
        let token = self.login.account_token(&account)?;
        self.reply_with_token(exchange, protocol, &token).await
    }

    /// Replies with a new token for the owner of a valid one. A browser gets a new cookie.
    pub(crate) async fn renew_token(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let token = self.login.renew(&principal)?;
        if !session::has_session(exchange.head()) {
            return self.json_of(exchange, &token).await;
        }
        self.reply_with_session(exchange, &token).await
    }

    async fn reply_with_session(&self, exchange: &mut Exchange, token: &AccessToken) -> Result<(), Error> {
        let session = NewSession {
            expires_in: token.expires_in,
            scope: self
                .authenticator
                .authenticate_token(token.token.as_bytes())?
                .scopes,
        };
        session::set_session(exchange, token);
        self.json_of(exchange, &session).await
    }

    /// Ends the login of a token or a session, and removes the cookie, which a page cannot do itself.
    pub(crate) async fn logout(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let authorization = exchange.head().header("authorization");
        let principal = match session::session_token(exchange.head()) {
            Some(token) => self.authenticator.authenticate_token(token),
            None => self.authenticator.authenticate(authorization),
        };
        let has_token = authorization.is_some();
        if let Ok(principal) = &principal {
            session::check_page(exchange.head(), principal)?;
        }
        match self.refuse_foreign_page(exchange) {
            Ok(()) => session::end_session(exchange),
            // A page of any origin may end the login of its own token.
            Err(_) if has_token => {}
            Err(error) => return Err(error),
        }
        // Without a valid token there is no login to end.
        if let Ok(principal) = principal {
            exchange.log().caller = Caller::User(Rc::clone(&principal));
            self.registrar
                .end_login(&principal, self.login.token_lifetime_s())
                .await?;
        }
        self.no_content(exchange).await
    }

    pub(crate) async fn jwks(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let keys = self.login.jwks()?;
        self.json(exchange, 200, keys).await
    }
}
