//! Requests to directories. They run on a thread that starts with the first one.
//!
//! Each login has a connection of its own, so no state of one person's bind can reach another person.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::runtime_thread::RuntimeThread;
use filegrid_base::stop_signal::StopSignal;
use filegrid_common::registry::Resource;
use filegrid_common::tasks;
use filegrid_outbound::Connector;
use filegrid_tree::AssociationId;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use uuid::Uuid;

use super::people::{Absence, Member, Session, Verdict};
use crate::limits::{DIRECTORY_LOGINS_MAX_COUNT, PROVIDER_TIMEOUT, SERVER_TIMEOUT};
use crate::{Person, ProviderSettings, ProviderTest};

/// Directory with all that requests to it need.
pub struct Directory {
    /// The provider in the registry.
    pub resource: Arc<Resource>,
    /// Its settings, [with their roles](ProviderSettings::with_roles).
    pub settings: ProviderSettings,
    /// Password of its `bindDn`.
    pub bind_password: Option<String>,
}

/// Client of all directories. Shared by all shards.
pub struct DirectoryClient {
    connector: Connector,
    thread: OnceLock<Result<RuntimeThread, String>>,
    /// State of the directory of each association that has used one.
    states: Mutex<HashMap<AssociationId, Arc<ServerState>>>,
}

/// What this process knows about the servers of one revision of a directory.
struct ServerState {
    provider: (Uuid, u64),
    connector: Connector,
    turns: Semaphore,
    /// Index of the URL that has worked last. Otherwise each login would wait for a dead first server.
    first_url: AtomicUsize,
    health: Mutex<DirectoryHealth>,
}

/// State of a directory, as this process has seen it. Times are Unix milliseconds.
#[derive(Debug, Clone, Default)]
pub struct DirectoryHealth {
    /// Time of the last reply.
    pub last_success_at: Option<i64>,
    /// Start and cause of a failure of all servers.
    pub outage: Option<(i64, String)>,
    /// Start and cause of what has kept the last recheck from deciding about everybody.
    pub recheck_fault: Option<(i64, String)>,
}

/// Result of the test of a directory.
#[derive(Serialize)]
pub struct DirectoryTest {
    /// Its stages.
    #[serde(flatten)]
    pub test: ProviderTest,
    /// Groups of the person, as the directory spells them.
    pub groups: Vec<String>,
    /// The person, if the test has named and found one.
    #[serde(skip)]
    pub person: Option<Person>,
}

impl DirectoryClient {
    /// Creates a client. `connector` limits the networks that directories may use.
    #[must_use]
    pub fn new(connector: Connector) -> Arc<Self> {
        Arc::new(Self {
            connector,
            thread: OnceLock::new(),
            states: Mutex::default(),
        })
    }

    fn state_of(&self, provider: &Resource) -> Arc<ServerState> {
        let new = || {
            Arc::new(ServerState {
                provider: (provider.id, provider.revision),
                connector: self.connector.for_customer(),
                turns: Semaphore::new(DIRECTORY_LOGINS_MAX_COUNT),
                first_url: AtomicUsize::new(0),
                health: Mutex::default(),
            })
        };
        let mut states = self.states.lock();
        let state = states.entry(provider.association).or_insert_with(new);
        if state.provider != (provider.id, provider.revision) {
            *state = new();
        }
        Arc::clone(state)
    }

    /// Returns the state of a directory since its last change.
    #[must_use]
    pub fn health(&self, provider: &Resource) -> DirectoryHealth {
        self.state_of(provider).health.lock().clone()
    }

    /// Notes the end of a recheck, with what has kept it from deciding about everybody.
    pub fn note_recheck(&self, provider: &Resource, fault: Option<String>) {
        continue_fault(&mut self.state_of(provider).health.lock().recheck_fault, fault);
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        let wait = async |mut signal: StopSignal| signal.stopped().await;
        let thread = self
            .thread
            .get_or_init(|| RuntimeThread::start("directories", wait));
        let thread = thread.as_ref().map_err(|error| Error::Internal(error.clone()))?;
        let task = thread.runtime().spawn(tasks::boxed(work));
        task.await.map_err(|_| unavailable("the node is stopping"))?
    }

    /// Checks a password, and returns its person; `None` for a refusal, whose reason only the log has.
    ///
    /// The directory receives the password only if `admits` accepts the person. So strangers can lock out nobody who
    /// has no access from their network.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if no server works, [`Error::Unauthorized`] for a password that must be changed.
    pub async fn log_in(
        &self,
        directory: Arc<Directory>,
        name: String,
        password: String,
        admits: impl Fn(&Person) -> Result<(), String> + Send + Sync + 'static,
    ) -> Result<Option<Person>, Error> {
        let state = self.state_of(&directory.resource);
        let work = async move {
            let turn = timeout(PROVIDER_TIMEOUT, state.turns.acquire()).await;
            let _turn = turn.map_err(|_| unavailable("too many logins are waiting for it"))?;
            let name = &name;
            let password = &password;
            let admits = &admits;
            let check = |mut session: Session| async move {
                let member = match session.find_named(name).await? {
                    Ok(member) => member,
                    Err(absence) => return Ok(Err(absence.into_reason())),
                };
                if let Err(reason) = admits(&member.person) {
                    return Ok(Err(reason));
                }
                Ok(Ok((session.check_password(&member, password).await?, member)))
            };
            // The cause names servers and accounts of the directory, which strangers must not learn.
            let outage = |_| unavailable("none of its servers works; try again, or ask your administrator");
            let reason = match state.on_first_server(&directory, check).await.map_err(outage)? {
                Ok((Verdict::Right, member)) => return Ok(Some(member.person)),
                Ok((Verdict::Outdated, _)) => {
                    let detail = "the directory demands a new password; change it there, and log in again";
                    return Err(Error::Unauthorized(detail.to_owned()));
                }
                Ok((Verdict::Wrong(text), _)) => format!("the directory refuses the password: {text}"),
                Err(reason) => reason,
            };
            // People type their password into the field for the name, so the log does not repeat it.
            tracing::info!(association = %directory.resource.association, reason, "login by LDAP refused");
            Ok(None)
        };
        self.run(work).await
    }

    /// Returns the person of each subject: `None` after leaving, or why the directory does not tell.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if no server works, or if the directory seems empty.
    pub async fn look_up(
        &self,
        directory: Arc<Directory>,
        subjects: Vec<String>,
    ) -> Result<Vec<Result<Option<Person>, String>>, Error> {
        let state = self.state_of(&directory.resource);
        let work = async move {
            let mut results = Vec::new();
            while results.len() < subjects.len() {
                let begin = |mut session: Session| async move {
                    let has_guids = session.find_anybody().await?.has_guid();
                    Ok((session, has_guids))
                };
                let begun = state.on_first_server(&directory, begin).await;
                let (mut session, has_guids) = begun.map_err(|cause| state.fail_recheck(cause))?;
                for subject in subjects.iter().skip(results.len()) {
                    let found = in_time(session.find_subject(subject, has_guids)).await;
                    let is_broken = found.is_err();
                    results.push(match found {
                        Ok(Ok(member)) => Ok(Some(member.person)),
                        Ok(Err(Absence::Left(_))) => Ok(None),
                        Ok(Err(Absence::Unclear(cause))) | Err(cause) => Err(cause),
                    });
                    if is_broken {
                        break;
                    }
                }
            }
            Ok(results)
        };
        self.run(work).await
    }

    /// Returns a fault if a rule names a group that does not exist.
    ///
    /// A renamed or moved group has another name.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if no server works, or if the directory seems empty.
    pub async fn check_groups(&self, directory: Arc<Directory>) -> Result<Option<String>, Error> {
        let state = self.state_of(&directory.resource);
        let work = async move {
            let check = |mut session: Session| async move {
                session.find_anybody().await?;
                // A group that the server refuses to look up must not keep those who have left from being closed.
                Ok(session.find_missing_group().await.unwrap_or_else(Some))
            };
            let checked = state.on_first_server(&directory, check).await;
            checked.map_err(|cause| state.fail_recheck(cause))
        };
        self.run(work).await
    }

    /// Checks each server and the groups of the rules, and looks a person up.
    ///
    /// Sends no password of a person.
    ///
    /// # Errors
    ///
    /// If the node is stopping.
    pub async fn test(
        &self,
        directory: Arc<Directory>,
        name: Option<String>,
    ) -> Result<DirectoryTest, Error> {
        // The settings may be unsaved, so the test leaves the health of the saved ones alone.
        let connector = self.connector.for_customer();
        let work = async move {
            let mut test = ProviderTest::new();
            let mut working = None;
            for url in &directory.settings.urls {
                let opened = in_time(async {
                    let mut session = Session::open(&connector, &directory, url).await?;
                    session.find_anybody().await.map(|_| session)
                });
                let result = opened
                    .await
                    .map(|session| working = working.take().or(Some(session)));
                let result = result.map(|()| format!("{url} accepts the login, and lists people"));
                test.note("server", result.map_err(|cause| format!("{url}: {cause}")));
            }
            let mut member = None;
            if let Some(mut session) = working {
                let missing = in_time(session.find_missing_group()).await;
                let checked = missing.and_then(|missing| missing.map_or(Ok(()), Err));
                test.note(
                    "groups",
                    checked.map(|()| "the groups of all rules exist".to_owned()),
                );
                if let Some(name) = name {
                    let found = in_time(session.find_named(&name)).await;
                    let found = found.and_then(|found| found.map_err(Absence::into_reason));
                    test.note(
                        "person",
                        found
                            .as_ref()
                            .map(|found| found.dn.clone())
                            .map_err(String::clone),
                    );
                    member = found.ok();
                }
            }
            let (person, groups) = member
                .map(|Member { person, groups, .. }| (person, groups))
                .unzip();
            Ok(DirectoryTest {
                test,
                groups: groups.unwrap_or_default(),
                person,
            })
        };
        self.run(work).await
    }
}

impl ServerState {
    /// Notes a fault that lasts until the next recheck.
    ///
    /// An outage already ends with the next login that gets a reply.
    fn fail_recheck(&self, cause: String) -> Error {
        let error = unavailable(&cause);
        continue_fault(&mut self.health.lock().recheck_fault, Some(cause));
        error
    }

    /// Runs requests on one server after the other until one answers, and notes an outage if none does.
    async fn on_first_server<T, F: Future<Output = Result<T, String>>>(
        &self,
        directory: &Arc<Directory>,
        work: impl Fn(Session) -> F,
    ) -> Result<T, String> {
        let urls = directory.settings.urls.iter().enumerate();
        let first = self.first_url.load(Ordering::Relaxed);
        let mut causes = Vec::new();
        for (index, url) in urls.clone().skip(first).chain(urls.take(first)) {
            let attempt = async { work(Session::open(&self.connector, directory, url).await?).await };
            match in_time(attempt).await {
                Ok(result) => {
                    self.first_url.store(index, Ordering::Relaxed);
                    let mut health = self.health.lock();
                    health.last_success_at = Some(clock::now_ms());
                    health.outage = None;
                    return Ok(result);
                }
                Err(cause) => causes.push(format!("{url}: {cause}")),
            }
        }
        let cause = causes.join("; ");
        let mut health = self.health.lock();
        if health.outage.is_none() {
            tracing::info!(association = %directory.resource.association, cause, "the directory does not work");
        }
        continue_fault(&mut health.outage, Some(cause.clone()));
        Err(cause)
    }
}

/// Replaces the cause of a fault, and keeps its start.
fn continue_fault(fault: &mut Option<(i64, String)>, cause: Option<String>) {
    let since_ms = fault
        .as_ref()
        .map_or_else(clock::now_ms, |(since_ms, _)| *since_ms);
    *fault = cause.map(|cause| (since_ms, cause));
}

async fn in_time<T>(request: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let late = |_| format!("no reply within {} seconds", SERVER_TIMEOUT.as_secs());
    timeout(SERVER_TIMEOUT, request).await.map_err(late)?
}

fn unavailable(cause: &str) -> Error {
    Error::Unavailable {
        detail: format!("cannot use the directory: {cause}"),
        retry_after: Duration::from_secs(5),
    }
}
