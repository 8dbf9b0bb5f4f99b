//! Share links: `/shares` manages them, and `/s/…` is their URL, for people without an account.
//!
//! | module | contents |
//! |---|---|
//! | `settings` | the declaration as a kind of resource |
//! | `open` | finds the link of a URL, and checks the password |
//! | `visitor` | requests of visitors, but uploads |
//! | `download` | downloads |
//! | `upload` | uploads |
//!
//! A share link is a resource of the registry. It has the rights that its creator has at that moment, and ends with
//! them. The URL has its ID in encrypted form, so nobody can guess one, and the registry does not reveal any.

mod download;
mod open;
mod settings;
mod upload;
mod visitor;

pub(crate) use self::visitor::with_password_challenge;
