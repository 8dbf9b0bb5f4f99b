//! Providers, which confirm people: by OpenID Connect, or as an LDAP directory.
//!
//! It must not know cookies or files, and changes no account.
//!
//! | module | contents |
//! |---|---|
//! | `settings`, `rules` | a provider as the registry stores it; the rights that it gives |
//! | `oidc` | single sign-on |
//! | `ldap` | passwords, groups and the state of people in a directory |

mod ldap;
mod limits;
mod oidc;
mod rules;
mod settings;

use serde::Serialize;

pub use self::ldap::{Directory, DirectoryClient, DirectoryHealth, DirectoryTest};
pub use self::limits::LOGIN_MAX_S;
pub use self::oidc::{PendingLogin, ProviderClient, ProviderConnection};
pub use self::rules::{PersonRights, ProviderRule};
pub use self::settings::{ProviderCredentials, ProviderSettings};

/// Person whom a provider has confirmed.
#[derive(Debug, PartialEq, Eq)]
pub struct Person {
    /// `sub` of the token, or UUID of the directory's entry.
    pub subject: String,
    /// Name for a new account. That of a token ends before an `@`.
    pub name: String,
    /// Name with what follows the `@`.
    pub full_name: String,
    /// Groups.
    pub groups: Vec<String>,
    /// Time at which the person has last authenticated at the provider, in Unix seconds, if that is known.
    pub authenticated_s: Option<u64>,
}

/// Result of the test of a provider.
#[derive(Serialize)]
pub struct ProviderTest {
    ok: bool,
    stages: Vec<TestStage>,
}

#[derive(Serialize)]
struct TestStage {
    name: &'static str,
    ok: bool,
    detail: String,
}

impl ProviderTest {
    fn new() -> Self {
        Self {
            ok: true,
            stages: Vec::new(),
        }
    }

    /// Adds the result of a stage, and returns true if it has succeeded.
    pub fn note(&mut self, name: &'static str, result: Result<String, String>) -> bool {
        let ok = result.is_ok();
        let (Ok(detail) | Err(detail)) = result;
        self.ok &= ok;
        self.stages.push(TestStage { name, ok, detail });
        ok
    }
}
