//! Result of a transfer, for people and for programs.

use std::fmt::Write as _;
use std::sync::atomic::Ordering;
use std::time::Instant;

use serde_json::{Value, json};

use crate::TransferOptions;
use crate::error::{ErrorKind, TransferError};
use crate::report::{FileCounter, Report};
use crate::workers::now;

/// Result of a transfer that has reached its end.
pub struct TransferSummary {
    /// Lines for people, each with a line feed.
    pub text: String,
    /// The same for programs.
    pub json: Value,
    /// One line that says what was left out; `None` if the transfer has succeeded.
    pub failure: Option<String>,
}

impl FileCounter {
    fn json(&self) -> Value {
        json!({ "files": self.files.get(), "bytes": self.bytes.get() })
    }

    fn text(&self) -> String {
        format!("{} files, {}", self.files.get(), size(self.bytes.get()))
    }
}

/// Side that receives the files.
#[derive(Clone, Copy)]
pub(crate) enum Receiver {
    Filegrid { moves: bool },
    Local,
}

impl Report {
    /// Returns the output of a command that has begun at a time.
    ///
    /// # Errors
    ///
    /// Message with the cause and the result so far, if the transfer has ended early.
    pub(crate) fn finish(
        &self,
        result: Result<(), TransferError>,
        begun: Instant,
        (options, receiver): (&TransferOptions, Receiver),
    ) -> Result<TransferSummary, String> {
        let (seconds, mut left_out) = ((now() - begun).as_secs(), self.take_left_out());
        left_out.sort_by(|one, other| one.path.cmp(&other.path));
        let mut text = self.describe(
            seconds,
            result.is_ok() && left_out.is_empty(),
            (options, receiver),
        );
        // Writing to a String cannot fail.
        for entry in &left_out {
            let _ = writeln!(text, "  {}: {}", entry.path.escape_debug(), entry.reason);
        }
        if let Err(cause) = result {
            let text = text.trim_end();
            return Err(match cause.kind {
                ErrorKind::Unsafe => format!("nothing was deleted: {cause}\n{text}"),
                _ => format!("the transfer ended early: {cause}; repeat the command to continue\n{text}"),
            });
        }
        let only = match receiver {
            Receiver::Filegrid { .. } => "onlyInFilegrid",
            Receiver::Local => "onlyLocal",
        };
        let json = json!({
            "dryRun": options.is_dry_run, "seconds": seconds, "transferred": self.transferred.json(),
            "unchanged": self.unchanged.json(), "emptyDirectories": self.directories.get(),
            only: self.superfluous.get(), format!("{only}Content"): self.superfluous_files.json(),
            format!("{only}Paths"): &*self.superfluous_paths.lock(), "different": self.different.get(),
            "unverified": self.unverified.get(), "resumedBytes": self.resumed_bytes.get(),
            "compared": !self.is_uncompared.load(Ordering::Relaxed), "unlisted": &*self.unlisted.lock(),
            "leftOutCount": self.left_out_count.get(), "leftOut": left_out, "postponed": self.postponed.json(),
            "removedSources": self.removed.json(), "deleted": self.has_deleted.load(Ordering::Relaxed),
        });
        let failure = left_out.first().map(|first| {
            let more = match self.left_out_count.get() - 1 {
                0 => String::new(),
                count => format!(" (and {count} more)"),
            };
            format!("left out {}{more}: {}", first.path.escape_debug(), first.reason)
        });
        Ok(TransferSummary { text, json, failure })
    }

    fn describe(
        &self,
        seconds: u64,
        is_complete: bool,
        (options, receiver): (&TransferOptions, Receiver),
    ) -> String {
        let (transferred, removed) = match options.is_dry_run {
            true => ("would transfer", "would remove"),
            false => ("transferred", "removed"),
        };
        let deleted = match (options.deletes, self.has_deleted.load(Ordering::Relaxed)) {
            (false, _) => "can be deleted with --delete",
            (true, false) if self.postponed.files.get() + self.left_out_count.get() > 0 => {
                "are kept until a run has transferred all files"
            }
            (true, false) => "are kept",
            (true, true) if options.is_dry_run => "would be deleted",
            (true, true) if is_complete => "were deleted",
            (true, true) => "were to be deleted",
        };
        // Writing to a String cannot fail.
        let mut text = format!("{transferred} {} in {seconds} s\n", self.transferred.text());
        if self.is_uncompared.load(Ordering::Relaxed) {
            text += "no file was skipped, because this login may not list the files on the server\n";
        } else {
            let _ = writeln!(text, "unchanged: {}", self.unchanged.text());
        }
        if self.removed.files.get() > 0 {
            let _ = writeln!(text, "{removed} from the source: {}", self.removed.text());
        }
        if self.postponed.files.get() > 0 {
            let _ = writeln!(text, "postponed to a later run: {}", self.postponed.text());
        }
        for path in &*self.unlisted.lock() {
            let _ = writeln!(
                text,
                "not compared, because this login may not list it: {}",
                path.escape_debug()
            );
        }
        for (count, meaning) in [
            (&self.directories, "new directories have no files of their own"),
            (
                &self.resumed_bytes,
                "bytes were left from an interrupted transfer",
            ),
            (
                &self.different,
                "of the transferred files had the same size and time, but different content",
            ),
            (
                &self.unverified,
                "files have no checksum in filegrid yet; verify them later",
            ),
        ] {
            if count.get() > 0 {
                let _ = writeln!(text, "{} {meaning}", count.get());
            }
        }
        let (superfluous, paths) = (self.superfluous.get(), self.superfluous_paths.lock());
        if superfluous > 0 && !matches!(receiver, Receiver::Filegrid { moves: true }) {
            let place = match receiver {
                Receiver::Filegrid { .. } => "in filegrid",
                Receiver::Local => "in the local directory",
            };
            let _ = writeln!(
                text,
                "{} are only {place}, and {deleted}; the first {} of {superfluous} paths:",
                self.superfluous_files.text(),
                paths.len()
            );
            for path in &*paths {
                let _ = writeln!(text, "  {}", path.escape_debug());
            }
        }
        if self.left_out_count.get() > 0 {
            let _ = writeln!(text, "left out: {}", self.left_out_count.get());
        }
        text
    }
}

/// Returns a size with a unit, such as `1.5 GiB`.
#[allow(clippy::cast_precision_loss, reason = "one decimal is shown")]
#[must_use]
pub fn size(bytes: u64) -> String {
    let mut value = bytes as f64;
    for unit in ["bytes", "KiB", "MiB", "GiB"] {
        if value < 1024.0 {
            let decimals = usize::from(unit != "bytes");
            return format!("{value:.decimals$} {unit}");
        }
        value /= 1024.0;
    }
    format!("{value:.1} TiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        for (bytes, expected) in [
            (0, "0 bytes"),
            (1023, "1023 bytes"),
            (1536, "1.5 KiB"),
            (5 << 30, "5.0 GiB"),
            (3 << 40, "3.0 TiB"),
        ] {
            assert_eq!(size(bytes), expected);
        }
    }
}
