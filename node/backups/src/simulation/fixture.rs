//! Simulated node without faults, for tests of single jobs.

use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::uring::run_simulated;
use filegrid_common::registry::{RegistryCommand, Resource, ResourceKind};
use serde_json::Value;
use tokio::time::{advance, sleep};
use uuid::Uuid;

use super::node::USER;
use super::trace::BEGIN_MS;

pub(crate) use super::data::Data;
pub(crate) use super::node::{ASSOCIATION, NODE, Node};

/// Runs a test with a new node, which starts at 08:00 UTC.
pub(crate) fn with_node(test: impl AsyncFnOnce(&Node)) {
    let mut data = Data::new(0, true);
    run_simulated(BEGIN_MS, async {
        let node = Node::start(&mut data, 1).await;
        settle().await;
        test(&node).await;
    });
}

/// Lets the jobs notice a change, and finish their work.
pub(crate) async fn settle() {
    sleep(Duration::from_secs(3)).await;
}

/// Moves the clock in one step, and lets the jobs work.
pub(crate) async fn skip_minutes(minutes: u64) {
    advance(Duration::from_secs(60 * minutes)).await;
    settle().await;
}

/// Returns a resource of the association, which is not in the registry yet.
pub(crate) fn resource(kind: ResourceKind, settings: &Value) -> Resource {
    Resource {
        association: ASSOCIATION,
        id: Uuid::from_u128(0x100),
        kind,
        settings: settings.to_string(),
        sealed: String::new(),
        uses: Vec::new(),
        enabled: true,
        disabled_reason: String::new(),
        root: "/".to_owned(),
        created_by: USER.to_owned(),
        account: None,
        created_at: clock::now_ms(),
        revision: 1,
    }
}

impl Node {
    /// Changes the registry, and lets the jobs follow.
    pub(crate) async fn submit(&self, command: RegistryCommand) {
        self.lifecycle.context.registrar.submit(command).await.unwrap();
        settle().await;
    }

    /// Suspends or restores the right to run jobs, and lets them follow. The member stays reachable.
    pub(crate) async fn set_cut_off(&self, is_cut_off: bool) {
        let registry = self.lifecycle.context.registrar.registry();
        registry.set_node(NODE, is_cut_off.then_some(Duration::ZERO));
        settle().await;
    }
}
