//! Health of a job: one form for all kinds, from which the API, the alarms and the pages say the same.
//!
//! `JobKind::health` has no default, so a new kind of job does not compile until it reports its health. The API,
//! `filegridctl`, the alarms and the pages all show this one value.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Time without progress after which a job is stuck, unless its settings specify another one.
const STUCK_AFTER_MS: i64 = 15 * 60_000;

/// Answer to the question whether a job works. Of two faults, the greater state is the graver one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobState {
    /// Nothing has failed since its last success.
    #[default]
    Working,
    /// Its last attempt has failed, and it tries again by itself.
    Failing,
    /// Some of its work waits until a person acts.
    Blocked,
    /// It does nothing until a person acts.
    Stopped,
    /// A user has disabled it.
    Disabled,
}

/// The thing that is broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Subject {
    /// The job as a whole.
    Job,
    /// The server that the job uses.
    Target,
    /// An OpenPGP key that the job uses.
    Key,
    /// The source or destination directory of a flow.
    Directory,
    /// Single files.
    File,
}

/// One open fault of a job. Its subject, state and stage tell it from the job's other faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Fault {
    /// The thing that is broken.
    pub subject: Subject,
    /// ID of that target or key.
    pub id: Option<Uuid>,
    /// `Failing`, `Blocked` or `Stopped`.
    pub state: JobState,
    /// What is wrong. Of several files, it names the one that has waited longest.
    pub cause: String,
    /// What a person can do about it.
    pub remedy: &'static str,
    /// Part of a flow that fails.
    pub stage: Option<String>,
    /// Beginning in Unix milliseconds. The supervisor fills it in if the job does not know it.
    pub since: Option<i64>,
    /// Number of files that have met the fault.
    pub files: u64,
}

impl Fault {
    /// Creates a fault without details.
    #[must_use]
    pub fn new(subject: Subject, state: JobState, cause: impl Into<String>, remedy: &'static str) -> Self {
        Self {
            subject,
            id: None,
            state,
            cause: cause.into(),
            remedy,
            stage: None,
            since: None,
            files: 0,
        }
    }

    /// Returns true if a target has refused the login, or has presented another host key.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        self.kind().is_refusal()
    }

    pub(crate) fn kind(&self) -> FaultKind {
        FaultKind {
            subject: self.subject,
            id: self.id,
            state: self.state,
            stage: self.stage.clone(),
        }
    }
}

/// Identity of a fault within its job. It omits the cause, which each attempt may change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FaultKind {
    pub subject: Subject,
    pub id: Option<Uuid>,
    pub state: JobState,
    pub stage: Option<String>,
}

impl FaultKind {
    pub(crate) fn is_refusal(&self) -> bool {
        self.subject == Subject::Target && (self.state == JobState::Stopped || self.stage.is_none())
    }
}

/// Files that a flow has still to deliver.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OwedFiles {
    /// Their number, whatever they wait for.
    pub count: u64,
    /// Arrival of the oldest one, in Unix milliseconds.
    pub oldest_at: Option<i64>,
}

/// State of a job with its cause. Times are in Unix milliseconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct JobHealth {
    /// Whether it works.
    pub state: JobState,
    /// Time of the last success; `None` if none is known.
    pub last_success_at: Option<i64>,
    /// Time since which it does not work.
    pub failing_since: Option<i64>,
    /// Reason why it does not work.
    pub cause: Option<String>,
    /// What a person can do about it.
    pub remedy: Option<&'static str>,
    /// Part of a flow that fails: `fetch`, the kind of a step, or `deliver`, for example.
    pub stage: Option<String>,
    /// Time since which its oldest unfinished work waits.
    pub oldest_waiting_at: Option<i64>,
    /// All open faults. The fields above describe the first one.
    pub faults: Vec<Fault>,
    /// Files that a flow has still to deliver; `None` for other jobs.
    pub owed: Option<OwedFiles>,
    /// Time of a flow's last complete listing or probe at its partner. It counts as a success.
    #[serde(skip)]
    pub listed_at: Option<i64>,
    /// Milliseconds of failure after which it is stuck, if not the usual ones; 0 for never.
    #[serde(skip)]
    pub stuck_after_ms: Option<i64>,
}

impl JobHealth {
    /// Returns the health of a job with these faults, the gravest first.
    #[must_use]
    pub fn of(faults: Vec<Fault>) -> Self {
        Self::default().with_faults(faults)
    }

    /// Replaces the faults of an enabled job, the gravest first, and keeps its other facts.
    #[must_use]
    pub fn with_faults(self, faults: Vec<Fault>) -> Self {
        let first = faults.first();
        Self {
            state: first.map_or(JobState::Working, |fault| fault.state),
            failing_since: first.and_then(|fault| fault.since),
            cause: first.map(|fault| fault.cause.clone()),
            remedy: first.map(|fault| fault.remedy),
            stage: first.and_then(|fault| fault.stage.clone()),
            faults,
            ..self
        }
    }

    /// Returns the health of a job that does not work.
    #[must_use]
    pub fn fault(state: JobState, cause: impl Into<String>, remedy: &'static str) -> Self {
        Self::of(vec![Fault::new(Subject::Job, state, cause, remedy)])
    }

    /// Returns the health of a job that does nothing for a reason.
    #[must_use]
    pub fn stopped(reason: impl Into<String>) -> Self {
        Self::fault(
            JobState::Stopped,
            reason,
            "remove the cause and enable it, or take it over",
        )
    }

    /// Sets the time since which the job does not work.
    #[must_use]
    pub fn since(mut self, failing_since: Option<i64>) -> Self {
        if let Some(first) = self.faults.first_mut() {
            first.since = failing_since;
        }
        Self {
            failing_since,
            ..self
        }
    }

    /// Returns true if a person should look at the job.
    #[must_use]
    pub fn has_fault(&self) -> bool {
        !matches!(self.state, JobState::Working | JobState::Disabled)
    }

    /// Returns true if any failing or blocked fault has lasted so long that it needs an alarm.
    #[must_use]
    pub fn is_stuck(&self, now_ms: i64) -> bool {
        self.faults.iter().any(|fault| self.is_stuck_by(fault, now_ms))
    }

    pub(crate) fn is_stuck_by(&self, fault: &Fault, now_ms: i64) -> bool {
        let limit_ms = self.stuck_after_ms.unwrap_or(STUCK_AFTER_MS);
        matches!(fault.state, JobState::Failing | JobState::Blocked)
            && limit_ms > 0
            && fault.since.is_some_and(|since| now_ms - since >= limit_ms)
    }
}
