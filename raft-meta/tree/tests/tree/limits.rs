//! Limits of paths, and of the work of one command.

use std::cell::Cell;

use filegrid_tree::{
    Bin, BinPolicy, Command, FileContent, IdGenerator, NewFile, Origin, PATH_MAX_DEPTH, PathError,
    Precondition, Protocol, StagedCopy, Stamp, TreeError, TreePath, View, ViewError, Visit, apply, copy_step,
    resolve,
};

use crate::rows::{ASSOCIATION, Rows, store_beyond_limits, try_run};

const TOO_DEEP: Result<(), TreeError> = Err(TreeError::Path(PathError::TooDeep));
const CONTENTS_TOO_DEEP: Result<(), TreeError> = Err(TreeError::PathOfContents(PathError::TooDeep));

struct Tree {
    rows: Rows,
    ids: IdGenerator,
}

impl Tree {
    fn with(files: &[&str]) -> Self {
        let (mut rows, mut ids) = (Rows::default(), IdGenerator::new(1, 1, 1));
        for file in files {
            store_beyond_limits(&mut rows, &mut ids, file);
        }
        Self { rows, ids }
    }

    fn run(&mut self, command: &Command) -> Result<(), TreeError> {
        let bin = BinPolicy {
            keeps_deleted: true,
            keeps_replaced: false,
        };
        try_run(&mut self.rows, &mut self.ids, command, bin)
    }

    /// Deletes a directory, and returns its ID in the bin.
    fn delete(&mut self, text: &str) -> String {
        let (paths, root) = (vec![path(text)], TreePath::root());
        self.run(&Command::Delete { paths, root }).unwrap();
        let bin = Bin::find(&self.rows, ASSOCIATION).unwrap().unwrap();
        bin.newest(&self.rows, None, 1).unwrap().remove(0).id
    }

    /// Resolves a command, and counts the rows that it reads.
    fn reads(&mut self, command: &Command) -> (Result<(), TreeError>, usize) {
        let view = CountingView(&self.rows, Cell::new(0));
        let resolved = resolve(&view, ASSOCIATION, stamp(), &mut self.ids, command);
        (resolved.map(drop), view.1.get())
    }
}

struct CountingView<'a>(&'a Rows, Cell<usize>);

impl View for CountingView<'_> {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        self.1.set(self.1.get() + 1);
        self.0.get(key, with)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        self.0.scan(from, to, visit)
    }
}

fn stamp() -> Stamp<'static> {
    Stamp {
        now_ms: 1,
        version: 2,
        protocol: Protocol::Api,
        origin: Origin::system(),
        first_event: 0,
        bin: BinPolicy::default(),
    }
}

fn path(text: &str) -> TreePath {
    TreePath::from_walk(text)
}

fn pairs(list: &[(&str, &str)]) -> Vec<(TreePath, TreePath)> {
    list.iter().map(|(from, to)| (path(from), path(to))).collect()
}

fn publish(paths: impl IntoIterator<Item = String>, base: Precondition) -> Command {
    let files = paths.into_iter().map(|text| NewFile {
        path: path(&text),
        content: FileContent {
            extents: Vec::new(),
            size: 0,
            crc32: 0,
            sha256: None,
        },
        base,
        mtime: None,
    });
    Command::Publish {
        files: files.collect(),
        make_parents: true,
    }
}

fn moves(list: &[(&str, &str)]) -> Command {
    Command::Move {
        moves: pairs(list),
        replace: false,
    }
}

fn copy(from: &str, to: &str, is_deep: bool) -> Command {
    Command::Copy {
        copies: pairs(&[(from, to)]),
        is_deep,
        replace: false,
        staging: None,
    }
}

#[test]
fn no_command_creates_a_path_beyond_the_depth() {
    for (depth, expected) in [(PATH_MAX_DEPTH, Ok(())), (PATH_MAX_DEPTH + 1, TOO_DEEP)] {
        let above = "/a".repeat(depth - 1);
        let to = format!("{above}/new");
        for index in 0..9 {
            let mut tree = Tree::with(&[&format!("{above}/f"), "/f", "/d/f", "/e/f"]);
            // An empty file does not go to the bin.
            let (paths, root) = (vec![path("/e/f")], TreePath::root());
            tree.run(&Command::Delete { paths, root }).unwrap();
            let id = tree.delete("/e");
            let (from, path) = (path("/f"), path(&to));
            let command = match index {
                0 => publish([to.clone()], Precondition::Any),
                1 => publish([format!("{above}/f")], Precondition::Numbered { fixed: 0 }),
                2 => Command::MakeDir {
                    path,
                    parents: true,
                    existing_ok: true,
                },
                3 => Command::CreatePlaceholder {
                    path,
                    make_parents: true,
                },
                4 => moves(&[("/f", &to)]),
                5 => Command::MoveOver { from, to: path },
                6 => copy("/f", &to, true),
                7 => copy("/d", &to, false),
                _ => Command::Restore {
                    id,
                    to: Some(path),
                    replace: false,
                },
            };
            assert_eq!(tree.run(&command), expected, "command {index}");
        }
    }
}

#[test]
fn the_contents_of_a_directory_must_fit_below_its_new_path() {
    let deep = format!("/d{}", "/a".repeat(PATH_MAX_DEPTH - 1));
    let long = format!(
        "/l{}/{}",
        format!("/{}", "n".repeat(254)).repeat(16),
        "f".repeat(12)
    );
    let mut tree = Tree::with(&[&deep, &long, "/x/f"]);
    assert_eq!(tree.run(&moves(&[("/d", "/x/d")])), CONTENTS_TOO_DEEP);
    assert_eq!(tree.run(&copy("/d", "/x/d", true)), CONTENTS_TOO_DEEP);
    let id = tree.delete("/d");
    let restore = |to: &str| Command::Restore {
        id: id.clone(),
        to: Some(path(to)),
        replace: false,
    };
    assert_eq!(tree.run(&restore("/x/d")), CONTENTS_TOO_DEEP);
    assert_eq!(tree.run(&restore("/renamed")), Ok(()));
    assert_eq!(tree.run(&moves(&[("/l", "/l2")])), Ok(()));
    let refused = tree.run(&moves(&[("/l2", "/l23")]));
    assert_eq!(refused, Err(TreeError::PathOfContents(PathError::TooLong)));
}

#[test]
fn the_moves_of_one_list_add_up() {
    let deep = format!("/d{}", "/a".repeat(PATH_MAX_DEPTH - 2));
    let mut tree = Tree::with(&[&deep, "/x/f", "/y/f"]);
    assert_eq!(
        tree.run(&moves(&[("/d", "/x/d"), ("/x", "/y/x")])),
        CONTENTS_TOO_DEEP
    );
    assert_eq!(tree.run(&moves(&[("/d", "/x/d"), ("/x", "/renamed")])), Ok(()));
}

#[test]
fn a_copy_in_steps_ends_at_an_entry_that_does_not_fit() {
    let mut tree = Tree::with(&[&"/a".repeat(PATH_MAX_DEPTH), "/x/f"]);
    let mut staged = StagedCopy::new(&pairs(&[("/a", "/x/a")]), &mut tree.ids).unwrap();
    let refused = loop {
        assert!(!staged.is_complete());
        match copy_step(&tree.rows, ASSOCIATION, stamp(), &mut tree.ids, &mut staged, 100) {
            Ok(change) => apply(&change, &mut tree.rows).unwrap(),
            Err(error) => break Err(error),
        }
    };
    assert_eq!(refused, CONTENTS_TOO_DEEP);
}

#[test]
fn stored_paths_beyond_the_limits_are_replaced_moved_deleted_and_restored() {
    let above = "/a".repeat(1000);
    let (file, renamed) = (format!("{above}/f"), format!("{above}/renamed"));
    let mut tree = Tree::with(&[&file, "/x/f"]);
    assert_eq!(tree.run(&publish([file.clone()], Precondition::Any)), Ok(()));
    assert_eq!(tree.run(&publish([renamed.clone()], Precondition::Any)), TOO_DEEP);
    assert_eq!(tree.run(&moves(&[(&file, &renamed)])), Ok(()));
    assert_eq!(tree.run(&moves(&[("/a", "/longer"), ("/longer", "/a")])), Ok(()));
    assert_eq!(tree.run(&moves(&[("/a", "/x/a")])), CONTENTS_TOO_DEEP);
    let id = tree.delete(&above);
    tree.delete("/a");
    assert_eq!(
        tree.run(&Command::Restore {
            id,
            to: None,
            replace: false
        }),
        Ok(())
    );
    assert_eq!(tree.run(&moves(&[(&renamed, "/f")])), Ok(()));
}

#[test]
#[ignore = "slow"]
fn the_largest_form_reads_each_directory_once() {
    let paths = || (0..10_000).map(|number| format!("{}/{}/{number}", "/folder".repeat(20), number % 3000));
    let mut tree = Tree::with(&[]);
    tree.run(&publish(paths(), Precondition::Any)).unwrap();
    for base in [Precondition::Any, Precondition::Numbered { fixed: 1 }] {
        let (resolved, reads) = tree.reads(&publish(paths(), base));
        assert_eq!(resolved, Ok(()));
        assert!(reads < 35_000, "{reads}");
    }
    let one_name = vec!["/image.jpg".to_owned(); 10_000];
    assert_eq!(
        tree.run(&publish(one_name, Precondition::Numbered { fixed: 0 })),
        Ok(())
    );
}

#[test]
fn a_command_ends_as_soon_as_it_is_too_large() {
    let mut tree = Tree::with(&[]);
    let chains = (0..10_000).map(|number| format!("/{number}{}", "/a".repeat(250)));
    let (resolved, reads) = tree.reads(&publish(chains, Precondition::Any));
    assert_eq!(resolved, Err(TreeError::TooMuchWork));
    assert!(reads < 10_000, "{reads}");
    let files = (0..100_000).map(|number| format!("/{number}"));
    let (resolved, reads) = tree.reads(&publish(files, Precondition::Any));
    assert_eq!(resolved, Err(TreeError::TooLarge));
    assert!(reads < 30_000, "{reads}");
}
