//! A condition holds at the commit, not only when the request arrives: no change of a rival is lost.

use crate::matrix::run::{Cell, Run};
use crate::matrix::table::Column;
use crate::matrix::trial::{LONG_BYTES, NAME, OTHER, SENT_BYTES, Trial, in_tree};
use crate::matrix::way::{Condition, Job, NEW_TIME_S, Verb};

/// Clients that race for one name.
const RIVALS_COUNT: usize = 4;

#[test]
fn conditions_hold_at_the_commit() {
    Run::of(Column::Conditions).test_cases(|way| way.conditions.to_vec(), conditions);
}

fn conditions(cell: &Cell, condition: Condition) {
    let mut trial = cell.trial();
    match (cell.way.verb, condition) {
        (Verb::Upload, _) => rival_during_upload(&mut trial, condition),
        (_, Condition::Absent) => race_for_a_name(&mut trial),
        (_, Condition::SameVersion | Condition::SameTime) => rival_before_request(&mut trial, condition),
    }
}

/// Returns a job with a condition that holds at this moment.
fn with_condition(trial: &Trial, job: Job, condition: Condition) -> Job {
    let seen = trial.site.get(&in_tree(trial.subject(&job)));
    Job {
        condition: Some(condition),
        etag: seen.map(|(_, etag)| etag).unwrap_or_default(),
        ..job
    }
}

fn rival_during_upload(trial: &mut Trial, condition: Condition) {
    let job = trial.job_with(NAME, LONG_BYTES);
    let path = in_tree(&job.path);
    if condition != Condition::Absent {
        trial.site.put(&path, b"first version");
    }
    let job = with_condition(trial, job, condition);
    let client = trial.connect(&job);
    let upload = trial.begin_upload(client, &job, SENT_BYTES).unwrap();
    trial.site.put_at(&path, OTHER, NEW_TIME_S);
    // The server may refuse the upload, give it another name, or append it to the rival's version.
    let sent = upload.complete(&job.content[SENT_BYTES..]);
    let (content, _) = trial.site.get(&path).unwrap();
    assert!(content.starts_with(OTHER), "the version of the rival is lost");
    let is_stored = trial.site.usage()["bytes"] == OTHER.len() + LONG_BYTES;
    assert_eq!(
        sent.is_ok(),
        is_stored,
        "the reply does not match the files: {sent:?}"
    );
}

fn race_for_a_name(trial: &mut Trial) {
    let way = trial.way;
    let prepare = |number| {
        let job = Job {
            path: format!("/dir/{NAME}"),
            condition: Some(Condition::Absent),
            ..trial.job_with(&format!("rival-{number}"), 100 + number)
        };
        (trial.connect(&job), job)
    };
    let rivals: Vec<_> = (0..RIVALS_COUNT).map(prepare).collect();
    let winners: Vec<_> = std::thread::scope(|scope| {
        let race = |(client, job)| scope.spawn(move || way.take(client, &job).map(|shown| (job, shown)));
        let threads: Vec<_> = rivals.into_iter().map(race).collect();
        threads
            .into_iter()
            .filter_map(|thread| thread.join().unwrap().ok())
            .collect()
    });
    assert_eq!(winners.len(), 1, "number of clients that get the name");
    for (job, shown) in winners {
        trial.assert_done(&job, Ok(shown));
    }
}

fn rival_before_request(trial: &mut Trial, condition: Condition) {
    let held = with_condition(trial, trial.job_with("unchanged", 100), condition);
    trial.succeed(&held);

    let job = with_condition(trial, trial.job(), condition);
    trial
        .site
        .put_at(&in_tree(trial.subject(&job)), OTHER, NEW_TIME_S + 1);
    trial.assert_no_effect(&job, |trial| trial.attempt(&job));
}
