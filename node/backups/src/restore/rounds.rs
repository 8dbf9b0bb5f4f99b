//! Reads the rounds at a target, up to the last intact state of each stream.

use std::collections::{BTreeMap, BTreeSet};

use filegrid_auth::SecretBox;
use filegrid_common::calendar::rfc3339;
use filegrid_common::registry::Registry;
use filegrid_store::kv::{KvBatch, KvStore};
use filegrid_store::saved_rows::{take_rows, with_prefix};
use filegrid_targets::{OpenTarget, TargetError};
use filegrid_tree::AssociationId;
use futures::{StreamExt as _, stream};
use object_store::ObjectStoreExt as _;

use super::RestoreOptions;
use super::earlier_versions::keep_replaced;
use crate::backups::Failure;
use crate::backups::registry_rows::decode_registry;
use crate::backups::round::{Edit, Header, Round, RoundName, Stream};
use crate::backups::series::list_rounds;

/// Rounds that are fetched at a time.
const FETCHES_MAX_COUNT: usize = 16;
/// Associations by which a message describes an installation.
const NAMED_MAX_COUNT: usize = 3;
/// Time within which the nodes of a cluster save the same registry, by their clocks.
const SAME_TIME_MS: i64 = 300_000;

/// Registry and keys as a node has saved them.
pub(super) struct SavedRegistry {
    pub header: Header,
    /// Rounds that were read at the target of the header.
    pub stream: Stream,
    pub registry: Registry,
    /// Host keys and certificates, by their paths in `DATA`.
    pub files: BTreeMap<String, String>,
}

pub(super) struct RoundReader<'a> {
    pub options: &'a RestoreOptions<'a>,
    secrets: &'a SecretBox,
    /// Rounds that cannot be used, each with its cause.
    pub skipped: Vec<String>,
    /// Newest series of each association that the search for a registry has seen.
    pub series: BTreeMap<AssociationId, u64>,
}

impl<'a> RoundReader<'a> {
    pub(super) fn new(options: &'a RestoreOptions<'a>, secrets: &'a SecretBox) -> Self {
        Self {
            options,
            secrets,
            skipped: Vec::new(),
            series: BTreeMap::new(),
        }
    }

    /// Returns the newest registry; `None` if the target has no usable one.
    pub(super) async fn find_registry(&mut self) -> Result<Option<SavedRegistry>, Failure> {
        let target = self.options.target;
        let names = if target.has_metadata() {
            list_rounds(target, None).await?
        } else {
            BTreeSet::new()
        };
        for name in &names {
            if let Stream::Association(key) = name.stream {
                self.series.insert(key, name.series);
            }
        }
        let node_of = |name: RoundName| {
            if let Stream::Registry(node) = name.stream {
                Some(node)
            } else {
                None
            }
        };
        let (mut found, mut skipped) = (Vec::new(), BTreeMap::new());
        for node in names.into_iter().filter_map(node_of).collect::<BTreeSet<_>>() {
            found.extend(self.read_registry(node).await?);
            skipped.insert(node, std::mem::take(&mut self.skipped));
        }
        let wanted = self.options.node;
        let chosen = choose(found, wanted)?;
        // The rounds of other installations and of former nodes say nothing about this backup.
        skipped.retain(|node, _| match &chosen {
            Some(chosen) => chosen.has_node(*node),
            None => wanted.is_none_or(|wanted| wanted == *node),
        });
        self.skipped = skipped.into_values().flatten().collect();
        Ok(chosen)
    }

    async fn read_registry(&mut self, node: u64) -> Result<Option<SavedRegistry>, Failure> {
        let mut rows = BTreeMap::new();
        let mut apply = |edits: Vec<Edit>, _| {
            for edit in edits {
                match edit {
                    Edit::Put(key, value) => drop(rows.insert(key, value)),
                    Edit::Delete(key) => drop(rows.remove(&key)),
                    Edit::Clear(prefix) => rows.retain(|key, _| !key.starts_with(&prefix)),
                }
            }
            Ok(())
        };
        let stream = Stream::Registry(node);
        let Some(header) = self.replay(stream, &mut apply).await? else {
            return Ok(None);
        };
        let (registry, files) = decode_registry(rows)?;
        Ok(Some(SavedRegistry {
            header,
            stream,
            registry,
            files,
        }))
    }

    /// Returns the header of the last intact round of a stream, and names no damaged one.
    pub(super) async fn read_header(&mut self, stream: Stream) -> Result<Option<Header>, Failure> {
        let skipped_count = self.skipped.len();
        let header = self.replay(stream, &mut |_, _| Ok(())).await;
        self.skipped.truncate(skipped_count);
        header
    }

    /// Writes the last intact state of a stream to a store, and returns the header of its round.
    pub(super) async fn read_rows(
        &mut self,
        stream: Stream,
        rows: &dyn KvStore,
    ) -> Result<Option<Header>, Failure> {
        self.replay(stream, &mut |edits, is_full| apply_edits(rows, edits, is_full))
            .await
    }

    /// Passes on the newest series whose full round is intact, up to its first round that is not.
    ///
    /// `apply` also learns if the edits are those of the full round.
    async fn replay(
        &mut self,
        stream: Stream,
        apply: &mut dyn FnMut(Vec<Edit>, bool) -> Result<(), Failure>,
    ) -> Result<Option<Header>, Failure> {
        let (target, mut header) = (self.options.target, None);
        // Only now: a living installation may have replaced the series since the restore began.
        let names = list_rounds(target, Some(stream)).await?;
        let mut lasts: BTreeMap<_, _> = names.iter().map(|name| (name.series, *name)).collect();
        while header.is_none()
            && let Some((_, last)) = lasts.pop_last()
        {
            let series = stream::iter(0..=last.number).map(|number| RoundName { number, ..last });
            let mut rounds = series
                .map(async |name| (name, fetch(target, name).await))
                .buffered(FETCHES_MAX_COUNT);
            while let Some((name, sealed)) = rounds.next().await {
                let sealed = sealed.map_err(|error| format!("cannot read {name}: {error}"))?;
                let sealed = sealed.ok_or_else(|| "it is missing".to_owned());
                let mut round = match sealed.and_then(|sealed| Round::open(self.secrets, &name, &sealed)) {
                    Ok(round) => round,
                    Err(cause) => {
                        self.skipped.push(format!("{name}: {cause}"));
                        break;
                    }
                };
                while let Some(edits) = round.next_edits()? {
                    (self.options.progress)(format_args!(
                        "Reading round {} of {} of {stream}",
                        name.number + 1,
                        u64::from(last.number) + 1
                    ));
                    apply(edits, name.number == 0)?;
                }
                header = Some(round.header);
            }
        }
        Ok(header)
    }
}

/// Applies edits of a round to a store. Unless it is a full round, keeps the files that they replace.
pub(super) fn apply_edits(rows: &dyn KvStore, edits: Vec<Edit>, is_full: bool) -> Result<(), Failure> {
    let (mut batch, before) = (KvBatch::default(), rows.snapshot());
    for edit in edits {
        match edit {
            Edit::Put(key, value) => {
                if !is_full {
                    keep_replaced(before.as_ref(), &key, &value, &mut batch)?;
                }
                batch.put(key, value);
            }
            Edit::Delete(key) => batch.delete(key),
            Edit::Clear(prefix) => {
                let mut range = with_prefix(prefix);
                while range.0 < range.1 {
                    rows.write(std::mem::take(&mut batch))?;
                    let old = take_rows(rows.snapshot().as_ref(), &mut range)?;
                    old.into_iter().for_each(|(key, _)| batch.delete(key));
                }
            }
        }
    }
    Ok(rows.write(batch)?)
}

async fn fetch(target: &OpenTarget, name: RoundName) -> Result<Option<bytes::Bytes>, TargetError> {
    match target.store.get(&name.location()).await {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        found => Ok(Some(found?.bytes().await?)),
    }
}

impl SavedRegistry {
    /// Returns its node, with what tells a person the installation.
    fn describe(&self) -> (u64, String) {
        let names = self
            .registry
            .associations()
            .map(|state| &state.association().name);
        let names: Vec<_> = names.take(NAMED_MAX_COUNT).collect();
        (
            self.header.node,
            format!(" as of {}, with {names:?}", rfc3339(self.header.taken_ms)),
        )
    }

    fn has_node(&self, node: u64) -> bool {
        node == self.header.node || self.registry.is_taken_over(node) || self.registry.group(node).is_some()
    }

    /// Returns true if both are states of one installation, which may have been restored in between.
    fn is_related(&self, other: &Self) -> bool {
        let mut associations = self.registry.associations().map(|state| state.association().key);
        self.header.target == other.header.target
            || associations.any(|association| other.registry.association_state(association).is_some())
    }
}

/// Chooses the newest registry of the only installation, or of that with a node.
fn choose(mut found: Vec<SavedRegistry>, node: Option<u64>) -> Result<Option<SavedRegistry>, String> {
    found.retain(|saved| node.is_none_or(|node| saved.has_node(node)));
    found.sort_by_key(|saved| saved.header.taken_ms);
    let Some(newest) = found.pop() else {
        return Ok(None);
    };
    if node.is_none() && !found.iter().all(|other| other.is_related(&newest)) {
        return Err(super::several_nodes(
            found.iter().chain([&newest]).map(SavedRegistry::describe),
        ));
    }
    // Clocks differ, and revisions begin again when the members are restored.
    found.retain(|other| {
        newest.has_node(other.header.node) && newest.header.taken_ms - other.header.taken_ms < SAME_TIME_MS
    });
    Ok(found
        .into_iter()
        .chain([newest])
        .max_by_key(|saved| saved.registry.revision()))
}
