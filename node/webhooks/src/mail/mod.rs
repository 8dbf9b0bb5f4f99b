//! Webhooks that send mails.
//!
//! Such a webhook collects its events in a digest, which is stored with its position. A digest that is due becomes one
//! delivery, and is then retried and listed like any other.
//!
//! | module | contents |
//! |---|---|
//! | `settings` | the operator's mail server and domains |
//! | `digest` | text of a mail |
//! | `alert` | sentence, advice and link for an event of a job or key |
//! | `hourly_limit` | mails that an association may still send |
//! | `mailer` | composes mails, and limits their connections |
//! | `smtp` | one session with the mail server |
//! | `account_mails` | invitations and password resets, which use the same server |
//!
//! A mail leaves once its delivery is stored, or after 5 seconds if the disk is full. Its `Message-ID` is a hash of its
//! events: if it is collected again with further ones, mail programs must not hide those.

mod account_mails;
mod alert;
mod digest;
mod hourly_limit;
mod mailer;
mod oauth;
mod settings;
mod smtp;

pub use self::account_mails::AccountMail;
pub(crate) use self::alert::types_of;
pub(crate) use self::digest::Digest;
pub(crate) use self::mailer::Mailer;
pub use self::settings::MailSettings;
