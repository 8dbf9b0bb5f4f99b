//! Safety rules of a bucket mirror. The simulation breaks each one on purpose, to show that it notices.

/// A rule without which files are lost or come back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BucketRule {
    /// An eviction needs a fresh HEAD request that shows the agreed entity tag.
    SecondWitness,
    /// Needed content gets a held copy before its key changes.
    HoldFirst,
    /// An open reader needs its object as a file does.
    ReadersHold,
    /// A held object stays while it is needed.
    KeepHeld,
    /// A request without an answer is recorded, because it may still arrive.
    RecordUnanswered,
    /// The mode ends only when all files are back on the disk.
    FetchBack,
    /// A listing does not count for a key that the mirror has changed since its first request.
    DistrustOldPages,
    /// Removals wait if the bucket lacks the identity object of the mirror.
    DistrustEmptyBucket,
    /// A file waits until its sender has finished it.
    AwaitSender,
    /// A marker waits for the earlier files of its directory, in both directions.
    MarkerLast,
    /// An object that has arrived and is gone is not sent again.
    TakenStaysTaken,
    /// Only the installation with the highest epoch changes objects, from a minute after its claim.
    Fence,
}

#[cfg(feature = "simulation")]
thread_local! {
    /// The rule that the simulation of this thread breaks.
    pub static BROKEN: std::cell::Cell<Option<BucketRule>> = const { std::cell::Cell::new(None) };
}

impl BucketRule {
    /// Returns true, unless a simulation breaks the rule.
    pub(crate) fn applies(self) -> bool {
        #[cfg(feature = "simulation")]
        let broken = BROKEN.get();
        #[cfg(not(feature = "simulation"))]
        let broken = None;
        broken != Some(self)
    }
}
