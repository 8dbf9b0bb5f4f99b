//! `protect`, `backups` and `reclaim`: backups of the whole installation in a bucket.

use std::time::Duration;

use clap::Args;
use filegrid_common::calendar::rfc3339;
use filegrid_common::target_url::{self, TargetFields};
use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use crate::admin_client::{AdminClient, read};
use crate::history::text_at;
use crate::output::{CommandOutput, size};

/// Time for the node's test of a bucket, which takes up to 75 seconds.
const TEST_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub(crate) struct ProtectOptions {
    /// Bucket: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, azure://ACCOUNT/CONTAINER/PREFIX,
    /// a TOML file with the fields of a target, or the ID of a target of the operator.
    url: String,
    /// Another field of the target, for example endpoint=https://s3.example.com. Can be repeated.
    #[arg(long, value_name = "FIELD=VALUE")]
    set: Vec<String>,
    /// Days for which earlier states stay; 0 for none [default: 7, or as before].
    #[arg(long, value_name = "DAYS")]
    keep_days: Option<u16>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BackupsInfo {
    pub(crate) is_protected: bool,
    is_current: bool,
    is_superseded: bool,
    targets: Vec<TargetInfo>,
    unprotected: Vec<UnprotectedInfo>,
    unavailable_nodes: Vec<String>,
    #[serde(default)]
    further_targets: Vec<FurtherInfo>,
}

#[derive(Deserialize)]
struct FurtherInfo {
    id: Uuid,
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TargetInfo {
    id: Uuid,
    name: String,
    protects: bool,
    last_backup_at: Option<i64>,
    error: Option<String>,
    #[serde(default)]
    keep_days: u16,
    restorable_since: Option<i64>,
    #[serde(default)]
    past_bytes: u64,
}

impl TargetInfo {
    fn describe_past(&self) -> String {
        match self.restorable_since {
            Some(since) => format!(
                "    keeps {} days: the oldest time for restore --at is {}; the past takes {}",
                self.keep_days,
                rfc3339(since),
                size(self.past_bytes)
            ),
            None => format!(
                "    keeps only the newest state: run filegridctl protect {} --keep-days 7, which also raises \
                 an older cluster version",
                self.id
            ),
        }
    }
}

#[derive(Deserialize)]
struct UnprotectedInfo {
    association: String,
    name: String,
    reason: String,
}

impl ProtectOptions {
    pub(crate) fn run(&self, client: &AdminClient) -> Result<CommandOutput, String> {
        let (query, mut fields) = match Uuid::try_parse(&self.url) {
            Ok(id) if self.set.is_empty() => (format!("?target={id}"), TargetFields::new()),
            Ok(_) => return Err("--set needs the URL of a bucket, not the ID of a target".to_owned()),
            Err(_) => {
                let mut fields = target_url::read_fields(&self.url, &self.set)?;
                target_url::add_credentials(&mut fields)?;
                (String::new(), fields)
            }
        };
        fields.extend(self.keep_days.map(|days| ("keepDays".to_owned(), days.into())));
        let reply = client.create_within(
            &format!("/admin/backups/protect{query}"),
            &json!(fields),
            TEST_TIMEOUT,
        )?;
        let [name, command] = ["/target/name", "/restoreCommand"].map(|field| text_at(&reply, field));
        let past = match reply.pointer("/target/keepDays") {
            Some(days) => format!("It keeps each state for {days} days."),
            None => "It keeps only the newest state. To undo mistakes too, add --keep-days 7.".to_owned(),
        };
        let text = format!(
            "The bucket works. The target {name:?} receives all present and future associations.\n\
             {past}\n\
             \"filegridctl backups\" shows when everything has arrived.\n\n\
             Keep a copy of the secrets key (DATA/secrets.key, or the file in the setting secrets_key)\n\
             away from these machines and from the bucket. No backup can be restored without it.\n\n\
             To restore, set the credentials of the bucket and run this command. Add --check to test it.\n\n  \
             {command}\n"
        );
        Ok(CommandOutput::new(text, reply))
    }
}

impl BackupsInfo {
    /// Returns true if the protection fails.
    ///
    /// One that is merely incomplete needs only time. Other targets may be read-only, or have a job with a fault.
    pub(crate) fn is_broken(&self) -> bool {
        let fails = |target: &TargetInfo| target.protects && target.error.is_some();
        self.is_superseded || self.targets.iter().any(fails)
    }

    pub(crate) fn verdict(&self) -> &'static str {
        if self.is_superseded {
            "superseded: a restored server has claimed the buckets, or they are newer than this server; \
             restore from them, or see filegridctl reclaim --help"
        } else if !self.unavailable_nodes.is_empty() {
            "unknown: some nodes do not reply"
        } else if self.is_protected && self.is_current {
            "protected: everything is saved"
        } else if self.is_protected {
            "protected: changes are on their way to the bucket"
        } else if self.targets.iter().any(|target| target.protects) {
            "not protected: the backup is incomplete"
        } else {
            "not protected: run filegridctl protect s3://BUCKET/PREFIX"
        }
    }
}

impl AdminClient {
    /// Shows the backups. The exit status is 1 unless the installation is protected and all targets work.
    pub(crate) fn show_backups(&self) -> Result<CommandOutput, String> {
        let json = self.get("/admin/backups")?;
        let info: BackupsInfo = read(&json)?;
        let mut lines = vec![info.verdict().to_owned()];
        for target in &info.targets {
            let time = target
                .last_backup_at
                .map_or("no backup since the start".to_owned(), |at| {
                    format!("last backup {}", rfc3339(at))
                });
            lines.push(format!("target {:?} ({}): {time}", target.name, target.id));
            lines.extend(target.protects.then(|| target.describe_past()));
            lines.extend(target.error.iter().map(|error| format!("    {error}")));
        }
        for FurtherInfo { id, name } in &info.further_targets {
            lines.push(format!(
                "a restore also needs the target {name:?} ({id}), for an archive or a bucket mirror"
            ));
        }
        for one in &info.unprotected {
            lines.push(format!(
                "a restore would not bring back {:?} ({}): {}",
                one.name, one.association, one.reason
            ));
        }
        for node in &info.unavailable_nodes {
            lines.push(format!("node {node} does not reply: its backups are unknown"));
        }
        let has_error = info.targets.iter().any(|target| target.error.is_some());
        Ok(CommandOutput {
            text: lines.join("\n") + "\n",
            json,
            status: u8::from(has_error || info.is_superseded || !info.is_protected),
        })
    }

    /// Takes the buckets back from a restored server.
    pub(crate) fn reclaim(&self) -> Result<CommandOutput, String> {
        self.post("/admin/backups/reclaim")?;
        let text =
            "this installation takes its buckets back; its flows are disabled, so check and enable them\n";
        Ok(CommandOutput::new(text.to_owned(), json!({"reclaimed": true})))
    }
}
