//! Applies the present roles and the rules of providers to the accounts of an association.
//!
//! One command could not hold the changes of all accounts. So an edit stores the role or the provider, and then
//! corrects the accounts in batches. The request does that, and so does the home node, in case the request has failed.
//!
//! # Crash
//!
//! Each account changes in one command, so it has the values of either the old or the new grant.

use std::collections::{BTreeSet, HashMap};

use filegrid_auth::{Principal, RegistryWriter, account_of_creator};
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::{clock, uring};
use filegrid_common::limits::AUDIT_ENTRIES_MAX_COUNT;
use filegrid_common::registry::{Account, Author, Registry, RegistryCommand, Resource, ResourceKind, Role};
use filegrid_providers::ProviderSettings;
use filegrid_tree::AssociationId;
use parking_lot::Mutex;

use crate::dependents::{DependentsJson, stopped_by};
use crate::folder_creator::new_folders;
use crate::jobs::Job;
use crate::limits::{GRANT_BATCH_COUNT, GRANT_BATCH_MAX_BYTES, GRANT_CONFLICTS_MAX_COUNT, HISTORY_ROOM_WAIT};
use crate::login::people::People;
use crate::resources::acting_settings;
use crate::response::to_json;
use crate::{Api, FolderCreator};

/// Roles and providers of an association in one state of the registry.
pub(crate) struct Grants<'a> {
    registry: &'a Registry,
    roles: HashMap<String, Role>,
    providers: Vec<(&'a Resource, ProviderSettings)>,
}

/// Corrections of consecutive accounts.
#[derive(Default)]
struct Batch {
    commands: Vec<RegistryCommand>,
    /// ID of the last account that was examined; `None` if that was the association's last one.
    end: Option<u64>,
}

/// Associations whose accounts a request is correcting.
///
/// The home node waits for it, and does not compete.
#[derive(Default)]
pub struct RunningEdits(Mutex<Vec<AssociationId>>);

/// Entry of [`RunningEdits`], removed when dropped.
struct RunningEdit<'a>(&'a RunningEdits, AssociationId);

impl RunningEdits {
    /// Returns true if a request is correcting the accounts of an association.
    #[must_use]
    pub fn contains(&self, association: AssociationId) -> bool {
        self.0.lock().contains(&association)
    }
}

impl Drop for RunningEdit<'_> {
    fn drop(&mut self) {
        let mut all = self.0.0.lock();
        if let Some(index) = all.iter().position(|key| *key == self.1) {
            all.swap_remove(index);
        }
    }
}

impl<'a> Grants<'a> {
    pub(crate) fn of(registry: &'a Registry, association: AssociationId) -> Result<Self, Error> {
        let roles = registry.roles(association).into_iter();
        let providers = registry.resources_of(association, ResourceKind::Provider);
        let providers = providers.map(|provider| Ok((&**provider, acting_settings(registry, provider)?)));
        Ok(Self {
            registry,
            roles: roles.map(|role| (role.name.clone(), role)).collect(),
            providers: providers.collect::<Result<_, Error>>()?,
        })
    }

    /// Returns the role of an account, or of the rule that has admitted its person.
    pub(crate) fn role_of<'s>(&'s self, account: &'s Account) -> Option<&'s str> {
        let Some(person) = &account.logins.identity else {
            return account.role();
        };
        let (_, settings) = self
            .providers
            .iter()
            .find(|(provider, _)| provider.id == person.provider)?;
        let named = settings.rule_for(person.groups.as_ref()?)?.role.as_ref()?;
        self.roles
            .keys()
            .map(String::as_str)
            .find(|name| name.eq_ignore_ascii_case(named))
    }

    /// Returns the command by which an account follows its role or its provider; `None` if it does already.
    pub(crate) fn correction(&self, account: &Account) -> Option<RegistryCommand> {
        if let Some(person) = &account.logins.identity {
            let mut providers = self.providers.iter();
            let (provider, settings) = providers.find(|(provider, _)| provider.id == person.provider)?;
            return People::new(self.registry, provider, settings).correction(account);
        }
        let role = self.roles.get(account.role()?)?;
        let checked = role.correction(account).transpose()?.and_then(|change| {
            let command = RegistryCommand::UpdateAccount {
                association: account.association,
                id: account.id,
                change,
            };
            self.registry.resolve(&command).map(|_| command)
        });
        // The edit has checked each account, so this one got a conflicting override at the same time.
        checked
            .inspect_err(|error| {
                tracing::error!(
                    association = %account.association,
                    account = account.username,
                    role = role.name,
                    %error,
                    "cannot apply a role to its account; remove the account's override, and save the role again"
                );
            })
            .ok()
    }

    /// Returns the corrections of the first accounts after an ID.
    async fn next_batch(&self, association: AssociationId, after: u64) -> Result<Batch, Error> {
        let state = self.registry.association_state(association);
        let mut batch = Batch::default();
        let mut bytes = 0;
        let mut slice = Slice::first();
        for account in state.into_iter().flat_map(|state| state.accounts_after(after)) {
            slice.renew(Party::Association(association)).await;
            let Some(command) = self.correction(account) else {
                continue;
            };
            // The next person must find this root taken.
            let has_new_root =
                matches!(&command, RegistryCommand::UpdateAccount { change, .. } if change.chroot.is_some());
            bytes += to_json(&command)?.len();
            batch.commands.push(command);
            if has_new_root || batch.commands.len() == GRANT_BATCH_COUNT || bytes >= GRANT_BATCH_MAX_BYTES {
                batch.end = Some(account.id);
                break;
            }
        }
        Ok(batch)
    }
}

/// Corrects all accounts of an association. Must run on a shard, where it takes turns.
///
/// # Errors
///
/// Those of [`RegistryWriter::submit`]; [`Error::Conflict`] if other requests keep changing the same accounts.
pub async fn apply_grants(
    registrar: &RegistryWriter,
    folders: &FolderCreator,
    author: Author,
    association: AssociationId,
) -> Result<(), Error> {
    let mut position = Some(0);
    let mut conflicts = 0;
    while let Some(after) = position {
        let registry = registrar.current();
        let batch = Grants::of(&registry, association)?
            .next_batch(association, after)
            .await?;
        let author = Author {
            time_ms: clock::now_ms(),
            ..author.clone()
        };
        match submit_batch(registrar, folders, author, association, batch.commands).await {
            Ok(()) => position = batch.end,
            Err(Error::Conflict(_) | Error::NotFound(_)) if conflicts < GRANT_CONFLICTS_MAX_COUNT => {
                conflicts += 1
            }
            Err(Error::NotFound(detail)) => return Err(Error::Conflict(detail)),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Changes accounts in one command, and then creates the directories of their new folders.
pub(crate) async fn submit_batch(
    registrar: &RegistryWriter,
    folders: &FolderCreator,
    author: Author,
    association: AssociationId,
    commands: Vec<RegistryCommand>,
) -> Result<(), Error> {
    if commands.is_empty() {
        return Ok(());
    }
    wait_for_history(registrar, association, commands.len()).await;
    let ids: Vec<_> = commands
        .iter()
        .filter_map(|command| match command {
            RegistryCommand::UpdateAccount { id, .. } => Some(*id),
            _ => None,
        })
        .collect();
    let before = registrar.current();
    let submitted = registrar
        .submit(RegistryCommand::batch(author, association, commands))
        .await;
    // Also after a conflict: another node has made the same change, and may still be creating the folders.
    let after = registrar.current();
    let changed = ids.iter().filter_map(|id| {
        before
            .account(association, *id)
            .zip(after.account(association, *id))
    });
    let paths = changed.flat_map(|(old, new)| new_folders(Some(old), new));
    folders.create(association, paths.collect(), None).await;
    submitted.map(drop)
}

/// Waits a moment until the history has room for so many changes. A full queue would drop their events.
pub(crate) async fn wait_for_history(registrar: &RegistryWriter, association: AssociationId, count: usize) {
    let deadline = clock::monotonic() + HISTORY_ROOM_WAIT;
    let is_full = || registrar.current().audit_of(association).count() + count >= AUDIT_ENTRIES_MAX_COUNT / 2;
    while is_full() && clock::monotonic() < deadline {
        uring::sleep(clock::TICK / 10).await;
    }
}

/// Returns the jobs that would stop after a command that changes a role or a provider.
pub(crate) fn stopped_by_grant(
    registrar: &RegistryWriter,
    caller: &Principal,
    command: RegistryCommand,
) -> Result<DependentsJson, Error> {
    let association = caller.association;
    let mut planned = Registry::clone(&registrar.current());
    planned.apply(&command)?;
    let grants = Grants::of(&planned, association)?;
    let jobs = Job::all(&planned, association);
    let owners: BTreeSet<_> = jobs.filter_map(|job| account_of_creator(job.facts().2)).collect();
    let corrections = owners
        .iter()
        .filter_map(|id| grants.correction(planned.account(association, *id)?));
    let commands: Vec<_> = std::iter::once(command).chain(corrections).collect();
    stopped_by(registrar, Some(caller), association, &commands)
}

impl Api {
    /// Corrects the accounts of an association after a request has changed a role or a provider.
    pub(crate) async fn apply_grants(&self, author: Author, association: AssociationId) -> Result<(), Error> {
        let edits = &self.engines.running_edits;
        edits.0.lock().push(association);
        let _running = RunningEdit(edits, association);
        match apply_grants(&self.registrar, &self.admin.folder_creator(), author, association).await {
            // The home node repeats this until it succeeds.
            Err(Error::Conflict(_)) => Ok(()),
            applied => applied,
        }
    }
}
