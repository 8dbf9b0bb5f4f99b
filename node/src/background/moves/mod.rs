//! Moves associations between nodes. `docs/reasons/moves.md` has the protocol.
//!
//! | module | contents |
//! |---|---|
//! | `next_step` | the work that follows from the registry and the log, also after a crash |
//! | `attempt` | one attempt of the source |
//! | `connection` | messages between source and destination |

mod attempt;
mod connection;
#[cfg(test)]
mod model;
mod next_step;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_base::{clock, uring};
use filegrid_cluster::relay::NodeConnectionPool;
use filegrid_common::registry::{Association, MoveCommand, MovePhase, RegistryCommand};
use filegrid_http::relay::MoveHandler;
use filegrid_store::{Committer, Residence, ResidenceState};
use filegrid_tree::AssociationId;

use self::next_step::{MoveStep, next_step};
use super::{Background, SHORT_PAUSE};
use crate::limits::{MOVE_BACKOFF, MOVE_POLL};

/// Moves of the associations of a shard's logs.
struct Moves {
    shard: Rc<Background>,
    links: Rc<NodeConnectionPool>,
    /// Associations with a task.
    running: RefCell<BTreeSet<AssociationId>>,
    /// Residences for which this start has removed the rows that a move has left.
    cleaned: RefCell<BTreeMap<AssociationId, Option<Residence>>>,
    /// Version of the registry that was searched for moves.
    searched: Cell<u64>,
}

/// Work on the move of one association.
struct Mover {
    moves: Rc<Moves>,
    committer: Rc<Committer>,
    key: AssociationId,
}

impl Background {
    /// Starts to follow the moves in the registry, and returns the handler for associations that arrive.
    pub(crate) fn start_moves(self: &Rc<Self>, links: Rc<NodeConnectionPool>) -> MoveHandler {
        if self.context.role.term().is_some() {
            let moves = Rc::new(Moves {
                shard: Rc::clone(self),
                links,
                running: RefCell::default(),
                cleaned: RefCell::default(),
                searched: Cell::new(0),
            });
            self.spawn(async move |shard| {
                let search = async || {
                    moves.search();
                    Ok(())
                };
                shard.repeat("moves", SHORT_PAUSE, search).await
            });
        }
        let shard = Rc::downgrade(self);
        Box::new(move |key, version, connection| {
            Box::pin(connection::serve(shard.clone(), key, version, connection))
        })
    }

    /// Sends a command, and returns the association as it is afterwards.
    async fn change_move(
        &self,
        key: AssociationId,
        command: MoveCommand,
    ) -> Result<Option<Arc<Association>>, Error> {
        self.context
            .registrar
            .submit(RegistryCommand::Move { key, command })
            .await?;
        Ok(self.association(key))
    }

    fn association(&self, key: AssociationId) -> Option<Arc<Association>> {
        Some(Arc::clone(
            self.context
                .registry
                .current()
                .association_state(key)?
                .association(),
        ))
    }
}

impl Moves {
    /// Starts a task for each association that needs one.
    fn search(self: &Rc<Self>) {
        let (shard, version) = (&self.shard, self.shard.context.registry.version());
        let registry = shard.context.registry.current();
        let mut keys = Vec::new();
        if self.searched.replace(version) != version && registry.replication().is_some() {
            let all = registry.associations().map(|state| state.association());
            keys.extend(all.filter(|row| row.moving.is_some()).map(|row| row.key));
        }
        for (log, committer) in shard.committers.iter() {
            let moving = keys
                .iter()
                .copied()
                .filter(|key| shard.store.log_of(*key) == *log);
            for key in moving.chain(committer.moved_associations()) {
                let mover = Mover {
                    moves: Rc::clone(self),
                    committer: Rc::clone(committer),
                    key,
                };
                if mover.is_needed() && self.running.borrow_mut().insert(key) {
                    // The tasks of a node with replicas end with its shard.
                    uring::spawn(mover.run());
                }
            }
        }
    }
}

impl Mover {
    fn shard(&self) -> &Background {
        &self.moves.shard
    }

    fn next_step(&self, residence: Option<Residence>) -> Option<MoveStep> {
        let (node, association) = (
            self.shard().context.cluster.node(),
            self.shard().association(self.key),
        );
        let is_cleaned = self.moves.cleaned.borrow().get(&self.key) == Some(&residence);
        next_step(node, association.as_deref(), residence)
            .filter(|step| *step != MoveStep::Clean || !is_cleaned)
    }

    fn is_needed(&self) -> bool {
        let context = &self.shard().context;
        let is_expected = context
            .registry
            .current()
            .move_of(self.key)
            .is_some_and(|moving| moving.to == context.cluster.node());
        is_expected || self.next_step(self.committer.residence(self.key)).is_some()
    }

    async fn run(self) {
        let (mut backoff, mut reported) = (MOVE_BACKOFF, String::new());
        while self.is_needed() {
            let Err(error) = self.step().await else {
                continue;
            };
            if matches!(error, Error::Fenced) {
                return;
            }
            if !error.retry_helps() && reported != error.to_string() {
                reported = error.to_string();
                tracing::warn!(association = %self.key, %error, "cannot continue a move; retrying");
            }
            // Clients wait in the later phases, and the operator may change the move.
            let before = self.shard().association(self.key);
            let holds_clients = self
                .shard()
                .context
                .registry
                .has_reached(self.key, MovePhase::Draining);
            let end = clock::monotonic()
                + if holds_clients {
                    SHORT_PAUSE
                } else {
                    backoff.next_delay()
                };
            while clock::monotonic() < end && self.shard().association(self.key) == before {
                uring::sleep(SHORT_PAUSE).await;
            }
        }
        self.moves.running.borrow_mut().remove(&self.key);
    }

    async fn step(&self) -> Result<(), Error> {
        let (shard, committer, key) = (self.shard(), &self.committer, self.key);
        let residence = committer.residence(key);
        let Some(step) = self.next_step(residence) else {
            uring::sleep(MOVE_POLL).await;
            return Ok(());
        };
        // After a start the registry may be older than the log.
        if step != MoveStep::Clean {
            shard.change_move(key, MoveCommand::Confirm).await?;
            if self.next_step(residence).as_ref() != Some(&step) {
                return Ok(());
            }
        }
        let replace = |new| committer.replace_residence(key, residence, new);
        match step {
            MoveStep::Send => self.send().await?,
            MoveStep::Report => {
                return Err(Error::Conflict(
                    "a forced primary has only an unfinished copy; download its files into a new association"
                        .to_owned(),
                ));
            }
            MoveStep::Open(generation) => {
                let created_at = shard.association(key).and_then(|row| row.created_at);
                shard.context.gate.load_arrived(&shard.store, key)?;
                replace(residence.map(|old| Residence {
                    state: ResidenceState::Home,
                    generation,
                    created_at,
                    ..old
                }))
                .await?;
            }
            MoveStep::Abandon => {
                replace(residence.map(|old| Residence {
                    state: ResidenceState::Gone,
                    ..old
                }))
                .await?
            }
            MoveStep::Clean => {
                committer.clean_after_move(key).await?;
                self.moves.cleaned.borrow_mut().insert(key, residence);
            }
            MoveStep::Forget => {
                committer.clean_after_move(key).await?;
                replace(None).await?;
                self.moves.cleaned.borrow_mut().remove(&key);
            }
            MoveStep::Propose(command) => {
                // A replaced primary may know an old residence.
                shard.context.registry.confirm_primary().await?;
                shard.change_move(key, command.clone()).await?;
                tracing::info!(association = %key, ?command, "settled the home node of an association");
            }
        }
        Ok(())
    }
}
