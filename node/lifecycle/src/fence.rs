//! Raises the epoch of the installation: at the first start after a restore, and for a reclaim.
//!
//! The crate `filegrid-targets` reads and writes the claims, and holds back the changes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs::{self, File};
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{Author, NO_NODE, RegistryCommand};
use filegrid_tree::AssociationId;
use tokio::time::sleep;

use crate::Lifecycle;
use crate::context::LifecycleContext;
use crate::mirrors::bucket_rules::BucketRule;

/// Empty file in `DATA`, from a restore until the server has raised its epoch.
pub const RESTORED_FILE: &str = "restored";
/// Interval between two attempts to raise that epoch.
const RAISE_RETRY: Duration = Duration::from_secs(5);

/// Returns true until a restored server has raised its epoch.
#[must_use]
pub fn is_restored(context: &LifecycleContext) -> bool {
    context.node != NO_NODE && context.data.join(RESTORED_FILE).exists()
}

/// Fences the targets. Must precede all jobs.
pub(crate) fn prepare(context: &LifecycleContext) {
    if BucketRule::Fence.applies() {
        context.note_bucket_mirrors();
        context.targets.start_fence(context.node, is_restored(context));
    }
}

/// Raises the epoch of a restored server, and then follows the claims at the buckets.
pub(crate) async fn watch(context: &LifecycleContext) -> Infallible {
    // The recovery of the logs may have changed the rows of mirrors.
    context.note_bucket_mirrors();
    if is_restored(context) {
        finish_restore(context).await;
    }
    context.targets.watch_claims().await
}

async fn finish_restore(context: &LifecycleContext) {
    while context.targets.has_fenced() {
        let higher = Arc::clone(&context.targets).read_higher_epochs().await;
        match raise_epoch(context, &higher, Author::of_kind("system", clock::now_ms())).await {
            Ok(()) => break,
            Err(error) => tracing::warn!(%error, "cannot raise the epoch after the restore; retrying"),
        }
        sleep(RAISE_RETRY).await;
    }
    let path = context.data.join(RESTORED_FILE);
    if let Err(error) = fs::remove_file(&path).and_then(|()| File::open(&context.data)?.sync_all()) {
        tracing::error!(%error, ?path, "cannot remove a file; remove it, or each start claims the buckets");
    }
}

async fn raise_epoch(
    context: &LifecycleContext,
    higher: &BTreeMap<AssociationId, u64>,
    author: Author,
) -> Result<(), Error> {
    let highest = higher
        .values()
        .copied()
        .fold(context.registrar.current().epoch(), u64::max);
    // The time also exceeds the claims of buckets that cannot be read now.
    let epoch = highest.saturating_add(1).max(clock::now_ms().unsigned_abs());
    let (actor, name) = (author.actor.clone(), author.name.clone());
    context
        .registrar
        .submit_by(author, RegistryCommand::RaiseEpoch { epoch })
        .await?;
    tracing::info!(
        epoch,
        actor,
        name,
        "claiming the buckets; changes there wait for a minute"
    );
    Ok(())
}

impl Lifecycle {
    /// Takes the buckets back from the server that has superseded this installation.
    ///
    /// Disables the affected flows first, because that server may have delivered their files.
    ///
    /// # Errors
    ///
    /// [`Error::Conflict`] if nothing is superseded. Otherwise if the metadata cluster does not accept the changes.
    pub async fn reclaim(&self, author: Author) -> Result<(), Error> {
        let context = &self.context;
        let targets = &context.targets;
        targets
            .check_not_passive()
            .map_err(|error| Error::Conflict(format!("cannot reclaim the buckets: {error}")))?;
        let higher = targets.run(Arc::clone(targets).read_higher_epochs()).await?;
        if higher.is_empty() {
            return Err(Error::Conflict(
                "cannot reclaim the buckets: no other server is known to have superseded this one".to_owned(),
            ));
        }
        let registry = context.registrar.current();
        for tenant in registry.associations() {
            let association = tenant.association().key;
            if higher.contains_key(&association) || higher.contains_key(&AssociationId::NIL) {
                filegrid_flows::disable_after_loss(&context.registrar, association, clock::now_ms()).await?;
            }
        }
        raise_epoch(context, &higher, author).await
    }
}
