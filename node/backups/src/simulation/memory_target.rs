//! Storage target in memory: an object store with metadata, or a server with files.

use std::fmt;

use async_trait::async_trait;
use bytes::Bytes;
use chrono::DateTime;
use filegrid_targets::{GuardedBucket, MTIME_ATTRIBUTE, SimulatedStore, TargetKind, TargetSettings, refusal};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult,
    MultipartId, MultipartUpload, ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions,
    PutPayload, PutResult, RenameOptions, Result,
};

use super::buckets::{BucketState, Buckets, ClaimReads, Fault, Object, PendingCopy, host_of, join};
use super::clock_leaps::true_ms;
use super::guarded_target::Conditions;
use super::trace::show;

/// Objects on a page of a listing. Few, so that objects change during a listing.
const PAGE_COUNT: usize = 8;
/// Time that a store needs to restore a cold object.
const RESTORE_MS: i64 = 1_800_000;

/// Objects below the prefix of a target.
#[derive(Debug, Clone)]
pub(super) struct MemoryTarget {
    pub(super) buckets: Buckets,
    /// Host and prefix.
    place: String,
    /// False for a server with files, which keeps only their modification time.
    has_metadata: bool,
}

impl MemoryTarget {
    pub(super) fn new(buckets: &Buckets, settings: &TargetSettings, prefix: &Path) -> Self {
        Self {
            buckets: buckets.clone(),
            place: join(&[host_of(settings), prefix.as_ref()]),
            has_metadata: matches!(settings.kind, TargetKind::S3(_)),
        }
    }

    pub(super) fn address(&self, location: &Path) -> String {
        join(&[&self.place, location.as_ref()])
    }

    fn new_object(&self, bytes: Bytes, attributes: Attributes) -> Object {
        let written_ms = true_ms();
        let mtime = attributes.get(&Attribute::Metadata(MTIME_ATTRIBUTE.into()));
        let mtime = mtime.filter(|_| !self.has_metadata);
        Object {
            bytes,
            modified_s: mtime.map_or(written_ms, |mtime| mtime.parse().unwrap()) / 1000,
            attributes: if self.has_metadata {
                attributes
            } else {
                Attributes::new()
            },
            written_ms,
            ..Object::default()
        }
    }

    pub(super) fn describe(&self, location: Path, object: &Object) -> ObjectMeta {
        let size = object.bytes.len() as u64;
        let e_tag = if self.has_metadata {
            format!("\"{}\"", object.etag())
        } else {
            format!("{size:x}-{:x}", object.modified_s)
        };
        ObjectMeta {
            location,
            last_modified: DateTime::from_timestamp(object.modified_s, 0).unwrap(),
            size,
            e_tag: Some(e_tag),
            version: None,
        }
    }

    /// Returns the objects of a directory after a key.
    async fn list_page(&self, directory: &Path, after: &str) -> Result<Vec<ObjectMeta>> {
        let address = self.address(directory);
        let list = |state: &mut BucketState, _| {
            let objects = state.below(&address);
            let objects = objects.map(|(key, object)| (join(&[directory.as_ref(), key]), object));
            let objects = objects.filter(|(key, _)| key.as_str() > after).take(PAGE_COUNT);
            let page = objects.map(|(key, object)| self.describe(Path::parse(key).unwrap(), object));
            let page: Vec<_> = page.collect();
            let text = format!("{} objects", page.len());
            Ok((page, text))
        };
        self.buckets.request(format!("LIST {address}"), list).await
    }
}

fn find<'s>(state: &'s BucketState, address: &str) -> Result<&'s Object> {
    state.objects.get(address).ok_or_else(|| Error::NotFound {
        path: address.to_owned(),
        source: "no such key".into(),
    })
}

fn find_readable<'s>(state: &'s BucketState, address: &str) -> Result<&'s Object> {
    let object = find(state, address)?;
    if object.readable_ms > true_ms() {
        return Err(refusal(403, "InvalidObjectState"));
    }
    Ok(object)
}

/// Returns true for an object with random parts, whose length the trace must not show.
fn is_backup(address: &str) -> bool {
    address.ends_with(".backup") || address.contains("/.filegrid/state/")
}

fn unsupported<T>(operation: &str) -> Result<T> {
    panic!("the simulated store has no operation {operation}")
}

impl fmt::Display for MemoryTarget {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.place)
    }
}

#[async_trait]
impl ObjectStore for MemoryTarget {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        assert_eq!(
            options.mode,
            PutMode::Overwrite,
            "not all stores have conditional writes"
        );
        let (address, bytes) = (self.address(location), Bytes::from(payload));
        let is_backup = is_backup(&address);
        let line = format!(
            "PUT {address} {}",
            if is_backup { String::new() } else { show(&bytes) }
        );
        let put = |state: &mut BucketState, _| {
            let object = self.new_object(bytes, options.attributes);
            let result = PutResult {
                e_tag: self.describe(location.clone(), &object).e_tag,
                version: None,
                extensions: Default::default(),
            };
            state.change(&address, Some(object));
            Ok((result, "ok".to_owned()))
        };
        self.buckets.request(line, put).await
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        unsupported("put_multipart_opts")
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let address = self.address(location);
        if address.contains("/.filegrid/epochs/") {
            let state = self.buckets.state();
            match state.claim_reads {
                ClaimReads::Skipped => find(&state, &address).map(drop)?,
                ClaimReads::Ordinary => {}
                ClaimReads::Failing(status, code) => return Err(refusal(status, code)),
            }
        }
        let line = format!("{} {address}", if options.head { "HEAD" } else { "GET" });
        let get = |state: &mut BucketState, fault| {
            let object = if options.head {
                find(state, &address)?
            } else {
                find_readable(state, &address)?
            };
            let mut meta = self.describe(location.clone(), object);
            if state.guarded.hides_changes {
                meta.e_tag = options.if_match.clone().or(meta.e_tag);
            }
            if state.guarded.conditions != Conditions::Ignored {
                options.check_preconditions(&meta)?;
            }
            let range = options
                .range
                .as_ref()
                .map_or(Ok(0..meta.size), |range| range.as_range(meta.size));
            let range = range.map_err(|_| refusal(416, "InvalidRange"))?;
            let [start, end] = [range.start, range.end].map(|at| usize::try_from(at).unwrap());
            let body = match fault {
                _ if options.head => Vec::new(),
                Fault::Incomplete => vec![
                    Ok(object.bytes.slice(start..start.midpoint(end))),
                    Err(refusal(504, "")),
                ],
                _ => vec![Ok(object.bytes.slice(start..end))],
            };
            let result = GetResult {
                payload: GetResultPayload::Stream(stream::iter(body).boxed()),
                meta,
                range,
                attributes: object.attributes.clone(),
                extensions: Default::default(),
            };
            let is_backup = is_backup(&address);
            Ok((
                result,
                if is_backup {
                    "ok".to_owned()
                } else {
                    show(&object.bytes)
                },
            ))
        };
        self.buckets.request(line, get).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let target = self.clone();
        let delete = move |location: Path| {
            let (buckets, address) = (target.buckets.clone(), target.address(&location));
            async move {
                let delete = |state: &mut BucketState, _| {
                    if state.faults.refuses_deletes {
                        return Err(refusal(403, "AccessDenied"));
                    }
                    state.change(&address, None);
                    Ok((location, "ok".to_owned()))
                };
                buckets.request(format!("DELETE {address}"), delete).await
            }
        };
        locations.and_then(delete).boxed()
    }

    fn list(&self, directory: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(directory, &Path::default())
    }

    fn list_with_offset(
        &self,
        directory: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let (target, directory) = (self.clone(), directory.cloned().unwrap_or_default());
        let pages = stream::try_unfold(Some(offset.to_string()), move |after| {
            let (target, directory) = (target.clone(), directory.clone());
            async move {
                let Some(after) = after else { return Ok(None) };
                let page = target.list_page(&directory, &after).await?;
                let next = page.get(PAGE_COUNT - 1).map(|last| last.location.to_string());
                Ok::<_, Error>(Some((stream::iter(page).map(Ok), next)))
            }
        });
        pages.try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        unsupported("list_with_delimiter")
    }

    async fn copy_opts(&self, from: &Path, to: &Path, _: CopyOptions) -> Result<()> {
        let (from, to) = (self.address(from), self.address(to));
        let copy = |state: &mut BucketState, fault| {
            let source = find_readable(state, &from)?;
            let mut object = self.new_object(source.bytes.clone(), source.attributes.clone());
            let mut text = show(&object.bytes);
            if fault == Fault::Incomplete {
                if state.random.one_in(2) {
                    return Ok(((), "an error document with the status 200".to_owned()));
                }
                object.pending = Some(PendingCopy {
                    from: from.clone(),
                    bytes: std::mem::take(&mut object.bytes),
                    end_ms: object.written_ms + state.random.below(3000).cast_signed(),
                });
                text += " is pending";
            }
            state.change(&to, Some(object));
            Ok(((), text))
        };
        self.buckets.request(format!("COPY {from} to {to}"), copy).await
    }

    async fn rename_opts(&self, from: &Path, to: &Path, _: RenameOptions) -> Result<()> {
        assert!(!self.has_metadata, "object stores cannot rename");
        let (from, to) = (self.address(from), self.address(to));
        let rename = |state: &mut BucketState, _| {
            let object = Object {
                written_ms: true_ms(),
                ..find(state, &from)?.clone()
            };
            let text = show(&object.bytes);
            state.change(&from, None);
            state.change(&to, Some(object));
            Ok(((), text))
        };
        self.buckets
            .request(format!("RENAME {from} to {to}"), rename)
            .await
    }
}

/// All files of the simulation are shorter than a part.
#[async_trait]
impl MultipartStore for MemoryTarget {
    async fn create_multipart(&self, _: &Path) -> Result<MultipartId> {
        unsupported("create_multipart")
    }

    async fn put_part(&self, _: &Path, _: &MultipartId, _: usize, _: PutPayload) -> Result<PartId> {
        unsupported("put_part")
    }

    async fn complete_multipart(&self, _: &Path, _: &MultipartId, _: Vec<PartId>) -> Result<PutResult> {
        unsupported("complete_multipart")
    }

    async fn abort_multipart(&self, _: &Path, _: &MultipartId) -> Result<()> {
        unsupported("abort_multipart")
    }
}

#[async_trait]
impl SimulatedStore for MemoryTarget {
    fn guarded(&self) -> Option<&dyn GuardedBucket> {
        self.has_metadata.then_some(self)
    }

    async fn restore(&self, location: &Path) -> Result<()> {
        let address = self.address(location);
        let restore = |state: &mut BucketState, _| {
            let readable_ms = find(state, &address)?.readable_ms.min(true_ms() + RESTORE_MS);
            state.objects.get_mut(&address).unwrap().readable_ms = readable_ms;
            Ok(((), "ok".to_owned()))
        };
        self.buckets.request(format!("RESTORE {address}"), restore).await
    }
}
