//! `Provider` and `Subject` in an account change, which bind it to a provider or release it.

use filegrid_auth::{Principal, is_inside};
use filegrid_base::error::Error;
use filegrid_common::registry::{Account, AccountChange, Edit, LoginChange, ProviderIdentity};
use filegrid_providers::ProviderSettings;
use filegrid_tree::TreePath;

use super::guards::CallerGuards;
use super::request::{AccountRequest, unknown_password};
use crate::Api;
use crate::resources::acting_settings;

/// New person of an account, or none.
pub(super) struct Binding {
    identity: Option<Box<ProviderIdentity>>,
    /// Removes the app passwords that the former owner knows, unless a password change does that.
    removals: Vec<LoginChange>,
    /// True if another person had the account, and may have added SSH keys.
    had_person: bool,
}

impl Binding {
    pub(super) fn add_to(self, change: &mut AccountChange) {
        if self.identity.is_some() {
            change.password_hash = Edit::Clear;
            change
                .logins
                .extend([LoginChange::Totp(None), LoginChange::MustChangePassword(false)]);
        }
        if self.had_person && change.rsa_key == Edit::Keep {
            change.rsa_key = Edit::Clear;
        }
        change.logins.extend(self.removals);
        change.logins.push(LoginChange::Identity(self.identity));
    }
}

impl Api {
    /// Returns the binding that a request asks for; `None` if it only repeats the present one.
    pub(super) fn binding(
        &self,
        caller: &Principal,
        account: &Account,
        request: &mut AccountRequest,
    ) -> Result<Option<Binding>, Error> {
        let (old, subject) = (account.logins.identity.as_deref(), request.subject.take());
        let present = old.map(|old| old.provider);
        let provider = request.provider()?.unwrap_or(present);
        request.provider = None;
        let is_same_person = subject
            .as_ref()
            .is_none_or(|subject| Some(subject) == old.map(|old| &old.subject));
        if provider == present && is_same_person {
            return Ok(None);
        }
        CallerGuards::of(&self.registrar.current(), caller)?.check_release(account)?;
        let mut binding = Binding {
            identity: None,
            removals: Vec::new(),
            had_person: old.is_some_and(|old| !old.subject.is_empty()),
        };
        let Some(provider) = provider else {
            if subject.is_some() {
                return Err(Error::BadRequest("Subject: send the Provider too".to_owned()));
            }
            if !matches!(&request.password, Some(Some(password)) if !password.is_empty()) {
                request.password = Some(Some(unknown_password()?));
            }
            return Ok(Some(binding));
        };
        let provider = self
            .resources(caller)
            .find_own::<ProviderSettings>(&provider.to_string())?;
        // Its managers can then log in to the account.
        if !is_inside(&account.chroot, &provider.root) {
            return Err(Error::BadRequest(
                "Provider: its root does not contain that of the account".to_owned(),
            ));
        }
        // The rules then give the account their rights on its directory.
        let settings = acting_settings(&self.registrar.current(), &provider)?;
        caller.require_grantable(settings.needed_scopes())?;
        let directory_name = settings.name_in_root(&TreePath::from_walk(&provider.root), &account.chroot);
        let issuer = settings.issuer_of_people().to_owned();
        let subject = subject.unwrap_or_default();
        let registry = self.registrar.current();
        let mut others = registry.accounts_of(account.association);
        let is_same = |known: &ProviderIdentity| (&known.issuer, &known.subject) == (&issuer, &subject);
        if !subject.is_empty()
            && others
                .any(|other| other.id != account.id && other.logins.identity.as_deref().is_some_and(is_same))
        {
            return Err(Error::Conflict(
                "Subject: this person has another account; delete or release that one first".to_owned(),
            ));
        }
        if account.password_hash.is_none() {
            let passwords = account.logins.app_passwords.iter();
            binding.removals = passwords
                .map(|password| LoginChange::RemovePassword(password.id))
                .collect();
        }
        binding.identity = Some(Box::new(ProviderIdentity {
            provider: provider.id,
            issuer,
            subject,
            confirmed_at: None,
            groups: None,
            directory_name,
            granted: None,
        }));
        Ok(Some(binding))
    }
}
