//! Import of a directory of files, which can be repeated until the other server is replaced.
//!
//! One scan compares the directory with the list of filegrid. Several connections take their work from it. They send
//! small files together, because a request costs more than a small file.

mod form;
mod report;
mod scan;
mod server;
mod source;

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Seek as _, Write as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{Context, SHA256};
use filegrid_tree::{AssociationId, PATH_MAX_BYTES, PATH_MAX_DEPTH, PathSize, TreePath};
use parking_lot::Mutex;

use self::form::{FormFile, HAS_CHANGED, LargeForm, SmallForm};
use self::report::{ImportReport, ProgressLine};
use self::scan::{Job, Scan};
use self::server::{ListedEntry, RequestError, Server};
use self::source::{FileState, SourceEntry, SourceFile, SourceWalk};
use crate::admin_client::AdminClient;
use crate::output::CommandOutput;

/// Connections to the server, each with a thread that reads files.
const CONNECTIONS_COUNT: usize = 16;
/// Size from which a file is sent alone, while it is read.
const LARGE_MIN_BYTES: u64 = 256 << 10;
/// Interval of the progress line.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the API user of the import is extended.
const EXTEND_INTERVAL: Duration = Duration::from_secs(600);

// A doc comment here would replace the help text of the command.
#[derive(Debug, clap::Args)]
pub(crate) struct FileImportOptions {
    /// Directory here; it is created if it is missing.
    #[arg(long, value_name = "PATH")]
    to: String,
    /// URL of the server that receives the files.
    #[arg(long, value_name = "URL", default_value = "http://127.0.0.1:8080")]
    server: String,
    /// Compare also the content of files with equal size and time, and replace those that differ.
    #[arg(long = "verify")]
    verifies: bool,
    /// Delete files and directories below PATH that the directory does not have.
    #[arg(long = "delete")]
    deletes: bool,
    /// Show the result, and change nothing.
    #[arg(long = "dry-run")]
    is_dry_run: bool,
}

/// Import whose work several threads share.
struct FileImport<'a> {
    server: &'a Server<'a>,
    report: &'a ImportReport,
    options: &'a FileImportOptions,
    scan: Mutex<Scan<'a>>,
    /// Set after a failure that ends the import.
    has_failed: AtomicBool,
}

impl AdminClient {
    /// Copies a directory to filegrid. Files that are there already are skipped.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the import ended early.
    pub(crate) fn import_files(
        &self,
        association: AssociationId,
        directory: &Path,
        options: &FileImportOptions,
    ) -> Result<CommandOutput, String> {
        let limit = PathSize {
            depth: PATH_MAX_DEPTH.saturating_sub(TreePath::from_walk(&options.to).depth()),
            bytes: PATH_MAX_BYTES.saturating_sub(options.to.len()),
        };
        let source = SourceWalk::new(directory, limit)?;
        if options.deletes && source.is_at_end() {
            return Err(format!(
                "{} is empty, so --delete would delete all files in {}; check that its disk is mounted",
                directory.display(),
                options.to
            ));
        }
        self.warn_of_webhooks(association)?;
        let scopes = if options.deletes {
            "file.create file.list file.delete"
        } else {
            "file.create file.list"
        };
        let server = Server::open(self, association, &options.server, &options.to, scopes)?;
        let counted = SourceWalk::new(directory, limit);
        let result = counted.and_then(|counted| run(&server, source, counted, options));
        server.close();
        result
    }

    /// Warns on standard error if programs of the association will receive an event for each file.
    fn warn_of_webhooks(&self, association: AssociationId) -> Result<(), String> {
        let association = association.to_string();
        let webhooks = self.list("/admin/webhooks")?;
        let is_active = |webhook: &&serde_json::Value| {
            webhook["associationKey"] == association.as_str() && webhook["enabled"] == true
        };
        let count = webhooks.iter().filter(is_active).count();
        if count > 0 {
            eprintln!("{count} webhooks of the association can receive an event for each imported file");
        }
        Ok(())
    }
}

/// Runs the import, and shows its progress on a terminal.
#[allow(clippy::disallowed_methods, reason = "the program has no shards")]
fn run(
    server: &Server<'_>,
    source: SourceWalk,
    counted: SourceWalk,
    options: &FileImportOptions,
) -> Result<CommandOutput, String> {
    let started = Instant::now();
    let report = ImportReport::default();
    let after = if options.is_dry_run {
        None
    } else {
        server.create_directory("/")?
    };
    let import = FileImport {
        server,
        report: &report,
        options,
        scan: Mutex::new(Scan::new(server, &report, source, after, options.deletes)),
        has_failed: AtomicBool::new(false),
    };
    let result = std::thread::scope(|scope| {
        // The channel closes when the last thread ends.
        let (running, ended) = channel::<()>();
        let threads: Vec<_> = (0..CONNECTIONS_COUNT)
            .map(|_| {
                let running = running.clone();
                let import = &import;
                scope.spawn(move || {
                    let _running = running;
                    import.work()
                })
            })
            .collect();
        drop(running);
        let is_terminal = io::stderr().is_terminal();
        if is_terminal {
            scope.spawn(|| import.count(counted));
        }
        import.wait(&ended, started, is_terminal);
        let failed = |_| Err("a thread has panicked".to_owned());
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap_or_else(failed))
    });
    let output = report.output(started.elapsed(), options.is_dry_run, options.deletes);
    match result {
        Ok(()) => Ok(output),
        Err(cause) => Err(format!(
            "the import ended early: {cause}; repeat the command to continue\n{}",
            output.text.trim_end()
        )),
    }
}

impl FileImport<'_> {
    /// Waits for the threads. Meanwhile shows the progress, and extends the API user.
    #[allow(clippy::disallowed_methods, reason = "the program has no shards")]
    fn wait(&self, ended: &Receiver<()>, started: Instant, is_terminal: bool) {
        let mut progress = ProgressLine::new(self.report, started);
        let mut extended = started;
        while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            let now = Instant::now();
            if now - extended >= EXTEND_INTERVAL {
                self.server.extend();
                extended = now;
            }
            if is_terminal {
                let line = progress.update(now);
                // A closed terminal does not end the import.
                let _ = io::stderr().write_all(line.as_bytes());
            }
        }
        if is_terminal {
            let _ = io::stderr().write_all(b"\r\x1b[K");
        }
    }

    /// Counts the files, so that the progress can show the remaining time.
    fn count(&self, source: SourceWalk) {
        for entry in source {
            if self.has_failed.load(Ordering::Relaxed) {
                return;
            }
            if let SourceEntry::File(file) = entry {
                self.report.found.add(file.size());
            }
        }
        self.report.is_counted.store(true, Ordering::Relaxed);
    }

    /// Takes and does work until nothing is left, or another thread has failed.
    fn work(&self) -> Result<(), String> {
        let worked = self.work_until_end();
        if worked.is_err() {
            self.has_failed.store(true, Ordering::Relaxed);
        }
        worked
    }

    fn next_job(&self) -> Result<Option<Job>, String> {
        let mut scan = self.scan.lock();
        if self.has_failed.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let job = scan.next_job();
        if job.is_err() {
            // The next thread must not wait for the server again.
            self.has_failed.store(true, Ordering::Relaxed);
        }
        job
    }

    fn work_until_end(&self) -> Result<(), String> {
        let mut form = SmallForm::default();
        let mut content = Vec::new();
        while let Some(job) = self.next_job()? {
            match job {
                Job::File(file, known) => self.import(file, known, &mut form, &mut content)?,
                Job::CreateDirectory(path) => {
                    let is_dry_run = self.options.is_dry_run;
                    if is_dry_run || self.accept(self.server.create_directory(&path).map(drop), path)? {
                        self.report.directories.add(1);
                    }
                }
                Job::Delete(paths) => {
                    if !self.options.is_dry_run {
                        self.server.delete(&paths)?;
                    }
                }
            }
            if form.is_full() {
                self.send(std::mem::take(&mut form))?;
            }
        }
        self.send(form)
    }

    /// Adds a small file to the form, or uploads a large one, unless filegrid has it already.
    fn import(
        &self,
        file: SourceFile,
        known: Option<ListedEntry>,
        form: &mut SmallForm,
        content: &mut Vec<u8>,
    ) -> Result<(), String> {
        let failed = |error: io::Error| error.to_string();
        let opened = file.open().map_err(failed).and_then(|(opened, state)| {
            let is_known = match &known {
                Some(known) if (known.size, known.modified_ms) == (state.size, state.modified_ms()) => {
                    !self.options.verifies || self.is_equal(&opened, known).map_err(failed)?
                }
                _ => false,
            };
            Ok((opened, state, is_known))
        });
        let (opened, state) = match opened {
            Ok((_, state, true)) => {
                self.report.unchanged.add(state.size);
                return Ok(());
            }
            Ok((_, state, false)) if self.options.is_dry_run => {
                self.report.transferred.add(state.size);
                return Ok(());
            }
            Ok((opened, state, false)) => (opened, state),
            Err(reason) => {
                self.report.leave_out(file.path, reason);
                return Ok(());
            }
        };
        let path = file.path;
        if state.size >= LARGE_MIN_BYTES {
            // The upload may take hours, so the small files must not wait for it.
            self.send(std::mem::take(form))?;
            let file = FormFile { path, state };
            let large = LargeForm::new(&file, &opened, &self.report.read_bytes);
            let sent = self.server.upload_large(&large);
            if self.accept(sent, file.path)? {
                self.report.transferred.add(state.size);
            }
            return Ok(());
        }
        match read_small(&opened, &state, content) {
            Ok(()) => {
                self.report.read_bytes.add(state.size);
                form.add(FormFile { path, state }, content);
            }
            Err(error) => self.report.leave_out(path, error.to_string()),
        }
        Ok(())
    }

    /// Returns true if a file has the checksum that filegrid lists, or if that is not computed yet.
    fn is_equal(&self, mut file: &File, known: &ListedEntry) -> io::Result<bool> {
        if known.checksum.is_empty() {
            self.report.unverified.add(1);
            return Ok(true);
        }
        let mut digest = Context::new(&SHA256);
        let mut buffer = vec![0; 128 << 10];
        loop {
            match file.read(&mut buffer)? {
                0 => break,
                read => digest.update(buffer.get(..read).unwrap_or_default()),
            }
        }
        file.rewind()?;
        let digest = digest.finish();
        let sum: String = digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let is_equal = sum == known.checksum;
        self.report.different.add(u64::from(!is_equal));
        Ok(is_equal)
    }

    /// Uploads a form. If the server refuses it, uploads each file alone to find the cause.
    fn send(&self, mut form: SmallForm) -> Result<(), String> {
        if form.files().len() == 0 {
            return Ok(());
        }
        match self.server.upload(form.complete()) {
            Ok(()) => form
                .files()
                .for_each(|file| self.report.transferred.add(file.state.size)),
            Err(RequestError::Refused(reason)) if form.files().len() == 1 => {
                let leave_out = |file: &FormFile| self.report.leave_out(file.path.clone(), reason.clone());
                form.files().for_each(leave_out);
            }
            Err(RequestError::Refused(_)) => {
                for single in form.split() {
                    self.send(single)?;
                }
            }
            Err(RequestError::Fatal(cause)) => return Err(cause),
        }
        Ok(())
    }

    /// Returns true if the server has accepted a request, and leaves out its path if the server refuses it.
    ///
    /// # Errors
    ///
    /// Message with the cause, if no other request would succeed.
    fn accept(&self, result: Result<(), RequestError>, path: String) -> Result<bool, String> {
        match result {
            Ok(()) => Ok(true),
            Err(RequestError::Refused(reason)) => {
                self.report.leave_out(path, reason);
                Ok(false)
            }
            Err(RequestError::Fatal(cause)) => Err(cause),
        }
    }
}

/// Reads a small file that must not change meanwhile.
fn read_small(file: &File, state: &FileState, content: &mut Vec<u8>) -> io::Result<()> {
    content.clear();
    // One byte more shows that the file has grown.
    file.take(state.size + 1).read_to_end(content)?;
    if content.len() as u64 != state.size || FileState::of(file)? != *state {
        return Err(io::Error::other(HAS_CHANGED));
    }
    Ok(())
}
