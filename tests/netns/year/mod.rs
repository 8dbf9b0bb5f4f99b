//! An operator's year: a server grows into a cluster and shrinks, while clients work through HAProxy.
//!
//! `STEPS` selects steps by the beginnings of their names, as in `STEPS=reboot,renumber`. Without `upgrade` the
//! machines begin with this version.
//!
//! The first two steps always run. `FILEGRID_LAST_VERSION` can name a directory with the programs of the last release.
//!
//! | step | work | requests may fail |
//! |---|---|---|
//! | `single-server` | One server runs the last release. | no |
//! | `grow` | The server becomes a cluster of three machines. | yes |
//! | `upgrade` | Each machine gets this version, and the cluster version is raised. | yes |
//! | `reboot-…` | Each machine reboots, the second one without a drain. | no |
//! | `add-and-rebalance` | A fourth machine joins, and gets replicas and an association. | no |
//! | `replace-first` | The first machine vanishes with its disk, and a new one joins at its address. | yes |
//! | `renumber` | All machines stop, and start in another network. | yes |
//! | `shrink-…` | Three machines are removed, one after the other. | no |
//!
//! Eighteen clients work on four associations, with short requests, kept-alive connections and slow transfers. They
//! reach only the balancer, and their accounts accept only their own address.
//!
//! Where no request may fail, the servers of this version may log no error, and only the warnings that `logs.rs` lists.
//! After each step, every confirmed file must exist, and no file may be partial. `filegridctl`, the metrics and the
//! console must show the true state, without an alarm. These reports are also compared while a machine is down.
//!
//! A failure names the step and the client, prints a timeline, and leaves the logs of all servers in `target/tmp`.

mod audit;
mod balancer;
mod clients;
mod installation;
mod load;
mod logs;
mod status;
mod steps;

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use filegrid_common::clock::now_ms;
use filegrid_harness::Patience;

use self::installation::Installation;
use self::logs::Logs;
use crate::upgrade::release_programs;

/// Patience for the cluster. An attempt runs several programs, so the pauses are long.
const PATIENCE: Patience = Patience::new(1000, 90);

/// What a step may cost the clients.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cost {
    /// No request may fail, and no server may log an unexpected problem.
    Nothing,
    /// Requests may fail until the cluster is healthy again.
    Interruption,
}

/// Name, cost and work of a step.
type Step = (&'static str, Cost, fn(&mut Installation));

/// The steps with which each test begins.
const BEGINNING: [Step; 2] = [
    ("single-server", Cost::Nothing, |_| {}),
    ("grow", Cost::Interruption, Installation::grow),
];

const YEAR: [Step; 10] = [
    ("upgrade", Cost::Interruption, Installation::upgrade),
    ("reboot-1", Cost::Nothing, |site| site.reboot(1, true)),
    ("reboot-2-without-drain", Cost::Nothing, |site| {
        site.reboot(2, false)
    }),
    ("reboot-3", Cost::Nothing, |site| site.reboot(3, true)),
    ("add-and-rebalance", Cost::Nothing, Installation::add_machine),
    ("replace-first", Cost::Interruption, Installation::replace_first),
    ("renumber", Cost::Interruption, Installation::renumber),
    ("shrink-by-one", Cost::Nothing, Installation::shrink),
    ("shrink-by-two", Cost::Nothing, Installation::shrink),
    ("shrink-by-three", Cost::Nothing, Installation::shrink),
];

#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
fn pause(time: Duration) {
    std::thread::sleep(time);
}

/// Returns the time in UTC, as the logs of the servers have it.
fn time_of_day() -> String {
    let now = jiff::Timestamp::from_millisecond(now_ms()).unwrap();
    now.strftime("%T%.3f").to_string()
}

/// Adds a line to the timeline that a failed test shows.
fn note(text: &str) {
    println!("{} {text}", time_of_day());
}

/// Runs a step under load, and then compares files and reports with the truth.
///
/// Returns the failures of clients.
fn run_step(installation: &mut Installation, (_, cost, work): Step, is_last: bool) -> Vec<String> {
    let load = Arc::clone(&installation.load);
    let failures = load.during(cost == Cost::Interruption, || {
        work(installation);
        status::wait_for_agreement(installation);
    });
    if is_last {
        audit::forget_audits(&load);
    }
    audit::audit(&load).unwrap();
    status::wait_for_agreement(installation);
    failures
}

/// Runs the beginning, and the steps whose names begin with one of the given texts.
fn live_through(selection: &[&str]) {
    let is_selected = |step: &Step| selection.iter().any(|text| step.0.starts_with(text));
    let steps: Vec<_> = BEGINNING
        .into_iter()
        .chain(YEAR.into_iter().filter(is_selected))
        .collect();
    let release = steps
        .iter()
        .any(|step| step.0 == "upgrade")
        .then(release_programs::last);
    let mut installation = Installation::new(release.as_deref());
    let (mut logs, mut failures) = (Logs::new(installation.directory.path()), Vec::new());
    for (number, step @ (name, cost, _)) in (1..).zip(steps.iter().copied()) {
        note(&format!("step {name}"));
        let run = AssertUnwindSafe(|| run_step(&mut installation, step, number == steps.len()));
        // A failed request does not end the test, so that one run shows those of all steps.
        let mut found = catch_unwind(run).unwrap_or_else(|panic| {
            println!(
                "step {name} has failed; the logs are in {}",
                logs.save().display()
            );
            resume_unwind(panic)
        });
        let problems = logs.new_problems();
        if cost == Cost::Nothing && !installation.is_old {
            found.extend(problems);
        }
        failures.extend(found.iter().map(|failure| format!("step {name}: {failure}")));
    }
    assert!(
        failures.is_empty(),
        "{}\nthe logs are in {}",
        failures.join("\n"),
        logs.save().display()
    );
}

#[test]
#[ignore = "takes minutes; needs curl, haproxy, history, lftp, netns, scp, sftp, ssh-keygen"]
fn a_server_grows_into_a_cluster_and_shrinks_again() {
    let selection = std::env::var("STEPS").unwrap_or_default();
    live_through(&selection.split(',').collect::<Vec<_>>());
}

#[test]
#[ignore = "needs curl, haproxy, lftp, netns, scp, sftp, ssh-keygen"]
fn a_reboot_behind_haproxy_fails_no_request() {
    live_through(&["reboot-1"]);
}
