//! Fence between an installation and the server that was restored from its backup.
//!
//! Protecting targets and the targets of bucket mirrors are fenced. Each can have a claim, an object with an epoch. A
//! *look* reads the claim, and replaces it if its epoch is below the epoch of the registry.
//!
//! The bucket decides which installation may write, because a restored server and the old machine share nothing else. A
//! lease replaces conditional writes, which cannot depend on a second object.
//!
//! A claim that a tenant can write stops only that association. Epochs are times, so such a claim is ignored if it is
//! over an hour ahead. Otherwise a tenant could exhaust the epochs of the installation.
//!
//! # Ensures
//!
//! A change begins only within [`LEASE`] of the beginning of a look that saw no higher epoch, and not within
//! [`CLAIM_WAIT`] of the writing of the claim.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_common::registry::{NO_NODE, Registry, Resource, ResourceKind};
use filegrid_tree::AssociationId;
use futures::future::{BoxFuture, Shared, WeakShared};
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use object_store::ObjectStoreExt as _;
use object_store::path::Path;
use parking_lot::MutexGuard;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, sleep_until, timeout};
use uuid::Uuid;

use crate::{INTERNAL_DIRECTORY, TargetError, Targets};

/// Time from the beginning of a look in which changes may begin.
const LEASE: Duration = Duration::from_secs(30);
/// Time after a claim in which the leases of other installations expire, and their last requests end.
const CLAIM_WAIT: Duration = Duration::from_secs(60);
/// Interval between two looks, so that changes seldom wait for one.
const LOOK_INTERVAL: Duration = Duration::from_secs(15);
/// Timeout of a look. A longer one would leave nothing of its lease.
const LOOK_TIMEOUT: Duration = Duration::from_secs(25);
/// Time for which a start or a reclaim waits for a bucket that does not respond.
const OUTAGE_WAIT: Duration = Duration::from_secs(5);
/// Delay with which a change of the registry is followed, so that many cost one pass.
const REGISTRY_DELAY: Duration = Duration::from_millis(100);
/// Length above which an object is no claim.
const CLAIM_MAX_BYTES: usize = 1024;
/// Lead over the clock above which an epoch that a tenant can have written is no claim.
///
/// Epochs are times, and stores refuse requests from a clock that is wrong by 15 minutes.
const EPOCH_LEAD_MAX_MS: u64 = 3_600_000;
/// Claims that a reclaim reads at a time.
const READS_MAX_COUNT: usize = 256;

/// Content of a claim, as JSON. The default stands for a missing or invalid one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Claim {
    epoch: u64,
    /// Unix milliseconds.
    #[serde(default)]
    written_at: i64,
}

/// Result of a successful look.
#[derive(Clone, Copy)]
struct Sight {
    claim: Claim,
    /// Revision of the target and epoch of the registry, for which alone the lease holds.
    basis: (u64, u64),
    begun: Instant,
    /// The same time on the wall clock, which also advances while the machine is suspended.
    begun_ms: i64,
    /// End of the wait after the claim.
    ready: Instant,
}

impl Sight {
    fn has_lease(&self, basis: (u64, u64), now: Instant) -> bool {
        let age = Duration::from_millis(clock::now_ms().abs_diff(self.begun_ms));
        self.basis == basis && now < self.begun + LEASE && age < LEASE
    }
}

type Look = BoxFuture<'static, Result<(), TargetError>>;

#[derive(Default)]
struct Looks {
    last: Option<Sight>,
    /// All that need a look share this one. Any of them drives it, and it ends with the last of them.
    running: Option<WeakShared<Look>>,
    /// Basis and time of the last attempt.
    tried: Option<((u64, u64), Instant)>,
    /// True while jobs wait for the first look.
    is_awaited: bool,
    /// Epoch in which the target was found to have changes that the data of this node lacks.
    outdated_in: Option<u64>,
}

struct FencedTarget {
    resource: Arc<Resource>,
    /// True if this node looks at the claim without a change that asks for it.
    is_watched: bool,
    looks: Looks,
}

/// Fenced targets of a node.
#[derive(Default)]
pub(super) struct Fence {
    /// ID of the node; `None` while nothing is fenced.
    node: Option<u64>,
    /// True until a restored server has raised its epoch.
    is_restored: bool,
    /// Version of the registry from which `epoch` and `targets` come.
    version: Option<u64>,
    epoch: u64,
    targets: BTreeMap<Uuid, FencedTarget>,
    /// Mirrors whose files depend on their buckets, whatever their mode is by now.
    bucket_mirrors: BTreeSet<Uuid>,
}

impl Fence {
    fn follow(&mut self, registry: &Registry, node: u64) {
        let is_bucket =
            |mirror: &Resource| mirror.is_bucket_mirror() || self.bucket_mirrors.contains(&mirror.id);
        let (fenced, mut old) = (
            fenced_targets(registry, is_bucket),
            std::mem::take(&mut self.targets),
        );
        self.epoch = registry.epoch();
        for (id, resource) in fenced {
            let tenant = tenant_of(&resource);
            let is_used = node != NO_NODE && (tenant.is_nil() || registry.is_home_node(tenant, node));
            let target = FencedTarget {
                is_watched: is_used && resource.enabled,
                looks: old.remove(&id).map(|old| old.looks).unwrap_or_default(),
                resource,
            };
            self.targets.insert(id, target);
        }
    }

    /// Returns the epochs above the own one that the last looks have seen.
    fn higher_epochs(&self) -> BTreeMap<AssociationId, u64> {
        let mut higher = BTreeMap::new();
        for target in self.targets.values() {
            if let Some(sight) = target.looks.last.filter(|sight| sight.claim.epoch > self.epoch) {
                raise(&mut higher, &target.resource, sight.claim.epoch);
            }
            if target.looks.outdated_in == Some(self.epoch) {
                raise(&mut higher, &target.resource, self.epoch.saturating_add(1));
            }
        }
        higher
    }
}

fn raise(epochs: &mut BTreeMap<AssociationId, u64>, target: &Resource, epoch: u64) {
    let highest = epochs.entry(tenant_of(target)).or_default();
    *highest = epoch.max(*highest);
}

/// Returns the protecting targets, and the targets of the chosen mirrors.
fn fenced_targets(
    registry: &Registry,
    is_chosen: impl Fn(&Resource) -> bool,
) -> BTreeMap<Uuid, Arc<Resource>> {
    let mut targets = BTreeMap::new();
    for resource in registry.resources() {
        if resource.protects() {
            targets.insert(resource.id, Arc::clone(resource));
        } else if resource.kind == ResourceKind::Mirror && is_chosen(resource) {
            let used = resource
                .uses
                .iter()
                .filter_map(|id| registry.usable_resource(resource.association, *id));
            targets.extend(used.map(|target| (target.id, Arc::clone(target))));
        }
    }
    targets
}

/// Returns the association that can write the claim of a target; nil if only the operator can.
fn tenant_of(target: &Resource) -> AssociationId {
    target.reserved_for().unwrap_or(target.association)
}

fn claim_key(target: &Resource) -> Path {
    format!("{INTERNAL_DIRECTORY}/epochs/{}", target.id).into()
}

impl Targets {
    /// Fences the targets of a node from now on, unless it is passive. [`Self::watch_claims`] must follow.
    ///
    /// With `is_restored`, changes at fenced targets wait until then.
    pub fn start_fence(&self, node: u64, is_restored: bool) {
        self.fence.lock().node = (!self.is_read_only).then_some(node);
        let mut fence = self.current_fence();
        fence.is_restored = is_restored;
        for target in fence.targets.values_mut() {
            target.looks.is_awaited = target.is_watched && !is_restored;
        }
        self.publish_epochs(&fence);
    }

    /// Notes if files depend on the bucket of a mirror, which keeps its target fenced in any mode.
    pub fn note_bucket_mirror(&self, mirror: Uuid, is_bucket: bool) {
        let mut fence = self.fence.lock();
        let has_changed = if is_bucket {
            fence.bucket_mirrors.insert(mirror)
        } else {
            fence.bucket_mirrors.remove(&mirror)
        };
        if has_changed {
            fence.version = None;
        }
    }

    /// Lets this node count as superseded for its epoch, because a target has a newer backup.
    ///
    /// Writes no claim, which would also stop the server that has the newer data.
    pub fn note_newer_backup(&self, id: Uuid) {
        let mut fence = self.current_fence();
        let epoch = fence.epoch;
        if let Some(target) = fence.targets.get_mut(&id) {
            target.looks.outdated_in = Some(epoch);
        }
        self.publish_epochs(&fence);
    }

    /// Returns true if any target is fenced.
    #[must_use]
    pub fn has_fenced(&self) -> bool {
        !self.current_fence().targets.is_empty()
    }

    /// Looks regularly at the claims of the targets that this node uses.
    pub async fn watch_claims(self: &Arc<Self>) -> Infallible {
        self.fence.lock().is_restored = false;
        let (mut changes, mut looks) = (self.registry.subscribe(), FuturesUnordered::new());
        let mut patience = Some(clock::monotonic() + OUTAGE_WAIT);
        loop {
            if patience.take_if(|end| *end <= clock::monotonic()).is_some() {
                let mut fence = self.current_fence();
                fence
                    .targets
                    .values_mut()
                    .for_each(|target| target.looks.is_awaited = false);
                self.publish_epochs(&fence);
            }
            let due = self.begin_due_looks(&looks);
            let changed = async {
                changes.next().await;
                sleep(REGISTRY_DELAY).await;
            };
            tokio::select! {
                biased;
                // The jobs that need a target report its failures.
                Some(_) = looks.next() => {}
                () = sleep_until(patience.map_or(due, |end| end.min(due)).into()) => {}
                () = changed => {}
            }
        }
    }

    /// Reads the claims of all nodes' targets, and returns the epochs above the own one by association.
    ///
    /// Writes nothing. The nil association stands for the whole installation.
    pub async fn read_higher_epochs(self: Arc<Self>) -> BTreeMap<AssociationId, u64> {
        let (registry, mut reads) = (self.registry.current(), Vec::new());
        let mut higher = {
            let fence = self.current_fence();
            // Only its home node knows if a mirror still fetches its files back.
            let may_be_bucket = |mirror: &Resource| {
                mirror.uses.iter().any(|id| fence.targets.contains_key(id))
                    || fence
                        .node
                        .is_some_and(|node| !registry.is_home_node(mirror.association, node))
            };
            for target in fenced_targets(&registry, may_be_bucket).into_values() {
                let targets = Arc::clone(&self);
                let read = async move {
                    let claim = timeout(OUTAGE_WAIT, targets.read_claim(&target)).await;
                    (target, claim.ok().and_then(Result::ok).unwrap_or_default())
                };
                reads.push(read.boxed());
            }
            fence.higher_epochs()
        };
        let mut claims = stream::iter(reads).buffer_unordered(READS_MAX_COUNT).boxed();
        while let Some((target, claim)) = claims.next().await {
            if claim.epoch > registry.epoch() {
                raise(&mut higher, &target, claim.epoch);
            }
        }
        higher
    }

    /// Waits until a change at a target may begin.
    pub(super) async fn admit_change(self: &Arc<Self>, id: Uuid) -> Result<(), TargetError> {
        while let Some(wait) = self.next_wait(id)? {
            wait.await?;
        }
        Ok(())
    }

    /// Returns what a change must wait for; `None` if it may begin.
    fn next_wait(self: &Arc<Self>, id: Uuid) -> Result<Option<Look>, TargetError> {
        let mut fence = self.current_fence();
        let (epoch, is_restored) = (fence.epoch, fence.is_restored);
        let Some(target) = fence.targets.get_mut(&id) else {
            return Ok(None);
        };
        if is_restored {
            return Ok(Some(sleep(REGISTRY_DELAY).map(Ok).boxed()));
        }
        if target.looks.outdated_in == Some(epoch) {
            return Err(TargetError::temporary(
                "the target has a newer backup than the data of this server",
            ));
        }
        let (basis, now) = ((target.resource.revision, epoch), clock::monotonic());
        match target.looks.last.filter(|sight| sight.has_lease(basis, now)) {
            None => Ok(Some(self.begin_look(target, epoch).boxed())),
            Some(sight) if sight.claim.epoch > epoch => Err(TargetError::temporary(
                "a server that was restored from a backup has superseded this one at the target",
            )),
            Some(sight) if now < sight.ready => Ok(Some(sleep_until(sight.ready.into()).map(Ok).boxed())),
            Some(_) => Ok(None),
        }
    }

    /// Locks the fence, with the targets of the present registry.
    fn current_fence(&self) -> MutexGuard<'_, Fence> {
        let mut fence = self.fence.lock();
        let version = self.registry.version();
        if let Some(node) = fence.node
            && fence.version.replace(version) != Some(version)
        {
            fence.follow(&self.registry.current(), node);
            self.publish_epochs(&fence);
        }
        fence
    }

    fn publish_epochs(&self, fence: &Fence) {
        let awaited = fence.targets.values().filter(|target| target.looks.is_awaited);
        let awaited = awaited.map(|target| tenant_of(&target.resource)).collect();
        self.registry.note_epochs(fence.higher_epochs(), awaited);
    }

    /// Begins the regular looks that are due, and returns the time of the next one.
    fn begin_due_looks(self: &Arc<Self>, looks: &FuturesUnordered<Shared<Look>>) -> Instant {
        let (mut fence, now) = (self.current_fence(), clock::monotonic());
        let (epoch, mut next) = (fence.epoch, now + LOOK_INTERVAL);
        for target in fence.targets.values_mut().filter(|target| target.is_watched) {
            match target.looks.tried {
                Some((basis, time))
                    if basis == (target.resource.revision, epoch) && now < time + LOOK_INTERVAL =>
                {
                    next = next.min(time + LOOK_INTERVAL);
                }
                _ => looks.push(self.begin_look(target, epoch)),
            }
        }
        next
    }

    /// Returns the running look at a target, or begins one.
    fn begin_look(self: &Arc<Self>, target: &mut FencedTarget, epoch: u64) -> Shared<Look> {
        let (basis, looks) = ((target.resource.revision, epoch), &mut target.looks);
        let earlier = looks.tried.replace((basis, clock::monotonic()));
        if earlier.is_some_and(|(earlier, _)| earlier == basis)
            && let Some(running) = looks.running.as_ref().and_then(WeakShared::upgrade)
        {
            return running;
        }
        let (targets, resource) = (Arc::clone(self), Arc::clone(&target.resource));
        let look = async move {
            let sight = timeout(LOOK_TIMEOUT, targets.look(&resource, epoch)).await;
            let sight =
                sight.unwrap_or_else(|_| Err(TargetError::temporary("the store does not respond in time")));
            targets.note_look(resource.id, basis, sight.as_ref().ok().copied());
            sight.map(drop)
        };
        let look = look.boxed().shared();
        looks.running = look.downgrade();
        look
    }

    fn note_look(&self, id: Uuid, basis: (u64, u64), sight: Option<Sight>) {
        let mut fence = self.current_fence();
        let Some(FencedTarget { looks, .. }) = fence.targets.get_mut(&id) else {
            return;
        };
        // A look on a newer basis has replaced this one.
        if looks.tried.is_none_or(|(tried, _)| tried != basis) {
            return;
        }
        looks.running = None;
        let mut has_news = std::mem::take(&mut looks.is_awaited);
        if let Some(mut sight) = sight {
            match looks.last.filter(|last| last.claim == sight.claim) {
                Some(last) => sight.ready = last.ready,
                None => has_news = true,
            }
            looks.last = Some(sight);
        }
        if has_news {
            self.publish_epochs(&fence);
        }
    }

    async fn look(&self, target: &Resource, epoch: u64) -> Result<Sight, TargetError> {
        let (begun, begun_ms) = (clock::monotonic(), clock::now_ms());
        let mut claim = self.read_claim(target).await?;
        // No installation with a lower epoch knows a target that is younger than the epoch.
        let wait = if claim.epoch < epoch && target.created_at.unsigned_abs() <= epoch {
            claim = Claim {
                epoch,
                written_at: clock::now_ms(),
            };
            let json =
                serde_json::to_vec(&claim).map_err(|error| TargetError::temporary(error.to_string()))?;
            let open = self.open_resource(target.association, target)?;
            open.unfenced.put(&claim_key(target), json.into()).await?;
            CLAIM_WAIT
        } else {
            let age_ms = clock::now_ms().saturating_sub(claim.written_at).max(0);
            CLAIM_WAIT.saturating_sub(Duration::from_millis(age_ms.unsigned_abs()))
        };
        Ok(Sight {
            claim,
            basis: (target.revision, epoch),
            begun,
            begun_ms,
            ready: clock::monotonic() + wait,
        })
    }

    async fn read_claim(&self, target: &Resource) -> Result<Claim, TargetError> {
        let open = self.open_resource(target.association, target)?;
        if !open.has_metadata() {
            return Ok(Claim::default());
        }
        let mut chunks = match open.unfenced.get(&claim_key(target)).await {
            Err(object_store::Error::NotFound { .. }) => return Ok(Claim::default()),
            found => found?.into_stream(),
        };
        let mut json = Vec::new();
        while let Some(chunk) = chunks.try_next().await? {
            if json.len() + chunk.len() > CLAIM_MAX_BYTES {
                return Ok(Claim::default());
            }
            json.extend_from_slice(&chunk);
        }
        let claim: Claim = serde_json::from_slice(&json).unwrap_or_default();
        let is_credible = tenant_of(target).is_nil()
            || claim.epoch <= self.registry.current().epoch()
            || claim.epoch <= clock::now_ms().unsigned_abs() + EPOCH_LEAD_MAX_MS;
        Ok(if is_credible { claim } else { Claim::default() })
    }
}
