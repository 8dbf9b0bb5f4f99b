//! Status of the members, and changes of membership.

use std::fmt::Write as _;
use std::time::Duration;

use filegrid_common::rpc::Destination;
use filegrid_meta::cluster_state::{RejectedChange, RejectedPage};
use filegrid_meta::config_files::listen;
use filegrid_meta::operator_api::{Producers, REJECTED};
use filegrid_meta::raft::{MembersChange, MembersError, Status};
use futures::future::join_all;
use serde_json::json;

use crate::client::{OperatorClient, reply_within};
use crate::output::CommandOutput;

/// Maximum time for the status of a member, in seconds, including the connection.
const STATUS_TIMEOUT_S: u64 = 5;
/// Maximum time for a change of membership, in seconds.
///
/// A new member receives all rows in this time, at some 100 MiB/s.
const CHANGE_TIMEOUT_S: u64 = 300;

/// Address of a member, and its status or the error.
type MemberStatus = (Destination, Result<Status, String>);

impl OperatorClient {
    /// Returns the state of the members and of the nodes' logs.
    ///
    /// # Errors
    ///
    /// Message with the causes, if no member replies.
    pub async fn status(&self) -> Result<CommandOutput, String> {
        let (view, told) = self.view().await?;
        let mut report = show(&self.settings.cluster, &view, &told);
        // The state of the members is shown even if none of them can report on the nodes.
        let patience = Duration::from_secs(STATUS_TIMEOUT_S);
        match tokio::time::timeout(patience, self.producers()).await {
            Ok(Ok(producers)) => add_producers(&mut report, &producers),
            Ok(Err(why)) => add_unknown(&mut report, &why),
            Err(_) => add_unknown(&mut report, "no leader, or no reply in time"),
        }
        Ok(report)
    }

    /// Lists the changes of nodes that the cluster rejected, with the reasons.
    ///
    /// # Errors
    ///
    /// Message with the cause, if no member replies.
    pub async fn rejected(&self) -> Result<CommandOutput, String> {
        let mut all: Vec<RejectedChange> = Vec::new();
        let mut after = Vec::new();
        loop {
            let page: RejectedPage = self.request(REJECTED, after).await?;
            all.extend(page.entries);
            match page.next {
                Some(next) => after = next,
                None => break,
            }
        }
        let text = all.iter().map(|of| {
            format!(
                "node {:016x} log {} change {}: {}\n",
                of.node, of.log, of.sequence, of.reason
            )
        });
        let json = all.iter().map(|of| {
            json!({
                "node": format!("{:016x}", of.node), "log": of.log, "sequence": of.sequence, "reason": of.reason,
            })
        });
        Ok(CommandOutput::new(
            text.collect(),
            json.collect::<Vec<_>>().into(),
        ))
    }

    /// Adds a voter. A repeated call continues an interrupted one.
    ///
    /// # Errors
    ///
    /// Message with the cause, which tells if the change may have been made.
    pub async fn add(&self, id: u64, address: &str) -> Result<CommandOutput, String> {
        listen(address)?;
        let (view, _) = self.view().await?;
        if let Some(other) = view.members.iter().find(|member| member.id == id)
            && other.address != address
        {
            return Err(format!(
                "cannot add member {id}: it exists with the address {}",
                other.address
            ));
        }
        let change = async {
            self.client
                .change(MembersChange::AddLearner(id, address.to_owned()))
                .await?;
            self.client.change(MembersChange::Promote(id)).await
        };
        let late = format!("member {id} has not caught up; check that it runs, then add it again");
        with_timeout(change, &late).await?;
        Ok(done(format!("member {id} at {address} is a voter"), "added", id))
    }

    /// Removes a member. A leader passes its role on first.
    ///
    /// # Errors
    ///
    /// Message with the cause, which tells if the change may have been made.
    pub async fn remove(&self, id: u64) -> Result<CommandOutput, String> {
        self.relieve(id, MembersChange::Remove(id)).await?;
        let mut text = format!("member {id} is removed; stop its process if that still runs");
        let members = self.first_status.iter().flat_map(|status| &status.members);
        if let [one, other] = members.filter(|member| member.id != id).collect::<Vec<_>>()[..]
            && one.voter
            && other.voter
        {
            let _ = write!(
                text,
                "\nTwo voters are left, and the cluster stops when either fails. Join another machine, or run \
                 `filegrid init --member` on one without a member. To stay with two, run `cluster demote {}`.",
                other.id
            );
        }
        Ok(done(text, "removed", id))
    }

    /// Makes a voter a learner. A leader passes its role on first.
    ///
    /// # Errors
    ///
    /// Message with the cause, which tells if the change may have been made.
    pub async fn demote(&self, id: u64) -> Result<CommandOutput, String> {
        let demoted = self.relieve(id, MembersChange::Demote(id)).await;
        demoted.map_err(|why| {
            if why.contains("cannot decode the change") {
                format!("cannot demote member {id}: the leader is older than 0.4.0; upgrade it")
            } else {
                why
            }
        })?;
        Ok(done(format!("member {id} is a learner"), "demoted", id))
    }

    /// Makes a change that takes the vote from a member, without the pause of an election.
    ///
    /// If it is the only voter, a learner gets a vote first.
    async fn relieve(&self, id: u64, change: MembersChange) -> Result<(), String> {
        let mut successor = None;
        if self
            .first_status
            .as_ref()
            .is_some_and(|status| status.leader == Some(id))
        {
            let (view, told) = self.view().await?;
            let replies = |id| told.iter().any(|(at, told)| at.member == id && told.is_ok());
            let is_alone = view.voters().eq([id]);
            let mut others = view
                .members
                .into_iter()
                .filter(|one| one.id != id && replies(one.id));
            successor = others.find(|one| one.voter || is_alone);
        }
        let changes = async {
            if let Some(successor) = successor {
                if !successor.voter {
                    self.client.change(MembersChange::Promote(successor.id)).await?;
                }
                // If this fails, the leader gives up its role with the change.
                let _ = self.client.change(MembersChange::Transfer(successor.id)).await;
            }
            self.client.change(change).await
        };
        with_timeout(changes, "no reply in time; check cluster status").await
    }

    /// Transfers leadership to a member.
    ///
    /// # Errors
    ///
    /// Message with the cause, which tells if the change may have been made.
    pub async fn transfer(&self, id: u64) -> Result<CommandOutput, String> {
        with_timeout(
            self.client.change(MembersChange::Transfer(id)),
            "no reply in time; check cluster status",
        )
        .await?;
        Ok(done(format!("member {id} is the leader"), "leader", id))
    }

    /// Returns the newest view of the cluster, and the status that each member reports.
    async fn view(&self) -> Result<(Status, Vec<MemberStatus>), String> {
        let mut told = self.request_statuses(self.settings.members.clone()).await;
        let Some(view) = best_informed(&told) else {
            let whys = told.iter().filter_map(|(at, told)| {
                let why = told.as_ref().err()?;
                Some(format!("member {}: {why}", at.member))
            });
            return Err(whys.collect::<Vec<_>>().join("; "));
        };
        let others = view.members.iter().filter_map(|member| {
            let is_known = told
                .iter()
                .any(|(at, told)| at.member == member.id && told.is_ok());
            (!is_known && !member.address.is_empty()).then(|| Destination {
                member: member.id,
                address: member.address.clone(),
            })
        });
        let others = self.request_statuses(others.collect()).await;
        told.retain(|(at, told)| told.is_ok() || !others.iter().any(|(other, _)| other.member == at.member));
        told.extend(others);
        told.sort_by_key(|(_, told)| told.is_err());
        let view = best_informed(&told).unwrap_or(view);
        Ok((view, told))
    }

    async fn request_statuses(&self, members: Vec<Destination>) -> Vec<MemberStatus> {
        join_all(members.into_iter().map(async |member| {
            let status = reply_within(STATUS_TIMEOUT_S, self.client.status(&member)).await;
            (member, status)
        }))
        .await
    }
}

/// Returns the status of the best-informed member.
///
/// Members that know a leader come first, then the newest term: a removed member knows no leader and raises
/// its term.
fn best_informed(told: &[MemberStatus]) -> Option<Status> {
    let all = told.iter().filter_map(|(_, told)| told.as_ref().ok());
    all.max_by_key(|status| {
        (
            status.leader.is_some(),
            status.term,
            status.leader == Some(status.id),
            status.applied,
        )
    })
    .cloned()
}

async fn with_timeout(
    change: impl Future<Output = Result<(), MembersError>>,
    late: &str,
) -> Result<(), String> {
    match tokio::time::timeout(Duration::from_secs(CHANGE_TIMEOUT_S), change).await {
        Ok(changed) => changed.map_err(|error| error.to_string()),
        Err(_) => Err(late.to_owned()),
    }
}

fn done(text: String, what: &str, id: u64) -> CommandOutput {
    CommandOutput::new(text + "\n", json!({ what: id }))
}

fn show(cluster: &str, view: &Status, told: &[MemberStatus]) -> CommandOutput {
    let leader = view.leader.map_or("none".to_owned(), |leader| leader.to_string());
    let mut text = format!("cluster {cluster}, term {}, leader {leader}\n", view.term);
    let joint = view.joint.as_ref().map(|joint| {
        let _ = writeln!(
            text,
            "the voters are changing from {:?} to {:?}; until then, the cluster needs a majority of each list",
            joint.old, joint.new
        );
        json!({ "oldVoters": joint.old, "newVoters": joint.new })
    });
    let mut members = Vec::new();
    for member in &view.members {
        let own = told.iter().find(|(at, _)| at.member == member.id);
        let own = own.map_or_else(|| Err("no address".to_owned()), |(_, told)| told.clone());
        let votes = if member.voter { "voter" } else { "learner" };
        let mut shown = json!({ "id": member.id, "address": member.address, "voter": member.voter });
        let how = match own {
            Ok(own) => {
                shown["state"] = own.state.clone().into();
                shown["term"] = own.term.into();
                shown["entries"] = own.entries.into();
                shown["applied"] = own.applied.into();
                shown["persisted"] = own.persisted.into();
                format!("{}, {} entries, {} applied", own.state, own.entries, own.applied)
            }
            Err(why) => {
                shown["error"] = why.clone().into();
                format!("unreachable: {why}")
            }
        };
        // Writing to a String cannot fail.
        let _ = writeln!(text, "member {} at {}: {votes}, {how}", member.id, member.address);
        members.push(shown);
    }
    CommandOutput::new(
        text,
        json!({ "cluster": cluster, "term": view.term, "leader": view.leader, "members": members, "joint": joint }),
    )
}

/// Adds the positions of the nodes' logs to the report, with an alarm for rejected changes.
fn add_producers(report: &mut CommandOutput, told: &Producers) {
    let (mut nodes, mut alarms) = (Vec::new(), Vec::new());
    for of in &told.producers {
        let behind_ms = of.behind_ms(told.now_ms);
        let node = format!("{:016x}", of.node);
        // Writing to a String cannot fail.
        let _ = writeln!(
            report.text,
            "node {node} log {}: {} changes applied, {}, {}",
            of.log,
            of.known.applied,
            behind_ms.map_or("nothing shipped yet".to_owned(), |ms| format!(
                "{} behind",
                seconds(ms)
            )),
            of.heard_ms.map_or("no contact yet".to_owned(), |ms| format!(
                "last contact {} ago",
                seconds(ms)
            )),
        );
        nodes.push(json!({
            "node": node, "log": of.log, "applied": of.known.applied, "behindMs": behind_ms, "heardMs": of.heard_ms,
            "rejected": of.known.rejected,
        }));
        if of.known.rejected > 0 {
            let rejected = of.known.rejected;
            alarms.push(format!(
                "{rejected} changes of node {node}, log {}, were rejected; see cluster rejected",
                of.log
            ));
        }
    }
    for alarm in &alarms {
        let _ = writeln!(report.text, "ALARM: {alarm}");
    }
    report.json["nodes"] = nodes.into();
    report.json["alarms"] = alarms.into();
}

fn add_unknown(report: &mut CommandOutput, why: &str) {
    let _ = writeln!(report.text, "cannot show the positions of the nodes: {why}");
    report.json["nodesError"] = why.into();
}

fn seconds(ms: u64) -> String {
    format!("{}.{} s", ms / 1000, ms % 1000 / 100)
}

#[cfg(test)]
mod tests {
    use filegrid_meta::raft::JointVoters;

    use super::*;

    #[test]
    fn the_status_shows_a_joint_configuration() {
        let mut view = Status::default();
        assert!(show("test", &view, &[]).json["joint"].is_null());
        view.joint = Some(JointVoters {
            old: vec![1, 2, 3],
            new: vec![1, 2],
        });
        let shown = show("test", &view, &[]);
        assert_eq!(
            shown.json["joint"],
            json!({ "oldVoters": [1, 2, 3], "newVoters": [1, 2] })
        );
        assert!(shown.text.contains("from [1, 2, 3] to [1, 2]"), "{}", shown.text);
    }
}
