//! Progress bar on a terminal.

use std::fmt::Write as _;
use std::io::{self, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use crate::report::Report;
use crate::workers::now;
use crate::{TransferOptions, size};

/// Interval of the progress line.
const INTERVAL: Duration = Duration::from_secs(1);
/// Width of the bar in characters.
const BAR_COUNT: usize = 16;

/// Runs a transfer, and shows its progress if standard error is a terminal and the files get no lines.
///
/// `sizes` returns those of all files, which a thread adds up meanwhile for the remaining time.
pub(crate) fn show_progress<T, S: Iterator<Item = u64>>(
    report: &Report,
    options: &TransferOptions,
    sizes: impl FnOnce() -> Option<S> + Send,
    transfer: impl FnOnce() -> T,
) -> T {
    if options.is_verbose || !io::stderr().is_terminal() {
        return transfer();
    }
    let has_ended = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let (_running, ended) = channel::<()>();
        scope.spawn(move || {
            let mut line = ProgressLine::new(report, now());
            while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // A closed terminal does not end the transfer.
                let _ = io::stderr().write_all(line.update(now()).as_bytes());
            }
            has_ended.store(true, Ordering::Relaxed);
            let _ = io::stderr().write_all(b"\r\x1b[K");
        });
        scope.spawn(|| {
            let Some(sizes) = sizes() else { return };
            let sizes = sizes.take_while(|_| !has_ended.load(Ordering::Relaxed));
            sizes.for_each(|size| report.found.add(size));
            report.is_counted.store(true, Ordering::Relaxed);
        });
        transfer()
    })
}

/// Line on the terminal that shows the progress.
struct ProgressLine<'a> {
    report: &'a Report,
    started: Instant,
    shown: Instant,
    /// Finished files and bytes at `shown`.
    done: (u64, u64),
}

impl<'a> ProgressLine<'a> {
    fn new(report: &'a Report, now: Instant) -> Self {
        Self {
            report,
            started: now,
            shown: now,
            done: (0, 0),
        }
    }

    /// Returns the present progress, which replaces the line before.
    fn update(&mut self, now: Instant) -> String {
        let (files, bytes) = self.report.done();
        let seconds = (now - self.shown).as_secs_f64().max(0.001);
        let per_second = |now: u64, before: u64| rate(now.saturating_sub(before), seconds);
        let (part, mut line) = (self.finished_part((files, bytes)), "\r\x1b[K".to_owned());
        // Writing to a String cannot fail.
        if let Some(part) = part {
            let percent = whole(100.0 * part);
            let bar = "#".repeat(BAR_COUNT * usize::try_from(percent).unwrap_or(0) / 100);
            let _ = write!(line, "[{bar:.<BAR_COUNT$}] ");
        }
        let _ = write!(
            line,
            "{files} files, {}, {} files/s, {}/s",
            size(bytes),
            per_second(files, self.done.0),
            size(per_second(bytes, self.done.1))
        );
        if let Some(part) = part.filter(|part| *part > 0.0) {
            let left_s = whole((now - self.started).as_secs_f64() * (1.0 - part) / part);
            let _ = write!(
                line,
                ", {}:{:02}:{:02} left",
                left_s / 3600,
                left_s / 60 % 60,
                left_s % 60
            );
        }
        (self.shown, self.done) = (now, (files, bytes));
        line
    }

    /// Returns the finished part of the work, once all files are counted.
    #[allow(clippy::cast_precision_loss, reason = "an estimate needs no more digits")]
    fn finished_part(&self, (files, bytes): (u64, u64)) -> Option<f64> {
        if !self.report.is_counted.load(Ordering::Relaxed) {
            return None;
        }
        let part = |done: u64, all: u64| (done as f64 / all.max(1) as f64).min(1.0);
        let found = &self.report.found;
        // Small files take time by their number, large ones by their size.
        Some(f64::midpoint(
            part(files, found.files.get()),
            part(bytes, found.bytes.get()),
        ))
    }
}

#[allow(clippy::cast_precision_loss, reason = "a rate needs no more digits")]
fn rate(count: u64, seconds: f64) -> u64 {
    whole(count as f64 / seconds)
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "conversions from floating point saturate"
)]
fn whole(value: f64) -> u64 {
    value as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_shows_the_time_left_once_all_files_are_counted() {
        let report = Report::default();
        let start = now();
        let mut line = ProgressLine::new(&report, start);
        report.transferred.add(1 << 20);
        report.moved_bytes.add(1 << 20);
        report.found.add(1 << 20);
        let shown = line.update(start + Duration::from_secs(1));
        assert_eq!(shown, "\r\x1b[K1 files, 1.0 MiB, 1 files/s, 1.0 MiB/s");
        report.found.add(1 << 20);
        report.is_counted.store(true, Ordering::Relaxed);
        let shown = line.update(start + Duration::from_secs(60));
        assert!(
            shown.contains("[########........] 1 files") && shown.ends_with(", 0:01:00 left"),
            "{shown}"
        );
    }
}
