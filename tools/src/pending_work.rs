//! Tells what the groups have yet to do, for commands that wait for them.

use std::time::Duration;

use filegrid_common::registry::{Group, Node};
use filegrid_meta::node_api::Overview;
use tokio::time::Instant;

use crate::group_list::{describe_catch_up, name};
use crate::moves::describe_move;

/// Time before the first line about a wait, and between two of them.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Reason why the replicas or associations are not yet where they belong.
pub(crate) struct PendingWork {
    pub text: String,
    /// True if nothing is being copied.
    pub is_blocked: bool,
}

impl PendingWork {
    pub(crate) fn blocked(text: String) -> Self {
        Self {
            text,
            is_blocked: true,
        }
    }

    /// Returns the work of the whole cluster, preferably some that proceeds.
    pub(crate) fn of_cluster(overview: &Overview) -> Option<Self> {
        let moves = overview.moves.iter().map(|(key, moving)| Self {
            text: describe_move(*key, moving).text.trim_end().to_owned(),
            is_blocked: !moving.obstacle.is_empty(),
        });
        let is_new = |node: &&u64| overview.accepts_replicas(**node) && !overview.groups.contains_key(node);
        let new = overview.running.iter().filter(is_new);
        let new = new.map(|node| Self::blocked(format!("node {} has not created its group", name(*node))));
        let partial = overview
            .is_partial
            .then(|| Self::blocked("the members have a new leader".to_owned()));
        let groups = Self::of_groups(overview, overview.groups.values());
        let all = partial.into_iter().chain(groups).chain(moves).chain(new);
        all.min_by_key(|work| work.is_blocked)
    }

    /// Returns the work of some groups, preferably some that proceeds.
    pub(crate) fn of_groups<'a>(
        overview: &Overview,
        groups: impl Iterator<Item = &'a Group>,
    ) -> Option<Self> {
        let of_group = |group: &Group| {
            let work = Self::of_learners(overview, group);
            let work = work.or_else(|| obstacle_of(overview, group).map(Self::blocked))?;
            Some(Self {
                text: format!("group {}: {}", name(group.id), work.text),
                ..work
            })
        };
        groups.filter_map(of_group).min_by_key(|work| work.is_blocked)
    }

    fn of_learners(overview: &Overview, group: &Group) -> Option<Self> {
        let learners = group
            .learners
            .iter()
            .filter(|_| group.is_confirmed())
            .map(|node| {
                let catch_up = overview.catch_up(group, *node);
                Self {
                    text: format!("learner {}: {}", name(*node), describe_catch_up(&catch_up)),
                    is_blocked: catch_up.obstacle.is_some(),
                }
            });
        learners.min_by_key(|work| work.is_blocked)
    }
}

/// Returns the reason why a group without learners has other replicas than it should.
fn obstacle_of(overview: &Overview, group: &Group) -> Option<String> {
    let is_staying = |node: &&Node| !node.is_leaving && !node.relay.is_empty();
    let staying = overview.nodes.values().filter(is_staying).count();
    let (copies, wanted) = (
        group.in_sync.len(),
        usize::from(group.wanted(overview.replication)),
    );
    let leaving = group.nodes().find(|node| overview.is_leaving(*node));
    let dropped = leaving.or(group.moving.map(|moving| moving.from));
    let is_kept = |node: &u64| Some(*node) != dropped && !overview.is_leaving(*node);
    let lacks_copies = group.nodes().filter(is_kept).count() < wanted.min(staying);
    Some(if !group.is_confirmed() {
        "it waits for its replicas after a restore".to_owned()
    } else if let Some(node) = group.nodes().find(|node| !overview.running.contains(node)) {
        format!("node {} is down", name(node))
    } else if leaving.is_some() && staying < wanted {
        format!(
            "it needs {wanted} nodes, and only {staying} stay; add a node, or lower `cluster set replicas`"
        )
    } else if lacks_copies {
        "it waits for a node that can take another copy; `group list` shows which are down or drained"
            .to_owned()
    } else if dropped == Some(group.primary) {
        "its primary waits for a moment without transfers to pass on its role".to_owned()
    } else if dropped.is_some() || copies > wanted {
        "its primary has yet to drop a replica".to_owned()
    } else {
        return None;
    })
}

/// Lines on standard error about a long command.
pub(crate) struct ProgressLines {
    /// False with `--json`, where programs read standard error as one object.
    is_shown: bool,
    last: (Instant, String),
}

impl ProgressLines {
    pub(crate) fn new(is_shown: bool) -> Self {
        Self {
            is_shown,
            last: (Instant::now(), String::new()),
        }
    }

    /// Prints a line.
    pub(crate) fn print(&mut self, line: &str) {
        self.last = (Instant::now(), line.to_owned());
        if self.is_shown {
            crate::output::tell(line);
        }
    }

    /// Prints a state if it is new, and the last line is some seconds old.
    pub(crate) fn note(&mut self, state: &str) {
        let line = format!("  {state}");
        if self.last.0.elapsed() >= PROGRESS_INTERVAL && self.last.1 != line {
            self.print(&line);
        }
    }
}
