//! One association takes neither the memory nor the time of another.

use std::time::Duration;

use serde_json::json;

use crate::matrix::run::{Cell, Run, wait_for, wait_until};
use crate::matrix::site::{Site, logged_number};
use crate::matrix::table::Column;
use crate::matrix::trial::{LONG_BYTES, NAME, SENT_BYTES, Trial, in_tree, trickle_until_refused};
use crate::matrix::way::{Job, Verb, Way};
use crate::matrix::ways::http::Body;

/// Entries of a directory that is long work: milliseconds even for an optimised server.
const CROWD_COUNT: usize = 2000;

#[test]
#[ignore = "slow"]
fn unfinished_requests_count_against_the_memory_of_their_association() {
    // Each cell takes the whole budget of its association, which is an eighth of the node's.
    Run::of(Column::Memory).threads(4).test(memory);
}

fn memory(cell: &Cell) {
    let (mut trial, mut bystander) = (cell.trial(), cell.trial());
    let light = trial.job_with(
        NAME,
        if cell.way.verb == Verb::Upload {
            LONG_BYTES
        } else {
            100
        },
    );
    let heavy = Job {
        is_heavy: true,
        ..light.clone()
    };
    let client = trial.connect(&heavy);
    trial.assert_no_effect(&heavy, |trial| {
        let unfinished = take_all_memory(&trial.site);
        let refusal = match cell.way.verb {
            Verb::Upload => match trial.begin_upload(client, &heavy, SENT_BYTES) {
                Ok(mut upload) => {
                    trickle_until_refused(&mut *upload, "the names of the form are not counted")
                }
                Err(refusal) => refusal,
            },
            _ => cell
                .way
                .take(client, &heavy)
                .expect_err("the body is not counted"),
        };
        assert!(refusal.starts_with("503"), "{refusal}");
        let job = bystander.job();
        bystander.succeed(&job);
        drop(unfinished);
        let list = || {
            trial
                .site
                .owner
                .clone()
                .heavy_if(true)
                .json("POST", "/api/list/files", &json!({}))
        };
        wait_until("requests that have ended keep their memory", || list().is_ok());
        Err(refusal)
    });
    trial.succeed(&light);
}

/// Begins requests with ever shorter bodies, until the association has no memory for the shortest.
fn take_all_memory(site: &Site) -> Vec<Body> {
    let mut unfinished = Vec::new();
    for length in [4 << 20, 256 << 10, 16 << 10] {
        while let Ok(body) = site.owner.begin("POST", "/api/delete", &[], length) {
            unfinished.push(body);
            assert!(
                unfinished.len() < 100,
                "the memory of an association has no limit"
            );
        }
    }
    unfinished
}

#[derive(Debug)]
enum Work {
    PausedTransfer,
    LargeDirectory,
}

#[test]
#[ignore = "slow"]
fn bystanders_are_served_during_long_work() {
    let kinds = |way: &Way| match way.verb {
        Verb::Upload | Verb::Download => vec![Work::PausedTransfer],
        Verb::Zip => vec![Work::PausedTransfer, Work::LargeDirectory],
        _ => vec![Work::LargeDirectory],
    };
    // All associations share one thread.
    let run = Run::of(Column::Turn).setting("shards", "1").threads(3);
    run.test_cases(kinds, |cell, work| match work {
        Work::PausedTransfer => paused_transfer(cell),
        Work::LargeDirectory => large_directory(cell),
    });
}

fn paused_transfer(cell: &Cell) {
    let (mut trial, mut bystander) = (cell.trial(), cell.trial());
    let (long, short) = (trial.job_with(NAME, LONG_BYTES), bystander.job());
    let client = trial.connect(&long);
    let _transfer = trial.begin_transfer(client, &long);
    bystander.succeed(&short);
    assert!(!trial.site.sessions().is_empty(), "the transfer has ended");
}

/// Requires that the server's own log has a request of the bystander in the middle half of the work.
///
/// Work in one piece never has one there. A busy machine may keep the bystander from asking, so the work is repeated.
fn large_directory(cell: &Cell) {
    let mut trial = cell.trial();
    let (mut job, bystander) = (trial.job(), Site::new(&trial.site.owner.server));
    // Half of the entries are directories, with a file each.
    let name = |number: usize| format!("{number}{}", if number.is_multiple_of(2) { "" } else { "/file" });
    let names: Vec<_> = (0..CROWD_COUNT).map(name).collect();
    let parts: Vec<_> = names.iter().map(|name| ("f", name.as_str(), &b""[..])).collect();
    let mapping = json!({"field": "f", "path": in_tree("/dir")});
    trial.site.upload(&parts, mapping);
    let mut copies = 0..;
    wait_until("the bystander waits for the whole work", || {
        if cell.way.verb == Verb::Copy {
            (job.source, job.path) = ("/dir".to_owned(), format!("/copy-{}", copies.next().unwrap()));
        }
        let (begin, end) = work_beside(&mut trial, &job, &bystander);
        let middle = begin + (end - begin) / 4..end - (end - begin) / 4;
        let lines = bystander.access_log();
        lines.iter().any(|line| middle.contains(&interval(line).1))
    });
}

/// Takes the way while a bystander sends requests. Returns the interval of its longest request.
fn work_beside(trial: &mut Trial, job: &Job, bystander: &Site) -> (Duration, Duration) {
    let client = trial.connect(job);
    let (way, since) = (trial.way, trial.site.flush_log());
    let outcome = std::thread::scope(|scope| {
        let work = scope.spawn(|| way.take(client, job));
        while !work.is_finished() {
            bystander.cursor();
        }
        work.join().unwrap()
    });
    outcome.unwrap();
    wait_for("the log lacks the work", || {
        let lines = trial.site.access_log().split_off(since + 1);
        let intervals = lines.iter().map(|line| interval(line));
        intervals.max_by_key(|(begin, end)| *end - *begin)
    })
}

/// Returns the beginning and the end of a logged request, as times since 1970.
fn interval(line: &str) -> (Duration, Duration) {
    let end: jiff::Timestamp = line.split(' ').next().unwrap().parse().unwrap();
    let end = end.as_duration().unsigned_abs();
    let duration = Duration::from_secs_f64(logged_number(line, "ms") / 1000.0);
    (end - duration, end)
}
