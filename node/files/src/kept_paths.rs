//! Paths that retention rules keep.
//!
//! A rule names a path. If that were moved, the rules above would delete the files, so such a move is refused.
//!
//! A rule that followed its directory would show another path than it protects.

use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_tree::{AssociationId, TreePath, View, lookup};
use serde::Deserialize;
use uuid::Uuid;

/// Path of an enabled retention rule with the action `keep`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptPath {
    /// ID of the rule.
    pub rule: Uuid,
    /// Root directory of the rule.
    pub root: TreePath,
    /// Kept directory or file in the tree of the association.
    pub path: TreePath,
}

/// Settings of a retention rule that decide if it keeps a path.
#[derive(Deserialize)]
struct KeepSettings {
    path: String,
    action: String,
}

impl KeptPath {
    /// Returns the kept paths of an association.
    ///
    /// Leaves out rules whose settings are unreadable: while there is one, no rule runs.
    pub fn all(registry: &Registry, association: AssociationId) -> impl Iterator<Item = Self> {
        let rules = registry.resources_of(association, ResourceKind::Retention);
        rules
            .filter(|rule| rule.enabled)
            .filter_map(|rule| Self::of(rule))
    }

    fn of(rule: &Resource) -> Option<Self> {
        let settings = serde_json::from_str::<KeepSettings>(&rule.settings).ok();
        let settings = settings.filter(|settings| settings.action == "keep")?;
        let root = TreePath::parse(&rule.root).ok()?;
        Some(Self {
            rule: rule.id,
            path: root.join(&TreePath::parse(&settings.path).ok()?),
            root,
        })
    }
}

/// Refuses to move entries that a retention rule keeps, or that contain such an entry.
///
/// # Errors
///
/// [`Error::Conflict`], or the tree cannot be read.
pub(super) fn check_movable<'p>(
    registry: &Registry,
    view: impl Fn() -> Box<dyn View + Send>,
    association: AssociationId,
    moved: impl Iterator<Item = &'p TreePath> + Clone,
) -> Result<(), Error> {
    for kept in KeptPath::all(registry, association) {
        let contains = |from: &&TreePath| kept.path.starts_with(from);
        if let Some(from) = moved.clone().find(contains)
            && lookup(view().as_ref(), association, &kept.path)?.is_some()
        {
            return Err(Error::Conflict(format!(
                "{from} cannot be moved: the retention rule {} would not keep its files any more; disable the rule \
                 first",
                kept.rule
            )));
        }
    }
    Ok(())
}
