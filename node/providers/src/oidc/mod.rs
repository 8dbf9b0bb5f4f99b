//! Single sign-on: the authorization code flow of OpenID Connect Core 1.0, with PKCE (RFC 7636).
//!
//! | module | contents |
//! |---|---|
//! | `flow` | the two halves of a login, and the test of a provider |
//! | `client` | requests to providers, on a thread of their own |
//! | `id_token` | verification of a token, and the person in its claims |

mod client;
mod flow;
mod id_token;

pub use self::client::ProviderClient;
pub use self::flow::{PendingLogin, ProviderConnection};
