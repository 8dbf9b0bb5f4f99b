//! Saved results: one run of each scope for each machine, from which the docs get their tables.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::contest::{Entry, RowResults};
use crate::machine::Machine;
use crate::rows;

/// Folder of the saved results.
const FOLDER: &str = "bench/results";

/// Selection of rows and servers. Runs of the same day are shown in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Scope {
    /// The rows and servers of `--short`.
    Short,
    /// All rows and servers.
    Complete,
    /// The rows and servers of `--slow-disk`.
    SlowDisk,
}

/// Results of one run.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    /// Properties of the machine.
    pub(crate) machine: Machine,
    /// Servers with their versions, and the skipped ones.
    pub(crate) servers: String,
    /// Remark on this run, from `--note`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) note: String,
    /// Rows and servers of the run.
    pub(crate) scope: Scope,
    /// Entries of each row, by row ID.
    rows: BTreeMap<String, Vec<Entry>>,
}

impl Results {
    /// Collects the results of a run.
    pub(crate) fn new(
        machine: Machine,
        servers: String,
        note: String,
        scope: Scope,
        measured: Vec<RowResults>,
    ) -> Self {
        let rows = measured.into_iter().map(|of| (of.row.id.to_owned(), of.entries));
        Self {
            machine,
            servers,
            note,
            scope,
            rows: rows.collect(),
        }
    }

    /// Replaces this machine's run of the same scope, so that no file mixes several runs.
    ///
    /// A complete run also deletes the short one, which is therefore always the newer of the two.
    ///
    /// # Errors
    ///
    /// Message with the file and the cause.
    pub(crate) fn save(&self) -> Result<(), String> {
        let file = |suffix: &str| Path::new(FOLDER).join(format!("{}{suffix}.json", self.machine.slug()));
        let short = file("-short");
        let path = match self.scope {
            Scope::Short => &short,
            Scope::Complete => &file(""),
            Scope::SlowDisk => &file("-slow-disk"),
        };
        let text = serde_json::to_string_pretty(self).map_err(|error| error.to_string())?;
        std::fs::create_dir_all(FOLDER)
            .and_then(|()| std::fs::write(path, text + "\n"))
            .map_err(|error| format!("{}: {error}", path.display()))?;
        if self.scope == Scope::Complete && short.exists() {
            std::fs::remove_file(&short).map_err(|error| format!("{}: {error}", short.display()))?;
        }
        Ok(())
    }

    /// Reads all runs of the repository at `root`, the newest first.
    ///
    /// # Errors
    ///
    /// Message with the file and the cause.
    pub(crate) fn all(root: &Path) -> Result<Vec<Self>, String> {
        let folder = std::fs::read_dir(root.join(FOLDER)).map_err(|error| format!("{FOLDER}: {error}"))?;
        let mut paths: Vec<PathBuf> = folder.flatten().map(|entry| entry.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
        let mut all = paths
            .iter()
            .map(|path| read(path))
            .collect::<Result<Vec<_>, _>>()?;
        all.sort_by_key(|run| (Reverse(run.machine.day.clone()), run.machine.slug(), run.scope));
        Ok(all)
    }

    /// Returns the results in the order of the rows on the page.
    pub(crate) fn measured(&self) -> Vec<RowResults> {
        let rows = rows::all().into_iter();
        let known = rows.filter_map(|row| {
            let entries = self.rows.get(row.id)?.clone();
            Some(RowResults { row, entries })
        });
        known.collect()
    }
}

fn read(path: &Path) -> Result<Results, String> {
    let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let text = std::fs::read(path).map_err(|error| failed(&error))?;
    serde_json::from_slice(&text).map_err(|error| failed(&error))
}
