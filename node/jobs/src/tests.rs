//! The supervisor in virtual time, with jobs that record their steps.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::stop_signal::StopSignal;
use filegrid_base::uring::run_simulated;
use filegrid_common::registry::{AssociationChange, Registry, RegistryCommand};
use filegrid_store::kv::MemoryStore;
use filegrid_store::{EventLog, Notice};
use filegrid_tree::AssociationId;
use futures::StreamExt as _;
use futures::channel::oneshot;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::{Job, JobKey, JobKind, Signal, Supervisor};

const BEGIN_MS: i64 = 1_000_000;
const NODE: u64 = 1;
const OTHER_NODE: u64 = 2;
const ONE: AssociationId = AssociationId::from_u128(1);
const TWO: AssociationId = AssociationId::from_u128(2);

/// Jobs whose settings are the name of their association, which also selects their behaviour.
#[derive(Default)]
struct Recorder(Mutex<Vec<String>>);

impl Recorder {
    fn note(&self, step: impl Into<String>) {
        self.0.lock().push(step.into());
    }
}

/// Records the end of a run, however it ends.
struct End<'a>(&'a Recorder);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.note("end");
    }
}

impl JobKind for Recorder {
    const NAME: &'static str = "recorder";
    const READS_EVENTS: bool = true;

    type Settings = String;
    type Request = oneshot::Sender<Result<String, Error>>;
    type Status = u32;

    fn health(_: &Supervisor<Self>, _: JobKey) -> Result<crate::JobHealth, Error> {
        Ok(crate::JobHealth::default())
    }

    fn keys(registry: &Registry) -> impl Iterator<Item = JobKey> {
        registry
            .associations()
            .map(|state| JobKey::whole(state.association().key))
    }

    fn settings(registry: &Registry, key: JobKey) -> Option<String> {
        let association = registry.association_state(key.association)?.association();
        let has_expired = association.name == "stepping" && clock::now_ms() >= BEGIN_MS + 2000;
        (association.enabled && !has_expired).then(|| association.name.clone())
    }

    async fn run(supervisor: &Supervisor<Self>, job: &Arc<Job<Self>>, name: String) -> Result<(), Error> {
        let recorder = &supervisor.kind;
        if name == "busy" {
            for _ in 0..20 {
                supervisor.time_slice(job.key.association).yield_turn().await;
                recorder.note(job.key.association.as_bytes()[15].to_string());
            }
            return pending().await;
        }
        recorder.note(format!("start {name} {}", job.generation));
        let _end = End(recorder);
        *job.status() += 1;
        match name.as_str() {
            "failing" => return Err(Error::Fenced),
            "deaf" => pending().await,
            "stepping" => {
                let subtask = async {
                    loop {
                        sleep(Duration::from_millis(1)).await;
                        recorder.note("step");
                    }
                };
                FuturesUnordered::from_iter([subtask]).next().await;
            }
            _ => {}
        }
        loop {
            match job.next_signal().await {
                Signal::Stop | Signal::NewSettings(_) => break,
                Signal::Request(reply) => drop(reply.send(Ok(name.clone()))),
                Signal::Notice(notice) => recorder.note(notice.id.clone()),
                Signal::Events => recorder.note("events"),
            }
        }
        sleep(Duration::from_millis(10)).await;
        recorder.note("stored");
        Ok(())
    }
}

struct Node {
    registry: Arc<RegistryCache>,
    events: EventLog,
    supervisor: Arc<Supervisor<Recorder>>,
}

impl Node {
    fn change(&self, command: &RegistryCommand) {
        let mut registry = (*self.registry.current()).clone();
        registry.apply(command).unwrap();
        self.registry.put(Arc::new(registry), None);
    }

    fn create(&self, key: AssociationId, name: &str, node: u64) {
        self.change(&RegistryCommand::CreateAssociation {
            key,
            name: name.to_owned(),
            node: Some(node),
            created_at: None,
            created_by: None,
        });
    }

    fn place(&self, node: u64, from: u64) {
        self.change(&RegistryCommand::Place { key: ONE, node, from });
    }

    fn set(&self, name: &str, is_enabled: bool) {
        let change = AssociationChange {
            name: Some(name.to_owned()),
            enabled: Some(is_enabled),
            ..AssociationChange::default()
        };
        self.change(&RegistryCommand::ChangeAssociation { key: ONE, change });
    }

    fn cut_off(&self, is_cut_off: bool) {
        self.registry.confirm();
        self.registry.set_node(NODE, is_cut_off.then_some(Duration::ZERO));
    }

    async fn ask(&self) -> Result<String, Error> {
        self.supervisor.request(JobKey::whole(ONE), |reply| reply).await
    }

    fn status(&self) -> u32 {
        *self.supervisor.job(JobKey::whole(ONE)).unwrap().status()
    }

    /// Lets time pass, and returns the steps since the last call.
    async fn steps(&self, ms: u64) -> Vec<String> {
        sleep(Duration::from_millis(ms)).await;
        std::mem::take(&mut self.supervisor.kind.0.lock())
    }
}

/// Runs a test, and stops the supervisor.
///
/// Returns the steps that were left, and the duration of the stop.
fn simulate(test: impl AsyncFnOnce(&Node)) -> (Vec<String>, Duration) {
    let data = tempfile::tempdir().unwrap();
    run_simulated(BEGIN_MS, async {
        let registry = RegistryCache::open(data.path(), || Ok(Registry::default())).unwrap();
        let events = EventLog::without_log(MemoryStore::default());
        let node = Node {
            supervisor: Supervisor::new(Recorder::default(), &registry, &events, NODE),
            registry,
            events,
        };
        let (stop, signal) = StopSignal::channel();
        let tested = async {
            test(&node).await;
            stop.stop();
            Instant::now()
        };
        let ((), stopped) = tokio::join!(biased; node.supervisor.run(signal), tested);
        let duration = stopped.elapsed();
        assert!(matches!(node.ask().await, Err(Error::Unavailable { .. })));
        (node.steps(1).await, duration)
    })
}

#[test]
fn only_the_home_node_runs_a_job_and_a_stop_lets_it_store_its_state() {
    let (steps, duration) = simulate(async |node| {
        node.create(ONE, "idle", NODE);
        node.create(TWO, "elsewhere", OTHER_NODE);
        assert_eq!(node.steps(60_000).await, ["start idle 1"]);
    });
    assert_eq!(steps, ["stored", "end"]);
    assert!(duration < Duration::from_secs(1));
}

#[test]
fn a_stop_drops_a_job_that_ignores_it() {
    let (steps, duration) = simulate(async |node| {
        node.create(ONE, "deaf", NODE);
        assert_eq!(node.steps(150).await, ["start deaf 1"]);
    });
    assert_eq!((steps, duration.as_secs()), (vec!["end".to_owned()], 7));
}

#[test]
fn no_subtask_takes_a_step_after_the_loss_of_the_right() {
    simulate(async |node| {
        node.create(ONE, "stepping", NODE);
        assert!(node.steps(150).await.len() > 10);
        node.place(OTHER_NODE, 1);
        // The next tick is 50 ms away.
        assert_eq!(node.steps(2).await, ["end"]);
        assert!(node.steps(60_000).await.is_empty() && node.supervisor.jobs().is_empty());
    });
}

#[test]
fn a_right_that_returns_between_two_ticks_starts_a_new_job() {
    simulate(async |node| {
        node.create(ONE, "deaf", NODE);
        node.steps(150).await;
        node.place(OTHER_NODE, 1);
        node.place(NODE, 2);
        assert_eq!(node.steps(250).await, ["end", "start deaf 3"]);
        assert!(!node.supervisor.jobs()[0].is_initial);
        assert_eq!(node.status(), 1);
    });
}

#[test]
fn a_job_waits_with_its_status_while_the_node_is_cut_off() {
    simulate(async |node| {
        node.create(ONE, "idle", NODE);
        node.steps(150).await;
        node.cut_off(true);
        assert!(matches!(node.ask().await, Err(Error::Unavailable { .. })));
        assert_eq!(node.steps(60_000).await, ["end"]);
        assert_eq!(node.status(), 1);
        node.cut_off(false);
        assert_eq!(node.steps(150).await, ["start idle 1"]);
    });
}

#[test]
fn a_job_continues_after_a_loss_of_contact_between_two_ticks() {
    simulate(async |node| {
        node.create(ONE, "stepping", NODE);
        node.steps(150).await;
        node.cut_off(true);
        assert_eq!(node.steps(5).await, ["end"]);
        node.cut_off(false);
        assert_eq!(node.steps(1100).await[0], "start stepping 1");
    });
}

#[test]
fn new_settings_apply_before_the_next_request() {
    simulate(async |node| {
        node.create(ONE, "old", NODE);
        assert_eq!(node.ask().await.unwrap(), "old");
        node.set("new", true);
        assert_eq!(node.ask().await.unwrap(), "new");
        assert_eq!(
            node.steps(1000).await,
            ["start old 1", "stored", "end", "start new 1"]
        );
        node.create(TWO, "elsewhere", OTHER_NODE);
        assert!(node.steps(1000).await.is_empty());
        node.set("new", false);
        assert_eq!(node.steps(1000).await, ["stored", "end"]);
        assert!(node.supervisor.jobs().is_empty());
    });
}

#[test]
fn settings_expire_without_a_change_of_the_registry() {
    simulate(async |node| {
        node.create(ONE, "stepping", NODE);
        node.steps(1999).await;
        let job = node.supervisor.job(JobKey::whole(ONE)).unwrap();
        assert!(job.take_signal().is_none());
        node.steps(1).await;
        assert!(matches!(job.take_signal(), Some(Signal::Stop)));
    });
}

#[test]
fn a_failed_job_backs_off_until_it_has_new_settings() {
    simulate(async |node| {
        node.create(ONE, "failing", NODE);
        for _ in 0..2 {
            assert!(matches!(node.ask().await, Err(Error::Conflict(_))));
        }
        assert_eq!((node.steps(500).await.len(), node.status()), (2, 0));
        let mut restarts = Vec::new();
        for second in 1..200 {
            restarts.extend(node.steps(1000).await.first().map(|_| second));
        }
        assert_eq!(restarts, [5, 15, 35, 75, 135, 195]);
        node.set("repaired", true);
        assert_eq!(node.ask().await.unwrap(), "repaired");
    });
}

#[test]
fn events_wake_the_jobs_of_their_association() {
    simulate(async |node| {
        node.create(ONE, "one", NODE);
        node.create(TWO, "two", NODE);
        node.steps(150).await;
        node.events.publish(Notice {
            association: ONE,
            id: "notice".to_owned(),
            kind: "quota.reached",
            directory: None,
            time_ms: 0,
            data: serde_json::Value::Null,
        });
        assert_eq!(node.steps(1).await, ["notice", "events"]);
    });
}

#[test]
fn many_busy_jobs_of_an_association_get_no_more_turns_than_one() {
    simulate(async |node| {
        node.create(ONE, "busy", NODE);
        node.create(TWO, "busy", NODE);
        for id in (1..50).map(Uuid::from_u128) {
            node.supervisor.job(JobKey { association: ONE, id });
        }
        node.supervisor.job(JobKey::whole(TWO));
        let steps = node.steps(150).await;
        assert_eq!(steps.len(), 51 * 20);
        assert!(steps.iter().rposition(|step| step == "2").unwrap() < 2 * 20 + 5);
    });
}
