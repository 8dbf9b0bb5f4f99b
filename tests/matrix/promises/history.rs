//! The history has each login, change, download and refusal once, with its actor and address.

use serde_json::{Value, json};

use super::entries::event_type;
use crate::matrix::run::{Cell, Run, wait_for};
use crate::matrix::table::Column;
use crate::matrix::trial::{Trial, in_tree};
use crate::matrix::user::Rights;
use crate::matrix::way::{Job, Login, Verb};

/// Waits for an event of the trial's user or link with some parameters, and returns all such.
#[track_caller]
fn events(trial: &Trial, query: &str) -> Vec<Value> {
    let is_own = |event: &Value| match trial.way.login {
        _ if query.contains("login.") => event["data"]["actor"]["name"] == trial.user.name,
        Login::SignedLink | Login::NamedLink | Login::Share => event["data"]["actor"]["kind"] == "link",
        Login::Operator => event["data"]["actor"]["kind"] == "operator",
        _ => event["data"]["actor"]["name"] == trial.user.name,
    };
    wait_for(&format!("the history has no event for {query}"), || {
        let mut events = trial.site.owner.items(&format!("/history?{query}"));
        events.retain(is_own);
        (!events.is_empty()).then_some(events)
    })
}

#[test]
#[ignore = "slow"]
fn the_history_has_what_a_way_does() {
    Run::of(Column::History).test(history);
}

fn history(cell: &Cell) {
    let mut trial = cell.trial();
    let job = trial.job();
    trial.succeed(&job);
    // The import uploads as an API user of its own.
    if cell.way.login != Login::Operator {
        assert_eq!(
            events(&trial, "types=login.succeeded")[0]["data"]["clientAddress"],
            "127.0.0.1"
        );
    } else if cell.way.verb == Verb::Upload {
        // The trial has downloaded the file, which the history gets a moment later.
        let changes = format!(
            "/history?types=file.created,file.replaced&paths={}",
            in_tree(&job.path)
        );
        return assert_eq!(trial.site.owner.items(&changes).len(), 1);
    }
    let is_download = matches!(cell.way.verb, Verb::Download | Verb::Zip);
    if let Some(kind) = event_type(cell.way).or(is_download.then_some("file.downloaded")) {
        let found = events(&trial, &format!("types={kind}&paths={}", in_tree(&job.path)));
        let [event] = &found[..] else { panic!("{found:?}") };
        assert_eq!(event["data"]["clientAddress"], "127.0.0.1");
        if is_download {
            assert_eq!(
                [&event["data"]["bytes"], &event["data"]["complete"]],
                [&json!(100), &json!(true)]
            );
        }
    }
    if cell.way.login.link_scope().is_none() && cell.way.login != Login::Operator {
        refusal(cell, &job);
    }
}

/// Links end with the rights of their creator, and write-only accounts get empty lists: no refusals.
fn refusal(cell: &Cell, job: &Job) {
    let is_lookup = cell.way.login.needs_account() && matches!(cell.way.verb, Verb::List | Verb::Stat);
    let Some(scope) = cell.way.scopes.first().filter(|_| !is_lookup) else {
        return;
    };
    let mut trial = cell.trial_as(&Rights::all_but(cell.way.login, scope));
    trial.job();
    assert!(trial.attempt(job).is_err());
    // To a write-only account, the files of others are missing.
    let is_missing = *scope == "file.read" && cell.way.login.needs_account();
    events(
        &trial,
        if is_missing {
            "types=access.denied,transfer.failed"
        } else {
            "types=access.denied"
        },
    );
}
