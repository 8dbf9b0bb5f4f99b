//! No way passes a quota. Uploads reserve their bytes as they arrive, and free them when they fail.

use serde_json::{Value, json};

use crate::matrix::run::{Cell, Run, wait_until};
use crate::matrix::table::Column;
use crate::matrix::trial::{NAME, Trial, trickle_until_refused};
use crate::matrix::user::Rights;
use crate::matrix::way::{Fixture, Login, Verb, Way};

const QUOTA_BYTES: usize = 2 << 20;
/// Length of each upload: one fits.
const FILE_BYTES: usize = 3 << 19;
/// Part of an upload that has arrived when it pauses: two do not fit.
const PAUSE_BYTES: usize = 5 << 18;

/// Owner of the quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Quota {
    Association,
    Account,
    Share,
}

#[test]
#[ignore = "slow"]
fn quotas_hold_for_parallel_uploads() {
    // Otherwise a refused upload by FTP or SFTP could stay, and count, for its account to resume.
    let run = Run::of(Column::Quota).setting("keep_partial_s", "0");
    run.test_cases(quotas, quota);
}

fn quotas(way: &Way) -> Vec<Quota> {
    match way.login {
        // The limits of a link are those of files.
        Login::Share if way.verb == Verb::Upload => vec![Quota::Association, Quota::Account, Quota::Share],
        // Accounts have no flows.
        _ if way.scopes.contains(&"flow.manage") => vec![Quota::Association],
        // The bin counts for the association, so a restored file adds nothing there.
        _ if way.verb == Verb::Restore => vec![Quota::Account],
        _ => vec![Quota::Association, Quota::Account],
    }
}

fn quota(cell: &Cell, quota: Quota) {
    let mut trial = match quota {
        Quota::Account => cell.trial_as(&Rights::Account("RW")),
        Quota::Association | Quota::Share => cell.trial(),
    };
    match cell.way.verb {
        Verb::Upload => parallel_uploads(&mut trial, quota),
        _ if cell.way.fixture == Fixture::Archived => recall(&mut trial, quota),
        Verb::MakeDir | Verb::Touch => single_change(&mut trial, quota, "maxFiles"),
        _ => single_change(&mut trial, quota, "maxBytes"),
    }
}

fn set(trial: &Trial, quota: Quota, limit: &Value) {
    match quota {
        Quota::Association => trial.site.set(limit),
        Quota::Account => trial.user.set(limit),
        Quota::Share => {
            let share = &trial.user.link.as_ref().unwrap().resource;
            trial.site.owner.call("PATCH", share, limit);
        }
    }
}

fn parallel_uploads(trial: &mut Trial, quota: Quota) {
    let job = trial.job_with(NAME, FILE_BYTES);
    let client = trial.connect(&job);
    set(trial, quota, &json!({"maxBytes": QUOTA_BYTES}));
    let first = trial.begin_upload(client, &job, PAUSE_BYTES).unwrap();
    // A rest that arrived after the next upload had taken the room would get this one refused instead.
    trial.site.wait_for_bytes(PAUSE_BYTES);

    for name in ["second", "third"] {
        let job = trial.job_with(name, FILE_BYTES);
        let client = trial.connect(&job);
        let Ok(mut upload) = trial.begin_upload(client, &job, 0) else {
            continue;
        };
        let failure = "the quota does not count an unfinished upload";
        if trial.way.login == Login::Scp {
            // The server can refuse a file only before its first byte or after its last one.
            let sent = upload.complete(&job.content);
            assert!(sent.is_err(), "{failure}");
            continue;
        }
        if upload.send(&job.content[..PAUSE_BYTES]).is_ok() {
            trickle_until_refused(&mut *upload, failure);
        }
        upload.cancel();
    }

    let has_one_session = || trial.site.sessions().len() == 1;
    wait_until("the refused uploads do not end", has_one_session);
    let sent = first.complete(&job.content[PAUSE_BYTES..]);
    trial.assert_done(&job, sent.map(|()| Vec::new()));
    // A form needs some room for its envelope.
    let rest = trial.job_with("rest", QUOTA_BYTES - FILE_BYTES - 4096);
    wait_until("the refused uploads keep their room", || {
        trial.attempt(&rest).is_ok()
    });
}

fn single_change(trial: &mut Trial, quota: Quota, limit: &str) {
    let job = trial.job();
    set(trial, quota, &json!({limit: 1}));
    trial.assert_no_effect(&job, |trial| trial.attempt(&job));
    set(trial, quota, &json!({limit: null}));
    trial.succeed(&job);
}

/// Reads an archived file that does not fit, and then one that does.
///
/// Files come back in the order of their reads.
fn recall(trial: &mut Trial, quota: Quota) {
    let jobs = [trial.job_with(NAME, 5000), trial.job_with("small", 1)];
    set(trial, quota, &json!({"maxBytes": 1000}));
    for job in &jobs {
        trial.succeed(job);
    }
    wait_until("no file comes back", || trial.site.usage()["bytes"] != 0);
    assert_eq!(
        trial.site.usage()["bytes"],
        1,
        "a file comes back beyond the quota"
    );
}
