//! Model of partners: a real node exchanges files with an odd server, across kills and edits.
//!
//! A seed chooses the oddities, the settings, the faults and the edits. A person decides about blocked jobs, after
//! asking the partner. These rules hold:
//!
//! - A whole copy of each file exists. If the partner has removed one during an interrupted download, a job says so.
//! - No file arrives twice, and no result is a part of a file.
//! - With settings that suit the partner, each file arrives. With others, the flow reports that it is stuck.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_auth::resource_context;
use filegrid_base::uring::run_simulated;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{RegistryCommand, Resource, ResourceChange, ResourceKind};
use filegrid_flows::FlowDecision;
use filegrid_journal::sim::{Random, play_all, seeds};
use filegrid_targets::simulate_partners;
use filegrid_tree::{BinPolicy, Command, Origin, TreePath, walk};
use serde_json::{Value, json};
use tokio::time::sleep;
use uuid::Uuid;

use super::data::Data;
use super::fixture::resource;
use super::node::{ASSOCIATION, Node};
use super::odd_partner::{ARCHIVE, OddPartner, Oddity};
use super::settings::{credentials, target_settings};
use super::trace::BEGIN_MS;

/// Oddities of a server with sources. Those in one list exclude each other.
const OF_SOURCES: [&[Oddity]; 4] = [
    &[Oddity::RemovesAtOpen, Oddity::RemovesAtEnd, Oddity::RemovesLater],
    &[Oddity::HidesSizes, Oddity::HalvesSizes, Oddity::DoublesSizes],
    &[Oddity::HidesTimes, Oddity::HasTwoClocks],
    &[Oddity::ForbidsLookUps],
];
const OF_DESTINATIONS: [&[Oddity]; 6] = [
    &[Oddity::TakesArrivals, Oddity::TakesArrivals, Oddity::TakesUploads],
    &[Oddity::ForbidsLookUps, Oddity::HidesTimes],
    &[Oddity::ForbidsRenames, Oddity::HasTwoClocks],
    &[Oddity::ForbidsDeletes],
    &[Oddity::CleansUp],
    &[Oddity::HidesTimes],
];
/// Starts of the node with faults and edits. One without follows.
const LIVES_COUNT: u64 = 3;
/// Time between the beginnings of two lives.
const LIFE_MS: i64 = 120_000;
/// Time after which all jobs that can run have run.
const ROUND: Duration = Duration::from_millis(1500);
const ROUNDS_MAX_COUNT: usize = 25;

struct Model {
    random: Random,
    partner: OddPartner,
    is_fetching: bool,
    /// Settings of the flow, without its target.
    settings: Value,
    /// False if the flow sends requests that the partner forbids or spoils.
    suits_partner: bool,
    has_faults: bool,
    /// Names and contents of all sources.
    sources: Vec<(String, Bytes)>,
    /// Names of the sources whose jobs the person has given up.
    given_up: BTreeSet<String>,
    /// Results whose names other files have until the last life.
    blocked: Vec<String>,
    last_id: u128,
}

fn flows(node: &Node) -> Vec<Arc<Resource>> {
    let registry = node.registry();
    registry
        .resources_of(ASSOCIATION, ResourceKind::Flow)
        .cloned()
        .collect()
}

async fn submit(node: &Node, command: RegistryCommand) {
    node.lifecycle.context.registrar.submit(command).await.unwrap();
}

/// Returns the contents of all local files below a directory.
async fn contents(node: &Node, directory: &str) -> Vec<Bytes> {
    let (view, mut paths) = (node.lifecycle.context.client.view(), Vec::new());
    let _ = walk(
        view.as_ref(),
        ASSOCIATION,
        &TreePath::from_walk(directory),
        None,
        &mut |path, row| {
            paths.extend((!row.is_dir()).then(|| path.to_owned()));
            ControlFlow::Continue(())
        },
    );
    let mut contents = Vec::new();
    for path in paths {
        contents.extend(node.download(&path).await);
    }
    contents
}

/// Returns the unfinished jobs of all flows, each with its flow.
async fn jobs(node: &Node) -> Vec<(Arc<Resource>, Value)> {
    let mut all = Vec::new();
    for flow in flows(node) {
        let page = node.lifecycle.flows.jobs(&flow, None, 0).await.unwrap();
        all.extend(page.items.iter().map(|job| (Arc::clone(&flow), json!(job))));
    }
    all
}

fn name_of(job: &Value) -> &str {
    job["path"].as_str().unwrap().rsplit('/').next().unwrap()
}

impl Model {
    fn new(seed: u64) -> Self {
        let (mut random, is_fetching) = (Random::new(seed), seed.is_multiple_of(2));
        let lists: &[&[Oddity]] = if is_fetching {
            &OF_SOURCES
        } else {
            &OF_DESTINATIONS
        };
        let mut pick = |list: &&[Oddity]| list.get(random.below(2 * list.len() as u64) as usize).copied();
        let partner = OddPartner::new(seed, lists.iter().filter_map(&mut pick).collect());
        let has = |oddity| partner.server().has(oddity);
        let after = ["keep", "keep", "delete", "move"][random.below(4) as usize];
        let mut if_exists =
            ["rename", "fail", "replace"][random.below(if is_fetching { 2 } else { 3 }) as usize];
        let mut has_temporary_names = !random.one_in(4);
        if !is_fetching && !random.one_in(4) {
            has_temporary_names &= !has(Oddity::ForbidsRenames) && !has(Oddity::TakesUploads);
            if_exists = if has(Oddity::ForbidsLookUps) {
                "replace"
            } else {
                if_exists
            };
        }
        // The part that an interrupted write has left under the final name is in the way.
        let leaves_parts = has(Oddity::ForbidsDeletes) && !has_temporary_names && if_exists == "fail";
        let is_unsuited = (has_temporary_names && has(Oddity::ForbidsRenames))
            || (has(Oddity::ForbidsLookUps) && if_exists != "replace")
            || leaves_parts;
        let mut settings = json!({
            "from": {"path": "/out"}, "to": {"path": "/in"}, "after": after, "ifExists": if_exists,
            "temporaryName": has_temporary_names, "exclude": [format!("/{ARCHIVE}")], "settleSeconds": 0,
            "alertAfterSeconds": 2, "donePath": (after == "move").then_some("/out/done"),
        });
        if is_fetching {
            settings["schedule"] = "0 0 29 2 *".into();
        } else if random.one_in(3) {
            settings["to"]["marker"] = "{stem}.done".into();
        }
        Self {
            has_faults: !random.one_in(3),
            random,
            partner,
            is_fetching,
            settings,
            suits_partner: is_fetching || !is_unsuited,
            sources: Vec::new(),
            given_up: BTreeSet::new(),
            blocked: Vec::new(),
            last_id: 0x100,
        }
    }

    fn note(&self, action: impl Into<String>) {
        self.partner.server().trace.push(format!("== {}", action.into()));
    }

    fn new_resource(&mut self, kind: ResourceKind, settings: &Value) -> Resource {
        self.last_id += 1;
        Resource {
            id: Uuid::from_u128(self.last_id),
            ..resource(kind, settings)
        }
    }

    /// Creates the flow with a target of its own, as a renamed configuration does.
    async fn create_flow(&mut self, node: &Node) {
        let mut target = self.new_resource(ResourceKind::Target, &target_settings("sftp1.test", ""));
        let (secrets, side) = (
            node.lifecycle.context.registrar.secrets(),
            if self.is_fetching { "from" } else { "to" },
        );
        target.sealed = secrets
            .seal(&resource_context(target.id), credentials().to_string().as_bytes())
            .unwrap();
        let mut settings = self.settings.clone();
        settings[side]["target"] = json!(target.id);
        let mut flow = self.new_resource(ResourceKind::Flow, &settings);
        flow.uses = vec![target.id];
        for resource in [target, flow] {
            submit(node, RegistryCommand::CreateResource { resource }).await;
        }
    }

    async fn edit(&mut self, node: &Node) {
        let (flows, association) = (flows(node), ASSOCIATION);
        let (id, choice) = (flows[0].id, self.random.below(4));
        if choice == 0 && self.settings["after"] == "keep" && flows.len() == 1 {
            self.note("an equal flow is added");
            self.create_flow(node).await;
        } else if choice == 1 && self.settings["after"] == "move" {
            self.note("donePath changes");
            self.last_id += 1;
            self.settings["donePath"] = format!("/out/done-{}", self.last_id).into();
            let mut settings: Value = serde_json::from_str(&flows[0].settings).unwrap();
            settings["donePath"] = self.settings["donePath"].clone();
            let change = ResourceChange {
                settings: Some(settings.to_string()),
                ..ResourceChange::default()
            };
            submit(
                node,
                RegistryCommand::UpdateResource {
                    association,
                    id,
                    change,
                },
            )
            .await;
        } else if choice == 2 {
            self.note("an equal flow replaces the flow");
            submit(node, RegistryCommand::DeleteResource { association, id }).await;
            self.create_flow(node).await;
        }
    }

    async fn add_source(&mut self, node: &Node, name: String) {
        // All have one size, so that no size identifies a file.
        let bytes = Bytes::from(format!("payment {:04} ", self.sources.len()).repeat(3));
        self.note(format!("{name} appears"));
        if !self.is_fetching {
            node.upload(&format!("/out/{name}"), &bytes, None, BinPolicy::default())
                .await;
        } else {
            if self.settings["ifExists"] == "fail" && self.random.one_in(2) {
                self.blocked.push(format!("/in/{name}"));
                node.upload(&format!("/in/{name}"), &Bytes::new(), None, BinPolicy::default())
                    .await;
            }
            self.partner.server().put(&format!("out/{name}"), bytes.clone());
        }
        self.sources.push((name, bytes));
    }

    /// Lets the flows work for some time, unless the node is killed before. Returns false then.
    async fn work(&self, node: &Node, time: Duration) -> bool {
        let work = async {
            for flow in flows(node) {
                node.lifecycle.flows.run_now(&flow).await.unwrap();
            }
            sleep(time).await;
        };
        tokio::select! {
            biased;
            () = self.partner.kill.notified() => false,
            () = work => true,
        }
    }

    async fn live_with_faults(&mut self, node: &Node) {
        if flows(node).is_empty() {
            submit(node, RegistryCommand::RaiseVersion { level: Level::OWN }).await;
            self.create_flow(node).await;
        }
        for _ in 0..2 {
            self.add_source(node, format!("{}.xml", self.sources.len())).await;
            if self.has_faults {
                let mut server = self.partner.server();
                (server.loss_rate, server.kill_in) = (15, Some(1 + self.random.below(40)));
            }
            let time = if self.has_faults {
                Duration::from_millis(self.random.below(400))
            } else {
                ROUND
            };
            if !self.work(node, time).await {
                return;
            }
            self.partner.server().kill_in = None;
            self.partner.server().tidy(false);
            self.edit(node).await;
        }
        if !self.has_faults {
            self.work(node, ROUND).await;
        }
    }

    /// Decides about a failed or uncertain job as a person would who has asked the partner.
    async fn decide(&mut self, node: &Node, flow: &Resource, job: &Value) {
        let (_, bytes) = self
            .sources
            .iter()
            .rfind(|(name, _)| name == name_of(job))
            .unwrap();
        let is_over = if self.is_fetching {
            job["reason"].as_str().unwrap().contains("nothing has arrived")
        } else {
            let server = self.partner.server();
            server.count(bytes) > 0 && (!server.has_temporary(bytes) || server.has(Oddity::ForbidsDeletes))
        };
        let decision = if is_over {
            FlowDecision::GiveUp
        } else {
            FlowDecision::Retry
        };
        self.note(format!("{decision:?}: {}", job["message"]));
        self.given_up.extend(is_over.then(|| name_of(job).to_owned()));
        let id = job["id"].as_str().unwrap();
        node.lifecycle
            .flows
            .decide(flow, id, decision, Origin::default())
            .await
            .unwrap();
    }

    /// Lets the flows and the person finish all jobs that can be finished.
    async fn finish_jobs(&mut self, node: &Node) {
        for round in 0..ROUNDS_MAX_COUNT {
            self.work(node, ROUND).await;
            self.partner.server().tidy(false);
            self.check_copies(node).await;
            let jobs = jobs(node).await;
            if (jobs.is_empty() && round > 0) || (!self.suits_partner && round > 4) {
                return;
            }
            for (flow, job) in &jobs {
                if self.suits_partner && (job["state"] == "failed" || job["state"] == "uncertain") {
                    self.decide(node, flow, job).await;
                }
            }
        }
        panic!(
            "jobs do not end: {:?}",
            jobs(node).await.iter().map(|(_, job)| job).collect::<Vec<_>>()
        );
    }

    /// Checks what holds at any time.
    async fn check_copies(&self, node: &Node) {
        let results = contents(node, "/in").await;
        let is_whole =
            |result: &Bytes| result.is_empty() || self.sources.iter().any(|(_, bytes)| bytes == result);
        assert!(results.iter().all(is_whole), "a result is not whole: {results:?}");
        for (name, bytes) in &self.sources {
            let count = match self.is_fetching {
                true => results.iter().filter(|result| *result == bytes).count(),
                false => self.partner.server().count(bytes),
            };
            assert!(count <= 1, "{name} has arrived twice");
        }
    }

    async fn check_end(&self, node: &Node) {
        let (local, jobs) = (contents(node, "/").await, jobs(node).await);
        for (name, bytes) in &self.sources {
            let (is_here, is_there) = (local.contains(bytes), self.partner.server().count(bytes) > 0);
            let is_reported = jobs.iter().any(|(flow, job)| {
                let status = json!(node.lifecycle.flows.status(flow));
                name_of(job) == name && (job["state"] != "waiting" || status["stuckReason"].is_string())
            });
            if self.is_fetching {
                let is_lost_in_fault = self.has_faults && !is_there && self.given_up.contains(name);
                assert!(is_here || is_lost_in_fault, "{name} is not fetched, or is lost");
            } else {
                assert!(is_here || is_there, "{name} is lost");
                assert!(
                    is_there || is_reported,
                    "{name} is not delivered, and nobody is told"
                );
            }
        }
    }

    async fn live_without_faults(&mut self, node: &Node) {
        let paths = self
            .blocked
            .iter()
            .map(|path| TreePath::from_walk(path))
            .collect();
        let root = TreePath::root();
        node.change(Command::Delete { paths, root }, BinPolicy::default())
            .await
            .unwrap();
        self.finish_jobs(node).await;
        if self.is_fetching && self.settings["ifExists"] == "rename" && self.given_up.is_empty() {
            self.note("the next day's file has the same name and size");
            self.add_source(node, "0.xml".to_owned()).await;
            self.finish_jobs(node).await;
        }
        self.check_end(node).await;
    }

    fn play(&mut self, seed: u64) {
        let (mut data, partner) = (Data::new(seed, true), self.partner.clone());
        simulate_partners(Box::new(move |_| Some(Arc::new(partner.clone()))));
        for life in 0..=LIVES_COUNT {
            self.note(format!("start {life}"));
            run_simulated(BEGIN_MS + LIFE_MS * life.cast_signed(), async {
                let node = Node::start(&mut data, life + 1).await;
                match life {
                    LIVES_COUNT => self.live_without_faults(&node).await,
                    _ => self.live_with_faults(&node).await,
                }
            });
            data.crash(&mut self.random);
            let mut server = self.partner.server();
            (server.loss_rate, server.kill_in) = (0, None);
            server.tidy(true);
        }
    }
}

#[allow(clippy::print_stderr, reason = "the report of a failed test")]
fn play(seed: u64) {
    let mut model = Model::new(seed);
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| model.play(seed))) {
        let server = model.partner.server();
        eprintln!(
            "{}\n{:?}\n{}",
            server.trace.join("\n"),
            server.oddities,
            model.settings
        );
        resume_unwind(panic);
    }
}

#[test]
fn the_first_partners_get_each_file_once() {
    play_all(0..4, play);
}

#[test]
#[ignore = "slow"]
fn odd_partners_lose_and_repeat_nothing() {
    play_all(seeds(40), play);
}
