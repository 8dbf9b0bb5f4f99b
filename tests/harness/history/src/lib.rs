//! History of the writes and reads of files, which `porcupine-rs` checks for linearizability.
//!
//! Each file is a register, and each write has a value of its own. The simulation of replication and the tests with
//! real processes share this crate.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use porcupine_rs::{Model, Operation, check_operations};

/// Value of a file that does not exist.
pub const MISSING: u64 = 0;

/// Request of a client, with its outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// A write of this value that got a success reply.
    Write(u64),
    /// A write without such a reply. It may take effect at any later time, or never.
    Attempt(u64),
    /// A read that has returned this value.
    Read(u64),
}

#[derive(Debug, Clone)]
struct Register;

impl Model for Register {
    type State = u64;
    type Op = Access;
    type Metadata = ();

    fn init() -> u64 {
        MISSING
    }

    fn step(state: &u64, access: &Access) -> (bool, u64) {
        match *access {
            Access::Write(value) | Access::Attempt(value) => (true, value),
            Access::Read(value) => (value == *state, *state),
        }
    }
}

/// Accesses by file. Times are numbers that [`History::begin`] and [`History::end`] count up.
#[derive(Debug, Default)]
pub struct History {
    files: BTreeMap<String, Vec<Operation<Register>>>,
    now: i64,
}

impl History {
    /// Returns the time for a request. Call it before the request is sent.
    pub fn begin(&mut self) -> i64 {
        self.now += 1;
        self.now
    }

    /// Records the outcome of the request that has begun at `call_time`.
    pub fn end(&mut self, path: &str, call_time: i64, access: Access) {
        let return_time = match access {
            Access::Attempt(_) => i64::MAX / 2,
            Access::Write(_) | Access::Read(_) => self.begin(),
        };
        self.files.entry(path.to_owned()).or_default().push(Operation {
            client_id: None,
            call_time,
            return_time,
            op: access,
            metadata: None,
        });
    }

    /// Returns the paths of all files that were accessed.
    #[must_use]
    pub fn paths(&self) -> Vec<String> {
        self.files.keys().cloned().collect()
    }

    /// Returns all accesses, each with its path.
    pub fn accesses(&self) -> impl Iterator<Item = (&str, Access)> {
        let files = self.files.iter();
        files.flat_map(|(path, all)| all.iter().map(|one| (path.as_str(), one.op)))
    }

    /// Checks that each file has behaved like a single copy.
    ///
    /// # Errors
    ///
    /// Names the first file that has not, with its accesses up to the one that no order explains.
    pub fn check(&self) -> Result<(), String> {
        for (path, all) in &self.files {
            if is_linearizable(all) {
                continue;
            }
            let mut text = format!("the history of {path} is not linearizable:");
            let reads = all.iter().filter(|one| matches!(one.op, Access::Read(_)));
            let mut ends = reads.map(|one| one.return_time);
            let end = ends
                .find(|time| !is_linearizable(&until(all, *time)))
                .unwrap_or(i64::MAX);
            let before: Vec<_> = all.iter().filter(|one| one.call_time <= end).collect();
            for one in before.iter().skip(before.len().saturating_sub(12)) {
                // Writing to a String cannot fail.
                let _ = write!(text, "\n  {}..{} {:?}", one.call_time, one.return_time, one.op);
            }
            return Err(text);
        }
        Ok(())
    }
}

/// Returns the history without the reads that have ended after a time.
fn until(all: &[Operation<Register>], time: i64) -> Vec<Operation<Register>> {
    let is_known = |one: &&Operation<Register>| one.return_time <= time || !matches!(one.op, Access::Read(_));
    all.iter().filter(is_known).cloned().collect()
}

fn is_linearizable(all: &[Operation<Register>]) -> bool {
    let value_read = |one: &Operation<Register>| match one.op {
        Access::Read(value) => Some(value),
        Access::Write(_) | Access::Attempt(_) => None,
    };
    let read: BTreeSet<_> = all.iter().filter_map(value_read).collect();
    // An attempt that nobody has read can always come last. Each one would double the search.
    let matters =
        |one: &&Operation<Register>| !matches!(one.op, Access::Attempt(value) if !read.contains(&value));
    check_operations(&all.iter().filter(matters).cloned().collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::Access::{Attempt, Read, Write};
    use super::*;

    fn is_accepted(accesses: &[Access]) -> bool {
        let mut history = History::default();
        for access in accesses {
            let begun = history.begin();
            history.end("/a", begun, *access);
        }
        history.check().is_ok()
    }

    #[test]
    fn an_attempt_takes_effect_at_most_once_and_at_any_later_time() {
        assert!(is_accepted(&[Write(1), Attempt(2), Read(1), Write(3), Read(2)]));
        assert!(is_accepted(&[Attempt(1), Read(MISSING)]));
        assert!(!is_accepted(&[Write(1), Attempt(2), Read(2), Read(1)]));
        assert!(!is_accepted(&[Read(1), Attempt(1)]));
    }

    #[test]
    fn the_report_ends_with_the_first_wrong_read() {
        let mut history = History::default();
        for access in [Attempt(1), Write(2), Read(MISSING), Write(3), Read(3)] {
            let begun = history.begin();
            history.end("/a", begun, access);
        }
        assert!(history.check().unwrap_err().ends_with("Read(0)"));
    }

    #[test]
    fn lost_writes_and_stale_reads_are_rejected() {
        assert!(!is_accepted(&[Write(1), Read(MISSING)]));
        assert!(!is_accepted(&[Write(1), Write(2), Read(1)]));
    }
}
