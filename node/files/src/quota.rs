//! Quotas of users: the room for an upload, and the space that clients see.
//!
//! A large request is refused if free space, garbage and bins together are below `low_water_mib` plus its length, even
//! while `filegrid_disk_low` is 0.

use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::RegistryCache;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_base::metrics::ClientProtocol;
use filegrid_common::registry::Scope;
use filegrid_store::limits::INLINE_MAX_BYTES;
use filegrid_store::{
    ChangeSource, Quota, QuotaCheck, QuotaExceeded, QuotaLimit, QuotaOwner, Store, StoreError, share_usage,
};
use filegrid_tree::{AssociationId, BinPolicy, Row, TreePath, lookup};

use crate::limits::{BUCKET_FREE_BYTES, SIGNED_LINK_ATTEMPTS_MAX_COUNT};
use crate::reservations::{ByteLimit, Crowded, LimitOwner, Reservation, Reservations};
use crate::{PathHold, Source, UserFiles};

/// Room of an upload in the byte limits of its user, determined before its first byte arrives.
///
/// The upload reserves it as its bytes arrive, and holds it until this is dropped. The committer checks the limits
/// again.
#[derive(Debug, Default)]
pub struct UploadRoom {
    limits: Vec<ByteLimit>,
    /// Stored bytes that the upload replaces or continues.
    replaced_bytes: u64,
    /// Length of the file before the first byte of this upload.
    stored_bytes: u64,
    /// Maximum length that a link sets.
    max_file_bytes: Option<u64>,
    /// Counters of all uploads in progress.
    all: Option<Arc<Reservations>>,
    reservation: Option<Reservation>,
    /// Keeps flows from the file of a sender.
    ///
    /// It is here because each upload has a room for as long as it runs.
    pub(crate) hold: Option<PathHold>,
}

impl UploadRoom {
    /// Follows a file that is renamed during its upload.
    pub fn follow(&mut self, path: &TreePath) {
        self.hold = self.hold.as_ref().map(|hold| hold.at(path));
    }

    /// Returns true if nothing limits the length.
    #[must_use]
    pub fn is_unlimited(&self) -> bool {
        self.limits.is_empty() && self.max_file_bytes.is_none()
    }

    /// Returns the room after `bytes` more were freed.
    #[must_use]
    pub(crate) fn plus(mut self, bytes: u64) -> Self {
        self.replaced_bytes = self.replaced_bytes.saturating_add(bytes);
        self
    }

    /// Returns the bytes that unfinished uploads hold in the smallest quota.
    pub(crate) fn unfinished_bytes(&self) -> u64 {
        self.smallest_quota()
            .map_or(0, |(_, limit)| limit.unfinished_bytes)
    }

    /// Returns the bytes by which an unfinished upload may exceed the quotas to replace a file.
    ///
    /// Files that exceed a lowered quota can be replaced too.
    pub(crate) fn lent_bytes(&self) -> u64 {
        let of_files = |limit: &ByteLimit| excess_bytes(limit).saturating_sub(limit.unfinished_bytes);
        match self.replaced_bytes {
            0 => 0,
            replaced => replaced.saturating_add(self.limits.iter().map(of_files).max().unwrap_or(0)),
        }
    }

    /// Returns the room without the bytes by which unfinished uploads exceed the quotas already.
    #[must_use]
    pub(crate) fn without_borrowed(mut self) -> Self {
        let of_uploads = |limit: &ByteLimit| excess_bytes(limit).min(limit.unfinished_bytes);
        let borrowed = self.limits.iter().map(of_uploads).max().unwrap_or(0);
        self.replaced_bytes = self.replaced_bytes.saturating_sub(borrowed);
        self
    }

    /// Refuses a file with `length` bytes if it would not fit even without other uploads.
    ///
    /// # Errors
    ///
    /// [`Error::QuotaExceeded`], or [`Error::TooLarge`] for the limit of a link.
    pub fn check(&self, length: u64) -> Result<(), Error> {
        check_file_length(length, self.max_file_bytes.unwrap_or(u64::MAX))?;
        let Some(refusal) = self.refusal(length) else {
            return Ok(());
        };
        Err(match self.unfinished_bytes() {
            0 => refused(refusal),
            bytes => {
                let detail = format!("{refusal}; unfinished uploads hold {bytes} bytes of it");
                Error::QuotaExceeded(refusal.limit.refusal(detail))
            }
        })
    }

    /// Reserves the room of a file that has grown to `length` bytes.
    ///
    /// # Errors
    ///
    /// Those of [`UploadRoom::check`], also if other uploads in progress hold the room.
    pub fn reserve(&mut self, length: u64) -> Result<(), Error> {
        self.check(length)?;
        let bytes = length.saturating_sub(self.stored_bytes);
        // A small file waits in memory, and must not pay for a lock that all shards share.
        let Some(all) = self.all.as_ref().filter(|_| bytes > INLINE_MAX_BYTES as u64) else {
            return Ok(());
        };
        let replaced_bytes = self.replaced_bytes.saturating_sub(self.stored_bytes);
        let reservation = self
            .reservation
            .get_or_insert_with(|| all.begin(&self.limits, replaced_bytes));
        reservation.grow_to(bytes).map_err(|refusal| crowded(&refusal))
    }

    fn refusal(&self, length: u64) -> Option<QuotaExceeded> {
        let (owner, limit) = self.smallest_quota()?;
        let room = free_bytes(limit).saturating_add(self.replaced_bytes);
        (length > room).then(|| QuotaExceeded {
            owner,
            limit: QuotaLimit::Bytes(limit.max_bytes),
            excess: length - room,
        })
    }

    fn smallest_quota(&self) -> Option<(QuotaOwner, &ByteLimit)> {
        let quotas = self
            .limits
            .iter()
            .filter_map(|limit| Some((quota_owner(&limit.owner)?, limit)));
        quotas.min_by_key(|(_, limit)| free_bytes(limit))
    }
}

fn free_bytes(limit: &ByteLimit) -> u64 {
    limit.max_bytes.saturating_sub(limit.used_bytes)
}

fn excess_bytes(limit: &ByteLimit) -> u64 {
    limit.used_bytes.saturating_sub(limit.max_bytes)
}

fn quota_owner(owner: &LimitOwner) -> Option<QuotaOwner> {
    match owner {
        LimitOwner::Association(_) => Some(QuotaOwner::Association),
        LimitOwner::Account(..) => Some(QuotaOwner::Account),
        LimitOwner::Link(_) => None,
    }
}

fn refused(refusal: QuotaExceeded) -> Error {
    StoreError::from(refusal).into()
}

fn crowded(refusal: &Crowded) -> Error {
    let Crowded {
        max_bytes,
        other_bytes,
        ..
    } = refusal;
    match quota_owner(&refusal.owner) {
        Some(owner) => Error::QuotaExceeded(QuotaLimit::Bytes(*max_bytes).refusal(format!(
            "the quota of the {owner} is exceeded: it allows {max_bytes} bytes, and other uploads in progress hold \
             {other_bytes}; try again when they have ended"
        ))),
        None => StoreError::ShareFull.into(),
    }
}

/// Refuses a file that is longer than a maximum.
///
/// # Errors
///
/// [`Error::TooLarge`].
pub fn check_file_length(bytes: u64, max_bytes: u64) -> Result<(), Error> {
    if bytes <= max_bytes {
        return Ok(());
    }
    Err(Error::TooLarge(format!(
        "the file is longer than {max_bytes} bytes, which is the maximum here"
    ))
    .with(ErrorCode::TooLarge.beyond(max_bytes)))
}

/// Source that reserves room for its bytes, and fails when there is none.
pub(crate) struct LimitedSource<'a, S> {
    source: &'a mut S,
    room: &'a mut UploadRoom,
    /// Present length of the file.
    length: u64,
}

impl<'a, S: Source> LimitedSource<'a, S> {
    /// Creates a source for a file that has `length` bytes already.
    pub(crate) fn new(source: &'a mut S, room: &'a mut UploadRoom, length: u64) -> Self {
        if room.reservation.is_none() {
            room.stored_bytes = length;
        }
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
        self.room.reserve(self.length)?;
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
#[derive(Debug, Clone)]
struct UsedQuota {
    owner: LimitOwner,
    quota: Quota,
    bytes: u64,
    /// Part of the bytes that belongs to unfinished uploads.
    unfinished_bytes: u64,
    files: u64,
}

impl UsedQuota {
    /// Returns its limit of bytes, if it has one.
    fn byte_limit(&self) -> Option<ByteLimit> {
        Some(ByteLimit {
            max_bytes: self.quota.max_bytes?,
            owner: self.owner.clone(),
            used_bytes: self.bytes,
            unfinished_bytes: self.unfinished_bytes,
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
            owner: quota_owner(&self.owner)?,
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
fn check_room(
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
        Some(Row::File(row)) if row.is_remote() && !row.is_evicted() => 0,
        Some(Row::File(row)) => row.size,
        _ => match quotas.iter().find_map(UsedQuota::refuse_file) {
            Some(refusal) => return Err(refused(refusal)),
            None => 0,
        },
    };
    let room = room_in(&quotas).plus(replaced_bytes);
    room.check(announced.unwrap_or(0))?;
    Ok(room)
}

impl UserFiles {
    /// Returns the room for a file at a path, which may replace the present one.
    ///
    /// # Errors
    ///
    /// [`Error::QuotaExceeded`] if a file with `announced` bytes does not fit, or if there may be no further file.
    /// [`Error::BadRequest`] if a new file would exceed a limit of paths.
    pub fn check_room(&self, path: &TreePath, announced: Option<u64>) -> Result<UploadRoom, Error> {
        if let Err(error) = path.check_limits()
            && lookup(self.store().view().as_ref(), self.association(), path)?.is_none()
        {
            return Err(Error::BadRequest(error.to_string()));
        }
        let room = check_room(
            self.store(),
            self.association(),
            self.quota_at([path]).as_deref(),
            path,
            None,
        )?;
        let room = self.complete_room(room)?;
        room.check(announced.unwrap_or(0))?;
        Ok(room)
    }

    /// Refuses a file of `bytes` bytes if the disk has no room for it.
    ///
    /// # Errors
    ///
    /// [`Error::StorageFull`].
    pub async fn check_disk(&self, bytes: u64) -> Result<(), Error> {
        let has_room = self.store().has_room_for(bytes).await;
        has_room.then_some(()).ok_or(Error::StorageFull)
    }

    /// Returns the quotas that the user has at this moment.
    fn quota(&self) -> Option<Arc<QuotaCheck>> {
        let source = self.client().protocol.into();
        with_limits(source, self.gate().registry(), self.association(), self.account()).quota
    }

    /// Returns the quotas that count new entries at some paths.
    fn quota_at<'p>(&self, paths: impl IntoIterator<Item = &'p TreePath>) -> Option<Arc<QuotaCheck>> {
        let mut source = ChangeSource {
            quota: self.quota(),
            ..self.client().protocol.into()
        };
        self.drop_quota_outside_root(&mut source, paths);
        source.quota
    }

    /// Removes the quota of the account from a change that adds entries only in shared directories.
    pub(crate) fn drop_quota_outside_root<'p>(
        &self,
        source: &mut ChangeSource,
        paths: impl IntoIterator<Item = &'p TreePath>,
    ) {
        if let (Some(view), Some(quota)) = (self.folders(), &mut source.quota)
            && !paths.into_iter().any(|path| path.starts_with(view.root()))
        {
            Arc::make_mut(quota).account = None;
        }
    }

    /// Adds the limits of the user's link to the room in its quotas, and lets it count with other uploads.
    fn complete_room(&self, mut room: UploadRoom) -> Result<UploadRoom, Error> {
        if let Some(link) = self.grant().link() {
            room.max_file_bytes = link.max_bytes;
            if let Some(share) = &link.share {
                let usage = share_usage(self.store().view().as_ref(), self.association(), &link.id)?;
                room.limits.push(ByteLimit {
                    owner: LimitOwner::Link(link.id.clone()),
                    max_bytes: share.max_bytes,
                    used_bytes: usage.uploaded_bytes,
                    unfinished_bytes: 0,
                });
            } else if let Some(max_bytes) = link.max_bytes {
                room.limits.push(ByteLimit {
                    owner: LimitOwner::Link(link.id.clone()),
                    max_bytes: max_bytes.saturating_mul(SIGNED_LINK_ATTEMPTS_MAX_COUNT),
                    used_bytes: 0,
                    unfinished_bytes: 0,
                });
            }
        }
        room.all = (!room.limits.is_empty()).then(|| Arc::clone(self.gate().reservations()));
        Ok(room)
    }

    /// Returns the room for files whose paths are not known yet.
    ///
    /// They may replace everything that the user sees.
    ///
    /// # Errors
    ///
    /// The tree cannot be read.
    pub fn room_for_any(&self) -> Result<UploadRoom, Error> {
        // The files may go to a shared directory. The commit checks the quota of the account in any case.
        let mut places = self
            .folders()
            .into_iter()
            .flat_map(|view| view.places().filter(|place| !place.path.starts_with(view.root())));
        let shared = places.find(|place| place.rights.scopes().has(Scope::FileCreate));
        let quota = shared.map_or_else(|| self.quota(), |place| self.quota_at([&place.path]));
        let quotas = used_quotas(self.store(), self.association(), quota.as_deref())?;
        let room = self.complete_room(room_in(&quotas))?;
        if room.limits.is_empty() {
            return Ok(room);
        }
        let seen_bytes = self.store().usage_of(self.association(), self.root())?.bytes;
        // An interrupted upload ends when the client sends the file again.
        let interrupted_bytes = match self.account() {
            Some(account) => self.store().upload_bytes_of(self.association(), account)?,
            None => 0,
        };
        Ok(room.plus(seen_bytes.saturating_add(interrupted_bytes)))
    }

    /// Returns the space of the user in its root directory.
    ///
    /// # Errors
    ///
    /// The tree cannot be read, or the free space of the disk is unknown.
    pub async fn space(&self) -> Result<UserSpace, Error> {
        self.space_at(self.root()).await
    }

    /// Returns the space of the user at a path. The disk does not limit a directory in a bucket.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::space`].
    pub async fn space_at(&self, path: &TreePath) -> Result<UserSpace, Error> {
        let (store, association, quota) = (self.store(), self.association(), self.quota());
        let quotas = used_quotas(store, association, quota.as_deref())?;
        let usage = store.usage_of(association, self.root())?;
        let upload_bytes = match self.account() {
            Some(account) => store.upload_bytes_of(association, account)?,
            None if self.root().is_root() => store.usage(association)?.upload_bytes,
            None => 0,
        };
        let used_bytes = usage.bytes.saturating_add(upload_bytes);
        let room = room_in(&quotas)
            .smallest_quota()
            .map(|(_, limit)| free_bytes(limit));
        let is_in_bucket = store
            .bucket_guard()
            .is_some_and(|guard| guard.is_in_bucket(association, path));
        let (free_bytes, total_bytes) = match room.or(is_in_bucket.then_some(BUCKET_FREE_BYTES)) {
            Some(room) => (room, room.saturating_add(used_bytes)),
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
            owner: LimitOwner::Association(association),
            quota: check.association,
            bytes: usage.files.bytes.saturating_add(usage.upload_bytes),
            unfinished_bytes: usage.upload_bytes,
            files: usage.files.entries,
        });
    }
    if let Some(account) = &check.account {
        let usage = store.usage_of(association, &account.root)?;
        let upload_bytes = store.upload_bytes_of(association, account.id)?;
        quotas.push(UsedQuota {
            owner: LimitOwner::Account(association, account.id),
            quota: account.quota,
            bytes: usage.bytes.saturating_add(upload_bytes),
            unfinished_bytes: upload_bytes,
            files: usage.entries,
        });
    }
    Ok(quotas)
}

fn room_in(quotas: &[UsedQuota]) -> UploadRoom {
    UploadRoom {
        limits: quotas.iter().filter_map(UsedQuota::byte_limit).collect(),
        ..UploadRoom::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: AssociationId = AssociationId::from_u128(1);

    fn used(owner: LimitOwner, max_bytes: Option<u64>, max_files: Option<u64>) -> UsedQuota {
        UsedQuota {
            owner,
            quota: Quota { max_bytes, max_files },
            bytes: 60,
            unfinished_bytes: 0,
            files: 5,
        }
    }

    #[test]
    fn the_smallest_quota_decides() {
        let quotas = [
            used(LimitOwner::Association(KEY), Some(100), None),
            used(LimitOwner::Account(KEY, 1), Some(70), Some(5)),
        ];
        let room = room_in(&quotas);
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
        let room = room_in(&[used(LimitOwner::Association(KEY), None, Some(9))]);
        assert!(room.is_unlimited());
        assert!(room.check(u64::MAX).is_ok());
    }
}
