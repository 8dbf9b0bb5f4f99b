//! Single sign-on: the authorization code flow of OpenID Connect Core 1.0, with PKCE (RFC 7636).
//!
//! It must not know cookies or files, and changes no account.
//!
//! | module | contents |
//! |---|---|
//! | `settings`, `rules` | a provider as the registry stores it; the rights that it gives |
//! | `flow` | the two halves of a login, and the test of a provider |
//! | `client` | requests to providers, on a thread of their own |
//! | `id_token` | verification of a token, and the person in its claims |

mod client;
mod flow;
mod id_token;
mod limits;
mod rules;
mod settings;

pub use self::client::ProviderClient;
pub use self::flow::{PendingLogin, ProviderConnection, ProviderTest};
pub use self::id_token::Person;
pub use self::limits::LOGIN_MAX_S;
pub use self::rules::{PersonRights, ProviderRule};
pub use self::settings::{ProviderCredentials, ProviderSettings};
