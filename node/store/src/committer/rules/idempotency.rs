//! Idempotency keys: the results of uploads, which a client gets again if it repeats its request.
//!
//! The keys of a user form a numbered queue. Thus neither the limit nor the expiry has to search or to keep an index in
//! memory.
//!
//! The committer refuses a used key, also one that is only queued. So concurrent requests need no lock, and a request
//! that hangs does not delay its repetition.
//!
//! # Layout
//!
//! The *owner* is the association (16) and a digest of the user (16). Values are little endian.
//!
//! | key | value |
//! |---|---|
//! | `wyk`, owner, digest of the key (16) | [`StoredResult`] |
//! | `wyq`, owner, number (8, big endian) | time in Unix milliseconds (8), digest of the key (16) |
//! | `wyu`, owner | number of the oldest key (8), number of the next key (8) |
//!
//! A digest is the first 16 bytes of a SHA-256.
//!
//! # Crash
//!
//! These rows are in the same batch of the log as the files or the new upload. After a crash there are all or none.

use std::ops::Range;
use std::sync::Arc;

use filegrid_base::trusted_clock::{self, TrustedTime};
use filegrid_common::calendar::DAY_MS;
use filegrid_tree::{AssociationId, Id, View};

use crate::committer::consumer_rows::ConsumerRow;
use crate::committer::transaction::Transaction;
use crate::kv::read_decoded;
use crate::limits::{IDEMPOTENCY_KEY_LIFETIME_MS, IDEMPOTENCY_KEY_MIN_LIFETIME_MS};
use crate::resumable::ResumableChange;
use crate::{ChangeId, ChangeSource, Consumer, Store, StoreError};

/// Keys that expire in one step: some 40 KiB of records.
const EXPIRED_STEP_COUNT: usize = if cfg!(test) { 2 } else { 250 };
/// Name of the rows in errors.
const ROW_NAME: &str = "an idempotency key";

/// Idempotency key of a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct IdempotencyKey {
    /// Association of the user.
    pub association: AssociationId,
    /// Digest of the user's identity.
    pub user: [u8; 16],
    /// Digest of the text that the client has chosen.
    pub name: [u8; 16],
}

/// Key that a change uses up.
#[derive(Debug, Clone)]
pub struct KeyUse {
    /// The key. Its references show if a commit with it is still possible.
    pub key: Arc<IdempotencyKey>,
    /// Digest of the request.
    pub request: [u8; 16],
    /// Number of keys that the user may have.
    pub max_count: u64,
}

/// Result of the request that has used up a key.
///
/// # Layout
///
/// Digest of the request (16), time (8). Then 0, or 1 with the node (8), log (1) and sequence (8) of the change. Then
/// 0, or 1 with the ID (16) and the stored length (8) of the upload resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredResult {
    /// Digest of the request.
    pub request: [u8; 16],
    /// Time of the commit in Unix milliseconds.
    pub time_ms: i64,
    /// Change by which the request has published files.
    pub change: Option<ChangeId>,
    /// Upload resource that the request has created, with its length in bytes at that time.
    pub upload: Option<(Id, u64)>,
}

impl StoredResult {
    /// Returns false if the key was settled before any upload used it.
    #[must_use]
    pub fn is_upload(&self) -> bool {
        self.change.is_some() || self.upload.is_some()
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = [self.request.as_slice(), &self.time_ms.to_le_bytes()].concat();
        out.push(self.change.is_some().into());
        if let Some(change) = self.change {
            out.extend(change.node.to_le_bytes());
            out.push(change.log);
            out.extend(change.sequence.to_le_bytes());
        }
        out.push(self.upload.is_some().into());
        if let Some((id, length)) = self.upload {
            out.extend(id.0);
            out.extend(length.to_le_bytes());
        }
        out
    }

    fn decode(mut value: &[u8]) -> Option<Self> {
        let rest = &mut value;
        Some(Self {
            request: take(rest)?,
            time_ms: i64::from_le_bytes(take(rest)?),
            change: match take(rest)? {
                [0] => None,
                [_] => Some(ChangeId {
                    node: u64::from_le_bytes(take(rest)?),
                    log: u8::from_le_bytes(take(rest)?),
                    sequence: u64::from_le_bytes(take(rest)?),
                }),
            },
            upload: match take(rest)? {
                [0] => None,
                [_] => Some((Id(take(rest)?), u64::from_le_bytes(take(rest)?))),
            },
        })
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

impl IdempotencyKey {
    fn row(&self) -> Vec<u8> {
        Consumer::IdempotencyKey.key(&[self.association.as_bytes(), &self.user, &self.name])
    }
}

/// Keys of one user in the order of their use, with the rows that change them.
struct KeyQueue<'a> {
    view: &'a dyn View,
    owner: &'a [u8],
    numbers: Range<u64>,
    rows: Vec<ConsumerRow>,
}

impl<'a> KeyQueue<'a> {
    fn read(view: &'a dyn View, owner: &'a [u8]) -> Result<Self, StoreError> {
        let numbers = read_decoded(view, &Consumer::KeyOwner.key(&[owner]), ROW_NAME, |mut value| {
            Some(u64::from_le_bytes(take(&mut value)?)..u64::from_le_bytes(take(&mut value)?))
        })?;
        Ok(Self {
            view,
            owner,
            numbers: numbers.unwrap_or_default(),
            rows: Vec::new(),
        })
    }

    fn count(&self) -> u64 {
        self.numbers.end.saturating_sub(self.numbers.start)
    }

    fn entry_row(&self, number: u64) -> Vec<u8> {
        Consumer::KeyQueue.key(&[self.owner, &number.to_be_bytes()])
    }

    /// Returns the time and the name of the oldest key. The queue must not be empty.
    fn oldest(&self) -> Result<(i64, [u8; 16]), StoreError> {
        let entry = read_decoded(
            self.view,
            &self.entry_row(self.numbers.start),
            ROW_NAME,
            |mut value| Some((i64::from_le_bytes(take(&mut value)?), take(&mut value)?)),
        )?;
        // A missing entry counts as expired, so that it cannot block the others.
        Ok(entry.unwrap_or_default())
    }

    fn push(&mut self, time_ms: i64, name: &[u8; 16]) {
        let value = [time_ms.to_le_bytes().as_slice(), name].concat();
        self.rows.push((self.entry_row(self.numbers.end), Some(value)));
        self.numbers.end += 1;
    }

    fn pop(&mut self) {
        self.rows.push((self.entry_row(self.numbers.start), None));
        self.numbers.start += 1;
    }

    /// Removes the oldest key, which has this name, with its result.
    fn forget_oldest(&mut self, name: &[u8; 16]) {
        self.pop();
        self.rows
            .push((Consumer::IdempotencyKey.key(&[self.owner, name]), None));
    }

    /// Returns the changed rows; none if the queue is unchanged.
    fn into_rows(mut self) -> Vec<ConsumerRow> {
        if !self.rows.is_empty() {
            let Range { start, end } = self.numbers;
            let value = (start < end).then(|| [start, end].map(u64::to_le_bytes).concat());
            self.rows.push((Consumer::KeyOwner.key(&[self.owner]), value));
        }
        self.rows
    }
}

impl Store {
    /// Returns the result of the request that has used up a key; `None` if no such request is applied.
    ///
    /// # Errors
    ///
    /// [`StoreError::TooFewCopies`] while the reply to that request would have to wait too, or the tree cannot be read.
    pub fn stored_result(&self, key: &IdempotencyKey) -> Result<Option<StoredResult>, StoreError> {
        let result = read_decoded(self.view().as_ref(), &key.row(), ROW_NAME, StoredResult::decode)?;
        if result.is_some() && self.0.disk.lacks_copies() {
            return Err(StoreError::TooFewCopies);
        }
        Ok(result)
    }
}

/// Refuses a key that an applied or queued request has used up.
///
/// It precedes the check of quotas, so that a repeated request takes no room from the bin.
pub(crate) fn check_unused(transaction: &Transaction<'_>, used: Option<&KeyUse>) -> Result<(), StoreError> {
    if let Some(used) = used
        && transaction.get(&used.key.row(), &mut |_| {})?
    {
        return Err(StoreError::KeyInUse);
    }
    Ok(())
}

/// Uses up the key of a source, if it has one.
///
/// `published` ends the upload whose file the change publishes.
pub(super) fn use_up_by_change(
    transaction: &mut Transaction<'_>,
    source: &ChangeSource,
    change: ChangeId,
    published: &[ResumableChange],
) -> Result<(), StoreError> {
    let Some(used) = &source.key else { return Ok(()) };
    let upload = match published.first() {
        Some(ResumableChange::Published(key, note)) => key.last_chunk().map(|id| (Id(*id), note.length)),
        _ => None,
    };
    use_up(transaction, used, Some(change), upload)
}

/// Stores a checked key with its result.
///
/// At the limit, the key replaces the user's oldest key.
pub(crate) fn use_up(
    transaction: &mut Transaction<'_>,
    used: &KeyUse,
    change: Option<ChangeId>,
    upload: Option<(Id, u64)>,
) -> Result<(), StoreError> {
    let key = &used.key;
    let owner = [*key.association.as_bytes(), key.user];
    let mut queue = KeyQueue::read(transaction, owner.as_flattened())?;
    if queue.count() >= used.max_count {
        let (time_ms, name) = queue.oldest()?;
        if time_ms
            > trusted_clock::now()
                .minus_ms(IDEMPOTENCY_KEY_MIN_LIFETIME_MS)
                .earliest_ms()
        {
            return Err(StoreError::TooManyKeys(used.max_count));
        }
        queue.forget_oldest(&name);
    }
    let result = StoredResult {
        request: used.request,
        time_ms: trusted_clock::stamp_ms(),
        change,
        upload,
    };
    queue.push(result.time_ms, &key.name);
    queue.rows.push((key.row(), Some(result.encode())));
    transaction.put(queue.into_rows());
    Ok(())
}

/// Makes one step of the expiry of a user's keys. Puts no rows at its end.
pub(crate) fn expire(
    transaction: &mut Transaction<'_>,
    owner: &[u8],
    now: TrustedTime,
) -> Result<(), StoreError> {
    let mut queue = KeyQueue::read(transaction, owner)?;
    for _ in queue.numbers.clone().take(EXPIRED_STEP_COUNT) {
        let (time_ms, name) = queue.oldest()?;
        if time_ms <= now.minus_ms(IDEMPOTENCY_KEY_LIFETIME_MS).earliest_ms() {
            queue.forget_oldest(&name);
        } else if time_ms > now.latest_ms().saturating_add(DAY_MS) {
            // The clock was far ahead. The key would keep all later keys until that date.
            queue.pop();
            queue.push(now.latest_ms(), &name);
        } else {
            break;
        }
    }
    transaction.put(queue.into_rows());
    Ok(())
}
