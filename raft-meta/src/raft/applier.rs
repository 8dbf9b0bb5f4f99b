//! Adapter between openraft and the state machine.

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, LogIdOptionExt, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::{Mutex, OwnedMutexGuard, watch};

use super::snapshot::SnapshotData;
use super::type_config::{Answers, Id, Mark, Snapshot, SnapshotMeta, StoredMembers, Types};
use crate::blocking::spawn_blocking;
use crate::limits::APPLY_INLINE_MAX_BYTES;
use crate::state_machine::{MachineError, MachineInstall, StateMachine};

/// The state machine, with a lock that serialises its changes.
pub(crate) struct Applier {
    machine: Arc<dyn StateMachine>,
    /// Held while entries are applied, the state is synced, or a snapshot is installed.
    turn: Arc<Mutex<()>>,
    persisted: watch::Sender<Persisted>,
}

/// Progress of the synced state.
#[derive(Default)]
struct Persisted {
    /// Number of entries whose result is synced.
    entries: u64,
    /// True once openraft has dropped the state machine, so that it installs no further snapshot.
    has_stopped: bool,
}

/// Implements openraft's state machine. Caches the mark, which openraft reads often.
pub(crate) struct OpenraftAdapter {
    applier: Arc<Applier>,
    mark: Mark,
}

/// Creates snapshots for openraft.
pub(crate) struct Builder(Arc<Applier>);

fn mark_of(bytes: Option<&[u8]>) -> Result<Mark, MachineError> {
    let damaged = || MachineError::Damaged("cannot decode the mark".to_owned());
    bytes.map_or_else(
        || Ok(Mark::default()),
        |bytes| Mark::read(bytes).ok_or_else(damaged),
    )
}

/// Runs blocking work on a thread where it delays nobody.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MachineError> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
        .map_err(io::Error::other)
}

impl Applier {
    pub(crate) fn new(machine: Arc<dyn StateMachine>) -> Arc<Self> {
        Arc::new(Self {
            machine,
            turn: Arc::default(),
            persisted: watch::Sender::default(),
        })
    }

    async fn turn(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.turn).lock_owned().await
    }

    /// Waits until the synced state covers the entry at `index`, and syncs it if needed.
    ///
    /// The entry is applied, or part of a snapshot. Returns false if the state machine stops instead.
    pub(crate) async fn persist_upto(&self, index: u64) -> io::Result<bool> {
        if self.persisted.borrow().entries <= index {
            let turn = self.turn().await;
            self.persist(&turn).await?;
        }
        let mut persisted = self.persisted.subscribe();
        let ended = persisted.wait_for(|now| now.entries > index || now.has_stopped);
        Ok(ended.await.is_ok_and(|now| now.entries > index))
    }

    /// Records that the result of a number of entries is synced.
    pub(super) fn set_persisted(&self, entries: u64) {
        self.persisted
            .send_modify(|now| now.entries = now.entries.max(entries));
    }

    async fn persist(&self, _turn: &OwnedMutexGuard<()>) -> io::Result<()> {
        let machine = Arc::clone(&self.machine);
        let applied = blocking(move || {
            let applied = machine.applied()?;
            machine.persist()?;
            Ok(applied)
        })
        .await?;
        let mark = mark_of(applied.as_deref()).map_err(io::Error::other)?;
        self.set_persisted(mark.applied.next_index());
        Ok(())
    }

    /// Returns a snapshot of the current rows.
    async fn view(&self) -> io::Result<Snapshot> {
        let machine = Arc::clone(&self.machine);
        let view = blocking(move || machine.snapshot()).await?;
        let mark = mark_of(view.mark()).map_err(io::Error::other)?;
        Ok(Snapshot {
            meta: mark.into(),
            snapshot: SnapshotData::Outgoing(view),
        })
    }

    /// Applies commands and returns their replies.
    ///
    /// Small batches run on the current thread, because a hand-over would take longer.
    async fn apply(
        &self,
        commands: Vec<Option<Vec<u8>>>,
        bytes: usize,
        mark: Vec<u8>,
    ) -> io::Result<Vec<Vec<u8>>> {
        if bytes <= APPLY_INLINE_MAX_BYTES {
            return self.machine.apply(commands, &mark).map_err(io::Error::other);
        }
        let machine = Arc::clone(&self.machine);
        blocking(move || machine.apply(commands, &mark)).await
    }
}

impl OpenraftAdapter {
    pub(crate) fn new(applier: Arc<Applier>) -> Result<Self, MachineError> {
        let applied = applier.machine.applied()?;
        let mark = mark_of(applied.as_deref())?;
        Ok(Self { applier, mark })
    }

    /// Returns the last applied entry.
    pub(crate) fn applied(&self) -> Option<Id> {
        self.mark.applied
    }

    /// Prepares the state machine for the rows of a snapshot.
    pub(crate) async fn begin_receiving_snapshot(&self) -> io::Result<Box<dyn MachineInstall>> {
        let machine = Arc::clone(&self.applier.machine);
        blocking(move || machine.install()).await
    }
}

impl Drop for OpenraftAdapter {
    fn drop(&mut self) {
        self.applier.persisted.send_modify(|now| now.has_stopped = true);
    }
}

impl RaftStateMachine<Types> for OpenraftAdapter {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<Id>, StoredMembers)> {
        Ok((self.mark.applied, self.mark.members.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut commands = Vec::new();
        let mut bytes = 0;
        // Number of commands per entry; `None` for an entry without commands.
        let mut counts = Vec::new();
        let mut responders = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            responders.push(responder);
            self.mark.applied = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => {
                    commands.push(None);
                    counts.push(None);
                }
                EntryPayload::Membership(members) => {
                    self.mark.members = StoredMembers::new(Some(entry.log_id), members);
                    commands.push(None);
                    counts.push(None);
                }
                EntryPayload::Normal(list) => {
                    let split = list.split().ok_or_else(|| {
                        io::Error::other(format!("cannot decode the commands of entry {}", entry.log_id))
                    })?;
                    bytes += list.0.len();
                    counts.push(Some(split.len()));
                    commands.extend(split.into_iter().map(|command| Some(command.to_vec())));
                }
            }
        }
        let expected = commands.len();
        let mark = self.mark.write();
        let turn = self.applier.turn().await;
        let answers = self.applier.apply(commands, bytes, mark).await?;
        drop(turn);
        if answers.len() != expected {
            let wrong = format!(
                "the state machine returned {} replies to {expected} commands",
                answers.len()
            );
            return Err(io::Error::other(MachineError::Damaged(wrong)));
        }
        let mut answers = answers.into_iter();
        for (count, responder) in counts.into_iter().zip(responders) {
            let own = match count {
                Some(count) => Answers(answers.by_ref().take(count).collect()),
                None => {
                    answers.next();
                    Answers::default()
                }
            };
            if let Some(responder) = responder {
                responder.send(own);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder(Arc::clone(&self.applier))
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let mark = Mark {
            applied: meta.last_log_id,
            members: meta.last_membership.clone(),
        };
        let turn = self.applier.turn().await;
        let (machine, bytes) = (Arc::clone(&self.applier.machine), mark.write());
        blocking(move || snapshot.finish(|| machine.install(), &bytes)).await?;
        drop(turn);
        self.applier.set_persisted(mark.applied.next_index());
        self.mark = mark;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        if self.mark.applied.is_none() {
            return Ok(None);
        }
        Ok(Some(self.applier.view().await?))
    }
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotData;

    /// Syncs the applied state, so that the log can be purged up to there. The live rows are the snapshot.
    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let turn = self.0.turn().await;
        self.0.persist(&turn).await?;
        self.0.view().await
    }
}
