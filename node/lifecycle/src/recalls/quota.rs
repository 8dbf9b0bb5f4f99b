//! Decides if the content of a file fits the quotas.
//!
//! Archived files count for no `maxBytes`, and neither do their copies. So downloads could fill the disk.

use filegrid_store::{QuotaCheck, RemoteFile, StoreError};
use filegrid_tree::TreePath;

use crate::context::LifecycleContext;
use crate::object_key::parse_archive_key;

/// Result of the comparison of a file with the quotas.
pub(super) enum Room {
    /// The file stays at its target.
    Exceeded,
    /// The file fits at this moment. The committer must check these quotas again.
    Enough(Option<QuotaCheck>),
}

/// Checks the quotas of the association, and of each account whose root contains the file.
///
/// The committer checks only one account, which is the one with the least room.
pub(super) fn find_room(context: &LifecycleContext, file: &RemoteFile) -> Result<Room, StoreError> {
    // A recovered file was on the disk before its loss, and its mirror waits until it is back.
    let Some(path) = file
        .path
        .as_ref()
        .filter(|_| parse_archive_key(&file.remote.key).is_some())
    else {
        return Ok(Room::Enough(None));
    };
    let (association, row) = (file.association, &file.row);
    let (client, registry) = (&context.client, context.registrar.current());
    let Some(state) = registry.association_state(association) else {
        return Ok(Room::Exceeded);
    };
    let limits = &state.association().limits;
    if let Some(max_bytes) = limits.max_bytes {
        let usage = client.usage(association)?;
        if usage.files.bytes + usage.bin.bytes + usage.upload_bytes + row.size > max_bytes {
            return Ok(Room::Exceeded);
        }
    }
    let mut accounts = Vec::new();
    for account in state.accounts() {
        if let Some(max_bytes) = account.limits.max_bytes
            && let Ok(root) = TreePath::parse_chroot(&account.chroot)
            && path.starts_with(&root)
        {
            let used = client.usage_of(association, &root)?.bytes
                + client.upload_bytes_of(association, account.id)?;
            let Some(room) = max_bytes.checked_sub(used + row.size) else {
                return Ok(Room::Exceeded);
            };
            accounts.push((room, account, root));
        }
    }
    let tightest = accounts.iter().min_by_key(|(room, ..)| *room);
    let tightest = tightest.map(|(_, account, root)| (account.id, root, &account.limits));
    Ok(Room::Enough(QuotaCheck::new(limits, tightest)))
}
