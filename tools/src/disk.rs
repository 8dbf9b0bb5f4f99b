//! `disk`: shows who owns the bytes of each node's disk.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde::Deserialize;

use crate::admin_client::{AdminClient, list_output};
use crate::output::{CommandOutput, size};

/// Owners in the status of a node, with their words.
const OWNERS: [(&str, &str); 10] = [
    ("files", "files"),
    ("bins", "bins"),
    ("unfinishedUploads", "unfinished uploads"),
    ("garbage", "garbage"),
    ("spareSegments", "spare segments"),
    ("quarantine", "quarantine"),
    ("trees", "trees"),
    ("replicas", "replicas"),
    ("ballast", "ballast"),
    ("other", "other"),
];

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NodeDisk {
    node: String,
    free_bytes: u64,
    total_bytes: u64,
    used_bytes: Option<BTreeMap<String, u64>>,
}

impl AdminClient {
    /// Shows the disks of all nodes. The JSON is their status.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn show_disks(&self) -> Result<CommandOutput, String> {
        list_output(self.list("/admin/status")?, |disk: &NodeDisk| {
            let Some(used) = &disk.used_bytes else {
                return format!("node {}: has not reported its disk\n", disk.node);
            };
            let (free, total) = (size(disk.free_bytes), size(disk.total_bytes));
            let mut text = format!("node {}: {free} of {total} are free\n", disk.node);
            for (field, words) in OWNERS {
                let bytes = size(used.get(field).copied().unwrap_or(0));
                // Writing to a String cannot fail.
                let _ = writeln!(text, "  {words:<18} {bytes:>10}");
            }
            text
        })
    }
}
