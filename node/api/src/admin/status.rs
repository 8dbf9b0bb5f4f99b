//! `/admin/status`: alarms, disks, versions, certificates, copies and traffic of all nodes.

use std::collections::BTreeMap;

use filegrid_base::error::Error;
use filegrid_base::metrics::{Alarm, NodeReport};
use filegrid_base::page::Page;
use filegrid_http::exchange::Exchange;
use serde::{Deserialize, Serialize};

use super::Admin;
use super::other_nodes::ClusterPage;

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StatusJson {
    node: String,
    name: String,
    is_reachable: bool,
    alarms: Vec<Alarm>,
    #[serde(flatten)]
    report: Option<NodeReport>,
}

impl Admin {
    pub(super) async fn read_status(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let own = StatusJson {
            node: self.node_id(),
            is_reachable: true,
            alarms: self.health.alarms(),
            report: Some(self.health.report()),
            ..StatusJson::default()
        };
        if exchange.is_relayed() {
            let page = ClusterPage {
                items: vec![own],
                ..ClusterPage::default()
            };
            return self.json_of(exchange, &page).await;
        }
        let mut all = BTreeMap::from([(self.node_id(), own)]);
        // A group that another node serves has alarms of its own.
        let registry = self.registrar.current();
        let moved = registry.groups().filter(|group| group.primary != group.id);
        let peers = [
            self.other_processes(),
            self.other_homes(moved.map(|group| group.id)),
        ]
        .concat();
        let (others, nodes) =
            futures::join!(self.items_of_other_nodes(exchange, peers), self.cluster.nodes());
        for status in others.items {
            add(&mut all, status);
        }
        let is_down = |id: u64| {
            nodes
                .iter()
                .flatten()
                .any(|status| status.node.id == id && status.is_down)
        };
        for node in registry.nodes() {
            let status = all
                .entry(format!("{:016x}", node.id))
                .or_insert_with_key(|id| StatusJson {
                    node: id.clone(),
                    alarms: vec![missing(is_down(node.id))],
                    ..StatusJson::default()
                });
            status.name.clone_from(&node.name);
        }
        if let (Err(error), Some(own)) = (&nodes, all.get_mut(&self.node_id())) {
            let text = format!("the metadata cluster does not reply: {error}");
            own.alarms.push(Alarm::critical("FilegridNoLeader", text));
        }
        self.json_of(exchange, &Page::whole(all.into_values().collect()))
            .await
    }
}

/// Adds the reply for a group. A node that serves several groups has replied for each of them.
fn add(all: &mut BTreeMap<String, StatusJson>, status: StatusJson) {
    let Some(known) = all.get_mut(&status.node) else {
        all.insert(status.node.clone(), status);
        return;
    };
    for alarm in status.alarms {
        if !known.alarms.contains(&alarm) {
            known.alarms.push(alarm);
        }
    }
}

fn missing(is_down: bool) -> Alarm {
    if is_down {
        return Alarm::critical("FilegridDown", "the node has no contact with the cluster");
    }
    Alarm::warning(
        "FilegridNoStatus",
        "the node has sent no status: it runs an older version, or cannot be reached",
    )
}
