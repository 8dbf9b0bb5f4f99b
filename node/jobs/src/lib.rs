//! Supervises the background jobs of associations: webhooks, mirrors, retention, recalls and recovery.
//!
//! It must not know the work of any job, or the protocols of clients.
//!
//! A [`JobKind`] names the jobs that the registry wants, and runs one. Its [`Supervisor`] does the rest, and polls a
//! job only while this node has the right to run it.
//!
//! | module | contents |
//! |---|---|
//! | `supervisor` | starts, restarts and stops the jobs of a kind; passes events and requests to them |
//! | `job` | one job: the right to run, its signals and its status |
//! | `health` | whether a job works, in one form for all kinds |
//! | `reports` | when a fault or its end causes an event |
//! | `turns`, `time_slice` | limits that associations share; their turns on the thread |
//! | `rows`, `row_buffer` | stored state of jobs; changed rows that are written together |
//! | `cron` | schedules |
//! | `thread` | thread on which supervisors run |

pub mod cron;
mod health;
mod job;
mod reports;
mod row_buffer;
pub mod rows;
mod supervisor;
#[cfg(test)]
mod tests;
mod thread;
mod time_slice;
mod turns;

use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_common::registry::Registry;
use filegrid_store::Consumer;

pub use self::health::{Fault, JobHealth, JobState, OwedFiles, Subject};
pub use self::job::{Job, Signal};
pub use self::reports::{FaultWatch, Observation, Report, StoredHealth};
pub use self::row_buffer::RowBuffer;
pub use self::rows::JobKey;
pub use self::supervisor::Supervisor;
pub use self::thread::JobThread;
pub use self::time_slice::TimeSlice;
pub use self::turns::{Limit, Turn, Turns};

/// Kind of job, with the state that all its jobs share.
pub trait JobKind: Send + Sync + Sized + 'static {
    /// Name in messages, such as `webhook`.
    const NAME: &'static str;
    /// Rows that belong to a webhook or resource.
    ///
    /// The supervisor removes them within an hour after its deletion.
    const ROWS: &'static [Consumer] = &[];
    /// True if the jobs get [`Signal::Events`] and [`Signal::Notice`].
    const READS_EVENTS: bool = false;
    /// False if old rows are first removed an hour after the start.
    ///
    /// The registry and the clock are surely right by then.
    const CLEANS_AT_START: bool = true;
    /// True if the jobs are suspended while another installation has claimed their buckets.
    const CHANGES_TARGETS: bool = false;
    /// True if a job with the nil association runs on each node that has files, in generation 0.
    const RUNS_FOR_NODE: bool = false;

    /// Part of the registry whose change a job must notice.
    type Settings: Clone + PartialEq + Send;
    /// Message to a job.
    type Request: Send;
    /// State of a job that other threads read. It outlasts new settings, and is reset after a failure.
    type Status: Default + Send;

    /// Returns the jobs that the registry may want on any node. Others start with their first request.
    fn keys(_registry: &Registry) -> impl Iterator<Item = JobKey> {
        std::iter::empty()
    }

    /// Returns the settings of a job; `None` if it must not run. The result may depend on the time.
    fn settings(registry: &Registry, key: JobKey) -> Option<Self::Settings>;

    /// Runs a job until [`Signal::Stop`], or until [`Signal::NewSettings`] to start again with these.
    ///
    /// After an error the job starts again with a backoff.
    ///
    /// # Crash
    ///
    /// The future is dropped at any `await` when the node loses the right to run it, and must then leave its rows as
    /// a kill would. Concurrent work belongs in a `FuturesUnordered`: a spawned task would outlive that right.
    fn run(
        supervisor: &Supervisor<Self>,
        job: &Arc<Job<Self>>,
        settings: Self::Settings,
    ) -> impl Future<Output = Result<(), Error>>;

    /// Returns the health of a webhook or resource of this kind, or of the job for a whole association.
    ///
    /// The supervisor adds what it knows itself: failed runs, the last success, and the beginning of a fault.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`], or if the tree cannot be read.
    fn health(supervisor: &Supervisor<Self>, key: JobKey) -> Result<JobHealth, Error>;

    /// Reports the state of all jobs to the metrics. Runs every few seconds.
    fn measure(_supervisor: &Supervisor<Self>) {}

    /// Removes expired state. Runs every hour.
    fn clean(&self) -> impl Future<Output = Result<(), Error>> {
        async { Ok(()) }
    }
}
