//! Model of a directory that one client changes, with all states that it may have.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, RangeInclusive};
use std::rc::Rc;

use filegrid_tree::{AssociationId, RowRef, TreeError, TreePath, View, walk};

use crate::disk::sim::Random;
use crate::limits::INLINE_MAX_BYTES;

/// Content of a file.
#[derive(PartialEq, Eq)]
pub(super) struct Body {
    pub(super) bytes: Vec<u8>,
    pub(super) crc32: u32,
    /// True if the disk has damaged the content.
    pub(super) damaged: Cell<bool>,
    /// True once a start has found the file. From then on a relaxed log may not lose it either.
    pub(super) settled: Cell<bool>,
}

impl Body {
    pub(super) fn new(bytes: Vec<u8>) -> Rc<Self> {
        let crc32 = crc32fast::hash(&bytes);
        Rc::new(Self {
            bytes,
            crc32,
            damaged: Cell::new(false),
            settled: Cell::new(false),
        })
    }

    /// Creates random content: mostly small, sometimes large enough for a file, rarely empty.
    pub(super) fn random(random: &mut Random) -> Rc<Self> {
        let length = match random.below(30) {
            0 => 0,
            // The scrub checks only files of this size.
            1 => INLINE_MAX_BYTES as u64 + 1 + random.below(20_000),
            2..=4 => random.below(LARGE_BYTES),
            _ => random.below(2000),
        };
        Self::new(random.bytes(usize::try_from(length).unwrap()))
    }
}

impl std::fmt::Debug for Body {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes, {:08x}", self.bytes.len(), self.crc32)
    }
}

/// Length above which the simulation stores a blob as a file.
pub(super) const LARGE_BYTES: u64 = 20_000;

/// A command of a client, by path.
#[derive(Debug, Clone)]
pub(super) enum Step {
    Publish(Vec<(String, Rc<Body>)>),
    Move {
        moves: Vec<(String, String)>,
        replace: bool,
    },
    Delete(Vec<String>),
}

/// Content of a directory and of those below it, by full path.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) dirs: BTreeSet<String>,
    pub(super) files: BTreeMap<String, Rc<Body>>,
}

impl Contents {
    /// Returns the content after a command; `None` if the tree must refuse it.
    pub(super) fn after(&self, step: &Step) -> Option<Self> {
        let mut after = self.clone();
        match step {
            Step::Publish(files) => {
                let last: BTreeMap<_, _> = files.iter().map(|(path, body)| (path, body)).collect();
                for (path, body) in last {
                    after.make_parents(path)?;
                    if after.dirs.contains(path) {
                        return None;
                    }
                    after.files.insert(path.clone(), Rc::clone(body));
                }
            }
            Step::Move { moves, replace } => {
                for (from, to) in moves {
                    after.move_one(from, to, *replace)?;
                }
            }
            Step::Delete(paths) => paths.iter().for_each(|path| after.delete(path)),
        }
        Some(after)
    }

    fn make_parents(&mut self, path: &str) -> Option<()> {
        let above = parent(path);
        if above.is_empty() {
            return Some(());
        }
        self.make_parents(above)?;
        if self.files.contains_key(above) {
            return None;
        }
        self.dirs.insert(above.to_owned());
        Some(())
    }

    fn move_one(&mut self, from: &str, to: &str, replace: bool) -> Option<()> {
        if let Some(body) = self.files.get(from).cloned() {
            if !self.dirs.contains(parent(to)) || self.dirs.contains(to) {
                return None;
            }
            if self.files.contains_key(to) && !replace {
                return None;
            }
            self.files.remove(from);
            self.files.insert(to.to_owned(), body);
            return Some(());
        }
        let into_itself = to == from || to.starts_with(&format!("{from}/"));
        let taken = self.dirs.contains(to) || self.files.contains_key(to);
        if !self.dirs.contains(from) || !self.dirs.contains(parent(to)) || into_itself || taken {
            return None;
        }
        let renamed = |path: &String| match path.strip_prefix(from) {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => format!("{to}{rest}"),
            _ => path.clone(),
        };
        self.dirs = self.dirs.iter().map(renamed).collect();
        let files = self.files.iter();
        self.files = files
            .map(|(path, body)| (renamed(path), Rc::clone(body)))
            .collect();
        Some(())
    }

    fn delete(&mut self, path: &str) {
        let below = format!("{path}/");
        let stays = |held: &str| held != path && !held.starts_with(&below);
        self.dirs.retain(|held| stays(held));
        self.files.retain(|held, _| stays(held));
    }

    /// Returns true if it equals `found`, as returned by [`shown`].
    pub(super) fn is(&self, found: &BTreeMap<String, Shown>) -> bool {
        let files = self.files.iter().map(|(path, body)| {
            let row = (body.bytes.len() as u64, body.crc32);
            (path, Some(row))
        });
        let mut expected: BTreeMap<_, _> = files.collect();
        expected.extend(self.dirs.iter().map(|path| (path, None)));
        expected
            .into_iter()
            .eq(found.iter().map(|(path, row)| (path, *row)))
    }
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(above, _)| above)
}

/// Size and CRC32 of a file; `None` for a directory.
pub(super) type Shown = Option<(u64, u32)>;

/// Returns everything at and below a path in a view; `None` if the rows fail.
pub(super) fn shown(
    view: &dyn View,
    association: AssociationId,
    path: &TreePath,
) -> Option<BTreeMap<String, Shown>> {
    let mut found = BTreeMap::new();
    let walked = walk(view, association, path, None, &mut |path, row| {
        let row = match row {
            RowRef::File(file, _) => Some((file.size.to_native(), file.crc32.to_native())),
            RowRef::Dir(..) => None,
        };
        assert!(
            found.insert(path.to_owned(), row).is_none(),
            "{path} is listed twice"
        );
        ControlFlow::Continue(())
    });
    match walked {
        Err(TreeError::View(_)) => None,
        walked => {
            walked.unwrap();
            Some(found)
        }
    }
}

/// Content of a directory after one of its changes.
pub(super) struct Held {
    /// Possible sequences of the change.
    ///
    /// There are several if it was not acknowledged but has happened.
    pub(super) sequences: RangeInclusive<u64>,
    pub(super) contents: Contents,
}

impl Held {
    pub(super) fn since(sequence: u64, contents: Contents) -> Self {
        Self {
            sequences: sequence..=sequence,
            contents,
        }
    }
}

/// A directory that one client changes.
pub(super) struct Group {
    pub(super) association: AssociationId,
    /// Log of its association.
    pub(super) log: u8,
    /// Path of the directory.
    pub(super) path: String,
    /// Content after each change.
    pub(super) history: Vec<Held>,
    /// Content if the pending change, whose outcome is unknown, has happened.
    pub(super) pending: Option<Contents>,
}

pub(super) type SharedGroup = Rc<RefCell<Group>>;

impl Group {
    pub(super) fn new(association: AssociationId, log: u8, path: &str) -> SharedGroup {
        Rc::new(RefCell::new(Self {
            association,
            log,
            path: path.to_owned(),
            history: vec![Held::since(0, Contents::default())],
            pending: None,
        }))
    }

    pub(super) fn tree_path(&self) -> TreePath {
        TreePath::parse(&self.path).unwrap()
    }

    pub(super) fn acknowledged(&self) -> &Contents {
        &self.history.last().unwrap().contents
    }

    /// Returns the highest sequence that the last change may have.
    fn last(&self) -> u64 {
        *self.history.last().unwrap().sequences.end()
    }

    /// Returns the contents that the directory may have now.
    pub(super) fn candidates(&self) -> impl Iterator<Item = &Contents> {
        std::iter::once(self.acknowledged()).chain(&self.pending)
    }

    /// Records that the pending change was acknowledged.
    pub(super) fn acknowledge(&mut self, sequence: u64) {
        if let Some(contents) = self.pending.take() {
            let before = self.last();
            assert!(
                sequence > before,
                "{}: change {sequence} was acknowledged after change {before}",
                self.path
            );
            self.history.push(Held::since(sequence, contents));
        }
    }

    /// Checks that the view shows one of the possible contents completely.
    pub(super) fn check(&self, view: &dyn View) {
        let Some(found) = shown(view, self.association, &self.tree_path()) else {
            return;
        };
        assert!(
            self.candidates().any(|contents| contents.is(&found)),
            "{} has {found:?}\nbut may only have {:?}",
            self.path,
            self.candidates().collect::<Vec<_>>()
        );
    }

    /// Sets the content to that of a view. No change is in progress; `end` is the last one.
    pub(super) fn decide(&mut self, view: &dyn View, end: u64) {
        self.check(view);
        let found = shown(view, self.association, &self.tree_path()).unwrap();
        if let Some(contents) = self.pending.take().filter(|contents| contents.is(&found)) {
            let sequences = self.last() + 1..=end;
            self.history.push(Held { sequences, contents });
        }
    }

    /// Sets the content to that found after a start, if it is possible. Returns true if changes are lost.
    ///
    /// `end` is the last change of the log. With `may_lose` acknowledged changes after it may be lost.
    pub(super) fn recovered(&mut self, view: &dyn View, end: u64, may_lose: bool) -> bool {
        let last = self.last();
        let kept = self.history.partition_point(|held| *held.sequences.end() <= end);
        let lost = kept < self.history.len();
        assert!(
            may_lose || !lost,
            "{}: change {last} was acknowledged, but the log ends at {end}",
            self.path
        );
        if lost {
            // An unacknowledged change that has happened may be among those that are kept.
            let next = self.history.drain(kept..).next();
            let next = next.filter(|held| *held.sequences.start() <= end);
            self.pending = next.map(|held| held.contents);
        }
        self.decide(view, end);
        let held = self.history.pop().map(|held| Held::since(0, held.contents));
        self.history = held.into_iter().collect();
        lost
    }
}
