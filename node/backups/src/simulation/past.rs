//! Restores of earlier moments, across crashes, outages, new keys and leaps of the clock.
//!
//! | rule | statement |
//! |---|---|
//! | `state` | A restore returns the tree and the bin of a round before its moment, except for files that it counts. |
//! | `fresh` | That round has each change that node and bucket have had 15 quiet seconds to save. |
//! | `kept` | No content of such a state was deleted. |
//! | `range` | A moment before the kept days is refused. |
//! | `swept` | Other contents and rounds go within three further days. |

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};

use filegrid_auth::SecretBox;
use filegrid_base::clock;
use filegrid_common::calendar::DAY_MS;
use filegrid_common::registry::{RegistryCommand, ResourceChange};
use filegrid_journal::sim::{play_all, seeds};
use filegrid_store::kv::{FjallStore, KvStore as _};
use filegrid_tree::AssociationId;
use serde_json::Value;

use super::buckets::StoreFaults;
use super::clock_leaps::{leap, true_ms};
use super::installation::{HOST, Installation, TARGET, create_target};
use super::node::{ASSOCIATION, Node};
use super::oracle::{bin_files, tree_files};
use super::protection::{FILES, all_files};
use super::settings::open_target;
use super::trace::Trace;
use super::traced;

const DAYS: i64 = 2;

/// CRC32 of each file in the tree and in the bin.
type Files = BTreeMap<String, u32>;

/// State of the files, with the true times between which it has begun.
struct State {
    files: Files,
    from_ms: i64,
    until_ms: i64,
    /// Time at which node and bucket had worked for 15 seconds since.
    saved_ms: Option<i64>,
}

struct Past {
    states: Vec<State>,
    /// True if the node deletes contents as it does without days, and says so only to the restore.
    prunes_early: bool,
}

async fn set_days(node: &Node, days: Option<i64>, since_ms: i64) {
    let target = node
        .registry()
        .resource(AssociationId::NIL, TARGET)
        .cloned()
        .unwrap();
    let mut settings: Value = serde_json::from_str(&target.settings).unwrap();
    (settings["keepDays"], settings["keptSince"]) = (days.into(), since_ms.into());
    let change = ResourceChange {
        settings: Some(settings.to_string()),
        ..ResourceChange::default()
    };
    let association = AssociationId::NIL;
    let id = TARGET;
    node.submit(RegistryCommand::UpdateResource {
        association,
        id,
        change,
    })
    .await;
}

impl Past {
    fn note(&mut self, node: &Node, from_ms: i64) {
        self.states.push(State {
            files: all_files(node),
            from_ms,
            until_ms: true_ms(),
            saved_ms: None,
        });
    }

    /// Ends the faults, lets their pauses pass, makes a change, and gives it 15 seconds.
    async fn save_change(&mut self, world: &mut Installation, node: &Node) {
        world.buckets.state().faults = StoreFaults::default();
        for seconds in [70, 11, 11] {
            world.skip(seconds).await;
        }
        let from_ms = true_ms();
        let path = world.choose(&FILES);
        world.upload(node, path).await;
        self.note(node, from_ms);
        tokio::time::sleep(std::time::Duration::from_secs(15)).await;
        self.states.last_mut().unwrap().saved_ms = Some(true_ms());
    }

    async fn act_often(&mut self, world: &mut Installation, node: &Node) {
        self.note(node, 0);
        for _ in 0..12 {
            match world.random.below(12) {
                0..=2 => self.save_change(world, node).await,
                3 => world.pass_day().await,
                4 => self.leap_clock(world, node).await,
                _ => {
                    let seconds = world.choose(&[0, 1, 11, 700]);
                    world.skip(seconds).await;
                    let from_ms = true_ms();
                    world.act(node).await;
                    self.note(node, from_ms);
                }
            }
        }
    }

    /// Lets the clock leap by a year and back, with a change and time for deletes in between.
    async fn leap_clock(&mut self, world: &mut Installation, node: &Node) {
        for days in [world.choose(&[-400, 400]), 0] {
            world.trace.add(format_args!("the clock differs by {days} days"));
            leap(world.clock.as_ref().unwrap(), days * DAY_MS);
            self.save_change(world, node).await;
            world.skip(700).await;
        }
    }

    async fn check_moments(&self, world: &mut Installation) {
        let now_ms = true_ms();
        let is_kept = |at_ms: &i64| *at_ms >= now_ms - DAYS * DAY_MS;
        let saved = self.states.iter().filter_map(|state| state.saved_ms);
        let first_ms = saved.clone().next().unwrap().max(now_ms - DAYS * DAY_MS);
        let any_ms = first_ms
            + world
                .random
                .below((now_ms - first_ms).cast_unsigned())
                .cast_signed();
        let near: Vec<_> = self
            .states
            .iter()
            .map(|state| state.saved_ms.unwrap_or(state.until_ms + 3000))
            .collect();
        let near: Vec<_> = near
            .into_iter()
            .filter(is_kept)
            .filter(|at_ms| *at_ms >= first_ms)
            .collect();
        for at_ms in [
            first_ms,
            if near.is_empty() {
                any_ms
            } else {
                world.choose(&near)
            },
        ] {
            self.check_moment(world, at_ms.min(now_ms)).await;
        }
        let directory = world.data.path().with_file_name("refused");
        let too_old = Some(now_ms - DAYS * DAY_MS - 7_200_000);
        let refused = world
            .data
            .restore_into(&directory, open_target(HOST, ""), None, too_old)
            .await;
        assert!(
            refused.is_err_and(|error| error.contains("keeps the times from")),
            "range"
        );
    }

    async fn check_moment(&self, world: &Installation, at_ms: i64) {
        let directory = world.data.path().with_file_name("past");
        let restored = world
            .data
            .restore_into(&directory, open_target(HOST, ""), None, Some(at_ms));
        let report = restored.await.unwrap().associations.unwrap().remove(0);
        let view = FjallStore::open(&directory.join("tree")).unwrap().snapshot();
        let rows = tree_files(view.as_ref())
            .into_iter()
            .chain(bin_files(view.as_ref()));
        let files: Files = rows.map(|(path, row)| (path, row.crc32)).collect();
        drop(view);
        fs::remove_dir_all(&directory).unwrap();

        let taken_ms = report.taken_ms.unwrap();
        assert!(taken_ms <= at_ms, "state: the round is after its moment");
        let fresh = self
            .states
            .iter()
            .rposition(|state| state.saved_ms.is_some_and(|ms| ms <= at_ms));
        let fresh = fresh.unwrap();
        assert!(
            taken_ms >= self.states[fresh].from_ms,
            "fresh: a round of {taken_ms} for {at_ms}"
        );
        // A state that has begun while the round was taken may or may not be in it.
        let first = self
            .states
            .iter()
            .rposition(|state| state.until_ms < taken_ms)
            .unwrap_or(0);
        let possible = self.states[first.max(fresh)..]
            .iter()
            .take_while(|state| state.from_ms <= taken_ms);
        let lost_count = report.lost_files + report.lost_bin_files;
        let deleted = deleted_contents(world);
        let mut equal = possible.filter(|state| {
            let is_earlier_version = |path: &String| !path.starts_with('/') && report.earlier_versions > 0;
            let is_right = |(path, crc32)| state.files.get(path) == Some(crc32) || is_earlier_version(path);
            let missing = state.files.keys().filter(|path| !files.contains_key(*path));
            files.iter().all(is_right) && missing.count() as u64 == lost_count
        });
        let Some(state) = equal.next() else {
            panic!("state: {files:?} at {at_ms}, with {report:?}")
        };
        for (path, crc32) in state.files.iter().filter(|(path, _)| !files.contains_key(*path)) {
            assert!(!deleted.contains(crc32), "kept: {path} at {at_ms}");
        }
    }

    async fn check_rest(&mut self, world: &mut Installation, node: &Node) {
        self.save_change(world, node).await;
        if self.prunes_early {
            set_days(node, Some(DAYS), 0).await;
            world.skip(11).await;
        }
        self.check_moments(world).await;
    }
}

fn deleted_contents(world: &Installation) -> BTreeSet<u32> {
    let state = world.buckets.state();
    let contents = state
        .deleted
        .iter()
        .filter(|(address, _)| address.contains("/contents/"));
    contents.map(|(_, bytes)| crc32fast::hash(bytes)).collect()
}

/// Lets the next start encrypt with a new secrets key. The file keeps the old one.
fn replace_key(world: &mut Installation) {
    let path = world.data.secrets_key();
    let old = SecretBox::open(&path).unwrap();
    let keys = fs::read_to_string(&path).unwrap();
    fs::write(&path, format!("{:064x}\n{keys}", world.random.next_u64())).unwrap();
    assert_ne!(SecretBox::open(&path).unwrap().key_id(), old.key_id());
}

fn play(seed: u64, trace: Trace, prunes_early: bool) {
    let mut world = Installation::new(seed, trace);
    let mut past = Past {
        states: Vec::new(),
        prunes_early,
    };
    world.live(async |world, node| {
        create_target(node, true).await;
        set_days(node, (!prunes_early).then_some(DAYS), clock::now_ms()).await;
        past.save_change(world, node).await;
        past.act_often(world, node).await;
    });
    world.live(async |world, node| past.act_often(world, node).await);
    replace_key(&mut world);
    world.live(async |world, node| {
        past.act_often(world, node).await;
        past.check_rest(world, node).await;
        for _ in 0..DAYS + 3 {
            world.pass_day().await;
        }
        let needed = BTreeSet::from_iter(all_files(node).into_values());
        let known = |crc32: &u32| !needed.contains(crc32);
        let left = Vec::from_iter(world.saved_contents().into_iter().filter(known));
        assert_eq!(left, [0; 0], "swept: contents");
        let state = world.buckets.state();
        let rounds = format!("{HOST}/.filegrid/state/{ASSOCIATION}");
        let series = BTreeSet::from_iter(state.below(&rounds).filter_map(|(key, _)| key.split('/').next()));
        assert!(series.len() <= 2, "swept: {series:?}");
    });
}

#[test]
fn each_kept_moment_is_restored() {
    play_all(seeds(4), |seed| {
        drop(traced(seed, |trace| play(seed, trace, false)))
    });
}

#[test]
#[ignore = "slow"]
fn notices_contents_that_go_with_their_files() {
    let is_noticed = |seed| {
        let panic = catch_unwind(AssertUnwindSafe(|| play(seed, Trace::default(), true))).err();
        let rule = panic.and_then(|panic| panic.downcast::<String>().ok());
        rule.is_some_and(|rule| rule.starts_with("kept:"))
    };
    assert!((0..100).any(is_noticed));
}
