//! Tests of consumers that read events long after them.

use filegrid_store::{EventPage, StoredEvent};

use super::{ASSOCIATION, World, default_filter, filter};
use crate::events::EventCursor;
use crate::events::feed::read;

#[test]
fn a_consumer_that_is_behind_finds_the_files_of_a_directory_that_moved_again() {
    let mut world = World::new();
    world.put("/.in.batch/a");
    world.rename("/.in.batch", "/batch");
    world.rename("/batch", "/done");
    let seen = [
        "directory.created /batch",
        "file.created /batch/a",
        "directory.moved /batch /done",
    ];
    assert_eq!(world.seen(&default_filter()), seen);
}

#[test]
fn a_file_that_is_uploaded_into_a_moved_directory_is_created_once() {
    let mut world = World::new();
    world.put("/.in.batch/a");
    world.put("/.in.batch/b");
    world.rename("/.in.batch", "/batch");
    world.now_ms += 1;
    world.put("/batch/b");
    world.put("/batch/c");
    let seen = [
        "directory.created /batch",
        "file.created /batch/a",
        "file.created /batch/b",
        "file.replaced /batch/b",
        "file.created /batch/c",
    ];
    assert_eq!(world.seen(&default_filter()), seen);
}

#[test]
fn a_consumer_sees_an_earlier_directory_at_its_root_only_if_it_existed_then() {
    let mut world = World::new();
    let start_ms = world.now_ms;
    let created = |after_ms: i64| filter("/a/7", &[], None).created_at(Some(start_ms + after_ms));
    world.put("/a/7/old");
    world.now_ms += 10;
    world.delete("/a");
    let earlier = ["directory.created /", "file.created /old", "directory.deleted /"];
    assert_eq!(world.seen(&created(0)), earlier);
    assert_eq!(world.seen(&created(5)), ["directory.deleted /"]);
    assert!(world.seen(&created(15)).is_empty());
    world.now_ms += 10;
    world.put("/a/7/new");
    let present = ["directory.created /", "file.created /new"];
    assert_eq!(world.seen(&created(0)), [&earlier[..], &present[..]].concat());
    assert_eq!(world.seen(&created(15)), present);
    assert_eq!(world.seen(&created(25)), present);
    let whole = default_filter().created_at(Some(start_ms + 25));
    assert_eq!(world.seen(&whole), world.seen(&default_filter()));
}

#[test]
fn a_clock_that_was_ahead_hides_no_events() {
    let mut world = World::new();
    let right_ms = std::mem::replace(&mut world.now_ms, i64::MAX);
    world.mkdir("/a");
    world.now_ms = right_ms;
    world.put("/a/x");
    let seen = world.seen(&filter("/a", &[], None).created_at(Some(i64::MAX)));
    assert_eq!(seen, ["directory.created /", "file.created /x"]);
}

#[test]
fn long_paths_end_a_batch_early() {
    let mut world = World::new();
    let directory = vec!["x".repeat(255); 15].join("/");
    for name in 0..400 {
        assert!(world.put(&format!("/in.tmp/{directory}/{name}")));
    }
    let mut cursor = EventCursor::after(world.events.len() as u64);
    world.rename("/in.tmp", "/in");
    assert!(world.read(&default_filter(), &cursor, 400).events.len() < 300);
    // The directory at the top has an event, too.
    assert_eq!(world.read_all(&default_filter(), &mut cursor, 400).len(), 401);
}

#[test]
fn missing_events_are_reported() {
    let mut world = World::new();
    world.put("/a");
    let page = EventPage {
        events: vec![StoredEvent {
            sequence: 8,
            ..world.events[0].clone()
        }],
        expired: 4,
        last: 8,
    };
    let cursor = EventCursor {
        sequence: 3,
        inside: Some("/x".to_owned()),
    };
    let batch = read(&world, ASSOCIATION, &default_filter(), &cursor, &page, 10).unwrap();
    assert_eq!(batch.expired, Some((4, 7)));
    assert_eq!(
        (batch.events.len(), batch.cursor, batch.is_at_end),
        (1, EventCursor::after(8), true)
    );
    // After a restore of an older `DATA` the numbers begin again.
    let page = EventPage {
        last: 2,
        events: Vec::new(),
        expired: 0,
    };
    let batch = read(&world, ASSOCIATION, &default_filter(), &cursor, &page, 10).unwrap();
    assert_eq!(
        (batch.expired, batch.cursor),
        (Some((3, 3)), EventCursor::after(2))
    );
}
