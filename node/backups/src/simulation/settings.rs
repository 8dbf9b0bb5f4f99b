//! Changes of targets, mirrors and archive rules, with the checks of the API.

use std::time::Duration;

use filegrid_auth::resource_context;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{RegistryCommand, Resource, ResourceChange, ResourceKind};
use filegrid_lifecycle::mirrors::find_overlap;
use filegrid_lifecycle::target_change::check_target_change;
use filegrid_outbound::{AllowedNetworks, Connector};
use filegrid_targets::{OpenTarget, TargetSettings, Targets};
use filegrid_tree::AssociationId;
use serde_json::{Value, json};

use super::buckets::{Object, has_metadata, host_of};
use super::fixture;
use super::node::{ASSOCIATION, Node};
use super::places::place_of;
use super::run::{Run, resources};

/// Hosts of the stores. Those that begin with `sftp` store files without metadata.
const HOSTS: [&str; 5] = ["one.test", "one.test", "one.test", "two.test", "sftp.test"];
/// Prefixes of targets and of mirrors, which may so lie in each other.
const TARGET_PREFIXES: [&str; 4] = ["", "", "p", "m"];
const MIRROR_PREFIXES: [&str; 4] = ["", "", "m", "n"];
/// Directories of mirrors and rules.
const PATHS: [&str; 4] = ["/", "/", "/a", "/b"];
const MODES: [&str; 4] = ["mirror", "mirror", "mirror", "copy"];
/// Time for which a user waits for the check of a target. The check continues after it.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn target_settings(host: &str, prefix: &str) -> Value {
    if !has_metadata(host) {
        return json!({"name": "t", "kind": "sftp", "host": host, "username": "u", "prefix": prefix});
    }
    json!({"name": "t", "kind": "s3", "endpoint": format!("https://{host}"), "bucket": "b", "prefix": prefix})
}

pub(super) fn credentials() -> Value {
    json!({"accessKeyId": "id", "secretAccessKey": "secret", "password": "secret"})
}

/// Opens a target as `filegrid restore` does.
pub(super) fn open_target(host: &str, prefix: &str) -> OpenTarget {
    let settings = serde_json::from_value(target_settings(host, prefix)).unwrap();
    let credentials = serde_json::from_value(credentials()).unwrap();
    let connector = Connector::new(AllowedNetworks::all(), None, None).unwrap();
    Targets::open_unregistered(settings, &credentials, connector, &[]).unwrap()
}

impl Run {
    pub(super) async fn change_settings(&mut self, node: &Node) {
        let target = self.pick(&resources(node, ResourceKind::Target));
        let mirror = self.pick(&resources(node, ResourceKind::Mirror));
        match (self.random.below(16), target, mirror) {
            (0 | 1, _, _) | (_, None, _) => self.create_target(node).await,
            (2, _, _) => self.create_rule(node).await,
            (3..=5, Some(target), _) => self.move_target(node, &target).await,
            (6 | 7, Some(target), _) => self.remove_target(node, &target).await,
            (8, Some(target), _) => self.toggle(node, &target).await,
            (9 | 10, _, _) | (_, _, None) => self.create_mirror(node).await,
            (11, _, Some(mirror)) => self.toggle(node, &mirror).await,
            (12, _, Some(mirror)) => self.submit(node, Some(&mirror), None).await,
            (_, Some(target), Some(mirror)) => {
                let (field, value) = match self.random.below(5) {
                    0 => ("path", json!(self.choose(&PATHS))),
                    1 => ("prefix", json!(self.choose(&MIRROR_PREFIXES))),
                    2 => ("target", json!(target.id)),
                    _ => ("mode", json!(self.choose(&["mirror", "copy"]))),
                };
                let mut settings: Value = serde_json::from_str(&mirror.settings).unwrap();
                settings[field] = value;
                self.submit(node, Some(&mirror), Some(with_settings(&mirror, &settings)))
                    .await;
            }
        }
    }

    pub(super) async fn create_target(&mut self, node: &Node) {
        let settings = target_settings(self.choose(&HOSTS), self.choose(&TARGET_PREFIXES));
        let mut target = self.new_resource(ResourceKind::Target, &settings);
        if self.random.one_in(6) {
            target.association = AssociationId::NIL;
        }
        let (secrets, credentials) = (
            node.lifecycle.context.registrar.secrets(),
            credentials().to_string(),
        );
        target.sealed = secrets
            .seal(&resource_context(target.id), credentials.as_bytes())
            .unwrap();
        self.submit(node, None, Some(target)).await;
    }

    pub(super) async fn create_mirror(&mut self, node: &Node) {
        let Some(target) = self.pick(&resources(node, ResourceKind::Target)) else {
            return;
        };
        let (path, prefix, mode) = (
            self.choose(&PATHS),
            self.choose(&MIRROR_PREFIXES),
            self.choose(&MODES),
        );
        let settings = json!({"path": path, "target": target.id, "prefix": prefix, "mode": mode});
        let mirror = self.new_resource(ResourceKind::Mirror, &settings);
        self.submit(node, None, Some(mirror)).await;
    }

    pub(super) async fn create_rule(&mut self, node: &Node) {
        let Some(target) = self.pick(&resources(node, ResourceKind::Target)) else {
            return;
        };
        let path = self.choose(&PATHS);
        let settings = json!({"path": path, "action": "archive", "olderThanDays": 0, "target": target.id});
        let rule = self.new_resource(ResourceKind::Retention, &settings);
        self.submit(node, None, Some(rule)).await;
    }

    /// Gives a target another address: any one, or a new store to which the user has copied the objects.
    async fn move_target(&mut self, node: &Node, target: &Resource) {
        let old: TargetSettings = serde_json::from_str(&target.settings).unwrap();
        let settings = if self.random.one_in(2) {
            target_settings(self.choose(&HOSTS), self.choose(&TARGET_PREFIXES))
        } else {
            let kind = if has_metadata(host_of(&old)) {
                "new"
            } else {
                "sftp"
            };
            let settings = target_settings(&format!("{kind}{}.test", self.next_number()), "");
            let new = serde_json::from_value(settings.clone()).unwrap();
            self.copy_objects(
                &place_of(&old, target.association),
                &place_of(&new, target.association),
            );
            settings
        };
        self.submit(node, Some(target), Some(with_settings(target, &settings)))
            .await;
    }

    /// Copies objects with their metadata. Files at servers keep their times.
    fn copy_objects(&self, from: &str, to: &str) {
        self.trace
            .add(format_args!("copy all objects from {from} to {to}"));
        let (mut state, written_ms) = (self.buckets.state(), clock::now_ms());
        let copy = |(key, object): (&str, &Object)| {
            let modified_s = if has_metadata(from) {
                written_ms / 1000
            } else {
                object.modified_s
            };
            let copy = Object {
                modified_s,
                written_ms,
                readable_ms: 0,
                pending: None,
                ..object.clone()
            };
            (format!("{to}/{key}"), copy)
        };
        let copies: Vec<_> = state.below(from).map(copy).collect();
        state.objects.extend(copies);
    }

    /// Deletes the mirrors and rules of a target, and then tries to delete the target.
    async fn remove_target(&mut self, node: &Node, target: &Resource) {
        let registry = node.registry();
        for user in registry.resources().filter(|user| user.uses.contains(&target.id)) {
            self.submit(node, Some(user), None).await;
        }
        self.submit(node, Some(target), None).await;
    }

    pub(super) async fn toggle(&mut self, node: &Node, resource: &Resource) {
        let toggled = Resource {
            enabled: !resource.enabled,
            ..resource.clone()
        };
        self.submit(node, Some(resource), Some(toggled)).await;
    }

    pub(super) fn new_resource(&mut self, kind: ResourceKind, settings: &Value) -> Resource {
        let resource = Resource {
            id: self.next_id(),
            ..fixture::resource(kind, settings)
        };
        with_settings(&resource, settings)
    }

    /// Creates, changes or deletes a resource, unless the node refuses that.
    pub(super) async fn submit(&mut self, node: &Node, old: Option<&Resource>, new: Option<Resource>) {
        let line = match (old, &new) {
            (_, Some(new)) => {
                let verb = if old.is_some() { "change" } else { "create" };
                let owner = if new.association.is_nil() {
                    " of the operator"
                } else {
                    ""
                };
                let state = if new.enabled { "" } else { " disabled" };
                let settings = new
                    .settings
                    .replace("00000000-0000-0000-0000-000000000", "")
                    .replace('"', "");
                format!(
                    "{verb} {} {:x}{owner} {settings}{state}",
                    new.kind.name(),
                    new.id.as_u128()
                )
            }
            (Some(old), None) => format!("delete {} {:x}", old.kind.name(), old.id.as_u128()),
            (None, None) => return,
        };
        match submit(node, old, new).await {
            Ok(()) => {
                self.trace.add(line);
                self.oracle.note_settings(node);
            }
            Err(error) => self.trace.add(format_args!("refused to {line}: {error}")),
        }
        self.oracle.check(node);
    }
}

pub(super) fn with_settings(resource: &Resource, settings: &Value) -> Resource {
    Resource {
        settings: settings.to_string(),
        uses: settings["target"]
            .as_str()
            .map(|id| id.parse().unwrap())
            .into_iter()
            .collect(),
        ..resource.clone()
    }
}

/// Makes the checks of the API, and changes the registry.
pub(super) async fn submit(node: &Node, old: Option<&Resource>, new: Option<Resource>) -> Result<(), Error> {
    if let Some(target) = old.filter(|old| old.kind == ResourceKind::Target) {
        check_target_change(&node.lifecycle.context, target, new.as_ref(), CHECK_TIMEOUT).await?;
    }
    if let Some(mirror) = new.as_ref().filter(|new| new.kind == ResourceKind::Mirror)
        && find_overlap(
            &node.registry(),
            ASSOCIATION,
            mirror.id,
            &serde_json::from_str(&mirror.settings).unwrap(),
        )
        .is_some()
    {
        return Err(Error::BadRequest(
            "another mirror writes the same objects".to_owned(),
        ));
    }
    let command = match (old, new) {
        (None, Some(resource)) => RegistryCommand::CreateResource { resource },
        (Some(old), Some(new)) => RegistryCommand::UpdateResource {
            association: old.association,
            id: old.id,
            change: ResourceChange {
                settings: Some(new.settings),
                uses: Some(new.uses),
                enabled: Some(new.enabled),
                expected_revision: Some(old.revision),
                ..ResourceChange::default()
            },
        },
        (Some(old), None) => RegistryCommand::DeleteResource {
            association: old.association,
            id: old.id,
        },
        (None, None) => return Ok(()),
    };
    node.lifecycle.context.registrar.submit(command).await.map(drop)
}
