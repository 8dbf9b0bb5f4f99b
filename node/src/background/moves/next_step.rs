//! Decides what a node does about a move, from the registry and the residence in its log. Pure.

use filegrid_common::registry::{Association, MoveCommand, MovePhase};
use filegrid_store::Residence;
use filegrid_store::ResidenceState::{Arrived, Arriving, Gone, Home, Leaving};

/// Work of a node for an association.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum MoveStep {
    /// Make an attempt as the source.
    Send,
    /// Take changes, as the home node in a generation.
    Open(u64),
    /// Keep an incomplete or old copy closed, and let the operator decide.
    Report,
    /// Give up the copy.
    Abandon,
    /// Remove the rows that a move has left.
    Clean,
    /// Do that, and remove the residence.
    Forget,
    /// Send a command to the cluster.
    Propose(MoveCommand),
}

/// Returns the next step; `None` if others have to act. The registry must be newer than the residence.
pub(super) fn next_step(
    node: u64,
    association: Option<&Association>,
    residence: Option<Residence>,
) -> Option<MoveStep> {
    let state = residence.map(|residence| residence.state);
    let is_same =
        |row: &&Association| residence.is_none_or(|residence| residence.created_at == row.created_at);
    let Some(row) = association.filter(is_same) else {
        return match state? {
            // It may be the only copy, and the cluster restored from an old backup.
            Leaving => association?
                .home
                .filter(|home| home.node == node)
                .map(|home| MoveStep::Open(home.generation)),
            Arriving | Arrived => Some(MoveStep::Abandon),
            Home | Gone => Some(MoveStep::Forget),
        };
    };
    let (home, generation) = (row.home?, residence.map_or(0, |residence| residence.generation));
    let (is_home, is_older) = (home.node == node, generation < home.generation);
    match state {
        // In both cases the cluster was restored to a time before a move.
        Some(Home | Leaving) if generation > home.generation => {
            return Some(MoveStep::Propose(MoveCommand::Reclaim { node, generation }));
        }
        Some(Gone) if is_home && !is_older => return Some(MoveStep::Clean),
        _ => {}
    }
    let moving = row
        .moving
        .as_ref()
        .filter(|moving| [moving.from, moving.to].contains(&node));
    if let Some(moving) = moving.filter(|moving| moving.phase == MovePhase::Switched) {
        let is_final = residence.is_some_and(|residence| residence.attempt == moving.version);
        return is_home.then_some(match state {
            Some(Arrived) if is_final => MoveStep::Open(home.generation),
            Some(Home | Leaving) if !is_older => MoveStep::Propose(MoveCommand::Finish(moving.version)),
            _ => MoveStep::Propose(MoveCommand::Return(moving.version)),
        });
    }
    match state {
        None | Some(Home | Leaving) if is_home && moving.is_some() => Some(MoveStep::Send),
        None => None,
        Some(Leaving) if is_home => Some(MoveStep::Open(home.generation)),
        Some(Leaving) => is_older.then_some(MoveStep::Abandon),
        // A forced primary has an older state, which is all that is left.
        Some(Arriving | Arrived) if is_home && is_older => Some(MoveStep::Report),
        Some(Arriving | Arrived) => (is_home || moving.is_none()).then_some(MoveStep::Abandon),
        Some(Gone) if is_home => Some(MoveStep::Forget),
        Some(Home | Gone) => Some(MoveStep::Clean),
    }
}
