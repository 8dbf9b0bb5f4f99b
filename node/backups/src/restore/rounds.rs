//! Reads the rounds at a target, up to the last intact state of each stream, or to that of a moment.

use std::collections::BTreeMap;

use filegrid_auth::SecretBox;
use filegrid_common::calendar::rfc3339;
use filegrid_common::registry::Registry;
use filegrid_store::kv::{KvBatch, KvStore};
use filegrid_store::saved_rows::{take_rows, with_prefix};
use filegrid_tree::AssociationId;
use futures::{StreamExt as _, stream};

use super::RestoreOptions;
use super::earlier_versions::keep_replaced;
use crate::backups::Failure;
use crate::backups::registry_rows::decode_registry;
use crate::backups::round::{DIRECTORY, Edit, Header, Round, RoundName, Stream};
use crate::backups::series::{fetch_round, list_rounds};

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
    /// Oldest series of each stream that it has seen.
    pub oldest: BTreeMap<Stream, u64>,
    /// [`Header::saved_until_ms`] of each node's last registry.
    saved_until: BTreeMap<u64, i64>,
    /// Time of the last round that is read, in Unix milliseconds; `None` for the newest one.
    pub until_ms: Option<i64>,
}

impl<'a> RoundReader<'a> {
    pub(super) fn new(options: &'a RestoreOptions<'a>, secrets: &'a SecretBox) -> Self {
        Self {
            options,
            secrets,
            skipped: Vec::new(),
            series: BTreeMap::new(),
            oldest: BTreeMap::new(),
            saved_until: BTreeMap::new(),
            until_ms: None,
        }
    }

    /// Returns the newest registry; `None` if the target has no usable one.
    pub(super) async fn find_registry(&mut self) -> Result<Option<SavedRegistry>, Failure> {
        for name in list_rounds(self.options.target, None).await? {
            self.oldest.entry(name.stream).or_insert(name.series);
            if let Stream::Association(key) = name.stream {
                self.series.insert(key, name.series);
            }
        }
        let wanted = self.options.node;
        let (found, mut skipped) = self.read_registries().await?;
        let signs = found
            .iter()
            .filter_map(|one| Some((one.header.node, one.header.saved_until_ms?)));
        self.saved_until = signs.collect();
        let chosen = choose(found, wanted)?;
        // The rounds of other installations and of former nodes say nothing about this backup.
        skipped.retain(|node, _| match &chosen {
            Some(chosen) => chosen.has_node(*node),
            None => wanted.is_none_or(|wanted| wanted == *node),
        });
        self.skipped = skipped.into_values().flatten().collect();
        Ok(chosen)
    }

    /// Tells a person why no registry was found.
    pub(super) fn describe_absence(&self) -> String {
        match self.skipped.first() {
            Some(cause) => format!("cannot use {cause}"),
            None => format!(
                "the target has no rounds below {DIRECTORY}; check its bucket and prefix, or restore an older \
                 kind of backup as a server, without --at and --export"
            ),
        }
    }

    /// Returns the registry that the installation of `newest` had at [`Self::until_ms`].
    pub(super) async fn find_earlier_registry(
        &mut self,
        newest: &SavedRegistry,
    ) -> Result<Option<SavedRegistry>, Failure> {
        let (mut found, mut skipped) = self.read_registries().await?;
        found.retain(|earlier| earlier.is_related(newest));
        let chosen = choose_newest(found);
        skipped.retain(|node, _| chosen.as_ref().unwrap_or(newest).has_node(*node));
        self.skipped = skipped.into_values().flatten().collect();
        Ok(chosen)
    }

    /// Returns the registry of each node, and the rounds of each that cannot be used.
    async fn read_registries(&mut self) -> Result<(Vec<SavedRegistry>, BTreeMap<u64, Vec<String>>), Failure> {
        let mut found = Vec::new();
        let mut skipped = BTreeMap::new();
        self.skipped.clear();
        for stream in self.oldest.keys().copied().collect::<Vec<_>>() {
            let Stream::Registry(node) = stream else { continue };
            if let Some((header, rows)) = self.read_prefix(stream, &[]).await? {
                let (registry, files) = decode_registry(rows)?;
                found.push(SavedRegistry {
                    header,
                    stream,
                    registry,
                    files,
                });
            }
            skipped.insert(node, std::mem::take(&mut self.skipped));
        }
        Ok((found, skipped))
    }

    /// Returns the time up to which all nodes have saved their associations, if any has told that.
    pub(super) fn saved_until_ms(&self, newest: &SavedRegistry) -> Option<i64> {
        let associations = newest.registry.associations().map(|state| state.association());
        let homes = associations.filter_map(|one| Some(one.home.filter(|_| !one.retired)?.node));
        let nodes = homes.chain([newest.header.node]);
        nodes
            .filter_map(|node| self.saved_until.get(&node).copied())
            .min()
    }

    /// Returns the header of the last intact state of a stream, and those of its rows that have a prefix.
    pub(super) async fn read_prefix(
        &mut self,
        stream: Stream,
        wanted: &[u8],
    ) -> Result<Option<(Header, BTreeMap<Vec<u8>, Vec<u8>>)>, Failure> {
        let mut rows = BTreeMap::new();
        let mut apply = |edits: Vec<Edit>, _| {
            for edit in edits {
                match edit {
                    Edit::Put(key, value) if key.starts_with(wanted) => drop(rows.insert(key, value)),
                    Edit::Put(..) => {}
                    Edit::Delete(key) => drop(rows.remove(&key)),
                    Edit::Clear(prefix) => rows.retain(|key, _| !key.starts_with(&prefix)),
                }
            }
            Ok(())
        };
        Ok(self
            .replay(stream, &mut apply)
            .await?
            .map(|header| (header, rows)))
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

    /// Passes on the newest series whose full round is usable, up to a damaged or too late round.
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
            // A series has the time of its start, unless that was before the name of its predecessor.
            let is_dated = lasts
                .last_key_value()
                .is_some_and(|(before, _)| before + 1 < last.series);
            if is_dated && self.is_too_late(last.series.cast_signed()) {
                continue;
            }
            let series = stream::iter(0..=last.number).map(|number| RoundName { number, ..last });
            let mut rounds = series
                .map(async |name| (name, fetch_round(target, name).await))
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
                if self.is_too_late(round.header.taken_ms) {
                    break;
                }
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

    fn is_too_late(&self, time_ms: i64) -> bool {
        self.until_ms.is_some_and(|until_ms| time_ms > until_ms)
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
    let newest = found.iter().max_by_key(|saved| saved.header.taken_ms);
    if node.is_none() && newest.is_some_and(|newest| !found.iter().all(|other| other.is_related(newest))) {
        found.sort_by_key(|saved| saved.header.taken_ms);
        return Err(super::several_nodes(found.iter().map(SavedRegistry::describe)));
    }
    Ok(choose_newest(found))
}

fn choose_newest(mut found: Vec<SavedRegistry>) -> Option<SavedRegistry> {
    found.sort_by_key(|saved| saved.header.taken_ms);
    let newest = found.pop()?;
    // Clocks differ, and revisions begin again when the members are restored.
    found.retain(|other| {
        newest.has_node(other.header.node) && newest.header.taken_ms - other.header.taken_ms < SAME_TIME_MS
    });
    let all = found.into_iter().chain([newest]);
    all.max_by_key(|saved| saved.registry.revision())
}
