//! Tokens of the operator's API. They are random, so storing their SHA-256 is as safe as a slow hash.
//!
//! A login to the console has no row in the registry. Its token is encrypted, and nothing asks the provider again, so
//! it lasts only a working day of 8 hours. Any change of the provider ends it, since the rules may differ. Its name is
//! `sso:NAME`, which no named operator can have.

use std::path::Path;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{
    ConsoleRole, FIRST_OPERATOR, NamedOperator, Registry, RegistryCommand, Resource,
};
use filegrid_common::{atomic_file, credentials};
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{SecretBox, jwt};
use crate::limits::CONSOLE_LOGIN_MS;

/// Beginning of the token of a provider's login. The rest is an encrypted [`ConsoleLogin`].
const LOGIN_PREFIX: &str = "sso_";
const LOGIN_CONTEXT: &str = "console-login";

/// Authenticated caller of the operator's API.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ConsoleUser {
    /// Name in logs, and as the creator of objects.
    pub name: String,
    /// Rights.
    pub role: ConsoleRole,
}

/// Login by a provider. The registry has no row for it.
#[derive(Serialize, Deserialize)]
struct ConsoleLogin {
    user: ConsoleUser,
    provider: Uuid,
    /// Revision of the provider. Any change of it ends the login, since the rules may differ.
    revision: u64,
    until_ms: i64,
}

/// Returns the token of a person whom a provider of the console has confirmed.
///
/// # Errors
///
/// [`Error::Internal`] if the cipher fails.
pub fn console_token(secrets: &SecretBox, provider: &Resource, user: ConsoleUser) -> Result<String, Error> {
    let login = ConsoleLogin {
        user,
        provider: provider.id,
        revision: provider.revision,
        until_ms: clock::now_ms() + CONSOLE_LOGIN_MS,
    };
    let json = serde_json::to_vec(&login).map_err(|error| Error::Internal(error.to_string()))?;
    Ok(format!("{LOGIN_PREFIX}{}", secrets.seal(LOGIN_CONTEXT, &json)?))
}

fn user_of_login(registry: &Registry, secrets: &SecretBox, sealed: &[u8]) -> Option<ConsoleUser> {
    let json = secrets
        .unseal(LOGIN_CONTEXT, std::str::from_utf8(sealed).ok()?)
        .ok()?;
    let login: ConsoleLogin = serde_json::from_slice(&json).ok()?;
    let provider = registry.resource(AssociationId::NIL, login.provider)?;
    (provider.revision == login.revision && clock::now_ms() < login.until_ms).then_some(login.user)
}

/// Creates a new token, and the command that replaces the previous one.
///
/// # Errors
///
/// If the system provides no random bytes.
pub fn new_operator_token() -> Result<(RegistryCommand, String), String> {
    let (token, sha256) = random_token()?;
    Ok((RegistryCommand::SetOperator { sha256 }, token))
}

/// Creates the token of a new operator, and the command that adds the operator.
///
/// # Errors
///
/// If the system provides no random bytes.
pub fn new_named_operator(
    name: &str,
    role: ConsoleRole,
    creator: &str,
) -> Result<(RegistryCommand, String), String> {
    let (token, token_sha256) = random_token()?;
    let operator = NamedOperator {
        name: name.to_owned(),
        token_sha256,
        created_at: clock::now_ms(),
        created_by: creator.to_owned(),
        role,
    };
    Ok((RegistryCommand::CreateOperator { operator }, token))
}

/// Returns a new token with its hash.
fn random_token() -> Result<(String, String), String> {
    let token = format!("op_{}", credentials::random_text(30)?);
    let hash = sha256(token.as_bytes());
    Ok((token, hash))
}

/// Writes a new token to `DATA/operator.token`, where `filegridctl` on the same machine finds it.
///
/// # Errors
///
/// Names the file and the cause.
pub fn save_operator_token(data: &Path, token: &str) -> Result<(), String> {
    let path = data.join("operator.token");
    atomic_file::replace(&path, format!("{token}\n").as_bytes())
        .map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// Returns the operator whose token an `Authorization` field contains.
pub(super) fn authenticate(
    registry: &Registry,
    secrets: &SecretBox,
    authorization: Option<&[u8]>,
) -> Result<ConsoleUser, Error> {
    let token = jwt::bearer(authorization)?;
    if let Some(sealed) = token.strip_prefix(LOGIN_PREFIX.as_bytes()) {
        return user_of_login(registry, secrets, sealed)
            .ok_or(Error::InvalidToken("the login has ended: log in again"));
    }
    let given = sha256(token);
    let first = registry
        .operator_token_hash()
        .map(|hash| (FIRST_OPERATOR, hash, ConsoleRole::Operator));
    let named = registry.named_operators();
    let named = named.map(|operator| {
        (
            operator.name.as_str(),
            operator.token_sha256.as_str(),
            operator.role,
        )
    });
    let mut operators = first.into_iter().chain(named);
    let found =
        operators.find(|(_, hash, _)| verify_slices_are_equal(given.as_bytes(), hash.as_bytes()).is_ok());
    let (name, _, role) = found.ok_or(Error::InvalidToken("this needs the operator's token"))?;
    let name = name.to_owned();
    Ok(ConsoleUser { name, role })
}

fn sha256(text: &[u8]) -> String {
    let sum = digest(&SHA256, text);
    sum.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
