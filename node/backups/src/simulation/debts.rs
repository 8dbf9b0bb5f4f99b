//! Model of a flow's debts: senders reuse two names while the flow waits, stops and fails.
//!
//! These rules hold after each step:
//!
//! - Each finished version is delivered once, owed and counted, withdrawn by a person, or in the bin and reported.
//! - No unfinished version arrives, and no version replaces a newer one at the partner.
//! - The health lists each open fault, and is green only if nothing is overdue.
//! - A wrong password is sent once for each try that a person has asked for.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_auth::resource_context;
use filegrid_base::clock;
use filegrid_base::history::{Activity, ActivityKind};
use filegrid_base::uring::run_simulated;
use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{RegistryCommand, Resource, ResourceChange, ResourceKind};
use filegrid_flows::FlowDecision;
use filegrid_jobs::{JobHealth, JobKey, JobState, Subject};
use filegrid_journal::sim::{Random, play_all, seeds};
use filegrid_store::EventStream;
use filegrid_targets::simulate_partners;
use filegrid_tree::{BinPolicy, Command, Origin, TreePath};
use serde_json::{Value, json};
use tokio::time::{advance, sleep};
use uuid::Uuid;

use super::fixture::{ASSOCIATION, Data, Node, resource};
use super::odd_partner::OddPartner;
use super::settings::{credentials, target_settings};
use super::trace::BEGIN_MS;

const FLOW: Uuid = Uuid::from_u128(0x100);
const TARGET: Uuid = Uuid::from_u128(0x101);
/// The partner may reject the files in the first directory.
const NAMES: [&str; 2] = ["a/pay.xml", "b/pay.xml"];
const LIVES_COUNT: u64 = 2;
const STEPS_COUNT: usize = 6;
/// Longer than any pause of a flow.
const LONG_PAUSE: Duration = Duration::from_secs(20 * 60);
/// Time in which a flow does what is due.
const MOMENT: Duration = Duration::from_millis(300);
const PAUSES_MAX_COUNT: usize = 30;

/// A version that a sender has uploaded. Its size identifies it.
#[derive(Debug)]
struct Version {
    size: usize,
    name: &'static str,
    is_finished: bool,
    is_withdrawn: bool,
    is_replaced: bool,
}

struct Model {
    random: Random,
    partner: OddPartner,
    settings: Value,
    /// Present path of the source directory.
    folder: String,
    versions: Vec<Version>,
    is_paused: bool,
    /// Number of logins with a wrong password that are excused.
    tries: usize,
    /// True if a delivery has failed since the partner went down.
    has_met_outage: bool,
}

fn flow(node: &Node) -> Arc<Resource> {
    Arc::clone(node.registry().resource(ASSOCIATION, FLOW).unwrap())
}

async fn submit(node: &Node, command: RegistryCommand) {
    node.lifecycle.context.registrar.submit(command).await.unwrap();
}

async fn update(node: &Node, id: Uuid, change: ResourceChange) {
    submit(
        node,
        RegistryCommand::UpdateResource {
            association: ASSOCIATION,
            id,
            change,
        },
    )
    .await;
}

async fn jobs(node: &Node) -> Vec<Value> {
    let page = node.lifecycle.flows.jobs(&flow(node), None, 0).await.unwrap();
    page.items.iter().map(|job| json!(job)).collect()
}

fn health(node: &Node) -> JobHealth {
    node.lifecycle.flows.health(JobKey::of(&flow(node))).unwrap()
}

/// Returns the sizes of the versions that are in the bin, and that an event reports as replaced.
fn binned(node: &Node) -> BTreeSet<u64> {
    let page = node.lifecycle.context.events.read(
        ASSOCIATION,
        EventStream::Activities,
        0,
        usize::MAX,
        |_, record| {
            let activity = Activity::of(record)?;
            let facts: Value = serde_json::from_str(activity.facts).unwrap_or_default();
            Some(match activity.kind {
                ActivityKind::FlowSuperseded => facts["versions"].as_array()?.clone(),
                // A job that lacked only its marker lists the result that the partner has.
                ActivityKind::FlowFailed if facts["reason"] == "superseded" && facts["resultCount"] == 0 => {
                    vec![facts["source"].clone()]
                }
                _ => Vec::new(),
            })
        },
    );
    let (reported, bin) = (
        page.unwrap().events.concat(),
        node.store.list_bin(ASSOCIATION, None, 1000).unwrap(),
    );
    bin.iter()
        .map(|entry| entry.bytes)
        .filter(|size| reported.iter().any(|file| file["size"] == *size))
        .collect()
}

fn require(holds: bool, rule: impl Into<String>) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| rule.into())
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let after = ["keep", "delete", "move"][random.below(3) as usize];
        let settings = json!({
            "from": {"path": "/out", "marker": random.one_in(3).then_some(".done")},
            "to": {"target": TARGET, "path": "/in", "marker": random.one_in(3).then_some(".ok")}, "ifExists": "replace",
            "after": after, "donePath": (after == "move").then_some("/done"),
            "schedule": random.one_in(3).then_some("0 0 29 2 *"), "ordered": random.one_in(5),
            "startWith": if random.one_in(2) { "new" } else { "undelivered" },
            "everyVersion": seed.is_multiple_of(2),
        });
        Self {
            random,
            partner: OddPartner::new(seed, Vec::new()),
            settings,
            folder: "/out".to_owned(),
            versions: Vec::new(),
            is_paused: false,
            tries: 0,
            has_met_outage: false,
        }
    }

    fn note(&self, action: impl Into<String>) {
        self.partner.server().trace.push(format!("== {}", action.into()));
    }

    async fn create(&self, node: &Node) {
        submit(node, RegistryCommand::RaiseVersion { level: Level::OWN }).await;
        let (secrets, secret) = (
            node.lifecycle.context.registrar.secrets(),
            credentials().to_string(),
        );
        let target = Resource {
            id: TARGET,
            sealed: secrets
                .seal(&resource_context(TARGET), secret.as_bytes())
                .unwrap(),
            ..resource(ResourceKind::Target, &target_settings("sftp1.test", ""))
        };
        let flow = Resource {
            id: FLOW,
            uses: vec![TARGET],
            ..resource(ResourceKind::Flow, &self.settings)
        };
        for resource in [target, flow] {
            submit(node, RegistryCommand::CreateResource { resource }).await;
        }
        sleep(MOMENT).await;
    }

    /// Returns the last version with a name, unless it has left its path.
    fn present(&mut self, name: &str) -> Option<&mut Version> {
        self.versions
            .iter_mut()
            .rfind(|version| version.name == name)
            .filter(|version| !version.is_withdrawn)
    }

    async fn upload(&mut self, node: &Node, name: &'static str) {
        let (size, has_marker) = (
            self.versions.len() + 1,
            self.settings["from"]["marker"].is_string(),
        );
        let (path, is_finished) = (
            format!("{}/{name}", self.folder),
            !(has_marker && self.random.one_in(3)),
        );
        if let Some(old) = self.present(name) {
            old.is_replaced = true;
        }
        let version = Version {
            size,
            name,
            is_finished,
            is_withdrawn: false,
            is_replaced: false,
        };
        self.note(format!("upload of {version:?}"));
        self.versions.push(version);
        node.upload(&path, &vec![b'x'; size].into(), None, BinPolicy::default())
            .await;
        if has_marker && is_finished {
            node.upload(&format!("{path}.done"), &Bytes::new(), None, BinPolicy::default())
                .await;
        }
    }

    async fn delete(&mut self, node: &Node, name: &str) {
        self.note(format!("{name} is deleted"));
        if let Some(version) = self.present(name) {
            version.is_withdrawn = true;
        }
        let (paths, root) = (
            vec![TreePath::from_walk(&format!("{}/{name}", self.folder))],
            TreePath::root(),
        );
        node.change(Command::Delete { paths, root }, BinPolicy::default())
            .await
            .unwrap();
    }

    async fn rename_folder(&mut self, node: &Node) {
        let to = format!("{}-2", self.folder);
        let moves = vec![(TreePath::from_walk(&self.folder), TreePath::from_walk(&to))];
        // People do not rename a directory in the moment of its creation, and use the new name only afterwards.
        sleep(MOMENT).await;
        if node
            .change(
                Command::Move {
                    moves,
                    replace: false,
                },
                BinPolicy::default(),
            )
            .await
            .is_ok()
        {
            self.note(format!("the directory becomes {to}"));
            self.folder = to;
            sleep(MOMENT).await;
        }
    }

    fn is_moved(&self) -> bool {
        self.settings["from"]["path"] != self.folder
    }

    async fn follow_folder(&mut self, node: &Node) {
        self.note("the flow is saved with the present path");
        self.settings["from"]["path"] = self.folder.clone().into();
        update(
            node,
            FLOW,
            ResourceChange {
                settings: Some(self.settings.to_string()),
                ..ResourceChange::default()
            },
        )
        .await;
    }

    async fn set_paused(&mut self, node: &Node, is_paused: bool) {
        self.note(format!("paused: {is_paused}"));
        (self.is_paused, self.tries) = (is_paused, self.tries + usize::from(!is_paused));
        let (enabled, disabled_reason) = (Some(!is_paused), Some(String::new()));
        update(
            node,
            FLOW,
            ResourceChange {
                enabled,
                disabled_reason,
                ..ResourceChange::default()
            },
        )
        .await;
    }

    async fn repair(&mut self, node: &Node) {
        self.has_met_outage = false;
        self.note("the partner works, and its target is saved");
        {
            let mut server = self.partner.server();
            (server.loss_rate, server.refuses_login, server.rejected) = (0, false, None);
        }
        let mut settings = target_settings("sftp1.test", "");
        settings["name"] = format!("bank {}", self.partner.server().trace.len()).into();
        update(
            node,
            TARGET,
            ResourceChange {
                settings: Some(settings.to_string()),
                ..ResourceChange::default()
            },
        )
        .await;
    }

    fn arrivals_of(&self, size: usize) -> usize {
        self.partner
            .server()
            .arrivals
            .iter()
            .filter(|(_, arrived)| *arrived == size)
            .count()
    }

    /// Decides about the blocked jobs as a person would who has asked the partner.
    async fn decide(&mut self, node: &Node) {
        for job in jobs(node).await {
            let size = job["size"].as_u64().unwrap() as usize;
            let decision = match job["state"].as_str().unwrap() {
                "uncertain" if self.arrivals_of(size) > 0 => FlowDecision::Confirm,
                "failed" if job["reason"].as_str().unwrap().contains("newer version") => FlowDecision::GiveUp,
                "uncertain" | "failed" => FlowDecision::Retry,
                _ => continue,
            };
            self.note(format!("{decision:?}: {job}"));
            let (flow, id) = (flow(node), job["id"].as_str().unwrap());
            let decided = node
                .lifecycle
                .flows
                .decide(&flow, id, decision, Origin::default())
                .await;
            self.versions[size - 1].is_withdrawn |= decided.is_ok() && decision == FlowDecision::GiveUp;
        }
    }

    async fn act(&mut self, node: &Node) {
        let name = NAMES[self.random.below(2) as usize];
        match self.random.below(24) {
            0 => self.delete(node, name).await,
            1 if !self.is_moved() => self.rename_folder(node).await,
            1 | 2 => self.follow_folder(node).await,
            3 => self.set_paused(node, !self.is_paused).await,
            4 => self.set_paused(node, false).await,
            5 => self.decide(node).await,
            6 | 7 => self.repair(node).await,
            8 | 9 => {
                self.note("the partner is down");
                self.partner.server().loss_rate = 1;
            }
            10 => {
                self.note("the partner rejects some files");
                self.partner.server().rejected = Some("in/a/");
            }
            11 => {
                self.note("the password changes");
                // The simulated partner has no sessions, so a running job of each name meets the refusal.
                self.tries += NAMES.len();
                self.partner.server().refuses_login = true;
            }
            12 | 13 => self.note(format!(
                "run: {:?}",
                node.lifecycle.flows.run_now(&flow(node)).await
            )),
            _ => self.upload(node, name).await,
        }
        sleep(Duration::from_millis(self.random.below(50))).await;
    }

    /// Checks what must hold at any moment.
    fn check_partner(&self) {
        let server = self.partner.server();
        for name in NAMES {
            let sizes = server
                .arrivals
                .iter()
                .filter(|(path, _)| path.ends_with(name))
                .map(|(_, size)| *size);
            assert!(
                sizes.clone().is_sorted_by(|one, next| one < next),
                "doubled or overwritten: {:?}",
                server.arrivals
            );
            assert!(
                sizes.into_iter().all(|size| self.versions[size - 1].is_finished),
                "an unfinished version has arrived"
            );
        }
        assert!(
            server.refused_logins <= self.tries,
            "the password was tried too often"
        );
    }

    /// Checks that each version has one fate, and returns the number of the owed ones.
    fn check_versions(&self, node: &Node, jobs: &[Value]) -> Result<u64, String> {
        let (binned, mut owed, mut in_doubt) = (binned(node), 0, 0);
        for version in self.versions.iter().filter(|version| version.is_finished) {
            let (is_delivered, is_binned) = (
                self.arrivals_of(version.size) > 0,
                binned.contains(&(version.size as u64)),
            );
            assert!(
                !(is_binned && (is_delivered || self.settings["everyVersion"] == true)),
                "{version:?} is reported as replaced"
            );
            let job = jobs.iter().find(|job| job["size"] == version.size);
            // After a lost reply the flow cannot know what the partner has.
            let may_be_sent = job.is_some() && self.partner.server().offered.contains(&version.size);
            if is_delivered || is_binned || version.is_withdrawn {
                in_doubt += u64::from(may_be_sent && !is_binned);
                continue;
            }
            let is_kept = job.is_some_and(|job| !version.is_replaced || job["held"] == true);
            require(is_kept || may_be_sent, format!("{version:?} is lost"))?;
            owed += 1;
        }
        let counted = health(node).owed.unwrap();
        require(
            (owed..=owed + in_doubt).contains(&counted.count),
            format!("{owed} versions are owed"),
        )?;
        require(
            counted.oldest_at.is_some() == (counted.count > 0),
            "owed files have no age",
        )?;
        Ok(owed)
    }

    fn check_health(&mut self, node: &Node, jobs: &[Value], owed: u64) -> Result<(), String> {
        let health = health(node);
        if self.is_paused {
            return require(health.state == JobState::Disabled, "a paused flow is enabled");
        }
        let has = |subject| health.faults.iter().any(|fault| fault.subject == subject);
        for job in jobs.iter().filter(|job| job["step"] == "deliver") {
            let is_blocked = job["state"] == "failed" || job["state"] == "uncertain";
            require(
                has(if is_blocked {
                    Subject::File
                } else {
                    Subject::Target
                }),
                format!("the fault of {job} is hidden"),
            )?;
        }
        require(
            has(Subject::Target) || !self.has_met_outage,
            "an outage has ended without a success",
        )?;
        self.has_met_outage |= self.partner.server().loss_rate == 1
            && jobs
                .iter()
                .any(|job| job["step"] == "deliver" && job["state"] == "waiting");
        require(
            has(Subject::Directory) == self.is_moved(),
            "the fault of the directory is wrong",
        )?;
        let lacks_marker = NAMES
            .iter()
            .any(|name| self.present(name).is_some_and(|version| !version.is_finished));
        let is_overdue = lacks_marker || (owed > 0 && self.settings["schedule"].is_null());
        require(health.has_fault() || !is_overdue, "the health is green")
    }

    /// Lets time pass until the rules hold. Summaries and alerts have their delays.
    async fn check(&mut self, node: &Node) {
        for pauses in 0.. {
            sleep(MOMENT).await;
            let jobs = jobs(node).await;
            self.check_partner();
            let checked = self
                .check_versions(node, &jobs)
                .and_then(|owed| self.check_health(node, &jobs, owed));
            let Err(rule) = checked else { return };
            assert!(pauses < 4, "{rule}\n{}\n{:?}", json!(jobs), health(node));
            advance(LONG_PAUSE).await;
        }
    }

    /// Removes all causes. The flow must then pay its debts, without being enabled again after a refusal.
    async fn finish(&mut self, node: &Node) {
        self.repair(node).await;
        self.follow_folder(node).await;
        if self.is_paused {
            self.set_paused(node, false).await;
        }
        for name in NAMES {
            if self.present(name).is_some_and(|version| !version.is_finished) {
                self.delete(node, name).await;
            }
        }
        for _ in 0..PAUSES_MAX_COUNT {
            let _ = node.lifecycle.flows.run_now(&flow(node)).await;
            self.decide(node).await;
            sleep(MOMENT).await;
            if jobs(node).await.is_empty() && !health(node).has_fault() {
                assert_eq!(
                    node.store.usage(ASSOCIATION).unwrap().upload_bytes,
                    0,
                    "content stays held"
                );
                return self.check(node).await;
            }
            advance(LONG_PAUSE).await;
        }
        panic!(
            "the flow does not recover: {}\n{:?}",
            json!(jobs(node).await),
            health(node)
        );
    }

    fn play(&mut self, seed: u64) {
        let (mut data, partner, mut now_ms) = (Data::new(seed, true), self.partner.clone(), BEGIN_MS);
        simulate_partners(Box::new(move |_| Some(Arc::new(partner.clone()))));
        for life in 1..=LIVES_COUNT {
            self.note(format!("start {life}"));
            now_ms = run_simulated(now_ms + 1000, async {
                let node = &Node::start(&mut data, life).await;
                if life == 1 {
                    self.create(node).await;
                }
                for _ in 0..STEPS_COUNT {
                    self.check(node).await;
                    for _ in 0..=self.random.below(4) {
                        self.act(node).await;
                    }
                }
                if life == LIVES_COUNT {
                    self.check(node).await;
                    self.finish(node).await;
                }
                clock::now_ms()
            });
            data.crash(&mut self.random);
            // The kill may come before a refusal is stored.
            self.tries += 1;
        }
    }
}

#[allow(clippy::print_stderr, reason = "the report of a failed test")]
fn play(seed: u64) {
    let mut model = Model::new(seed);
    if let Err(panic) = catch_unwind(AssertUnwindSafe(|| model.play(seed))) {
        eprintln!("{}\n{}", model.partner.server().trace.join("\n"), model.settings);
        resume_unwind(panic);
    }
}

#[test]
fn the_first_flows_account_for_each_version() {
    play_all(0..4, play);
}

#[test]
#[ignore = "slow"]
fn each_finished_version_has_one_fate() {
    // In the last seed a source is replaced between the delivery of its file and that of its marker.
    play_all(seeds(60).chain([467]), play);
}
