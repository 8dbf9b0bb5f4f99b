//! Times of retention rules across moves and lost contact.

use filegrid_common::registry::{RegistryCommand, Resource, ResourceChange, ResourceKind};
use filegrid_jobs::Turn;
use serde_json::{Value, json};

use super::fixture::{ASSOCIATION, NODE, Node, resource, skip_minutes, with_node};

fn deleting_at(time: &str) -> Value {
    json!({"path": "/", "action": "delete", "olderThanDays": 30, "at": time})
}

/// Creates a rule whose time comes five minutes after the start of the node.
async fn create_rule(node: &Node) -> Resource {
    let rule = resource(ResourceKind::Retention, &deleting_at("08:05"));
    let resource = rule.clone();
    node.submit(RegistryCommand::CreateResource { resource }).await;
    rule
}

fn count_runs(node: &Node, rule: &Resource) -> usize {
    node.lifecycle.retention.runs(rule, None).unwrap().items.len()
}

/// Takes the turn that the rule needs.
fn take_turn(node: &Node) -> Turn {
    node.lifecycle.retention.take_turn(ASSOCIATION).unwrap()
}

async fn move_to(node: &Node, home: u64) {
    let registry = node.lifecycle.context.registrar.current();
    let association = registry.association_state(ASSOCIATION).unwrap().association();
    let command = RegistryCommand::Place {
        key: ASSOCIATION,
        node: home,
        from: association.home.map_or(0, |home| home.generation),
    };
    node.submit(command).await;
}

#[test]
fn an_association_that_returns_waits_for_the_time_of_its_rule() {
    with_node(async |node| {
        let rule = create_rule(node).await;
        move_to(node, NODE + 1).await;
        skip_minutes(60).await;
        move_to(node, NODE).await;
        assert_eq!(count_runs(node, &rule), 0);
        skip_minutes(24 * 60).await;
        assert_eq!(count_runs(node, &rule), 1);
    });
}

#[test]
fn a_time_that_passes_without_contact_is_made_up_for() {
    with_node(async |node| {
        let rule = create_rule(node).await;
        node.set_cut_off(true).await;
        skip_minutes(60).await;
        assert_eq!(count_runs(node, &rule), 0);
        node.set_cut_off(false).await;
        assert_eq!(count_runs(node, &rule), 1);
    });
}

#[test]
fn a_run_that_waits_for_its_turn_outlasts_losses_of_contact() {
    with_node(async |node| {
        let (rule, turn) = (create_rule(node).await, take_turn(node));
        skip_minutes(10).await;
        for is_cut_off in [true, false, true] {
            node.set_cut_off(is_cut_off).await;
        }
        drop(turn);
        assert_eq!(count_runs(node, &rule), 0);
        for is_cut_off in [false, true, false] {
            node.set_cut_off(is_cut_off).await;
            assert_eq!(count_runs(node, &rule), 1);
        }
    });
}

#[test]
fn a_waiting_run_that_a_new_time_has_cancelled_does_not_return() {
    with_node(async |node| {
        let (rule, turn) = (create_rule(node).await, take_turn(node));
        skip_minutes(10).await;
        node.set_cut_off(true).await;
        drop(turn);
        let command = RegistryCommand::UpdateResource {
            association: ASSOCIATION,
            id: rule.id,
            change: ResourceChange {
                settings: Some(deleting_at("20:00").to_string()),
                ..ResourceChange::default()
            },
        };
        node.submit(command).await;
        for is_cut_off in [false, true, false] {
            node.set_cut_off(is_cut_off).await;
        }
        assert_eq!(count_runs(node, &rule), 0);
        skip_minutes(12 * 60).await;
        assert_eq!(count_runs(node, &rule), 1);
    });
}
