//! Guards of an account or API user: its limits, restrictions and second factor.
//!
//! Whoever manages accounts could remove these from its own account, or create a manager without them: an account with
//! management scopes. So a caller gives no manager a guard that is looser than its own.

use filegrid_auth::{Principal, Scopes};
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::registry::{
    Account, AccountChange, Edit, Limits, LoginChange, NewAccount, Registry, Restrictions, parse_network,
};

#[derive(Default, PartialEq)]
pub(super) struct Guards {
    limits: Limits,
    restrictions: Restrictions,
    require_totp: bool,
}

impl Guards {
    /// Returns the present guards of a caller.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the caller was deleted during its request.
    pub(super) fn of_caller(registry: &Registry, caller: &Principal) -> Result<Self, Error> {
        let guards = match caller.account {
            Some(id) => registry
                .account(caller.association, id)
                .map(|account| Self::of(account)),
            None => registry.user(caller.association, &caller.access_key).map(|user| {
                let mut guards = Self::default();
                guards.restrictions.expires_at = user.expires_at;
                guards
            }),
        };
        guards.ok_or_else(Principal::changed_rights)
    }

    fn of(account: &Account) -> Self {
        Self {
            limits: account.limits.clone(),
            restrictions: account.restrictions.clone(),
            require_totp: account.logins.require_totp,
        }
    }

    /// Gives a new manager these guards where it has none.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if it has a looser one.
    pub(super) fn pass_on(&self, account: &mut NewAccount) -> Result<(), Error> {
        if !manages(account.logins.scopes) {
            return Ok(());
        }
        self.fill(account, self);
        let new = Self {
            limits: account.limits.clone(),
            restrictions: account.restrictions.clone(),
            require_totp: account.logins.require_totp,
        };
        refuse(new.looser_than(self).next())
    }

    /// Lets the replacement of a manager keep the guards that it may have inherited from the caller.
    pub(super) fn keep_inherited(&self, old: &Account, new: &mut NewAccount) {
        if manages(old.logins.scopes) {
            self.fill(new, &Self::of(old));
        }
    }

    /// Gives an account the values of `source` for those of these guards that it lacks.
    fn fill(&self, account: &mut NewAccount, source: &Self) {
        macro_rules! fill {
            ($part:ident: $($field:ident),+) => {$(
                fill(&mut account.$part.$field, &self.$part.$field, &source.$part.$field);
            )+};
        }
        fn fill<T: Clone + Default + PartialEq>(value: &mut T, own: &T, source: &T) {
            if *value == T::default() && *own != T::default() {
                value.clone_from(source);
            }
        }
        fill!(limits: max_bytes, max_files, max_sessions, allowed_networks);
        fill!(limits: upload_bytes_per_second, download_bytes_per_second);
        fill!(restrictions: expires_at, protocols, allowed_names, denied_names, require_key_and_password);
        fill(
            &mut account.logins.require_totp,
            &self.require_totp,
            &source.require_totp,
        );
    }

    /// Makes a checked change fail or win if another one comes between, so that two cannot add up to more.
    pub(super) fn pin(&self, account: &Account, change: &mut AccountChange) {
        if *self == Self::default() {
            return;
        }
        // Limits do not change the version.
        if change
            .logins
            .iter()
            .any(|step| matches!(step, LoginChange::Scopes(_)))
        {
            change.limits = account.limits.with(&change.limits).into();
        }
        change
            .logins
            .insert(0, LoginChange::ExpectVersion(account.version));
    }

    /// Checks that a change loosens no guard of a manager beyond these.
    ///
    /// All guards count if the change makes a manager of the account, or lets the caller log in as one.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the field.
    pub(super) fn check_change(&self, account: &Account, change: &AccountChange) -> Result<(), Error> {
        let (old, mut scopes) = (Self::of(account), account.logins.scopes);
        let mut new = Self {
            limits: old.limits.with(&change.limits),
            restrictions: old.restrictions.with(&change.restrictions),
            require_totp: old.require_totp,
        };
        for step in &change.logins {
            if let LoginChange::Scopes(granted) = step {
                scopes = *granted;
            } else if let LoginChange::RequireTotp(is_required) = step {
                new.require_totp = *is_required;
            }
        }
        if !manages(scopes) && !manages(account.logins.scopes) {
            return Ok(());
        }
        let gains_scopes = scopes.and(account.logins.scopes) != scopes;
        let counts_all = sets_credentials(account, change) || gains_scopes;
        let loosened: Vec<_> = new.looser_than(&old).collect();
        refuse(
            new.looser_than(self)
                .find(|field| counts_all || loosened.contains(field)),
        )
    }

    /// Returns the fields that allow something which those of `other` do not.
    fn looser_than(&self, other: &Self) -> impl Iterator<Item = &'static str> {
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
            require_key_and_password,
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
            ("RequireTotp", other.require_totp && !self.require_totp),
        ]
        .into_iter()
        .filter_map(|(field, is_looser)| is_looser.then_some(field))
    }
}

/// Returns true if a change sets a password or other keys, or removes the second factor.
pub(super) fn sets_credentials(account: &Account, change: &AccountChange) -> bool {
    matches!(change.password_hash, Edit::Set(_))
        || matches!(&change.rsa_key, Edit::Set(keys) if Some(keys) != account.rsa_key.as_ref())
        || change.logins.contains(&LoginChange::Totp(None))
}

fn manages(scopes: Scopes) -> bool {
    scopes != Scopes::default()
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

fn refuse(field: Option<&str>) -> Result<(), Error> {
    field.map_or(Ok(()), |field| {
        let detail = format!(
            "{field}: you cannot leave an account with management scopes with a looser value than your own; \
             ask an administrator without this guard"
        );
        Err(Error::Forbidden(detail).with(ErrorCode::Forbidden.at(field)))
    })
}
