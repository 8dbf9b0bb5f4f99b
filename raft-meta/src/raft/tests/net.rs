//! Simulated network that loses, delays, duplicates and reorders messages, in simulated time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_common::rpc::{CallError, Destination, Identity, Method, Service, Transport};
use filegrid_journal::sim::Random;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, sleep_until};

/// The connected members, and the faults of the network.
pub(crate) struct Net {
    pub(crate) services: BTreeMap<u64, Arc<dyn Service>>,
    pub(crate) cut: BTreeSet<u64>,
    /// Pairs that cannot reach each other, although both reach all others.
    pub(crate) cut_links: BTreeSet<[u64; 2]>,
    /// One message in `lost_one_in` is lost; 0 for none.
    pub(crate) lost_one_in: u64,
    /// True if each message takes 2 ms and none is duplicated, so that a test decides the order of events.
    pub(crate) is_steady: bool,
    /// Sender, receiver and method of the messages that members cannot send.
    pub(crate) blocked: BTreeSet<(u64, u64, Method)>,
    /// Bytes per second at which other members can send to a member. Other links have no limit.
    pub(crate) bandwidths: BTreeMap<u64, u32>,
    /// Counter of restores. Earlier messages do not arrive: no connection survives a restore.
    pub(crate) world: u64,
    random: Random,
}

/// Handle of the network. Clones share it.
#[derive(Clone)]
pub(crate) struct SharedNet(Arc<Mutex<Net>>);

/// Transport of one member or node to all members.
#[derive(Clone)]
pub(crate) struct SimTransport {
    /// Number of the sender, by which it can be cut off.
    pub(crate) at: u64,
    pub(crate) us: Identity,
    pub(crate) net: SharedNet,
}

impl SharedNet {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Net {
            services: BTreeMap::new(),
            cut: BTreeSet::new(),
            cut_links: BTreeSet::new(),
            lost_one_in: 30,
            is_steady: false,
            blocked: BTreeSet::new(),
            bandwidths: BTreeMap::new(),
            world: 0,
            random: Random::new(seed),
        })))
    }

    pub(crate) fn get(&self) -> MutexGuard<'_, Net> {
        self.0.lock()
    }
}

impl Net {
    fn delay(&mut self) -> Duration {
        if self.is_steady {
            return Duration::from_millis(2);
        }
        // Sometimes longer than a heartbeat interval.
        let max_us = if self.random.one_in(50) { 400_000 } else { 4000 };
        Duration::from_micros(self.random.below(max_us))
    }

    fn loses(&mut self) -> bool {
        self.lost_one_in > 0 && self.random.one_in(self.lost_one_in)
    }

    fn apart(&self, one: u64, other: u64) -> bool {
        let is_cut = |link| self.cut_links.contains(&link);
        self.cut.contains(&one) || self.cut.contains(&other) || is_cut([one, other]) || is_cut([other, one])
    }
}

impl SimTransport {
    /// Delivers a message after a delay, even if the sender has stopped waiting for the reply.
    fn deliver(&self, to: u64, method: Method, body: Bytes, after: Duration) -> Delivery {
        let (way, world) = (self.clone(), self.net.get().world);
        tokio::spawn(async move {
            sleep(after).await;
            let answer = {
                let net = way.net.get();
                let nobody = || CallError::Unreachable("the member is not running".to_owned());
                let service = net
                    .services
                    .get(&to)
                    .filter(|_| !net.apart(way.at, to) && net.world == world)
                    .ok_or_else(nobody)?;
                service.call(&way.us, method, body)
            };
            Ok(answer.await?)
        })
    }
}

type Delivery = tokio::task::JoinHandle<Result<Bytes, CallError>>;

impl Transport for SimTransport {
    fn call(
        &self,
        to: &Destination,
        method: Method,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let (way, to) = (self.clone(), to.member);
        Box::pin(async move {
            let (world, there, again) = {
                let mut net = way.net.get();
                // A real connection would detect the loss after a while.
                let lost = net.loses() || net.apart(way.at, to);
                // Connections do not duplicate messages, and only Raft's own messages have to tolerate it. But
                // a message that was given up as lost may still arrive late.
                let again = match (method < Method::PROPOSE, lost) {
                    _ if net.is_steady => None,
                    (true, _) => net.random.one_in(10).then(|| net.delay()),
                    (false, true) => {
                        let late = Duration::from_millis(net.random.below(3000));
                        net.random.one_in(2).then_some(late)
                    }
                    (false, false) => None,
                };
                (net.world, (!lost).then(|| net.delay()), again)
            };
            let gone = || CallError::Lost("the message was lost".to_owned());
            if let Some(again) = again {
                // The reply to a duplicate is lost.
                drop(way.deliver(to, method, body.clone(), again));
            }
            let Some(there) = there else {
                sleep(Duration::from_millis(500)).await;
                return Err(gone());
            };
            let answer = way.deliver(to, method, body, there).await;
            let back = {
                let mut net = way.net.get();
                let lost = net.loses() || net.apart(way.at, to) || net.world != world;
                (!lost).then(|| net.delay())
            };
            let Some(back) = back else {
                sleep(Duration::from_millis(500)).await;
                return Err(gone());
            };
            sleep(back).await;
            answer.unwrap_or_else(|_| Err(gone()))
        })
    }
}

/// One connection of a member to each other one.
///
/// A message waits until the earlier ones have been transmitted.
pub(crate) struct SimConnections {
    transport: SimTransport,
    /// Time at which each connection has transmitted all its messages.
    busy_until: Mutex<BTreeMap<u64, Instant>>,
}

impl SimConnections {
    pub(crate) fn new(member: u64, net: &SharedNet) -> Self {
        Self {
            transport: SimTransport {
                at: member,
                us: Identity::member(member),
                net: net.clone(),
            },
            busy_until: Mutex::default(),
        }
    }
}

impl Transport for SimConnections {
    fn call(
        &self,
        to: &Destination,
        method: Method,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        let length = u32::try_from(body.len()).unwrap();
        let call = self.transport.call(to, method, body);
        let net = self.transport.net.get();
        if net.blocked.contains(&(self.transport.at, to.member, method)) {
            return Box::pin(async { Err(CallError::Unreachable("the link is blocked".to_owned())) });
        }
        let Some(bandwidth) = net.bandwidths.get(&to.member) else {
            return call;
        };
        let mut busy_until = self.busy_until.lock();
        let busy_until = busy_until.entry(to.member).or_insert_with(Instant::now);
        let arrival = Instant::now().max(*busy_until) + Duration::from_secs(1) * length / *bandwidth;
        *busy_until = arrival;
        // A queued message is transmitted even if its sender stops waiting.
        let sent = tokio::spawn(async move {
            sleep_until(arrival).await;
            call.await
        });
        Box::pin(async { sent.await.unwrap() })
    }
}
