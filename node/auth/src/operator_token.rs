//! Tokens of the operator's API. They are random, so storing their SHA-256 is as safe as a slow hash.

use std::path::Path;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{FIRST_OPERATOR, NamedOperator, Registry, RegistryCommand};
use filegrid_common::{atomic_file, credentials};

use super::jwt;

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
pub fn new_named_operator(name: &str, creator: &str) -> Result<(RegistryCommand, String), String> {
    let (token, token_sha256) = random_token()?;
    let operator = NamedOperator {
        name: name.to_owned(),
        token_sha256,
        created_at: clock::now_ms(),
        created_by: creator.to_owned(),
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

/// Returns the name of the operator whose token an `Authorization` field contains.
pub(super) fn authenticate(registry: &Registry, authorization: Option<&[u8]>) -> Result<String, Error> {
    let given = sha256(jwt::bearer(authorization)?);
    let first = registry.operator_token_hash().map(|hash| (FIRST_OPERATOR, hash));
    let named = registry.named_operators();
    let named = named.map(|operator| (operator.name.as_str(), operator.token_sha256.as_str()));
    let mut operators = first.into_iter().chain(named);
    let found =
        operators.find(|(_, hash)| verify_slices_are_equal(given.as_bytes(), hash.as_bytes()).is_ok());
    let (name, _) = found.ok_or(Error::InvalidToken("this needs the operator's token"))?;
    Ok(name.to_owned())
}

fn sha256(text: &[u8]) -> String {
    let sum = digest(&SHA256, text);
    sum.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
