//! Plans the moves of replicas and associations that balance a cluster. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use filegrid_meta::node_api::{Improvement, Layout, Overview};
use filegrid_tree::AssociationId;

/// One move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Replica {
        improvement: Improvement,
        bytes: u64,
    },
    Association {
        key: AssociationId,
        from: u64,
        to: u64,
        bytes: u64,
    },
}

/// Associations of each group with their bytes, the smallest first.
type Homes = BTreeMap<u64, BTreeSet<(u64, AssociationId)>>;

/// Returns the steps, in their order. `associations` has those that may move, each with its group.
pub(super) fn plan(overview: &Overview, associations: &[(AssociationId, u64)]) -> Vec<Step> {
    let (mut layout, mut homes, mut steps) = (
        Layout::new(overview),
        homes_of(overview, associations),
        Vec::new(),
    );
    loop {
        // A group that has lost associations may fit where it did not.
        while let Some(improvement) = layout.best_improvement() {
            let bytes = layout.bytes_of(improvement.group);
            layout.move_replica(improvement.group, improvement.moving);
            steps.push(Step::Replica { improvement, bytes });
        }
        let before = steps.len();
        while let Some((from, to, (bytes, key))) = next_association(overview, &layout, &homes) {
            homes.entry(from).or_default().remove(&(bytes, key));
            homes.entry(to).or_default().insert((bytes, key));
            layout.move_association(from, to, bytes);
            steps.push(Step::Association { key, from, to, bytes });
        }
        if steps.len() == before {
            return steps;
        }
    }
}

/// Sorts associations into their groups.
///
/// Those whose sizes are not reported share the rest of their group's bytes.
fn homes_of(overview: &Overview, associations: &[(AssociationId, u64)]) -> Homes {
    let mut keys: BTreeMap<u64, Vec<_>> = overview.groups.keys().map(|group| (*group, Vec::new())).collect();
    for (key, group) in associations {
        keys.entry(*group).and_modify(|keys| keys.push(*key));
    }
    let sized = |(group, keys): (u64, Vec<AssociationId>)| {
        let reported = |key: &AssociationId| overview.association_bytes.get(key).copied();
        let all_bytes = overview.group_bytes.get(&group).copied().unwrap_or(0);
        let rest_bytes = keys
            .iter()
            .filter_map(reported)
            .fold(all_bytes, u64::saturating_sub);
        let rest_count = keys.iter().filter(|key| reported(key).is_none()).count();
        let bytes_of = |key: &AssociationId| reported(key).unwrap_or(rest_bytes / rest_count.max(1) as u64);
        (group, keys.iter().map(|key| (bytes_of(key), *key)).collect())
    };
    keys.into_iter().map(sized).collect()
}

/// Returns the source, the destination and the association of the next move.
///
/// The groups of removed nodes give up all their associations. Other groups end with at most one more than the next.
fn next_association(
    overview: &Overview,
    layout: &Layout<'_>,
    homes: &Homes,
) -> Option<(u64, u64, (u64, AssociationId))> {
    let mut best = None;
    for (from, associations) in homes {
        let is_removed = overview.is_leaving(*from);
        let may_give = is_removed || overview.accepts_replicas(*from);
        let Some(smallest) = associations.first().filter(|_| may_give) else {
            continue;
        };
        for (to, others) in homes.iter().filter(|(to, _)| overview.accepts_replicas(**to)) {
            let fits = || {
                layout
                    .nodes_of(*to)
                    .iter()
                    .all(|node| layout.has_room(*node, smallest.0))
            };
            if (is_removed || others.len() + 1 < associations.len()) && fits() {
                let rank = (
                    !is_removed,
                    Reverse(associations.len()),
                    others.len(),
                    layout.bytes_of(*to),
                );
                let candidate = (rank, (*from, *to, *smallest));
                best = best.into_iter().chain([candidate]).min();
            }
        }
    }
    best.map(|(_, found)| found)
}
