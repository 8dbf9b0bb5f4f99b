//! `filegridctl import csv`.
//!
//! The server reads the file, so that it means the same here and in the pages.

use std::fmt::Write as _;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use filegrid_tree::AssociationId;
use serde::Deserialize;

use crate::account::accounts_of;
use crate::admin_client::{AdminClient, read};
use crate::output::CommandOutput;

/// Longest file that the server accepts.
const FILE_MAX_BYTES: u64 = 2 << 20;
/// Time for the hashes of a thousand passwords on a busy server.
const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Deserialize)]
struct ImportInfo {
    created: Vec<CreatedInfo>,
    skipped: Vec<SkippedInfo>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct CreatedInfo {
    login: String,
    role: String,
    chroot: String,
    awaits_invitation: bool,
}

#[derive(Deserialize)]
struct SkippedInfo {
    line: usize,
    username: String,
}

impl AdminClient {
    /// Creates the accounts of a CSV file, or only lists them.
    pub(crate) fn import_sheet(
        &self,
        association: AssociationId,
        file: &Path,
        role: Option<&str>,
        is_dry_run: bool,
    ) -> Result<CommandOutput, String> {
        let mut bytes = Vec::new();
        let count = File::open(file).and_then(|file| file.take(FILE_MAX_BYTES + 1).read_to_end(&mut bytes));
        let failed = |cause: &dyn std::fmt::Display| format!("cannot import {}: {cause}", file.display());
        if count.map_err(|error| failed(&error))? as u64 > FILE_MAX_BYTES {
            return Err(failed(&format!(
                "it has more than {} MiB; split it",
                FILE_MAX_BYTES >> 20
            )));
        }
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(role.map(|name| ("role", name)))
            .append_pair("dryRun", &is_dry_run.to_string())
            .finish();
        let path = format!("{}/import?{query}", accounts_of(association));
        let result = self
            .post_file(&path, "text/csv", &bytes, TIMEOUT)
            .map_err(|cause| failed(&cause))?;
        let ImportInfo { created, skipped } = read(&result)?;
        let verb = if is_dry_run { "would create" } else { "created" };
        let mut text = String::new();
        for account in &created {
            let _ = writeln!(
                text,
                "{verb} {}: {} in {}",
                account.login, account.role, account.chroot
            );
        }
        for SkippedInfo { line, username } in &skipped {
            let _ = writeln!(
                text,
                "skipped {username} in line {line}: the account exists already"
            );
        }
        let _ = writeln!(
            text,
            "{verb} {} accounts, skipped {}",
            created.len(),
            skipped.len()
        );
        let waiting = created.iter().filter(|account| account.awaits_invitation).count();
        if waiting > 0 {
            let _ = writeln!(
                text,
                "{waiting} have no password or key; invite each with: filegridctl account invite NAME"
            );
        }
        Ok(CommandOutput::new(text, result))
    }
}
