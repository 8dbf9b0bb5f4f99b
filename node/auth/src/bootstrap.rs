//! Creation of the registry at the first start.

use filegrid_common::credentials::{UserKeys, new_user};
use filegrid_common::registry::{Registry, RegistryCommand, Scopes};
use filegrid_tree::AssociationId;

use super::secret_box::SecretBox;
use super::{operator_token, signing_keys};

/// Name that the first start gives to its association.
pub const FIRST_ASSOCIATION: &str = "first";

/// Credentials that the first start creates. They are shown once.
#[derive(Debug, Clone)]
pub struct BootstrapCredentials {
    /// Keys of the first API user.
    pub keys: UserKeys,
    /// Token for the operator's API; `None` if the cluster has one already.
    pub operator_token: Option<String>,
}

/// Creates a registry with one association and one API user with all rights.
///
/// `secrets` seals its signing key.
///
/// # Errors
///
/// If the system provides no random bytes.
pub fn first_registry(secrets: &SecretBox, now_s: u64) -> Result<(Registry, BootstrapCredentials), String> {
    let mut registry = Registry::default();
    let key = AssociationId::random();
    let name = FIRST_ASSOCIATION.to_owned();
    let (user, keys) = new_user(key, Scopes::all(), "/", "made at the first start", None)?;
    let publish = signing_keys::publish(&registry, secrets, now_s)?;
    let (operator, operator_token) = operator_token::new_operator_token()?;
    for command in [
        RegistryCommand::CreateAssociation {
            key,
            name,
            node: None,
            created_at: i64::try_from(now_s * 1000).ok(),
            created_by: None,
        },
        publish,
        user,
        operator,
    ] {
        registry.apply(&command).map_err(|refusal| refusal.to_string())?;
    }
    let first = BootstrapCredentials {
        keys,
        operator_token: Some(operator_token),
    };
    Ok((registry, first))
}
