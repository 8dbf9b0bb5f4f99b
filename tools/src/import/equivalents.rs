//! Restrictions of another server that have an equivalent here.

use filegrid_common::calendar;

use crate::account::RestrictionOptions;

const PROTOCOLS: [&str; 5] = ["ftp", "ftps", "sftp", "webdav", "http"];

/// Restriction that the imported account keeps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Equivalent {
    /// It expires at this time in Unix milliseconds.
    Expiry(i64),
    /// It may not use these protocols.
    DeniedProtocols(Vec<&'static str>),
    /// It can use only files whose names match an allowed pattern, if there is one, and no denied pattern.
    Names {
        /// Patterns without commas.
        allowed: Vec<String>,
        /// Patterns without commas.
        denied: Vec<String>,
    },
    /// Its SSH logins need a key and a password.
    KeyAndPassword,
}

/// Returns the fields of an account with all these restrictions; `None` if they leave it no protocol.
pub(super) fn combine<'e>(all: impl Iterator<Item = &'e Equivalent>) -> Option<RestrictionOptions> {
    let (mut options, mut protocols) = (RestrictionOptions::default(), PROTOCOLS.to_vec());
    let list = |patterns: &[String]| (!patterns.is_empty()).then(|| patterns.join(","));
    for equivalent in all {
        match equivalent {
            Equivalent::Expiry(time_ms) => options.expires_at = Some(calendar::rfc3339(*time_ms)),
            Equivalent::DeniedProtocols(denied) => protocols.retain(|name| !denied.contains(name)),
            Equivalent::Names { allowed, denied } => {
                (options.allowed_names, options.denied_names) = (list(allowed), list(denied));
                options.strict_names = Some(true);
            }
            Equivalent::KeyAndPassword => options.require_key_and_password = Some(true),
        }
    }
    options.protocols = (protocols != PROTOCOLS).then(|| protocols.join(","));
    (!protocols.is_empty()).then_some(options)
}
