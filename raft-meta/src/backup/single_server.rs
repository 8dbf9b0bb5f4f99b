//! Creates the embedded member of a server whose registry and tree were restored without one.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use filegrid_common::data_dir::open_data_dir;
use filegrid_common::registry::Registry;
use filegrid_tree::{RowKind, View};

use super::BackupError;
use crate::cluster_state::{MetadataStore, Producer, keys, restored_row};
use crate::raft::first_mark;
use crate::state_machine::{MachineInstall, StateMachine as _};

/// Rows that are written at a time.
const STEP_ROWS: usize = 10_000;

/// State of a restored server.
pub struct SingleServer<'a> {
    /// Its registry.
    pub registry: &'a Registry,
    /// Its tree, together with the files that it has lost.
    pub tree: &'a dyn View,
    /// ID of its node.
    pub node: u64,
    /// Number of its logs.
    pub logs: u8,
    /// Progress that the member assumes for each log.
    pub producer: Producer,
}

/// Creates the directory `data` of the member. Blocks. A failed attempt leaves it incomplete.
///
/// # Errors
///
/// If the tree cannot be read, or the directory not written.
pub fn create_member(data: &Path, server: &SingleServer<'_>) -> Result<(), BackupError> {
    let _lock = open_data_dir(data).map_err(BackupError::Refused)?;
    let store = Arc::new(MetadataStore::open(&data.join("rows"))?);
    let (mut install, mut own) = (store.install()?, BTreeMap::new());
    for log in 0..server.logs {
        let value = serde_json::to_vec(&server.producer).map_err(io::Error::from)?;
        own.extend([restored_row(keys::producer(server.node, log), value)?]);
    }
    for row in server.registry.rows() {
        own.insert(
            keys::registry(&row.key()),
            serde_json::to_vec(&row).map_err(io::Error::from)?,
        );
    }
    // In the order of their keys.
    copy(server.tree, RowKind::LastEvent, install.as_mut())?;
    copy(server.tree, RowKind::StoresEvents, install.as_mut())?;
    install.put(own.into_iter().collect())?;
    copy(server.tree, RowKind::Entry, install.as_mut())?;
    // An embedded member is number 1, and has no address.
    let members = BTreeMap::from([(1, String::new())]);
    Ok(install.finish(&first_mark(2, 1, &members))?)
}

fn copy(tree: &dyn View, kind: RowKind, install: &mut dyn MachineInstall) -> Result<(), BackupError> {
    let ((from, to), mut rows, mut result) = (kind.range(), Vec::new(), Ok(()));
    let scanned = tree.scan(&from, &to, &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        if rows.len() >= STEP_ROWS {
            result = install.put(std::mem::take(&mut rows));
        }
        if result.is_ok() {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    });
    scanned.map_err(io::Error::other)?;
    result?;
    Ok(install.put(rows)?)
}
