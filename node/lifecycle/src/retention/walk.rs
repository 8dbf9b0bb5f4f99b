//! Finds the files on which a rule acts. Previews and runs use the same code.

use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_common::calendar::DAY_MS;
use filegrid_tree::{Row, RowRef, TreeError, TreePath, View, keys, lookup, walk};
use serde::Serialize;

use super::recent_reads::was_read_lately;
use super::rules::{RuleScope, is_below};
use super::settings::{AgeBasis, RetentionAction};

/// Entries of the tree that a step visits: some hundred microseconds.
const STEP_MAX_COUNT: usize = 300;
/// Length of the paths that a step may find. Moves can create very long ones.
const STEP_MAX_BYTES: usize = 256 << 10;

/// A file or an empty directory on which a rule acts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RetentionEntry {
    /// Path in the association's tree.
    pub path: String,
    /// `file` or `directory`.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// Size in bytes; 0 for a directory.
    pub size: u64,
    /// Time from which its age counts, in Unix milliseconds.
    pub time: i64,
    /// Reason why the rule could not act on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Version of a file; 0 for a directory.
    #[serde(skip)]
    pub(super) version: u64,
}

impl RetentionEntry {
    /// Creates an entry. `version` is 0 for a directory.
    pub(super) fn new(path: String, version: u64, size: u64, time: i64) -> Self {
        Self {
            path,
            kind: if version == 0 { "directory" } else { "file" },
            size,
            time,
            error: None,
            version,
        }
    }
}

/// A directory that the walk has entered and not left.
#[derive(Debug)]
struct OpenDirectory {
    path: String,
    time: i64,
    /// True if something in it stays, or if it is too young itself.
    is_kept: bool,
}

/// Position between two entries that a walk finds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct WalkPosition {
    /// Last visited entry, from the directory of the rule on.
    pub(super) after: TreePath,
    /// Number of names at the beginning of that path whose directories the walk has not left.
    pub(super) open_depth: usize,
    /// Number of these directories in which something stays.
    pub(super) kept_depth: usize,
}

/// Walk through the files of a rule, in bounded steps. The tree may change between them.
#[derive(Debug)]
pub(super) struct RetentionWalk {
    pub(super) scope: RuleScope,
    /// Time in Unix milliseconds up to which entries are old enough.
    until_ms: i64,
    /// Last visited entry.
    after: Option<TreePath>,
    open: Vec<OpenDirectory>,
}

impl RetentionWalk {
    /// Begins before the first file. `now_ms` is the time from which ages are measured.
    pub(super) fn new(scope: RuleScope, now_ms: i64) -> Self {
        let days = scope.rule.settings.older_than_days.unwrap_or(0);
        Self {
            until_ms: now_ms.saturating_sub(i64::from(days) * DAY_MS),
            scope,
            after: None,
            open: Vec::new(),
        }
    }

    /// Returns the position after a step that has not ended the walk.
    pub(super) fn position(&self) -> Option<WalkPosition> {
        let directory = &self.scope.rule.directory;
        let depth = |open: Option<&OpenDirectory>| {
            let names = open.map_or(0, |open| open.path.matches('/').count());
            names.saturating_sub(directory.depth())
        };
        Some(WalkPosition {
            after: self.after.as_ref()?.strip_prefix(directory)?,
            open_depth: depth(self.open.last()),
            kept_depth: depth(self.open.iter().rfind(|open| open.is_kept)),
        })
    }

    /// Continues at the position of an earlier walk.
    pub(super) fn resume(&mut self, view: &dyn View, position: &WalkPosition) -> Result<(), Error> {
        let directory = self.scope.rule.directory.clone();
        self.after = Some(directory.join(&position.after));
        let association = self.scope.rule.resource.association;
        let Some(Row::Dir(top)) = lookup(view, association, &directory)? else {
            return Ok(());
        };
        let (mut at, mut path) = (top.id, directory.to_string().trim_end_matches('/').to_owned());
        for (depth, name) in position.after.names().enumerate().take(position.open_depth) {
            let mut found = Ok(None);
            view.get(&keys::row(at, name), &mut |bytes| {
                found = RowRef::new(bytes).map(|row| row.directory().map(|id| (id, self.time_of(&row))));
            })
            .map_err(TreeError::from)?;
            let Some((id, time)) = found? else { break };
            (at, path) = (id, format!("{path}/{name}"));
            self.enter(&path, time);
            if depth < position.kept_depth {
                self.keep_directory();
            }
        }
        Ok(())
    }

    /// Visits some entries, and adds those on which the rule acts to `found`. Returns false at the end.
    ///
    /// An empty directory comes after everything that was in it.
    pub(super) fn step(&mut self, view: &dyn View, found: &mut Vec<RetentionEntry>) -> Result<bool, Error> {
        Ok(!self.scope.rule.keeps() && self.preview_step(view, found, usize::MAX)?)
    }

    /// Works like [`RetentionWalk::step`], but also finds the files that a rule keeps.
    ///
    /// Ends when `found` has `max` entries, which must be more than it has now.
    pub(super) fn preview_step(
        &mut self,
        view: &dyn View,
        found: &mut Vec<RetentionEntry>,
        max: usize,
    ) -> Result<bool, Error> {
        let association = self.scope.rule.resource.association;
        let (directory, after) = (self.scope.rule.directory.clone(), self.after.take());
        let mut last = after.as_ref().map(TreePath::to_string).unwrap_or_default();
        let (mut count, mut bytes, mut failed, mut is_more) = (0, 0, Ok(()), false);
        walk(view, association, &directory, after.as_ref(), &mut |path, row| {
            let before = found.len();
            self.close_all_but(path, found, max);
            if found.len() < max {
                failed = self.visit(view, path, &row, found);
                path.clone_into(&mut last);
            }
            count += 1;
            bytes += found
                .iter()
                .skip(before)
                .map(|entry| entry.path.len())
                .sum::<usize>();
            is_more =
                failed.is_err() || found.len() >= max || count >= STEP_MAX_COUNT || bytes >= STEP_MAX_BYTES;
            if is_more {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        failed?;
        if !is_more {
            self.close_all_but("", found, max);
            is_more = !self.open.is_empty();
        }
        self.after = is_more.then(|| TreePath::from_walk(&last));
        Ok(is_more)
    }

    /// Returns the time from which the age of an entry counts.
    fn time_of(&self, row: &RowRef<'_>) -> i64 {
        match self.scope.rule.settings.by {
            AgeBasis::Modified => row.updated_at().unwrap_or(row.created_at()),
            AgeBasis::Created => row.created_at(),
        }
    }

    fn visit(
        &mut self,
        view: &dyn View,
        path: &str,
        row: &RowRef<'_>,
        found: &mut Vec<RetentionEntry>,
    ) -> Result<(), Error> {
        let time = self.time_of(row);
        let is_old = time <= self.until_ms || self.scope.rule.keeps();
        match row.version() {
            None => self.enter(path, time),
            Some(version)
                if is_old && self.scope.contains(path) && self.has_content(view, row, version)? =>
            {
                found.push(RetentionEntry::new(path.to_owned(), version, row.size(), time));
            }
            Some(_) => self.keep_directory(),
        }
        Ok(())
    }

    /// Notes a directory, if the rule removes empty ones.
    fn enter(&mut self, path: &str, time: i64) {
        if self.scope.rule.settings.remove_empty_directories && path != "/" {
            self.open.push(OpenDirectory {
                path: path.to_owned(),
                time,
                is_kept: time > self.until_ms || !self.scope.contains_directory(path),
            });
        }
    }

    /// Returns true unless a file has nothing to archive.
    fn has_content(&self, view: &dyn View, row: &RowRef<'_>, version: u64) -> Result<bool, Error> {
        if self.scope.rule.settings.action != RetentionAction::Archive {
            return Ok(true);
        }
        let association = self.scope.rule.resource.association;
        Ok(row.size() > 0 && !row.is_remote() && !was_read_lately(view, association, version)?)
    }

    /// Notes that an entry of the innermost directory stays.
    fn keep_directory(&mut self) {
        if let Some(open) = self.open.last_mut() {
            open.is_kept = true;
        }
    }

    /// Leaves the directories that do not contain a path, until `found` has `max` entries.
    ///
    /// The path is empty at the end of the walk.
    fn close_all_but(&mut self, path: &str, found: &mut Vec<RetentionEntry>, max: usize) {
        while found.len() < max
            && let Some(open) = self.open.pop_if(|open| !is_below(path, &open.path))
        {
            if open.is_kept {
                self.keep_directory();
            } else {
                found.push(RetentionEntry::new(open.path, 0, 0, open.time));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use filegrid_store::kv::{KvBatch, KvStore as _, MemoryStore};
    use filegrid_tree::{
        AssociationId, BinPolicy, BlobId, Command, DirId, FileContent, IdGenerator, NewFile, Origin,
        Precondition, Protocol, Sink, Stamp, apply, resolve,
    };
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::super::rules::tests::{rule, scope};
    use super::*;

    const ASSOCIATION: AssociationId = AssociationId::from_u128(1);

    /// Rows that an applied change sets or removes.
    #[derive(Default)]
    struct Rows(KvBatch);

    impl Sink for Rows {
        fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
            self.0.put(key, value);
        }

        fn delete(&mut self, key: Vec<u8>) {
            self.0.delete(key);
        }

        fn blob_linked(&mut self, _: BlobId, _: DirId, _: &str) {}

        fn blob_released(&mut self, _: BlobId, _: DirId, _: &str) {}
    }

    struct World {
        store: MemoryStore,
        ids: IdGenerator,
        version: u64,
    }

    impl World {
        fn new() -> Self {
            Self {
                store: MemoryStore::default(),
                ids: IdGenerator::new(1, 1, 1),
                version: 1,
            }
        }

        fn run(&mut self, day: i64, command: &Command) {
            self.version += 100;
            let stamp = Stamp {
                now_ms: day * DAY_MS,
                version: self.version,
                protocol: Protocol::Api,
                origin: Origin::system(),
                first_event: 0,
                bin: BinPolicy::default(),
            };
            let view = self.store.snapshot();
            let change = resolve(view.as_ref(), ASSOCIATION, stamp, &mut self.ids, command).unwrap();
            let mut rows = Rows::default();
            apply(&change, &mut rows).unwrap();
            self.store.write(rows.0).unwrap();
        }

        /// Stores empty files on a day.
        fn put(&mut self, day: i64, paths: &[&str]) {
            let files = paths.iter().map(|path| NewFile {
                path: TreePath::parse(path).unwrap(),
                content: FileContent {
                    extents: Vec::new(),
                    size: 0,
                    crc32: 0,
                    sha256: None,
                },
                base: Precondition::Any,
                mtime: Some(0),
            });
            let publish = Command::Publish {
                files: files.collect(),
                make_parents: true,
            };
            self.run(day, &publish);
        }

        /// Returns the paths on which a rule acts on a day.
        fn due(&self, day: i64, settings: &Value) -> Vec<String> {
            let scope = scope(vec![rule(1, "/", settings)]);
            let mut walk = RetentionWalk::new(scope, day * DAY_MS);
            let mut found = Vec::new();
            while walk.step(self.store.snapshot().as_ref(), &mut found).unwrap() {}
            found.into_iter().map(|entry| entry.path).collect()
        }
    }

    #[test]
    fn the_age_counts_from_the_content_and_never_from_the_time_of_a_client() {
        let mut world = World::new();
        world.put(10, &["/a", "/b"]);
        world.put(20, &["/b"]);
        let rule = |by: &str| json!({"path": "/", "action": "delete", "olderThanDays": 5, "by": by});
        assert!(world.due(14, &rule("modified")).is_empty());
        assert_eq!(world.due(15, &rule("modified")), ["/a"]);
        assert_eq!(world.due(25, &rule("modified")), ["/a", "/b"]);
        assert_eq!(world.due(15, &rule("created")), ["/a", "/b"]);
        assert!(world.due(99, &json!({"path": "/", "action": "keep"})).is_empty());
        let missing = json!({"path": "/x/y", "action": "delete", "olderThanDays": 5});
        assert!(world.due(99, &missing).is_empty());
    }

    #[test]
    fn directories_are_removed_when_nothing_in_them_stays() {
        let mut world = World::new();
        world.put(10, &["/c/1/a/x", "/c/1/b/x", "/c/2/x", "/c/2/y", "/d/x"]);
        world.put(20, &["/c/2/y", "/c/3/x"]);
        let make = Command::MakeDir {
            path: TreePath::parse("/c/4/e").unwrap(),
            parents: true,
            existing_ok: false,
        };
        world.run(10, &make);
        let rule = |path: &str| {
            let age = 5;
            json!({"path": path, "action": "delete", "olderThanDays": age, "removeEmptyDirectories": true})
        };
        let expected = [
            "/c/1/a/x", "/c/1/a", "/c/1/b/x", "/c/1/b", "/c/1", "/c/2/x", "/c/4/e", "/c/4",
        ];
        assert_eq!(world.due(16, &rule("/c")), expected);
        let last = ["/c/3/x", "/c/3", "/c/4/e", "/c/4", "/c", "/d/x", "/d"];
        assert!(world.due(26, &rule("/")).ends_with(&last.map(str::to_owned)));
    }

    proptest! {
        #[test]
        fn a_walk_that_is_resumed_finds_the_same_entries(
            files in prop::collection::vec(("(/[ab]){0,4}/[xy]", prop::bool::weighted(0.8)), 1..12),
            path in "/a?",
            max in 1..4_usize,
        ) {
            let mut world = World::new();
            for (file, is_old) in &files {
                world.put(if *is_old { 10 } else { 20 }, &[file]);
            }
            let settings =
                json!({"path": path, "action": "delete", "olderThanDays": 5, "removeEmptyDirectories": true});
            let (view, mut all, mut position) = (world.store.snapshot(), Vec::new(), None);
            loop {
                let mut walk = RetentionWalk::new(scope(vec![rule(1, "/", &settings)]), 16 * DAY_MS);
                if let Some(position) = &position {
                    walk.resume(view.as_ref(), position).unwrap();
                }
                let mut found = Vec::new();
                walk.preview_step(view.as_ref(), &mut found, max).unwrap();
                prop_assert!(found.len() <= max);
                all.extend(found.into_iter().map(|entry| entry.path));
                position = walk.position();
                if position.is_none() {
                    break;
                }
            }
            prop_assert_eq!(all, world.due(16, &settings));
        }
    }

    #[test]
    fn a_large_directory_is_walked_in_steps() {
        let mut world = World::new();
        let paths: Vec<_> = (0..5000)
            .map(|number| format!("/a/{}/{number}", number % 7))
            .collect();
        world.put(10, &paths.iter().map(String::as_str).collect::<Vec<_>>());
        let settings =
            json!({"path": "/", "action": "delete", "olderThanDays": 0, "removeEmptyDirectories": true});
        let due = world.due(10, &settings);
        assert_eq!(due.len(), 5000 + 7 + 1);
        assert_eq!(due.last().map(String::as_str), Some("/a"));
        let mut walk = RetentionWalk::new(scope(vec![rule(1, "/", &settings)]), 10 * DAY_MS);
        let mut found = Vec::new();
        assert!(walk.step(world.store.snapshot().as_ref(), &mut found).unwrap());
        assert!(found.len() <= STEP_MAX_COUNT);
    }
}
