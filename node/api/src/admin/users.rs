//! `/admin/associations/KEY/users`: API users.

use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{ApiUser, FIRST_OPERATOR, Registry, RegistryCommand, Scopes, UserChange};
use filegrid_http::exchange::Exchange;
use filegrid_tree::AssociationId;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use super::{Admin, ChangedJson, association_key, find_association};
use crate::request::body;
use crate::request::pages::PageRequest;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct CreateRequest {
    #[serde(alias = "Scopes")]
    scopes: Scopes,
    #[serde(default, alias = "Root")]
    root: String,
    #[serde(default, alias = "Description")]
    description: String,
    /// Time in Unix milliseconds; 0 for never.
    #[serde(default, deserialize_with = "body::time")]
    expires_at: Option<i64>,
}

/// New values of an API user. Fields that are absent or null do not change.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[allow(dead_code, reason = "the read-only fields are accepted and ignored")]
struct UpdateRequest {
    #[serde(alias = "Scopes")]
    scopes: Option<Scopes>,
    #[serde(alias = "Root")]
    root: Option<String>,
    #[serde(alias = "Description")]
    description: Option<String>,
    #[serde(alias = "Enabled", deserialize_with = "body::flag")]
    enabled: Option<bool>,
    /// Time in Unix milliseconds; 0 for never, which null means here.
    #[serde(deserialize_with = "body::time")]
    expires_at: Option<i64>,
    // Read-only fields of responses, so that a client can send a response back.
    id: IgnoredAny,
    access_key: IgnoredAny,
    created_at: IgnoredAny,
    created_by: IgnoredAny,
    rslt: IgnoredAny,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct UserJson<'a> {
    /// The same as `access_key`.
    id: &'a str,
    access_key: &'a str,
    scopes: Scopes,
    root: &'a str,
    description: &'a str,
    enabled: bool,
    /// Time in Unix milliseconds; `None` if the user never expires.
    expires_at: Option<i64>,
    /// Time in Unix milliseconds; `None` if it was not stored yet.
    created_at: Option<i64>,
    created_by: &'a str,
}

/// New API user with its keys. No other response has the secret.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NewUserJson<'a> {
    #[serde(flatten)]
    user: UserJson<'a>,
    association_key: AssociationId,
    secret_key: &'a str,
}

/// Keys of an API user with a new secret.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct KeysJson<'a> {
    association_key: AssociationId,
    access_key: &'a str,
    secret_key: &'a str,
}

impl Admin {
    pub(super) async fn create_user(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let association = association_key(exchange)?;
        let request: CreateRequest = body::read(exchange).await?;
        let (root, description, expires_at) = (&request.root, &request.description, request.expires_at);
        if expires_at.is_some_and(|time_ms| (1..=clock::now_ms()).contains(&time_ms)) {
            let detail = "expiresAt must be in the future, in Unix milliseconds";
            return Err(Error::BadRequest(detail.to_owned()));
        }
        let keys = self
            .registrar
            .create_user(
                association,
                request.scopes,
                root,
                description,
                expires_at,
                exchange.author(),
            )
            .await?;
        let registry = self.registrar.current();
        let created = NewUserJson {
            user: describe(find_user(&registry, association, &keys.access_key)?),
            association_key: association,
            secret_key: &keys.secret_key,
        };
        self.object(exchange, 201, &created).await
    }

    pub(super) async fn list_users(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let key = association_key(exchange)?;
        let registry = self.registrar.current();
        let association = find_association(&registry, key)?;
        let request = PageRequest::parse(exchange.head())?;
        let after = request.after::<String>()?;
        let users = association.users();
        let users = users.filter(|user| after.as_ref().is_none_or(|after| user.access_key > *after));
        let page = request.page(users.map(|user| describe(user)), |user| {
            user.access_key.to_owned()
        });
        self.json_of(exchange, &page).await
    }

    pub(super) async fn get_user(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (association, access_key) = (association_key(exchange)?, exchange.parameter(1));
        let registry = self.registrar.current();
        let user = find_user(&registry, association, access_key)?;
        self.json_of(exchange, &describe(user)).await
    }

    pub(super) async fn update_user(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let association = association_key(exchange)?;
        let request: UpdateRequest = body::read(exchange).await?;
        let update = RegistryCommand::UpdateUser {
            association,
            access_key: exchange.parameter(1).to_owned(),
            change: UserChange {
                secret_hash: None,
                scopes: request.scopes,
                root: request.root,
                description: request.description,
                enabled: request.enabled,
                expires_at: request.expires_at,
            },
        };
        self.registrar.submit_by(exchange.author(), update).await?;
        let registry = self.registrar.current();
        let user = find_user(&registry, association, exchange.parameter(1))?;
        self.json_of(exchange, &ChangedJson::from(describe(user))).await
    }

    pub(super) async fn rotate_secret(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let (association, access_key) = (association_key(exchange)?, &exchange.parameter(1).to_owned());
        let secret = self
            .registrar
            .rotate_secret(association, access_key, exchange.author())
            .await?;
        let keys = KeysJson {
            association_key: association,
            access_key,
            secret_key: &secret,
        };
        self.json_of(exchange, &keys).await
    }

    pub(super) async fn delete_user(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let delete = RegistryCommand::DeleteUser {
            association: association_key(exchange)?,
            access_key: exchange.parameter(1).to_owned(),
        };
        self.registrar.submit_by(exchange.author(), delete).await?;
        self.no_content(exchange).await
    }
}

fn find_user<'r>(
    registry: &'r Registry,
    association: AssociationId,
    access_key: &str,
) -> Result<&'r Arc<ApiUser>, Error> {
    let user = registry.user(association, access_key);
    user.ok_or_else(|| Error::NotFound(format!("the API user {access_key} does not exist")))
}

fn describe(user: &ApiUser) -> UserJson<'_> {
    UserJson {
        id: &user.access_key,
        access_key: &user.access_key,
        scopes: user.scopes,
        root: &user.root,
        description: &user.description,
        enabled: user.enabled,
        expires_at: user.expires_at,
        created_at: user.created_at,
        created_by: user.created_by.as_deref().unwrap_or(FIRST_OPERATOR),
    }
}
