//! Settings of a mirror, and the files that it copies.

use filegrid_base::error::Error;
use filegrid_base::limits::PATH_MAX_BYTES;
use filegrid_common::registry::{Registry, Resource, ResourceKind, Scope};
use filegrid_files::events::EventFilter;
use filegrid_targets::{ObjectPlace, TargetSettings, is_internal};
use filegrid_tree::{AssociationId, TreePath};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::object_key::{KeyError, object_key};

/// Scopes that the creator of a mirror needs.
const MIRROR_SCOPES: &[Scope] = &[Scope::MirrorManage, Scope::FileRead, Scope::FileList];
/// The same for a bucket mirror, whose files follow outside changes.
const BUCKET_SCOPES: &[Scope] = &[
    Scope::MirrorManage,
    Scope::FileRead,
    Scope::FileList,
    Scope::FileCreate,
    Scope::FileDelete,
];

/// Settings of a mirror, as the registry stores them and clients see them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MirrorSettings {
    /// Directory that is copied. It begins at the root of the mirror's creator.
    #[serde(default = "root")]
    pub path: String,
    /// ID of the target.
    pub target: Uuid,
    /// Beginning of the names of all objects.
    #[serde(default)]
    pub prefix: String,
    /// Effect of deletes.
    #[serde(default)]
    pub mode: MirrorMode,
    /// Pattern of the files that are copied; `None` for all.
    #[serde(default)]
    pub r#match: Option<String>,
    /// Patterns of files that are not copied; `None` for temporary names.
    #[serde(default)]
    pub exclude: Option<Vec<String>>,
    /// Interval at which a bucket mirror looks for outside changes; `None` if no other program writes.
    #[serde(default = "usual_refresh", skip_serializing_if = "is_usual_refresh")]
    pub refresh_seconds: Option<u32>,
}

impl MirrorSettings {
    /// Default of [`MirrorSettings::refresh_seconds`].
    pub const USUAL_REFRESH_SECONDS: u32 = 60;

    /// Returns the scopes that the creator needs.
    #[must_use]
    pub fn needed_scopes(&self) -> &'static [Scope] {
        match self.mode {
            MirrorMode::Mirror | MirrorMode::Copy => MIRROR_SCOPES,
            MirrorMode::Bucket => BUCKET_SCOPES,
        }
    }
}

/// Returns the default of [`MirrorSettings::refresh_seconds`].
pub(super) fn usual_refresh() -> Option<u32> {
    Some(MirrorSettings::USUAL_REFRESH_SECONDS)
}

fn is_usual_refresh(seconds: &Option<u32>) -> bool {
    *seconds == usual_refresh()
}

fn root() -> String {
    "/".to_owned()
}

/// Effect of deletes on a mirror.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MirrorMode {
    /// The objects of deleted and moved files are deleted.
    #[default]
    Mirror,
    /// No object is deleted.
    Copy,
    /// The bucket holds the files, also those of other programs, and the disk is write buffer and cache.
    Bucket,
}

/// Files that a mirror copies, and the names of their objects.
#[derive(Debug, Clone)]
pub struct MirroredFiles {
    /// AssociationKey.
    pub association: AssociationId,
    /// ID of the mirror.
    pub mirror: Uuid,
    /// ID of the target.
    pub target: Uuid,
    /// Mirrored directory in the association's tree.
    pub directory: TreePath,
    /// Beginning of the names of all objects, without slashes at its ends.
    pub prefix: String,
    /// True in the mode [`MirrorMode::Bucket`].
    pub is_bucket: bool,
    /// False in the mode [`MirrorMode::Copy`], which keeps the object of a path that a file has left.
    pub deletes: bool,
    /// Path of the directory without a slash at its end; empty for the root.
    top: String,
    filter: EventFilter,
}

impl MirroredFiles {
    /// Reads the settings of a mirror.
    ///
    /// # Errors
    ///
    /// If they are invalid.
    pub fn new(resource: &Resource) -> Result<Self, Error> {
        let root = TreePath::parse(&resource.root).map_err(|error| Error::Internal(error.to_string()))?;
        Self::with_settings(resource.association, resource.id, &root, &settings_of(resource)?)
    }

    /// Checks the settings of a mirror with this root.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    pub fn with_settings(
        association: AssociationId,
        mirror: Uuid,
        root: &TreePath,
        settings: &MirrorSettings,
    ) -> Result<Self, Error> {
        let wrong =
            |field: &str, error: &dyn std::fmt::Display| Error::BadRequest(format!("{field}: {error}"));
        let path = TreePath::parse(&settings.path).map_err(|error| wrong("path", &error))?;
        let directory = root.join(&path);
        let prefix = object_key(&settings.prefix, "").map_err(|error| wrong("prefix", &error))?;
        if prefix.split('/').any(|name| matches!(name, "." | "..")) {
            return Err(wrong(
                "prefix",
                &"expected a path such as backup/files, without . and ..",
            ));
        }
        if settings.refresh_seconds == Some(0) {
            return Err(wrong(
                "refreshSeconds",
                &"expected at least 1, or null if no other program writes",
            ));
        }
        let filter = EventFilter::matching(&directory, &settings.r#match, settings.exclude.as_deref())?;
        Ok(Self {
            association,
            mirror,
            target: settings.target,
            top: if directory.is_root() {
                String::new()
            } else {
                directory.to_string()
            },
            directory,
            prefix,
            is_bucket: settings.mode == MirrorMode::Bucket,
            deletes: settings.mode != MirrorMode::Copy,
            filter,
        })
    }

    /// Returns the key of a file; `None` if the mirror does not copy it.
    ///
    /// `path` is that in the association's tree.
    #[must_use]
    pub fn key_of(&self, path: &str) -> Option<Result<String, KeyError>> {
        let below = self.below(path).filter(|_| self.shows_file(path, false))?;
        Some(object_key(&self.prefix, below))
    }

    /// Returns the path of a file in the association's tree by its key.
    ///
    /// `None` if the key is not below the prefix, or that of an internal object.
    #[must_use]
    pub fn path_of(&self, key: &str) -> Option<String> {
        if is_internal(key) {
            return None;
        }
        let below = match key.strip_prefix(self.prefix.as_str())? {
            below if self.prefix.is_empty() => below,
            below => below.strip_prefix('/')?,
        };
        (!below.is_empty()).then(|| format!("{}/{below}", self.top))
    }

    /// Returns true if the mirror copies a file. `path` is that in the association's tree.
    pub(super) fn shows_file(&self, path: &str, is_placeholder: bool) -> bool {
        path.len() <= PATH_MAX_BYTES && self.filter.shows_file(path, is_placeholder)
    }

    /// Returns a path of the tree from the mirrored directory on, without a slash at its beginning.
    ///
    /// The directory itself is empty. `None` if the path is outside.
    pub(super) fn below<'p>(&self, path: &'p str) -> Option<&'p str> {
        match path.strip_prefix(self.top.as_str())? {
            "" => Some(""),
            below => below.strip_prefix('/'),
        }
    }

    /// Returns the path in the tree for one that begins at the mirrored directory.
    pub(super) fn full_path(&self, below: &str) -> String {
        if below.is_empty() {
            self.directory.to_string()
        } else {
            format!("{}/{below}", self.top)
        }
    }

    /// Returns true if a directory of the tree contains the mirrored directory, or is it.
    pub(super) fn is_within(&self, directory: &str) -> bool {
        is_below(&self.top, directory.strip_suffix('/').unwrap_or(directory))
    }
}

/// Returns true if a path is `directory` or below it. An empty directory contains all paths.
fn is_below(path: &str, directory: &str) -> bool {
    let below = path.strip_prefix(directory);
    below.is_some_and(|below| directory.is_empty() || below.is_empty() || below.starts_with('/'))
}

/// Returns the settings of a mirror.
pub(super) fn settings_of(resource: &Resource) -> Result<MirrorSettings, Error> {
    serde_json::from_str(&resource.settings).map_err(|error| {
        let id = resource.id;
        Error::Internal(format!("cannot read the settings of the mirror {id}: {error}"))
    })
}

/// Returns the IDs and the directories of an association's bucket mirrors, also of stopped ones.
pub fn bucket_directories(
    registry: &Registry,
    association: AssociationId,
) -> impl Iterator<Item = (Uuid, TreePath)> {
    registry
        .resources_of(association, ResourceKind::Mirror)
        .filter_map(|mirror| {
            let settings = settings_of(mirror)
                .ok()
                .filter(|settings| settings.mode == MirrorMode::Bucket)?;
            Some((
                mirror.id,
                TreePath::parse(&mirror.root)
                    .ok()?
                    .join(&TreePath::parse(&settings.path).ok()?),
            ))
        })
}

/// Returns the running bucket mirrors of an association, whose files a restore finds in their buckets.
pub fn running_bucket_mirrors(
    registry: &Registry,
    association: AssociationId,
) -> impl Iterator<Item = &Resource> {
    let is_bucket = move |settings: MirrorSettings| {
        let target = registry
            .usable_resource(association, settings.target)
            .filter(|target| target.enabled)?;
        let target: TargetSettings = serde_json::from_str(&target.settings).ok()?;
        Some(settings.mode == MirrorMode::Bucket && target.check_bucket_mode().is_ok())
    };
    let mirrors = registry
        .resources_of(association, ResourceKind::Mirror)
        .map(AsRef::as_ref);
    mirrors.filter(move |mirror| {
        stopped_reason(registry, mirror).is_none()
            && settings_of(mirror).ok().and_then(is_bucket) == Some(true)
    })
}

/// Returns the place of the objects of a mirror.
///
/// `changed` is a target that the registry does not have so yet.
fn place_of(
    registry: &Registry,
    association: AssociationId,
    settings: &MirrorSettings,
    changed: Option<&Resource>,
) -> Option<ObjectPlace> {
    let stored = || {
        registry
            .usable_resource(association, settings.target)
            .map(AsRef::as_ref)
    };
    let target = changed
        .filter(|changed| changed.id == settings.target)
        .or_else(stored)?;
    Some(ObjectPlace::of_target(target, association)?.join(&settings.prefix))
}

pub(super) fn place_of_mirror(
    registry: &Registry,
    mirror: &Resource,
    changed: Option<&Resource>,
) -> Option<ObjectPlace> {
    let settings = (mirror.kind == ResourceKind::Mirror).then(|| settings_of(mirror).ok())??;
    place_of(registry, mirror.association, &settings, changed)
}

/// Returns another mirror of the association that would write the objects of these settings.
///
/// Other associations do not count: one could block the mirrors of another by naming its bucket. The owners that
/// objects name keep these apart.
#[must_use]
pub fn find_overlap(
    registry: &Registry,
    association: AssociationId,
    id: Uuid,
    settings: &MirrorSettings,
) -> Option<Uuid> {
    find_new_overlap(registry, (association, id), settings, None)
}

/// Returns another mirror that would write the same objects as `mirror` after the change of a target.
pub(crate) fn find_overlap_at(registry: &Registry, mirror: &Resource, changed: &Resource) -> Option<Uuid> {
    let settings = settings_of(mirror)
        .ok()
        .filter(|_| mirror.kind == ResourceKind::Mirror)?;
    find_new_overlap(
        registry,
        (mirror.association, mirror.id),
        &settings,
        Some(changed),
    )
}

fn find_new_overlap(
    registry: &Registry,
    (association, id): (AssociationId, Uuid),
    settings: &MirrorSettings,
    changed: Option<&Resource>,
) -> Option<Uuid> {
    let place = place_of(registry, association, settings, changed)?;
    let stored = registry.resource(association, id);
    // Earlier versions have accepted overlaps. Users must be able to change or disable such a mirror.
    if stored
        .and_then(|stored| place_of_mirror(registry, stored, None))
        .as_ref()
        == Some(&place)
    {
        return None;
    }
    let mut mirrors = registry.resources_of(association, ResourceKind::Mirror);
    let overlaps = |other: &Resource| {
        place_of_mirror(registry, other, changed).is_some_and(|other| other.overlaps(&place))
    };
    mirrors
        .find(|other| other.id != id && overlaps(other))
        .map(|other| other.id)
}

/// Returns true if a mirror of another association may write the objects of `mirror`.
pub(super) fn has_neighbour(registry: &Registry, mirror: &Resource) -> bool {
    let Some(own) = place_of_mirror(registry, mirror, None) else {
        return false;
    };
    let others = registry
        .resources()
        .filter(|other| other.association != mirror.association);
    let mut places = others.filter_map(|other| place_of_mirror(registry, other, None));
    places.any(|other| own.may_overlap(&other))
}

/// Returns true if the mirror `other` exists, and may write objects of `mirror` by another host name.
pub(super) fn may_share_place(registry: &Registry, mirror: &Resource, other: Uuid) -> bool {
    let other = registry.resource(mirror.association, other);
    let other = other.and_then(|other| place_of_mirror(registry, other, None));
    let own = place_of_mirror(registry, mirror, None);
    own.zip(other).is_some_and(|(own, other)| own.may_overlap(&other))
}

/// Returns the reason why a mirror must do nothing; `None` if it may copy files.
pub(super) fn stopped_reason(registry: &Registry, resource: &Resource) -> Option<String> {
    let scopes = settings_of(resource).map_or(MIRROR_SCOPES, |settings| settings.needed_scopes());
    filegrid_auth::stopped_reason(registry, &resource.into(), scopes)
}

/// Returns the files of a mirror with such settings.
#[cfg(test)]
pub(super) fn test_files(root: &str, settings: serde_json::Value) -> Result<MirroredFiles, Error> {
    let mut fields = serde_json::json!({"target": Uuid::from_u128(3)});
    for (name, value) in settings.as_object().unwrap() {
        fields[name] = value.clone();
    }
    let settings = serde_json::from_value(fields).unwrap();
    let (association, mirror) = (AssociationId::from_u128(1), Uuid::from_u128(2));
    MirroredFiles::with_settings(association, mirror, &TreePath::parse(root).unwrap(), &settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_have_objects_below_the_prefix() {
        let all = test_files("/", serde_json::json!({})).unwrap();
        assert_eq!(all.key_of("/a/b").unwrap().unwrap(), "a/b");
        assert_eq!(all.path_of("a/b").unwrap(), "/a/b");
        assert_eq!(all.path_of(".filegrid/backups/a"), None);
        let some = serde_json::json!({"path": "/in", "prefix": "/x/y/", "match": "*.pdf"});
        let some = test_files("/customers/1", some).unwrap();
        assert_eq!(some.directory.to_string(), "/customers/1/in");
        let path = "/customers/1/in/2026/a.pdf";
        assert_eq!(some.key_of(path).unwrap().unwrap(), "x/y/2026/a.pdf");
        assert_eq!(some.path_of("x/y/2026/a.pdf").unwrap(), path);
        for hidden in [
            "/customers/1/in",
            "/customers/1/in/a.txt",
            "/customers/1/in2/a.pdf",
            "/a.pdf",
        ] {
            assert!(some.key_of(hidden).is_none(), "{hidden}");
        }
        assert!(some.path_of("x/yz/a").is_none() && some.path_of("x/y").is_none());
    }

    #[test]
    fn paths_begin_at_the_mirrored_directory() {
        let files = test_files("/", serde_json::json!({"path": "/a/b"})).unwrap();
        assert_eq!(files.below("/a/b/c/d"), Some("c/d"));
        assert_eq!((files.below("/a/b"), files.below("/a/bc")), (Some(""), None));
        assert_eq!(files.full_path("c/d"), "/a/b/c/d");
        assert_eq!(files.full_path(""), "/a/b");
        let within = ["/", "/a", "/a/b", "/a/b/c", "/a/bc", "/b"].map(|path| files.is_within(path));
        assert_eq!(within, [true, true, true, false, false, false]);
    }

    #[test]
    fn wrong_settings_name_their_field() {
        for (settings, field) in [
            (serde_json::json!({"path": "/a/../b"}), "path: "),
            (serde_json::json!({"prefix": "a/../b"}), "prefix: "),
            (serde_json::json!({"prefix": ".filegrid/a"}), "prefix: "),
            (serde_json::json!({"prefix": "x".repeat(2000)}), "prefix: "),
            (serde_json::json!({"match": "["}), "match: "),
            (serde_json::json!({"exclude": ["["]}), "exclude: "),
        ] {
            let error = test_files("/", settings).unwrap_err().to_string();
            assert!(error.starts_with(field), "{error}");
        }
    }
}
