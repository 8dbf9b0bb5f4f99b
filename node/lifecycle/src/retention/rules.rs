//! Selects the rule that applies to a file.
//!
//! Of the rules whose directory contains a file and whose pattern it matches, those with the longest path apply. If one
//! of them keeps files, none acts on the file. Its age plays no part in this.
//!
//! If age counted, the rule of a directory above would take a file before the longer age of its own directory has
//! passed.

use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_common::registry::{Registry, Resource, ResourceKind};
use filegrid_files::events::EventFilter;
use filegrid_tree::{TreePath, View};

use super::kept::spared_roots;
use super::settings::{RetentionAction, RetentionSettings, parse_path};
use super::walk::RetentionEntry;
use super::wildcard_path::WildcardPath;

/// A rule with its directory in the tree of the association.
#[derive(Debug)]
pub(super) struct Rule {
    pub(super) resource: Arc<Resource>,
    pub(super) settings: RetentionSettings,
    pub(super) directory: TreePath,
    /// `directory` as text, empty for the root.
    prefix: String,
    filter: Option<EventFilter>,
}

impl Rule {
    pub(super) fn new(resource: &Arc<Resource>) -> Result<Self, Error> {
        let settings: RetentionSettings = serde_json::from_str(&resource.settings).map_err(|error| {
            Error::Internal(format!("cannot read the retention rule {}: {error}", resource.id))
        })?;
        let root = parse_path("root", &resource.root)?;
        let directory = root.join(&parse_path("path", &settings.path)?);
        Ok(Self {
            resource: Arc::clone(resource),
            filter: settings.filter(&directory)?,
            prefix: if directory.is_root() {
                String::new()
            } else {
                directory.to_string()
            },
            directory,
            settings,
        })
    }

    /// Returns the path to which a file is moved; `None` for other actions.
    pub(super) fn new_path(&self, path: &str) -> Option<TreePath> {
        let to = self.settings.to.as_deref()?;
        let root = TreePath::from_walk(&self.resource.root);
        let below = TreePath::from_walk(path.strip_prefix(&self.prefix)?);
        Some(root.join(&TreePath::from_walk(to)).join(&below))
    }

    /// Returns true for a rule that keeps files.
    pub(super) fn keeps(&self) -> bool {
        self.settings.action == RetentionAction::Keep
    }

    fn applies(&self, path: &str) -> bool {
        let matches = |filter: &EventFilter| filter.shows_file(path, false);
        let is_kept_file = self.keeps() && path == self.prefix;
        is_kept_file || (is_below(path, &self.prefix) && self.filter.as_ref().is_none_or(matches))
    }

    /// Works like [`Rule::applies`], and calls `renew` before a pattern takes time.
    async fn applies_in_turn(&self, path: &str, renew: &mut impl AsyncFnMut()) -> bool {
        if self.filter.is_some() {
            renew().await;
        }
        self.applies(path)
    }

    /// Returns true if files to which this rule applies are exempt from another one.
    fn exempts_from(&self, other: &Self) -> bool {
        let is_longer = is_below(&self.prefix, &other.prefix);
        match (self.keeps(), other.keeps()) {
            (true, true) => false,
            (true, false) => is_longer || self.prefix == other.prefix,
            (false, _) => is_longer,
        }
    }

    /// Returns true if a directory contains that of the rule, or is inside it.
    fn concerns_directory(&self, path: &str) -> bool {
        path == self.prefix || is_below(path, &self.prefix) || is_below(&self.prefix, path)
    }
}

/// Returns true if a path is below a directory, which is empty for the root.
pub(super) fn is_below(path: &str, directory: &str) -> bool {
    let rest = path.strip_prefix(directory);
    rest.is_some_and(|rest| rest.starts_with('/'))
}

/// A rule, with the other rules that exempt files from it.
#[derive(Debug)]
pub(super) struct RuleScope {
    pub(super) rule: Rule,
    exempting: Vec<Rule>,
    /// Directories that are exempt as a whole, while a kept path in them is missing.
    spared: Vec<String>,
    /// Longer paths of other rules that were meant as patterns.
    wildcards: Vec<WildcardPath>,
}

impl RuleScope {
    /// Finds the files of a rule.
    ///
    /// A rule whose creator has lost its rights still exempts files: nothing may be deleted because a user was.
    /// `compiled` gets the bytes of each pattern, and may yield the thread.
    ///
    /// # Errors
    ///
    /// Those of `compiled`, and if the settings of a rule are unreadable. Without it, too many files could be deleted.
    pub(super) async fn new(
        registry: &Registry,
        view: &dyn View,
        resource: &Arc<Resource>,
        mut compiled: impl AsyncFnMut(usize) -> Result<(), Error>,
    ) -> Result<Self, Error> {
        let mut compile = async |resource: &Arc<Resource>| {
            let rule = Rule::new(resource)?;
            if let Some(filter) = &rule.filter {
                compiled(filter.memory_bytes()).await?;
            }
            Ok::<_, Error>(rule)
        };
        let mut others = Vec::new();
        for other in registry.resources_of(resource.association, ResourceKind::Retention) {
            if other.enabled && other.id != resource.id {
                others.push(compile(other).await?);
            }
        }
        let mut wildcards = Vec::new();
        for other in &others {
            wildcards.extend(WildcardPath::of(view, &other.resource, &other.settings)?);
        }
        let mut scope = Self::from_rules(compile(resource).await?, others);
        if scope.rule.settings.removes() {
            scope.spared = spared_roots(registry, view, resource.association, &scope.rule.directory)?;
            wildcards.retain(|wildcard| wildcard.is_longer_than(&scope.rule.directory));
            scope.wildcards = wildcards;
        }
        if scope.rule.settings.action == super::RetentionAction::Archive {
            let buckets = crate::mirrors::bucket_directories(registry, resource.association);
            scope
                .spared
                .extend(buckets.map(|(_, directory)| directory.as_str().trim_end_matches('/').to_owned()));
        }
        Ok(scope)
    }

    fn from_rules(rule: Rule, mut others: Vec<Rule>) -> Self {
        others.retain(|other| other.exempts_from(&rule));
        Self {
            rule,
            exempting: others,
            spared: Vec::new(),
            wildcards: Vec::new(),
        }
    }

    /// Returns true if the rule acts on a file once that is old enough.
    ///
    /// Calls `renew` between the patterns of the rules, so that it can yield the thread.
    pub(super) async fn contains(&self, path: &str, renew: &mut impl AsyncFnMut()) -> bool {
        if self.is_spared(path) || !self.rule.applies_in_turn(path, renew).await {
            return false;
        }
        for other in &self.exempting {
            if other.applies_in_turn(path, renew).await {
                return false;
            }
        }
        true
    }

    /// Returns true if the rule may remove a directory once that is empty.
    pub(super) fn contains_directory(&self, path: &str) -> bool {
        let protects = |other: &Rule| {
            // A pattern at the same path is only about files.
            let is_about_files = other.prefix == self.rule.prefix && other.filter.is_some();
            !is_about_files && other.concerns_directory(path)
        };
        is_below(path, &self.rule.prefix) && !self.is_spared(path) && !self.exempting.iter().any(protects)
    }

    fn is_spared(&self, path: &str) -> bool {
        self.spared
            .iter()
            .any(|root| path == root || is_below(path, root))
            || self.wildcards.iter().any(|wildcard| wildcard.contains(path))
    }

    /// Returns true if the rule may still act on an entry that a walk has found.
    pub(super) async fn contains_entry(&self, entry: &RetentionEntry, renew: &mut impl AsyncFnMut()) -> bool {
        if entry.version == 0 {
            self.contains_directory(&entry.path)
        } else {
            self.contains(&entry.path, renew).await
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use filegrid_tree::AssociationId;
    use futures::executor::block_on;
    use proptest::prelude::*;
    use serde_json::{Value, json};
    use uuid::Uuid;

    use super::*;

    /// Creates a rule for a user with a root.
    pub(in crate::retention) fn rule(id: u128, root: &str, settings: &Value) -> Rule {
        let resource = Resource {
            association: AssociationId::from_u128(1),
            id: Uuid::from_u128(id),
            kind: ResourceKind::Retention,
            settings: settings.to_string(),
            sealed: String::new(),
            uses: Vec::new(),
            enabled: true,
            disabled_reason: String::new(),
            root: root.to_owned(),
            created_by: String::new(),
            account: None,
            created_at: 0,
            revision: 1,
        };
        Rule::new(&Arc::new(resource)).unwrap()
    }

    /// Returns the first rule together with the others.
    pub(in crate::retention) fn scope(rules: Vec<Rule>) -> RuleScope {
        let mut rules = rules.into_iter();
        RuleScope::from_rules(rules.next().unwrap(), rules.collect())
    }

    fn contains(scope: &RuleScope, path: &str) -> bool {
        block_on(scope.contains(path, &mut async || {}))
    }

    fn delete(path: &str) -> Value {
        json!({"path": path, "action": "delete", "olderThanDays": 30})
    }

    fn keep(path: &str, pattern: Option<&str>) -> Value {
        json!({"path": path, "match": pattern, "action": "keep"})
    }

    #[test]
    fn the_longest_path_wins_and_keep_exempts() {
        let rules = || {
            vec![
                rule(1, "/", &delete("/camera")),
                rule(2, "/", &delete("/camera/door")),
                rule(3, "/", &keep("/camera", Some("*.pdf"))),
                rule(4, "/camera", &keep("/hall", Some("*.mp4"))),
                rule(5, "/", &keep("/", None)),
            ]
        };
        let camera = scope(rules());
        for (path, expected) in [
            ("/camera/a.mp4", true),
            ("/camera/x/a.mp4", true),
            ("/camera/a.pdf", false),
            ("/camera/door/a.mp4", false),
            ("/camera/doors/a.mp4", true),
            ("/camera/hall/a.mp4", false),
            ("/camera/hall/a.jpg", true),
            ("/camera/hall", false),
            ("/camera2/a.mp4", false),
            ("/a.mp4", false),
        ] {
            assert_eq!(contains(&camera, path), expected, "{path}");
        }
        for (path, expected) in [
            ("/camera", false),
            ("/camera/x", true),
            ("/camera/door", false),
            ("/camera/door/x", false),
            ("/camera/hall", false),
        ] {
            assert_eq!(camera.contains_directory(path), expected, "{path}");
        }
        let mut rules = rules();
        rules.swap(0, 1);
        assert!(contains(&scope(rules), "/camera/door/a.mp4"));
    }

    #[test]
    fn the_thread_can_be_yielded_before_each_pattern() {
        let mut rules = vec![rule(1, "/", &delete("/"))];
        rules.extend((2..12).map(|id| rule(id, "/", &keep("/", Some("*.pdf")))));
        let mut count = 0;
        assert!(block_on(scope(rules).contains("/a", &mut async || count += 1)));
        assert_eq!(count, 10);
    }

    #[test]
    fn files_are_moved_with_the_directories_below_the_rule() {
        let moving = json!({"path": "/in", "action": "move", "to": "/old", "olderThanDays": 1});
        let new_path = |root: &str, path: &str| rule(1, root, &moving).new_path(path).unwrap().to_string();
        assert_eq!(new_path("/", "/in/a/b.txt"), "/old/a/b.txt");
        assert_eq!(
            new_path("/customers/x", "/customers/x/in/b.txt"),
            "/customers/x/old/b.txt"
        );
    }

    /// Returns true if a rule acts on a file, by the text of the contract.
    fn acts(acting: &Rule, all: &[Rule], path: &str) -> bool {
        let applying: Vec<_> = all.iter().filter(|rule| rule.applies(path)).collect();
        let longest = applying.iter().map(|rule| rule.directory.depth()).max();
        let mut winning = applying
            .iter()
            .filter(|rule| Some(rule.directory.depth()) == longest);
        let is_winning = winning.clone().any(|rule| rule.resource.id == acting.resource.id);
        is_winning && !winning.any(|rule| rule.settings.action == RetentionAction::Keep)
    }

    proptest! {
        #[test]
        fn a_rule_acts_on_the_files_of_the_contract(
            rules in prop::collection::vec(("(/[ab]){0,3}", prop::option::of("[ab]|\\*a"), any::<bool>()), 1..6),
            path in "(/(a|b|ba)){1,4}",
        ) {
            let create = || {
                let rules = rules.iter().zip(1..).map(|((path, pattern, keeps), id)| {
                    let age = (!keeps).then_some(1);
                    let action = if *keeps { "keep" } else { "delete" };
                    rule(id, "/", &json!({"path": path, "match": pattern, "action": action, "olderThanDays": age}))
                });
                rules.collect::<Vec<_>>()
            };
            for at in 0..rules.len() {
                let mut others = create();
                let acting = others.remove(at);
                // A rule that keeps files never runs.
                if acting.settings.action != RetentionAction::Keep {
                    let expected = acts(&acting, &create(), &path);
                    prop_assert_eq!(contains(&RuleScope::from_rules(acting, others), &path), expected);
                }
            }
        }
    }
}
