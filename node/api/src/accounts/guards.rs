//! Guards of a caller: its limits, restrictions and second factor.
//!
//! Whoever manages accounts could remove these from its own account, or create a manager without them: an account with
//! management scopes, directly or by an API user or a provider. So a caller gives no manager a guard that is looser
//! than its own. `AllowSharing` and `AllowPurging` pass on to all users, also those that manage nothing.

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::registry::{
    Account, AccountChange, AccountValues, ApiUser, Edit, Guards, LoginChange, NewAccount, Registry,
    Restrictions, Scope, Scopes,
};

/// Present guards of a caller.
pub(crate) struct CallerGuards(Guards);

impl CallerGuards {
    /// Returns the guards of a caller.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if the caller was deleted during its request.
    pub(crate) fn of(registry: &Registry, caller: &Principal) -> Result<Self, Error> {
        let guards = match caller.account {
            Some(id) => registry
                .account(caller.association, id)
                .map(|account| Guards::from(&**account)),
            None => registry.user(caller.association, &caller.access_key).map(|user| {
                let mut guards = user.guards.as_deref().cloned().unwrap_or_default();
                guards.restrictions.expires_at = user.expires_at;
                guards
            }),
        };
        guards.map(Self).ok_or_else(Principal::changed_rights)
    }

    /// Returns the restrictions of the account, or those that the API user has inherited.
    pub(crate) fn restrictions(&self) -> &Restrictions {
        &self.0.restrictions
    }

    /// Returns the guards that also pass on to users who manage nothing.
    fn for_everybody(&self) -> Guards {
        Guards {
            restrictions: Restrictions {
                forbids_sharing: self.0.restrictions.forbids_sharing,
                forbids_purging: self.0.restrictions.forbids_purging,
                ..Restrictions::default()
            },
            ..Guards::default()
        }
    }

    /// Checks that the caller may set up a provider, whose accounts can share and purge.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the field.
    pub(crate) fn check_provider(&self) -> Result<(), Error> {
        refuse(Guards::default().looser_than(&self.for_everybody()).next())
    }

    /// Gives a new manager these guards where it has none.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if it has a looser one.
    pub(super) fn pass_on(&self, account: &mut NewAccount) -> Result<(), Error> {
        if !manages(account.logins.scopes) {
            Self(self.for_everybody()).fill(account, &self.0);
            return Ok(());
        }
        refuse(self.fill(account, &self.0).looser_than(&self.0).next())
    }

    /// Lets the replacement of a manager keep the guards that it may have inherited from the caller.
    pub(super) fn keep_inherited(&self, old: &Account, new: &mut NewAccount) {
        if manages(old.logins.scopes) {
            self.fill(new, &old.into());
        } else {
            Self(self.for_everybody()).fill(new, &old.into());
        }
    }

    /// Fills those of these guards that an account lacks from `source`, and returns all its guards.
    fn fill(&self, account: &mut NewAccount, source: &Guards) -> Guards {
        let mut new = Guards {
            limits: account.limits.clone(),
            restrictions: account.restrictions.clone(),
            require_totp: account.logins.require_totp,
        };
        new.fill(&self.0, source);
        account.limits = new.limits.clone();
        account.restrictions = new.restrictions.clone();
        account.logins.require_totp = new.require_totp;
        new
    }

    /// Returns the new guards of an API user whose SecretKey the caller gets, or that gets these scopes.
    ///
    /// `None` if the API user needs no other ones.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] if it has a looser one.
    pub(crate) fn for_user(
        &self,
        old: Option<&ApiUser>,
        scopes: Scopes,
    ) -> Result<Option<Box<Guards>>, Error> {
        let creates_managers = [Scope::AccountCreate, Scope::AccountUpdate, Scope::UserManage];
        let mut own = if creates_managers.iter().any(|scope| scopes.has(*scope)) {
            self.0.clone()
        } else {
            self.for_everybody()
        };
        // An API user has an end date of its own.
        own.restrictions.expires_at = None;
        let old = old
            .and_then(|user| user.guards.as_deref())
            .cloned()
            .unwrap_or_default();
        let mut new = old.clone();
        new.fill(&own, &own);
        refuse(new.looser_than(&own).next())?;
        Ok((new != old).then(|| Box::new(new)))
    }

    /// Checks a rule by which a provider creates managers.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the field.
    pub(crate) fn check_rule(&self, values: &AccountValues, is_directory: bool) -> Result<(), Error> {
        let mut granted = Guards::from(values);
        if !is_directory {
            // Single sign-on checks its own second factors. Without a password, SSH needs that login for each key.
            granted.require_totp = true;
            granted.restrictions.require_key_and_password = true;
        }
        refuse(granted.looser_than(&self.0).next())
    }

    /// Checks the edit of a role like that of an account, so that it also holds for future accounts.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the field.
    pub(crate) fn check_role(&self, old: Option<&AccountValues>, new: &AccountValues) -> Result<(), Error> {
        let mut own = self.0.clone();
        // A role has no end date.
        own.restrictions.expires_at = None;
        let old = old.cloned().unwrap_or_else(|| {
            let mut values = AccountValues::default();
            values.limits = own.limits.clone();
            values.restrictions = own.restrictions.clone();
            values
        });
        Self(own).check_values(&old, new, false)
    }

    /// Checks that the caller may delete or release the account of a provider.
    ///
    /// The person's next login would create another account, without the guards that an administrator has set.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the field.
    pub(super) fn check_release(&self, account: &Account) -> Result<(), Error> {
        if account.logins.identity.is_none() || !manages(account.logins.scopes) {
            return Ok(());
        }
        let lost: Vec<_> = Guards::default().looser_than(&account.into()).collect();
        refuse(
            Guards::default()
                .looser_than(&self.0)
                .find(|field| lost.contains(field)),
        )
    }

    /// Makes a checked change fail or win if another one comes between, so that two cannot add up to more.
    pub(super) fn pin(&self, caller: &Principal, account: &Account, change: &mut AccountChange) {
        if self.0 == Guards::default() && caller.view.is_none() {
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
        let old = AccountValues::from(account);
        self.check_values(&old, &old.with(change), sets_credentials(account, change))
    }

    fn check_values(
        &self,
        old: &AccountValues,
        new: &AccountValues,
        has_credentials: bool,
    ) -> Result<(), Error> {
        let own = if manages(new.scopes) || manages(old.scopes) {
            self.0.clone()
        } else {
            self.for_everybody()
        };
        let counts_all = has_credentials || new.scopes.and(old.scopes) != new.scopes;
        let new = Guards::from(new);
        let loosened: Vec<_> = new.looser_than(&old.into()).collect();
        refuse(
            new.looser_than(&own)
                .find(|field| counts_all || loosened.contains(field)),
        )
    }
}

/// Returns true if a change sets a password, keys, an address or a provider, or removes TOTP.
pub(super) fn sets_credentials(account: &Account, change: &AccountChange) -> bool {
    let opens = |step: &LoginChange| {
        matches!(
            step,
            LoginChange::Totp(None) | LoginChange::Email(Some(_)) | LoginChange::Identity(_)
        )
    };
    matches!(change.password_hash, Edit::Set(_))
        || matches!(&change.rsa_key, Edit::Set(keys) if Some(keys) != account.rsa_key.as_ref())
        || change.logins.iter().any(opens)
}

fn manages(scopes: Scopes) -> bool {
    scopes != Scopes::default()
}

fn refuse(field: Option<&str>) -> Result<(), Error> {
    field.map_or(Ok(()), |field| {
        let detail = format!(
            "{field}: you cannot leave this user with a looser value than your own; \
             ask an administrator without this guard"
        );
        Err(Error::Forbidden(detail).with(ErrorCode::Forbidden.at(field)))
    })
}
