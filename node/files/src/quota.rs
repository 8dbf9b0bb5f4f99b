//! Quotas of users: the room for an upload, and the space that clients see.

use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::error::Error;
use filegrid_base::metrics::ClientProtocol;
use filegrid_store::{
    ChangeSource, Quota, QuotaCheck, QuotaExceeded, QuotaLimit, QuotaOwner, Store, StoreError,
};
use filegrid_tree::{AssociationId, BinPolicy, Row, TreePath, lookup};

use super::receive_file::Source;
use super::user_files::UserFiles;

/// Longest file that an upload can store, determined before its first byte arrives.
///
/// Other uploads may take the room meanwhile, so the committer checks the quotas again.
#[derive(Debug, Clone, Copy, Default)]
pub struct UploadRoom(Option<RoomLimit>);

#[derive(Debug, Clone, Copy)]
struct RoomLimit {
    /// Length of the longest file that fits.
    max_bytes: u64,
    /// Quota that a longer one would exceed.
    owner: QuotaOwner,
    limit: QuotaLimit,
}

impl UploadRoom {
    /// Returns true if no quota limits the length.
    #[must_use]
    pub fn is_unlimited(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the room after `bytes` more were freed.
    #[must_use]
    pub fn plus(self, bytes: u64) -> Self {
        Self(self.0.map(|limit| RoomLimit {
            max_bytes: limit.max_bytes.saturating_add(bytes),
            ..limit
        }))
    }

    /// Refuses a file with `length` bytes if it does not fit.
    ///
    /// # Errors
    ///
    /// [`Error::QuotaExceeded`].
    pub fn check(&self, length: u64) -> Result<(), Error> {
        self.refusal(length)
            .map_or(Ok(()), |refusal| Err(refused(refusal)))
    }

    fn refusal(&self, length: u64) -> Option<QuotaExceeded> {
        let room = self.0.filter(|room| length > room.max_bytes)?;
        Some(QuotaExceeded {
            owner: room.owner,
            limit: room.limit,
            excess: length - room.max_bytes,
        })
    }
}

fn refused(refusal: QuotaExceeded) -> Error {
    StoreError::from(refusal).into()
}

/// Source that fails when more arrives than an upload can store.
pub struct LimitedSource<'a, S> {
    source: &'a mut S,
    room: UploadRoom,
    /// Length of the file so far.
    length: u64,
}

impl<'a, S: Source> LimitedSource<'a, S> {
    /// Creates a source for a file that has `length` bytes already.
    pub fn new(source: &'a mut S, room: UploadRoom, length: u64) -> Self {
        Self { source, room, length }
    }
}

impl<S: Source> Source for LimitedSource<'_, S> {
    fn via(&self) -> Option<ClientProtocol> {
        self.source.via()
    }

    async fn read_unless_paused(&mut self, out: &mut [u8]) -> Result<Option<usize>, Error> {
        let read = self.source.read_unless_paused(out).await?;
        self.length += read.unwrap_or(0) as u64;
        self.room.check(self.length)?;
        Ok(read)
    }
}

/// Space of a user, which looks like a disk to clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UserSpace {
    /// Bytes below the root of the user, without archived files.
    pub used_bytes: u64,
    /// Bytes that the user can still store.
    pub free_bytes: u64,
    /// Size of the disk, or of the used and free bytes under a quota.
    pub total_bytes: u64,
    /// True if a quota limits the bytes. The numbers then do not reveal those of the disk.
    pub has_byte_quota: bool,
    /// Number of files and directories below the root.
    pub used_files: u64,
    /// Number of files and directories that the user can still create; `None` without such a quota.
    pub free_files: Option<u64>,
}

/// Quota with what counts against it.
///
/// The bin does not, although it has a share of the quota: it is purged when an upload needs the room.
#[derive(Debug, Clone, Copy)]
struct UsedQuota {
    owner: QuotaOwner,
    quota: Quota,
    bytes: u64,
    files: u64,
}

impl UsedQuota {
    /// Returns the room that the quota leaves; `None` if it does not limit bytes.
    fn room(&self) -> Option<RoomLimit> {
        let max = self.quota.max_bytes?;
        Some(RoomLimit {
            max_bytes: max.saturating_sub(self.bytes),
            owner: self.owner,
            limit: QuotaLimit::Bytes(max),
        })
    }

    /// Returns the number of files that the quota leaves; `None` if it does not limit them.
    fn free_files(&self) -> Option<u64> {
        Some(self.quota.max_files?.saturating_sub(self.files))
    }

    /// Returns the refusal of a new file; `None` if the quota leaves one.
    fn refuse_file(&self) -> Option<QuotaExceeded> {
        let max = self.quota.max_files.filter(|max| self.files >= *max)?;
        Some(QuotaExceeded {
            owner: self.owner,
            limit: QuotaLimit::Files(max),
            excess: self.files - max + 1,
        })
    }
}

/// Adds the quotas and the bin that a user has at this moment to the source of a change.
///
/// `account` is the ID of the account, or `None` for an API user.
#[must_use]
pub fn with_limits(
    source: ChangeSource,
    registry: &RegistryCache,
    association: AssociationId,
    account: Option<u64>,
) -> ChangeSource {
    let limits = registry.user_limits(association, account);
    let root = account.filter(|_| limits.account.is_some()).and_then(|id| {
        let registry = registry.current();
        let account = registry.account(association, id)?;
        TreePath::parse_chroot(&account.chroot).ok()
    });
    let account = match (account, &root, &limits.account) {
        (Some(id), Some(root), Some(limits)) => Some((id, root, limits)),
        _ => None,
    };
    let has_bin = limits.bin.days > 0;
    ChangeSource {
        quota: QuotaCheck::new(&limits.association, account).map(Arc::new),
        bin: BinPolicy {
            keeps_deleted: has_bin,
            keeps_replaced: has_bin && limits.bin.keep_replaced,
        },
        ..source
    }
}

/// Returns the room for a file at a path, which may replace the present one.
///
/// # Errors
///
/// [`Error::QuotaExceeded`] if a file with `announced` bytes does not fit, or if there may be no further file.
pub(super) fn check_room(
    store: &Store,
    association: AssociationId,
    quota: Option<&QuotaCheck>,
    path: &TreePath,
    announced: Option<u64>,
) -> Result<UploadRoom, Error> {
    let quotas = used_quotas(store, association, quota)?;
    if quotas.is_empty() {
        return Ok(UploadRoom::default());
    }
    let replaced_bytes = match lookup(store.view().as_ref(), association, path)? {
        // Archived files do not count.
        Some(Row::File(row)) if row.is_remote() => 0,
        Some(Row::File(row)) => row.size,
        _ => match quotas.iter().find_map(UsedQuota::refuse_file) {
            Some(refusal) => return Err(refused(refusal)),
            None => 0,
        },
    };
    let room = smallest_room(&quotas).plus(replaced_bytes);
    room.check(announced.unwrap_or(0))?;
    Ok(room)
}

impl UserFiles {
    /// Returns the room for a file at a path, which may replace the present one.
    ///
    /// # Errors
    ///
    /// [`Error::QuotaExceeded`] if a file with `announced` bytes does not fit, or if there may be no further file.
    pub fn check_room(&self, path: &TreePath, announced: Option<u64>) -> Result<UploadRoom, Error> {
        let quota = self.source().quota;
        check_room(&self.store, self.association, quota.as_deref(), path, announced)
    }

    /// Returns the room for files whose paths are not known yet.
    ///
    /// They may replace everything that the user sees.
    ///
    /// # Errors
    ///
    /// The tree cannot be read.
    pub fn room_for_any(&self) -> Result<UploadRoom, Error> {
        let quota = self.source().quota;
        let room = smallest_room(&used_quotas(&self.store, self.association, quota.as_deref())?);
        if room.is_unlimited() {
            return Ok(room);
        }
        let seen_bytes = self.store.usage_of(self.association, &self.root)?.bytes;
        // An interrupted upload ends when the client sends the file again.
        let interrupted_bytes = match self.account {
            Some(account) => self.store.upload_bytes_of(self.association, account)?,
            None => 0,
        };
        Ok(room.plus(seen_bytes.saturating_add(interrupted_bytes)))
    }

    /// Returns the space of the user.
    ///
    /// # Errors
    ///
    /// The tree cannot be read, or the free space of the disk is unknown.
    pub async fn space(&self) -> Result<UserSpace, Error> {
        let (store, association, quota) = (&self.store, self.association, self.source().quota);
        let quotas = used_quotas(store, association, quota.as_deref())?;
        let usage = store.usage_of(association, &self.root)?;
        let upload_bytes = match self.account {
            Some(account) => store.upload_bytes_of(association, account)?,
            None if self.root.is_root() => store.usage(association)?.upload_bytes,
            None => 0,
        };
        let used_bytes = usage.bytes.saturating_add(upload_bytes);
        let room = smallest_room(&quotas).0;
        let (free_bytes, total_bytes) = match room {
            Some(room) => (room.max_bytes, room.max_bytes.saturating_add(used_bytes)),
            None => {
                let disk = store.disk_space().await.ok_or_else(|| Error::Unavailable {
                    detail: "the free space is unknown at the moment: try again".to_owned(),
                    retry_after: Duration::ZERO,
                })?;
                (disk.free_bytes, disk.total_bytes)
            }
        };
        Ok(UserSpace {
            used_bytes,
            free_bytes,
            total_bytes,
            has_byte_quota: room.is_some(),
            used_files: usage.entries,
            free_files: quotas.iter().filter_map(UsedQuota::free_files).min(),
        })
    }
}

/// Returns the quotas of a user with what counts against them; none if nothing is limited.
fn used_quotas(
    store: &Store,
    association: AssociationId,
    quota: Option<&QuotaCheck>,
) -> Result<Vec<UsedQuota>, Error> {
    let mut quotas = Vec::new();
    let Some(check) = quota else {
        return Ok(quotas);
    };
    if !check.association.is_unlimited() {
        let usage = store.usage(association)?;
        quotas.push(UsedQuota {
            owner: QuotaOwner::Association,
            quota: check.association,
            bytes: usage.files.bytes.saturating_add(usage.upload_bytes),
            files: usage.files.entries,
        });
    }
    if let Some(account) = &check.account {
        let usage = store.usage_of(association, &account.root)?;
        let upload_bytes = store.upload_bytes_of(association, account.id)?;
        quotas.push(UsedQuota {
            owner: QuotaOwner::Account,
            quota: account.quota,
            bytes: usage.bytes.saturating_add(upload_bytes),
            files: usage.entries,
        });
    }
    Ok(quotas)
}

fn smallest_room(quotas: &[UsedQuota]) -> UploadRoom {
    let rooms = quotas.iter().filter_map(UsedQuota::room);
    UploadRoom(rooms.min_by_key(|room| room.max_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn used(owner: QuotaOwner, max_bytes: Option<u64>, max_files: Option<u64>) -> UsedQuota {
        UsedQuota {
            owner,
            quota: Quota { max_bytes, max_files },
            bytes: 60,
            files: 5,
        }
    }

    #[test]
    fn the_smallest_quota_decides() {
        let quotas = [
            used(QuotaOwner::Association, Some(100), None),
            used(QuotaOwner::Account, Some(70), Some(5)),
        ];
        let room = smallest_room(&quotas);
        assert_eq!(room.refusal(10), None);
        let refusal = QuotaExceeded {
            owner: QuotaOwner::Account,
            limit: QuotaLimit::Bytes(70),
            excess: 3,
        };
        assert_eq!(room.refusal(13), Some(refusal));
        assert!(room.check(13).unwrap_err().to_string().contains("quota"));
        assert_eq!(room.plus(3).refusal(13), None);
        let has_refused_file = quotas.each_ref().map(|quota| quota.refuse_file().is_some());
        assert_eq!(has_refused_file, [false, true]);
    }

    #[test]
    fn without_a_quota_everything_fits() {
        let room = smallest_room(&[used(QuotaOwner::Association, None, Some(9))]);
        assert!(room.is_unlimited() && room.plus(1).is_unlimited());
        assert!(room.check(u64::MAX).is_ok());
    }
}
