//! JSON of API users, at `/users` and `/admin`.

use std::sync::Arc;

use std::borrow::Cow;

use filegrid_auth::{RegistryWriter, UserKeys};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{
    ApiUser, Author, FIRST_OPERATOR, Guards, Registry, RegistryCommand, Scopes, UserChange,
};
use filegrid_tree::AssociationId;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::request::body;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct CreateRequest {
    #[serde(alias = "Scopes")]
    pub(crate) scopes: Scopes,
    #[serde(default, alias = "Root")]
    pub(crate) root: String,
    #[serde(default, alias = "Description")]
    description: String,
    /// Time in Unix milliseconds; 0 for never.
    #[serde(default, deserialize_with = "body::time")]
    pub(super) expires_at: Option<i64>,
}

/// New values of an API user. Fields that are absent or null do not change.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
#[allow(dead_code, reason = "the read-only fields are accepted and ignored")]
pub(crate) struct UpdateRequest {
    #[serde(alias = "Scopes")]
    pub(crate) scopes: Option<Scopes>,
    #[serde(alias = "Root")]
    pub(crate) root: Option<String>,
    #[serde(alias = "Description")]
    description: Option<String>,
    #[serde(alias = "Enabled", deserialize_with = "body::flag")]
    enabled: Option<bool>,
    /// Time in Unix milliseconds; 0 for never, which null means here.
    #[serde(deserialize_with = "body::time")]
    pub(super) expires_at: Option<i64>,
    // Read-only fields of responses, so that a client can send a response back.
    id: IgnoredAny,
    access_key: IgnoredAny,
    created_at: IgnoredAny,
    created_by: IgnoredAny,
    guards: IgnoredAny,
    rslt: IgnoredAny,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UserJson<'a> {
    /// The same as `access_key`.
    pub(crate) id: &'a str,
    access_key: &'a str,
    scopes: Scopes,
    pub(crate) root: Cow<'a, str>,
    description: &'a str,
    enabled: bool,
    /// Time in Unix milliseconds; `None` if the user never expires.
    expires_at: Option<i64>,
    /// Time in Unix milliseconds; `None` if it was not stored yet.
    created_at: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) created_by: Option<&'a str>,
    /// Fields in which it passes a guard on to the managers that it sets up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    guards: Vec<&'static str>,
}

/// New API user with its keys. No other response has the secret.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NewUserJson<'a> {
    #[serde(flatten)]
    pub(crate) user: UserJson<'a>,
    pub(crate) association_key: AssociationId,
    pub(crate) secret_key: &'a str,
}

/// Keys of an API user with a new secret.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeysJson<'a> {
    pub(crate) association_key: AssociationId,
    pub(crate) access_key: &'a str,
    pub(crate) secret_key: &'a str,
}

impl CreateRequest {
    /// Creates the API user.
    pub(crate) async fn create(
        &self,
        registrar: &RegistryWriter,
        association: AssociationId,
        guards: Option<Box<Guards>>,
        author: Author,
    ) -> Result<UserKeys, Error> {
        if self
            .expires_at
            .is_some_and(|time_ms| (1..=clock::now_ms()).contains(&time_ms))
        {
            let detail = "expiresAt must be in the future, in Unix milliseconds";
            return Err(Error::BadRequest(detail.to_owned()));
        }
        let (root, description) = (&self.root, &self.description);
        registrar
            .create_user(
                association,
                self.scopes,
                root,
                description,
                (self.expires_at, guards),
                author,
            )
            .await
    }
}

impl UpdateRequest {
    pub(crate) fn into_command(
        self,
        association: AssociationId,
        access_key: &str,
        guards: Option<Box<Guards>>,
    ) -> RegistryCommand {
        RegistryCommand::UpdateUser {
            association,
            access_key: access_key.to_owned(),
            change: UserChange {
                secret_hash: None,
                guards,
                scopes: self.scopes,
                root: self.root,
                description: self.description,
                enabled: self.enabled,
                expires_at: self.expires_at,
            },
        }
    }
}

pub(crate) fn find_user<'r>(
    registry: &'r Registry,
    association: AssociationId,
    access_key: &str,
) -> Result<&'r Arc<ApiUser>, Error> {
    let user = registry.user(association, access_key);
    user.ok_or_else(|| Error::NotFound(format!("the API user {access_key} does not exist")))
}

pub(crate) fn describe(user: &ApiUser) -> UserJson<'_> {
    UserJson {
        id: &user.access_key,
        access_key: &user.access_key,
        scopes: user.scopes,
        root: user.root.as_str().into(),
        description: &user.description,
        enabled: user.enabled,
        expires_at: user.expires_at,
        created_at: user.created_at,
        created_by: Some(user.created_by.as_deref().unwrap_or(FIRST_OPERATOR)),
        guards: user
            .guards
            .iter()
            .flat_map(|guards| Guards::default().looser_than(guards))
            .collect(),
    }
}
