//! Places of objects, by which two targets are found to name the same ones. Pure.

use std::fmt;

use filegrid_common::registry::Resource;
use filegrid_tree::AssociationId;
use hyper::Uri;

use crate::settings::{TargetKind, TargetSettings};

/// Directory of a target for objects that are no files of a mirror, such as archived files and backups.
pub const INTERNAL_DIRECTORY: &str = ".filegrid";

/// Returns true for the key of an object that is no file of a mirror.
///
/// Another target in the same bucket has its archive and its backups below its own prefix, so at any depth.
#[must_use]
pub fn is_internal(key: &str) -> bool {
    let mut pairs = key.split('/').zip(key.split('/').skip(1));
    key.split('/').next() == Some(INTERNAL_DIRECTORY)
        || pairs.any(|pair| {
            matches!(
                pair,
                (
                    INTERNAL_DIRECTORY,
                    "archive" | "backups" | "contents" | "epochs" | "held" | "staging" | "state" | "unneeded"
                )
            )
        })
}

/// Returns the directory to which an association is confined in a target that the operator shares.
pub(crate) fn subdirectory_of(target: &Resource, association: AssociationId) -> Option<AssociationId> {
    (target.association != association && target.reserved_for().is_none()).then_some(association)
}

/// Server and directory of objects, in a form that does not depend on how a user has written them.
///
/// Two host names of one server give two places. There only the owner that each object names tells them apart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectPlace {
    server: String,
    /// Names of the bucket and of the directories in it.
    names: Vec<String>,
}

impl ObjectPlace {
    /// Returns the place of a target with these settings.
    #[must_use]
    pub fn new(settings: &TargetSettings) -> Self {
        let (server, path) = match &settings.kind {
            TargetKind::S3(target) => {
                at_endpoint(target.endpoint.as_deref(), "amazonaws.com", &target.bucket)
            }
            TargetKind::Gcs(target) => at_endpoint(
                target.endpoint.as_deref(),
                "storage.googleapis.com",
                &target.bucket,
            ),
            TargetKind::Azure(target) => {
                let public = format!("{}.blob.core.windows.net", target.account);
                at_endpoint(target.endpoint.as_deref(), &public, &target.container)
            }
            TargetKind::Sftp(target) => at_account(&target.username, &target.host, target.port, &target.path),
            TargetKind::Ftp(target) => {
                at_account(&target.username, &target.host, target.port(), &target.path)
            }
            TargetKind::Directory(target) => (String::new(), target.path.clone()),
        };
        let place = Self {
            server,
            names: Vec::new(),
        };
        place.join(&path).join(&settings.prefix)
    }

    /// Returns the place that an association has in a target; `None` if the resource is no target.
    ///
    /// In a shared target of the operator, that is the directory of the association. An association has no place in a
    /// target that is reserved for another one.
    #[must_use]
    pub fn of_target(target: &Resource, association: AssociationId) -> Option<Self> {
        let place = Self::new(&serde_json::from_str(&target.settings).ok()?);
        target
            .is_usable_by(association)
            .then(|| match subdirectory_of(target, association) {
                Some(directory) => place.join(&directory.to_string()),
                None => place,
            })
    }

    /// Returns a place below this one.
    #[must_use]
    pub fn join(mut self, path: &str) -> Self {
        let names = path.split('/').filter(|name| !matches!(*name, "" | "."));
        self.names.extend(names.map(str::to_owned));
        self
    }

    /// Returns the key that an object has at this place; `None` if it is elsewhere.
    #[must_use]
    pub fn key_of(&self, object: &Self) -> Option<String> {
        let below = object.names.strip_prefix(self.names.as_slice())?;
        (self.server == object.server).then(|| below.join("/"))
    }

    /// Returns true if one place contains the other.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.server == other.server && self.may_overlap(other)
    }

    /// Returns true if one place contains the other, provided that their host names mean one server.
    #[must_use]
    pub fn may_overlap(&self, other: &Self) -> bool {
        self.names.starts_with(&other.names) || other.names.starts_with(&self.names)
    }
}

/// Writes the server and the names. Flows store hashes of this text, so it must never change.
impl fmt::Display for ObjectPlace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.server, self.names.join("/"))
    }
}

/// Returns the server and the path of a directory. Many servers give each account a root of its own.
fn at_account(username: &str, host: &str, port: u16, path: &str) -> (String, String) {
    let home = if path.starts_with('/') { "" } else { "~/" };
    (
        format!("{username}@{}:{port}", host_of(host)),
        format!("{home}{path}"),
    )
}

/// Returns the server and the path of a bucket.
fn at_endpoint(endpoint: Option<&str>, public: &str, bucket: &str) -> (String, String) {
    let Some(uri) = endpoint.and_then(|endpoint| endpoint.parse::<Uri>().ok()) else {
        return (public.to_owned(), bucket.to_owned());
    };
    let host = host_of(uri.host().unwrap_or_default());
    let server = match uri.port_u16() {
        // Names of buckets are unique in all regions.
        _ if host.ends_with(".amazonaws.com") => "amazonaws.com".to_owned(),
        None | Some(80 | 443) => host,
        Some(port) => format!("{host}:{port}"),
    };
    (server, format!("{}/{bucket}", uri.path()))
}

fn host_of(host: &str) -> String {
    let host = host.trim_matches(['[', ']', '.']).to_ascii_lowercase();
    match host.as_str() {
        "127.0.0.1" | "::1" => "localhost".to_owned(),
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn place(mut fields: Value) -> ObjectPlace {
        fields["name"] = "a".into();
        ObjectPlace::new(&serde_json::from_value(fields).unwrap())
    }

    fn s3(endpoint: Option<&str>, bucket: &str, prefix: &str) -> ObjectPlace {
        place(json!({"kind": "s3", "endpoint": endpoint, "bucket": bucket, "prefix": prefix}))
    }

    #[test]
    fn one_place_has_several_spellings() {
        let sftp = |path: &str, prefix: &str| {
            place(
                json!({"kind": "sftp", "host": "A.example", "username": "u", "path": path, "prefix": prefix}),
            )
        };
        let directory =
            |path: &str, prefix: &str| place(json!({"kind": "directory", "path": path, "prefix": prefix}));
        for (one, other) in [
            (
                s3(None, "b", "x"),
                s3(Some("https://s3.eu-central-1.amazonaws.com"), "b", "/x/"),
            ),
            (
                s3(Some("http://Store.example/"), "b", ""),
                s3(Some("https://store.example:443"), "b", ""),
            ),
            (
                s3(Some("http://localhost:9000"), "b", ""),
                s3(Some("http://127.0.0.1:9000"), "b", ""),
            ),
            (
                s3(Some("https://storage.googleapis.com"), "b", ""),
                place(json!({"kind": "gcs", "bucket": "b"})),
            ),
            (sftp("/a/./b", ""), sftp("/a/", "b")),
            (directory("/a//b/", "c"), directory("/a", "b/c")),
        ] {
            assert_eq!(one, other);
        }
        assert_ne!(sftp("a", ""), sftp("/a", ""));
    }

    #[test]
    fn the_text_of_a_place_is_stable() {
        let server = |kind: &str, path: &str| {
            place(json!({"kind": kind, "host": "A.example", "username": "u", "path": path}))
        };
        for (place, text) in [
            (server("sftp", "/in/"), "u@a.example:22/in"),
            (server("sftp", "/"), "u@a.example:22/"),
            (server("ftp", "").join("/in/a"), "u@a.example:21/~/in/a"),
            (s3(None, "b", "x/y"), "amazonaws.com/b/x/y"),
            (s3(Some("http://127.0.0.1:9000"), "b", ""), "localhost:9000/b"),
            (
                place(json!({"kind": "gcs", "bucket": "b"})),
                "storage.googleapis.com/b",
            ),
            (
                place(json!({"kind": "azure", "account": "a", "container": "c"})),
                "a.blob.core.windows.net/c",
            ),
            (place(json!({"kind": "directory", "path": "/srv/a"})), "/srv/a"),
        ] {
            assert_eq!(place.to_string(), text);
        }
    }

    #[test]
    fn places_overlap_by_whole_names() {
        let at = |bucket, prefix| s3(Some("http://a:9000"), bucket, prefix);
        let place = at("b", "x");
        assert!(place.overlaps(&at("b", "")) && place.overlaps(&at("b", "x/y")));
        assert!(!place.overlaps(&at("b", "xy")) && !place.overlaps(&at("c", "x")));
        let elsewhere = s3(Some("http://a:9001"), "b", "x");
        assert!(!place.overlaps(&elsewhere) && place.may_overlap(&elsewhere));
        assert_eq!(at("b", "").key_of(&place.clone().join("y/z")).unwrap(), "x/y/z");
        assert_eq!(place.key_of(&at("b", "xy/z")), None);
        assert_eq!(place.key_of(&elsewhere.join("z")), None);
    }
}
