//! Commands for mirrors.

use std::fmt::Write as _;
use std::path::Path;

use clap::Args;
use filegrid_tree::AssociationId;
use serde::Deserialize;
use serde_json::json;
use ureq::http::Method;
use uuid::Uuid;

use crate::admin_client::{AdminClient, list_output, read};
use crate::output::{CommandOutput, home_node};
use crate::user_api::UserApiOptions;

// A doc comment would replace the help text of the command.
#[derive(Debug, Args)]
pub(crate) struct RefreshOptions {
    /// ID of the mirror.
    id: Uuid,
    /// Path of the only file to look at, such as /reports/a.csv [default: all objects are listed].
    #[arg(long)]
    path: Option<String>,
    #[command(flatten)]
    api: UserApiOptions,
}

impl RefreshOptions {
    pub(crate) fn run(&self, config: Option<&Path>) -> Result<CommandOutput, String> {
        let (id, api) = (self.id, self.api.log_in(config)?);
        api.send(
            Method::POST,
            &format!("/mirrors/{id}/refresh"),
            &json!({"path": self.path}),
        )
        .map_err(|cause| format!("cannot refresh the mirror {id}: {cause}"))?;
        Ok(CommandOutput::new(
            format!("requested a refresh of the mirror {id}\n"),
            json!({"id": id}),
        ))
    }
}

/// Mirror in a reply, with the fields that people see.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MirrorInfo {
    id: Uuid,
    association_key: AssociationId,
    root: String,
    path: String,
    target: Uuid,
    enabled: bool,
    node: Option<String>,
    status: Option<MirrorProgress>,
    #[serde(default)]
    missing_objects: Vec<MissingInfo>,
}

/// State of the mirror, which only its home node has.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct MirrorProgress {
    is_current: bool,
    stopped_reason: Option<String>,
    objects: u64,
    bytes: u64,
    lag_events: u64,
    lag_seconds: u64,
    missing: u64,
    excluded: u64,
    foreign_objects: u64,
    #[serde(default)]
    conflicts: u64,
    comparing: Option<String>,
    held_deletes: Option<HeldInfo>,
    last_error: Option<String>,
    failing_since: Option<i64>,
    #[serde(flatten)]
    bucket: Option<BucketInfo>,
}

/// Further state of a mirror that stores its directory in a bucket.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct BucketInfo {
    unsent_bytes: u64,
    cached_bytes: u64,
    excluded_bytes: u64,
    skipped_objects: u64,
    held_removals: Option<HeldInfo>,
    lost_files: u64,
    read_only_reason: Option<String>,
    ignores_conditions: bool,
    is_fetching_back: bool,
}

#[derive(Deserialize)]
struct HeldInfo {
    count: u64,
    example: String,
}

#[derive(Deserialize)]
struct MissingInfo {
    path: String,
    reason: Option<String>,
}

impl AdminClient {
    /// Lists the mirrors of all associations.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the node does not reply or refuses the token.
    pub fn list_mirrors(&self) -> Result<CommandOutput, String> {
        list_output(self.list("/admin/mirrors")?, line)
    }

    /// Returns a mirror with the first missing objects.
    ///
    /// # Errors
    ///
    /// The same as of [`Self::list_mirrors`], and if the mirror does not exist.
    pub fn show_mirror(&self, id: Uuid) -> Result<CommandOutput, String> {
        let json = self.get(&format!("/admin/mirrors/{id}"))?;
        let mirror: MirrorInfo = read(&json)?;
        let text = line(&mirror) + &details(&mirror);
        Ok(CommandOutput::new(text, json))
    }
}

fn line(mirror: &MirrorInfo) -> String {
    let status = mirror.status.as_ref();
    let bucket = status.and_then(|status| status.bucket.as_ref());
    let state = match status {
        _ if !mirror.enabled => "disabled",
        Some(status) if status.stopped_reason.is_some() => "stopped",
        Some(status) if status.failing_since.is_some() => "failing",
        _ if bucket.is_some_and(|bucket| bucket.lost_files > 0) => "has lost files",
        _ if bucket.is_some_and(|bucket| bucket.held_removals.is_some()) => "removals wait",
        Some(status) if status.held_deletes.is_some() => "deletes wait",
        Some(status) if status.conflicts > 0 => "has conflicts",
        _ if bucket.is_some_and(|bucket| bucket.is_fetching_back) => "fetching back",
        Some(status) if status.is_current => "current",
        Some(_) => "copying",
        None => "enabled",
    };
    let home = home_node(mirror.node.as_deref());
    let mut text = format!(
        "{} {state}, association {}, {home}",
        mirror.id, mirror.association_key
    );
    // Writing to a String cannot fail.
    if let Some(status) = status {
        let (objects, missing, seconds) = (status.objects, status.missing, status.lag_seconds);
        let _ = write!(text, ", {objects} objects, {missing} missing, {seconds} s behind");
    }
    if let Some(bucket) = bucket {
        let _ = write!(text, ", {} bytes unsent", bucket.unsent_bytes);
    }
    let path = format!("{}{}", mirror.root.trim_end_matches('/'), mirror.path);
    text + &format!(": {path} to target {}\n", mirror.target)
}

fn details(mirror: &MirrorInfo) -> String {
    let Some(status) = &mirror.status else {
        return match &mirror.node {
            Some(node) => format!("node {node} has its status; set admin to the operator's API there\n"),
            None => "it copies nothing, because the association has no home node\n".to_owned(),
        };
    };
    let mut text = format!(
        "{} bytes at the target, {} events unread, {} files excluded, {} foreign objects\n",
        status.bytes, status.lag_events, status.excluded, status.foreign_objects
    );
    text.extend(status.bucket.as_ref().map(bucket_details));
    let held = status.held_deletes.as_ref();
    let held = held.map(|held| format!("{}, such as that of {}", held.count, held.example));
    let conflicts = (status.conflicts > 0).then(|| status.conflicts.to_string());
    for (name, value) in [
        ("copies nothing", &status.stopped_reason),
        ("last error", &status.last_error),
        ("compares all files, now at", &status.comparing),
        ("deletes that wait for a confirmation", &held),
        ("objects that stay until a user decides", &conflicts),
    ] {
        if let Some(value) = value {
            let _ = writeln!(text, "{name}: {value}");
        }
    }
    for object in &mirror.missing_objects {
        let reason = object.reason.as_deref().unwrap_or("waits for its turn");
        let _ = writeln!(text, "missing {}: {reason}", object.path);
    }
    text
}

fn bucket_details(bucket: &BucketInfo) -> String {
    let mut text = format!(
        "stored in the bucket: {} bytes cached, {} bytes excluded, {} objects skipped, {} files lost\n",
        bucket.cached_bytes, bucket.excluded_bytes, bucket.skipped_objects, bucket.lost_files
    );
    if let Some(HeldInfo { count, example }) = &bucket.held_removals {
        let _ = writeln!(
            text,
            "removals that wait for a confirmation: {count}, such as that of {example}"
        );
    }
    if let Some(reason) = &bucket.read_only_reason {
        let _ = writeln!(text, "read-only: {reason}");
    }
    if bucket.ignores_conditions {
        text += "the store ignores conditions, so two writers of one object can overwrite each other\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn mirror(enabled: bool, changes: &Value) -> MirrorInfo {
        let mut status = json!({
            "isCurrent": true, "stoppedReason": null, "objects": 5, "bytes": 500, "lagEvents": 0, "lagSeconds": 0,
            "missing": 0, "excluded": 1, "foreignObjects": 0, "comparing": null, "heldDeletes": null,
            "lastError": null, "failingSince": null,
        });
        for (name, value) in changes.as_object().unwrap() {
            status[name] = value.clone();
        }
        let mirror = json!({
            "id": Uuid::from_u128(1), "associationKey": Uuid::from_u128(2), "root": "/", "path": "/in",
            "target": Uuid::from_u128(3), "enabled": enabled, "node": "00c0ffee00c0ffee", "status": status,
            "missingObjects": [{"path": "/in/a\n", "reason": "no", "since": 1, "attempts": 1}],
        });
        read(&mirror).unwrap()
    }

    #[test]
    fn lines_show_the_state_of_a_mirror() {
        let text = line(&mirror(true, &json!({})));
        assert!(text.contains(" current, association "), "{text}");
        assert!(
            text.contains(" 5 objects, 0 missing, 0 s behind: /in to target "),
            "{text}"
        );
        for (changes, state) in [
            (json!({"stoppedReason": "no"}), " stopped, "),
            (json!({"failingSince": 1}), " failing, "),
            (
                json!({"heldDeletes": {"count": 500, "example": "/in/a"}}),
                " deletes wait, ",
            ),
            (json!({"conflicts": 1}), " has conflicts, "),
            (json!({"isCurrent": false}), " copying, "),
        ] {
            let text = line(&mirror(true, &changes));
            assert!(text.contains(state), "{text}");
        }
        assert!(line(&mirror(false, &json!({}))).contains(" disabled, "));
    }

    #[test]
    fn details_show_reasons() {
        let text = details(&mirror(
            true,
            &json!({"lastError": "timeout", "comparing": "/in/b"}),
        ));
        for expected in [
            "last error: timeout\n",
            "now at: /in/b\n",
            "missing /in/a\\n: no\n",
        ] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
