//! One attempt of the source of a move: copies, waits for a gap between the clients, and switches.

use std::cell::Cell;
use std::pin::pin;

use filegrid_base::error::Error;
use filegrid_base::{clock, uring};
use filegrid_common::registry::{AssociationMove, MoveCommand, MovePhase};
use filegrid_files::ClientUse;
use filegrid_store::{MoveSender, Residence, ResidenceState};
use futures::future::{Either, select};

use super::Mover;
use super::connection::{Destination, residence_of};
use crate::background::SHORT_PAUSE;
use crate::limits::{
    MOVE_BACKOFF, MOVE_DRAIN_MAX, MOVE_FROZEN_MAX, MOVE_LAST_ROUND_MAX, MOVE_POLL, MOVE_QUIET,
};

const TOO_BUSY: &str =
    "changes arrive as fast as they are copied; raise catch_up_mib_s, or limit the association";
const IN_USE: &str = "clients are transferring files, see `session list`; wait, or use --interrupt";

/// Attempt with the version of the move that its last command has set.
struct Attempt<'m> {
    mover: &'m Mover,
    version: Cell<u64>,
}

impl Mover {
    /// Tries to move the association, and otherwise serves it again.
    pub(super) async fn send(&self) -> Result<(), Error> {
        let attempt = self.reopen(None).await?;
        let Err(error) = attempt.run().await else {
            return Ok(());
        };
        self.reopen(Some(error.to_string())).await?;
        Err(error)
    }

    fn moving(&self) -> Result<AssociationMove, Error> {
        let context = &self.shard().context;
        let moving = context.registry.current().move_of(self.key).cloned();
        let is_own = |moving: &AssociationMove| {
            moving.from == context.cluster.node() && moving.phase < MovePhase::Switched
        };
        moving.filter(is_own).ok_or_else(Error::moving)
    }

    /// Ends all earlier attempts, whose switch may be on its way, and only then takes changes again.
    async fn reopen(&self, obstacle: Option<String>) -> Result<Attempt<'_>, Error> {
        let moving = self.moving()?;
        let (attempt, obstacle) = (
            Attempt {
                mover: self,
                version: moving.version.into(),
            },
            obstacle.unwrap_or(moving.obstacle),
        );
        if !self.committer.owns(self.key) {
            attempt.advance(moving.phase, &obstacle).await?;
            self.set_state(ResidenceState::Home).await?;
        }
        attempt.advance(MovePhase::Copying, &obstacle).await?;
        Ok(attempt)
    }

    async fn set_state(&self, state: ResidenceState) -> Result<(), Error> {
        let association = self.shard().association(self.key).ok_or_else(Error::moving)?;
        let (old, new) = (
            self.committer.residence(self.key),
            Residence {
                state,
                ..residence_of(&association)
            },
        );
        Ok(self.committer.replace_residence(self.key, old, Some(new)).await?)
    }
}

impl Attempt<'_> {
    /// Returns the move, unless somebody else has changed it.
    fn moving(&self) -> Result<AssociationMove, Error> {
        let moving = self.mover.moving()?;
        (moving.version == self.version.get())
            .then_some(moving)
            .ok_or_else(Error::moving)
    }

    async fn advance(&self, phase: MovePhase, obstacle: &str) -> Result<(), Error> {
        let (version, obstacle) = (self.version.get(), obstacle.to_owned());
        let command = MoveCommand::Advance {
            version,
            phase,
            obstacle,
        };
        self.mover.shard().change_move(self.mover.key, command).await?;
        self.version.set(version + 1);
        Ok(())
    }

    /// Runs work until it ends, or somebody else changes the move.
    async fn while_current<T>(
        &self,
        work: impl Future<Output = Result<T, impl Into<Error>>>,
    ) -> Result<T, Error> {
        let is_frozen = self.moving()?.phase == MovePhase::Frozen;
        let (mut work, begun) = (pin!(work), clock::monotonic());
        loop {
            if let Either::Left((done, _)) = select(work.as_mut(), pin!(uring::sleep(SHORT_PAUSE))).await {
                return done.map_err(Into::into);
            }
            self.moving()?;
            if is_frozen && clock::monotonic() - begun > MOVE_FROZEN_MAX {
                return Err(Error::Conflict("the last round has taken too long".to_owned()));
            }
        }
    }

    async fn run(&self) -> Result<(), Error> {
        let (mover, shard, key) = (self.mover, self.mover.shard(), self.mover.key);
        let context = &shard.context;
        context.lifecycle.prepare_move(key).await?;
        let rate = u64::from(context.config.raw.catch_up_mib_s) << 20;
        let link = Destination::connect(&mover.moves.links, key, &self.moving()?, rate).await?;
        let mut sender = self
            .while_current(MoveSender::begin(&shard.store, key, link))
            .await?;
        self.wait_for_gap(&mut sender).await?;
        context.lifecycle.prepare_move(key).await?;
        self.advance(MovePhase::Frozen, "").await?;
        context.gate.end_sessions(key);
        mover.set_state(ResidenceState::Leaving).await?;
        sender.link.rate = None;
        self.while_current(async {
            sender.finish(self.version.get()).await?;
            // The cluster rejects the changes of a former home node.
            context.cluster.catch_up(mover.committer.number()).await
        })
        .await?;
        self.advance(MovePhase::Switched, "").await
    }

    /// Sends rounds until one is short, and all requests have ended while new ones wait.
    async fn wait_for_gap(&self, sender: &mut MoveSender<Destination>) -> Result<(), Error> {
        let (mut backoff, mut next_drain, mut last_round) = (MOVE_BACKOFF, clock::monotonic(), None);
        loop {
            // Before the round, which then has the file of a long upload.
            let (begun, client_use) = (clock::monotonic(), self.client_use());
            self.while_current(sender.send_changes()).await?;
            let (round, moving) = (clock::monotonic() - begun, self.moving()?);
            let is_shrinking = last_round.replace(round).is_none_or(|last| round < last);
            let is_short = round <= MOVE_LAST_ROUND_MAX;
            if is_short && (moving.interrupts || (client_use < ClientUse::Lasting && begun >= next_drain)) {
                self.advance(MovePhase::Draining, &moving.obstacle).await?;
                if self.drain().await || moving.interrupts {
                    return Ok(());
                }
                next_drain = clock::monotonic() + MOVE_DRAIN_MAX + backoff.next_delay();
            }
            let obstacle = match (is_short, is_shrinking) {
                (true, _) => IN_USE,
                (false, true) => "",
                (false, false) => TOO_BUSY,
            };
            if self.moving()?.phase != MovePhase::Copying || moving.obstacle != obstacle {
                self.advance(MovePhase::Copying, obstacle).await?;
            }
            uring::sleep(SHORT_PAUSE.saturating_sub(round)).await;
        }
    }

    fn client_use(&self) -> ClientUse {
        self.mover.shard().context.gate.client_use(self.mover.key)
    }

    /// Waits until no request has run for a moment. Returns false if that takes too long.
    async fn drain(&self) -> bool {
        let begun = clock::monotonic();
        let mut used = begun;
        while used - begun < MOVE_DRAIN_MAX {
            uring::sleep(MOVE_POLL).await;
            if self.client_use() != ClientUse::Idle {
                used = clock::monotonic();
            } else if clock::monotonic() - used >= MOVE_QUIET {
                return true;
            }
        }
        false
    }
}
