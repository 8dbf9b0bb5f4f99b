//! Simulation of a node with storage targets that fail as real ones do. A seed decides the whole run.
//!
//! `SEED=n tests/run simulation::targets` replays one seed, with the log of the node in its trace.
//! `FILEGRID_SEEDS=n` runs that many, from `FILEGRID_FIRST_SEED` on.
//!
//! | module | contents |
//! |---|---|
//! | `run`, `trace` | lives of the node and the passing of time; the record of a run |
//! | `actions`, `settings` | changes of files and faults; changes of targets, mirrors and rules |
//! | `clock_leaps` | a wall clock that is wrong for a while |
//! | `oracle`, `places` | the rules; addresses of objects |
//! | `node`, `data` | a running node; its `DATA`, with copies and losses |
//! | `buckets`, `memory_target` | stores with their faults; a target at one of them |
//! | `partners`, `debts`, `odd_partner`, `flow_cases` | flows: with odd servers; with reused names; their partner |
//! | `bucket_mirror`, `guarded_target` | a bucket mirror with an outside writer; its conditional and late requests |
//! | `mailbox` | a bucket mirror through which partners and programs exchange files |
//! | `fence`, `protection`, `installation` | claims of a bucket; backups to a protecting target; the node of both |
//! | `past` | restores of earlier moments from that target |
//! | `fixture`, `expectations`, `retention`, `target_change` | a node without faults; tests of single jobs with it |

mod actions;
mod bucket_mirror;
mod buckets;
mod clock_leaps;
mod data;
mod debts;
mod expectations;
mod fence;
pub(crate) mod fixture;
mod flow_cases;
mod guarded_target;
mod installation;
mod mailbox;
mod memory_target;
mod node;
mod odd_partner;
mod oracle;
mod partners;
mod past;
mod places;
mod protection;
mod retention;
mod run;
mod settings;
mod target_change;
mod trace;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use filegrid_journal::sim::{play_all, seeds};

use self::run::Run;
use self::trace::Trace;

/// Plays a seed, and returns its trace.
fn play(seed: u64) -> Vec<String> {
    traced(seed, |trace| Run::new(seed, trace).play())
}

/// Returns the trace of a run. Prints the trace if a rule does not hold.
#[allow(clippy::print_stderr, reason = "the report of a failed test")]
fn traced(seed: u64, run: impl FnOnce(Trace)) -> Vec<String> {
    let trace = Trace::default();
    let _log = std::env::var_os("SEED").map(|_| {
        let writer = trace.clone();
        let log = tracing_subscriber::fmt()
            .without_time()
            .with_ansi(false)
            .with_target(false);
        tracing::subscriber::set_default(log.with_writer(move || writer.clone()).finish())
    });
    let played = catch_unwind(AssertUnwindSafe(|| run(trace.clone())));
    let lines = std::mem::take(&mut *trace.lines());
    if let Err(panic) = played {
        let rule = panic.downcast_ref::<String>().cloned().unwrap_or_default();
        eprintln!("{}\nseed {seed}: {rule}", lines.join("\n"));
        resume_unwind(panic);
    }
    lines
}

#[test]
fn the_first_seeds_cost_no_byte() {
    play_all(0..4, |seed| drop(play(seed)));
}

#[test]
#[ignore = "slow"]
fn targets_never_cost_a_byte() {
    // In the last seeds an older `DATA` with open conflicts is lost, and outdated objects look like moves.
    play_all(seeds(40).chain([151, 377, 930]), |seed| drop(play(seed)));
}

#[test]
#[ignore = "slow"]
fn notices_rules_that_trust_the_wall_clock() {
    let is_noticed = |seed| {
        let mut run = Run::new(seed, Trace::default());
        run.trusts_clock = true;
        let panic = catch_unwind(AssertUnwindSafe(|| run.play())).err();
        let rule = panic.and_then(|panic| panic.downcast::<String>().ok());
        rule.is_some_and(|rule| rule.contains("kept: /aged/"))
    };
    assert!((0..100).any(is_noticed));
}

#[test]
#[ignore = "slow"]
fn a_seed_repeats_its_run() {
    play_all(0..6, |seed| {
        let (first, second) = (play(seed), play(seed));
        let differing = first.iter().zip(&second).find(|(first, second)| first != second);
        assert_eq!((differing, first.len()), (None, second.len()));
    });
}
