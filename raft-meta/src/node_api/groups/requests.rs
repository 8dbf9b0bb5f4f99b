//! What the leader remembers of the requests for the overview. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::{CatchUp, NodeReport, Obstacle, Overview, Site};

/// Time without a request after which a node does not count as running.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Time in which a leader has answered requests without a gap.
#[derive(Clone, Copy)]
struct Listening {
    term: u64,
    first: Instant,
    last: Instant,
}

/// Last requests of the nodes.
#[derive(Default)]
pub(in crate::node_api) struct RecentRequests {
    listening: Option<Listening>,
    heard: BTreeMap<u64, Instant>,
    /// Reports have their own times, since a node also sends empty requests.
    reports: BTreeMap<u64, (Instant, NodeReport)>,
    sites: BTreeMap<u64, Site>,
}

impl RecentRequests {
    /// Forgets what is too old for a request in a term.
    pub(super) fn advance(&mut self, term: u64, now: Instant) {
        let is_recent = |time: Instant| now.duration_since(time) < SILENCE_MAX;
        // Another leader may have heard of new zones.
        if self.listening.is_some_and(|old| old.term != term) {
            self.sites.clear();
        }
        let unbroken = self
            .listening
            .filter(|old| old.term == term && is_recent(old.last));
        self.listening = Some(Listening {
            term,
            first: unbroken.map_or(now, |old| old.first),
            last: now,
        });
        self.heard.retain(|_, time| is_recent(*time));
        self.reports.retain(|_, (time, _)| is_recent(*time));
    }

    /// Notes the request of a node.
    pub(super) fn note(&mut self, node: u64, report: Option<NodeReport>, now: Instant) {
        self.heard.insert(node, now);
        let Some(mut report) = report else { return };
        for (other, site) in std::mem::take(&mut report.other_sites) {
            self.sites.entry(other).or_insert(site);
        }
        self.sites.insert(node, std::mem::take(&mut report.site));
        self.reports.insert(node, (now, report));
    }

    pub(super) fn running(&self) -> BTreeSet<u64> {
        self.heard.keys().copied().collect()
    }

    /// Adds the reports to the overview of the registry.
    pub(super) fn complete(&mut self, overview: &mut Overview, is_for_operator: bool, now: Instant) {
        let is_new = self
            .listening
            .is_none_or(|since| now.duration_since(since.first) < SILENCE_MAX);
        overview.is_partial = is_new && overview.missing_node().is_some();
        self.sites
            .retain(|node, _| overview.nodes.contains_key(node) || self.heard.contains_key(node));
        overview.sites.clone_from(&self.sites);
        for (node, (_, report)) in &self.reports {
            overview
                .room_bytes
                .extend(report.room_bytes.map(|bytes| (*node, bytes)));
            let mut learners = report.learners.clone();
            learners.retain(|group, _| overview.groups.contains_key(group));
            if is_for_operator && !learners.is_empty() {
                overview.learners.insert(*node, learners);
            }
        }
        for group in overview.groups.values() {
            let served = self
                .report_of(group.primary)
                .and_then(|report| report.served.get(&group.id));
            overview
                .group_bytes
                .extend(served.and_then(|served| Some((group.id, served.bytes?))));
            if let Some(served) = served.filter(|_| is_for_operator) {
                overview.association_bytes.extend(&served.largest);
            }
            for node in group.nodes().filter(|_| is_for_operator) {
                if let Some(report) = self
                    .report_of(node)
                    .and_then(|report| report.replicas.get(&group.id))
                {
                    overview
                        .replicas
                        .entry(group.id)
                        .or_default()
                        .insert(node, report.clone());
                }
            }
            for learner in &group.learners {
                let reported = served.and_then(|served| served.catch_ups.get(learner));
                let refusal = self
                    .report_of(*learner)
                    .and_then(|report| report.refusals.get(&group.id));
                if let Some(catch_up) = explain(reported, refusal) {
                    overview
                        .catch_ups
                        .entry(group.id)
                        .or_default()
                        .insert(*learner, catch_up);
                }
            }
        }
    }

    fn report_of(&self, node: u64) -> Option<&NodeReport> {
        self.reports.get(&node).map(|(_, report)| report)
    }
}

/// Joins the reports of a primary and its learner.
///
/// Only the learner knows why it has closed a connection.
fn explain(reported: Option<&CatchUp>, refusal: Option<&Obstacle>) -> Option<CatchUp> {
    let has_failed = |reported: &CatchUp| matches!(reported.obstacle, Some(Obstacle::Failed { .. }));
    match refusal {
        Some(refusal) if reported.is_none_or(has_failed) => Some(refusal.clone().into()),
        Some(_) | None => reported.cloned(),
    }
}

#[cfg(test)]
mod tests {
    use filegrid_common::registry::Node;

    use super::*;

    fn site(zone: &str) -> Site {
        Site {
            zone: zone.to_owned(),
            ..Site::default()
        }
    }

    fn report(zone: &str, other_sites: &[(u64, &str)]) -> Option<NodeReport> {
        Some(NodeReport {
            site: site(zone),
            other_sites: other_sites
                .iter()
                .map(|(node, zone)| (*node, site(zone)))
                .collect(),
            room_bytes: Some(7),
            ..NodeReport::default()
        })
    }

    /// Answers a request of node 1 in a cluster with the nodes 1 and 2.
    fn answer(
        requests: &mut RecentRequests,
        term: u64,
        now: Instant,
        report: Option<NodeReport>,
    ) -> Overview {
        requests.advance(term, now);
        requests.note(1, report, now);
        let node = |id| {
            (
                id,
                Node {
                    id,
                    ..Node::default()
                },
            )
        };
        let mut overview = Overview {
            nodes: [1, 2].map(node).into(),
            running: requests.running(),
            ..Overview::default()
        };
        requests.complete(&mut overview, false, now);
        overview
    }

    #[test]
    fn an_overview_is_partial_until_the_leader_has_listened_long_enough() {
        let (mut requests, begun) = (RecentRequests::default(), Instant::now());
        let mut is_partial =
            |term, second| answer(&mut requests, term, begun + Duration::from_secs(second), None).is_partial;
        assert!(is_partial(1, 0) && is_partial(1, 2) && !is_partial(1, 3));
        assert!(is_partial(2, 4) && is_partial(2, 6) && !is_partial(2, 8));
        assert!(is_partial(2, 20), "the leader was cut off");
    }

    #[test]
    fn the_word_of_a_node_about_its_zone_counts_most() {
        let (mut requests, now) = (RecentRequests::default(), Instant::now());
        let sites = answer(&mut requests, 1, now, report("a", &[(2, "old"), (9, "unknown")])).sites;
        assert_eq!(sites, [(1, site("a")), (2, site("old"))].into());
        requests.note(2, report("b", &[(1, "wrong")]), now);
        let later = answer(
            &mut requests,
            1,
            now + 2 * SILENCE_MAX,
            report("a", &[(2, "old")]),
        );
        assert_eq!(later.sites, [(1, site("a")), (2, site("b"))].into());
        assert_eq!(later.room_bytes, [(1, 7)].into());
    }

    #[test]
    fn an_empty_request_neither_erases_nor_renews_a_report() {
        let (mut requests, now) = (RecentRequests::default(), Instant::now());
        answer(&mut requests, 1, now, report("a", &[]));
        assert_eq!(
            answer(&mut requests, 1, now + SILENCE_MAX / 2, None)
                .room_bytes
                .len(),
            1
        );
        assert!(
            answer(&mut requests, 1, now + SILENCE_MAX, None)
                .room_bytes
                .is_empty()
        );
    }
}
