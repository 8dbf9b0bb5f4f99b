//! Groups: lists them, enables them, and changes their replicas.

use std::time::Duration;

use filegrid_common::registry::{Group, GroupChange, RegistryCommand, Replication};
use filegrid_meta::node_api::{GROUPS, Overview, ReplicaReport, member_without_groups};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::client::{OperatorClient, RETRY_PAUSE_MS, TIMEOUT_S, reply_within};
use crate::group_list::{describe_forced, name, settings_line, show_all, show_one};
use crate::output::CommandOutput;
use crate::pending_work::{PendingWork, ProgressLines};

/// Time in which a new leader hears of all running nodes.
const NODES_WAIT: Duration = Duration::from_secs(5);

/// Reason why a learner is not forced.
const INCOMPLETE: &str = "its replica has no complete copy; start a node that has one, or add --accept-incomplete to \
                          give up the files that it lacks";

impl OperatorClient {
    pub(crate) async fn overview(&self) -> Result<Overview, String> {
        self.request(GROUPS, Vec::new()).await
    }

    /// Returns an overview in which no node counts as down only because the leader is new.
    pub(crate) async fn complete_overview(&self) -> Result<Overview, String> {
        let deadline = Instant::now() + NODES_WAIT;
        loop {
            let overview = self.overview().await?;
            if !overview.is_partial || overview.groups.is_empty() || Instant::now() >= deadline {
                return Ok(overview);
            }
            sleep(Duration::from_millis(RETRY_PAUSE_MS)).await;
        }
    }

    pub(crate) async fn change(&self, command: &RegistryCommand) -> Result<(), String> {
        let done = self.propose(command).await?;
        done.map(drop).map_err(|refusal| refusal.to_string())
    }

    /// Lists the groups with their replicas.
    ///
    /// # Errors
    ///
    /// Message with the cause, if no member replies.
    pub async fn list_groups(&self) -> Result<CommandOutput, String> {
        Ok(show_all(&self.complete_overview().await?))
    }

    /// Enables groups, if all members and nodes know them.
    ///
    /// # Errors
    ///
    /// Names a member or node that is too old or does not reply.
    pub async fn enable_groups(&self) -> Result<CommandOutput, String> {
        self.check_members().await?;
        let deadline = Instant::now() + NODES_WAIT;
        loop {
            let overview = self.overview().await?;
            match overview.missing_node() {
                _ if overview.replication.is_some() => break,
                None => {
                    self.change(&RegistryCommand::SetReplication(Replication::default()))
                        .await?
                }
                Some(_) if Instant::now() < deadline => sleep(Duration::from_millis(RETRY_PAUSE_MS)).await,
                Some(node) => {
                    return Err(format!(
                        "cannot enable groups: node {node:016x} is stopped, is older than 0.3.0, or has no relay; \
                         correct that, or run `node remove` if it is gone for good"
                    ));
                }
            }
        }
        let text = "groups are enabled; `group list` shows when they have their replicas\n";
        Ok(CommandOutput::new(text.to_owned(), json!({ "enabled": true })))
    }

    /// Checks that each member knows groups. An older one would stop at their first command.
    async fn check_members(&self) -> Result<(), String> {
        let mut members = self.settings.members.clone();
        for member in &self.settings.members {
            if let Ok(status) = reply_within(TIMEOUT_S, self.client.status(member)).await {
                members = status.destinations();
                break;
            }
        }
        member_without_groups(&self.client, &members)
            .await
            .map_or(Ok(()), |member| {
                Err(format!(
                    "cannot change the cluster for groups: member {member} is stopped or older than 0.3.0; \
                 start or upgrade it"
                ))
            })
    }

    /// Changes the settings of replication.
    ///
    /// # Errors
    ///
    /// Message with the cause, if groups are not enabled or a value is not allowed.
    pub async fn set_replication(
        &self,
        change: impl FnOnce(&mut Replication),
    ) -> Result<CommandOutput, String> {
        let old = self.overview().await?.replication;
        let mut new = old.ok_or("groups are not enabled; run `cluster enable-groups` first")?;
        change(&mut new);
        self.change(&RegistryCommand::SetReplication(new)).await?;
        Ok(CommandOutput::new(settings_line(new), json!(new)))
    }

    /// Changes the replicas of a group, and shows it.
    ///
    /// # Errors
    ///
    /// Message with the cause, which tells if the change may have been made.
    pub async fn change_group(&self, id: u64, change: GroupChange) -> Result<CommandOutput, String> {
        // Only members that know groups have a row for one.
        if !self.overview().await?.groups.contains_key(&id) {
            return Err(format!(
                "the group {id:016x} does not exist; `group list` shows all"
            ));
        }
        self.change(&RegistryCommand::ChangeGroup { id, change }).await?;
        Ok(show_one(&self.complete_overview().await?, id))
    }

    /// Returns the overview once a new leader knows which nodes run.
    async fn settled_overview(&self) -> Result<Overview, String> {
        // A leader of 0.3 does not say that it is new.
        sleep(Duration::from_secs(2)).await;
        self.complete_overview().await
    }

    /// Makes the replica of a node the primary of a group, and accepts the loss of all that it lacks.
    ///
    /// # Errors
    ///
    /// Also if it is a learner or is stopped, while another replica in sync runs; or if it is a learner without a
    /// complete copy, unless the caller `accepts_incomplete`.
    pub async fn force_primary(
        &self,
        id: u64,
        node: u64,
        accepts_incomplete: bool,
    ) -> Result<CommandOutput, String> {
        let overview = self.settled_overview().await?;
        let refuse = |reason: &str| {
            Err(format!(
                "cannot make node {node:016x} the primary of group {id:016x}: {reason}"
            ))
        };
        let mut warning = String::new();
        if let Some(group) = overview.groups.get(&id).filter(|group| group.has_replica(node)) {
            let may_serve = group.in_sync.contains_key(&node) && overview.running.contains(&node);
            if let Some(running) = overview.able_replica(group).filter(|_| !may_serve) {
                return refuse(&format!(
                    "node {running:016x} runs and is in sync, and its newer changes would be lost; stop that node \
                     first if its replica is the wrong one"
                ));
            }
            if is_incomplete(&overview, group, node) && !accepts_incomplete {
                return refuse(INCOMPLETE);
            }
            if let Some(newer) = newer_node(&overview, group, node) {
                warning =
                    format!("  warning: node {newer:016x} has a newer copy, which will be overwritten\n");
            }
        }
        let mut output = self.change_group(id, GroupChange::ForcePrimary(node)).await?;
        output.text += &(describe_forced(&overview, id, node) + &warning);
        Ok(output)
    }

    /// Makes the replicas of a node primary in all groups that no replica in sync can serve.
    ///
    /// Leaves out the groups that [`OperatorClient::force_primary`] would refuse, and those with a newer copy on
    /// another running node.
    ///
    /// # Errors
    ///
    /// As for [`OperatorClient::change_group`].
    pub async fn force_all_primaries(
        &self,
        node: u64,
        accepts_incomplete: bool,
    ) -> Result<CommandOutput, String> {
        let (overview, mut notes) = (self.settled_overview().await?, String::new());
        let is_unserved = |group: &&Group| group.has_replica(node) && overview.able_replica(group).is_none();
        for group in overview.groups.values().filter(is_unserved) {
            let id = group.id;
            notes += &if is_incomplete(&overview, group, node) && !accepts_incomplete {
                format!("left out group {id:016x}: {INCOMPLETE}\n")
            } else if let Some(newer) = newer_node(&overview, group, node) {
                format!("left out group {id:016x}: node {newer:016x} has a newer copy; choose that node\n")
            } else {
                self.change_group(id, GroupChange::ForcePrimary(node)).await?;
                format!(
                    "forced group {id:016x}, which serves in a few seconds\n{}",
                    describe_forced(&overview, id, node)
                )
            };
        }
        let mut output = self.list_groups().await?;
        if notes.is_empty() {
            notes =
                format!("forced no group: each group of node {node:016x} has a running replica in sync\n");
        }
        output.text += &notes;
        Ok(output)
    }

    /// Drains a node, and waits for `patience` until its replicas have moved to other nodes.
    ///
    /// # Errors
    ///
    /// Message with the cause, also if the node still has replicas after that time.
    pub async fn remove_node(&self, node: u64, patience: Option<Duration>) -> Result<CommandOutput, String> {
        self.remove_node_showing(node, patience, ProgressLines::new(false))
            .await
    }

    /// Works like [`OperatorClient::remove_node`], and shows what it waits for.
    pub(crate) async fn remove_node_showing(
        &self,
        node: u64,
        patience: Option<Duration>,
        mut progress: ProgressLines,
    ) -> Result<CommandOutput, String> {
        // With groups all members know the command, and one of them may be lost together with the node.
        if !self
            .overview()
            .await
            .is_ok_and(|overview| overview.replication.is_some())
        {
            self.check_members().await?;
        }
        self.change(&RegistryCommand::RemoveNode { node }).await?;
        let begun = Instant::now();
        let text = loop {
            let overview = self.overview().await?;
            let left = overview.groups.values().filter(|group| group.has_replica(node));
            let pending = PendingWork::of_groups(&overview, left.clone()).map(|pending| pending.text);
            let (left, pending) = (left.count(), pending.unwrap_or_default());
            match patience {
                _ if !overview.groups.contains_key(&node) => {
                    break "is drained; it has no group, so its files stay there";
                }
                _ if left == 0 => {
                    break "has no replicas, and can be switched off; `cluster rebalance` spreads its associations";
                }
                None => break "is being removed; `group list` shows where its replicas go",
                Some(patience) if begun.elapsed() >= patience => {
                    return Err(format!(
                        "node {node:016x} still has {left} replicas, and its removal continues: {pending}"
                    ));
                }
                Some(_) => progress.note(&format!("{left} replicas are left; {pending}")),
            }
            sleep(Duration::from_millis(RETRY_PAUSE_MS)).await;
        };
        Ok(CommandOutput::new(
            format!("node {node:016x} {text}\n"),
            json!({ "id": name(node) }),
        ))
    }
}

/// Returns true for a learner that reports no usable copy.
fn is_incomplete(overview: &Overview, group: &Group, node: u64) -> bool {
    let report = overview.report_of(group.id, node);
    group.learners.contains(&node) && report.is_some_and(ReplicaReport::is_partial)
}

/// Returns a node whose copy of a group has more changes than that of `node`.
fn newer_node(overview: &Overview, group: &Group, node: u64) -> Option<u64> {
    let (own, (newest, copy)) = (
        overview.report_of(group.id, node)?.copy?,
        overview.newest_copy(group)?,
    );
    (copy.changes > own.changes).then_some(newest)
}
