//! Authenticates callers and limits them: tokens, logins, and this node's copy of the registry.
//!
//! It must not know files or connections.
//!
//! A request has the rights that both its token and the registry grant. Each shard caches verified tokens
//! until they expire or the registry changes.
//!
//! | module | contents |
//! |---|---|
//! | `login`, `account`, `jwt`, `logout` | logins of API users and of accounts; tokens; ended logins |
//! | `principal` | rights of a caller |
//! | `login_history`, `recent_logins` | logins in the history; the time of the last one in the registry |
//! | `second_factor`, `provider_accounts`, `directory_login` | TOTP; accounts of providers; logins by LDAP |
//! | `hash_pool`, `password_cache`, `imported_passwords` | checks of passwords |
//! | `login_throttle`, `failed_logins` | delays after failed logins |
//! | `registry_cache`, `registry_file` | this node's copy of the registry, in memory and on disk |
//! | `seen_epochs` | whether a restored server has superseded this node |
//! | `registry_writer`, `registry_inbox`, `bootstrap` | changes of the registry; its first content |
//! | `secret_box`, `key_ring`, `key_agreement` | encrypted secrets; the secrets keys; the check that nodes share them |
//! | `signing_keys` | keys of tokens |
//! | `operator_token`, `signed_link` | credentials of operators; URLs that need no token |
//! | `creator`, `account_managers`, `own_uploads` | rights of objects, of account managers, and on own uploads |
//! | `user_limits`, `client_limits` | limits of a user in the registry; their enforcement |
//! | `session_log` | access log of FTP, SFTP and SCP sessions |

mod account;
mod account_managers;
mod bootstrap;
pub mod client_limits;
mod creator;
mod directory_login;
mod failed_logins;
mod hash_pool;
mod imported_passwords;
mod jwt;
mod key_agreement;
mod key_replacement;
mod key_ring;
pub mod limits;
mod login;
mod login_history;
mod login_throttle;
mod logout;
mod operator_token;
mod own_uploads;
mod password_cache;
mod principal;
mod provider_accounts;
mod recent_logins;
mod registry_cache;
mod registry_file;
mod registry_inbox;
mod registry_rollback;
mod registry_writer;
mod second_factor;
mod secret_box;
mod seen_epochs;
pub mod session_log;
mod signed_link;
mod signing_keys;
mod used_paths;
mod user_limits;

#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::Arc;

pub use filegrid_common::credentials::UserKeys;
pub use filegrid_common::registry::{Scope, Scopes};

pub use self::account::{AccountPrincipal, check_protocol};
pub use self::account_managers::warn_of_missing_file_scopes;
pub use self::bootstrap::{BootstrapCredentials, FIRST_ASSOCIATION, first_registry};
pub use self::creator::{
    CreatedObject, account_of_creator, creator_since_ms, is_inside, missing_right, stopped_reason,
};
pub use self::directory_login::{DirectoryLogin, LoginClient};
pub use self::jwt::Authenticator;
pub use self::key_agreement::{check_secrets_key, publish_check_value};
pub use self::key_replacement::{
    SecretsKeyUse, announce_secrets_keys, choose_secrets_key, has_secrets_key, reseal_batch,
    secrets_key_uses, share_of_token, share_token, watch_secrets_keys,
};
pub use self::login::{AccessToken, Credentials, Login};
pub use self::login_history::{LoginAttempt, LoginMethod, LoginName};
pub use self::login_throttle::LoginThrottle;
pub use self::operator_token::{
    ConsoleUser, console_token, new_named_operator, new_operator_token, save_operator_token,
};
pub use self::own_uploads::OwnUploads;
pub use self::principal::{Principal, missing_scope, rights_of_creator};
pub use self::provider_accounts::keys_valid_until;
pub use self::recent_logins::RecentLogins;
pub use self::registry_cache::RegistryCache;
pub use self::registry_file::has_registry;
pub use self::registry_file::read_data;
pub use self::registry_inbox::{InboxEntry, RequestState, request_change, waiting as waiting_changes};
pub use self::registry_writer::{RegistryBackend, RegistryWriter};
pub use self::second_factor::Enrolment;
pub use self::secret_box::{SecretBox, configuration_context, resource_context, secret_mark};
pub use self::signed_link::{LINK_PATH, LinkId, LinkMethod, SHARE_PATH, SignedLink, missing_link};
pub use self::signing_keys::check_signing;
pub use self::user_limits::{BinSettings, UserLimits};

/// Opens the registry of a `DATA`, or creates it at the first start.
///
/// A new registry has one association and one API user with all rights. The user's keys and the operator's
/// token are returned. `secrets` seals its signing key.
///
/// # Errors
///
/// Describes why the registry cannot be read or created.
pub fn open_registry(
    data: &Path,
    secrets: &SecretBox,
    now_s: u64,
) -> Result<(Arc<RegistryCache>, Option<BootstrapCredentials>), String> {
    let mut first = None;
    let registry = RegistryCache::open(data, || {
        let (registry, made) = bootstrap::first_registry(secrets, now_s)?;
        first = Some(made);
        Ok(registry)
    })?;
    Ok((registry, first))
}
