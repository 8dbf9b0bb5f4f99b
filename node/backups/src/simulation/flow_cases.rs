//! Tests of flows that need the clock or the kills of a simulated node.

use bytes::Bytes;
use filegrid_base::uring::run_simulated;
use filegrid_common::registry::{RegistryCommand, ResourceKind};
use filegrid_journal::sim::Random;
use filegrid_tree::BinPolicy;
use serde_json::json;

use super::fixture::{Data, Node, resource, settle, skip_minutes, with_node};

#[test]
fn a_schedule_continues_after_a_clock_that_was_ahead() {
    let time_of = |text: &str| text.parse::<jiff::Timestamp>().unwrap().as_millisecond();
    let (mut data, settings) = (
        Data::new(0, true),
        json!({"from": {"path": "/a"}, "to": {"path": "/b"}, "schedule": "0 6 * * *"}),
    );
    let flow = run_simulated(time_of("2028-01-15T05:00Z"), async {
        let (node, flow) = (
            Node::start(&mut data, 1).await,
            resource(ResourceKind::Flow, &settings),
        );
        node.submit(RegistryCommand::CreateResource {
            resource: flow.clone(),
        })
        .await;
        flow
    });
    data.crash(&mut Random::new(0));
    run_simulated(time_of("2027-01-15T05:00Z"), async {
        let node = Node::start(&mut data, 2).await;
        settle().await;
        let status = serde_json::to_value(node.lifecycle.flows.status(&flow)).unwrap();
        assert_eq!(status["nextRunAt"], time_of("2027-01-15T06:00Z"), "{status}");
    });
}

#[test]
fn a_marker_that_was_left_over_yesterday_announces_nothing() {
    with_node(async |node| {
        let settings = json!({"from": {"path": "/a", "marker": ".done"}, "to": {"path": "/b"}});
        node.submit(RegistryCommand::CreateResource {
            resource: resource(ResourceKind::Flow, &settings),
        })
        .await;
        for (path, is_taken) in [("/a/pay.done", false), ("/a/pay", false), ("/a/pay.done", true)] {
            node.upload(path, &Bytes::from("1"), None, BinPolicy::default())
                .await;
            skip_minutes(20 * 60).await;
            assert_eq!(node.download("/b/pay").await.is_ok(), is_taken, "{path}");
        }
    });
}
