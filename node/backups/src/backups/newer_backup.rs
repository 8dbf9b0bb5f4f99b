//! Keeps a single server that has started from older data from displacing its newer backup.
//!
//! In a cluster, the members know the newer files, and the node fetches them.

use std::sync::Arc;

use filegrid_lifecycle::fence::is_restored;
use filegrid_lifecycle::history::DataHistory;
use filegrid_targets::TargetError;
use filegrid_tree::AssociationId;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;

use super::round::{Round, Stream};
use super::series::{fetch_round, list_rounds};
use super::stored_contents::{self, ContentId};
use super::{Backup, Failure};

/// Associations that are looked at together.
const LOOKS_MAX_COUNT: usize = 16;
/// Time after a restore or a reclaim in which the other server may still have sent contents.
const HANDOVER_MS: u64 = 120_000;

impl Backup<'_> {
    /// Compares a protecting target once with the data of this server. Must precede each write.
    ///
    /// The server counts as superseded if the target has changes that it lacks.
    pub(super) async fn look_for_newer_backup(&self) -> Result<(), Failure> {
        let context = self.context;
        // A restore has chosen its state. With relaxed durability, each power cut would stop the jobs.
        if !self.target.protects()
            || context.cluster.member_store().is_none()
            || is_restored(context)
            || context.health.durability() != "commit"
        {
            return Ok(());
        }
        let compared = Arc::clone(self.kind.compared.lock().entry(self.target.id).or_default());
        let compare = || async {
            if self.has_newer_backup().await? {
                tracing::error!(
                    target = %self.target.id,
                    "the bucket has a newer backup than the data of this server, whose jobs stop: \
                     restore that backup, or keep this data with `filegridctl reclaim`"
                );
                context.targets.note_newer_backup(self.target.id);
            }
            Ok::<_, Failure>(())
        };
        compared.get_or_try_init(compare).await.copied()
    }

    async fn has_newer_backup(&self) -> Result<bool, Failure> {
        let context = self.context;
        let target = self.open_target()?;
        let rounds = list_rounds(&target, Some(Stream::Registry(context.node))).await?;
        let Some(&last) = rounds.last() else {
            return Ok(false);
        };
        let sealed = fetch_round(&target, last).await?;
        let registry = context.registrar.current();
        let round = sealed.and_then(|sealed| Round::open(context.registrar.secrets(), &last, &sealed).ok());
        let (epoch, revision) = round.map(|round| round.header.position).unwrap_or_default();
        if epoch == registry.epoch() && revision > registry.revision() {
            return Ok(true);
        }
        let since_ms = registry.epoch().saturating_add(HANDOVER_MS);
        let looks = stream::iter(context.cluster.associations())
            .map(|association| self.has_unknown_content(association, last.series, since_ms));
        let mut looks = looks.buffer_unordered(LOOKS_MAX_COUNT);
        while let Some(has_unknown) = looks.try_next().await? {
            if has_unknown {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns true if the target has a content from after `since_ms` that only another `DATA` has had.
    ///
    /// The starts up to `compared_ms` have made this comparison, because they have begun a series.
    async fn has_unknown_content(
        &self,
        association: AssociationId,
        compared_ms: u64,
        since_ms: u64,
    ) -> Result<bool, Failure> {
        let context = self.context;
        // The log has noted this start then.
        context.client.wait_for_log(association).await?;
        let history = DataHistory::of(context.client.view().as_ref(), association, context.logs)?;
        let target = context.targets.open(association, self.target.id)?;
        for gap in history.gaps().iter().filter(|gap| gap.end / 1000 > compared_ms) {
            let versions = gap.start.max(since_ms.saturating_mul(1000))..gap.end;
            let offset = Path::from(format!("{}/{}", stored_contents::DIRECTORY, versions.start));
            let mut objects = target
                .store
                .list_with_offset(Some(&stored_contents::DIRECTORY.into()), &offset);
            let first = objects.try_next().await.map_err(TargetError::from)?;
            let id = first.and_then(|first| ContentId::parse(first.location.as_ref()));
            if id.is_some_and(|id| versions.contains(&id.version)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
