//! Share links: `/shares` manages them, and `/s/…` is their URL, for people without an account.
//!
//! | module | contents |
//! |---|---|
//! | `settings` | settings, and the declaration as a kind of resource |
//! | `open_share` | checks if a visitor may use a link |
//! | `visitor` | requests of visitors, but uploads |
//! | `download`, `visits` | downloads, and their number |
//! | `upload` | uploads |
//!
//! A share link is a resource of the registry. It has the rights that its creator has at that moment, and ends with
//! them. The URL has its ID in encrypted form, so nobody can guess one, and the registry does not reveal any.

mod download;
mod open_share;
mod settings;
mod upload;
mod visitor;
mod visits;

pub use self::visits::{ShareVisits, forget_visits};

pub(crate) use self::settings::ShareSettings;
pub(crate) use self::visitor::with_password_challenge;
