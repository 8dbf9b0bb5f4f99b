//! Finds out which groups have a primary and running copies, and if the process can serve any.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::metrics::{ClusterHealth, GroupHealth, Outage};
use filegrid_common::registry::{Group, Registry};
use filegrid_common::rpc::Security;
use filegrid_net::GroupPreface;
use futures::future::join_all;

use super::{Background, SHORT_PAUSE};
use crate::context::NodeContext;
use crate::limits::{GROUP_START_GRACE, MEMBERS_SILENCE_MAX, OUTAGE_GRACE, PROBE_INTERVAL};

/// Keeps the state of the groups in the health of the node current.
pub(super) async fn watch(shard: &Background) -> Result<(), Error> {
    let (context, health) = (&*shard.context, &shard.context.health);
    if context.registry.is_behind_front() {
        return Ok(());
    }
    let (node, is_front) = (context.registry.host(), health.is_standby());
    let (mut judge, mut prober) = (Judge::default(), Prober::default());
    if is_front {
        health.note_outage(Some(Outage::CutOff));
    }
    let mut step = async || {
        let registry = context.registry.current();
        // Only a front hears of the other nodes. Any other node takes them all to run.
        let is_silent = is_front && is_silent(&health.cluster());
        if is_silent {
            prober.probe(context, &registry).await;
        }
        let leases = if is_front {
            health.leases()
        } else {
            BTreeMap::from([(node, true)])
        };
        let view = View {
            node,
            cluster: health.cluster(),
            leases,
            answering: is_silent.then_some(&prober.answering),
        };
        let groups = registry
            .groups()
            .filter(|group| !is_abandoned(&registry, &view.cluster, group));
        let (groups, outage) = judge.judge(&view, groups, &registry, clock::monotonic());
        health.note_groups(groups);
        health.note_outage(outage);
        Ok::<(), Error>(())
    };
    // A node that has started is ready without the pause.
    step().await?;
    shard.repeat("check of the groups", SHORT_PAUSE, step).await
}

fn is_silent(cluster: &ClusterHealth) -> bool {
    let is_old = |heard| clock::monotonic().saturating_duration_since(heard) > MEMBERS_SILENCE_MAX;
    cluster.heard.is_none_or(is_old)
}

/// Returns true for an empty group whose nodes were all removed and are stopped. Nothing needs it.
fn is_abandoned(registry: &Registry, cluster: &ClusterHealth, group: &Group) -> bool {
    let is_gone = |id| cluster.stopped.contains(&id) && registry.node(id).is_some_and(|node| node.is_leaving);
    let mut homes = registry
        .associations()
        .filter_map(|state| state.association().home);
    group.nodes().all(is_gone) && !homes.any(|home| home.node == group.id)
}

/// Asks the other nodes themselves while the members are silent.
#[derive(Default)]
struct Prober {
    security: Option<Security>,
    last: Option<Instant>,
    /// Groups whose primary on another node has accepted a connection.
    answering: BTreeSet<u64>,
}

impl Prober {
    async fn probe(&mut self, context: &NodeContext, registry: &Registry) {
        let (now, own) = (clock::monotonic(), context.registry.host());
        if self.last.is_some_and(|last| now < last + PROBE_INTERVAL) {
            return;
        }
        self.last = Some(now);
        if self.security.is_none() {
            self.security = context.config.metadata.security(own).ok().flatten();
        }
        let Some(security) = &self.security else { return };
        let reaches = |node, preface| context.cluster.reaches(security.clone(), node, preface);
        let nodes = registry.groups().flat_map(Group::nodes);
        let nodes: BTreeSet<u64> = nodes.filter(|node| *node != own).collect();
        let groups: Vec<_> = registry.groups().filter(|group| group.primary != own).collect();
        let serves = |group: &&Group| reaches(group.primary, GroupPreface::Clients(group.id).write());
        let (running, serving) = futures::join!(
            join_all(nodes.iter().map(|node| reaches(*node, Vec::new()))),
            join_all(groups.iter().map(serves))
        );
        let answering = groups.iter().zip(serving).filter(|(_, serves)| *serves);
        self.answering = answering.map(|(group, _)| group.id).collect();
        let stopped = nodes.iter().zip(running).filter(|(_, runs)| !runs);
        context.health.update_cluster(|cluster| {
            if is_silent(cluster) {
                cluster.stopped = stopped.map(|(node, _)| *node).collect();
            }
        });
    }
}

/// Everything that a node knows of the groups, besides the registry.
struct View<'a> {
    node: u64,
    cluster: ClusterHealth,
    /// Groups that run in this process, each with true if it has its lease.
    leases: BTreeMap<u64, bool>,
    /// Result of the [`Prober`]; `None` while the members reply.
    answering: Option<&'a BTreeSet<u64>>,
}

impl View<'_> {
    fn runs(&self, node: u64) -> bool {
        !self.cluster.stopped.contains(&node)
    }

    /// Returns true if a group runs here and can serve. The members remove a lost backup within seconds.
    fn serves_here(&self, group: u64) -> bool {
        let lease = self.leases.get(&group);
        lease.is_some_and(|has_lease| *has_lease || self.answering.is_none())
    }

    fn serves(&self, group: &Group) -> bool {
        match self.answering {
            _ if group.primary == self.node => self.serves_here(group.id),
            None => self.runs(group.primary),
            // Without the members a primary needs all its backups.
            Some(answering) => {
                answering.contains(&group.id) && group.in_sync.keys().all(|node| self.runs(*node))
            }
        }
    }
}

/// Tells a change of primary, which takes seconds, from an outage. Pure.
#[derive(Default)]
struct Judge {
    /// Time since which each group that should run here does not.
    starting: BTreeMap<u64, Instant>,
    /// Last time at which the process could serve a group.
    served: Option<Instant>,
}

impl Judge {
    fn judge<'a>(
        &mut self,
        view: &View<'_>,
        groups: impl Iterator<Item = &'a Group>,
        registry: &Registry,
        now: Instant,
    ) -> (Vec<GroupHealth>, Option<Outage>) {
        let (earlier, settings) = (std::mem::take(&mut self.starting), registry.replication());
        let mut can_serve = view.leases.keys().any(|group| view.serves_here(*group));
        let (mut grace, mut all) = (OUTAGE_GRACE, Vec::new());
        for group in groups {
            let (serves, is_served) = (view.serves(group), view.leases.contains_key(&group.id));
            let mut is_starting = false;
            if group.primary == view.node && !is_served && view.answering.is_none() {
                let since = earlier.get(&group.id).copied().unwrap_or(now);
                self.starting.insert(group.id, since);
                is_starting = now < since + GROUP_START_GRACE;
                grace = GROUP_START_GRACE;
            }
            can_serve |= serves;
            let in_sync = group.in_sync.keys().filter(|node| view.runs(**node)).count() as u64;
            all.push(GroupHealth {
                id: group.id,
                in_sync,
                is_below_minimum: serves
                    && settings.is_some_and(|settings| in_sync < u64::from(settings.min_in_sync)),
                wanted: group.wanted(settings).into(),
                is_reduced: group.is_reduced(settings),
                has_primary: serves || is_starting,
                is_served,
                shares_zone: view.cluster.sharing.contains(&group.id),
            });
        }
        if can_serve {
            self.served = Some(now);
        }
        let outage = if view.answering.is_some() {
            Outage::CutOff
        } else {
            Outage::NoPrimary
        };
        (
            all,
            self.served
                .is_none_or(|served| now > served + grace)
                .then_some(outage),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns a group whose first node is its primary.
    fn group(id: u64, in_sync: &[u64]) -> Group {
        let replicas: BTreeMap<u64, u64> = in_sync.iter().map(|node| (*node, 7)).collect();
        let row = serde_json::json!({
            "id": id, "version": 1, "epoch": 1, "primary": in_sync[0], "start": 1, "in_sync": replicas, "learners": [],
        });
        serde_json::from_value(row).unwrap()
    }

    /// Returns the view of node 1.
    fn view<'a>(stopped: &[u64], leases: &[(u64, bool)], answering: Option<&'a BTreeSet<u64>>) -> View<'a> {
        View {
            node: 1,
            cluster: ClusterHealth {
                stopped: stopped.iter().copied().collect(),
                ..ClusterHealth::default()
            },
            leases: leases.iter().copied().collect(),
            answering,
        }
    }

    #[test]
    fn a_node_is_ready_if_it_serves_or_reaches_a_group() {
        let outage = |view: View<'_>, groups: &[Group]| {
            let now = clock::monotonic();
            Judge::default()
                .judge(&view, groups.iter(), &Registry::default(), now)
                .1
        };
        let (own, remote) = ([group(1, &[1, 2])], [group(2, &[2, 3])]);
        let (none, second) = (BTreeSet::new(), BTreeSet::from([2]));
        assert_eq!(outage(view(&[], &[(1, true)], None), &[]), None);
        assert_eq!(outage(view(&[3], &[], None), &remote), None);
        assert_eq!(outage(view(&[2], &[], None), &remote), Some(Outage::NoPrimary));
        assert_eq!(outage(view(&[], &[(1, true)], Some(&none)), &own), None);
        assert_eq!(outage(view(&[], &[], Some(&second)), &remote), None);
        let cut_off = Some(Outage::CutOff);
        assert_eq!(outage(view(&[2], &[(1, false)], Some(&none)), &own), cut_off);
        assert_eq!(outage(view(&[], &[], Some(&none)), &remote), cut_off);
        assert_eq!(outage(view(&[3], &[], Some(&second)), &remote), cut_off);
    }

    #[test]
    fn a_group_that_starts_is_no_outage_until_it_takes_too_long() {
        let (mut judge, begun, groups) = (Judge::default(), clock::monotonic(), [group(1, &[1, 2])]);
        let mut after = |time: Duration, leases: &[(u64, bool)]| {
            let view = view(&[2], leases, None);
            let (all, outage) = judge.judge(&view, groups.iter(), &Registry::default(), begun + time);
            (all[0].in_sync, all[0].has_primary, outage)
        };
        assert_eq!(after(Duration::ZERO, &[(1, true)]), (1, true, None));
        assert_eq!(after(2 * OUTAGE_GRACE, &[]), (1, true, None));
        assert_eq!(
            after(2 * GROUP_START_GRACE, &[]),
            (1, false, Some(Outage::NoPrimary))
        );
    }
}
