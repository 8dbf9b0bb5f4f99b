//! Saved results: one run for each machine, from which the tables of the docs are generated.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::contest::{Entry, RowResults};
use crate::machine::Machine;
use crate::rows;

/// Folder of the saved results.
const FOLDER: &str = "bench/results";

/// Results of one machine.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Results {
    /// Properties of the machine.
    pub(crate) machine: Machine,
    /// Servers with their versions, and the skipped ones.
    pub(crate) servers: String,
    /// Remark on this run that was added to its file by hand.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) note: String,
    /// Entries of each row, by row ID.
    rows: BTreeMap<String, Vec<Entry>>,
}

impl Results {
    /// Replaces the file of this machine, so that it never mixes the rows of several runs.
    ///
    /// # Errors
    ///
    /// Message with the file and the cause.
    pub(crate) fn save(machine: Machine, servers: String, measured: Vec<RowResults>) -> Result<(), String> {
        let path = Path::new(FOLDER).join(format!("{}.json", machine.slug()));
        let rows = measured.into_iter().map(|of| (of.row.id.to_owned(), of.entries));
        let results = Self {
            machine,
            servers,
            note: String::new(),
            rows: rows.collect(),
        };
        let text = serde_json::to_string_pretty(&results).map_err(|error| error.to_string())?;
        std::fs::create_dir_all(FOLDER)
            .and_then(|()| std::fs::write(&path, text + "\n"))
            .map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Reads the results of all machines, ordered by file name.
    ///
    /// # Errors
    ///
    /// Message with the file and the cause.
    pub(crate) fn all() -> Result<Vec<Self>, String> {
        let folder = std::fs::read_dir(FOLDER).map_err(|error| format!("{FOLDER}: {error}"))?;
        let mut paths: Vec<PathBuf> = folder.flatten().map(|entry| entry.path()).collect();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
        paths.sort();
        paths.iter().map(|path| read(path)).collect()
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
