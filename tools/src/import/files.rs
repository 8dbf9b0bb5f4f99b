//! Import of a directory of files: a [push](crate::transfer) by a temporary API user.
//!
//! The API user expires within an hour after an interruption. With it, the operator's API needs no right to act for an
//! association.

use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use filegrid_common::clock::now_ms;
use filegrid_transfer::{PushSource, TransferLogin, TransferOptions};
use filegrid_tree::{AssociationId, TreePath};
use serde::Deserialize;
use serde_json::json;

use crate::admin_client::{AdminClient, read};
use crate::cli::Cli;
use crate::output::{CommandOutput, tell};
use crate::transfer::{check_named, output_of, session};

/// Description of the API users that imports create.
const DESCRIPTION: &str = "filegridctl import files";
/// Lifetime of the API user unless it is extended, for example after an interruption.
const USER_LIFETIME_MS: i64 = 3_600_000;
/// Interval at which the API user is extended. It must be valid until the end of each upload.
const EXTEND_INTERVAL: Duration = Duration::from_secs(600);

// A doc comment here would replace the help text of the command.
#[derive(Debug, clap::Args)]
pub(crate) struct FileImportOptions {
    /// Directory here; it is created if it is missing.
    #[arg(long, value_name = "PATH")]
    to: String,
    #[command(flatten)]
    transfer: TransferOptions,
}

impl AdminClient {
    /// Copies a directory to filegrid. Files that are there already are skipped.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the import ended early.
    pub(crate) fn import_files(
        &self,
        association: AssociationId,
        directory: &Path,
        FileImportOptions { to, transfer }: &FileImportOptions,
        cli: &Cli,
    ) -> Result<CommandOutput, String> {
        check_named(to, transfer.deletes)?;
        let source = PushSource::open(directory, TreePath::from_walk(to).as_str(), transfer, false)?;
        self.warn_of_webhooks(association)?;
        let scopes = if transfer.deletes {
            "file.create file.list file.delete"
        } else {
            "file.create file.list"
        };
        let users = format!("/admin/associations/{association}/users");
        self.delete_expired(&users)?;
        let keys = self.create(
            &users,
            &json!({
                "scopes": scopes, "root": to, "description": DESCRIPTION, "expiresAt": now_ms() + USER_LIFETIME_MS,
            }),
        )?;
        let user = &format!("{users}/{}", keys["accessKey"].as_str().unwrap_or_default());
        let result = std::thread::scope(|scope| {
            let (_running, ended) = channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(EXTEND_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    // The next round repeats it in time.
                    let _ = self.update(user, &json!({ "expiresAt": now_ms() + USER_LIFETIME_MS }));
                }
            });
            let login = TransferLogin::TemporaryUser(json!({
                "AssociationKey": keys["associationKey"], "AccessKey": keys["accessKey"],
                "SecretKey": keys["secretKey"],
            }));
            source.push(session(cli, "/", login, transfer, false)?)
        });
        // If this fails, the next import deletes it.
        let _ = self.delete(user);
        result.map(|summary| output_of(cli, summary))
    }

    /// Warns on standard error if programs of the association will receive an event for each file.
    fn warn_of_webhooks(&self, association: AssociationId) -> Result<(), String> {
        let association = association.to_string();
        let webhooks = self.list("/admin/webhooks")?;
        let is_active = |webhook: &&serde_json::Value| {
            webhook["associationKey"] == association.as_str() && webhook["enabled"] == true
        };
        let count = webhooks.iter().filter(is_active).count();
        if count > 0 {
            tell(&format!(
                "{count} webhooks of the association can receive an event for each imported file"
            ));
        }
        Ok(())
    }

    /// Deletes the API users of interrupted imports.
    fn delete_expired(&self, users: &str) -> Result<(), String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct ImportUser {
            access_key: String,
            description: String,
            expires_at: Option<i64>,
        }

        for user in self.list(&format!("{users}?limit=500"))? {
            let user: ImportUser = read(&user)?;
            if user.description == DESCRIPTION && user.expires_at.is_some_and(|expiry| expiry < now_ms()) {
                self.delete(&format!("{users}/{}", user.access_key))?;
            }
        }
        Ok(())
    }
}
