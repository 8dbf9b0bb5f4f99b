//! Filter of a consumer: turns what has happened into what the consumer sees of it.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use filegrid_base::error::Error;
use filegrid_base::history::ActivityKind;
use filegrid_common::registry::{AccountView, Right};
use filegrid_store::{Notice, StoredEvent};
use filegrid_tree::{EventKind, TreePath};

use super::activities::OwnActivities;
use super::horizon::Horizon;
use super::path_patterns::PathPatterns;
use crate::other_users::is_hidden_actor;
use crate::temporary_names::excluded_patterns;

/// Compiled once, since most consumers use it.
static TEMPORARY: LazyLock<Result<Arc<PathPatterns>, String>> =
    LazyLock::new(|| PathPatterns::new(&excluded_patterns(), true).map(Arc::new));

/// Type of the event for a limit that is nearly or completely used up.
pub const QUOTA_REACHED: &str = "quota.reached";

/// Type of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EventType {
    FileCreated,
    FileReplaced,
    FileMoved,
    FileDeleted,
    DirectoryCreated,
    DirectoryMoved,
    DirectoryDeleted,
    /// Has no sequence. Only consumers that name it in their types get it.
    QuotaReached,
    /// Has no sequence either, but is stored.
    Activity(ActivityKind),
}

impl EventType {
    const ALL: [Self; 8] = [
        Self::FileCreated,
        Self::FileReplaced,
        Self::FileMoved,
        Self::FileDeleted,
        Self::DirectoryCreated,
        Self::DirectoryMoved,
        Self::DirectoryDeleted,
        Self::QuotaReached,
    ];

    /// Returns the name that clients see.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::FileCreated => "file.created",
            Self::FileReplaced => "file.replaced",
            Self::FileMoved => "file.moved",
            Self::FileDeleted => "file.deleted",
            Self::DirectoryCreated => "directory.created",
            Self::DirectoryMoved => "directory.moved",
            Self::DirectoryDeleted => "directory.deleted",
            Self::QuotaReached => QUOTA_REACHED,
            Self::Activity(kind) => kind.name(),
        }
    }

    fn parse(name: &str) -> Result<Self, Error> {
        let all = Self::ALL
            .into_iter()
            .chain(ActivityKind::ALL.iter().copied().map(Self::Activity));
        all.clone().find(|known| known.name() == name).ok_or_else(|| {
            let names = all.map(Self::name).collect::<Vec<_>>().join(", ");
            Error::BadRequest(format!("types: {name:?} is unknown; expected one of {names}"))
        })
    }
}

/// Event as a consumer sees it. Its paths begin at the consumer's root.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct VisibleEvent {
    pub(super) kind: EventType,
    pub(super) path: String,
    /// Path before a move.
    pub(super) from: Option<String>,
}

/// Effect of a stored event on a consumer.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum VisibleEffect<'e> {
    Nothing,
    One(VisibleEvent),
    /// A moved or copied directory, of which the consumer sees the files one by one.
    Files(MovedDirectory<'e>),
}

/// Move or copy of a directory, after which a consumer sees different files.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MovedDirectory<'e> {
    /// Event before those of the files.
    pub(super) first: Option<VisibleEvent>,
    /// Event after those of the files.
    pub(super) last: Option<VisibleEvent>,
    /// Present directory of the files in the association's tree; `None` if no file can have an event.
    pub(super) directory: Option<&'e str>,
    /// Path of that directory from the consumer's root; empty for the root.
    to: Cow<'e, str>,
    /// Its path before the move; `None` if it was outside the root, or for a copy.
    from: Option<Cow<'e, str>>,
}

/// Visibility of the paths below a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Visibility {
    /// None is visible.
    Nothing,
    /// All are visible, except excluded names.
    Everything,
    /// The names decide.
    ByName,
    /// The directories decide, too.
    ByPath,
}

/// Rules for the events that one consumer sees. Cheap to clone.
///
/// A consumer never learns a path outside its root.
#[derive(Debug, Clone)]
pub struct EventFilter {
    /// Root of the consumer in the association's tree, without a slash at its end.
    pub(super) root: String,
    /// Types that the consumer wants; empty for all.
    pub(super) types: Vec<EventType>,
    /// Patterns of visible paths; `None` for all.
    pub(super) paths: Option<Arc<PathPatterns>>,
    /// Patterns of invisible paths.
    exclude: Option<Arc<PathPatterns>>,
    /// True if the consumer sees empty files whose clients send the content later.
    shows_placeholders: bool,
    /// Creation time of the consumer in Unix milliseconds; `None` if it may see all earlier events.
    pub(super) created_ms: Option<i64>,
    pub(super) horizon: Horizon,
    /// Folders and rights of an account, which sees events only where it may list.
    pub(super) view: Option<Arc<AccountView>>,
    /// Set for an account that may not read the history.
    pub(super) own_activities: Option<OwnActivities>,
}

impl EventFilter {
    /// Creates the filter of a consumer that is limited to a root. Patterns begin there.
    ///
    /// Without `types` it sees all types, without `paths` all paths, and without `exclude` no temporary names. Only an
    /// empty `exclude` shows placeholders.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names an unknown type or an invalid pattern.
    pub fn new(
        root: &TreePath,
        types: &[String],
        paths: &[String],
        exclude: Option<&[String]>,
    ) -> Result<Self, Error> {
        let compile = |list: &str, patterns: &[String], with_contents| {
            if patterns.is_empty() {
                return Ok(None);
            }
            let compiled = PathPatterns::new(patterns, with_contents);
            compiled
                .map(|patterns| Some(Arc::new(patterns)))
                .map_err(|error| Error::BadRequest(format!("{list}: {error}")))
        };
        Ok(Self {
            root: if root.is_root() {
                String::new()
            } else {
                root.to_string()
            },
            types: types
                .iter()
                .map(|name| EventType::parse(name))
                .collect::<Result<_, _>>()?,
            paths: compile("paths", paths, false)?,
            exclude: match exclude {
                Some(patterns) => compile("exclude", patterns, true)?,
                None => Some(TEMPORARY.clone().map_err(Error::Internal)?),
            },
            shows_placeholders: exclude.is_some_and(<[String]>::is_empty),
            created_ms: None,
            horizon: Horizon::default(),
            view: None,
            own_activities: None,
        })
    }

    /// Creates the filter for the fields `match` and `exclude` of a mirror or flow.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    pub fn matching(
        root: &TreePath,
        pattern: &Option<String>,
        exclude: Option<&[String]>,
    ) -> Result<Self, Error> {
        Self::new(root, &[], pattern.as_slice(), exclude).map_err(|error| match error {
            Error::BadRequest(text) => Error::BadRequest(text.replacen("paths: ", "match: ", 1)),
            other => other,
        })
    }

    /// Hides the events from before both the consumer and its root directory were created.
    ///
    /// Another customer may have had an earlier directory with that path. A consumer that is older than its root
    /// directory still sees how the earlier one was filled and deleted. `created_ms` is `None` for a consumer of an
    /// earlier version, which has stored no time.
    #[must_use]
    pub fn created_at(self, created_ms: Option<i64>) -> Self {
        Self {
            created_ms: created_ms.filter(|_| !self.root.is_empty()),
            ..self
        }
    }

    /// Returns true if the consumer must learn neither name nor address of an actor.
    pub(super) fn hides_actor(&self, kind: &str, stored_name: &str) -> bool {
        is_hidden_actor(self.horizon.account.as_deref(), kind, stored_name)
    }

    /// Returns the bytes that the consumer's own patterns occupy.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let is_own = |patterns: &&Arc<PathPatterns>| {
            let shared = TEMPORARY.as_ref();
            !shared.is_ok_and(|shared| Arc::ptr_eq(shared, patterns))
        };
        let lists = self.paths.iter().chain(&self.exclude);
        lists.filter(is_own).map(|patterns| patterns.memory_bytes()).sum()
    }

    /// Returns true if the consumer sees a file. `path` is that in the association's tree.
    #[must_use]
    pub fn shows_file(&self, path: &str, is_placeholder: bool) -> bool {
        (!is_placeholder || self.shows_placeholders) && self.visible_file(path).is_some()
    }

    /// Returns false if the patterns hide all files below a directory, whose path begins at the root.
    #[must_use]
    pub fn may_show_below(&self, directory: &str) -> bool {
        self.below(directory) != Visibility::Nothing
    }

    /// Returns true if the consumer sees empty files whose clients send the content later.
    pub(super) fn shows_placeholders(&self) -> bool {
        self.shows_placeholders
    }

    /// Returns true if the consumer gets an event without a sequence.
    #[must_use]
    pub fn shows_notice(&self, notice: &Notice) -> bool {
        let directory = notice.directory.as_deref();
        self.types.iter().any(|kind| kind.name() == notice.kind)
            && directory.is_none_or(|directory| {
                self.below_root(directory)
                    .is_some_and(|shown| self.may_show_below(&shown))
            })
    }

    /// Returns what the consumer sees of a stored event.
    pub(super) fn effect<'e>(&'e self, event: &'e StoredEvent) -> VisibleEffect<'e> {
        let to = self.visible_file(&event.path);
        let from = event.from.as_deref().and_then(|path| self.visible_file(path));
        let (from, to) = (from.as_deref(), to.as_deref());
        let seen = match event.kind {
            kind if kind.is_placeholder() && !self.shows_placeholders => None,
            EventKind::FileCreated | EventKind::PlaceholderCreated => {
                to.and_then(|path| self.report(EventType::FileCreated, path))
            }
            EventKind::FileReplaced => to.and_then(|path| self.report(EventType::FileReplaced, path)),
            EventKind::FileDeleted | EventKind::PlaceholderDeleted => {
                to.and_then(|path| self.report(EventType::FileDeleted, path))
            }
            EventKind::FileMoved | EventKind::PlaceholderMoved => {
                self.moved_file(EventType::FileCreated, from, to)
            }
            EventKind::FileMovedOver => self.moved_file(EventType::FileReplaced, from, to),
            EventKind::DirectoryCreated => {
                let path = self.below_root(&event.path).filter(|path| self.sees(path));
                path.and_then(|path| self.report(EventType::DirectoryCreated, &path))
            }
            EventKind::DirectoryDeleted => self.deleted_directory(&event.path),
            EventKind::DirectoryMoved | EventKind::DirectoryCopied => {
                return self.moved_directory(event.from.as_deref(), &event.path);
            }
        };
        seen.map_or(VisibleEffect::Nothing, VisibleEffect::One)
    }

    /// Returns the event of a file in a moved directory. `below` is its path from there.
    pub(super) fn file_of(&self, moved: &MovedDirectory<'_>, below: &str) -> Option<VisibleEvent> {
        let to = Some(format!("{}{below}", moved.to)).filter(|path| self.sees(path));
        let from = moved.from.as_ref().map(|from| format!("{from}{below}"));
        let from = from.filter(|path| self.sees(path));
        self.moved_file(EventType::FileCreated, from.as_deref(), to.as_deref())
    }

    /// Returns the event of a moved file. `appeared` is its type if the consumer did not see the old path.
    fn moved_file(&self, appeared: EventType, from: Option<&str>, to: Option<&str>) -> Option<VisibleEvent> {
        match (from, to) {
            (Some(from), Some(to)) => {
                let event = self.report(EventType::FileMoved, to)?;
                Some(VisibleEvent {
                    from: Some(shown(from)),
                    ..event
                })
            }
            (None, Some(to)) => self.report(appeared, to),
            (Some(from), None) => self.report(EventType::FileDeleted, from),
            (None, None) => None,
        }
    }

    /// Returns the event of a directory that disappears with everything below it.
    ///
    /// Consumers that see only some of its files need it, too, because those files have no events of their own.
    pub(super) fn deleted_directory(&self, path: &str) -> Option<VisibleEvent> {
        let path = if self.is_above_root(path) {
            "".into()
        } else {
            self.below_root(path)?
        };
        let path = &*path;
        let is_visible = self.sees(path) || self.below(path) != Visibility::Nothing;
        is_visible
            .then(|| self.report(EventType::DirectoryDeleted, path))
            .flatten()
    }

    /// Returns the effect of a directory that appears with its contents. `from` is its path before a move.
    fn moved_directory<'e>(&'e self, from: Option<&'e str>, path: &'e str) -> VisibleEffect<'e> {
        let (directory, to) = if self.is_above_root(path) {
            (self.root.as_str(), "".into())
        } else if let Some(to) = self.below_root(path) {
            (path, to)
        } else {
            // Outside the root the directory may get files whose names the consumer must not learn.
            let deleted = from.and_then(|from| self.deleted_directory(from));
            return deleted.map_or(VisibleEffect::Nothing, VisibleEffect::One);
        };
        let places = (from.and_then(|from| self.below_root(from)), to);
        let (from, to) = (places.0.as_deref(), &*places.1);
        let before = from.map_or(Visibility::Nothing, |from| self.below(from));
        let after = self.below(to);
        let is_same = before == after && after != Visibility::ByPath;
        let old = from.filter(|from| self.sees(from));
        if let (true, Some(old), true) = (is_same, old, self.sees(to)) {
            let moved = self.report(EventType::DirectoryMoved, to);
            return moved.map_or(VisibleEffect::Nothing, |event| {
                VisibleEffect::One(VisibleEvent {
                    from: Some(shown(old)),
                    ..event
                })
            });
        }
        let (was_visible, is_visible) = (before != Visibility::Nothing, after != Visibility::Nothing);
        let has_events = (is_visible && !is_same && self.wants(EventType::FileCreated))
            || (was_visible && !is_same && self.wants(EventType::FileDeleted))
            || (was_visible && is_visible && self.wants(EventType::FileMoved));
        let first = self
            .sees(to)
            .then(|| self.report(EventType::DirectoryCreated, to));
        let left = from.filter(|_| was_visible || old.is_some());
        VisibleEffect::Files(MovedDirectory {
            first: first.flatten(),
            last: left.and_then(|from| self.report(EventType::DirectoryDeleted, from)),
            directory: has_events.then_some(directory),
            to: places.1,
            from: places.0,
        })
    }

    /// Returns an event, if the consumer wants its type.
    pub(super) fn report(&self, kind: EventType, path: &str) -> Option<VisibleEvent> {
        self.wants(kind).then(|| VisibleEvent {
            kind,
            path: shown(path),
            from: None,
        })
    }

    pub(super) fn wants(&self, kind: EventType) -> bool {
        self.types.is_empty() || self.types.contains(&kind)
    }

    /// Returns the path of a file from the consumer's root, if the consumer sees it.
    ///
    /// A file in the place of the root is invisible, since the consumer could not read it.
    pub(super) fn visible_file<'p>(&self, path: &'p str) -> Option<Cow<'p, str>> {
        let is_folder = |view: &Arc<AccountView>| view.is_standing(&TreePath::from_walk(path));
        let path = self
            .below_root(path)
            .filter(|shown| !shown.is_empty() && !self.view.as_ref().is_some_and(is_folder));
        path.filter(|path| self.sees(path))
    }

    /// Returns a path of the tree from the consumer's root, or `None` if it is outside.
    ///
    /// The root itself is empty.
    pub(super) fn below_root<'p>(&self, path: &'p str) -> Option<Cow<'p, str>> {
        if !self.horizon.admits(path) {
            return None;
        }
        if let Some(view) = &self.view {
            let shown = view
                .show(path)
                .filter(|_| view.rights_at(path).has(Right::List))?;
            return Some(if shown == "/" { "".into() } else { shown });
        }
        match path.strip_prefix(self.root.as_str())? {
            "/" => Some("".into()),
            below => (below.is_empty() || below.starts_with('/')).then_some(below.into()),
        }
    }

    /// Returns true if a directory of the tree contains the directory of the consumer's root.
    pub(super) fn is_above_root(&self, path: &str) -> bool {
        let path = path.strip_suffix('/').unwrap_or(path);
        let below = self.root.strip_prefix(path);
        // See `folders.rs` for the directories above the root or a folder of an account.
        self.view.is_none()
            && below.is_some_and(|below| below.starts_with('/'))
            && self.horizon.admits(&self.root)
    }

    /// Returns true if the patterns show a path, which begins at the root.
    pub(super) fn sees(&self, path: &str) -> bool {
        let path = path.strip_prefix('/').unwrap_or(path);
        let is_in = |patterns: &Arc<PathPatterns>| patterns.contains(path);
        self.paths.as_ref().is_none_or(is_in) && !self.exclude.as_ref().is_some_and(is_in)
    }

    fn below(&self, directory: &str) -> Visibility {
        let directory = directory.strip_prefix('/').unwrap_or(directory);
        let excluded = self.exclude.as_ref().map(|patterns| patterns.matches(directory));
        let excluded = excluded.unwrap_or_default();
        let included = match &self.paths {
            _ if excluded.all_below => Visibility::Nothing,
            None => Visibility::Everything,
            Some(patterns) => match patterns.matches(directory) {
                found if found.all_below => Visibility::Everything,
                found if found.some_below => Visibility::ByPath,
                _ if patterns.has_names() => Visibility::ByName,
                _ => Visibility::Nothing,
            },
        };
        if excluded.some_below && included != Visibility::Nothing {
            Visibility::ByPath
        } else {
            included
        }
    }
}

/// Returns a path from the root as clients see it.
fn shown(path: &str) -> String {
    if path.is_empty() {
        "/".to_owned()
    } else {
        path.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use filegrid_tree::AssociationId;

    use super::*;

    fn filter(root: &str, types: &[&str], paths: &[&str], exclude: Option<&[&str]>) -> EventFilter {
        let owned = |texts: &[&str]| texts.iter().map(|&text| text.to_owned()).collect::<Vec<_>>();
        let root = TreePath::parse(root).unwrap();
        let exclude = exclude.map(owned);
        EventFilter::new(&root, &owned(types), &owned(paths), exclude.as_deref()).unwrap()
    }

    #[test]
    fn unknown_types_and_invalid_patterns_are_refused() {
        let refused = |types: &[String], paths: &[String], exclude: Option<&[String]>| {
            let filter = EventFilter::new(&TreePath::root(), types, paths, exclude);
            filter.unwrap_err().to_string()
        };
        let wrong = ["[".to_owned()];
        let error = refused(&wrong, &[], None);
        assert!(error.starts_with("types: \"[\" is unknown; expected one of file.created, "));
        assert!(refused(&[], &wrong, None).starts_with("paths: the pattern \"[\" is invalid: "));
        assert!(refused(&[], &[], Some(&wrong)).starts_with("exclude: "));
    }

    #[test]
    fn only_files_that_match_are_shown() {
        let shows = |paths: &[&str], exclude: Option<&[&str]>, path: &str| {
            let filter = filter("/in", &[], paths, exclude);
            [false, true].map(|is_placeholder| filter.shows_file(path, is_placeholder))
        };
        assert_eq!(shows(&[], None, "/in/a"), [true, false]);
        assert_eq!(shows(&[], Some(&[]), "/in/a"), [true, true]);
        assert_eq!(shows(&["*.pdf"], None, "/in/a/b.pdf"), [true, false]);
        for path in ["/in", "/in/a.part", "/in/a.txt", "/a.pdf"] {
            assert_eq!(shows(&["*.pdf", "*.part"], None, path), [false, false], "{path}");
        }
    }

    #[test]
    fn notices_go_to_consumers_that_name_their_type() {
        let notice = |directory: Option<&str>| Notice {
            association: AssociationId::from_bytes([1; 16]),
            id: "a".to_owned(),
            kind: QUOTA_REACHED,
            directory: directory.map(str::to_owned),
            time_ms: 0,
            data: serde_json::Value::Null,
        };
        let shows =
            |types: &[&str], directory| filter("/a", types, &[], None).shows_notice(&notice(directory));
        assert!(shows(&["file.created", QUOTA_REACHED], None));
        assert!(shows(&[QUOTA_REACHED], Some("/a/b")));
        assert!(!shows(&[QUOTA_REACHED], Some("/b")));
        assert!(!shows(&[], None) && !shows(&["file.created"], None));
    }

    #[test]
    fn paths_begin_at_the_root() {
        let below = filter("/a/b", &[], &[], None);
        for (path, expected) in [
            ("/a/b", Some("")),
            ("/a/b/c", Some("/c")),
            ("/a/bc", None),
            ("/a", None),
            ("/", None),
        ] {
            assert_eq!(below.below_root(path).as_deref(), expected, "{path}");
        }
        let all = filter("/", &[], &[], None);
        assert_eq!(
            (all.below_root("/").as_deref(), all.below_root("/a").as_deref()),
            (Some(""), Some("/a"))
        );
        let above = ["/", "/a", "/a/b", "/a/", "/b"].map(|path| below.is_above_root(path));
        assert_eq!(above, [true, true, false, true, false]);
        assert!(!all.is_above_root("/"));
    }

    #[test]
    fn directories_tell_which_files_are_visible_below_them() {
        let below = |paths: &[&str], exclude: &[&str], directory: &str| {
            filter("/", &[], paths, Some(exclude)).below(directory)
        };
        assert_eq!(below(&[], &[], "/a"), Visibility::Everything);
        assert_eq!(below(&[], &["*.tmp"], "/a"), Visibility::Everything);
        assert_eq!(below(&[], &["*.tmp"], "/a.tmp/b"), Visibility::Nothing);
        assert_eq!(below(&[], &["/a/b"], "/a"), Visibility::ByPath);
        assert_eq!(below(&["*.pdf"], &[], "/a"), Visibility::ByName);
        assert_eq!(below(&["/a/**"], &[], "/a/b"), Visibility::Everything);
        assert_eq!(below(&["/a/**"], &[], "/b"), Visibility::Nothing);
        assert_eq!(below(&["/a/*/c"], &[], "/a/b"), Visibility::ByPath);
    }

    #[test]
    fn only_own_patterns_take_memory() {
        assert_eq!(filter("/", &[], &[], None).memory_bytes(), 0);
        assert!(filter("/", &[], &["*.pdf"], None).memory_bytes() > 0);
    }
}
