//! Rules of moves.

use filegrid_tree::AssociationId;

use super::{ResolvedCommand, done, replaced};
use crate::limits::{DESCRIPTION_MAX_BYTES, MOVES_MAX_COUNT};
use crate::registry::{
    Association, AssociationMove, Home, MoveCommand, MovePhase, Registry, RegistryError, Row,
};

impl Registry {
    pub(super) fn change_move(
        &self,
        key: AssociationId,
        command: &MoveCommand,
    ) -> Result<ResolvedCommand, RegistryError> {
        let old = match self.require_association(key) {
            Err(_) if *command == MoveCommand::Confirm => return Ok(done(Vec::new())),
            state => &**state?.association(),
        };
        let (mut new, mut rows) = (old.clone(), Vec::new());
        let generation = old.home.map_or(0, |home| home.generation) + 1;
        let running = |version: u64, phases: &[MovePhase]| {
            let is_meant =
                |moving: &AssociationMove| moving.version == version && phases.contains(&moving.phase);
            old.moving
                .clone()
                .filter(is_meant)
                .ok_or_else(|| refusal(old, "the move has changed meanwhile"))
        };
        match *command {
            MoveCommand::Confirm => {}
            // The destination may be gone. It has served nobody, but may have shipped its background work.
            MoveCommand::Begin { to, .. }
                if old
                    .moving
                    .as_ref()
                    .is_some_and(|moving| (moving.from, moving.phase) == (to, MovePhase::Switched)) =>
            {
                (new.home, new.moving) = (Some(Home { node: to, generation }), None);
                rows = self.compare(to)?.rows;
            }
            MoveCommand::Begin { to, interrupts } => new.moving = self.begin_move(old, to, interrupts)?,
            MoveCommand::Advance {
                version,
                phase: phase @ MovePhase::Switched,
                ..
            } => {
                let moving = running(version, &[MovePhase::Frozen])?;
                new.home = Some(Home {
                    node: moving.to,
                    generation,
                });
                new.moving = Some(AssociationMove { phase, ..moving });
            }
            MoveCommand::Advance {
                version,
                phase,
                ref obstacle,
            } => {
                let mut obstacle = obstacle.replace(char::is_control, " ");
                obstacle.truncate(obstacle.floor_char_boundary(DESCRIPTION_MAX_BYTES));
                new.moving = Some(AssociationMove {
                    version: version + 1,
                    phase,
                    obstacle,
                    ..running(
                        version,
                        &[MovePhase::Copying, MovePhase::Draining, MovePhase::Frozen],
                    )?
                });
            }
            MoveCommand::Finish(version) => {
                new.moving = running(version, &[MovePhase::Switched]).map(|_| None)?
            }
            MoveCommand::Return(version) => {
                let moving = running(version, &[MovePhase::Switched])?;
                new.home = Some(Home {
                    node: moving.from,
                    generation,
                });
                new.moving = Some(AssociationMove {
                    version: version + 1,
                    phase: MovePhase::Frozen,
                    ..moving
                });
            }
            MoveCommand::Reclaim {
                node,
                generation: claimed,
            } => {
                if claimed >= generation {
                    (new.home, new.moving) = (
                        Some(Home {
                            node,
                            generation: claimed,
                        }),
                        None,
                    );
                    // The cluster has rejected the changes of that node.
                    rows = self.compare(node)?.rows;
                }
            }
        }
        rows.extend(replaced(old, new, Row::Association));
        Ok(done(rows))
    }

    fn begin_move(
        &self,
        association: &Association,
        to: u64,
        interrupts: bool,
    ) -> Result<Option<AssociationMove>, RegistryError> {
        let refuse = |reason: &str| Err(refusal(association, reason));
        let Some(from) = association.home.map(|home| home.node) else {
            return refuse("it has no home node");
        };
        match &association.moving {
            Some(moving) if moving.to == to => {
                return Ok(Some(AssociationMove {
                    interrupts,
                    ..moving.clone()
                }));
            }
            Some(moving) if moving.phase >= MovePhase::Frozen => {
                return refuse("it is in the last step of another move; try again after that");
            }
            _ if to == from => return Ok(None),
            _ if association.retired => return refuse("it is being deleted"),
            _ => {}
        }
        if let Some(node) = [from, to].into_iter().find(|node| self.group(*node).is_none()) {
            return refuse(&format!(
                "the node {node:016x} has no group; `group list` shows all"
            ));
        }
        self.check_not_drained(to)?;
        let moving = self
            .associations()
            .filter(|state| state.association().moving.is_some());
        if association.moving.is_none() && moving.count() >= MOVES_MAX_COUNT {
            return refuse(&format!(
                "{MOVES_MAX_COUNT} others are moving, the maximum; wait for one"
            ));
        }
        Ok(Some(AssociationMove {
            from,
            to,
            version: self.revision(),
            phase: MovePhase::Copying,
            interrupts,
            obstacle: String::new(),
        }))
    }
}

fn refusal(association: &Association, reason: &str) -> RegistryError {
    RegistryError::Conflict(format!(
        "cannot move the association {}: {reason}",
        association.key
    ))
}
