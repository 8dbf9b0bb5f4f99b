//! Times since which an account has had each part of the tree without a break.

use std::collections::BTreeSet;

use filegrid_tree::TreePath;
use serde::{Deserialize, Serialize};

use super::view::below;
use super::{AccountView, Right};
use crate::limits::GRANT_STARTS_MAX_BYTES;

/// Starts of the two rights that reveal the past, in Unix milliseconds.
///
/// A time is `None` if the account lacks the right, or has received it below the cluster version 0.5.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GrantStart {
    /// Start of [`Right::List`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub list_ms: Option<i64>,
    /// Start of [`Right::Download`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub download_ms: Option<i64>,
}

/// Starts by tree path, parents first. Each applies to everything below its path, up to the next one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantStarts(Box<[(String, GrantStart)]>);

fn start_at(parts: &[(String, GrantStart)], path: &str) -> GrantStart {
    let found = parts.iter().rfind(|(top, _)| below(path, top).is_some());
    found.map(|(_, start)| *start).unwrap_or_default()
}

impl GrantStarts {
    /// Returns the start at a path of the tree.
    #[must_use]
    pub fn at(&self, path: &str) -> GrantStart {
        start_at(&self.0, path)
    }

    /// Returns the latest times at a path of the tree and below it.
    #[must_use]
    pub fn latest_within(&self, path: &str) -> GrantStart {
        let inner = self.0.iter().filter(|(top, _)| below(top, path).is_some());
        inner.fold(self.at(path), |latest, (_, start)| GrantStart {
            list_ms: latest.list_ms.max(start.list_ms),
            download_ms: latest.download_ms.max(start.download_ms),
        })
    }

    /// Returns the starts after a change of the account's view. A new account has no `old` view.
    pub(super) fn after(&self, old: Option<&AccountView>, new: &AccountView, time_ms: i64) -> Self {
        let mut borders: BTreeSet<&str> = self.0.iter().map(|(path, _)| path.as_str()).collect();
        for view in old.into_iter().chain([new]) {
            borders.extend(view.places().map(|place| place.path.as_str()));
            borders.extend(view.covered_paths().map(TreePath::as_str));
        }
        let mut parts: Vec<(String, GrantStart)> = Vec::new();
        for path in borders {
            let since = |right: Right, known_ms: Option<i64>| {
                if !new.rights_at(path).has(right) {
                    None
                } else if old.is_some_and(|old| old.rights_at(path).has(right)) {
                    known_ms
                } else {
                    // A deletion in the same millisecond precedes the commit of the grant.
                    Some(time_ms.saturating_add(1))
                }
            };
            let known = self.at(path);
            let start = GrantStart {
                list_ms: since(Right::List, known.list_ms),
                download_ms: since(Right::Download, known.download_ms),
            };
            if start != start_at(&parts, path) {
                parts.push((path.to_owned(), start));
            }
        }
        // A fixed size for the times, since all members must compute the same sum.
        let bytes: usize = parts.iter().map(|(path, _)| path.len() + 64).sum();
        let starts = Self(parts.into());
        if bytes <= GRANT_STARTS_MAX_BYTES {
            return starts;
        }
        Self(vec![("/".to_owned(), starts.latest_within("/"))].into())
    }
}
