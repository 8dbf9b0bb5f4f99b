//! Task of a primary for one other replica: connects to it, lets it catch up, and notices its loss.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use filegrid_base::metrics;
use filegrid_meta::node_api::{Obstacle, ReplicaReport};
use filegrid_store::ReplicaPosition;
use tokio::time::sleep;

use crate::catch_up::catch_up;
use crate::connection::{LinkRef, ReplicaConnection};
use crate::frame::{Feature, Request};
use crate::limits::{
    CATCH_UP_BACKOFF, DISK_PROBE_MAX, DISK_PROBES_COUNT, HEARTBEAT_INTERVAL, INVENTORY_WAIT, RECONNECT_PAUSE,
    TICK,
};
use crate::primary::Lead;
use crate::progress::CatchUpProgress;
use crate::replicator::Replicator;
use crate::reporter::cause_of;
use crate::rules::{Contact, PeerView, Rule, may_release};
use crate::scrub::check_rows;
use crate::system::is_broken;
use crate::{since, system};

/// Another replica of a group whose primary is on this node.
pub(crate) struct Peer {
    node: u64,
    contact: Cell<Contact>,
    since: Cell<Instant>,
    progress: Rc<CatchUpProgress>,
    /// Its last report on this connection.
    report: RefCell<ReplicaReport>,
    /// Time at which its disk has last ended a row of probes in time.
    probed: Cell<Option<Instant>>,
    /// Last version for which its promotion was requested since it has connected.
    pub promoted_at: Cell<Option<u64>>,
    /// ID and position that it has sent with its last connection; `None` before the first one.
    pub greeted: RefCell<Option<(u64, Option<ReplicaPosition>)>>,
}

impl Peer {
    pub(crate) fn new(node: u64) -> Rc<Self> {
        Rc::new(Self {
            node,
            contact: Cell::new(Contact::Down),
            since: Cell::new(system::now()),
            progress: Rc::default(),
            report: RefCell::default(),
            probed: Cell::new(None),
            promoted_at: Cell::new(None),
            greeted: RefCell::default(),
        })
    }

    pub(crate) fn view(&self, replicator: &Replicator) -> PeerView {
        let report = self.report.borrow();
        PeerView {
            is_whole: report.is_whole,
            has_sick_disk: report.has_sick_disk,
            is_probed: self
                .probed
                .get()
                .is_some_and(|probed| since(probed) < HEARTBEAT_INTERVAL),
            has_wrong_clock: replicator.has_wrong_clock(self.node),
            contact: self.contact.get(),
            age: since(self.since.get()),
            blocked: self.progress.blocked_for(),
        }
    }

    /// Returns the time for which the store has waited for its removal; `None` if it does not.
    pub(crate) fn broken_for(&self) -> Option<Duration> {
        (self.contact.get() == Contact::Broken).then(|| since(self.since.get()))
    }

    fn set(&self, lead: &Lead, contact: Contact) {
        // A replica whose catch-ups keep failing is missing as much as one that is down.
        if [self.contact.replace(contact), contact]
            .iter()
            .any(|one| matches!(one, Contact::Current(_)))
        {
            self.since.set(system::now());
        }
        lead.replica.shared.cluster.changed.notify_waiters();
    }

    /// Keeps the replica current until the task is aborted.
    pub(crate) async fn run(self: Rc<Self>, lead: Rc<Lead>, epoch: u64) {
        let (shared, group) = (&lead.replica.shared, lead.replica.group);
        let (name, node) = (format!("{group:016x}"), format!("{:016x}", self.node));
        let (mut backoff, mut is_fenced) = (CATCH_UP_BACKOFF, false);
        shared.cluster.reporter.watch(group, self.node, &self.progress);
        loop {
            let overview = shared.cluster.overview().unwrap_or_default();
            let address = overview
                .nodes
                .get(&self.node)
                .map_or("", |node| node.relay.as_str());
            let (place, term) = ((self.node, address), (group, epoch));
            let connection =
                ReplicaConnection::open(&lead.replicator, shared, place, term, lead.is_comparing.get());
            let mut connection = match connection.await {
                Ok(connection) => connection,
                Err(error) => {
                    let (address, cause) = (address.to_owned(), cause_of(&error));
                    self.note_obstacle(&lead, Obstacle::CannotConnect { address, cause });
                    sleep(RECONNECT_PAUSE).await;
                    continue;
                }
            };
            self.progress.begin();
            if !std::mem::replace(&mut is_fenced, true) && lead.is_serving.get() {
                lead.replicator.note_late_contact();
            }
            self.greeted
                .replace(Some((connection.replica, connection.position.take())));
            self.set(&lead, Contact::Up);
            let (link, id) = (connection.link.clone(), connection.replica);
            let Err(error) = tokio::select! {
                biased;
                failed = connection.run(&shared.cluster.network, address) => failed,
                failed = self.promote(&lead, &link, id) => failed,
                failed = self.keep_asking(&lead, &link) => failed,
                failed = self.keep_probing(&lead, &link) => failed,
            };
            self.report.take();
            self.probed.take();
            let was_current = matches!(self.contact.get(), Contact::Current(_));
            if was_current {
                metrics::mine().replicas_removed.add(1);
                tracing::warn!(group = name, node, %error, "lost a backup: new changes have one copy less");
                backoff.reset();
            } else {
                tracing::info!(group = name, node, %error, "lost the connection to a replica");
                self.note_obstacle(
                    &lead,
                    Obstacle::Failed {
                        cause: cause_of(&error),
                    },
                );
            }
            self.release(&lead).await;
            sleep(backoff.next_delay()).await;
        }
    }

    /// Requests the report of the replica.
    async fn ask(&self, lead: &Lead, link: &LinkRef) -> io::Result<()> {
        if !link.with(|link| link.offers(Feature::Reports))? {
            self.report.borrow_mut().is_whole = true;
            return Ok(());
        }
        let restored_count = lead.restored_count.get();
        let reply = link
            .call(&Request::Report { restored_count }, Bytes::new())
            .await?;
        self.report.replace(serde_json::from_slice(&reply)?);
        Ok(())
    }

    async fn keep_asking(&self, lead: &Lead, link: &LinkRef) -> io::Result<Infallible> {
        loop {
            self.ask(lead, link).await?;
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    /// Probes the disk of the replica while that of the primary does not work.
    async fn keep_probing(&self, lead: &Lead, link: &LinkRef) -> io::Result<Infallible> {
        let (group, has_probe) = (
            lead.replica.group,
            link.with(|link| link.offers(Feature::Reports))?,
        );
        let mut count = 0;
        loop {
            sleep(2 * TICK).await;
            // A replica of version 0.4 syncs its rows instead, which needs its tree.
            let request = match self.contact.get() {
                _ if !lead.has_disk_fault.get() => {
                    count = 0;
                    continue;
                }
                _ if has_probe => Request::Probe { group },
                Contact::Current(_) => Request::Persist,
                Contact::Down | Contact::Up | Contact::Broken => continue,
            };
            let sent = system::now();
            let is_healthy =
                link.call(&request, Bytes::new()).await?.is_empty() && since(sent) <= DISK_PROBE_MAX;
            count = if is_healthy { count + 1 } else { 0 };
            self.probed.set((count >= DISK_PROBES_COUNT).then(system::now));
        }
    }

    /// Notes a failed attempt, and warns once of a lasting obstacle while the replica's node runs.
    fn note_obstacle(&self, lead: &Lead, obstacle: Obstacle) {
        let (cluster, group) = (&lead.replica.shared.cluster, lead.replica.group);
        let overview = cluster.overview().unwrap_or_default();
        self.progress
            .block(obstacle.clone(), overview.running.contains(&self.node));
        // Only the learner knows why it has closed the connection.
        let reported = overview.catch_ups.get(&group).and_then(|all| all.get(&self.node));
        let obstacle = match (obstacle, reported.and_then(|reported| reported.obstacle.clone())) {
            (Obstacle::Failed { .. }, Some(refusal)) if refusal.is_refusal() => refusal,
            (own, _) => own,
        };
        if cluster.is_reachable() && self.progress.take_warning(obstacle.code()) {
            let (group, node) = (format!("{group:016x}"), format!("{:016x}", self.node));
            tracing::warn!(group, node, %obstacle, "a replica cannot catch up");
        }
    }

    /// Makes the replica current, and then searches it for damage.
    async fn promote(&self, lead: &Lead, link: &LinkRef, id: u64) -> io::Result<Infallible> {
        let shared = &lead.replica.shared;
        if lead.heirs.resume(self.node, link).await? {
            // It is in sync as a learner is whose promotion has succeeded.
            self.promoted_at.set(Some(0));
        } else {
            self.catch_up(lead, link).await?;
            // A node with a new disk cannot have noticed that the registry has gone back in time.
            if let Some(holds) = shared.options.runner.export_holds()
                && link.with(|link| link.offers(Feature::Reports))?
            {
                link.call(&Request::Hold, holds.into()).await?;
            }
            let begun = system::now();
            self.ask(lead, link).await?;
            while !self.report.borrow().is_whole && since(begun) < INVENTORY_WAIT {
                sleep(TICK / 10).await;
                self.ask(lead, link).await?;
            }
        }
        self.progress.finish();
        self.set(lead, Contact::Current(id));
        match &shared.scrub_pace {
            Some(pace) if !is_broken(Rule::CatchUpFirst) => check_rows(link, pace).await,
            Some(_) | None => std::future::pending().await,
        }
    }

    /// Lets the replica catch up once the node serves the group.
    async fn catch_up(&self, lead: &Lead, link: &LinkRef) -> io::Result<()> {
        let shared = &lead.replica.shared;
        while !lead.is_serving.get() {
            shared.cluster.tick().await;
        }
        let begun = system::now();
        let mut way = "none";
        if !is_broken(Rule::CatchUpFirst) {
            way = catch_up(link, &shared.catch_up_pace, &self.progress).await?;
        }
        tracing::info!(
            group = format!("{:016x}", lead.replica.group),
            node = format!("{:016x}", self.node),
            way,
            duration_ms = since(begun).as_millis(),
            "a replica has caught up"
        );
        Ok(())
    }

    /// Lets the store continue without the replica, once that cannot become primary.
    async fn release(&self, lead: &Lead) {
        let may_release = || {
            lead.configuration()
                .is_some_and(|group| may_release(&group, self.node, self.promoted_at.get()))
        };
        if !may_release() {
            self.set(lead, Contact::Broken);
        }
        while !may_release() {
            lead.replica.shared.cluster.tick().await;
        }
        lead.replicator.release(self.node);
        self.promoted_at.set(None);
        self.set(lead, Contact::Down);
    }
}
