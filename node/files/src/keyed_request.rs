//! Uploads with an idempotency key: its owner, the comparison of requests, and final refusals.
//!
//! A request with a known key is read but not stored. It needs no quota, disk space or right on its paths.
//!
//! Contents are compared by size and CRC32, which each upload computes anyway. SHA-256 would slow down large uploads,
//! and a user who forges a collision deceives only itself.

use std::cell::OnceCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::{Arc, LazyLock, Weak};

use aws_lc_rs::digest::{Context, SHA256};
use filegrid_base::error::Error;
use filegrid_store::{IdempotencyKey, KeyUse, StoreError, StoredResult};
use filegrid_tree::FileContent;
use parking_lot::Mutex;

use crate::UserFiles;
use crate::limits::IDEMPOTENCY_KEYS_MAX_COUNT;

/// Limit of a user's keys. Tests lower it by a variable, which is no setting.
static MAX_COUNT: LazyLock<u64> = LazyLock::new(|| {
    let lowered = std::env::var("FILEGRID_TEST_IDEMPOTENCY_KEYS").ok();
    let lowered = lowered.and_then(|count| count.parse().ok());
    lowered.unwrap_or(u64::MAX).clamp(1, IDEMPOTENCY_KEYS_MAX_COUNT)
});

/// Digest of a list of facts.
///
/// Digests are stored, so later versions must add the same facts in the same order.
#[derive(Clone)]
pub struct FactDigest(Box<Context>);

impl FactDigest {
    /// Begins a digest with its first fact.
    #[must_use]
    pub fn of(fact: impl AsRef<[u8]>) -> Self {
        Self(Box::new(Context::new(&SHA256))).and(fact)
    }

    /// Adds a fact.
    #[must_use]
    pub fn and(mut self, fact: impl AsRef<[u8]>) -> Self {
        self.0.update(&(fact.as_ref().len() as u64).to_le_bytes());
        self.0.update(fact.as_ref());
        self
    }

    /// Adds a number that may be missing.
    #[must_use]
    pub fn and_number(self, number: Option<impl Into<i128>>) -> Self {
        let bytes = number.map(|number| number.into().to_le_bytes());
        self.and(bytes.as_slice().as_flattened())
    }

    /// Adds the size and the CRC32 of a content. Its SHA-256 may not be known before the commit.
    #[must_use]
    pub fn and_content(self, content: &FileContent) -> Self {
        self.and(content.size.to_le_bytes())
            .and(content.crc32.to_le_bytes())
    }

    /// Returns the first half of the SHA-256.
    #[must_use]
    pub fn finish(self) -> [u8; 16] {
        self.0
            .finish()
            .as_ref()
            .first_chunk()
            .copied()
            .unwrap_or_default()
    }
}

/// Content of a repeated request, which is compared but not stored.
#[derive(Default)]
pub struct DiscardedContent {
    size: u64,
    crc32: crc32fast::Hasher,
}

impl DiscardedContent {
    /// Adds the next bytes.
    pub fn add(&mut self, bytes: &[u8]) {
        self.size += bytes.len() as u64;
        self.crc32.update(bytes);
    }

    /// Returns the size and the CRC32, without any extent.
    #[must_use]
    pub fn finish(self) -> FileContent {
        FileContent {
            extents: Vec::new(),
            size: self.size,
            crc32: self.crc32.finalize(),
            sha256: None,
        }
    }
}

/// Keys of the requests and commits that are running on any shard.
#[derive(Default)]
pub(crate) struct RunningKeys(Mutex<HashMap<IdempotencyKey, Weak<IdempotencyKey>>>);

impl RunningKeys {
    /// Returns the reference that all users of a key share.
    fn join(&self, key: IdempotencyKey) -> Arc<IdempotencyKey> {
        let mut all = self.0.lock();
        if let Some(running) = all.get(&key).and_then(Weak::upgrade) {
            return running;
        }
        if all.len() == all.capacity() {
            all.retain(|_, key| key.strong_count() > 0);
            // The next pass must wait for as many new keys as remain.
            let remaining = all.len();
            all.reserve(remaining);
        }
        let running = Arc::new(key);
        all.insert(key, Arc::downgrade(&running));
        running
    }
}

/// Request with an idempotency key.
pub struct KeyedRequest {
    files: UserFiles,
    key: Arc<IdempotencyKey>,
    /// Digest of the request, once its body has arrived.
    digest: OnceCell<[u8; 16]>,
}

impl UserFiles {
    /// Begins a request with a key of this user.
    #[must_use]
    pub fn begin_keyed_request(&self, key: &[u8]) -> Rc<KeyedRequest> {
        let (registry, association) = (self.gate().registry().current(), self.association());
        // An AccessKey can be given out again, and so can the ID of an account after a restore.
        let user = match self.account() {
            Some(id) => {
                let created_at = registry.account(association, id).and_then(|row| row.created_at);
                FactDigest::of("account")
                    .and(id.to_le_bytes())
                    .and_number(created_at)
            }
            None => {
                let name = self.creator_name();
                let created_at = registry.user(association, name).and_then(|row| row.created_at);
                FactDigest::of("user").and(name).and_number(created_at)
            }
        };
        let key = IdempotencyKey {
            association,
            user: user.finish(),
            name: FactDigest::of(key).finish(),
        };
        Rc::new(KeyedRequest {
            files: self.clone(),
            key: self.gate().shared().running_keys.join(key),
            digest: OnceCell::new(),
        })
    }
}

impl KeyedRequest {
    /// Sets all facts in which another request may differ, and returns the key for a commit.
    ///
    /// Only the first call sets them.
    pub fn describe(&self, facts: FactDigest) -> Box<KeyUse> {
        Box::new(KeyUse {
            key: Arc::clone(&self.key),
            request: *self.digest.get_or_init(|| facts.finish()),
            max_count: *MAX_COUNT,
        })
    }

    /// Returns the result of the request that has used up the key, if there is one.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::check_current`] and [`filegrid_store::Store::stored_result`].
    pub fn first_result(&self) -> Result<Option<StoredResult>, Error> {
        let result = self.files.store().stored_result(&self.key)?;
        self.files.check_current()?;
        Ok(result)
    }

    /// Returns true if an upload has used up the key. Otherwise uses it up, so that no upload can.
    ///
    /// # Errors
    ///
    /// If the outcome is unknown.
    pub async fn settle(&self) -> Result<bool, Error> {
        if let Some(first) = self.first_result()? {
            return Ok(first.is_upload());
        }
        let closed = self
            .files
            .store()
            .close_key(self.describe(FactDigest::of("settle")))
            .await;
        // The result is read again, because it counts only once enough replicas have it.
        let refusal = closed.err().unwrap_or(StoreError::KeyInUse).into();
        Ok(self.result_despite(refusal).await?.is_upload())
    }

    /// Checks that this request repeats the first one.
    ///
    /// # Errors
    ///
    /// [`Error::IdempotencyKeyReused`]; [`Error::Unavailable`] if this request is not described.
    pub fn check_repeats(&self, first: &StoredResult) -> Result<(), Error> {
        match self.digest.get() {
            Some(digest) if *digest == first.request => Ok(()),
            Some(_) => Err(Error::IdempotencyKeyReused),
            None => Err(StoreError::KeyInUse.into()),
        }
    }

    /// Returns the result of a concurrent request that has used up the key while this one was refused.
    ///
    /// # Errors
    ///
    /// `refusal` only if the key is unused and no running request can use it: clients take it as proof that their files
    /// are not stored. [`Error::Unavailable`] or [`Error::Fenced`] if that is unknown.
    pub async fn result_despite(&self, refusal: Error) -> Result<StoredResult, Error> {
        // Each commit goes from a request to the queue and then to the tree, so the checks have that order.
        let has_rival = Arc::strong_count(&self.key) > 1;
        let log = self.files.store().event_log();
        match log.wait_for_writes(self.key.association).await {
            Ok(()) | Err(StoreError::Full) => {}
            Err(error) => return Err(error.into()),
        }
        self.files.gate().registry().confirm_primary().await?;
        match self.first_result()? {
            Some(first) => Ok(first),
            None if has_rival => Err(StoreError::KeyInUse.into()),
            None => Err(refusal),
        }
    }
}
