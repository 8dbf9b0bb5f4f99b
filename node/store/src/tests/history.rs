//! Searches in events that are written, packed and removed at random, compared with a plain list.

use filegrid_base::history::{Activity, ActivityKind, EventClient};
use filegrid_tree::AssociationId;

use super::events::{tidy, upload};
use crate::disk::sim::{Faults, Random, SimDisk};
use crate::history::stream::StreamId;
use crate::kv::{KvBatch, KvStore as _, MemoryStore};
use crate::simulation::audit::audit;
use crate::simulation::life::{Life, association};
use crate::{EventLog, EventStream, FoundEvent, HistoryKey, HistorySearch, PathHint, Probe, StoreError};

/// Download as the model knows it. Its request ID is unique.
#[derive(Debug, Clone)]
struct Written {
    association: AssociationId,
    time_ms: i64,
    request_id: u64,
    name: String,
    path: String,
}

fn write(life: &mut Life, events: &[Written]) {
    let mut records = Vec::new();
    for event in events {
        let client = EventClient {
            name: &event.name,
            request_id: event.request_id,
            ..EventClient::SYSTEM
        };
        let activity = Activity::new(ActivityKind::FileDownloaded, event.time_ms, client, "");
        Activity {
            path: &event.path,
            ..activity
        }
        .encode(&mut records);
    }
    let log = life.stores[0].event_log();
    life.pool
        .run_until(log.write_activities(events[0].association, records, Vec::new()))
        .unwrap();
}

/// Reads all pages. Each ends at random, as by its timeout, and `between` runs after each.
fn search(
    log: &EventLog,
    (probe, is_wanted): (&Probe, impl Fn(&FoundEvent<'_>) -> bool),
    random: &mut Random,
    mut between: impl FnMut(),
) -> Vec<u64> {
    let (mut found, mut cursor) = (Vec::new(), Some(HistoryKey::END));
    let limit = [7, 300, 1000][usize::try_from(random.below(3)).unwrap()];
    while let Some(before) = cursor {
        let mut search = HistorySearch::new(&[association(0), association(1)], probe.clone(), before, limit);
        let show = |event: &FoundEvent<'_>| {
            Ok::<_, StoreError>(is_wanted(event).then(|| event.record.client.request_id.to_string()))
        };
        while !(search.may_end() && random.one_in(5)) && search.step(log.view().as_ref(), show).unwrap() {
            between();
        }
        let page = search.into_page();
        assert!(page.items().count() <= limit && page.cursor() < Some(before));
        found.extend(page.items().map(|(_, item)| item.parse::<u64>().unwrap()));
        cursor = page.cursor().map(|cursor| cursor.to_string().parse().unwrap());
    }
    found
}

#[test]
fn pages_have_each_wanted_event_once() {
    for seed in 0..6 {
        let (mut random, rows) = (Random::new(seed), MemoryStore::default());
        let mut life = Life::open(&SimDisk::new(seed, Faults::default()), &rows).unwrap();
        let (mut all, mut time_ms) = (Vec::<Written>::new(), 1_000_000);
        for _ in 0..40 {
            let log = u8::from(random.one_in(2));
            // The clock is sometimes set back, or far ahead.
            time_ms += [0, 1, 50, 50, -3000, 100_000_000][usize::try_from(random.below(6)).unwrap()];
            let count = if random.one_in(3) { 60 } else { 2 };
            let batch: Vec<_> = (1..=1 + random.below(count))
                .map(|number| Written {
                    association: association(log),
                    time_ms: time_ms + i64::from(random.one_in(2)),
                    request_id: all.len() as u64 + number,
                    name: format!("user{}", random.below(30)),
                    path: format!("/{}/{}", random.below(20), random.below(5)),
                })
                .collect();
            write(&mut life, &batch);
            all.extend(batch);
            if random.one_in(4) {
                tidy(&life.committers[usize::from(log)], association(log), u64::MAX);
            }
        }
        let log = life.stores[0].event_log();
        for round in 0..12 {
            let mut pick = || all[usize::try_from(random.below(all.len() as u64)).unwrap()].clone();
            let (one, other) = (pick(), pick());
            let times = if round % 2 == 0 {
                i64::MIN..=i64::MAX
            } else {
                one.time_ms.min(other.time_ms)..=one.time_ms
            };
            let mut probe = Probe::new(times.clone(), [ActivityKind::FileDownloaded as u8]);
            let (name, path) = (
                (round % 3 == 1).then_some(&*one.name),
                (round % 3 == 2).then_some(&*one.path),
            );
            probe.require(name, None, None);
            if let Some((directory, name)) = path.and_then(|path| path.rsplit_once('/')) {
                let (directory, name) = (directory.to_owned(), Some(name.to_owned()));
                probe.allow_paths(&PathHint { directory, name });
            }
            let matches = |own: (&str, &str)| {
                name.is_none_or(|name| name == own.0) && path.is_none_or(|path| path == own.1)
            };
            let is_wanted = |event: &FoundEvent<'_>| matches((event.record.client.name, event.record.path));
            let pack = || {
                if round == 9 {
                    tidy(&life.committers[0], association(0), u64::MAX);
                }
            };
            let found = search(&log, (&probe, is_wanted), &mut random, pack);
            let wanted = all
                .iter()
                .rev()
                .filter(|event| times.contains(&event.time_ms) && matches((&event.name, &event.path)));
            for key in [association(0), association(1)] {
                let own = found
                    .iter()
                    .filter(|id| all[usize::try_from(**id).unwrap() - 1].association == key);
                let wanted = wanted
                    .clone()
                    .filter(|event| event.association == key)
                    .map(|event| &event.request_id);
                assert_eq!(
                    Vec::from_iter(own),
                    Vec::from_iter(wanted),
                    "seed {seed}, round {round}"
                );
            }
        }
    }
}

#[test]
fn the_oldest_blocks_of_both_streams_make_room() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let (key, log) = (association(0), life.stores[0].event_log());
    let mut event = Written {
        association: key,
        time_ms: 1,
        request_id: 1,
        name: "anna".to_owned(),
        path: "/a".to_owned(),
    };
    write(&mut life, &[event.clone()]);
    upload(&mut life, "/a");
    tidy(&life.committers[0], key, u64::MAX);
    event.time_ms = i64::MAX / 2;
    write(&mut life, &[event]);
    tidy(&life.committers[0], key, u64::MAX);
    let bytes =
        || EventStream::ALL.map(|stream| StreamId(key, stream).extent(log.view().as_ref()).unwrap().bytes);
    let expired =
        || EventStream::ALL.map(|stream| log.read(key, stream, 0, 9, |_, _| Some(())).unwrap().expired);
    for expected in [[0, 1], [1, 1], [1, 2]] {
        tidy(&life.committers[0], key, bytes().iter().sum::<u64>() - 1);
        assert_eq!(expired(), expected);
        audit(&rows);
    }
    assert_eq!(bytes(), [0, 0]);
}

#[test]
fn events_of_earlier_versions_are_read_and_packed() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let (key, mut batch) = (association(0), KvBatch::default());
    let stream = StreamId(key, EventStream::Changes);
    let json = r#"{"kind":3,"path":"/b","from":"/a","version":7,"size":3,"crc32":9,"change":"0-0-1","index":0,
        "count":1,"protocol":"FTP","actor":"account","name":"anna","address":"10.0.0.1","request_id":5}"#;
    batch.put(stream.extent_key(), 900_u64.to_le_bytes().to_vec());
    batch.put(
        stream.tail_key(900),
        [&[1; 8], &5000_i64.to_le_bytes(), json.as_bytes()].concat(),
    );
    batch.put(stream.last_key(), 900_u64.to_le_bytes().to_vec());
    rows.write(batch).unwrap();
    let mut life = Life::open(&disk, &rows).unwrap();
    upload(&mut life, "/c");
    let log = life.stores[0].event_log();
    let before = log.after(key, 899, 9).unwrap().events;
    let [old, new] = &before[..] else {
        panic!("{before:?}")
    };
    assert_eq!(
        (old.sequence, old.time_ms, old.version, old.crc32),
        (900, 5000, 7, Some(9))
    );
    assert_eq!(
        (old.from.as_deref(), &*old.name, &*new.path),
        (Some("/a"), "anna", "/c")
    );
    tidy(&life.committers[0], key, u64::MAX);
    assert_eq!(log.after(key, 899, 9).unwrap().events, before);
    audit(&rows);
}
