//! Compares a learner with its primary at each switch: all rows, and all bytes that they refer to.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use filegrid_store::{StoredBlob, blobs_after, extents_of, large_blob_path};
use filegrid_tree::{Id, View};

use super::world::{healthy, world};
use crate::file_ops::Files;
use crate::frame::{read_rows, scan_rows};
use crate::private_rows::{Kind, rest_of, visit};
use crate::replica_tree::{ReplicaTree, StagedView};
use crate::replicator::Replicator;
use crate::rescue::has_extent;
use filegrid_store::kv::{KvBatch, KvStore as _, MemoryStore};

/// Beginning of the line of the trace that reports a difference.
pub(super) const DIFFERENCE: &str = "a catch-up has left a difference";

fn all_rows(view: &dyn View) -> Vec<u8> {
    scan_rows(view, &[], usize::MAX).unwrap().0
}

pub(crate) fn expected_rows(replicator: &Replicator) -> Bytes {
    let rows = replicator.rows().map(|rows| all_rows(rows.snapshot().as_ref()));
    rows.unwrap_or_default().into()
}

pub(crate) fn prepare_audit(
    tree: &ReplicaTree,
    are_staged: bool,
    expected: &[u8],
) -> impl FnOnce(&Path) + use<> {
    let (view, rows) = (StagedView(tree.snapshot()), MemoryStore::default());
    let mut batch = read_rows(&all_rows(view.0.as_ref())).unwrap();
    let add_staged = |key: &[u8], _: &[u8]| {
        let value = crate::private_rows::get(&view, rest_of(key)).unwrap();
        batch
            .entries
            .extend(are_staged.then(|| (rest_of(key).to_vec(), value)));
        true
    };
    visit(view.0.as_ref(), &Kind::Staged.all(), add_staged).unwrap();
    rows.write(batch).unwrap();
    let expected = read_rows(expected).unwrap();
    move |root| {
        // A primary whose node has stopped sends no rows.
        if world().has_damage.get() || expected.entries.is_empty() {
            return;
        }
        let view = rows.snapshot();
        if let Some(what) = find_row(view.as_ref(), expected).or_else(|| find_blob(view.as_ref(), root)) {
            world().trace.add(format_args!("{DIFFERENCE}: {what}"));
        }
    }
}

fn find_row(view: &dyn View, expected: KvBatch) -> Option<String> {
    let own = read_rows(&all_rows(view)).unwrap();
    let [own, expected] = [own, expected].map(|rows| BTreeMap::from_iter(rows.entries));
    let key = (own.keys().chain(expected.keys())).find(|key| own.get(*key) != expected.get(*key))?;
    Some(format!("the row {}", key.escape_ascii()))
}

/// Returns a blob that the replica would lack after a power cut.
fn find_blob(view: &dyn View, root: &Path) -> Option<String> {
    let (world, log) = (world(), root.join("shard-00"));
    let storage = &world.here().unwrap().storage;
    let after_cut = storage.borrow().disk.snapshot().power_cycle(healthy());
    let disk = std::mem::replace(&mut storage.borrow_mut().disk, after_cut);
    let is_intact = |blob: &StoredBlob| match *blob {
        StoredBlob::Inline(record) => record
            .read(&Files, &log.join("log").join(record.segment()))
            .is_ok(),
        StoredBlob::Large(blob) => {
            let extents = extents_of(view, blob).unwrap_or_default();
            extents
                .iter()
                .all(|extent| has_extent(&large_blob_path(&log, blob), extent))
        }
    };
    let blobs = blobs_after(view, Id([0; 16]), usize::MAX).unwrap().0;
    let missing = blobs.into_iter().find(|blob| !is_intact(blob));
    storage.borrow_mut().disk = disk;
    missing.map(|blob| format!("{blob:?}"))
}
