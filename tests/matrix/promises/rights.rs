//! A way needs its scopes, as the user has them now. A write-only account reaches no file of others.

use crate::matrix::run::{Cell, Run};
use crate::matrix::table::Column;
use crate::matrix::trial::{LONG_BYTES, NAME, OTHER, SENT_BYTES, Trial, in_tree};
use crate::matrix::user::Rights;
use crate::matrix::way::{Job, Verb, Way};

#[test]
#[ignore = "slow"]
fn each_scope_is_needed() {
    Run::of(Column::Rights).test_cases(Way::all_scopes, without_scope);
}

fn without_scope(cell: &Cell, scope: &str) {
    let mut trial = cell.trial();
    let job = trial.job();
    let earlier_login = trial.connect(&job);
    trial
        .user
        .grant(&trial.site, &Rights::all_but(cell.way.login, scope));
    trial.assert_no_effect(&job, |trial| trial.way.take(earlier_login, &job));
    trial.assert_no_effect(&job, |trial| trial.attempt(&job));

    // Nothing but the scope was missing.
    trial.user.grant(&trial.site, &Rights::all_for(cell.way.login));
    trial.succeed(&job);
}

#[test]
#[ignore = "slow"]
fn write_only_accounts_only_add_entries() {
    Run::of(Column::WriteOnly).test(write_only);
}

fn write_only(cell: &Cell) {
    let mut trial = cell.trial_as(&Rights::Account("WO"));
    let job = trial.job();
    match cell.way.verb {
        Verb::Upload => adds_but_never_replaces(&mut trial, &job),
        Verb::MakeDir => drop(trial.succeed(&job)),
        Verb::Touch => {
            trial.site.put(&in_tree(&job.path), OTHER);
            assert!(trial.attempt(&job).is_err(), "the account locks a file of others");
        }
        _ => trial.assert_no_effect(&job, |trial| trial.attempt(&job)),
    }
}

fn adds_but_never_replaces(trial: &mut Trial, job: &Job) {
    let new = trial.job_with("new.bin", 100);
    trial.succeed(&new);

    // Some ways refuse, and others store the file under another name.
    trial.site.put(&in_tree(&job.path), OTHER);
    let _ = trial.attempt(job);
    assert_is_kept(trial, job, "the account replaces a file");

    let job = trial.job_with(&format!("later-{NAME}"), LONG_BYTES);
    let client = trial.connect(&job);
    let upload = trial.begin_upload(client, &job, SENT_BYTES).unwrap();
    trial.site.put(&in_tree(&job.path), OTHER);
    let _ = upload.complete(&job.content[SENT_BYTES..]);
    assert_is_kept(
        trial,
        &job,
        "the account replaces a file that appears during its upload",
    );
}

#[track_caller]
fn assert_is_kept(trial: &Trial, job: &Job, failure: &str) {
    let (content, _) = trial.site.get(&in_tree(&job.path)).unwrap();
    assert!(content == OTHER, "{failure}");
}
