//! Stops the logins at a target after a refusal, so that the partner does not lock the account.
//!
//! All users of a target on a node share one [`LoginRecord`]. Each association that uses the target stores a copy, and
//! the newest copy counts. A refusal holds for one revision of the target: saving the target changes the revision,
//! and rotating the secrets key does not.

use std::sync::{Arc, Weak};
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::clock;
use filegrid_common::registry::Resource;
use filegrid_common::tasks;
use filegrid_store::{Consumer, EventLog};
use filegrid_tree::AssociationId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use crate::{ErrorCause, TargetError, Targets};

/// Time after a failed login in which no other is tried. Servers block clients that fail too often.
const FAILED_PAUSE: Duration = Duration::from_secs(2);

/// Refused login of a target, after which no login has succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetFault {
    /// Reason of the last refusal.
    pub cause: String,
    /// Time of the first refusal in Unix milliseconds.
    pub since: i64,
    /// False if one further login is permitted.
    pub is_stopped: bool,
}

/// Stored state of the logins at a target. The default is that of a target which was never refused.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LoginRecord {
    /// Unix milliseconds. It rises with each change, even if the clock is set back.
    changed_at: i64,
    refusal: Option<Refusal>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Refusal {
    cause: String,
    since: i64,
    /// Revision of the target that must not log in; `None` if a person has permitted a try.
    stopped_revision: Option<u64>,
}

impl LoginRecord {
    /// Returns the key of an association's copy.
    #[must_use]
    pub fn row(association: AssociationId, target: Uuid) -> Vec<u8> {
        Consumer::Target.key(&[association.as_bytes(), target.as_bytes(), b"l"])
    }

    /// Reads an association's copy. An unreadable one counts as missing, which costs one login.
    #[must_use]
    pub fn read(rows: &EventLog, association: AssociationId, target: Uuid) -> Self {
        let mut found: Option<Self> = None;
        let _ = rows.view().get(&Self::row(association, target), &mut |value| {
            found = serde_json::from_slice(value).ok();
        });
        found.unwrap_or_default()
    }
}

/// Lock that is held during a login. It contains the last failure that no [`LoginRecord`] has.
type LoginTurn = tokio::sync::Mutex<Option<(Instant, TargetError)>>;

/// State of the logins at a target, for all its revisions and associations.
pub(crate) struct TargetLogins {
    owner: AssociationId,
    id: Uuid,
    registry: Arc<RegistryCache>,
    rows: Weak<EventLog>,
    record: watch::Sender<LoginRecord>,
    unstored: Mutex<Unstored>,
}

#[derive(Default)]
struct Unstored {
    /// True if a test may log in once. Flows stay stopped meanwhile.
    is_tested: bool,
    /// Highest revision that was refused.
    refused_revision: u64,
    /// Lock of one revision, so that a silent server delays no login at a corrected address.
    turn: (u64, Arc<LoginTurn>),
}

impl TargetLogins {
    fn revision(&self) -> Option<u64> {
        let registry = self.registry.current();
        let target = registry.usable_resource(self.owner, self.id);
        target.map(|target| target.revision)
    }

    /// Adopts the copy of an association if it is newer, as after a start or a move.
    fn load(&self, association: AssociationId) {
        let Some(rows) = self.rows.upgrade() else { return };
        let stored = LoginRecord::read(&rows, association, self.id);
        self.record.send_if_modified(|record| {
            let is_newer = stored.changed_at > record.changed_at;
            if is_newer {
                *record = stored;
            }
            is_newer
        });
    }

    fn change(&self, change: impl FnOnce(Option<Refusal>) -> Option<Refusal>) {
        self.record.send_if_modified(|record| {
            let refusal = change(record.refusal.clone());
            let is_changed = refusal != record.refusal;
            if is_changed {
                let changed_at = clock::now_ms().max(record.changed_at + 1);
                *record = LoginRecord { changed_at, refusal };
            }
            is_changed
        });
    }

    fn fault(&self) -> Option<TargetFault> {
        let refusal = self.record.borrow().refusal.clone()?;
        Some(TargetFault {
            is_stopped: refusal.stopped_revision == self.revision(),
            cause: refusal.cause,
            since: refusal.since,
        })
    }
}

/// Permits the logins of an open target. The default permits all, for settings that are in no registry.
#[derive(Clone, Default)]
pub(crate) struct LoginGate {
    target: Option<(AssociationId, Arc<TargetLogins>)>,
    revision: u64,
    pub(crate) turn: Arc<LoginTurn>,
}

impl LoginGate {
    fn logins(&self) -> Option<&TargetLogins> {
        self.target.as_ref().map(|(_, logins)| &**logins)
    }

    /// Returns true if no login has succeeded since the last refusal.
    pub(crate) fn has_fault(&self) -> bool {
        self.logins()
            .is_some_and(|logins| logins.record.borrow().refusal.is_some())
    }

    /// Fails unless a login is permitted.
    pub(crate) fn check(&self) -> Result<(), TargetError> {
        let Some((association, logins)) = &self.target else {
            return Ok(());
        };
        logins.load(*association);
        let (fault, is_outdated) = (logins.fault(), logins.revision() != Some(self.revision));
        let unstored = logins.unstored.lock();
        match fault {
            Some(fault) if fault.is_stopped && !unstored.is_tested => Err(TargetError::of_login(fault.cause)),
            // Work that began before a repair still has the wrong password.
            fault if is_outdated && (fault.is_some() || self.revision <= unstored.refused_revision) => Err(
                TargetError::temporary("the settings of the target have changed meanwhile"),
            ),
            _ => Ok(()),
        }
    }

    /// Stops the target, unless it has other settings by now.
    pub(crate) fn note_refusal(&self, cause: &str) {
        let Some(logins) = self.logins() else { return };
        let mut unstored = logins.unstored.lock();
        unstored.refused_revision = unstored.refused_revision.max(self.revision);
        if logins.revision() == Some(self.revision) {
            unstored.is_tested = false;
            logins.change(|old| {
                Some(Refusal {
                    cause: cause.to_owned(),
                    since: old.map_or_else(clock::now_ms, |old| old.since),
                    stopped_revision: Some(self.revision),
                })
            });
        }
    }

    /// Ends the fault of the target, unless it has other settings by now.
    pub(crate) fn note_success(&self) {
        if let Some(logins) = self.logins()
            && logins.revision() == Some(self.revision)
        {
            logins.change(|_| None);
        }
    }

    /// Begins or ends a test, which may log in once although the target is stopped.
    pub(crate) fn set_tested(&self, is_tested: bool) {
        if let Some(logins) = self.logins() {
            logins.unstored.lock().is_tested = is_tested;
        }
    }

    /// Runs a login if it is permitted, after all earlier ones have ended.
    ///
    /// A login that has begun runs to its end even if the future is dropped, because the server counts it too.
    pub(crate) async fn log_in<T: Send + 'static>(
        &self,
        login: impl Future<Output = Result<T, TargetError>> + Send + 'static,
    ) -> Result<T, TargetError> {
        let begun = Instant::now();
        let mut failure = Arc::clone(&self.turn).lock_owned().await;
        self.check()?;
        // A failure during the wait counts too, or each association would wait for the timeouts of all others.
        if let Some((at, error)) = &*failure
            && begun < *at + FAILED_PAUSE
        {
            return Err(error.clone());
        }
        let gate = self.clone();
        let task = tasks::spawn(async move {
            let result = login.await;
            match (&result, gate.logins()) {
                (Ok(_), _) => gate.note_success(),
                (Err(error), Some(logins)) if error.cause == ErrorCause::Login => {
                    // No association has the health of such a target.
                    if logins.owner.is_nil() {
                        tracing::warn!(id = %logins.id, cause = error.text, "a target of the operator has stopped");
                    }
                    gate.note_refusal(&error.text);
                }
                (Err(error), _) => *failure = Some((Instant::now(), error.clone())),
            }
            result
        });
        task.await
            .unwrap_or_else(|_| Err(TargetError::temporary("the node is stopping")))
    }
}

impl Targets {
    /// Sets the rows with the stored [`LoginRecord`]s, before any target is used.
    ///
    /// The caller keeps them alive: the store refers to the targets, so a strong reference would form a cycle.
    pub fn set_rows(&self, rows: &Arc<EventLog>) {
        let _ = self.rows.set(Arc::downgrade(rows));
    }

    /// Returns false if a refused login has stopped a target.
    #[must_use]
    pub fn may_log_in(&self, association: AssociationId, target: Uuid) -> bool {
        self.fault(association, target)
            .is_none_or(|fault| !fault.is_stopped)
    }

    /// Returns the open refusal of a target. Only a successful login ends it.
    #[must_use]
    pub fn fault(&self, association: AssociationId, target: Uuid) -> Option<TargetFault> {
        self.find_logins(association, target)?.fault()
    }

    /// Permits one further login at a stopped target. Several calls before that login still permit one.
    pub fn allow_try(&self, association: AssociationId, target: Uuid) {
        if let Some(logins) = self.find_logins(association, target) {
            logins.change(|old| {
                old.map(|old| Refusal {
                    stopped_revision: None,
                    ..old
                })
            });
        }
    }

    /// Ends the fault of an object store, which has no login, after it has served a request.
    pub fn note_served(&self, association: AssociationId, target: Uuid) {
        if let Some(cached) = self.open.lock().get(&(association, target))
            && cached.target.has_metadata()
            && cached.target.gate.has_fault()
        {
            cached.target.gate.note_success();
        }
    }

    /// Waits until a running login at a target has ended.
    pub async fn wait_for_login(&self, association: AssociationId, target: Uuid) {
        if let Some(logins) = self.find_logins(association, target) {
            let turn = Arc::clone(&logins.unstored.lock().turn.1);
            drop(turn.lock().await);
        }
    }

    /// Returns the record of a target and its changes, for storing them; `None` if the target is missing.
    #[must_use]
    pub fn watch_logins(
        &self,
        association: AssociationId,
        target: Uuid,
    ) -> Option<watch::Receiver<LoginRecord>> {
        Some(self.find_logins(association, target)?.record.subscribe())
    }

    pub(crate) fn gate(&self, association: AssociationId, target: &Resource) -> LoginGate {
        let logins = self.logins_of(association, target);
        let mut unstored = logins.unstored.lock();
        if unstored.turn.0 != target.revision {
            unstored.turn = (target.revision, Arc::default());
        }
        LoginGate {
            target: Some((association, Arc::clone(&logins))),
            revision: target.revision,
            turn: Arc::clone(&unstored.turn.1),
        }
    }

    fn find_logins(&self, association: AssociationId, target: Uuid) -> Option<Arc<TargetLogins>> {
        let target = self.find(association, target).ok()?;
        Some(self.logins_of(association, &target))
    }

    fn logins_of(&self, association: AssociationId, target: &Resource) -> Arc<TargetLogins> {
        let (key, mut all) = ((target.association, target.id), self.logins.lock());
        // Deleted targets are removed before the table grows.
        if all.len() == all.capacity() && !all.contains_key(&key) {
            all.retain(|_, logins| logins.revision().is_some());
        }
        let logins = Arc::clone(all.entry(key).or_insert_with(|| {
            Arc::new(TargetLogins {
                owner: target.association,
                id: target.id,
                registry: Arc::clone(&self.registry),
                rows: self.rows.get().cloned().unwrap_or_default(),
                record: watch::channel(LoginRecord::default()).0,
                unstored: Mutex::default(),
            })
        }));
        drop(all);
        logins.load(association);
        logins
    }
}
