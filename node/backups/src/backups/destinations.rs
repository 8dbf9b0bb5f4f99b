//! Decides which targets receive backups.
//!
//! A backup contains all associations. So it only goes to targets of the operator, or to that of a customer who is
//! alone on a single server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use filegrid_common::cluster_version::Level;
use filegrid_common::registry::{Registry, RegistryPosition, Resource, ResourceKind};
use filegrid_lifecycle::context::LifecycleContext;
use filegrid_store::RemoteFileScan;
use filegrid_targets::TargetSettings;
use filegrid_tree::AssociationId;
use uuid::Uuid;

use super::status::FurtherTarget;

/// Target that receives backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Destination {
    pub name: String,
    /// False only below the cluster version 0.6, for a target that is no bucket with readable objects.
    pub has_rounds: bool,
    /// True for a single server below that version, which 0.5.0 must be able to restore.
    pub has_member_backups: bool,
    pub protects: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Destinations {
    pub targets: BTreeMap<Uuid, Destination>,
    /// True if a single server has files at targets, and none of these may receive its backups.
    pub is_lacking: bool,
    /// Other targets that have the only content of some files.
    pub further: Vec<FurtherTarget>,
    /// Registry from which they are.
    pub registry: Option<RegistryPosition>,
}

/// Returns a target if it is enabled, and no association could read the backups of another one there.
pub(super) fn trusted_target(registry: &Registry, id: Uuid) -> Option<&Arc<Resource>> {
    let only = registry
        .associations()
        .next()
        .filter(|_| registry.associations().len() == 1);
    let target = match only {
        Some(only) => registry.usable_resource(only.association().key, id),
        None => registry
            .resource(AssociationId::NIL, id)
            .filter(|target| is_operators(target)),
    };
    target.filter(|target| target.enabled)
}

/// An association can read and change all of a target that is reserved for it.
fn is_operators(target: &Resource) -> bool {
    target.association.is_nil() && target.reserved_for().is_none()
}

impl Destinations {
    /// Finds the trusted targets that protect the installation, have files, or will get some.
    pub(super) async fn find(context: &LifecycleContext, registry: &Registry) -> Self {
        let is_single = context.cluster.member_store().is_some();
        let has_one_format = registry.cluster_version() >= Level::V0_6;
        // The target of a flow belongs to a partner, who would process the backup.
        let users = registry
            .resources()
            .filter(|resource| resource.enabled && resource.kind != ResourceKind::Flow);
        let used: BTreeSet<_> = users.flat_map(|resource| &resource.uses).collect();
        // Only archives and bucket mirrors take contents away from the node.
        let holders = registry
            .resources()
            .filter(|resource| resource.kind == ResourceKind::Retention || resource.is_bucket_mirror());
        let holding: BTreeSet<_> = holders.flat_map(|resource| &resource.uses).collect();
        let is_protected = registry
            .resources_of(AssociationId::NIL, ResourceKind::Target)
            .any(|target| target.protects());
        let mut targets = BTreeMap::new();
        let mut further = Vec::new();
        let mut has_files = false;
        for target in registry
            .resources()
            .filter(|resource| resource.kind == ResourceKind::Target)
        {
            let protects = target.protects();
            let has_content = !protects
                && ((is_protected && !holding.contains(&target.id))
                    || (is_single && !used.contains(&target.id)))
                && has_content(context, registry, target).await;
            if is_protected && !protects && (has_content || holding.contains(&target.id)) {
                further.push(FurtherTarget::of(target));
            }
            if !(protects || used.contains(&target.id) || (is_single && has_content)) {
                continue;
            }
            has_files = true;
            if trusted_target(registry, target.id).is_some()
                && let Ok(settings) = serde_json::from_str::<TargetSettings>(&target.settings)
                && let is_bucket = settings.check_bucket_mode().is_ok()
                && (is_single || (is_bucket && is_operators(target)))
            {
                targets.insert(
                    target.id,
                    Destination {
                        name: settings.name,
                        has_rounds: is_bucket || has_one_format,
                        has_member_backups: is_single && !has_one_format,
                        protects,
                    },
                );
            }
        }
        Self {
            is_lacking: is_single && has_files && targets.is_empty(),
            targets,
            further,
            registry: Some(registry.position()),
        }
    }

    /// Returns the targets with rounds that pass a filter; `None` before they are found.
    pub(super) fn with_rounds(&self, counts: impl Fn(Uuid, &Destination) -> bool) -> Option<Vec<Uuid>> {
        let targets = self.targets.iter();
        let targets = targets.filter(|&(&id, target)| target.has_rounds && counts(id, target));
        self.registry.map(|_| targets.map(|(&id, _)| id).collect())
    }
}

/// Returns true if files have their only content at a target, although its rule may be gone.
async fn has_content(context: &LifecycleContext, registry: &Registry, target: &Resource) -> bool {
    let all = registry
        .associations()
        .take_while(|_| target.association.is_nil());
    for state in all.chain(registry.association_state(target.association)) {
        let mut scan = RemoteFileScan::of_target(state.association().key, target.id.as_bytes());
        while let Ok(Some(files)) = scan.step(context.client.view().as_ref()) {
            if !files.is_empty() {
                return true;
            }
            tokio::task::yield_now().await;
        }
    }
    false
}
