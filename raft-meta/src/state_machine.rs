//! Interface between Raft and the replicated state.
//!
//! Commands, replies and marks are bytes: Raft does not know the meaning of commands, and the state machine
//! does not know terms and members. A *mark* is the position of the last applied entry, stored with the rows.

use filegrid_common::chunk::Chunk;
use filegrid_tree::ViewError;

/// An error of the state machine's store. Never retried: the member logs it and stops.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MachineError {
    /// A read or a write failed.
    #[error("metadata store: {0}")]
    Disk(String),
    /// The read or received bytes are damaged.
    #[error("metadata store is damaged: {0}")]
    Damaged(String),
}

impl From<ViewError> for MachineError {
    fn from(error: ViewError) -> Self {
        Self::Disk(error.to_string())
    }
}

/// A replicated state machine.
///
/// # Ensures
///
/// The same entries in the same order produce the same rows and the same replies on every member.
///
/// Calls block, so the caller must be on a thread that may block. [`apply`](Self::apply),
/// [`persist`](Self::persist) and [`MachineInstall::finish`] are called by one thread at a time; the other
/// methods may run concurrently.
pub trait StateMachine: Send + Sync + 'static {
    /// Returns the mark of the last batch, or `None` if nothing was applied yet.
    ///
    /// # Errors
    ///
    /// If the rows cannot be read.
    fn applied(&self) -> Result<Option<Vec<u8>>, MachineError>;

    /// Applies entries in order and returns a reply for each.
    ///
    /// An entry of `None` only moves the mark: it is a blank entry or a change of members, and its reply is
    /// empty. A refused command is a reply, not an error.
    ///
    /// # Crash
    ///
    /// The rows of all entries and `mark` are one atomic batch, which is not synced. After a power cut the
    /// state may be older, and Raft applies the log again from [`applied`](Self::applied).
    ///
    /// # Errors
    ///
    /// If the batch cannot be read or written. The state is unknown then, and the process must stop.
    fn apply(&self, entries: Vec<Option<Vec<u8>>>, mark: &[u8]) -> Result<Vec<Vec<u8>>, MachineError>;

    /// Syncs everything applied so far. Raft calls it before it purges the log up to there.
    ///
    /// # Errors
    ///
    /// As for [`apply`](Self::apply).
    fn persist(&self) -> Result<(), MachineError>;

    /// Returns a view of the current rows, to send it to another member. Later batches do not change it.
    ///
    /// # Errors
    ///
    /// If the rows cannot be read.
    fn snapshot(&self) -> Result<Box<dyn MachineSnapshot>, MachineError>;

    /// Begins to install a snapshot of another member, in a directory beside the live one.
    ///
    /// # Errors
    ///
    /// If the directory cannot be created.
    fn install(&self) -> Result<Box<dyn MachineInstall>, MachineError>;
}

/// A consistent view of the rows, read from the smallest key to the largest.
pub trait MachineSnapshot: Send {
    /// Returns the mark of the view, as in [`StateMachine::applied`].
    fn mark(&self) -> Option<&[u8]>;

    /// Returns the next rows, or `None` at the end.
    ///
    /// Returns at least one row, and at most `max_bytes` of keys and values unless the first row alone is
    /// longer.
    ///
    /// # Errors
    ///
    /// If the rows cannot be read.
    fn next(&mut self, max_bytes: usize) -> Result<Option<Chunk>, MachineError>;
}

/// A snapshot that is being installed. A drop before [`finish`](Self::finish) removes it.
pub trait MachineInstall: Send {
    /// Adds rows. They must arrive in the order of [`MachineSnapshot::next`].
    ///
    /// # Errors
    ///
    /// If they are out of order or cannot be written.
    fn put(&mut self, chunk: Chunk) -> Result<(), MachineError>;

    /// Replaces the live rows by the added ones and `mark`.
    ///
    /// # Crash
    ///
    /// The new directory is synced and renamed, then its parent is synced. After a power cut the state machine
    /// has either the old rows with the old mark, or the new rows with the new mark.
    ///
    /// # Errors
    ///
    /// If the rows cannot be written or opened. The process must stop then.
    fn finish(self: Box<Self>, mark: &[u8]) -> Result<(), MachineError>;
}
