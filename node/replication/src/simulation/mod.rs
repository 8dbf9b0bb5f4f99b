//! Simulation of a cluster of three nodes with clients and faults. A seed decides the whole run.
//!
//! Replicas, committers, log shipping and the members' state machine are the real code. Disks, network and clocks are
//! simulated, and the members agree without Raft, which has a simulation of its own.
//!
//! `SEED=n tests/run simulation::groups` replays one seed, and prints its trace if it fails.
//! `FILEGRID_SEEDS=n` runs that many, from `FILEGRID_FIRST_SEED` on.
//!
//! | module | contents |
//! |---|---|
//! | `run`, `faults`, `damage` | the course of a run with its checks; the faults; those that change stored bytes |
//! | `accidents` | snapshots that return, and clocks that leap |
//! | `sickness` | disks that hang, are slow, fail some operations, or lose files |
//! | `world`, `system` | machines, links and members; their interface to this crate |
//! | `process`, `node` | a process with its replicas; the store of a primary |
//! | `audit` | the comparison of a learner with its primary after each catch-up |
//! | `learner`, `journal` | tests of single steps of a catch-up, and of the journal |
//! | `clients` | uploads and downloads, and their history |

mod accidents;
mod audit;
mod clients;
mod damage;
mod faults;
mod journal;
mod learner;
mod node;
mod process;
mod run;
mod sickness;
pub(crate) mod system;
pub(crate) mod world;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};

use filegrid_base::uring::run_simulated;
use filegrid_journal::sim::{play_all, seeds};

use self::audit::DIFFERENCE;
use self::damage::Damage;
use self::faults::Fault;
use self::run::Run;
use self::world::{Mistake, Trace, Trap, World};
use crate::rules::Rule;

/// Unix time in milliseconds at which each run begins.
const BEGIN_MS: i64 = 1_800_000_000_000;

/// Seed from which runs [have pictures](World::has_pictures).
const FIRST_SEED_WITH_PICTURES: u64 = 1 << 32;

/// Plays a seed. Returns its trace, with the promise that it has broken.
fn play(seed: u64, mistake: Option<Mistake>, faults: &[Fault]) -> (Vec<String>, Result<(), String>) {
    let trace = Trace::default();
    let writer = trace.clone();
    let log = tracing_subscriber::fmt()
        .without_time()
        .with_ansi(false)
        .with_target(false);
    let _log = tracing::subscriber::set_default(log.with_writer(move || writer.clone()).finish());
    let run = async {
        World::begin(seed, mistake, trace.clone());
        Run::new().play(faults).await
    };
    let played = catch_unwind(AssertUnwindSafe(|| run_simulated(BEGIN_MS, run)));
    World::end();
    (trace.take(), played.unwrap_or_else(|_| Err("panic".to_owned())))
}

/// Asserts that a seed breaks no promise. Returns its trace.
fn assert_survives(seed: u64, faults: &[Fault]) -> String {
    let (trace, played) = play(seed, None, faults);
    let trace = trace.join("\n");
    played.unwrap_or_else(|broken| panic!("{trace}\nseed {seed}: {broken}"));
    trace
}

/// Asserts that the seeds survive a fault, and that at least one of them logs a text.
fn assert_met(seeds: Range<u64>, fault: Fault, text: &str) {
    let is_met = AtomicBool::new(false);
    play_all(seeds, |seed| {
        is_met.fetch_or(assert_survives(seed, &[fault]).contains(text), Ordering::Relaxed);
    });
    assert!(is_met.into_inner(), "no run has logged {text:?}");
}

#[test]
fn the_first_seeds_lose_nothing() {
    play_all(0..2, |seed| drop(assert_survives(seed, &Fault::ALL)));
}

#[test]
#[ignore = "slow"]
fn groups_lose_nothing_and_answer_in_time() {
    // In 286 a backup is the first to end a stall of all disks. In 973 waiting uploads occupy all clients.
    // In 184 a drain interrupts the sweep of a new primary.
    play_all(seeds(6).chain([184, 286, 973]), |seed| {
        drop(assert_survives(seed, &Fault::ALL))
    });
}

#[test]
#[ignore = "slow"]
fn pictures_and_long_batches_survive_failovers_and_power_cuts() {
    play_all(seeds(2), |seed| {
        assert_survives(
            FIRST_SEED_WITH_PICTURES | seed,
            &[Fault::Blackout, Fault::Kill, Fault::Isolation],
        );
    });
}

#[test]
#[ignore = "slow"]
fn a_failed_early_flush_fails_its_upload() {
    let seeds = seeds(1);
    let seeds = (FIRST_SEED_WITH_PICTURES | seeds.start)..(FIRST_SEED_WITH_PICTURES | seeds.end);
    assert_met(seeds, Fault::FailedFlush, clients::FAILED_EARLY_FLUSH);
}

#[test]
#[ignore = "slow"]
fn a_newer_replica_is_noticed_after_its_group_has_replaced_it() {
    assert_met(seeds(4), Fault::LongRollback, accidents::REPLACED);
}

#[test]
#[ignore = "slow"]
fn a_catch_up_keeps_the_bytes_that_the_primary_has_lost() {
    // In 139 the scrub finds the damage while the backup is away, and repairs it in a later round. In 33 the primary
    // gives way before it has repaired the blob.
    play_all(seeds(1).chain([33, 139]), |seed| {
        for damage in [Damage::ChangedBit, Damage::BadBlock] {
            assert_survives(seed, &[Fault::DecayOfPrimary(damage)]);
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_primary_that_cannot_serve_removes_no_backup() {
    // Two seeds in which the dying disk has stored a probe, or has failed only operations outside of the log.
    play_all(seeds(1).chain([49, 381]), |seed| {
        assert_survives(seed, &[Fault::Deafness, Fault::DeadDisk]);
    });
}

#[test]
#[ignore = "slow"]
fn a_successor_whose_probe_fails_serves_when_it_works_again() {
    play_all(seeds(2), |seed| {
        drop(assert_survives(seed, &[Fault::FailedProbe]))
    });
}

#[test]
#[ignore = "slow"]
fn a_primary_with_a_sick_disk_gives_way() {
    assert_met(seeds(4), Fault::SickDisk, sickness::GIVING_WAY);
}

#[test]
#[ignore = "slow"]
fn equally_slow_disks_change_nothing() {
    assert_met(seeds(2), Fault::SickDisks, "the disk of a primary does not work");
}

#[test]
#[ignore = "slow"]
fn a_replica_gets_the_files_that_it_has_lost() {
    assert_met(seeds(2), Fault::LostFiles, "restored missing files");
}

#[test]
#[ignore = "slow"]
fn a_successor_with_a_truncated_segment_removes_no_intact_one() {
    assert_met(seeds(2), Fault::Truncation, "is missing or truncated");
}

#[test]
#[ignore = "slow"]
fn rollbacks_and_leaps_lose_nothing() {
    play_all(seeds(3), |seed| {
        drop(assert_survives(
            seed,
            &[Fault::Rollback, Fault::Rollback, Fault::ClockLeap],
        ))
    });
}

#[test]
#[ignore = "slow"]
fn a_replica_that_returns_catches_up_from_the_journal() {
    assert_met(seeds(2), Fault::Kill, "way=\"journal\"");
}

#[test]
#[ignore = "slow"]
fn a_full_catch_up_is_resumed() {
    assert_met(seeds(4), Fault::BrokenCatchUp, "way=\"resumed\"");
}

#[test]
#[ignore = "slow"]
fn a_seed_repeats_its_run() {
    play_all(0..2, |seed| {
        let ((first, _), (second, _)) = (play(seed, None, &Fault::ALL), play(seed, None, &Fault::ALL));
        let differing = first.iter().zip(&second).find(|(first, second)| first != second);
        assert_eq!((differing, first.len()), (None, second.len()));
    });
}

/// Breaks a rule, and asserts that a run with these faults ends with a complaint that contains a text.
///
/// `recorded` is a seed that has noticed the mistake. Other seeds run only if a change of the code has spoilt that one.
fn assert_noticed(recorded: u64, mistake: Mistake, faults: &[Fault], complaint: &str) {
    let is_noticed = |seed: &u64| {
        play(*seed, Some(mistake), faults)
            .1
            .is_err_and(|text| text.contains(complaint))
    };
    if !is_noticed(&recorded) {
        let found = (0..200).filter(|seed| *seed != recorded).find(is_noticed);
        let seed = found.unwrap_or_else(|| panic!("no seed notices {mistake:?}"));
        eprintln!("record the seed {seed} for {mistake:?}");
    }
}

const NOT_LINEARIZABLE: &str = "is not linearizable";

#[test]
#[ignore = "slow"]
fn notices_commands_for_an_old_version() {
    assert_noticed(
        19,
        Mistake::IgnoreVersions,
        &[Fault::CutAt(Trap::LatePromotion)],
        NOT_LINEARIZABLE,
    );
}

#[test]
#[ignore = "slow"]
fn notices_an_empty_disk_that_counts_for_the_lost_one() {
    assert_noticed(1, Mistake::KeepReplicaId, &[Fault::LostDisk], NOT_LINEARIZABLE);
}

#[test]
#[ignore = "slow"]
fn notices_a_learner_that_becomes_primary() {
    assert_noticed(5, Mistake::Break(Rule::OnlyInSyncLeads), &[Fault::Storm], "");
}

#[test]
#[ignore = "slow"]
fn notices_a_primary_that_serves_with_an_older_disk() {
    assert_noticed(0, Mistake::IgnoreLoss, &[Fault::OlderDisk], NOT_LINEARIZABLE);
}

#[test]
#[ignore = "slow"]
fn notices_a_primary_that_serves_while_others_count_as_in_sync() {
    assert_noticed(
        0,
        Mistake::OpenAtOnce,
        &[Fault::CutAt(Trap::Removal)],
        NOT_LINEARIZABLE,
    );
}

#[test]
#[ignore = "slow"]
fn notices_a_primary_that_does_not_wait_for_a_removal() {
    assert_noticed(
        0,
        Mistake::Break(Rule::WaitForRemoval),
        &[Fault::Isolation],
        NOT_LINEARIZABLE,
    );
}

#[test]
#[ignore = "slow"]
fn notices_a_forgotten_promotion() {
    assert_noticed(
        0,
        Mistake::Break(Rule::WaitForPromoted),
        &[Fault::CutAt(Trap::Promotion)],
        NOT_LINEARIZABLE,
    );
}

#[test]
#[ignore = "slow"]
fn notices_reads_that_trust_a_clock() {
    assert_noticed(3, Mistake::TrustLease, &[Fault::Pause], NOT_LINEARIZABLE);
}

#[test]
#[ignore = "slow"]
fn notices_a_promotion_without_a_catch_up() {
    assert_noticed(0, Mistake::Break(Rule::CatchUpFirst), &[Fault::Kill], "");
}

#[test]
#[ignore = "slow"]
fn notices_a_backup_that_does_not_sync() {
    assert_noticed(0, Mistake::Break(Rule::SyncBeforeReply), &[Fault::Blackout], "");
}

#[test]
#[ignore = "slow"]
fn notices_replicas_that_compare_no_positions() {
    assert_noticed(0, Mistake::ForgetPositions, &[Fault::Rollback], NOT_LINEARIZABLE);
}

#[test]
#[ignore = "slow"]
fn notices_removals_that_trust_the_wall_clock() {
    assert_noticed(0, Mistake::TrustClock, &[Fault::ClockLeap], "the bin has lost");
}

#[test]
#[ignore = "slow"]
fn notices_a_row_without_its_name() {
    assert_noticed(0, Mistake::Break(Rule::NameEachRow), &[Fault::Kill], DIFFERENCE);
}

#[test]
#[ignore = "slow"]
fn notices_a_catch_up_without_the_names_of_the_learner() {
    assert_noticed(
        2,
        Mistake::Break(Rule::NamesOfLearner),
        &[Fault::CutAt(Trap::Removal)],
        DIFFERENCE,
    );
}

#[test]
#[ignore = "slow"]
fn notices_a_resumed_catch_up_without_names() {
    assert_noticed(
        0,
        Mistake::Break(Rule::NamesOfResumed),
        &[Fault::BrokenCatchUp],
        DIFFERENCE,
    );
}

#[test]
#[ignore = "slow"]
fn notices_a_journal_without_the_files_of_running_uploads() {
    assert_noticed(14, Mistake::Break(Rule::NameOpenFiles), &[Fault::Kill], "");
}

#[test]
#[ignore = "slow"]
fn notices_a_sync_that_overtakes_a_write() {
    assert_noticed(1, Mistake::Break(Rule::SyncCoversWrites), &[Fault::Blackout], "");
}

#[test]
#[ignore = "slow"]
fn notices_a_read_that_shares_an_earlier_confirmation() {
    let faults = [Fault::HeldConfirmation];
    assert_survives(0, &faults);
    assert_noticed(
        0,
        Mistake::Break(Rule::ConfirmAfterArrival),
        &faults,
        "an earlier confirmation",
    );
}

#[test]
#[ignore = "slow"]
fn notices_a_primary_that_keeps_its_role_with_a_sick_disk() {
    assert_noticed(
        0,
        Mistake::Break(Rule::GiveWay),
        &[Fault::SickDisk],
        sickness::NOT_SERVED,
    );
}

#[test]
#[ignore = "slow"]
fn notices_a_replica_that_does_not_know_its_missing_files() {
    assert_noticed(
        3,
        Mistake::Break(Rule::CountMissingFiles),
        &[Fault::LostFiles],
        sickness::UNREADABLE,
    );
}
