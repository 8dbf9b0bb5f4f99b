//! The access log has a line for each use of a way. No log has a secret or a control character.

use serde_json::{Value, json};

use crate::matrix::run::{Cell, Run, wait_until};
use crate::matrix::site::logged_number;
use crate::matrix::table::Column;
use crate::matrix::trial::{NAME, in_tree};
use crate::matrix::user::with_password;
use crate::matrix::way::{Job, Login, Verb};
use crate::matrix::ways::Client;

#[test]
#[ignore = "slow"]
fn the_access_log_has_a_line() {
    Run::of(Column::Log).test(line);
}

fn line(cell: &Cell) {
    let (way, mut trial) = (cell.way, cell.trial());
    let job = trial.job();
    trial.succeed(&job);
    let mut fields = vec![format!(" operation={:?}", way.operation)];
    fields.push(" result=\"ok\"".to_owned());
    if way.login != Login::Operator {
        fields.push(format!(" user={:?}", trial.user.name));
    }
    if way.has_path {
        let is_directory = matches!(way.verb, Verb::List | Verb::Zip);
        let path = if is_directory { job.parent() } else { &job.path };
        fields.push(format!("={:?}", in_tree(path)));
    }
    let bytes = if way.is_transfer() { job.content.len() } else { 0 };
    let is_match = |line: &String| {
        fields.iter().all(|field| line.contains(field)) && logged_number(line, "bytes") >= bytes as f64
    };
    let failure = format!("no line has{} and {bytes} bytes", fields.concat());
    wait_until(&failure, || trial.site.access_log().iter().any(is_match));

    // A terminal that shows the log would obey this name. Some ways refuse it.
    let job = trial.job_with("\u{9b}2J", 100);
    let _ = trial.attempt(&job);
    trial.site.flush_log();
    let lines = trial.site.access_log().concat();
    assert!(!lines.contains('\u{9b}'), "a control character: {lines:?}");
}

#[test]
#[ignore = "slow"]
fn no_log_has_a_secret() {
    Run::of(Column::Secrets)
        .setting("log", "info,filegrid=debug")
        .test(secrets);
}

fn secrets(cell: &Cell) {
    const SHARE_PASSWORD: &str = "open sesame";
    let mut trial = cell.trial();
    let job = trial.job();
    let mut client = trial.connect(&job);
    if cell.way.login == Login::Share {
        let share = &trial.user.link.as_ref().unwrap().resource;
        trial
            .site
            .owner
            .call("PATCH", share, &json!({"password": SHARE_PASSWORD}));
        client = Client::Http(with_password(&client.http(), "", SHARE_PASSWORD));
    }
    trial.assert_done(&job, cell.way.take(client, &job));

    // A failure has a reason, which may quote the request.
    let below_file = Job {
        path: format!("/dir/{NAME}/below"),
        source: "/missing".to_owned(),
        ..job
    };
    let _ = trial.attempt(&below_file);

    let site = &trial.site;
    site.flush_log();
    let places = [
        ("log", site.operator.server.log()),
        (
            "list of failures",
            site.operator
                .below("")
                .call("GET", "/admin/failures", &Value::Null)
                .to_string(),
        ),
        (
            "change feed",
            site.owner.call("GET", "/events", &Value::Null).to_string(),
        ),
    ];
    for secret in site.operator.secrets() {
        // The log cuts long texts.
        let parts = [
            &secret[..secret.len().min(100)],
            &secret[secret.len().saturating_sub(24)..],
        ];
        for (place, text) in &places {
            let line = text
                .lines()
                .find(|line| parts.iter().any(|part| line.contains(part)));
            assert!(line.is_none(), "the {place} has the secret {secret}: {line:?}");
        }
    }
}
