//! Runs the program and reads its report.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use filegrid_harness::process::spawn;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// Result of a run.
pub(crate) struct Ended {
    pub(crate) status: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
    /// JSON report; null if there is none.
    pub(crate) report: Value,
}

/// Run that has not ended yet.
pub(crate) struct Running {
    child: Child,
    json: PathBuf,
    _directory: tempfile::TempDir,
}

/// Runs the program with options that are separated by spaces.
pub(crate) fn loadtest(options: &str) -> Ended {
    start(options).wait()
}

pub(crate) fn start(options: &str) -> Running {
    let directory = tempfile::tempdir().unwrap();
    let json = directory.path().join("report.json");
    let mut command = Command::new(env!("CARGO_BIN_EXE_loadtest"));
    command.args(options.split_whitespace()).arg("--json").arg(&json);
    let child = spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    Running {
        child,
        json,
        _directory: directory,
    }
}

impl Running {
    /// Sends SIGINT, as Ctrl-C does.
    pub(crate) fn interrupt(&self) {
        kill_process(Pid::from_child(&self.child), Signal::INT).unwrap();
    }

    pub(crate) fn wait(self) -> Ended {
        let output = self.child.wait_with_output().unwrap();
        let report = std::fs::read(&self.json).unwrap_or_default();
        Ended {
            status: output.status.code(),
            out: String::from_utf8(output.stdout).unwrap(),
            err: String::from_utf8(output.stderr).unwrap(),
            report: serde_json::from_slice(&report).unwrap_or_default(),
        }
    }
}

impl Ended {
    /// Asserts that the run passed, with at least so many successful requests.
    #[track_caller]
    pub(crate) fn passed(&self, requests: u64) -> &Self {
        assert_eq!(self.status, Some(0), "{}{}", self.out, self.err);
        assert_eq!(self.report["passed"], true);
        assert_eq!(
            self.report["figures"]["errors"],
            Value::Array(Vec::new()),
            "{}",
            self.out
        );
        assert!(self.requests() >= requests, "{}", self.out);
        self
    }

    /// Asserts that the run ended with status 1, and that its report contains a text.
    #[track_caller]
    pub(crate) fn missed(&self, text: &str) -> &Self {
        assert_eq!(self.status, Some(1), "{}{}", self.out, self.err);
        assert_eq!(self.report["passed"], false);
        assert!(self.out.contains(text), "{}{}", self.out, self.err);
        self
    }

    /// Asserts that the run ended with status 2, and that its error contains a text.
    #[track_caller]
    pub(crate) fn failed(&self, text: &str) -> &Self {
        assert_eq!(self.status, Some(2), "{}{}", self.out, self.err);
        assert!(self.err.contains(text), "{}{}", self.out, self.err);
        self
    }

    /// Returns the number of successful requests.
    pub(crate) fn requests(&self) -> u64 {
        self.report["figures"]["all"]["requests"].as_u64().unwrap()
    }

    /// Returns the number of errors of a kind.
    pub(crate) fn errors(&self, kind: &str) -> u64 {
        let errors = self.report["figures"]["errors"].as_array().unwrap().iter();
        let of_kind = errors.filter(|error| error["kind"] == kind);
        of_kind.map(|error| error["count"].as_u64().unwrap()).sum()
    }

    /// Returns a value of all requests, such as `p99_us` in the group `latency`.
    pub(crate) fn number(&self, group: &str, name: &str) -> f64 {
        self.report["figures"]["all"][group][name].as_f64().unwrap()
    }
}
