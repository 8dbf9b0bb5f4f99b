//! Tells a restore which objects exist, with one request for a thousand.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::{RegistryCache, SecretBox};
use filegrid_common::registry::Registry;
use filegrid_lifecycle::object_info::{ObjectInfo, plain_etag};
use filegrid_targets::{OpenTarget, TargetError, Targets};
use filegrid_tree::{AssociationId, RemoteContent};
use futures::TryStreamExt as _;
use object_store::path::Path;
use tokio::time::timeout;
use uuid::Uuid;

use super::RestoreOptions;
use crate::backups::Failure;

/// Longest wait for a reply. The restored node searches a silent target later.
const REPLY_TIMEOUT: Duration = Duration::from_secs(20);

/// Listings of the targets of one association after the other.
pub(super) struct Listings<'a> {
    options: &'a RestoreOptions<'a>,
    pub targets: Arc<Targets>,
    /// ID of the target with the rounds, and true if each association has a directory there.
    source: (Uuid, bool),
    association: AssociationId,
    /// Directories whose listing is complete.
    listed: HashSet<(Uuid, String)>,
    /// Hashes of their objects, with and without the entity tag. Millions of keys would not fit the memory.
    objects: HashSet<u64>,
    hasher: RandomState,
    /// Targets that have failed, each with the cause.
    pub failures: BTreeMap<Uuid, TargetError>,
}

impl<'a> Listings<'a> {
    /// Opens the targets of a registry, with a cache in an empty directory. `source` has the rounds.
    pub(super) fn new(
        options: &'a RestoreOptions<'a>,
        (registry, secrets): (&Registry, &Arc<SecretBox>),
        source: Uuid,
        directory: &std::path::Path,
    ) -> Result<Self, Failure> {
        let cache = RegistryCache::open(directory, || Ok(registry.clone()))?;
        let operators = registry.resource(AssociationId::NIL, source);
        Ok(Self {
            options,
            targets: (options.open_targets)(&cache, secrets)?,
            source: (
                source,
                operators.is_some_and(|target| target.reserved_for().is_none()),
            ),
            association: AssociationId::NIL,
            listed: HashSet::new(),
            objects: HashSet::new(),
            hasher: RandomState::new(),
            failures: BTreeMap::new(),
        })
    }

    pub(super) fn begin(&mut self, association: AssociationId) {
        (self.association, self.listed, self.objects) = (association, HashSet::new(), HashSet::new());
    }

    /// Returns the ID of the target with the rounds.
    pub(super) fn source(&self) -> Uuid {
        self.source.0
    }

    /// Returns true if a listing had the object with this size, and with its entity tag if it names one.
    pub(super) fn has(&self, object: &RemoteContent, size: u64) -> bool {
        self.objects.contains(&self.hasher.hash_one((object, size)))
    }

    /// Returns true if the objects of a target tell which file they contain.
    pub(super) fn has_metadata(&self, target: Uuid) -> bool {
        self.open(target)
            .map_or(true, |(target, _)| target.has_metadata())
    }

    /// Lists a directory of a target unless that was done, and passes on its objects.
    ///
    /// False after a failure.
    pub(super) async fn list(
        &mut self,
        target: Uuid,
        directory: &str,
        visit: &mut dyn FnMut(&RemoteContent, u64),
    ) -> bool {
        let place = (target, directory.to_owned());
        if self.listed.contains(&place) || self.failures.contains_key(&target) {
            return self.listed.contains(&place);
        }
        match self.read(target, directory, visit).await {
            Ok(()) => self.listed.insert(place),
            Err(error) => {
                self.failures.insert(target, error);
                false
            }
        }
    }

    async fn read(
        &mut self,
        id: Uuid,
        directory: &str,
        visit: &mut dyn FnMut(&RemoteContent, u64),
    ) -> Result<(), TargetError> {
        let (target, prefix) = self.open(id)?;
        let directory = Path::parse(format!("{prefix}{directory}")).map_err(object_store::Error::from)?;
        let mut objects = target
            .store
            .list(Some(&directory).filter(|directory| !directory.is_root()));
        while let Some(listed) = in_time(objects.try_next()).await?? {
            let mut object = RemoteContent {
                target: id.into_bytes(),
                key: listed
                    .location
                    .as_ref()
                    .strip_prefix(&prefix)
                    .unwrap_or_default()
                    .to_owned(),
                etag: None,
            };
            self.objects.insert(self.hasher.hash_one((&object, listed.size)));
            object.etag = listed.e_tag.as_deref().map(|etag| plain_etag(etag).to_owned());
            self.objects.insert(self.hasher.hash_one((&object, listed.size)));
            visit(&object, listed.size);
            (self.options.progress)(format_args!(
                "Listed {} objects of {}",
                self.objects.len() / 2,
                self.association
            ));
        }
        Ok(())
    }

    /// Reads the metadata of an object; `None` also after a failure.
    pub(super) async fn look(&mut self, object: &RemoteContent) -> Option<ObjectInfo> {
        let id = Uuid::from_bytes(object.target);
        let (target, location) = self.address_of(object).ok()?;
        let found = in_time(ObjectInfo::read(&target, &location)).await.flatten();
        found
            .map_err(|error| {
                self.failures
                    .extend(error.is_target_wide().then_some((id, error)))
            })
            .ok()?
    }

    /// Returns the target of an object, and its key there.
    pub(super) fn address_of(&self, object: &RemoteContent) -> Result<(Arc<OpenTarget>, Path), TargetError> {
        let id = Uuid::from_bytes(object.target);
        if let Some(error) = self.failures.get(&id) {
            return Err(error.clone());
        }
        let (target, prefix) = self.open(id)?;
        let location = Path::parse(prefix + &object.key).map_err(object_store::Error::from)?;
        Ok((target, location))
    }

    /// Returns a target, and the beginning of the association's keys there.
    ///
    /// The operator's address and credentials for the rounds may be newer than those in the registry.
    fn open(&self, id: Uuid) -> Result<(Arc<OpenTarget>, String), TargetError> {
        let (source, is_shared) = self.source;
        if id != source {
            return Ok((self.targets.open_to_read(self.association, id)?, String::new()));
        }
        let prefix = if is_shared {
            format!("{}/", self.association)
        } else {
            String::new()
        };
        Ok((Arc::clone(self.options.target), prefix))
    }
}

pub(super) async fn in_time<T>(reply: impl Future<Output = T>) -> Result<T, TargetError> {
    timeout(REPLY_TIMEOUT, reply)
        .await
        .map_err(|_| TargetError::temporary("the target does not answer"))
}
