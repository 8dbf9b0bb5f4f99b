//! Deadlines in virtual time, across crashes, lost rights and changes of the clocks.

use std::time::Duration;

use bytes::Bytes;
use filegrid_base::clock;
use filegrid_base::history::{Activity, ActivityKind, EventClient, SentFile};
use filegrid_base::uring::run_simulated;
use filegrid_common::registry::{
    AssociationChange, Edit, RegistryCommand, Resource, ResourceChange, ResourceKind,
};
use filegrid_journal::sim::Random;
use filegrid_lifecycle::expectations::{ExpectationSettings, SETTLE_MS};
use filegrid_store::EventStream;
use filegrid_tree::{BinPolicy, Command, TreePath};
use serde_json::{Value, json};
use tokio::time::{advance, sleep};

use super::fixture::{ASSOCIATION, Data, Node, resource, settle, skip_minutes, with_node};

async fn create(node: &Node, settings: &Value) -> Resource {
    let resource = resource(ResourceKind::Expectation, settings);
    let command = RegistryCommand::CreateResource {
        resource: resource.clone(),
    };
    node.submit(command).await;
    resource
}

/// Creates an expectation whose settings need the cluster version 0.4.
async fn create_new(node: &Node, settings: &Value) {
    let level = filegrid_common::cluster_version::Level::V0_4;
    node.submit(RegistryCommand::RaiseVersion { level }).await;
    create(node, settings).await;
}

async fn update(node: &Node, id: uuid::Uuid, change: ResourceChange) {
    let command = RegistryCommand::UpdateResource {
        association: ASSOCIATION,
        id,
        change,
    };
    node.submit(command).await;
}

async fn upload(node: &Node, path: &str, bytes: &'static str) {
    node.upload(path, &Bytes::from(bytes), None, BinPolicy::default())
        .await;
}

/// Returns type and deadline of each event of the expectations.
fn reports(node: &Node) -> Vec<String> {
    let log = &node.lifecycle.context.events;
    let page = log.read(
        ASSOCIATION,
        EventStream::Activities,
        0,
        usize::MAX,
        |_, record| {
            let activity = Activity::of(record)?;
            let facts: Value = serde_json::from_str(activity.facts).unwrap_or_default();
            let kind = activity.kind.name().strip_prefix("expectation.");
            Some(kind.map(|kind| format!("{kind} {}", &facts["deadline"].as_str().unwrap()[5..16])))
        },
    );
    page.unwrap().events.into_iter().flatten().collect()
}

fn time_of(text: &str) -> i64 {
    text.parse::<jiff::Timestamp>().unwrap().as_millisecond()
}

#[test]
fn late_files_are_missed_and_recover() {
    with_node(async |node| {
        let settings =
            json!({"paths": ["/in/*.csv"], "schedule": "0 * * * *", "withinMinutes": 30, "minFiles": 2});
        let expectation = create(node, &settings).await;
        upload(node, "/in/early.csv", "1").await;
        skip_minutes(40).await;
        for (path, bytes) in [
            ("/in/a.csv", "1"),
            ("/in/empty.csv", ""),
            ("/in/b.txt", "1"),
            ("/in/c.tmp", "1"),
        ] {
            upload(node, path, bytes).await;
        }
        skip_minutes(20).await;
        assert_eq!(reports(node), ["missed 01-15T09:00"]);
        let status = serde_json::to_value(node.lifecycle.expectations.status(&expectation).unwrap()).unwrap();
        assert_eq!(
            (&status["last"]["files"], &status["nextDeadline"]),
            (&json!(1), &json!(time_of("2027-01-15T10:00Z")))
        );

        let rename = |from, to| Command::Move {
            moves: vec![(TreePath::from_walk(from), TreePath::from_walk(to))],
            replace: false,
        };
        node.change(rename("/in/c.tmp", "/in/c.csv"), BinPolicy::default())
            .await
            .unwrap();
        settle().await;
        assert_eq!(reports(node)[1..], ["recovered 01-15T09:00"]);

        // Files count that arrive with their directory.
        skip_minutes(45).await;
        upload(node, "/new/d.csv", "1").await;
        upload(node, "/new/e.csv", "1").await;
        node.change(rename("/in", "/old"), BinPolicy::default())
            .await
            .unwrap();
        node.change(rename("/new", "/in"), BinPolicy::default())
            .await
            .unwrap();
        skip_minutes(20).await;
        assert_eq!(reports(node).len(), 2);
    });
}

#[test]
fn a_late_file_does_not_hide_that_the_next_one_never_comes() {
    with_node(async |node| {
        create_new(node, &json!({"schedule": "0 * * * *", "sincePrevious": true})).await;
        skip_minutes(65).await;
        upload(node, "/late", "1").await;
        skip_minutes(60).await;
        assert_eq!(
            reports(node),
            [
                "missed 01-15T09:00",
                "recovered 01-15T09:00",
                "missed 01-15T10:00"
            ]
        );
    });
}

#[test]
fn a_partner_who_sends_early_is_on_time_again_after_a_skipped_deadline() {
    with_node(async |node| {
        create_new(node, &json!({"schedule": "0 * * * *", "sincePrevious": true})).await;
        skip_minutes(80).await;
        for _ in 0..4 {
            upload(node, "/early", "1").await;
            skip_minutes(60).await;
        }
        assert_eq!(
            reports(node),
            [
                "missed 01-15T09:00",
                "recovered 01-15T09:00",
                "missed 01-15T10:00"
            ]
        );
    });
}

#[test]
fn holidays_have_no_deadline() {
    with_node(async |node| {
        create_new(
            node,
            &json!({"schedule": "0 9 * * *", "holidays": ["2027-01-15", "01-17", "2026-01-16"]}),
        )
        .await;
        skip_minutes(3 * 24 * 60 + 70).await;
        assert_eq!(reports(node), ["missed 01-16T09:00", "missed 01-18T09:00"]);
    });
}

#[test]
fn a_file_is_fetched_once_all_its_bytes_are() {
    with_node(async |node| {
        create(
            node,
            &json!({"schedule": "5 8 * * *", "on": "download", "minFiles": 2}),
        )
        .await;
        let fetch = async |version, start, bytes| {
            let (activity, mut records) = (
                Activity::new(
                    ActivityKind::FileDownloaded,
                    clock::now_ms(),
                    EventClient::SYSTEM,
                    "",
                ),
                Vec::new(),
            );
            let file = Some(SentFile {
                version,
                size: 10,
                bytes,
                has_end: start + bytes == 10,
                start,
            });
            Activity {
                path: "/out/a",
                file,
                ..activity
            }
            .encode(&mut records);
            node.lifecycle
                .context
                .events
                .write_activities(ASSOCIATION, records, Vec::new())
                .await
                .unwrap();
        };
        // The second file breaks off twice, and then its last byte is read.
        for (version, start, bytes) in [(1, 0, 10), (1, 0, 10), (2, 0, 6), (2, 0, 6), (2, 9, 1)] {
            fetch(version, start, bytes).await;
        }
        skip_minutes(6).await;
        assert_eq!(reports(node), ["missed 01-15T08:05"]);
        fetch(2, 6, 3).await;
        settle().await;
        assert_eq!(reports(node)[1..], ["recovered 01-15T08:05"]);
    });
}

#[test]
fn deadlines_of_a_disabled_expectation_do_not_count() {
    with_node(async |node| {
        let id = create(node, &json!({"schedule": "30 * * * *"})).await.id;
        for enabled in [false, true] {
            let change = ResourceChange {
                enabled: Some(enabled),
                ..ResourceChange::default()
            };
            update(node, id, change).await;
            skip_minutes(60).await;
        }
        assert_eq!(reports(node), ["missed 01-15T09:30"]);
    });
}

#[test]
fn a_repeated_upload_counts_once_and_new_settings_recover_nothing() {
    with_node(async |node| {
        let id = create(node, &json!({"schedule": "5 8 * * *", "minFiles": 3}))
            .await
            .id;
        for bytes in ["1", "1", "2"] {
            upload(node, "/a.csv", bytes).await;
        }
        skip_minutes(6).await;
        assert_eq!(reports(node), ["missed 01-15T08:05"]);
        let change = ResourceChange {
            settings: Some(
                json!({"schedule": "5 8 * * *", "withinMinutes": 1500, "minFiles": 2}).to_string(),
            ),
            ..ResourceChange::default()
        };
        update(node, id, change).await;
        settle().await;
        // The next deadline is met by the two contents.
        skip_minutes(24 * 60).await;
        assert_eq!(reports(node), ["missed 01-15T08:05"]);
    });
}

#[test]
fn a_miss_names_a_history_that_is_shorter_than_the_period() {
    with_node(async |node| {
        create(node, &json!({"schedule": "5 * * * *", "withinMinutes": 2000})).await;
        skip_minutes(6).await;
        let change = AssociationChange {
            history_days: Edit::Set(1),
            ..AssociationChange::default()
        };
        node.submit(RegistryCommand::ChangeAssociation {
            key: ASSOCIATION,
            change,
        })
        .await;
        skip_minutes(60).await;
        let log = &node.lifecycle.context.events;
        let page = log.read(
            ASSOCIATION,
            EventStream::Activities,
            0,
            usize::MAX,
            |_, record| {
                let activity = Activity::of(record)?;
                let is_miss = activity.kind == ActivityKind::ExpectationMissed;
                Some(is_miss.then(|| activity.facts.contains("the history keeps 1 days")))
            },
        );
        let marks: Vec<_> = page.unwrap().events.into_iter().flatten().collect();
        assert_eq!(marks, [false, true]);
    });
}

/// Starts a node with a deadline at 06:00 at each of some times, and runs it for some minutes.
fn reports_of_starts(starts: &[(&str, u64)]) -> Vec<String> {
    let (mut data, mut last) = (Data::new(0, true), Vec::new());
    for (start, (time, minutes)) in (1..).zip(starts) {
        last = run_simulated(time_of(time), async {
            let node = Node::start(&mut data, start).await;
            if start == 1 {
                create(&node, &json!({"schedule": "0 6 * * *"})).await;
            }
            settle().await;
            for _ in 0..minutes / 5 {
                skip_minutes(5).await;
            }
            reports(&node)
        });
        data.crash(&mut Random::new(0));
    }
    last
}

#[test]
fn deadlines_are_judged_again_after_a_clock_that_was_ahead() {
    let (begin, ahead) = (("2027-01-15T05:00Z", 0), ("2027-01-16T07:00Z", 0));
    let reports = reports_of_starts(&[begin, ahead, ("2027-01-15T05:30Z", 35), ("2027-01-16T05:30Z", 35)]);
    assert_eq!(reports, ["missed 01-15T06:00", "missed 01-16T06:00"].repeat(2));
}

#[test]
fn a_clock_that_was_behind_repeats_no_deadlines() {
    let (begin, right) = (("2027-01-15T05:30Z", 35), ("2027-01-15T06:06Z", 0));
    let reports = reports_of_starts(&[begin, ("2027-01-05T05:55Z", 10), right]);
    assert_eq!(reports, ["missed 01-15T06:00", "missed 01-05T06:00"]);
}

/// Runs a node for four days. It crashes and loses its right at random, mostly around a deadline.
fn suffer(seed: u64, begin: &str, arrivals: &[&str]) -> Vec<String> {
    let (mut data, mut random) = (Data::new(seed, true), Random::new(seed));
    let (mut now_ms, mut arrivals) = (
        time_of(begin),
        arrivals.iter().map(|time| time_of(time)).peekable(),
    );
    let end_ms = now_ms + 4 * 86_400_000;
    for start in 1.. {
        let live = async {
            let node = Node::start(&mut data, start).await;
            if start == 1 {
                create(
                    &node,
                    &json!({"schedule": "30 2 * * *", "timeZone": "Europe/Berlin", "withinMinutes": 600}),
                )
                .await;
            }
            if arrivals.next_if(|time_ms| *time_ms <= clock::now_ms()).is_some() {
                upload(&node, &format!("/{start}"), "1").await;
            }
            if clock::now_ms() >= end_ms {
                settle().await;
                return Err(reports(&node));
            }
            let expectation = node
                .lifecycle
                .context
                .registrar
                .current()
                .resources()
                .next()
                .cloned()
                .unwrap();
            let next_ms = serde_json::from_str::<ExpectationSettings>(&expectation.settings)
                .unwrap()
                .deadlines()
                .unwrap()
                .next_after(clock::now_ms())
                .unwrap();
            let stop_ms = arrivals.peek().map_or(end_ms, |time_ms| *time_ms).min(end_ms);
            let is_cut_off = random.one_in(4);
            if next_ms < stop_ms && !random.one_in(3) {
                node.set_cut_off(is_cut_off).await;
                advance(Duration::from_millis(
                    (next_ms + SETTLE_MS - clock::now_ms()).unsigned_abs(),
                ))
                .await;
                // The crash comes before, during or after the write of the result.
                for _ in 0..random.below(40) {
                    tokio::task::yield_now().await;
                }
                sleep(Duration::from_millis(random.below(3))).await;
                return Ok(clock::now_ms());
            }
            Ok(stop_ms.min(clock::now_ms() + i64::try_from(random.below(30 * 3_600_000)).unwrap()))
        };
        match run_simulated(now_ms, live) {
            Ok(time_ms) => now_ms = time_ms,
            Err(reports) => return reports,
        }
        data.crash(&mut random);
    }
    unreachable!()
}

#[test]
fn each_deadline_is_judged_once_when_the_clocks_go_forward() {
    // 02:30 does not exist on March 28, and becomes 03:00.
    let expected = [
        "missed 03-27T01:30",
        "missed 03-28T01:00",
        "recovered 03-28T01:00",
        "missed 03-30T00:30",
    ];
    for seed in 0..8 {
        let arrivals = ["2027-03-28T05:00Z", "2027-03-28T20:00Z"];
        assert_eq!(
            suffer(seed, "2027-03-26T12:00Z", &arrivals),
            expected,
            "seed {seed}"
        );
    }
}

#[test]
fn each_deadline_is_judged_once_when_the_clocks_go_back() {
    // 02:30 comes twice on October 31.
    let expected = [
        "missed 10-30T00:30",
        "missed 10-31T00:30",
        "missed 11-01T01:30",
        "missed 11-02T01:30",
    ];
    for seed in 0..8 {
        assert_eq!(suffer(seed, "2027-10-29T12:00Z", &[]), expected, "seed {seed}");
    }
}
