//! Requests of a bucket mirror to a store in memory.
//!
//! It may ignore their conditions or receive them late.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use async_trait::async_trait;
use bytes::Bytes;
use filegrid_targets::{BucketAbilities, GuardedBucket, ListedPage, TargetError, refusal};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use object_store::multipart::PartId;
use object_store::path::Path;
use object_store::{Attributes, MultipartId, ObjectMeta, PutPayload};

use super::buckets::{BucketState, Buckets, Fault, Object, join};
use super::clock_leaps::true_ms;
use super::memory_target::MemoryTarget;
use super::trace::show;

/// Objects on a page of a listing.
const PAGE_COUNT: usize = 4;

/// Conditions that a store honours.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Conditions {
    #[default]
    All,
    /// Those of uploads and reads, but not those of copies and deletes.
    OfUploads,
    Ignored,
}

/// Habits of the store of a bucket mirror, and the past of its objects.
#[derive(Debug, Default)]
pub(super) struct GuardedState {
    pub(super) conditions: Conditions,
    /// True if equal contents get different entity tags.
    pub(super) has_unique_tags: bool,
    /// True if a read gets the entity tag that it asks for, which is the same as a reader that checks none.
    pub(super) hides_changes: bool,
    /// True if no listing lags behind the objects.
    pub(super) has_consistent_listings: bool,
    /// True if all pages of a listing show the time of the first one, as at MinIO.
    pub(super) prepares_listings: bool,
    /// Addresses and contents that the node has written, in their order.
    pub(super) arrivals: Vec<(String, Bytes)>,
    /// Requests that are on their way although the node has stopped waiting.
    pub(super) late: Vec<Request>,
    /// Contents that each address has had.
    pub(super) written: BTreeSet<(String, Bytes)>,
    /// Those for whose end the node is not to blame, with the `epoch` of that end.
    pub(super) destroyed: BTreeMap<(String, Bytes), u32>,
    /// Number of the moments at which the node was idle.
    pub(super) epoch: u32,
    serial: u32,
}

/// Request that changes an object.
#[derive(Debug)]
pub(super) struct Request {
    address: String,
    /// Entity tag that the object must have; `None` if there must be none.
    expected: Option<String>,
    method: Method,
}

#[derive(Debug)]
enum Method {
    Put(Bytes, Attributes),
    /// With address and entity tag of the original.
    Copy(String, String, Attributes),
    Delete,
}

/// Request on its way. It becomes a late one if its sender gives up or crashes.
struct Travelling<'a>(&'a Buckets, Option<Request>);

impl Drop for Travelling<'_> {
    fn drop(&mut self) {
        self.0.state().guarded.late.extend(self.1.take());
    }
}

impl fmt::Display for Request {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.method {
            Method::Put(bytes, _) => write!(formatter, "PUT {} {}", self.address, show(bytes)),
            Method::Copy(from, ..) => write!(formatter, "COPY {from} to {}", self.address),
            Method::Delete => write!(formatter, "DELETE {}", self.address),
        }
    }
}

impl BucketState {
    /// Executes a request, and returns the new entity tag; `None` if a condition has failed.
    pub(super) fn execute(&mut self, request: Request) -> Option<String> {
        let is_strict = match self.guarded.conditions {
            Conditions::All => true,
            Conditions::OfUploads => matches!(request.method, Method::Put(..)),
            Conditions::Ignored => false,
        };
        let content = match request.method {
            Method::Put(bytes, attributes) => Some((bytes, attributes)),
            Method::Copy(from, etag, attributes) => {
                let original = self
                    .objects
                    .get(&from)
                    .filter(|from| !is_strict || from.etag() == etag)?;
                Some((original.bytes.clone(), attributes))
            }
            Method::Delete => None,
        };
        let old = self.objects.get(&request.address);
        if old.map(Object::etag) != request.expected && (old.is_some() || content.is_some()) {
            if is_strict {
                return None;
            }
            // No client of such a store can prevent this.
            if old.is_some_and(|old| old.is_foreign) {
                self.destroy(&request.address);
            }
        }
        self.objects.remove(&request.address);
        Some(content.map_or_else(String::new, |content| {
            self.write(&request.address, content, false)
        }))
    }

    /// Stores an object, and returns its entity tag.
    pub(super) fn write(
        &mut self,
        address: &str,
        (bytes, attributes): (Bytes, Attributes),
        is_foreign: bool,
    ) -> String {
        self.guarded.serial += u32::from(self.guarded.has_unique_tags);
        self.guarded.written.insert((address.to_owned(), bytes.clone()));
        if !is_foreign {
            self.guarded.arrivals.push((address.to_owned(), bytes.clone()));
        }
        let object = Object {
            bytes,
            attributes,
            is_foreign,
            modified_s: true_ms() / 1000,
            serial: self.guarded.serial,
            ..Object::default()
        };
        let etag = object.etag();
        self.objects.insert(address.to_owned(), object);
        etag
    }

    /// Removes an object through no fault of the node.
    pub(super) fn destroy(&mut self, address: &str) {
        if let Some(object) = self.objects.remove(address) {
            self.guarded
                .destroyed
                .insert((address.to_owned(), object.bytes), self.guarded.epoch);
        }
    }
}

fn etag_of(object: &ObjectMeta) -> String {
    object.e_tag.as_ref().unwrap().trim_matches('"').to_owned()
}

impl MemoryTarget {
    async fn send(
        &self,
        key: &Path,
        replaced: Option<&ObjectMeta>,
        method: Method,
    ) -> Result<String, TargetError> {
        let request = Request {
            address: self.address(key),
            expected: replaced.map(etag_of),
            method,
        };
        let line = request.to_string();
        let mut travelling = Travelling(&self.buckets, Some(request));
        let arrive = |state: &mut BucketState, fault| {
            let request = travelling.1.take_if(|_| fault != Fault::Incomplete);
            let etag = state.execute(request.ok_or_else(|| refusal(504, ""))?);
            let text = if etag.is_some() { "ok" } else { "412" };
            Ok((etag, text.to_owned()))
        };
        match self.buckets.request(line, arrive).await {
            Ok(etag) => etag.ok_or_else(TargetError::changed),
            Err(error) => {
                let is_down = self.buckets.state().faults.is_down;
                let has_no_effect = travelling.1.take_if(|_| is_down).is_some();
                Err(TargetError::from(error).with_no_effect(has_no_effect))
            }
        }
    }

    /// Returns the objects of a directory after a key, and the position from which more follow.
    async fn page_at(
        &self,
        directory: &Path,
        position: ListPosition,
    ) -> Result<(ListedPage, Option<ListPosition>), TargetError> {
        let address = self.address(directory);
        let list = |state: &mut BucketState, fault| {
            let mut objects = position.prepared.unwrap_or_else(|| {
                let keys = state
                    .below(&address)
                    .map(|(key, object)| (join(&[directory.as_ref(), key]), object));
                let keys = keys.filter(|(key, _)| *key > position.after);
                Vec::from_iter(keys.map(|(key, object)| self.describe(Path::parse(key).unwrap(), object)))
            });
            let rest = objects.split_off(objects.len().min(PAGE_COUNT));
            let next = objects.get(PAGE_COUNT - 1).map(|last| ListPosition {
                after: last.location.to_string(),
                prepared: state.guarded.prepares_listings.then_some(rest),
            });
            // The index of the store lags behind its objects.
            objects.pop_if(|_| fault == Fault::Incomplete && !state.guarded.has_consistent_listings);
            let text = Vec::from_iter(objects.iter().map(|object| object.location.as_ref())).join(" ");
            Ok((
                (
                    ListedPage {
                        objects,
                        ..ListedPage::default()
                    },
                    next,
                ),
                text,
            ))
        };
        let page = self.buckets.request(format!("LIST {address}"), list).await?;
        self.buckets.delay_page().await;
        Ok(page)
    }
}

/// Place in a listing.
#[derive(Default)]
struct ListPosition {
    after: String,
    /// The objects of all later pages, if the store has prepared them.
    prepared: Option<Vec<ObjectMeta>>,
}

#[async_trait]
impl GuardedBucket for MemoryTarget {
    async fn put(
        &self,
        key: &Path,
        payload: PutPayload,
        attributes: Attributes,
        replaced: Option<&ObjectMeta>,
    ) -> Result<String, TargetError> {
        self.send(key, replaced, Method::Put(payload.into(), attributes))
            .await
    }

    async fn complete(
        &self,
        _: &Path,
        _: &MultipartId,
        _: Vec<PartId>,
        _: Option<&ObjectMeta>,
    ) -> Result<String, TargetError> {
        panic!("all files of the simulation are shorter than a part")
    }

    async fn copy(
        &self,
        from: &ObjectMeta,
        to: &Path,
        attributes: Attributes,
        replaced: Option<&ObjectMeta>,
    ) -> Result<String, TargetError> {
        let copy = Method::Copy(self.address(&from.location), etag_of(from), attributes);
        self.send(to, replaced, copy).await
    }

    async fn delete(&self, object: &ObjectMeta) -> Result<(), TargetError> {
        self.send(&object.location, Some(object), Method::Delete)
            .await
            .map(drop)
    }

    fn list(&self, directory: &Path) -> BoxStream<'static, Result<ListedPage, TargetError>> {
        let (target, directory) = (self.clone(), directory.clone());
        let pages = stream::try_unfold(Some(ListPosition::default()), move |position| {
            let (target, directory) = (target.clone(), directory.clone());
            async move {
                let Some(position) = position else { return Ok(None) };
                target.page_at(&directory, position).await.map(Some)
            }
        });
        pages.boxed()
    }

    async fn probe(&self) -> Result<BucketAbilities, TargetError> {
        let probe = |state: &mut BucketState, _| Ok((state.guarded.conditions, "ok".to_owned()));
        let conditions = self.buckets.request("probe".to_owned(), probe).await?;
        Ok(BucketAbilities {
            refusal: None,
            guards_writes: conditions != Conditions::Ignored,
            guards_all: conditions == Conditions::All,
        })
    }
}
