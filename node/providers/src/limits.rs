//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

/// Time that a person has for the pages of the provider, with a second factor.
pub const LOGIN_MAX_S: u64 = 900;
/// Time for all requests of one half of a login. A person waits for them.
pub(crate) const PROVIDER_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest response of a provider: room for a token with a thousand groups.
pub(crate) const RESPONSE_MAX_BYTES: usize = 256 << 10;
/// Logins that ask one provider at the same time. Anybody can begin one, so others wait.
pub(crate) const REQUESTS_MAX_COUNT: usize = 8;
/// Time for which the addresses of a provider are kept, so that strangers cannot flood it.
pub(crate) const DISCOVERY_KEPT_MS: i64 = 60_000;
/// Difference between the clocks of provider and node that a token survives.
pub(crate) const CLOCK_SKEW_S: u64 = 60;
/// Rules of a provider.
pub(crate) const RULES_MAX_COUNT: usize = 100;
/// Longest name, address or claim in the settings, and longest text of a provider in an error.
pub(crate) const TEXT_MAX_BYTES: usize = 255;
/// Longest `recheckDays`.
pub(crate) const RECHECK_MAX_DAYS: u16 = 365;
/// Servers of a directory. A login may wait for each in turn.
pub(crate) const URLS_MAX_COUNT: usize = 5;
/// Time that one server of a directory has for a login, or for the look-up of one person.
pub(crate) const SERVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Logins that ask one directory at the same time. With 30 ms to it, they serve 100 logins a second.
pub(crate) const DIRECTORY_LOGINS_MAX_COUNT: usize = 32;
/// Longest message of a directory. The node asks for a few short attributes.
pub(crate) const REPLY_MAX_BYTES: usize = 256 << 10;
/// Levels of nested elements in such a message. An entry has six.
pub(crate) const REPLY_MAX_DEPTH: usize = 16;
/// Groups of a person, with nested ones. Active Directory allows 1,015, and returns 1,000 for a search.
pub(crate) const GROUPS_MAX_COUNT: usize = 1000;
/// Longest distinguished name of a person or group.
pub(crate) const DN_MAX_BYTES: usize = 1024;
/// Groups whose own groups one search finds, which keeps the request below the 256 KiB of OpenLDAP.
pub(crate) const FILTER_VALUES_MAX_COUNT: usize = 100;
