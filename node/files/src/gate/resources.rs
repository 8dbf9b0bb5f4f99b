//! Resources that a user shares with others: memory, the time of the shard, and bandwidth.

use std::time::Duration;

use filegrid_auth::client_limits::{Direction, Throttle};
use filegrid_base::budget::Share;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};

use super::UserFiles;
use crate::limits::REQUEST_FREE_BYTES;

/// Memory that a request holds, from the budget of its association. Dropping it returns the bytes.
#[derive(Debug)]
pub struct Memory {
    share: Share,
    /// Bytes that may still be kept without a charge, so that small requests take no lock.
    free_bytes: usize,
}

impl Memory {
    /// Charges bytes that the request is about to keep.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if the requests of the association, or of the node, hold too much.
    pub fn charge(&mut self, bytes: usize) -> Result<(), Error> {
        if self.charge_leaving(bytes, 0) {
            return Ok(());
        }
        Err(Error::Unavailable {
            detail: "too many requests of this association are open: try again when some are complete"
                .to_owned(),
            retry_after: Duration::from_secs(1),
        })
    }

    /// Charges bytes, and returns true, if `spare` bytes of the budget stay free.
    pub(crate) fn charge_leaving(&mut self, bytes: usize, spare: usize) -> bool {
        if let Some(free_bytes) = self.free_bytes.checked_sub(bytes) {
            self.free_bytes = free_bytes;
            return true;
        }
        self.share.grow_leaving(bytes, spare)
    }

    /// Returns all bytes to the budget.
    pub fn clear(&mut self) {
        self.share.clear();
    }
}

impl UserFiles {
    /// Returns an empty account of memory, for all that a client makes the node keep.
    #[must_use]
    pub fn memory(&self) -> Memory {
        Memory {
            share: self.0.gate.0.shared.memory.share(self.association()),
            free_bytes: REQUEST_FREE_BYTES,
        }
    }

    /// Lets other associations have their turns if this user has worked for a time slice.
    ///
    /// Each loop whose length a client decides calls this.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::check_current`].
    pub async fn pace(&self) -> Result<(), Error> {
        let mut slice = self.0.slice.take().unwrap_or_else(Slice::first);
        if slice.is_over() {
            slice = Slice::begin(Party::Association(self.association())).await;
            self.check_current()?;
        }
        self.0.slice.set(Some(slice));
        Ok(())
    }

    /// Returns the number of bytes, at most `max`, that may be transferred now.
    ///
    /// Waits for the user's turn if necessary.
    ///
    /// The caller reports them by [`UserFiles::count`].
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::check_current`].
    pub async fn admit(&self, direction: Direction, max: u64) -> Result<u64, Error> {
        self.throttle(direction).admit(max, || self.check_current()).await
    }

    /// Works like [`UserFiles::admit`] for an upload, and returns the part of a buffer that may be filled.
    ///
    /// # Errors
    ///
    /// As for [`UserFiles::admit`].
    pub async fn admit_into<'b>(&self, buffer: &'b mut [u8]) -> Result<&'b mut [u8], Error> {
        if buffer.is_empty() {
            return Ok(buffer);
        }
        let bytes = self.admit(Direction::Upload, buffer.len() as u64).await?;
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        Ok(buffer.get_mut(..bytes).unwrap_or_default())
    }

    /// Counts transferred bytes against the bandwidth.
    pub fn count(&self, direction: Direction, bytes: u64) {
        self.throttle(direction).count(bytes);
    }

    /// Waits until a message that cannot be divided may be transferred, and counts its bytes.
    ///
    /// Ends early if `is_over` returns true.
    ///
    /// # Errors
    ///
    /// Those of [`UserFiles::check_current`].
    pub async fn spend(
        &self,
        direction: Direction,
        bytes: usize,
        is_over: impl Fn() -> bool,
    ) -> Result<(), Error> {
        let (throttle, mut left) = (self.throttle(direction), bytes as u64);
        let check = || {
            if is_over() {
                Err(Error::Disconnected)
            } else {
                self.check_current()
            }
        };
        while left > 0 {
            let spent = match throttle.admit(left, check).await {
                Ok(spent) => spent,
                Err(_) if is_over() => break,
                Err(error) => return Err(error),
            };
            throttle.count(spent);
            left -= spent;
        }
        Ok(())
    }

    fn throttle(&self, direction: Direction) -> &Throttle {
        let throttle = match direction {
            Direction::Upload => &self.0.uploads,
            Direction::Download => &self.0.downloads,
        };
        throttle.get_or_init(|| self.0.gate.0.limits.throttle(self.limited_user(), direction))
    }
}
