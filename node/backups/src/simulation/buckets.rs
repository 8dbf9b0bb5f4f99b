//! Objects of all simulated stores, and the faults of the requests for them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_store::disk::sim::Random;
use filegrid_targets::{TargetKind, TargetSettings, refusal};
use object_store::{Attributes, Result};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::sleep;

use super::clock_leaps::true_ms;
use super::guarded_target::GuardedState;
use super::trace::Trace;

/// Longest time of an ordinary request on its way to the store, and of its response.
pub(super) const LATENCY_MAX_MS: u64 = 12;

/// Object at a store.
#[derive(Debug, Clone, Default)]
pub(super) struct Object {
    pub(super) bytes: Bytes,
    pub(super) attributes: Attributes,
    /// Modification time that the store shows, in Unix seconds.
    pub(super) modified_s: i64,
    /// Time at which the object appeared at its address.
    pub(super) written_ms: i64,
    /// Time from which the content is readable; `i64::MAX` in a cold storage class.
    pub(super) readable_ms: i64,
    /// True if the simulated node has not written it.
    pub(super) is_foreign: bool,
    /// True if a user has let a mirror overwrite its conflicts, of which the object may be one.
    pub(super) is_given_up: bool,
    /// Copy that the store has accepted and not finished. The object is empty until then.
    pub(super) pending: Option<PendingCopy>,
    /// Number of the write, at a store whose entity tags differ for equal contents.
    pub(super) serial: u32,
}

impl Object {
    /// Returns the entity tag at an object store. It begins with the CRC32 of the content.
    pub(super) fn etag(&self) -> String {
        format!("{:08x}-{}", crc32fast::hash(&self.bytes), self.serial)
    }
}

/// Copy in the background, as Azure makes them. It fails if its source changes.
#[derive(Debug, Clone)]
pub(super) struct PendingCopy {
    pub(super) from: String,
    pub(super) bytes: Bytes,
    pub(super) end_ms: i64,
}

/// Faults of all stores.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct StoreFaults {
    /// One of so many requests has a fault; none if 0.
    pub(super) one_in: u64,
    /// True while all requests fail.
    pub(super) is_down: bool,
    /// True while a policy forbids deletes.
    pub(super) refuses_deletes: bool,
}

/// Fault of one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    /// The store responds with 503, and does nothing.
    Unavailable,
    /// The request has its effect, and the response is lost.
    LostResponse,
    SlowRequest,
    SlowResponse,
    /// The response has a status of success, but the copy or the body is not complete.
    Incomplete,
}

/// Treatment of the requests that read the claim of a fenced target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClaimReads {
    /// They find nothing and take no time, so that a node at rest sends no requests.
    Skipped,
    Ordinary,
    /// They fail with this status and error code, while other requests work.
    Failing(u16, &'static str),
}

/// State of all stores.
#[derive(Debug)]
pub(super) struct BucketState {
    /// Objects by their address: host, prefix of the target and key.
    pub(super) objects: BTreeMap<String, Object>,
    pub(super) faults: StoreFaults,
    pub(super) random: Random,
    /// Address of a foreign object that the node has replaced or deleted.
    pub(super) changed_foreign: Option<String>,
    /// Addresses and contents of the objects that the node has deleted without a condition.
    pub(super) deleted: Vec<(String, Bytes)>,
    pub(super) guarded: GuardedState,
    pub(super) claim_reads: ClaimReads,
    /// Each request in flight has a clone.
    flights: Arc<()>,
}

/// All stores, each with one bucket. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct Buckets {
    state: Arc<Mutex<BucketState>>,
    trace: Trace,
}

impl Buckets {
    pub(super) fn new(seed: u64, trace: Trace) -> Self {
        let state = BucketState {
            objects: BTreeMap::new(),
            faults: StoreFaults::default(),
            random: Random::new(seed),
            changed_foreign: None,
            deleted: Vec::new(),
            guarded: GuardedState::default(),
            claim_reads: ClaimReads::Skipped,
            flights: Arc::default(),
        };
        let state = Arc::new(Mutex::new(state));
        Self { state, trace }
    }

    /// Returns true while the node waits for a response.
    pub(super) fn is_busy(&self) -> bool {
        Arc::strong_count(&self.state().flights) > 1
    }

    /// Delays some pages of listings while there are faults, so that they are outdated when they arrive.
    pub(super) async fn delay_page(&self) {
        let _flight = Arc::clone(&self.state().flights);
        let has_faults = self.state().faults.one_in > 0;
        if has_faults && self.state().random.one_in(3) {
            sleep(Duration::from_millis(20 * LATENCY_MAX_MS)).await;
        }
    }

    /// Returns the present state.
    pub(super) fn state(&self) -> MutexGuard<'_, BucketState> {
        let mut state = self.state.lock();
        state.finish_copies();
        state
    }

    /// Makes a request, whose effect returns a result and its text for the trace.
    ///
    /// A request that is dropped on its way has no effect.
    pub(super) async fn request<T>(
        &self,
        line: String,
        effect: impl FnOnce(&mut BucketState, Fault) -> Result<(T, String)>,
    ) -> Result<T> {
        let (fault, there, back) = self.state().plan_request(line.starts_with("COPY"));
        let _flight = Arc::clone(&self.state().flights);
        sleep(there).await;
        let result = {
            let mut state = self.state();
            if state.faults.is_down || fault == Fault::Unavailable {
                Err(refusal(503, "ServiceUnavailable"))
            } else {
                effect(&mut state, fault)
            }
        };
        let text = match &result {
            Ok((_, text)) => text.clone(),
            Err(object_store::Error::NotFound { .. }) => "404".to_owned(),
            Err(error) => error.to_string(),
        };
        match fault {
            Fault::None => self.trace.add(format_args!("    {line}: {text}")),
            _ => self.trace.add(format_args!("    {line}: {text} [{fault:?}]")),
        }
        sleep(back).await;
        if fault == Fault::LostResponse {
            return Err(refusal(504, ""));
        }
        result.map(|(value, _)| value)
    }
}

impl BucketState {
    /// Chooses the fault of a request, and the times of the request and of its response.
    fn plan_request(&mut self, is_copy: bool) -> (Fault, Duration, Duration) {
        let random = &mut self.random;
        let has_faults = self.faults.one_in > 0;
        // Copies are few, and have the most ways to fail.
        let fault = if has_faults && is_copy && random.one_in(4) {
            Fault::Incomplete
        } else if has_faults && random.one_in(self.faults.one_in) {
            match random.below(6) {
                0 => Fault::Unavailable,
                1 | 2 => Fault::LostResponse,
                3 => Fault::SlowRequest,
                4 => Fault::SlowResponse,
                _ => Fault::Incomplete,
            }
        } else {
            Fault::None
        };
        let mut time = |slow: Fault| {
            let max_ms = if fault == slow { 3000 } else { LATENCY_MAX_MS };
            Duration::from_millis(1 + random.below(max_ms))
        };
        (fault, time(Fault::SlowRequest), time(Fault::SlowResponse))
    }

    fn finish_copies(&mut self) {
        let now_ms = true_ms();
        let is_due = |object: &Object| object.pending.as_ref().is_some_and(|copy| copy.end_ms <= now_ms);
        while let Some((address, _)) = self.objects.iter().find(|(_, object)| is_due(object)) {
            let address = address.clone();
            let mut object = self.objects.remove(&address).unwrap();
            let copy = object.pending.take().unwrap();
            if self.has(&copy.from, &copy.bytes) {
                object.bytes = copy.bytes;
            }
            self.objects.insert(address, object);
        }
    }

    /// Returns true if the object at an address has this content.
    pub(super) fn has(&self, address: &str, bytes: &Bytes) -> bool {
        self.objects
            .get(address)
            .is_some_and(|object| object.bytes == bytes)
    }

    /// Stores or deletes an object for the node.
    pub(super) fn change(&mut self, address: &str, object: Option<Object>) {
        let old = match object {
            Some(object) => self.objects.insert(address.to_owned(), object),
            None => self
                .objects
                .remove(address)
                .inspect(|old| self.deleted.push((address.to_owned(), old.bytes.clone()))),
        };
        if old.is_some_and(|old| old.is_foreign && !old.is_given_up) {
            self.changed_foreign = Some(address.to_owned());
        }
    }

    /// Returns the objects below a directory, with their keys from there on.
    pub(super) fn below(&self, directory: &str) -> impl Iterator<Item = (&str, &Object)> {
        // `0` follows the slash.
        let objects = self
            .objects
            .range(format!("{directory}/")..format!("{directory}0"));
        let skipped = directory.len() + 1;
        objects.map(move |(address, object)| (&address[skipped..], object))
    }
}

/// Returns the host of a target, which has one bucket.
pub(super) fn host_of(settings: &TargetSettings) -> &str {
    match &settings.kind {
        TargetKind::S3(target) => target.endpoint.as_ref().unwrap().trim_start_matches("https://"),
        TargetKind::Sftp(target) => &target.host,
        other => panic!("the simulation has no target {other:?}"),
    }
}

/// Returns false for an address at a server with files.
pub(super) fn has_metadata(address: &str) -> bool {
    !address.starts_with("sftp")
}

/// Joins the parts of an address that are not empty.
pub(super) fn join(parts: &[&str]) -> String {
    let parts = parts.iter().map(|part| part.trim_matches('/'));
    parts
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("/")
}
