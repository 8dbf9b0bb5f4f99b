//! `cluster rebalance`: shows the moves that separate the copies and even out the nodes, and runs them.
//!
//! Each step is one command, which the nodes complete by themselves. So an interrupted run leaves nothing to undo.

mod plan;
#[cfg(test)]
mod tests;

use std::time::Duration;

use filegrid_common::registry::{GroupChange, Registry, RegistryCommand};
use filegrid_meta::node_api::Overview;
use filegrid_tree::AssociationId;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use self::plan::{Step, plan};
use crate::client::{OperatorClient, RETRY_PAUSE_MS, TIMEOUT_S};
use crate::group_list::name;
use crate::output::{CommandOutput, size};
use crate::pending_work::{PendingWork, ProgressLines};

/// Choices of the operator for a rebalance.
#[derive(Debug, Clone, Copy, Default)]
pub struct RebalanceOptions {
    /// True to run the plan, false to only show it.
    pub runs: bool,
    /// True if no association may move.
    pub keeps_associations: bool,
    /// Time without progress after which the run ends.
    pub patience: Duration,
    /// True to print the progress on standard error.
    pub shows_progress: bool,
}

impl OperatorClient {
    /// Shows the plan that balances the cluster, or runs it.
    ///
    /// # Errors
    ///
    /// Names the step that has failed or is stuck, and the cause.
    pub async fn rebalance(&self, options: RebalanceOptions) -> Result<CommandOutput, String> {
        let mut overview = self.complete_overview().await?;
        overview
            .replication
            .ok_or("groups are not enabled; run `cluster enable-groups` first")?;
        let mut progress = ProgressLines::new(options.shows_progress);
        if options.runs {
            let settled = self.wait_until_settled(options.patience, &mut progress).await;
            overview = settled.map_err(|cause| format!("cannot rebalance: {cause}; nothing was moved"))?;
        }
        let associations = associations_of(&self.current_registry().await?);
        let movable = if options.keeps_associations {
            &[][..]
        } else {
            &associations
        };
        let steps = plan(&overview, movable);
        for (number, step) in (1..).zip(&steps).filter(|_| options.runs) {
            let title = format!("step {number} of {}", steps.len());
            progress.print(&format!("{title}: {}", describe(&overview, step)));
            let done = self.run_step(step, options.patience, &mut progress).await;
            done.map_err(|cause| format!("cannot complete {title}: {cause}"))?;
        }
        Ok(show(&overview, &steps, options.runs))
    }

    async fn run_step(
        &self,
        step: &Step,
        patience: Duration,
        progress: &mut ProgressLines,
    ) -> Result<(), String> {
        let mut wait = async || {
            self.wait_until_settled(patience, progress).await.map_err(|cause| {
                format!("{cause}; the nodes keep trying, `group list` shows that, and the command can be repeated")
            })
        };
        let is_done = match step {
            Step::Replica { improvement, .. } => {
                let (id, moving) = (improvement.group, improvement.moving);
                let change = GroupChange::MoveReplica(moving);
                self.change(&RegistryCommand::ChangeGroup { id, change }).await?;
                let group = wait().await?.groups.remove(&id);
                group.is_some_and(|group| group.has_replica(moving.to) && !group.has_replica(moving.from))
            }
            Step::Association { key, to, .. } => {
                self.move_association(*key, *to, false, Duration::ZERO).await?;
                wait().await?;
                self.current_registry().await?.is_home_node(*key, *to)
            }
        };
        let cancelled = "the move was cancelled; repeat the command for a new plan";
        is_done.then_some(()).ok_or_else(|| cancelled.to_owned())
    }

    /// Waits until each group has its copies and nothing moves, for as long as something is being copied.
    async fn wait_until_settled(
        &self,
        patience: Duration,
        progress: &mut ProgressLines,
    ) -> Result<Overview, String> {
        let mut proceeded = Instant::now();
        loop {
            let pending = match self.overview().await {
                Ok(overview) => match PendingWork::of_cluster(&overview) {
                    Some(pending) => pending,
                    None => return Ok(overview),
                },
                Err(error) => PendingWork::blocked(error),
            };
            if !pending.is_blocked {
                proceeded = Instant::now();
            } else if proceeded.elapsed() >= patience {
                return Err(format!(
                    "no progress for {} s: {}",
                    patience.as_secs(),
                    pending.text
                ));
            }
            progress.note(&pending.text);
            sleep(Duration::from_millis(RETRY_PAUSE_MS)).await;
        }
    }

    async fn current_registry(&self) -> Result<Registry, String> {
        let deadline = Instant::now() + Duration::from_secs(TIMEOUT_S);
        loop {
            match self.follow(Registry::default()).await {
                Ok(registry) => return Ok(registry),
                Err(error) if Instant::now() >= deadline => {
                    return Err(format!("cannot read the associations: {error}"));
                }
                Err(_) => self.client.use_next_member(),
            }
            sleep(Duration::from_millis(RETRY_PAUSE_MS)).await;
        }
    }
}

/// Returns the associations that can move, each with the group that it has after its running move.
fn associations_of(registry: &Registry) -> Vec<(AssociationId, u64)> {
    let rows = registry.associations().map(|state| state.association());
    let homes = rows.filter(|row| !row.retired).filter_map(|row| {
        let home = row.moving.as_ref().map_or(row.home?.node, |moving| moving.to);
        Some((row.key, home))
    });
    homes.collect()
}

fn reason(overview: &Overview, step: &Step) -> String {
    match step {
        Step::Replica { improvement, .. } => match &improvement.leaves {
            Some(domain) => format!("its copies share {domain}"),
            None => "that node has more replicas".to_owned(),
        },
        Step::Association { from, .. } if overview.is_leaving(*from) => "that node was removed".to_owned(),
        Step::Association { .. } => "that node has more associations".to_owned(),
    }
}

fn describe(overview: &Overview, step: &Step) -> String {
    let (moved, from, to, bytes) = match step {
        Step::Replica { improvement, bytes } => {
            let moved = format!("the replica of group {}", name(improvement.group));
            (moved, improvement.moving.from, improvement.moving.to, bytes)
        }
        Step::Association { key, from, to, bytes } => (format!("association {key}"), *from, *to, bytes),
    };
    let (from, to, reason) = (name(from), name(to), reason(overview, step));
    format!("move {moved} ({}) to {to} from {from}: {reason}", size(*bytes))
}

fn step_json(overview: &Overview, step: &Step) -> Value {
    let reason = reason(overview, step);
    match step {
        Step::Replica { improvement, bytes } => json!({
            "kind": "replica", "group": name(improvement.group), "from": name(improvement.moving.from),
            "to": name(improvement.moving.to), "bytes": bytes, "reason": reason,
        }),
        Step::Association { key, from, to, bytes } => json!({
            "kind": "association", "associationKey": key, "from": name(*from), "to": name(*to), "bytes": bytes,
            "reason": reason,
        }),
    }
}

/// Returns the circumstances that limit a plan.
fn notes(overview: &Overview) -> Vec<String> {
    let has_zone = |node: &u64| overview.sites.get(node).is_some_and(|site| !site.zone.is_empty());
    let staying = overview.nodes.values().filter(|node| !node.is_leaving);
    let has_zones = staying.clone().any(|node| has_zone(&node.id));
    let largest_bytes = overview.group_bytes.values().copied().max().unwrap_or(0);
    let of_nodes = staying.filter_map(|node| {
        let room_bytes = overview
            .room_bytes
            .get(&node.id)
            .filter(|bytes| **bytes <= largest_bytes);
        let state = if !overview.running.contains(&node.id) {
            "is down, and gets nothing".to_owned()
        } else if node.drained {
            "is drained, and gets nothing".to_owned()
        } else if has_zones && !has_zone(&node.id) {
            "has no zone, and is assumed to be in none of the others".to_owned()
        } else {
            format!("has room for only {}", size(*room_bytes?))
        };
        Some(format!("node {} {state}", name(node.id)))
    });
    let pending = PendingWork::of_cluster(overview).map(|work| format!("a run would wait: {}", work.text));
    of_nodes.chain(pending).collect()
}

fn show(overview: &Overview, steps: &[Step], has_run: bool) -> CommandOutput {
    let notes = notes(overview);
    let numbered = (1..).zip(steps).filter(|_| !has_run);
    let numbered = numbered.map(|(number, step)| format!("{number}. {}\n", describe(overview, step)));
    let mut text: String = numbered
        .chain(notes.iter().map(|note| format!("note: {note}\n")))
        .collect();
    text += &match (steps.len(), has_run) {
        (0, _) => "the cluster is balanced\n".to_owned(),
        (count, true) => format!("the cluster is balanced after {count} steps\n"),
        (_, false) => "nothing was changed; `cluster rebalance --run` runs the plan\n".to_owned(),
    };
    let steps: Vec<_> = steps.iter().map(|step| step_json(overview, step)).collect();
    CommandOutput::new(text, json!({ "steps": steps, "ran": has_run, "notes": notes }))
}
