//! A single server with one fenced target, through several lives.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_auth::resource_context;
use filegrid_base::clock;
use filegrid_base::trusted_clock::SimulatedClock;
use filegrid_base::uring::run_simulated;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{RegistryCommand, ResourceKind};
use filegrid_store::disk::sim::Random;
use filegrid_targets::simulate_stores;
use filegrid_tree::{AssociationId, BinPolicy};
use serde_json::json;
use tokio::time::{advance, sleep};
use uuid::Uuid;

use super::buckets::{Buckets, ClaimReads, LATENCY_MAX_MS};
use super::clock_leaps::leap;
use super::data::Data;
use super::fixture::resource;
use super::memory_target::MemoryTarget;
use super::node::Node;
use super::settings::{credentials, submit, target_settings};
use super::trace::{BEGIN_MS, Trace};

pub(super) const HOST: &str = "one.test";
pub(super) const TARGET: Uuid = Uuid::from_u128(1);
pub(super) const BIN: BinPolicy = BinPolicy {
    keeps_deleted: true,
    keeps_replaced: false,
};

/// Everything that outlives the process.
pub(super) struct Installation {
    pub(super) random: Random,
    pub(super) trace: Trace,
    pub(super) buckets: Buckets,
    pub(super) data: Data,
    /// Time of the next start.
    pub(super) start_ms: i64,
    /// Clock of the present life.
    pub(super) clock: Option<Rc<SimulatedClock>>,
    uploads: u32,
}

impl Installation {
    pub(super) fn new(seed: u64, trace: Trace) -> Self {
        let mut random = Random::new(seed);
        let buckets = Buckets::new(random.next_u64(), trace.clone());
        buckets.state().claim_reads = ClaimReads::Ordinary;
        let stores = buckets.clone();
        simulate_stores(Box::new(move |settings, prefix| {
            Arc::new(MemoryTarget::new(&stores, settings, prefix))
        }));
        Self {
            random,
            trace,
            buckets,
            data: Data::new(seed, true),
            start_ms: BEGIN_MS,
            clock: None,
            uploads: 0,
        }
    }

    /// Starts the node, and crashes it after `life`.
    pub(super) fn live(&mut self, life: impl AsyncFnOnce(&mut Self, &Node)) {
        SimulatedClock::select(None);
        self.start_ms = run_simulated(self.start_ms, async {
            leap(self.clock.insert(SimulatedClock::new(true)), 0);
            self.trace.add("start");
            let node = Node::start(&mut self.data, self.random.next_u64() | 1).await;
            life(self, &node).await;
            SimulatedClock::select(None);
            clock::now_ms() + 1000
        });
        self.data.crash(&mut self.random);
    }

    /// Uploads a content that no other file has.
    pub(super) async fn upload(&mut self, node: &Node, path: &str) {
        self.uploads += 1;
        let text = format!("#{:03}", self.uploads);
        self.trace.add(format_args!("upload {path} {text}"));
        node.upload(path, &Bytes::from(text), None, BIN).await;
    }

    /// Moves the clock in one step, and lets the node finish its requests.
    pub(super) async fn skip(&self, seconds: u64) {
        advance(Duration::from_secs(seconds)).await;
        for _ in 0..1000 {
            let before = self.mark();
            sleep(Duration::from_millis(4 * LATENCY_MAX_MS)).await;
            if self.mark() == before && !self.buckets.is_busy() {
                return;
            }
        }
        panic!("rest: the node sends requests without end");
    }

    /// Returns the present position in the trace.
    pub(super) fn mark(&self) -> usize {
        self.trace.lines().len()
    }

    /// Returns the requests since a mark that change objects.
    pub(super) fn changes_since(&self, mark: usize) -> Vec<String> {
        let is_change = |line: &&String| {
            matches!(
                line.split_whitespace().nth(1),
                Some("PUT" | "COPY" | "DELETE" | "probe:")
            )
        };
        self.trace.lines()[mark..]
            .iter()
            .filter(is_change)
            .cloned()
            .collect()
    }
}

/// Creates a protecting target of the operator, or a target of the association.
pub(super) async fn create_target(node: &Node, protects: bool) {
    let registrar = &node.lifecycle.context.registrar;
    registrar
        .submit(RegistryCommand::RaiseVersion { level: Level::OWN })
        .await
        .unwrap();
    let mut settings = target_settings(HOST, "");
    let mut target = resource(ResourceKind::Target, &settings);
    if protects {
        settings["protects"] = json!(true);
        (target.association, target.settings) = (AssociationId::NIL, settings.to_string());
    }
    let sealed = registrar
        .secrets()
        .seal(&resource_context(TARGET), credentials().to_string().as_bytes());
    (target.id, target.sealed) = (TARGET, sealed.unwrap());
    submit(node, None, Some(target)).await.unwrap();
}
