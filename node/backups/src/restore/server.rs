//! Builds one server from the rounds of a server or a cluster.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use filegrid_auth::SecretBox;
use filegrid_base::clock;
use filegrid_common::calendar::rfc3339;
use filegrid_common::registry::{Association, Home, Registry, ResourceKind, Row, RowChange};
use filegrid_lifecycle::history::DataHistory;
use filegrid_meta::backup::{SingleServer, create_member};
use filegrid_meta::cluster_state::Producer;
use filegrid_store::Consumer;
use filegrid_store::kv::{FjallStore, KvStore as _};
use filegrid_store::saved_rows::state_ranges;
use filegrid_tree::{AssociationId, keys};

use super::listings::Listings;
use super::locator::Locator;
use super::member_state::MemberState;
use super::rounds::{RoundReader, SavedRegistry};
use super::source::follow_source;
use super::tree::{NewRows, TreeBuilder};
use super::{RestoredAssociation, RestoredData};
use crate::backups::Failure;
use crate::backups::access_rows::{disable, unfit_rows};
use crate::backups::cluster_backup::Manifest;
use crate::backups::round::{Header, Stream};
use crate::recovery::{LostTree, row_of, unsearched_since};

/// Reason for which a resource or webhook is disabled.
const UNFIT: &str = "settings had changed just before a restore, and may not fit the restored files";

struct ServerBuilder<'a, 'o> {
    reader: &'a mut RoundReader<'o>,
    member: Option<&'a MemberState>,
    registry: &'a Registry,
    /// Header of the registry, with the highest numbers of all rounds.
    header: Header,
    /// Rows as the rounds have them.
    saved: FjallStore,
    rows: NewRows,
    listings: Listings<'o>,
    /// Time of the restore in Unix microseconds.
    now_us: u64,
    warnings: Vec<String>,
}

/// Writes the tree and the member to `data`.
///
/// Returns the report, and what the caller has still to write.
pub(super) async fn build(
    reader: &mut RoundReader<'_>,
    SavedRegistry {
        header,
        stream,
        registry,
        files,
    }: SavedRegistry,
    member: Option<&MemberState>,
    secrets: &Arc<SecretBox>,
    data: &Path,
) -> Result<(RestoredData, Manifest), Failure> {
    let (options, scratch, node) = (reader.options, data.join("rounds"), header.node);
    let (keeper, mut registry) = (
        registry.keeper_of_operators().unwrap_or(node),
        for_one_server(&registry, node),
    );
    std::fs::create_dir(&scratch)?;
    let listings = Listings::new(options, (&registry, secrets), header.target, &scratch)?;
    let mut restored = RestoredData::default();
    let source = header.target;
    let targets = (listings.targets.as_ref(), secrets.as_ref());
    follow_source(options, targets, &mut registry, (source, stream), &mut restored).await?;
    let mut builder = ServerBuilder {
        reader,
        member,
        registry: &registry,
        header,
        saved: FjallStore::open(&scratch.join("tree"))?,
        rows: NewRows::create(data)?,
        listings,
        now_us: clock::now_us(),
        warnings: std::mem::take(&mut restored.warnings),
    };
    let mut associations = Vec::new();
    for association in registry
        .associations()
        .map(|state| state.association())
        .filter(|one| !one.retired)
    {
        associations.push(builder.restore_association(association).await?);
        // The bin would lose its files for good.
        if let Some(error) = builder.listings.failures.get(&source) {
            return Err(error.clone().into());
        }
    }
    builder
        .reader
        .read_rows(Stream::Operators(keeper), &builder.saved)
        .await?;
    builder.copy_state(AssociationId::NIL, |_| true)?;
    let ServerBuilder {
        header,
        saved,
        rows,
        listings,
        now_us,
        mut warnings,
        ..
    } = builder;
    warnings.extend(
        listings
            .failures
            .iter()
            .map(|(id, error)| format!("Cannot read the target {id}: {error}")),
    );
    for report in associations.iter_mut().filter(|report| report.taken_ms.is_some()) {
        let unfit = unfit_rows(saved.snapshot().as_ref(), &registry, report.key)?;
        report.disabled = disable(&mut registry, report.key, unfit, UNFIT);
    }
    drop(saved);
    std::fs::remove_dir_all(&scratch)?;
    let logs = header.logs;
    (options.progress)(format_args!("Writing the directory tree"));
    write_tree_and_member(rows, &registry, &header, now_us, data)?;
    let restored = RestoredData {
        node,
        taken_ms: header.taken_ms,
        associations: Some(associations),
        warnings,
        ..restored
    };
    Ok((
        restored,
        Manifest {
            node,
            logs,
            start_number: header.start_number,
            files,
            ..Manifest::default()
        },
    ))
}

fn write_tree_and_member(
    mut rows: NewRows,
    registry: &Registry,
    header: &Header,
    now_us: u64,
    data: &Path,
) -> Result<(), Failure> {
    let (node, logs) = (header.node, header.logs);
    rows.batch()?
        .entries
        .extend((0..logs).map(|log| DataHistory::begin(now_us, None).row(log)));
    // Above 0, so that the node skips the sequences that its lost logs may have used.
    let producer = Producer {
        applied: header.sequence.max(1),
        as_of_ms: header.taken_ms,
        ..Producer::default()
    };
    let meta = data.join("meta");
    rows.finish(|tree| {
        Ok(create_member(
            &meta,
            &SingleServer {
                registry,
                tree,
                node,
                logs,
                producer,
            },
        )?)
    })
}

/// Returns a registry without the machines of its cluster, in which one node has all associations.
fn for_one_server(saved: &Registry, node: u64) -> Registry {
    let mut registry = Registry::default();
    for mut row in saved.rows() {
        match &mut row {
            Row::Node(_)
            | Row::NodeKeys { .. }
            | Row::TakenOver(_)
            | Row::Compare { .. }
            | Row::Group(_)
            | Row::Replication(_) => continue,
            Row::Association(association) => {
                let generation = association.home.map_or(0, |home| home.generation) + 1;
                (association.home, association.moving) = (Some(Home { node, generation }), None);
            }
            _ => {}
        }
        registry.put(RowChange::Put(row));
    }
    registry.put(RowChange::Put(Row::TakenOver(node)));
    registry
}

/// Returns true for the rows about the idempotency keys of uploads.
fn is_upload_key(key: &[u8]) -> bool {
    [Consumer::IdempotencyKey, Consumer::KeyQueue, Consumer::KeyOwner]
        .iter()
        .any(|consumer| consumer.owns(key))
}

impl ServerBuilder<'_, '_> {
    async fn restore_association(
        &mut self,
        association: &Association,
    ) -> Result<RestoredAssociation, Failure> {
        let key = association.key;
        let flows = self.registry.resources_of(key, ResourceKind::Flow);
        let mut report = RestoredAssociation {
            key,
            flows: flows.filter(|flow| flow.enabled).map(|flow| flow.id).collect(),
            name: association.name.clone(),
            ..RestoredAssociation::default()
        };
        let header = self.read_association(association, &mut report).await?;
        let Some(header) = header else {
            self.note_loss(key, DataHistory::default(), 0, 0)?;
            return Ok(report);
        };
        self.header.sequence = self.header.sequence.max(header.sequence);
        self.header.start_number = self.header.start_number.max(header.start_number);
        self.copy_state(key, |key| !Consumer::Mirror.owns(key) && !is_upload_key(key))?;
        let (saved, mut event) = (self.saved.snapshot(), 0);
        saved.get(&keys::last_event(key), &mut |bytes| {
            event = bytes.try_into().map_or(0, u64::from_le_bytes)
        })?;
        // The round lacks the files that only an unsearched target had after an earlier loss, whatever their age.
        let known_until_ms = unsearched_since(saved.as_ref(), Some(key))?.map_or(header.taken_ms, |_| 0);
        let lost = self.note_loss(key, header.history, event, known_until_ms)?;
        let builder = TreeBuilder {
            saved: saved.as_ref(),
            rows: &mut self.rows,
            locator: Locator::new(&mut self.listings, saved.as_ref(), self.registry, key).await?,
            report: &mut report,
            progress: self.reader.options.progress,
            lost: HashSet::new(),
            replaced: Vec::new(),
        };
        builder.build(lost.last_event).await?;
        // A sender who repeats the upload of a lost file must not get its stored success.
        if report.lost_files + report.unchecked_files == 0 {
            self.copy_state(key, is_upload_key)?;
        }
        Ok(report)
    }

    /// Reads the last saved rows of an association.
    ///
    /// The header has the time up to which they know everything.
    async fn read_association(
        &mut self,
        association: &Association,
        report: &mut RestoredAssociation,
    ) -> Result<Option<Header>, Failure> {
        let (key, skipped_count) = (association.key, self.reader.skipped.len());
        let round = self
            .reader
            .read_rows(Stream::Association(key), &self.saved)
            .await?;
        let round = round.filter(|round| round.created_at == association.created_at);
        report.taken_ms = round.as_ref().map(|round| round.taken_ms);
        let found = (round.as_ref(), self.reader.skipped.len() > skipped_count);
        let Some(member) = self.member else {
            return Ok(round);
        };
        let Some(header) = member.update_rows(association, found, &self.saved)? else {
            return Ok(round);
        };
        let rest = report.taken_ms.replace(member.taken_ms).map_or_else(
            || "lost".to_owned(),
            |round_ms| format!("as of {}", rfc3339(round_ms)),
        );
        self.warnings.push(format!(
            "The files of the association {key} are from {}; its history and the memory of its flows are {rest}",
            member.name
        ));
        Ok(Some(header))
    }

    /// Takes over some kinds of the rows with the history of an association and the state of its jobs.
    fn copy_state(
        &mut self,
        association: AssociationId,
        is_wanted: fn(&[u8]) -> bool,
    ) -> Result<(), Failure> {
        let saved = self.saved.snapshot();
        let mut ranges = state_ranges(association).filter(|(from, _)| is_wanted(from));
        ranges.try_for_each(|range| self.rows.copy(saved.as_ref(), range))
    }

    /// Stores the period after the last round, which the restored node searches at its targets.
    fn note_loss(
        &mut self,
        association: AssociationId,
        mut history: DataHistory,
        event: u64,
        known_until_ms: i64,
    ) -> Result<LostTree, Failure> {
        let mut lost = LostTree::new(event, known_until_ms);
        lost.is_past = self.reader.until_ms.is_some();
        history.note_loss(known_until_ms.unsigned_abs() * 1000, self.now_us);
        if lost.is_past {
            history.returned_at = Some(self.now_us);
        }
        self.rows.batch()?.entries.extend([
            row_of(association, Some(&lost)),
            history.inherited_row(association, self.now_us),
        ]);
        Ok(lost)
    }
}
