//! People of an LDAP directory: their logins, their periodic recheck, and the test of the directory.

use std::sync::Arc;

use filegrid_auth::limits::DIRECTORY_LOGINS_WAITING_MAX_COUNT;
use filegrid_auth::{DirectoryLogin, Login, RegistryWriter};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{Author, FoundAccount, Registry, Resource};
use filegrid_http::exchange::Exchange;
use filegrid_jobs::{Fault, JobHealth, JobState, Subject};
use filegrid_providers::{Directory, DirectoryClient, DirectoryTest, Person};
use futures::{StreamExt as _, stream};
use serde::Serialize;

use super::people::People;
use crate::grants::submit_batch;
use crate::limits::{RECHECK_BATCH_COUNT, RECHECK_CONNECTIONS_COUNT};
use crate::resources::{acting_settings, directory_of};
use crate::{Api, FolderCreator, unavailable};

/// Connects the directories of associations with their accounts. Must run on a shard.
pub struct Directories<'a> {
    /// Submits changes of accounts.
    pub registrar: &'a RegistryWriter,
    /// Asks the directories.
    pub client: &'a DirectoryClient,
    /// Creates the folders that people get.
    pub folders: &'a FolderCreator,
}

#[derive(Serialize)]
struct TestJson {
    #[serde(flatten)]
    test: DirectoryTest,
    /// Index of the rule that admits the person.
    rule: Option<usize>,
}

/// Account, and the subject of its person.
struct Known {
    id: u64,
    subject: String,
}

impl Directories<'_> {
    /// Serves the logins that wait for a directory, as long as the node runs.
    pub async fn serve_logins(&self, login: &Login) {
        let Some(waiting) = login.take_directory_logins() else {
            return;
        };
        let serve = async |login: DirectoryLogin| {
            if !login.is_abandoned() {
                let result = self.log_in(&login).await;
                login.finish(result);
            }
        };
        waiting
            .for_each_concurrent(DIRECTORY_LOGINS_WAITING_MAX_COUNT, &serve)
            .await;
    }

    async fn log_in(&self, login: &DirectoryLogin) -> Result<Option<u64>, Error> {
        let directory = directory_of(self.registrar, Arc::clone(&login.provider))?;
        let admits = {
            let directory = Arc::clone(&directory);
            let registry = self.registrar.current();
            let client = login.client;
            move |person: &Person| match planned_account(&registry, &directory, person) {
                Ok(found) if client.may_use(&found) => Ok(()),
                Ok(_) => Err("the account is disabled, or may not use this network or protocol".to_owned()),
                Err(error) => Err(error.to_string()),
            }
        };
        let confirmed = self
            .client
            .log_in(directory, login.name.clone(), login.password.clone(), admits);
        let Some(person) = confirmed.await? else {
            return Ok(None);
        };
        let registry = self.registry_with(&login.provider)?;
        let settings = acting_settings(&registry, &login.provider)?;
        let people = People::new(&registry, &login.provider, &settings);
        let signed_on = people.sign_on(self.registrar, self.folders, &person, login.client.address);
        signed_on.await.map(Some)
    }

    /// Returns the present registry, unless the provider has changed while its directory was asked.
    fn registry_with(&self, provider: &Resource) -> Result<Arc<Registry>, Error> {
        let registry = self.registrar.current();
        let stored = registry.resource(provider.association, provider.id);
        if stored.is_none_or(|stored| stored.revision != provider.revision) {
            return Err(unavailable("the provider was changed meanwhile; try again"));
        }
        Ok(registry)
    }

    /// Closes the accounts of the people who have left a directory, and updates or reopens the others.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if the directory or the cluster does not work. That closes nobody.
    pub async fn recheck(&self, provider: Arc<Resource>) -> Result<(), Error> {
        let directory = directory_of(self.registrar, provider)?;
        let provider = &directory.resource;
        let mut fault = self.client.check_groups(Arc::clone(&directory)).await?;
        let registry = self.registrar.current();
        let known = registry.accounts_of(provider.association).filter_map(|account| {
            let person = account.logins.identity.as_deref()?;
            (person.provider == provider.id && !person.subject.is_empty()).then(|| Known {
                id: account.id,
                subject: person.subject.clone(),
            })
        });
        let look_up = async |batch: Vec<Known>| {
            let subjects = batch.iter().map(|known| known.subject.clone()).collect();
            let found = self.client.look_up(Arc::clone(&directory), subjects).await;
            found.map(|found| batch.into_iter().zip(found).collect::<Vec<_>>())
        };
        let batches = stream::iter(known).chunks(RECHECK_BATCH_COUNT).map(&look_up);
        let mut batches = std::pin::pin!(batches.buffer_unordered(RECHECK_CONNECTIONS_COUNT));
        while let Some(batch) = batches.next().await {
            let batch = batch?;
            let unclear = batch
                .iter()
                .find_map(|(known, found)| Some((known.id, found.as_ref().err()?)));
            fault = fault.or(unclear.map(|(id, cause)| format!("cannot recheck the account {id}: {cause}")));
            for (known, found) in &batch {
                if let Ok(person) = found {
                    self.follow(&directory, known, person.as_ref()).await?;
                }
            }
        }
        self.client.note_recheck(provider, fault);
        Ok(())
    }

    /// Makes an account follow what the directory says about its person.
    async fn follow(
        &self,
        directory: &Directory,
        known: &Known,
        person: Option<&Person>,
    ) -> Result<(), Error> {
        let provider = &directory.resource;
        let registry = self.registry_with(provider)?;
        // An administrator may have released the account, or bound it to somebody else.
        let account = registry
            .account(provider.association, known.id)
            .filter(|account| {
                let person = account.logins.identity.as_ref();
                person.is_some_and(|person| person.provider == provider.id && person.subject == known.subject)
            });
        // A role may have changed since the recheck began.
        let settings = acting_settings(&registry, provider)?;
        let people = People::new(&registry, provider, &settings);
        let Some(command) = account.and_then(|account| people.recheck(account, person)) else {
            return Ok(());
        };
        let author = Author::of_kind("system", clock::now_ms());
        match submit_batch(
            self.registrar,
            self.folders,
            author,
            provider.association,
            vec![command],
        )
        .await
        {
            // The account has changed meanwhile, most likely by a login. Closing one has no such condition.
            Err(Error::Conflict(_) | Error::NotFound(_)) => Ok(()),
            submitted => submitted,
        }
    }
}

fn planned_account(
    registry: &Registry,
    directory: &Directory,
    person: &Person,
) -> Result<FoundAccount, Error> {
    let state = registry.association_state(directory.resource.association);
    let state = state.ok_or_else(|| Error::NotFound("the association does not exist".to_owned()))?;
    // The login may have had another letter case.
    if (state.account_named(&person.name)).is_some_and(|account| account.logins.identity.is_none()) {
        return Err(Error::Conflict(
            "a local account has this name, and wins; rename it, or bind it to the provider".to_owned(),
        ));
    }
    Ok(FoundAccount {
        association: Arc::clone(state.association()),
        account: People::new(registry, &directory.resource, &directory.settings).planned_account(person)?,
    })
}

/// Returns the health of a directory whose home node this is.
pub(crate) fn health_of(client: &DirectoryClient, provider: &Resource) -> JobHealth {
    let health = client.health(provider);
    let remedy = "test the provider, and repair it or the directory";
    let faults = [("connect", health.outage), ("recheck", health.recheck_fault)];
    let faults = faults.into_iter().filter_map(|(stage, fault)| {
        let (since_ms, cause) = fault?;
        Some(Fault {
            stage: Some(stage.to_owned()),
            since: Some(since_ms),
            ..Fault::new(Subject::Job, JobState::Failing, cause, remedy)
        })
    });
    JobHealth {
        last_success_at: health.last_success_at,
        ..JobHealth::of(faults.collect())
    }
}

impl Api {
    pub(crate) fn directories<'a>(&'a self, folders: &'a FolderCreator) -> Directories<'a> {
        Directories {
            registrar: &self.registrar,
            client: &self.engines.directories,
            folders,
        }
    }

    /// Tests a directory, and shows the groups and the rule of the person that the request names.
    pub(crate) async fn test_directory(
        &self,
        exchange: &mut Exchange,
        provider: Arc<Resource>,
        username: Option<String>,
    ) -> Result<(), Error> {
        let directory = directory_of(&self.registrar, provider)?;
        let name = username.filter(|name| !name.is_empty());
        let mut test = self
            .engines
            .directories
            .test(Arc::clone(&directory), name)
            .await?;
        let mut rule = None;
        if let Some(person) = &test.person {
            let settings = &directory.settings;
            let admitting = settings.rule_for(&person.groups);
            rule = settings.rules.iter().position(|rule| Some(rule) == admitting);
            let outcome = match rule {
                Some(index) => describe_login(&self.registrar.current(), &directory, person)
                    .map(|account| format!("rule {} admits the person, {account}", index + 1)),
                None => Err("no rule names one of the person's groups".to_owned()),
            };
            test.test.note("rule", outcome);
        }
        self.json_of(exchange, &TestJson { test, rule }).await
    }
}

/// Returns the account that a person's login would reach, or the reason why it would fail.
fn describe_login(registry: &Registry, directory: &Directory, person: &Person) -> Result<String, String> {
    let found = planned_account(registry, directory, person).map_err(|error| error.to_string())?;
    if !found.is_active(clock::now_ms()) {
        return Err(format!(
            "the account {} is disabled, or has expired",
            found.account.username
        ));
    }
    Ok(format!(
        "as the account {} with the root {}",
        found.account.username, found.account.chroot
    ))
}
