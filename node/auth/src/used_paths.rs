//! Paths that a job uses, and the check of an account's rights on them.

use filegrid_common::registry::{AccountView, Resource, ResourceKind, Right, Scope, Webhook};
use filegrid_tree::TreePath;
use serde_json::Value;

use super::principal::right_missing_below;

/// Characters at which the literal start of a path pattern ends.
const WILDCARDS: &[char] = &['*', '?', '[', '{', '\\'];

const ALL: &[Scope] = &[
    Scope::FileList,
    Scope::FileRead,
    Scope::FileCreate,
    Scope::FileDelete,
    Scope::FileRename,
];
/// Scopes that can apply to the source directory of a flow.
const TAKES: &[Scope] = &[
    Scope::FileList,
    Scope::FileRead,
    Scope::FileDelete,
    Scope::FileRename,
];

/// Row that specifies the paths of an object.
#[derive(Debug, Clone, Copy)]
pub(super) enum UsedPaths<'a> {
    Webhook(&'a Webhook),
    Resource(&'a Resource),
}

/// Path with everything below it, and the file scopes of the object that apply there.
type UsedPath = (TreePath, &'static [Scope]);

impl UsedPaths<'_> {
    /// Returns a right of the object's scopes that a view lacks where the object needs it.
    pub(super) fn missing_right(self, view: &AccountView, scopes: &[Scope]) -> Option<Right> {
        self.in_tree()
            .iter()
            .find_map(|used| right_missing_at(view, used, scopes))
    }

    /// Works like [`Self::missing_right`] for new settings, which must open no entry that a folder covers.
    ///
    /// A path may contain such an entry if the `old` settings have that path too, or if the entry `is_empty`.
    pub(super) fn missing_right_of_new(
        self,
        old: Option<Self>,
        view: &AccountView,
        scopes: &[Scope],
        is_empty: &dyn Fn(&TreePath) -> bool,
    ) -> Option<Right> {
        let kept = old.map(Self::in_tree).unwrap_or_default();
        let with_empty = view.uncovered(is_empty);
        self.in_tree().iter().find_map(|used| {
            let view = match view.place_of(used.0.as_str()) {
                _ if kept.contains(used) => view.for_jobs(),
                Some(_) => &with_empty,
                // The author means the shared folder with this name, which no job reaches.
                None => view,
            };
            right_missing_at(view, used, scopes)
        })
    }

    /// Returns true if a view lists everything in all the paths.
    pub(super) fn are_listed_by(self, view: &AccountView) -> bool {
        self.in_tree()
            .iter()
            .all(|(path, _)| view.rights_below(path.as_str()).has(Right::List))
    }

    fn in_tree(self) -> Vec<UsedPath> {
        let (root, paths) = match self {
            Self::Webhook(webhook) => (&webhook.root, of_webhook(webhook)),
            Self::Resource(resource) => (&resource.root, of_resource(resource)),
        };
        let root = TreePath::from_walk(root);
        paths
            .into_iter()
            .map(|(path, scopes)| (root.join(&path), scopes))
            .collect()
    }
}

fn right_missing_at(view: &AccountView, (path, applying): &UsedPath, scopes: &[Scope]) -> Option<Right> {
    let needed = scopes.iter().copied().filter(|scope| applying.contains(scope));
    right_missing_below(view, path.as_str(), &needed.collect::<Vec<_>>())
}

fn whole_root() -> Vec<UsedPath> {
    vec![(TreePath::root(), ALL)]
}

fn of_webhook(webhook: &Webhook) -> Vec<UsedPath> {
    let is_of_files = |name: &String| name.starts_with("file.") || name.starts_with("directory.");
    if webhook.types.iter().all(is_of_files) {
        of_patterns(&webhook.paths)
    } else {
        // Events of jobs and users may name any path below the root.
        whole_root()
    }
}

/// Reads the JSON, since its types are in higher crates. An unreadable path is the root.
fn of_resource(resource: &Resource) -> Vec<UsedPath> {
    let settings: Value = serde_json::from_str(&resource.settings).unwrap_or_default();
    let text = |field: &str| settings.pointer(field).and_then(Value::as_str);
    let path = |field: &str| {
        text(field)
            .and_then(|text| TreePath::parse(text).ok())
            .unwrap_or_default()
    };
    let optional = |field: &str| text(field).map(|_| (path(field), ALL));
    match resource.kind {
        ResourceKind::Flow => {
            let is_local = text("/from/target").is_none();
            let delivers: &'static [Scope] = &[Scope::FileCreate];
            let paths = [
                is_local.then(|| (path("/from/path"), TAKES)),
                text("/to/target").is_none().then(|| (path("/to/path"), delivers)),
                optional("/donePath").filter(|_| is_local),
                optional("/failedPath"),
            ];
            paths.into_iter().flatten().collect()
        }
        ResourceKind::Mirror => vec![(path("/path"), ALL)],
        ResourceKind::Retention => {
            let directory = literal_start(path("/path").as_str(), &['*']);
            std::iter::once((directory, ALL)).chain(optional("/to")).collect()
        }
        ResourceKind::Expectation => {
            let patterns = settings.get("paths").cloned().unwrap_or_default();
            of_patterns(&serde_json::from_value::<Vec<String>>(patterns).unwrap_or_default())
        }
        ResourceKind::Share | ResourceKind::Provider => whole_root(),
        ResourceKind::Target | ResourceKind::Key | ResourceKind::Brand | ResourceKind::Role => Vec::new(),
    }
}

fn of_patterns(patterns: &[String]) -> Vec<UsedPath> {
    // A pattern without a slash matches names at any depth.
    if patterns.is_empty() || patterns.iter().any(|pattern| !pattern.contains('/')) {
        return whole_root();
    }
    patterns
        .iter()
        .map(|pattern| (literal_start(pattern, WILDCARDS), ALL))
        .collect()
}

/// Returns the names of a pattern before the first one with a wildcard.
fn literal_start(pattern: &str, wildcards: &[char]) -> TreePath {
    let is_literal = |name: &&str| !name.contains(wildcards) && !matches!(*name, "." | "..");
    let names: Vec<_> = pattern.split('/').take_while(is_literal).collect();
    TreePath::from_walk(&names.join("/"))
}
