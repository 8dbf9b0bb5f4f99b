//! LDAP directories (RFC 4511), such as Active Directory and OpenLDAP.
//!
//! | module | contents |
//! |---|---|
//! | `client` | logins, rechecks and tests, which try the servers in turn on a thread of their own |
//! | `people` | the searches that find a person and its groups |
//! | `entry` | names, subjects and states in an entry |
//! | `connection`, `reply` | requests over TLS; the bounded parser of replies |

mod client;
mod connection;
mod entry;
mod people;
mod reply;

pub use self::client::{Directory, DirectoryClient, DirectoryHealth, DirectoryTest};
pub(crate) use self::connection::ServerUrl;
pub(crate) use self::entry::{is_dn, normal_dn};
