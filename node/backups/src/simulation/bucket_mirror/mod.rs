//! A bucket mirror between clients, an outside writer, a full disk and a failing store.

mod actions;
mod oracle;
mod scenario;

use std::panic::{AssertUnwindSafe, catch_unwind};

use filegrid_journal::sim::{play_all, seeds};
use filegrid_lifecycle::mirrors::bucket_rules::{BROKEN, BucketRule};

pub(super) use self::oracle::{address_of, status_of};
use self::scenario::Scenario;
pub(super) use self::scenario::attach;
use super::trace::Trace;
use super::traced;

fn play(seed: u64) -> Vec<String> {
    traced(seed, |trace| Scenario::new(seed, trace).play())
}

#[test]
fn the_first_seeds_lose_and_revive_nothing() {
    play_all(0..3, |seed| drop(play(seed)));
}

#[test]
#[ignore = "slow"]
fn nothing_is_lost_or_revived() {
    // In the last seeds a refresh stands still for a day, a recovery fails as the mode ends, and a reader outlasts it.
    play_all(seeds(30).chain([180, 390, 507]), |seed| drop(play(seed)));
}

#[test]
#[ignore = "slow"]
fn a_seed_repeats_its_run() {
    play_all(0..3, |seed| assert_eq!(play(seed), play(seed)));
}

/// Fails unless a run with a mistake ends with this complaint.
///
/// Searches further seeds if the recorded one misses.
#[allow(clippy::print_stderr, reason = "the seed to record")]
fn assert_noticed(recorded: u64, complaint: &str, mistake: impl Fn(&Scenario)) {
    let is_noticed = |seed: &u64| {
        let scenario = Scenario::new(*seed, Trace::default());
        mistake(&scenario);
        let panic = catch_unwind(AssertUnwindSafe(|| scenario.play())).err();
        BROKEN.set(None);
        let text = panic.and_then(|panic| panic.downcast::<String>().ok());
        text.is_some_and(|text| text.starts_with(complaint))
    };
    if !is_noticed(&recorded) {
        let seed = (0..300).find(is_noticed).expect("no seed notices the mistake");
        eprintln!("record the seed {seed}");
    }
}

fn breaking(rule: BucketRule) -> impl Fn(&Scenario) {
    move |_| BROKEN.set(Some(rule))
}

#[test]
#[ignore = "slow"]
fn notices_an_eviction_with_one_witness() {
    assert_noticed(12, "content:", breaking(BucketRule::SecondWitness));
}

#[test]
#[ignore = "slow"]
fn notices_a_delete_without_a_held_copy() {
    assert_noticed(1, "content:", breaking(BucketRule::HoldFirst));
}

#[test]
#[ignore = "slow"]
fn notices_a_forgotten_reader() {
    assert_noticed(8, "readable:", breaking(BucketRule::ReadersHold));
}

#[test]
#[ignore = "slow"]
fn notices_the_delete_of_a_needed_held_object() {
    assert_noticed(1, "content:", breaking(BucketRule::KeepHeld));
}

#[test]
#[ignore = "slow"]
fn notices_a_late_request_that_destroys_the_only_copy() {
    assert_noticed(16, "content:", breaking(BucketRule::RecordUnanswered));
}

#[test]
#[ignore = "slow"]
fn notices_a_late_request_that_passes_for_an_outside_change() {
    assert_noticed(12, "revived:", breaking(BucketRule::RecordUnanswered));
}

#[test]
#[ignore = "slow"]
fn notices_files_that_stay_in_the_bucket_after_the_mode() {
    assert_noticed(58, "stranded:", breaking(BucketRule::FetchBack));
}

#[test]
#[ignore = "slow"]
fn notices_reads_without_a_condition() {
    assert_noticed(23, "bytes:", |scenario| {
        scenario.buckets.state().guarded.hides_changes = true
    });
}

#[test]
#[ignore = "slow"]
fn notices_an_old_page_that_revives_a_file() {
    assert_noticed(10, "revived:", breaking(BucketRule::DistrustOldPages));
}

#[test]
#[ignore = "slow"]
fn notices_files_that_follow_an_emptied_bucket() {
    assert_noticed(3, "emptied:", breaking(BucketRule::DistrustEmptyBucket));
}
