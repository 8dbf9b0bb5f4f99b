//! Stops rules while a path that should be exempt from them is missing.
//!
//! The path may be misspelled, or its files may have another one by now. Either way, they would be deleted.

use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource};
use filegrid_files::KeptPath;
use filegrid_tree::{AssociationId, TreePath, View, lookup};

use super::settings::{RetentionSettings, parse_path};
use super::wildcard_path::WildcardPath;

/// Returns the reason why a missing path stops a rule; `None` if none concerns it.
pub(super) fn missing_kept_path(registry: &Registry, view: &dyn View, resource: &Resource) -> Option<String> {
    let settings = serde_json::from_str(&resource.settings).ok();
    if settings.is_some_and(|settings| matches!(WildcardPath::of(view, resource, &settings), Ok(Some(_)))) {
        let reason = "its path does not exist, because * is no pattern there; the files that it would match are exempt \
                      from the rules above; name a directory, and send the pattern as match";
        return Some(reason.to_owned());
    }
    let kept = KeptPath::all(registry, resource.association);
    let exists = |path: &TreePath| Ok(lookup(view, resource.association, path)?.is_some());
    find_reason(resource, kept, &exists).unwrap_or_else(|_| Some("the kept paths cannot be read".to_owned()))
}

/// Returns the roots below a directory whose users keep a path that is missing.
///
/// A rule of that directory leaves them out instead of stopping: one user must not stop it for all others.
pub(super) fn spared_roots(
    registry: &Registry,
    view: &dyn View,
    association: AssociationId,
    directory: &TreePath,
) -> Result<Vec<String>, Error> {
    let mut roots = Vec::new();
    for kept in KeptPath::all(registry, association).filter(|kept| has_root_below(kept, directory)) {
        if lookup(view, association, &kept.path)?.is_none() {
            roots.push(kept.root.to_string());
        }
    }
    Ok(roots)
}

fn has_root_below(kept: &KeptPath, directory: &TreePath) -> bool {
    kept.root != *directory && kept.root.starts_with(directory)
}

fn find_reason(
    resource: &Resource,
    kept: impl Iterator<Item = KeptPath>,
    exists: &dyn Fn(&TreePath) -> Result<bool, Error>,
) -> Result<Option<String>, Error> {
    let settings = serde_json::from_str::<RetentionSettings>(&resource.settings);
    let settings = settings.map_err(|error| Error::Internal(error.to_string()))?;
    let root = parse_path("root", &resource.root)?;
    let directory = root.join(&parse_path("path", &settings.path)?);
    for kept in kept.filter(|kept| settings.removes() || kept.rule == resource.id) {
        if kept.path.is_root() || exists(&kept.path)? {
            continue;
        }
        // Users of the rule must not see paths outside its root.
        let shown = kept.path.strip_prefix(&root).map(|path| format!(" {path}"));
        let shown = shown.unwrap_or_default();
        if kept.rule == resource.id {
            return Ok(Some(format!(
                "its path{shown} does not exist, which stops the rules above it; create it, or correct the rule"
            )));
        }
        if !has_root_below(&kept, &directory)
            && exists(&directory)?
            && may_contain(&directory, &kept, exists)?
        {
            return Ok(Some(format!(
                "the path{shown} of the rule {}, which keeps files, does not exist; create it, or correct or disable \
                 that rule",
                kept.rule
            )));
        }
    }
    Ok(None)
}

/// Returns true if a directory may have the files that a missing path was meant for.
fn may_contain(
    directory: &TreePath,
    kept: &KeptPath,
    exists: &dyn Fn(&TreePath) -> Result<bool, Error>,
) -> Result<bool, Error> {
    if kept.path.starts_with(directory) {
        return Ok(true);
    }
    let mut above = kept.path.parent().unwrap_or_default();
    if exists(&above)? && !kept.path.name().is_some_and(|name| name.contains('*')) {
        return Ok(false);
    }
    // A directory above was renamed, or the path is a pattern: each directory beside it may be the one.
    while !kept.root.starts_with(&above) && !exists(&above)? {
        above = above.parent().unwrap_or_default();
    }
    Ok(directory.starts_with(&above) && directory.starts_with(&kept.root))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use uuid::Uuid;

    use super::super::rules::tests::rule;
    use super::*;

    /// Returns the reason why a rule is stopped by a rule with a root that keeps a path.
    fn reason(action: &str, path: &str, (root, kept): (&str, &str)) -> Option<String> {
        let tree = [
            "/",
            "/camera",
            "/camera/door",
            "/camera/door/a",
            "/video",
            "/video/evidence",
        ];
        let acting = rule(1, "/", &json!({"path": path, "action": action}));
        let kept = KeptPath {
            rule: Uuid::from_u128(2),
            root: TreePath::from_walk(root),
            path: TreePath::from_walk(kept),
        };
        let exists = |path: &TreePath| Ok(tree.contains(&path.to_string().as_str()));
        find_reason(&acting.resource, std::iter::once(kept), &exists).unwrap()
    }

    #[test]
    fn a_missing_kept_path_stops_the_rules_that_may_have_its_files() {
        for (path, kept, is_stopped) in [
            ("/camera", ("/", "/camera/door"), false),
            ("/camera", ("/", "/camera/door/a"), false),
            ("/camera", ("/", "/camera/evidence"), true),
            ("/", ("/", "/camera/evidence"), true),
            ("/camera/door", ("/", "/camera/evidence"), false),
            ("/video", ("/", "/camera/evidence"), false),
            // Earlier versions have accepted patterns, and moves of a parent.
            ("/camera", ("/", "/camera/door/**"), true),
            ("/camera/door", ("/", "/camera/d*"), true),
            ("/video", ("/", "/*/evidence"), true),
            ("/video", ("/", "/films/evidence"), true),
            ("/video", ("/", "/camera/hall/evidence"), false),
            // A user cannot stop the rules beside its root, or above it.
            ("/", ("/video", "/video/none"), false),
            ("/video", ("/films", "/films/evidence"), false),
            ("/video", ("/films", "/films"), false),
            // The rule has no files either.
            ("/films", ("/", "/films/evidence"), false),
        ] {
            for action in ["delete", "move"] {
                assert_eq!(
                    reason(action, path, kept).is_some(),
                    is_stopped,
                    "{path}, {kept:?}"
                );
            }
            assert_eq!(reason("archive", path, kept), None);
        }
    }
}
