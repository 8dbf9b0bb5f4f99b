//! Addresses of objects, computed from the registry without the code under test.

use std::collections::BTreeMap;

use filegrid_common::registry::{Registry, ResourceKind};
use filegrid_lifecycle::mirrors::MirrorSettings;
use filegrid_targets::TargetSettings;
use filegrid_tree::{AssociationId, RemoteContent};
use uuid::Uuid;

use super::buckets::{host_of, join};
use super::node::ASSOCIATION;

/// Targets and mirrors of a registry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Places {
    /// Directory of the association's objects at each target.
    pub(super) targets: BTreeMap<Uuid, String>,
    pub(super) mirrors: BTreeMap<Uuid, MirrorSettings>,
}

impl Places {
    pub(super) fn of(registry: &Registry) -> Self {
        let mut places = Self::default();
        for resource in registry.resources() {
            if resource.kind == ResourceKind::Target {
                let settings = serde_json::from_str(&resource.settings).unwrap();
                places
                    .targets
                    .insert(resource.id, place_of(&settings, resource.association));
            } else if resource.kind == ResourceKind::Mirror {
                places
                    .mirrors
                    .insert(resource.id, serde_json::from_str(&resource.settings).unwrap());
            }
        }
        places
    }

    /// Returns the address at which the node reads the content of a file; `None` if its target is gone.
    pub(super) fn content(&self, remote: &RemoteContent) -> Option<String> {
        let place = self.targets.get(&Uuid::from_bytes(remote.target))?;
        Some(join(&[place, &remote.key]))
    }

    /// Returns the directory of the objects of a mirror.
    pub(super) fn directory(&self, mirror: &MirrorSettings) -> String {
        join(&[&self.targets[&mirror.target], &mirror.prefix])
    }

    /// Returns the address of the object of a file; `None` if the mirror does not copy it.
    pub(super) fn object(&self, mirror: &MirrorSettings, path: &str) -> Option<String> {
        let below = path
            .strip_prefix(mirror.path.trim_end_matches('/'))?
            .strip_prefix('/')?;
        Some(join(&[&self.directory(mirror), below]))
    }
}

/// Returns the directory of the association's objects at a target. `owner` is nil for the operator.
pub(super) fn place_of(settings: &TargetSettings, owner: AssociationId) -> String {
    let subdirectory = if owner.is_nil() {
        ASSOCIATION.to_string()
    } else {
        String::new()
    };
    join(&[host_of(settings), &settings.prefix, &subdirectory])
}

/// Returns true if a path is `directory` or below it.
pub(super) fn is_within(path: &str, directory: &str) -> bool {
    let below = path.strip_prefix(directory.trim_end_matches('/'));
    below.is_some_and(|below| below.is_empty() || below.starts_with('/'))
}
