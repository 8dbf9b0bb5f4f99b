//! Accounts of people whom a provider confirms, with rights from its rules and their last groups.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use filegrid_auth::{RegistryWriter, is_inside};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::cluster_version::Level;
use filegrid_common::credentials::hash_key;
use filegrid_common::limits::GROUPS_MAX_BYTES;
use filegrid_common::registry::{
    Access, Account, AccountChange, AccountLogins, AccountValues, Author, FieldSet, FileRights, Limits,
    LoginChange, NewAccount, ProviderIdentity, Registry, RegistryCommand, Resource, Restrictions, Row,
    RowChange, Scopes, is_mail_name,
};
use filegrid_providers::{Person, PersonRights, ProviderSettings};
use filegrid_tree::TreePath;
use serde::Serialize;

use crate::FolderCreator;
use crate::limits::NAMESAKES_MAX_COUNT;

const HOUR_MS: i64 = 3_600_000;

/// Last word of [`ProviderIdentity::granted`] if the rule has set limits, which then end with the rule.
const LIMITS: &str = "limits";

/// Provider of an association, and the registry in which its accounts are found.
pub(crate) struct People<'a> {
    registry: &'a Registry,
    provider: &'a Resource,
    settings: &'a ProviderSettings,
}

fn refused(detail: impl Into<String>) -> Error {
    Error::Unauthorized(detail.into())
}

/// Returns the restrictions and options that a rule sets. Others stay as an administrator has set them.
fn options_of(values: &AccountValues) -> FieldSet {
    let mut others = AccountValues::default();
    others.limits = values.limits.clone();
    let mut fields = values.differences(&others);
    fields.retain(|field| !AccountValues::is_right(field));
    fields
}

/// Returns [`ProviderIdentity::granted`]: a hash, and the names of what ends with the rule.
///
/// Without options, it equals the text of earlier versions. So an upgrade or rollback rewrites no account.
fn digest_of(rights: &PersonRights) -> String {
    #[derive(Serialize)]
    struct Digested<'a> {
        access: Access,
        chroot: &'a str,
        personal_paths: &'a [String],
        file_rights: &'a FileRights,
        scopes: Scopes,
        limits: &'a Limits,
        #[serde(skip_serializing_if = "Option::is_none")]
        restrictions: Option<&'a Restrictions>,
    }
    let values = &rights.values;
    let digested = Digested {
        access: values.access,
        chroot: &rights.chroot,
        personal_paths: &rights.personal_paths,
        file_rights: &values.file_rights,
        scopes: values.scopes,
        limits: &values.limits,
        restrictions: Some(&values.restrictions).filter(|set| **set != Restrictions::default()),
    };
    let mut words = vec![hash_key(&serde_json::to_string(&digested).unwrap_or_default())];
    words.extend(options_of(values));
    words.extend((values.limits != Limits::default()).then(|| LIMITS.to_owned()));
    words.join(" ")
}

/// Returns the change that gives an account some rights.
///
/// What neither this rule nor its last one sets stays.
fn change_to(rights: PersonRights, account: &Account, old: &ProviderIdentity) -> AccountChange {
    let was_set = |field: &str| {
        old.granted
            .iter()
            .flat_map(|text| text.split(' '))
            .any(|word| word == field)
    };
    let present = AccountValues::from(account);
    let options = options_of(&rights.values);
    let mut values = present.clone();
    values.take(&rights.values, |field| options.contains(field) || was_set(field));
    values.access = rights.values.access;
    values.file_rights = rights.values.file_rights;
    values.scopes = rights.values.scopes;
    if was_set(LIMITS) || rights.values.limits != Limits::default() {
        values.limits = rights.values.limits;
    }
    let mut change = AccountChange {
        chroot: Some(rights.chroot).filter(|chroot| *chroot != account.chroot),
        ..AccountChange::default()
    };
    values.write_change(&present, &mut change);
    change
}

impl<'a> People<'a> {
    /// Returns the people of a provider, whose `settings` have their roles.
    pub(crate) fn new(
        registry: &'a Registry,
        provider: &'a Resource,
        settings: &'a ProviderSettings,
    ) -> Self {
        Self {
            registry,
            provider,
            settings,
        }
    }

    fn accounts(&self) -> impl Iterator<Item = &Arc<Account>> {
        self.registry.accounts_of(self.provider.association)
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
        let issuer = self.settings.issuer_of_people();
        let is_own = |known: &ProviderIdentity| known.provider == self.provider.id;
        let with_subject = || self.people().filter(|(_, known)| known.subject == person.subject);
        if let Some((account, known)) = with_subject().find(|(_, known)| known.issuer == issuer) {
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
                _ if self.settings.is_directory() => {
                    account.username.to_lowercase() == person.name.to_lowercase()
                }
                Some(address) => address.eq_ignore_ascii_case(&person.full_name),
                // The name without its domain could be that of a guest.
                None => account.username == person.full_name,
            };
            is_own(known) && known.subject.is_empty() && known.issuer == issuer && is_named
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
            issuer: self.settings.issuer_of_people().to_owned(),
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
        let mut account = NewAccount {
            logins: AccountLogins {
                identity: Some(self.identity(person, username.clone(), &rights)),
                ..AccountLogins::default()
            },
            username,
            chroot: rights.chroot,
            enabled: true,
            created_at: Some(clock::now_ms()),
            created_by: Some(self.provider.created_by.clone()),
            ..NewAccount::default()
        };
        rights.values.write_new(&mut account);
        let association = self.provider.association;
        Ok(RegistryCommand::CreateAccount { association, account })
    }

    /// Returns the command by which an account follows what the provider says; `None` if it is up to date.
    fn renewal(
        &self,
        (account, old): (&Account, &ProviderIdentity),
        person: &Person,
    ) -> Result<Option<RegistryCommand>, Error> {
        let name = account.directory_name().to_owned();
        let rights = self.settings.rights_for(&self.root(), &person.groups, &name);
        let rights = rights
            .map_err(refused)?
            .ok_or_else(|| refused(person.refusal()))?;
        if self.is_root_taken(&rights, account) {
            return Err(refused(
                "your directory belongs to another person; ask your administrator to move it, and to change the \
                 Chroot of that person's account or of yours",
            ));
        }
        let new = self.identity(person, name, &rights);
        // Noting each login would be a write of the cluster. This loses at most 1/24 of the period.
        let since_ms = clock::now_ms() - i64::from(self.settings.recheck_days).max(1) * HOUR_MS;
        let is_noted = old.confirmed_at >= Some(since_ms)
            && *old
                == ProviderIdentity {
                    confirmed_at: old.confirmed_at,
                    ..(*new).clone()
                };
        let mut change = change_to(rights, account, old);
        if is_noted && change == AccountChange::default() {
            return Ok(None);
        }
        if self.stores_groups() {
            // The change sets the person, so it must not undo a release or another binding.
            change
                .logins
                .insert(0, LoginChange::ExpectVersion(account.version));
            change.logins.push(LoginChange::Identity(Some(new)));
        } else {
            change
                .logins
                .push(LoginChange::Confirm(new.provider, new.confirmed_at));
        }
        Ok(Some(self.update(account, change)))
    }

    /// Returns the account that a person would have after a login.
    ///
    /// # Errors
    ///
    /// The reason why the person gets none.
    pub(crate) fn planned_account(&self, person: &Person) -> Result<Arc<Account>, Error> {
        let known = self.account_of(person)?;
        let command = match known {
            None => Some(self.creation(person)?),
            Some(known) => self.renewal(known, person)?,
        };
        let resolved = command
            .map(|command| self.registry.resolve(&command))
            .transpose()?;
        let mut rows = resolved.into_iter().flat_map(|resolved| resolved.rows);
        let new = rows.find_map(|row| match row {
            RowChange::Put(Row::Account(account)) => Some(account),
            RowChange::Put(_) | RowChange::Remove(_) => None,
        });
        let account = new.or_else(|| known.map(|(account, _)| account.clone()));
        account
            .map(Arc::new)
            .ok_or_else(|| Error::Internal("a login has no account".to_owned()))
    }

    /// Creates or updates the account of a person, and returns its ID.
    ///
    /// If no rule matches, the person loses keys, app passwords and sessions at once.
    ///
    /// # Errors
    ///
    /// [`Error::Unauthorized`] with a reason for the person, and those of [`RegistryWriter::submit`].
    pub(crate) async fn sign_on(
        self,
        registrar: &RegistryWriter,
        folders: &FolderCreator,
        person: &Person,
        address: IpAddr,
    ) -> Result<u64, Error> {
        registrar.registry().check_contact()?;
        let author = Author {
            address: Some(address.to_canonical()),
            ..Author::of_kind("system", clock::now_ms())
        };
        let command = match self.account_of(person)? {
            None => Some(self.creation(person)?),
            Some((account, old)) if self.settings.rule_for(&person.groups).is_none() => {
                if old.provider == self.provider.id && old.confirmed_at.is_some() {
                    registrar.submit_by(author, self.refusal(account)).await?;
                }
                return Err(refused(person.refusal()));
            }
            Some(known) => self.renewal(known, person)?,
        };
        let submitted = match command {
            Some(command) => registrar.submit_by(author, command).await.map(drop),
            None => Ok(()),
        };
        let registry = registrar.current();
        let present = People::new(&registry, self.provider, self.settings);
        let known = present
            .account_of(person)?
            .filter(|(_, known)| known.subject == person.subject);
        let id = match (submitted, known) {
            (Ok(()), Some((account, _))) => Ok(account.id),
            // Another login of the same person may have made the same change.
            (Err(Error::Conflict(_)), Some(known)) if matches!(present.renewal(known, person), Ok(None)) => {
                Ok(known.0.id)
            }
            (Err(Error::Conflict(detail) | Error::BadRequest(detail)), _) => Err(refused(format!(
                "cannot create your account: {detail}; log in again, or ask your administrator"
            ))),
            (submitted, _) => submitted.and(Err(refused("your account was removed meanwhile; log in again"))),
        }?;
        folders
            .create_since(self.registry, (self.provider.association, id), None)
            .await;
        Ok(id)
    }

    /// Returns the command by which an account follows its directory.
    ///
    /// `person` is `None` for one who has left.
    pub(crate) fn recheck(&self, account: &Account, person: Option<&Person>) -> Option<RegistryCommand> {
        let old = account.logins.identity.as_deref()?;
        let is_valid = |command: &RegistryCommand| self.registry.resolve(command).is_ok();
        match person.map(|person| self.renewal((account, old), person)) {
            Some(Ok(command)) if command.as_ref().is_none_or(is_valid) => command,
            // Rights that cannot be given must not leave the former ones in force.
            _ => old.confirmed_at.map(|_| self.refusal(account)),
        }
    }

    /// Returns the command that closes an account until the next login of its person.
    fn refusal(&self, account: &Account) -> RegistryCommand {
        self.update(account, LoginChange::Confirm(self.provider.id, None).into())
    }

    /// Returns the command by which an account follows the present rules; `None` if it does already.
    pub(crate) fn correction(&self, account: &Account) -> Option<RegistryCommand> {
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
        let mut change = change_to(rights, account, old);
        change.logins.push(LoginChange::Identity(Some(identity)));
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

    /// Moves the accounts of a provider's former issuer to its present one, and returns their number.
    ///
    /// # Errors
    ///
    /// Those of [`RegistryWriter::submit`].
    pub(crate) async fn keep_accounts(
        &self,
        registrar: &RegistryWriter,
        author: Author,
    ) -> Result<usize, Error> {
        let issuer = self.settings.issuer_of_people();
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
                    issuer: issuer.to_owned(),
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
                registrar
                    .submit_by(author.clone(), self.update(account, change))
                    .await?;
                count += 1;
            }
        }
        Ok(count)
    }
}
