//! Control of a run, from connecting to deleting its files.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use filegrid_common::threads::new_runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Semaphore, mpsc, watch};

use crate::clock;
use crate::connect::Servers;
use crate::counters::Counters;
use crate::limits::{CONNECTING_MAX_COUNT, POINTS_MAX_COUNT, SAMPLE_PAUSE_FACTOR};
use crate::payload::Content;
use crate::phase::{Halt, RunPhase, Shared};
use crate::process::{IDLE_SAMPLE_INTERVAL, IdleDetector};
use crate::progress::Progress;
use crate::resource_usage::{self, ResourceUsage, Sample};
use crate::results::{Point, RunResults};
use crate::run_config::RunConfig;
use crate::schedule::{Schedule, Until};
use crate::threads::Threads;
use crate::units::{show_bytes, show_count, show_microseconds, show_rate};
use crate::worker::PhaseResult;

/// Interval of progress updates.
const TICK: Duration = Duration::from_millis(200);
/// Delay of the first request, in which all connections learn that the phase has begun.
const LEAD: Duration = Duration::from_millis(20);
/// Time before the measurement at which the CPU usage so far is sampled.
///
/// The runtime's timer may be late by a millisecond, in which requests would use CPU that is not measured.
const EARLY: Duration = Duration::from_millis(2);
/// Minimum interval between memory samples of the servers.
const MEMORY_TICK: Duration = Duration::from_millis(100);
/// Exit status after a second Ctrl-C, as shells define it.
const INTERRUPTED: i32 = 130;

/// Outcome of a run.
#[derive(Debug)]
pub struct Outcome {
    /// Measured results.
    pub results: RunResults,
    /// Further messages for the report.
    pub notes: Vec<String>,
    /// True if the run was not interrupted, and its files are deleted or kept as configured.
    pub is_complete: bool,
    /// Directory of the run. All files that remain on the server are there.
    pub root: String,
}

/// Runs the load that a configuration describes.
///
/// # Errors
///
/// If nothing was measured. The files of the run are then deleted too, as far as possible.
pub fn run(config: RunConfig) -> Result<Outcome, String> {
    let runtime = new_runtime()?;
    let servers = Servers::find(&config)?;
    runtime.block_on(async {
        let first = config
            .targets
            .first()
            .map(|target| target.name.clone())
            .unwrap_or_default();
        let token = servers
            .log_in()
            .await
            .map_err(|failure| format!("{first}: {failure}"))?;
        let mut run = Run::start(config, &servers)?;
        let outcome = tokio::select! {
            biased;
            outcome = run.execute() => outcome,
            () = servers.keep_logged_in(token) => Err("the token was lost".to_owned()),
        };
        run.end();
        outcome
    })
}

struct Run {
    shared: Arc<Shared>,
    threads: Threads,
    /// Server processes that are measured.
    processes: resource_usage::ServerProcesses,
    stages: watch::Sender<RunPhase>,
    finished: mpsc::UnboundedReceiver<PhaseResult>,
    progress: Progress,
    interrupt: Signal,
    terminate: Signal,
    /// True after the first signal.
    interrupted: bool,
    notes: Vec<String>,
}

/// Results of the measured phase.
struct Measured {
    tally: Counters,
    points: Vec<Point>,
    usage: ResourceUsage,
    elapsed: Duration,
}

impl Run {
    fn start(plan: RunConfig, servers: &Servers) -> Result<Self, String> {
        let no_signals = |error| format!("cannot handle signals: {error}");
        let (stages, _) = watch::channel(RunPhase::Begin);
        let (sender, finished) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared {
            content: Content::new(plan.seed),
            files: Arc::new(plan.files.clone()),
            progress: AtomicU64::new(0),
            halt: watch::channel(Halt::No).0,
            connecting: Semaphore::new(CONNECTING_MAX_COUNT),
            config: plan,
        });
        Ok(Self {
            // A missing process is reported before any file is created.
            processes: resource_usage::ServerProcesses::find(&shared.config.pids)?,
            threads: Threads::start(&shared, servers, &stages, &sender)?,
            progress: Progress::new(shared.config.quiet),
            interrupt: signal(SignalKind::interrupt()).map_err(no_signals)?,
            terminate: signal(SignalKind::terminate()).map_err(no_signals)?,
            interrupted: false,
            notes: Vec::new(),
            shared,
            stages,
            finished,
        })
    }

    async fn execute(&mut self) -> Result<Outcome, String> {
        let mut prepared = self.run_phase(RunPhase::Connect, "connecting", None).await;
        if prepared.is_ok() {
            prepared = self.prepare().await;
        } else {
            self.run_phase(RunPhase::End, "ending", None).await.ok();
            return Err(prepared.err().unwrap_or_default());
        }
        let measured = match prepared {
            Ok(()) if !self.interrupted => Some(self.measure().await),
            _ => None,
        };
        let is_clean = self.clean_up().await;
        prepared?;
        let mut measured = measured.ok_or("interrupted before anything was measured")??;
        measured.tally.merge(&self.threads.drain());
        let names: Vec<_> = self
            .shared
            .config
            .targets
            .iter()
            .map(|target| target.name.clone())
            .collect();
        let elapsed = measured.elapsed.as_secs_f64();
        self.notes.extend(measured.usage.warnings());
        Ok(Outcome {
            results: RunResults::new(&measured.tally, &names, elapsed, measured.points, measured.usage),
            notes: std::mem::take(&mut self.notes),
            is_complete: is_clean && !self.interrupted,
            root: self.shared.files.root.clone(),
        })
    }

    async fn prepare(&mut self) -> Result<(), String> {
        if self.shared.config.is_prepared {
            return Ok(());
        }
        self.run_phase(RunPhase::MakeRoot, "preparing", None).await?;
        let files = self.shared.files.prepared;
        self.run_phase(RunPhase::Prepare, "preparing", Some(files)).await
    }

    /// Runs a phase on all connections and returns the first error.
    async fn run_phase(&mut self, stage: RunPhase, title: &str, files: Option<u64>) -> Result<(), String> {
        let mut result = Ok(());
        let mut left = self.begin(stage);
        let mut ticks = tokio::time::interval(TICK);
        while left > 0 {
            tokio::select! {
                Some(finished) = self.finished.recv() => {
                    left -= 1;
                    if finished.is_err() {
                        // The phase has failed, so that the other connections need not complete it.
                        self.shared.halt.send_replace(Halt::Finish);
                    }
                    result = result.and(finished);
                }
                () = signalled(&mut self.interrupt, &mut self.terminate) => self.interrupted(),
                _ = ticks.tick() => self.show_files(title, files),
            }
        }
        self.progress.clear();
        result
    }

    /// Starts a phase on all connections and returns their number.
    fn begin(&mut self, stage: RunPhase) -> usize {
        self.shared.progress.store(0, Ordering::Relaxed);
        self.stages.send_replace(stage);
        self.shared.config.connections
    }

    #[allow(clippy::cast_precision_loss, reason = "part of a bar")]
    fn show_files(&mut self, title: &str, files: Option<u64>) {
        let done = self.shared.progress.load(Ordering::Relaxed);
        match files.filter(|files| *files > 0) {
            Some(files) => {
                let text = format!("{} of {} files", show_count(done), show_count(files));
                self.progress.show(title, Some(done as f64 / files as f64), &text);
            }
            None if done > 0 => self
                .progress
                .show(title, None, &format!("{} files", show_count(done))),
            None => self.progress.show(title, None, ""),
        }
    }

    /// Handles a signal: the first one ends the run in good order, the second one exits at once.
    fn interrupted(&mut self) {
        if self.interrupted {
            let root = &self.shared.files.root;
            self.progress
                .say(&format!("interrupted again; {root} may remain on the server"));
            std::process::exit(INTERRUPTED);
        }
        self.interrupted = true;
        self.notes
            .push("interrupted; the results cover the time until then".to_owned());
        self.progress.say(match self.shared.config.keep {
            true => "interrupted; ending the run. Interrupt again to exit at once",
            false => "interrupted; deleting the files. Interrupt again to keep them and exit",
        });
        self.shared.halt.send_replace(Halt::Finish);
    }

    async fn measure(&mut self) -> Result<Measured, String> {
        let measured = self.run_measured_phase().await;
        if self.shared.config.verify && self.shared.config.profile.uploads() && !self.interrupted {
            self.run_phase(RunPhase::ReadBack, "reading back", None).await?;
        }
        measured
    }

    /// Runs the measured phase.
    async fn run_measured_phase(&mut self) -> Result<Measured, String> {
        let config = &self.shared.config;
        let schedule = Schedule::new(config.pace, config.until, clock::now() + LEAD, config.warm_up);
        let schedule = Arc::new(schedule);
        let (from, grace) = (schedule.measured_from(), config.grace);
        let mut points = TimeSeries::new(from, config.until);
        let mut left = self.begin(RunPhase::Measure(Arc::clone(&schedule)));
        let mut result = Ok(());
        let mut before = None;
        let mut abort_at = schedule.end().map(|end| end + grace);
        let mut ticks = tokio::time::interval_at((from + points.length).into(), points.length);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        let mut progress_ticks = tokio::time::interval(TICK);
        let mut next_sample = clock::now();
        let has_processes = !self.processes.is_empty();
        while left > 0 {
            tokio::select! {
                Some(finished) = self.finished.recv() => {
                    left -= 1;
                    result = result.and(finished);
                }
                () = signalled(&mut self.interrupt, &mut self.terminate) => {
                    schedule.stop();
                    self.interrupted();
                    abort_at = Some(clock::now() + grace);
                }
                () = tokio::time::sleep_until((from - EARLY).into()), if before.is_none() => {
                    before = Some(Sample::take(&self.threads.ids, &mut self.processes));
                }
                () = until(abort_at) => {
                    self.shared.halt.send_replace(Halt::Abort);
                    abort_at = None;
                }
                () = tokio::time::sleep_until(next_sample.into()), if has_processes => {
                    next_sample = self.sample_memory();
                }
                _ = ticks.tick() => points.add(&self.threads.drain()),
                _ = progress_ticks.tick() => self.show_work(&schedule, &points),
            }
        }
        self.progress.clear();
        result?;
        let before = before.transpose()?;
        self.collect_results(&schedule, points, before.as_ref()).await
    }

    /// Samples the memory of the servers and returns the time of the next sample.
    fn sample_memory(&mut self) -> Instant {
        let begun = clock::now();
        // If a process has ended, the sample at the end of the phase reports it.
        let _ = self.processes.memory_peak_bytes();
        let now = clock::now();
        now + MEMORY_TICK.max((now - begun) * SAMPLE_PAUSE_FACTOR)
    }

    /// Collects counters and resource usage at the end of the measured phase.
    async fn collect_results(
        &mut self,
        schedule: &Schedule,
        mut points: TimeSeries,
        before: Option<&Sample>,
    ) -> Result<Measured, String> {
        let after = Sample::take(&self.threads.ids, &mut self.processes)?;
        points.add(&self.threads.drain());
        self.add_missed(schedule, &mut points.tally);
        let tally = points.tally;
        let requests = tally.total(|_, _| true).count() + tally.errors_count();
        let mut usage = before
            .map(|before| after.since(before, requests))
            .unwrap_or_default();
        usage.server_memory_peak_bytes = self.processes.memory_peak_bytes()?;
        if let Some((used, idle_cores)) = after.servers.zip(self.shared.config.settle) {
            usage.server_cpu_after_s = Some(self.settle(used, idle_cores).await?);
        }
        Ok(Measured {
            usage,
            elapsed: elapsed(schedule, &tally, self.interrupted),
            tally,
            points: points.list,
        })
    }

    /// Waits until the servers are idle and returns the CPU seconds since they had used `used`.
    async fn settle(&mut self, used: f64, idle_cores: f64) -> Result<f64, String> {
        let mut idle = IdleDetector::new(used, idle_cores);
        loop {
            tokio::select! {
                () = tokio::time::sleep(IDLE_SAMPLE_INTERVAL) => {}
                () = signalled(&mut self.interrupt, &mut self.terminate) => self.interrupted(),
            }
            let now = self.processes.cpu_seconds()?.unwrap_or(used);
            if idle.is_over(now) || self.interrupted {
                return Ok(now - used);
            }
        }
    }

    /// Counts requests that were due but never started as errors, so that the results include them.
    fn add_missed(&self, schedule: &Schedule, tally: &mut Counters) {
        if self.interrupted {
            return;
        }
        let waited = schedule.missed(clock::now());
        if let Some(longest) = waited.iter().max() {
            let text = format!(
                "due {:.1} s ago, but no connection was free",
                longest.as_secs_f64()
            );
            tally.add_errors("not started", waited.len() as u64, &text);
        }
    }

    fn show_work(&mut self, schedule: &Schedule, points: &TimeSeries) {
        let since = clock::now().saturating_duration_since(schedule.measured_from());
        if since.is_zero() {
            self.progress.show("warming up", None, "");
            return;
        }
        let all = points.tally.total(|_, _| true);
        let errors = points.tally.errors_count();
        #[allow(clippy::cast_precision_loss, reason = "part of a bar")]
        let part = match self.shared.config.until {
            Until::Time(time) => since.as_secs_f64() / time.as_secs_f64(),
            Until::Requests(requests) => (all.count() + errors) as f64 / requests as f64,
        };
        let now = points.list.last().map_or_else(String::new, |point| {
            let (rate, bytes) = (
                show_rate(point.per_second),
                show_bytes(point.mib_per_second * 1_048_576.0),
            );
            format!(", {rate}, {bytes}/s, p99 {}", show_microseconds(point.p99_us))
        });
        let text = format!(
            "{:.0} s, {} requests{now}, {} errors",
            since.as_secs_f64(),
            show_count(all.count()),
            show_count(errors)
        );
        self.progress.show("running", Some(part), &text);
    }

    /// Deletes the files of the run unless they are to be kept, and returns true on success.
    async fn clean_up(&mut self) -> bool {
        // An interruption of the measurement must not stop the deletion.
        self.shared.halt.send_replace(Halt::No);
        let result = match self.shared.config.keep {
            true => {
                let root = &self.shared.files.root;
                self.notes.push(format!("{root} was kept"));
                Ok(())
            }
            false => {
                let deleted = self.run_phase(RunPhase::Delete, "deleting", None).await;
                self.run_phase(RunPhase::DeleteRoot, "deleting", None)
                    .await
                    .and(deleted)
            }
        };
        self.run_phase(RunPhase::End, "ending", None).await.ok();
        if let Err(why) = &result {
            let root = &self.shared.files.root;
            self.notes
                .push(format!("cannot delete {root}: {why}; delete it yourself"));
        }
        result.is_ok()
    }

    fn end(self) {
        drop(self.stages);
        self.threads.join();
    }
}

/// Returns the time from the start of the measurement to its last response.
///
/// It is at least the configured duration, unless the run was interrupted.
fn elapsed(schedule: &Schedule, tally: &Counters, interrupted: bool) -> Duration {
    let from = schedule.measured_from();
    let last = tally.last.unwrap_or(from);
    let end = schedule.end().filter(|_| !interrupted);
    end.map_or(last, |end| end.max(last))
        .saturating_duration_since(from)
}

async fn signalled(interrupt: &mut Signal, terminate: &mut Signal) {
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
}

async fn until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => std::future::pending().await,
    }
}

/// Counters of a run, per interval and in total.
struct TimeSeries {
    /// Minimum length of an interval.
    length: Duration,
    from: Instant,
    begun: Instant,
    list: Vec<Point>,
    /// Counters of the current interval.
    piece: Counters,
    /// Counters of all intervals.
    tally: Counters,
}

impl TimeSeries {
    fn new(from: Instant, until: Until) -> Self {
        let usual = Duration::from_millis(500);
        let length = match until {
            Until::Time(time) => (time / POINTS_MAX_COUNT)
                .max(Duration::from_millis(100))
                .min(usual),
            Until::Requests(_) => usual,
        };
        Self {
            length,
            from,
            begun: from,
            list: Vec::new(),
            piece: Counters::default(),
            tally: Counters::default(),
        }
    }

    /// Adds the counters since the last call.
    fn add(&mut self, tally: &Counters) {
        self.tally.merge(tally);
        self.piece.merge(tally);
        let now = clock::now();
        let length = now.saturating_duration_since(self.begun);
        // A tick may be a little early, and the remaining time at the end may be too short for a rate.
        if length < self.length / 2 {
            return;
        }
        let at = now.saturating_duration_since(self.from).as_secs_f64();
        self.list.push(Point::new(
            at,
            length.as_secs_f64(),
            &std::mem::take(&mut self.piece),
        ));
        self.begun = now;
    }
}
