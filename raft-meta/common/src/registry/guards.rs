//! Guards of an account or API user.

use serde::{Deserialize, Serialize};

use super::limits::is_default;
use super::{Account, AccountValues, Limits, Restrictions, parse_network};

/// Limits, restrictions and second factor, which nobody may loosen for themselves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Guards {
    /// See [`Account::limits`].
    #[serde(skip_serializing_if = "is_default")]
    pub limits: Limits,
    /// See [`Account::restrictions`].
    #[serde(skip_serializing_if = "is_default")]
    pub restrictions: Restrictions,
    /// See [`AccountLogins::require_totp`](super::AccountLogins::require_totp).
    #[serde(skip_serializing_if = "is_default")]
    pub require_totp: bool,
}

impl From<&Account> for Guards {
    fn from(account: &Account) -> Self {
        Self {
            limits: account.limits.clone(),
            restrictions: account.restrictions.clone(),
            require_totp: account.logins.require_totp,
        }
    }
}

impl From<&AccountValues> for Guards {
    fn from(values: &AccountValues) -> Self {
        Self {
            limits: values.limits.clone(),
            restrictions: values.restrictions.clone(),
            require_totp: values.require_totp,
        }
    }
}

impl Guards {
    /// Takes the values of `source` for the guards that `needed` has and these lack.
    pub fn fill(&mut self, needed: &Self, source: &Self) {
        macro_rules! fill {
            ($part:ident: $($field:ident),+) => {$(
                fill(&mut self.$part.$field, &needed.$part.$field, &source.$part.$field);
            )+};
        }
        fn fill<T: Clone + Default + PartialEq>(value: &mut T, needed: &T, source: &T) {
            if *value == T::default() && *needed != T::default() {
                value.clone_from(source);
            }
        }
        fill!(limits: max_bytes, max_files, max_sessions, allowed_networks);
        fill!(limits: upload_bytes_per_second, download_bytes_per_second);
        fill!(restrictions: expires_at, protocols, allowed_names, denied_names, require_key_and_password);
        fill!(restrictions: forbids_sharing, forbids_purging);
        fill(&mut self.require_totp, &needed.require_totp, &source.require_totp);
    }

    /// Returns the fields that allow something which those of `other` do not.
    pub fn looser_than(&self, other: &Self) -> impl Iterator<Item = &'static str> + use<> {
        let Limits {
            max_bytes,
            max_files,
            max_sessions,
            allowed_networks,
            upload_bytes_per_second: upload_rate,
            download_bytes_per_second: download_rate,
        } = &self.limits;
        let Restrictions {
            expires_at,
            protocols,
            allowed_names,
            denied_names,
            // No account with management scopes has it.
            strict_names: _,
            require_key_and_password,
            forbids_sharing,
            forbids_purging,
        } = &self.restrictions;
        let (limits, rules) = (&other.limits, &other.restrictions);
        let is_inside = |inner: &&String, outer: &&String| {
            let both = parse_network(inner).ok().zip(parse_network(outer).ok());
            both.is_some_and(|(inner, outer)| outer.contains(&inner))
        };
        [
            ("MaxBytes", exceeds(*max_bytes, limits.max_bytes)),
            ("MaxFiles", exceeds(*max_files, limits.max_files)),
            ("MaxSessions", exceeds(*max_sessions, limits.max_sessions)),
            (
                "UploadBytesPerSecond",
                exceeds(*upload_rate, limits.upload_bytes_per_second),
            ),
            (
                "DownloadBytesPerSecond",
                exceeds(*download_rate, limits.download_bytes_per_second),
            ),
            (
                "AllowedNetworks",
                allows_more(allowed_networks, &limits.allowed_networks, is_inside),
            ),
            ("ExpiresAt", exceeds(*expires_at, rules.expires_at)),
            (
                "Protocols",
                allows_more(protocols, &rules.protocols, PartialEq::eq),
            ),
            (
                "AllowedNames",
                allows_more(allowed_names, &rules.allowed_names, PartialEq::eq),
            ),
            (
                "DeniedNames",
                !rules
                    .denied_names
                    .iter()
                    .all(|pattern| denied_names.contains(pattern)),
            ),
            (
                "RequireKeyAndPassword",
                rules.require_key_and_password && !require_key_and_password,
            ),
            ("AllowSharing", rules.forbids_sharing && !forbids_sharing),
            ("AllowPurging", rules.forbids_purging && !forbids_purging),
            ("RequireTotp", other.require_totp && !self.require_totp),
        ]
        .into_iter()
        .filter_map(|(field, is_looser)| is_looser.then_some(field))
    }
}

/// Compares two limits, where `None` is unlimited.
fn exceeds<T: Ord>(limit: Option<T>, other: Option<T>) -> bool {
    other.is_some_and(|other| limit.is_none_or(|limit| limit > other))
}

/// Compares two lists of what is allowed, where an empty one allows everything.
fn allows_more<L: IntoIterator + Copy>(
    list: L,
    other: L,
    is_inside: impl Fn(&L::Item, &L::Item) -> bool,
) -> bool {
    let is_empty = |list: L| list.into_iter().next().is_none();
    let is_covered = |entry: L::Item| other.into_iter().any(|outer| is_inside(&entry, &outer));
    !is_empty(other) && (is_empty(list) || !list.into_iter().all(is_covered))
}
