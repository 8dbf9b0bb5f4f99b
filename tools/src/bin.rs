//! Commands for the bins of associations.

use std::time::Duration;

use filegrid_common::clock::now_ms;
use filegrid_common::typed_time;
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::admin_client::{AdminClient, list_output, read};
use crate::output::{CommandOutput, size};

/// Time for one page of an undo.
const UNDO_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EntryInfo {
    id: String,
    path: String,
    r#type: String,
    size: u64,
    deleted_at: i64,
    deleted_by: String,
    #[serde(default)]
    unconfirmed: bool,
}

#[derive(Deserialize)]
struct RestoredInfo {
    path: String,
}

#[derive(Default, Serialize, Deserialize)]
struct UndoneInfo {
    restored: u64,
    replaced: u64,
    bytes: u64,
    examples: Vec<String>,
    failed: Vec<FailedInfo>,
    #[serde(skip_serializing)]
    cursor: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct FailedInfo {
    id: String,
    path: String,
    reason: String,
}

impl UndoneInfo {
    fn describe(&self, is_preview: bool) -> Vec<String> {
        if self.restored == 0 && self.failed.is_empty() {
            let text = "nothing to restore: compare the name and the time with `filegridctl bin list`\n\
                        the bin has replaced files only if the association has keepReplaced";
            return vec![text.to_owned()];
        }
        let (restore, replace) = if is_preview {
            ("would restore", "would move")
        } else {
            ("restored", "moved")
        };
        let restored = self.restored;
        let bytes = size(self.bytes);
        let replaced = self.replaced;
        let mut lines = vec![format!(
            "{restore} {restored} entries with {bytes}, and {replace} {replaced} present files to the bin"
        )];
        lines.extend(self.examples.iter().map(|path| format!("    {path}")));
        lines.extend((restored > self.examples.len() as u64).then(|| "    ...".to_owned()));
        let failed = self.failed.iter();
        lines.extend(failed.map(|one| format!("cannot restore {} {}: {}", one.id, one.path, one.reason)));
        if is_preview {
            lines.push(
                "flows and mirrors take restored files for new ones, and may deliver them again".to_owned(),
            );
            lines.push("nothing has changed: repeat the command with --yes".to_owned());
        }
        lines
    }
}

impl AdminClient {
    /// Restores what an account has deleted or replaced. The exit status is 1 if an entry stays.
    ///
    /// # Errors
    ///
    /// The same as of [`Self::list_bin`]. The command can then be repeated.
    pub fn undo_from_bin(
        &self,
        association: AssociationId,
        account: &str,
        since_ms: i64,
        is_preview: bool,
    ) -> Result<CommandOutput, String> {
        let path = format!("{}/undo", path_of(association));
        let mut all = UndoneInfo::default();
        loop {
            let request =
                json!({"deletedBy": account, "since": since_ms, "dryRun": is_preview, "cursor": all.cursor});
            let page: UndoneInfo = read(&self.create_within(&path, &request, UNDO_TIMEOUT)?)?;
            all.restored += page.restored;
            all.replaced += page.replaced;
            all.bytes += page.bytes;
            all.failed.extend(page.failed);
            if all.examples.is_empty() {
                all.examples = page.examples;
            }
            all.cursor = page.cursor;
            if all.cursor.is_none() {
                break;
            }
        }
        let heading = format!(
            "deleted or replaced by {account:?} since {}:",
            typed_time::show(since_ms)
        );
        Ok(CommandOutput {
            text: format!("{heading}\n{}\n", all.describe(is_preview).join("\n")),
            status: u8::from(!all.failed.is_empty()),
            json: json!(all),
        })
    }

    /// Lists what the users of an association have deleted, the newest first.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the node does not reply or refuses the token.
    pub fn list_bin(&self, association: AssociationId) -> Result<CommandOutput, String> {
        let now_ms = now_ms();
        list_output(self.list(&path_of(association))?, |entry: &EntryInfo| {
            line(entry, now_ms)
        })
    }

    /// Restores an entry, at its old path if `to` is `None`.
    ///
    /// # Errors
    ///
    /// The same as of [`Self::list_bin`], and if the path is taken.
    pub fn restore_from_bin(
        &self,
        association: AssociationId,
        id: &str,
        to: Option<&str>,
    ) -> Result<CommandOutput, String> {
        let path = format!("{}/{id}/restore", path_of(association));
        let json = self.create(&path, &to.map_or_else(|| json!({}), |to| json!({ "to": to })))?;
        let restored: RestoredInfo = read(&json)?;
        let text = format!("restored {}\n", restored.path);
        Ok(CommandOutput::new(text, json))
    }

    /// Removes an entry for good, or all entries without an ID.
    ///
    /// # Errors
    ///
    /// The same as of [`Self::list_bin`], and if the entry does not exist.
    pub fn delete_from_bin(
        &self,
        association: AssociationId,
        id: Option<&str>,
    ) -> Result<CommandOutput, String> {
        let (path, text) = match id {
            Some(id) => (
                format!("{}/{id}", path_of(association)),
                format!("removed {id} for good\n"),
            ),
            None => (path_of(association), "the bin is empty\n".to_owned()),
        };
        self.delete(&path)?;
        Ok(CommandOutput::new(text, json!({ "deleted": true })))
    }
}

fn path_of(association: AssociationId) -> String {
    format!("/admin/associations/{association}/bin")
}

fn line(entry: &EntryInfo, now_ms: i64) -> String {
    let cause = if entry.unconfirmed {
        "uploaded without confirmation"
    } else {
        "deleted"
    };
    format!(
        "{} {} {}, {}, {cause} {} ago by {}\n",
        entry.id,
        entry.r#type,
        entry.path,
        size(entry.size),
        age((now_ms - entry.deleted_at).max(0) / 60_000),
        entry.deleted_by
    )
}

/// Returns a time span with a unit, such as `5 hours`.
fn age(minutes: i64) -> String {
    match minutes {
        0..=119 => format!("{minutes} min"),
        120..=2879 => format!("{} hours", minutes / 60),
        _ => format!("{} days", minutes / 1440),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_show_what_was_deleted() {
        let entry = json!({
            "id": "0006626f3a1b2c3d0000", "path": "/in/a\n", "type": "file", "size": 1536, "deletedAt": 60_000,
            "deletedBy": "anna",
        });
        assert_eq!(
            line(&read(&entry).unwrap(), 360_000),
            "0006626f3a1b2c3d0000 file /in/a\\n, 1.5 KiB, deleted 5 min ago by anna\n"
        );
        assert_eq!([119, 120, 2880].map(age), ["119 min", "2 hours", "2 days"]);
    }
}
