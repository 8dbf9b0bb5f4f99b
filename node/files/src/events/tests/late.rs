//! Tests of consumers that read events long after them.

use filegrid_store::{EventPage, StoredEvent};

use super::{ASSOCIATION, World, default_filter};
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
        ..EventPage::default()
    };
    let batch = read(&world, ASSOCIATION, &default_filter(), &cursor, &page, 10).unwrap();
    assert_eq!(
        (batch.expired, batch.cursor),
        (Some((3, 3)), EventCursor::after(2))
    );
}
