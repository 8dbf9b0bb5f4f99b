//! Accounts of people whom a provider confirms, with rights from its rules and their last groups.

use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

use filegrid_auth::{RegistryWriter, account_of_creator, is_inside};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_common::cluster_version::Level;
use filegrid_common::credentials::hash_key;
use filegrid_common::limits::GROUPS_MAX_BYTES;
use filegrid_common::registry::{
    Account, AccountChange, AccountLogins, Author, Limits, LoginChange, NewAccount, ProviderIdentity,
    Registry, RegistryCommand, Resource, Restrictions, is_mail_name,
};
use filegrid_oidc::{Person, PersonRights, ProviderSettings};
use filegrid_tree::TreePath;

use crate::FolderCreator;
use crate::jobs::Job;
use crate::limits::NAMESAKES_MAX_COUNT;
use crate::resources::settings_of;

const HOUR_MS: i64 = 3_600_000;

/// Ending of [`ProviderIdentity::granted`] if the rule has set limits, which then end with the rule.
const WITH_LIMITS: &str = " limits";

/// Provider of an association, and the registry in which its accounts are found.
pub(crate) struct People<'a> {
    registrar: &'a RegistryWriter,
    registry: Arc<Registry>,
    provider: &'a Resource,
    settings: &'a ProviderSettings,
}

fn refused(detail: impl Into<String>) -> Error {
    Error::Unauthorized(detail.into())
}

fn digest_of(rights: &PersonRights) -> String {
    let ending = if rights.limits == Limits::default() {
        ""
    } else {
        WITH_LIMITS
    };
    hash_key(&serde_json::to_string(rights).unwrap_or_default()) + ending
}

/// Returns the change that gives an account some rights. Limits that the rule does not set stay.
fn change_to(rights: PersonRights, old: &ProviderIdentity, last_step: LoginChange) -> AccountChange {
    let had_limits = old
        .granted
        .as_ref()
        .is_some_and(|granted| granted.ends_with(WITH_LIMITS));
    let limits = Some(rights.limits).filter(|limits| had_limits || *limits != Limits::default());
    AccountChange {
        access: Some(rights.access),
        chroot: Some(rights.chroot),
        file_rights: rights.file_rights.into(),
        limits: limits.map(Limits::into).unwrap_or_default(),
        logins: vec![LoginChange::Scopes(rights.scopes), last_step],
        ..AccountChange::default()
    }
}

impl<'a> People<'a> {
    pub(crate) fn new(
        registrar: &'a RegistryWriter,
        provider: &'a Resource,
        settings: &'a ProviderSettings,
    ) -> Self {
        Self {
            registrar,
            registry: registrar.current(),
            provider,
            settings,
        }
    }

    fn accounts(&self) -> impl Iterator<Item = &Arc<Account>> {
        let state = self.registry.association_state(self.provider.association);
        state.into_iter().flat_map(|state| state.accounts())
    }

    /// Returns the accounts of all providers, each with its person.
    fn people(&self) -> impl Iterator<Item = (&Account, &ProviderIdentity)> {
        self.accounts()
            .filter_map(|account| Some((&**account, account.logins.identity.as_deref()?)))
    }

    fn root(&self) -> TreePath {
        TreePath::from_walk(&self.provider.root)
    }

    /// Returns true if the cluster stores groups. A login must not raise its version, and end rollbacks.
    fn stores_groups(&self) -> bool {
        self.registry.cluster_version() >= Level::V0_4
    }

    /// Returns the account of a person: the one with its subject, or else one that waits for it.
    fn account_of(&self, person: &Person) -> Result<Option<(&Account, &ProviderIdentity)>, Error> {
        let is_own = |known: &ProviderIdentity| known.provider == self.provider.id;
        let with_subject = || self.people().filter(|(_, known)| known.subject == person.subject);
        if let Some((account, known)) = with_subject().find(|(_, known)| known.issuer == self.settings.issuer)
        {
            if !is_own(known) && !is_inside(&account.chroot, &self.provider.root) {
                return Err(refused(
                    "your account belongs to another provider; log in with that one",
                ));
            }
            return Ok(Some((account, known)));
        }
        // Another issuer may use the same subject for somebody else.
        if with_subject().any(|(_, known)| is_own(known)) {
            return Err(refused(
                "the issuer of the provider has changed; ask your administrator to keep its accounts",
            ));
        }
        Ok(self.people().find(|(account, known)| {
            let is_named = match &account.logins.email {
                Some(address) => address.eq_ignore_ascii_case(&person.full_name),
                // The name without its domain could be that of a guest.
                None => account.username == person.full_name,
            };
            is_own(known) && known.subject.is_empty() && known.issuer == self.settings.issuer && is_named
        }))
    }

    /// Returns true if a personal directory that is new to an account belongs to another account.
    ///
    /// Folders of colleagues do not count here: they would lock out a person who returns to an earlier rule.
    fn is_root_taken(&self, rights: &PersonRights, own: &Account) -> bool {
        let has = |path: &String| {
            let mut folders = own.file_rights.folders.iter();
            own.chroot == *path || folders.any(|folder| folder.path.as_ref() == Some(path))
        };
        let is_left_behind = |path: &String| {
            let rows = self.registry.former_directories_of(own.association);
            let owners: Vec<_> = rows
                .filter(|row| row.paths.contains(path))
                .map(|row| row.account)
                .collect();
            let is_deleted = |id: &u64| self.registry.account(own.association, *id).is_none();
            !owners.contains(&own.id) && owners.iter().any(is_deleted)
        };
        let mut new = rights.personal_paths.iter().filter(|path| !has(path));
        new.any(|path| self.accounts().any(|account| account.chroot == *path) || is_left_behind(path))
    }

    /// Returns the roots and folders that accounts have or have had.
    fn used_directories(&self) -> Vec<TreePath> {
        let former = self.registry.former_directories_of(self.provider.association);
        let present = self.accounts().flat_map(|account| account.granted_directories());
        let all = present.chain(former.flat_map(|row| row.paths.clone()));
        all.map(|path| TreePath::from_walk(&path)).collect()
    }

    /// Returns the first name that no account uses for itself or its directory, and the rights for it.
    fn free_name(&self, person: &Person) -> Result<Option<(String, PersonRights)>, Error> {
        let (root, mut taken) = (self.root(), HashSet::new());
        taken.extend(self.accounts().map(|account| account.username.clone()));
        taken.extend(
            self.people()
                .filter_map(|(_, known)| known.directory_name.clone()),
        );
        let address = Some(&person.full_name).filter(|name| is_mail_name(name) && self.stores_groups());
        let numbered = (2..=NAMESAKES_MAX_COUNT).map(|number| format!("{}-{number}", person.name));
        let names = std::iter::once(&person.name)
            .chain(address)
            .cloned()
            .chain(numbered);
        let used = self.used_directories();
        let is_used = |path: &String| {
            let path = TreePath::from_walk(path);
            used.iter().any(|other| other.starts_with(&path))
        };
        for name in names.filter(|name| !taken.contains(name)) {
            match self
                .settings
                .rights_for(&root, &person.groups, &name)
                .map_err(refused)?
            {
                Some(rights) if rights.personal_paths.iter().any(is_used) => {}
                rights => return Ok(rights.map(|rights| (name, rights))),
            }
        }
        Err(refused(
            "too many accounts have your name; ask your administrator",
        ))
    }

    /// Returns the person as an account stores it after a login.
    fn identity(&self, person: &Person, name: String, rights: &PersonRights) -> Box<ProviderIdentity> {
        // Those that a rule names come first, since the others may not all fit.
        let mut groups = person.groups.clone();
        groups.sort_by_cached_key(|group| (!self.settings.names_group(group), group.clone()));
        let mut bytes = 0;
        groups.retain(|group| {
            bytes += group.len() + 1;
            bytes <= GROUPS_MAX_BYTES
        });
        let stores = self.stores_groups();
        Box::new(ProviderIdentity {
            provider: self.provider.id,
            issuer: self.settings.issuer.clone(),
            subject: person.subject.clone(),
            confirmed_at: Some(clock::now_ms()),
            groups: stores.then_some(groups),
            directory_name: stores.then_some(name),
            granted: stores.then(|| digest_of(rights)),
        })
    }

    fn update(&self, account: &Account, change: AccountChange) -> RegistryCommand {
        let (association, id) = (account.association, account.id);
        RegistryCommand::UpdateAccount {
            association,
            id,
            change,
        }
    }

    fn creation(&self, person: &Person) -> Result<RegistryCommand, Error> {
        let (username, rights) = self.free_name(person)?.ok_or_else(|| refused(person.refusal()))?;
        let account = NewAccount {
            logins: AccountLogins {
                scopes: rights.scopes,
                identity: Some(self.identity(person, username.clone(), &rights)),
                ..AccountLogins::default()
            },
            username,
            access: rights.access,
            chroot: rights.chroot,
            file_rights: rights.file_rights,
            limits: rights.limits,
            password_hash: None,
            rsa_key: None,
            description: String::new(),
            enabled: true,
            publish_unconfirmed: false,
            create_parents: false,
            allow_sha1: false,
            convert_ascii: false,
            trust_close_notify: false,
            restrictions: Restrictions::default(),
            created_at: Some(clock::now_ms()),
            created_by: Some(self.provider.created_by.clone()),
        };
        let association = self.provider.association;
        Ok(RegistryCommand::CreateAccount { association, account })
    }

    /// Returns the change that a login causes; `None` if the account is up to date.
    fn renewal(
        &self,
        (account, old): (&Account, &ProviderIdentity),
        new: Box<ProviderIdentity>,
        rights: PersonRights,
    ) -> Option<AccountChange> {
        // Noting each login would be a write of the cluster. This loses at most 1/24 of the period.
        let since_ms = clock::now_ms() - i64::from(self.settings.recheck_days).max(1) * HOUR_MS;
        let is_noted = old.confirmed_at >= Some(since_ms)
            && *old
                == ProviderIdentity {
                    confirmed_at: old.confirmed_at,
                    ..(*new).clone()
                };
        let is_same = (
            account.access,
            &account.chroot,
            &account.file_rights,
            account.logins.scopes,
        ) == (rights.access, &rights.chroot, &rights.file_rights, rights.scopes)
            && (rights.limits == Limits::default() || rights.limits == account.limits);
        let step = if self.stores_groups() {
            LoginChange::Identity(Some(new))
        } else {
            LoginChange::Confirm(new.provider, new.confirmed_at)
        };
        (!is_noted || !is_same).then(|| change_to(rights, old, step))
    }

    /// Creates or updates the account of a person, and returns its ID.
    ///
    /// If no rule matches, the person loses keys, app passwords and sessions at once.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthorized`] with a reason for the person, and those of [`RegistryWriter::submit`].
    pub(crate) async fn sign_on(mut self, person: &Person, address: IpAddr) -> Result<u64, Error> {
        self.registrar.registry().check_contact()?;
        let author = Author {
            address: Some(address.to_canonical()),
            ..Author::of_kind("system", clock::now_ms())
        };
        let command = match self.account_of(person)? {
            None => Some(self.creation(person)?),
            Some((account, old)) => {
                let name = account.directory_name().to_owned();
                let Some(rights) = self
                    .settings
                    .rights_for(&self.root(), &person.groups, &name)
                    .map_err(refused)?
                else {
                    if old.provider == self.provider.id && old.confirmed_at.is_some() {
                        self.registrar.submit_by(author, self.refusal(account)).await?;
                    }
                    return Err(refused(person.refusal()));
                };
                if self.is_root_taken(&rights, account) {
                    return Err(refused(
                        "your directory belongs to another person; ask your administrator to move it, and to change \
                         the Chroot of that person's account or of yours",
                    ));
                }
                let mut change = self.renewal((account, old), self.identity(person, name, &rights), rights);
                if let Some(change) = change.as_mut().filter(|_| self.stores_groups()) {
                    // The change sets the person, so it must not undo a release or another binding.
                    change
                        .logins
                        .insert(0, LoginChange::ExpectVersion(account.version));
                }
                change.map(|change| self.update(account, change))
            }
        };
        let submitted = match command {
            Some(command) => self.registrar.submit_by(author, command).await.map(drop),
            None => Ok(()),
        };
        self.registry = self.registrar.current();
        let account = self
            .account_of(person)?
            .filter(|(_, known)| known.subject == person.subject);
        match (submitted, account) {
            (Ok(()), Some((account, _))) => Ok(account.id),
            // Another login of the same person may have made the same change.
            (Err(Error::Conflict(_)), Some((account, known)))
                if self.is_up_to_date(person, account, known) =>
            {
                Ok(account.id)
            }
            (Err(Error::Conflict(detail) | Error::BadRequest(detail)), _) => Err(refused(format!(
                "cannot create your account: {detail}; log in again, or ask your administrator"
            ))),
            (submitted, _) => submitted.and(Err(refused("your account was removed meanwhile; log in again"))),
        }
    }

    fn is_up_to_date(&self, person: &Person, account: &Account, known: &ProviderIdentity) -> bool {
        let name = account.directory_name().to_owned();
        let rights = self
            .settings
            .rights_for(&self.root(), &person.groups, &name)
            .ok()
            .flatten();
        rights.is_some_and(|rights| {
            self.renewal((account, known), self.identity(person, name, &rights), rights)
                .is_none()
        })
    }

    /// Returns the command that closes an account until the next login of its person.
    fn refusal(&self, account: &Account) -> RegistryCommand {
        self.update(account, LoginChange::Confirm(self.provider.id, None).into())
    }

    /// Returns the command by which an account follows the present rules; `None` if it does already.
    fn correction(&self, id: u64) -> Option<RegistryCommand> {
        let account = self.registry.account(self.provider.association, id)?;
        let old = account.logins.identity.as_deref();
        let old =
            old.filter(|person| person.provider == self.provider.id && person.confirmed_at.is_some())?;
        let (root, settings) = (self.root(), self.settings);
        let Some(groups) = &old.groups else {
            return (!settings.may_grant(&root, account)).then(|| self.refusal(account));
        };
        let rights = settings.rights_for(&root, groups, account.directory_name());
        let Some(rights) = rights.ok().flatten() else {
            return Some(self.refusal(account));
        };
        let granted = Some(digest_of(&rights));
        if granted == old.granted {
            return None;
        }
        if self.is_root_taken(&rights, account) {
            return Some(self.refusal(account));
        }
        let identity = Box::new(ProviderIdentity {
            granted,
            ..old.clone()
        });
        let mut change = change_to(rights, old, LoginChange::Identity(Some(identity)));
        change
            .logins
            .insert(0, LoginChange::ExpectVersion(account.version));
        let command = self.update(account, change);
        // Rights that the registry refuses must not leave the former ones in force.
        Some(if self.registry.resolve(&command).is_ok() {
            command
        } else {
            self.refusal(account)
        })
    }

    /// Returns the commands by which the accounts that own jobs would follow the rules.
    pub(crate) fn corrections_of_owners(&self) -> Vec<RegistryCommand> {
        let jobs = Job::all(&self.registry, self.provider.association);
        let owners: BTreeSet<_> = jobs.filter_map(|job| account_of_creator(job.facts().2)).collect();
        owners.into_iter().filter_map(|id| self.correction(id)).collect()
    }

    /// Moves the accounts of a provider's former issuer to its present one, and returns their number.
    ///
    /// # Errors
    ///
    /// Those of [`RegistryWriter::submit`].
    pub(crate) async fn keep_accounts(&self, author: Author) -> Result<usize, Error> {
        let issuer = &self.settings.issuer;
        let known: HashSet<_> = self
            .people()
            .filter(|(_, known)| known.issuer == *issuer)
            .map(|(_, known)| &known.subject)
            .collect();
        let mut count = 0;
        for (account, old) in self
            .people()
            .filter(|(_, old)| old.provider == self.provider.id && old.issuer != *issuer)
        {
            if old.subject.is_empty() || !known.contains(&old.subject) {
                let identity = Box::new(ProviderIdentity {
                    issuer: issuer.clone(),
                    ..old.clone()
                });
                let logins = vec![
                    LoginChange::ExpectVersion(account.version),
                    LoginChange::Identity(Some(identity)),
                ];
                let change = AccountChange {
                    logins,
                    ..AccountChange::default()
                };
                self.registrar
                    .submit_by(author.clone(), self.update(account, change))
                    .await?;
                count += 1;
            }
        }
        Ok(count)
    }
}

/// Applies the present rules of a provider to its accounts. Must run on a shard, where it takes turns.
///
/// The request that changes the rules does this, and so does the home node, in case that request has failed.
///
/// # Errors
///
/// Those of [`RegistryWriter::submit`]; [`Error::Conflict`] if an account or the provider has changed meanwhile.
pub async fn apply_provider_rules(
    registrar: &RegistryWriter,
    folders: &FolderCreator,
    provider: &Resource,
) -> Result<(), Error> {
    let (settings, party) = (settings_of(provider)?, Party::Association(provider.association));
    let (people, mut slice, mut result) = (
        People::new(registrar, provider, &settings),
        Slice::first(),
        Ok(()),
    );
    for listed in people.accounts() {
        slice.renew(party).await;
        if listed
            .logins
            .identity
            .as_ref()
            .is_none_or(|person| person.provider != provider.id)
        {
            continue;
        }
        let present = People::new(registrar, provider, &settings);
        let stored = present.registry.resource(provider.association, provider.id);
        if stored.is_none_or(|stored| stored.revision != provider.revision) {
            return Err(Error::Conflict("the provider was changed meanwhile".to_owned()));
        }
        let Some(command) = present.correction(listed.id) else {
            continue;
        };
        let submitted = registrar.submit(command).await;
        // Also after a conflict: the home node has made the same change, and may still be creating the folders.
        folders
            .create_since(&present.registry, (listed.association, listed.id), None)
            .await;
        match submitted {
            Ok(_) | Err(Error::NotFound(_)) => {}
            Err(conflict @ Error::Conflict(_)) => result = Err(conflict),
            Err(error) => return Err(error),
        }
    }
    result
}
