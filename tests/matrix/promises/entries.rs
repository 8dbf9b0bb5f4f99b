//! Every way treats an entry alike: its event, its modification time and its name.

use serde_json::json;

use crate::matrix::run::{Cell, Run};
use crate::matrix::table::Column;
use crate::matrix::trial::{NAME, contains, in_tree};
use crate::matrix::way::{Fixture, NEW_TIME_S, OLD_TIME_S, Verb, Way};

#[derive(Debug, PartialEq, Eq)]
enum Content {
    Some,
    Empty,
}

#[test]
#[ignore = "slow"]
fn a_change_has_exactly_one_event_and_a_read_has_none() {
    let contents = |way: &Way| match way.verb {
        Verb::Upload | Verb::Copy | Verb::Move => vec![Content::Some, Content::Empty],
        _ => vec![Content::Some],
    };
    Run::of(Column::Event).test_cases(contents, event);
}

/// Returns the type of the change that a way makes.
pub(super) fn event_type(way: &Way) -> Option<&'static str> {
    match (way.verb, way.fixture) {
        (Verb::Upload | Verb::Touch | Verb::Copy | Verb::Restore, _) => Some("file.created"),
        (Verb::MakeDir, _) => Some("directory.created"),
        (Verb::Move, _) => Some("file.moved"),
        (Verb::Delete, Fixture::File) => Some("file.deleted"),
        (Verb::Delete, Fixture::Directory) => Some("directory.deleted"),
        (Verb::Delete | Verb::Download | Verb::Zip | Verb::List | Verb::Stat | Verb::SetTime, _) => None,
    }
}

fn event(cell: &Cell, content: Content) {
    let mut trial = cell.trial();
    let job = trial.job_with(NAME, if content == Content::Empty { 0 } else { 100 });
    let kind = event_type(cell.way);
    // Without the default of `exclude`, the feed also has the placeholder that a WebDAV lock creates.
    let feed = format!("/events?cursor={}&exclude=", trial.site.cursor());
    trial.succeed(&job);
    let events = trial.site.owner.items(&feed);
    let events: Vec<_> = events
        .iter()
        .map(|event| json!([event["type"], event["subject"]]))
        .collect();
    assert_eq!(
        events,
        Vec::from_iter(kind.map(|kind| json!([kind, in_tree(&job.path)])))
    );
}

#[test]
#[ignore = "slow"]
fn modification_times_are_set_kept_and_shown() {
    Run::of(Column::Time).test(time);
}

fn time(cell: &Cell) {
    let mut trial = cell.trial();
    let job = trial.job();
    let shown = trial.succeed(&job);
    let expected = match cell.way.verb {
        Verb::Upload | Verb::SetTime => NEW_TIME_S,
        _ => OLD_TIME_S,
    };
    assert_eq!(trial.modified_s(&job), Some(expected));
    if trial.reveals(&job, &shown) {
        let forms: [&[u8]; 5] = [
            b"1000000000",
            b"Sun, 09 Sep 2001 01:46:40 GMT",
            b"20010909014640",
            &OLD_TIME_S.to_be_bytes(),
            &OLD_TIME_S.to_le_bytes(),
        ];
        assert!(
            forms.iter().any(|form| contains(&shown, form)),
            "the client does not see the time"
        );
    }
}

#[test]
#[ignore = "slow"]
fn odd_names_stay_as_they_are() {
    Run::of(Column::Names).test(names);
}

fn names(cell: &Cell) {
    let longest = format!("{}n", "ü".repeat(127));
    let names = [
        // Special in URLs, forms, XML and the options of commands.
        "-l a+b&c=d;e#f?g %41 <h>.",
        // Special in patterns, shells and quoted texts.
        " [a]*{b,c} $(d) 'e' \"f\"",
        // Decomposed, and outside of Latin-1 and of 16 bits.
        "Mu\u{308}ller € 😀",
        &longest,
    ];
    let mut trial = cell.trial();
    for name in names {
        let job = trial.job_with(name, 100);
        trial.succeed(&job);
    }
}
