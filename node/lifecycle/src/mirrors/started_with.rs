//! Settings with which a mirror was started, which it compares with the present ones before each step.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use filegrid_common::registry::{Registry, Resource, ResourceKind};

use super::settings::{settings_of, stopped_reason};
use crate::context::StorageContext;

/// Everything whose change requires a restart of a mirror.
#[derive(Debug)]
pub(super) struct StartedWith {
    pub resource: Arc<Resource>,
    /// Revision of the target.
    target: Option<u64>,
    /// Generation of the association's home node.
    pub home: u64,
    /// Last version of the registry that had these settings.
    confirmed: AtomicU64,
}

impl StartedWith {
    /// Returns the present settings; `None` if the mirror must not run on this node.
    pub(super) fn of(registry: &Registry, node: u64, resource: &Arc<Resource>) -> Option<Self> {
        let association = resource.association;
        let may_run = resource.kind == ResourceKind::Mirror
            && registry.is_home_node(association, node)
            && stopped_reason(registry, resource).is_none();
        let settings = settings_of(resource).ok().filter(|_| may_run)?;
        let target = registry.usable_resource(association, settings.target);
        let state = registry.association_state(association);
        let home = state.and_then(|state| state.association().home);
        Some(Self {
            resource: Arc::clone(resource),
            target: target.map(|target| target.revision),
            home: home.map_or(0, |home| home.generation),
            confirmed: AtomicU64::new(u64::MAX),
        })
    }

    /// Returns true if a registry has these settings for the mirror, and lets it run on a node.
    pub(super) fn are_in(&self, registry: &Registry, node: u64) -> bool {
        let resource = registry.resource(self.resource.association, self.resource.id);
        let present = resource.and_then(|resource| Self::of(registry, node, resource));
        present.is_some_and(|present| {
            (&present.resource, present.target, present.home) == (&self.resource, self.target, self.home)
        })
    }

    /// Works like [`StartedWith::are_in`] for the present registry, and is cheap while that stays the same.
    pub(super) fn are_present(&self, context: &StorageContext) -> bool {
        let version = context.registrar.registry().version();
        if self.confirmed.load(Ordering::Relaxed) == version {
            return true;
        }
        let are_present = self.are_in(&context.registrar.current(), context.node);
        if are_present {
            self.confirmed.store(version, Ordering::Relaxed);
        }
        are_present
    }
}
