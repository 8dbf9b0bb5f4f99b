//! Rules whose `path` has a `*` that was meant as a pattern.
//!
//! A path is literal, so such a rule finds no file. It still exempts the files that it was meant for from the rules
//! above it, and its status tells what is wrong.

use filegrid_base::error::Error;
use filegrid_common::registry::Resource;
use filegrid_tree::{TreePath, View, lookup};

use super::settings::{RetentionAction, RetentionSettings, parse_path};

/// The path of a rule, as a pattern of directories.
#[derive(Debug)]
pub(super) struct WildcardPath {
    root: TreePath,
    names: Vec<String>,
}

impl WildcardPath {
    /// Returns `None` unless the path of a rule has a `*`, and no directory has that name.
    pub(super) fn of(
        view: &dyn View,
        rule: &Resource,
        settings: &RetentionSettings,
    ) -> Result<Option<Self>, Error> {
        // A missing kept path stops the rules above it.
        if !settings.path.contains('*') || settings.action == RetentionAction::Keep {
            return Ok(None);
        }
        let (root, path) = (
            parse_path("root", &rule.root)?,
            parse_path("path", &settings.path)?,
        );
        let is_missing = lookup(view, rule.association, &root.join(&path))?.is_none();
        let names = names_of(path.as_str()).map(str::to_owned).collect();
        Ok(is_missing.then_some(Self { root, names }))
    }

    /// Returns true if the pattern has more names than a directory, whose rules it then overrules.
    pub(super) fn is_longer_than(&self, directory: &TreePath) -> bool {
        names_of(self.root.as_str()).count() + self.names.len() > names_of(directory.as_str()).count()
    }

    /// Returns true for the directories that match, and for everything below them.
    pub(super) fn contains(&self, path: &str) -> bool {
        let mut names = names_of(path);
        if !names_of(self.root.as_str()).all(|name| names.next() == Some(name)) {
            return false;
        }
        for pattern in &self.names {
            if pattern.contains("**") {
                let last = self.names.last().unwrap_or(pattern);
                return names.any(|name| matches(last, name));
            }
            if !names.next().is_some_and(|name| matches(pattern, name)) {
                return false;
            }
        }
        true
    }
}

fn names_of(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|name| !name.is_empty())
}

/// Compares the text before the first `*` and after the last one. A needless match only keeps a file.
fn matches(pattern: &str, name: &str) -> bool {
    match (pattern.split_once('*'), pattern.rsplit_once('*')) {
        (Some((first, _)), Some((_, last))) => name.starts_with(first) && name.ends_with(last),
        _ => name == pattern,
    }
}
