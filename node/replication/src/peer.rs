//! Task of a primary for one other replica: connects to it, lets it catch up, and notices its loss.

use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::rc::Rc;
use std::time::Instant;

use filegrid_base::{clock, metrics};
use tokio::time::sleep;

use crate::catch_up::catch_up;
use crate::connection::{LinkRef, ReplicaConnection};
use crate::limits::{CATCH_UP_BACKOFF, RECONNECT_PAUSE};
use crate::primary::Lead;
use crate::rules::{Contact, PeerView, may_release};

/// Another replica of a group whose primary is on this node.
pub(crate) struct Peer {
    node: u64,
    contact: Cell<Contact>,
    since: Cell<Instant>,
    /// Last version for which its promotion was requested since it has connected.
    pub promoted_at: Cell<Option<u64>>,
}

impl Peer {
    pub(crate) fn new(node: u64) -> Rc<Self> {
        Rc::new(Self {
            node,
            contact: Cell::new(Contact::Down),
            since: Cell::new(clock::monotonic()),
            promoted_at: Cell::new(None),
        })
    }

    pub(crate) fn view(&self) -> PeerView {
        PeerView {
            contact: self.contact.get(),
            age: self.since.get().elapsed(),
        }
    }

    fn set(&self, lead: &Lead, contact: Contact) {
        self.contact.set(contact);
        self.since.set(clock::monotonic());
        lead.replica.shared.cluster.changed.notify_waiters();
    }

    /// Keeps the replica current until the task is aborted.
    pub(crate) async fn run(self: Rc<Self>, lead: Rc<Lead>, epoch: u64) {
        let (shared, group) = (&lead.replica.shared, lead.replica.group);
        let (name, node) = (format!("{group:016x}"), format!("{:016x}", self.node));
        let mut backoff = CATCH_UP_BACKOFF;
        loop {
            let overview = shared.cluster.overview().unwrap_or_default();
            let address = overview
                .nodes
                .get(&self.node)
                .map_or("", |node| node.relay.as_str());
            let (replicator, security) = (&lead.replicator, &shared.options.security);
            let connection =
                ReplicaConnection::open(replicator, security, (self.node, address), (group, epoch));
            let Ok(connection) = connection.await else {
                sleep(RECONNECT_PAUSE).await;
                continue;
            };
            self.set(&lead, Contact::Up);
            let (link, id) = (connection.link.clone(), connection.replica);
            let Err(error) = tokio::select! {
                failed = connection.run() => failed,
                failed = self.promote(&lead, &link, id) => failed,
            };
            let was_current = matches!(self.contact.get(), Contact::Current(_));
            if was_current {
                metrics::mine().replicas_removed.add(1);
                tracing::warn!(group = name, node, %error, "lost a backup: new changes have one copy less");
                backoff.reset();
            } else {
                tracing::info!(group = name, node, %error, "lost the connection to a replica");
            }
            self.release(&lead).await;
            sleep(backoff.next_delay()).await;
        }
    }

    /// Lets the replica catch up once the node serves the group.
    async fn promote(&self, lead: &Lead, link: &LinkRef, id: u64) -> io::Result<Infallible> {
        let shared = &lead.replica.shared;
        while !lead.is_serving.get() {
            shared.cluster.tick().await;
        }
        let begun = clock::monotonic();
        catch_up(link, &shared.pace).await?;
        tracing::info!(
            group = format!("{:016x}", lead.replica.group),
            node = format!("{:016x}", self.node),
            duration_ms = begun.elapsed().as_millis(),
            "a replica has caught up"
        );
        self.set(lead, Contact::Current(id));
        std::future::pending().await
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
