//! Record of a run, which a failure prints.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use super::clock_leaps::true_ms;

/// Time at which each run begins, in Unix milliseconds.
pub(super) const BEGIN_MS: i64 = 1_800_000_000_000;

/// Actions and requests of a run, a line for each. Clones share the lines.
#[derive(Debug, Clone, Default)]
pub(super) struct Trace(Arc<Mutex<Vec<String>>>);

impl Trace {
    /// Adds a line with the seconds since the run began.
    pub(super) fn add(&self, line: impl Display) {
        let ms = true_ms() - BEGIN_MS;
        self.lines()
            .push(format!("{:>7}.{:03} {line}", ms / 1000, ms % 1000));
    }

    pub(super) fn lines(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock()
    }
}

/// Receives the log of the node.
///
/// Its lines join the last line, so that the number of lines does not depend on the log.
impl io::Write for Trace {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(last) = self.lines().last_mut() {
            last.push_str("\n                  ");
            last.push_str(String::from_utf8_lossy(bytes).trim());
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the content of a file or an object as the trace shows it.
pub(super) fn show(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if text.len() <= 20 => format!("{text:?}"),
        _ => format!("{} bytes", bytes.len()),
    }
}
