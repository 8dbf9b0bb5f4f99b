//! A bucket mirror as a mailbox: a program takes the objects below `in`, and drops objects below `out`.
//!
//! | rule | statement |
//! |---|---|
//! | `whole` | No piece of an upload reaches the bucket. |
//! | `once` | A version reaches the bucket twice only if the history says so, and a partner gets each object once. |
//! | `arrives` | A finished version reaches the bucket, or is in the bin and reported. |
//! | `order` | No marker comes before an earlier file of its directory, in either direction. |
//! | `kept` | Freeing the disk removes no file that is only in the bucket. |
//! | `rest` | The mirror asks nobody, and the taken files leave the directory. |

mod oracle;
mod scenario;

use std::panic::{AssertUnwindSafe, catch_unwind};

use filegrid_journal::sim::{play_all, seeds};
use filegrid_lifecycle::mirrors::bucket_rules::{BROKEN, BucketRule};

use self::scenario::Scenario;
use super::trace::Trace;
use super::traced;

fn play(seed: u64) {
    traced(seed, |trace| Scenario::new(seed, trace).play());
}

#[test]
fn some_seeds_deliver_each_file_once() {
    // With the last two, an old page shows a deleted object, and a waiting marker is written again.
    play_all([0, 1, 28, 494].into_iter(), play);
}

#[test]
#[ignore = "slow"]
fn each_file_arrives_once_whole_and_in_order() {
    play_all(seeds(30), play);
}

/// Fails unless some run with a mistake ends with this complaint.
fn assert_noticed(complaint: &str, mistake: impl Fn(&mut Scenario)) {
    let is_noticed = |seed| {
        let mut scenario = Scenario::new(seed, Trace::default());
        mistake(&mut scenario);
        let panic = catch_unwind(AssertUnwindSafe(|| scenario.play())).err();
        BROKEN.set(None);
        let text = panic.and_then(|panic| panic.downcast::<String>().ok());
        text.is_some_and(|text| text.starts_with(complaint))
    };
    assert!((0..200).any(is_noticed), "no seed notices the mistake");
}

#[test]
#[ignore = "slow"]
fn notices_a_piece_in_the_bucket() {
    assert_noticed("whole:", |_| BROKEN.set(Some(BucketRule::AwaitSender)));
}

#[test]
#[ignore = "slow"]
fn notices_early_markers_in_both_directions() {
    for complaint in ["order: the bucket", "order: the partner"] {
        assert_noticed(complaint, |_| BROKEN.set(Some(BucketRule::MarkerLast)));
    }
}

#[test]
#[ignore = "slow"]
fn notices_a_taken_object_that_is_sent_again() {
    assert_noticed("once:", |_| BROKEN.set(Some(BucketRule::TakenStaysTaken)));
}

#[test]
#[ignore = "slow"]
fn notices_a_purge_of_whole_directories() {
    assert_noticed("kept:", |scenario| scenario.purges_whole_entries = true);
}
