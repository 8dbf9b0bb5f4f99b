//! Backups to a protecting target, between clients, outages and crashes.
//!
//! | rule | statement |
//! |---|---|
//! | `kept` | The saved content of a file in the tree or in the bin stays. |
//! | `saved` | Once the faults end, each such file has its content at the target. |
//! | `swept` | Other contents go within two days, and at most two series of rounds stay. |
//! | `restored` | After the loss of the disk, tree and bin return with all their contents. |
//! | `idle` | A day without changes uploads no round of the association. |

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::uring::run_simulated;
use filegrid_journal::sim::{play_all, seeds};
use filegrid_tree::{Command, TreePath};
use tokio::time::sleep;

use super::buckets::{LATENCY_MAX_MS, StoreFaults};
use super::installation::{BIN, HOST, Installation, create_target};
use super::node::{ASSOCIATION, Node};
use super::oracle::{bin_files, tree_files};
use super::settings::open_target;
use super::trace::Trace;
use super::traced;

pub(super) const FILES: [&str; 5] = ["/x", "/y", "/d/x", "/d/y", "/e/x"];
const DIRECTORIES: [&str; 3] = ["/d", "/e", "/f"];

/// Returns the CRC32 of each file in the tree and in the bin.
pub(super) fn all_files(node: &Node) -> BTreeMap<String, u32> {
    let view = node.lifecycle.context.client.view();
    let rows = tree_files(view.as_ref())
        .into_iter()
        .chain(bin_files(view.as_ref()));
    rows.map(|(path, row)| (path, row.crc32)).collect()
}

fn needed_contents(node: &Node) -> BTreeSet<u32> {
    all_files(node).into_values().collect()
}

impl Installation {
    pub(super) fn choose<T: Copy>(&mut self, all: &[T]) -> T {
        all[usize::try_from(self.random.below(all.len() as u64)).unwrap()]
    }

    pub(super) fn saved_contents(&self) -> BTreeSet<u32> {
        let (state, directory) = (
            self.buckets.state(),
            format!("{HOST}/{ASSOCIATION}/.filegrid/contents"),
        );
        state
            .below(&directory)
            .map(|(_, object)| crc32fast::hash(&object.bytes))
            .collect()
    }

    fn check_kept(&self, node: &Node) {
        let (needed, state) = (needed_contents(node), self.buckets.state());
        for (address, bytes) in &state.deleted {
            let is_needed = address.contains("/contents/") && needed.contains(&crc32fast::hash(bytes));
            assert!(!is_needed, "kept: {address} was deleted");
        }
    }

    pub(super) async fn act(&mut self, node: &Node) {
        let paths: &[&str] = if self.random.one_in(3) {
            &DIRECTORIES
        } else {
            &FILES
        };
        let [from, to] = [self.choose(paths), self.choose(paths)].map(TreePath::from_walk);
        let command = match self.random.below(16) {
            0..=5 => {
                let path = self.choose(&FILES);
                return self.upload(node, path).await;
            }
            6..=8 => Command::Move {
                moves: vec![(from, to)],
                replace: true,
            },
            9..=11 => Command::Delete {
                paths: vec![from],
                root: TreePath::root(),
            },
            12 => match node.store.list_bin(ASSOCIATION, None, 1).unwrap().first() {
                Some(listed) => Command::Restore {
                    id: listed.entry.id.clone(),
                    to: None,
                    replace: false,
                },
                None => return,
            },
            13 => Command::EmptyBin,
            _ => {
                let faults = StoreFaults {
                    one_in: self.choose(&[0, 30, 8]),
                    is_down: self.random.one_in(3),
                    refuses_deletes: false,
                };
                self.trace.add(format_args!("{faults:?}"));
                self.buckets.state().faults = faults;
                return;
            }
        };
        let line = format!("{command:?}");
        if node.change(command, BIN).await.is_ok() {
            self.trace.add(line);
        }
    }

    async fn act_often(&mut self, node: &Node) {
        for _ in 0..15 {
            match self.choose(&[0, 0, 0, 0, 1, 1, 11, 11, 70, 90_000]) {
                0 => sleep(Duration::from_millis(self.random.below(6 * LATENCY_MAX_MS))).await,
                seconds => self.skip(seconds).await,
            }
            self.check_kept(node);
            self.act(node).await;
        }
    }

    pub(super) async fn pass_day(&self) {
        for seconds in [3 * 3600 - 22, 11, 11].repeat(8) {
            self.skip(seconds).await;
        }
    }

    async fn check_rest(&self, node: &Node) {
        self.trace.add("the faults end");
        self.buckets.state().faults = StoreFaults::default();
        for seconds in [70, 11, 1].repeat(5) {
            self.skip(seconds).await;
        }
        let needed = needed_contents(node);
        assert!(
            self.saved_contents().is_superset(&needed),
            "saved: a file has no object"
        );
        self.pass_day().await;
        let (mark, rounds) = (self.mark(), format!("{HOST}/.filegrid/state/{ASSOCIATION}"));
        self.pass_day().await;
        self.check_kept(node);
        assert_eq!(self.saved_contents(), needed, "swept: contents");
        let (changes, upload) = (self.changes_since(mark), format!("PUT {rounds}"));
        assert!(
            !changes.iter().any(|line| line.contains(&upload)),
            "idle: {changes:#?}"
        );
        let state = self.buckets.state();
        let series = BTreeSet::from_iter(state.below(&rounds).filter_map(|(key, _)| key.split('/').next()));
        assert!(matches!(series.len(), 1 | 2), "swept: {series:?}");
    }
}

fn play(seed: u64, trace: Trace) {
    let (mut world, mut files) = (Installation::new(seed, trace), BTreeMap::new());
    world.live(async |world, node| {
        world.upload(node, FILES[0]).await;
        create_target(node, true).await;
        world.act_often(node).await;
    });
    world.live(async |world, node| world.act_often(node).await);
    world.live(async |world, node| {
        world.act_often(node).await;
        world.check_rest(node).await;
        files = all_files(node);
    });
    world.start_ms = run_simulated(world.start_ms, async {
        world
            .data
            .restore(open_target(HOST, ""), None, &mut world.random)
            .await;
        clock::now_ms() + 1000
    });
    world.live(async |world, node| {
        assert_eq!(all_files(node), files, "restored: files");
        for (path, crc32) in files.iter().filter(|(path, _)| path.starts_with('/')) {
            assert_eq!(
                crc32fast::hash(&node.download(path).await.unwrap()),
                *crc32,
                "restored: {path}"
            );
        }
        world.act_often(node).await;
        world.check_rest(node).await;
    });
}

#[test]
fn a_protecting_target_keeps_exactly_the_needed_contents() {
    play_all(seeds(4), |seed| drop(traced(seed, |trace| play(seed, trace))));
}

#[test]
fn an_idle_installation_fills_an_emptied_bucket_again() {
    traced(0, |trace| {
        Installation::new(0, trace).live(async |world, node| {
            world.upload(node, FILES[0]).await;
            create_target(node, true).await;
            let directories = |world: &Installation| {
                let state = world.buckets.state();
                let keys = state
                    .below(HOST)
                    .map(|(key, _)| key.splitn(4, '/').take(3).collect::<Vec<_>>().join("/"));
                keys.collect::<BTreeSet<_>>()
            };
            for seconds in [11; 3] {
                world.skip(seconds).await;
            }
            let before = directories(world);
            world.buckets.state().objects.clear();
            for seconds in [300, 11, 11, 11] {
                world.skip(seconds).await;
            }
            assert_eq!(directories(world), before);
            assert_eq!(world.saved_contents(), needed_contents(node));
        });
    });
}
