//! `DATA/epoch`: epoch of the last start at which the cluster had the same rows as this node.
//!
//! A start whose epoch is not the next one must compare its rows. Either `DATA` or the state of the cluster is an
//! older copy, so that the same sequence may stand for different changes, or the previous start ended before it
//! had compared them.

use std::path::{Path, PathBuf};

use filegrid_common::atomic_file;

/// Returns the stored epoch, or 0 if there is none.
pub(super) fn last(data: &Path) -> u64 {
    let noted = std::fs::read_to_string(path(data)).ok();
    noted
        .and_then(|text| text.trim_end().parse().ok())
        .unwrap_or_default()
}

/// Stores the epoch of this start.
pub(super) fn note(data: &Path, epoch: u64) {
    let path = path(data);
    if let Err(error) = atomic_file::replace(&path, format!("{epoch}\n").as_bytes()) {
        // The next start then compares its rows once more than necessary.
        tracing::warn!(path = %path.display(), %error, "cannot store the epoch of this start");
    }
}

fn path(data: &Path) -> PathBuf {
    data.join("epoch")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_noted_is_read_again() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        assert_eq!(last(data), 0);
        for epoch in [7, 1, u64::MAX] {
            note(data, epoch);
            assert_eq!(last(data), epoch);
        }
        std::fs::write(path(data), "nothing").unwrap();
        assert_eq!(last(data), 0);
    }
}
