//! `/me/passwords`: generated passwords for programs that cannot ask for a code or open a provider.

use std::rc::Rc;

use filegrid_auth::Principal;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::page::Page;
use filegrid_common::credentials::{hash_key, random_text};
use filegrid_common::registry::{Account, AccountChange, AppPassword, LoginChange};
use filegrid_http::exchange::Exchange;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Subject;
use crate::Api;
use crate::request::body;

/// Random bytes of a password: 28 characters with the prefix, which old clients still accept.
const PASSWORD_BYTES: usize = 18;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct CreateRequest {
    name: String,
    #[serde(default, deserialize_with = "body::time")]
    expires_at: Option<i64>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PasswordJson<'a> {
    id: Uuid,
    name: &'a str,
    created_at: i64,
    expires_at: Option<i64>,
    /// Time of a recent login with it.
    last_used_at: Option<i64>,
    /// Only in the response that creates it.
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<&'a str>,
}

impl Api {
    pub(super) async fn list_app_passwords(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let account = self.own_account(&principal, Subject::Credentials)?;
        self.json_of(exchange, &page_of(&account)).await
    }

    pub(super) async fn create_app_password(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let request: CreateRequest = body::read(exchange).await?;
        self.changeable_account(exchange, &principal, Subject::Credentials)?;
        let (now_ms, expires_at) = (clock::now_ms(), request.expires_at.filter(|at_ms| *at_ms != 0));
        if request.name.trim().is_empty() {
            return Err(Error::BadRequest(
                "name: expected the name of the program or device".to_owned(),
            ));
        }
        if expires_at.is_some_and(|at_ms| at_ms <= now_ms) {
            return Err(Error::BadRequest(
                "expiresAt: must be in the future, in Unix milliseconds".to_owned(),
            ));
        }
        let password = format!("app_{}", random_text(PASSWORD_BYTES).map_err(Error::Internal)?);
        let stored = AppPassword {
            id: Uuid::new_v4(),
            name: request.name,
            hash: hash_key(&password),
            created_at: now_ms,
            expires_at,
            last_used_at: None,
        };
        let change = LoginChange::AddPassword(stored.clone());
        self.change_own_account(exchange, &principal, change.into())
            .await?;
        self.created(exchange, &describe(&stored, Some(&password))).await
    }

    pub(super) async fn delete_app_password(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        self.changeable_account(exchange, &principal, Subject::Credentials)?;
        let change = removal(exchange.parameter(0))?;
        self.change_own_account(exchange, &principal, change).await?;
        self.no_content(exchange).await
    }
}

/// Returns the list of an account's app passwords.
pub(crate) fn page_of(account: &Account) -> Page<PasswordJson<'_>> {
    let passwords = account.logins.app_passwords.iter();
    Page::whole(passwords.map(|known| describe(known, None)).collect())
}

/// Returns the change that removes the app password with the ID in a URL.
pub(crate) fn removal(id: &str) -> Result<AccountChange, Error> {
    let id =
        Uuid::try_parse(id).map_err(|_| Error::NotFound("the app password does not exist".to_owned()))?;
    Ok(LoginChange::RemovePassword(id).into())
}

fn describe<'a>(stored: &'a AppPassword, password: Option<&'a str>) -> PasswordJson<'a> {
    PasswordJson {
        id: stored.id,
        name: &stored.name,
        created_at: stored.created_at,
        expires_at: stored.expires_at,
        last_used_at: stored.last_used_at,
        password,
    }
}
