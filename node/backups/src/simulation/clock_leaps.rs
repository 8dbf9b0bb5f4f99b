//! Leaps of the wall clock, during which no rule may delete a young file.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use filegrid_base::clock;
use filegrid_base::trusted_clock::SimulatedClock;
use filegrid_common::calendar::DAY_MS;
use filegrid_common::registry::ResourceKind;
use serde_json::json;

use super::node::{Node, USER};
use super::run::{Run, resources};

/// Directory of a rule that deletes files long after the end of any run.
const DIRECTORY: &str = "/aged";

thread_local! {
    /// Difference between the clock of the node and the true time.
    static OFFSET_MS: Cell<i64> = const { Cell::new(0) };
}

/// Returns the Unix time in milliseconds of the stores, whose clocks are right.
pub(super) fn true_ms() -> i64 {
    clock::now_ms() - OFFSET_MS.get()
}

/// Sets the difference between the clock of a node and the true time.
pub(super) fn leap(clock: &Rc<SimulatedClock>, offset_ms: i64) {
    clock.set_offset(offset_ms);
    OFFSET_MS.set(offset_ms);
    SimulatedClock::select(Some(clock));
}

impl Run {
    /// Gives the node a clock that is right.
    pub(super) fn start_clock(&mut self) {
        OFFSET_MS.set(0);
        SimulatedClock::select(None);
        self.clock = Some(SimulatedClock::new(!self.trusts_clock));
        SimulatedClock::select(self.clock.as_ref());
    }

    /// Lets the clock leap by a year and back, uploads a file meanwhile, and runs a rule at both times.
    pub(super) async fn leap_clock(&mut self, node: &Node) {
        let settings = json!({"path": DIRECTORY, "action": "delete", "olderThanDays": 200});
        let rule = self.new_resource(ResourceKind::Retention, &settings);
        self.submit(node, None, Some(rule.clone())).await;
        let rules = resources(node, ResourceKind::Retention);
        let Some(rule) = rules.iter().find(|stored| stored.id == rule.id) else {
            return;
        };
        for days in [0, self.choose(&[-400, 400]), 0] {
            self.trace.add(format_args!("the clock differs by {days} days"));
            self.clock.iter().for_each(|clock| leap(clock, days * DAY_MS));
            let number = self.next_number();
            let (path, bytes) = (
                format!("{DIRECTORY}/{number}"),
                Bytes::from(format!("#{number:03}")),
            );
            self.upload_to(node, &path, &bytes, None).await;
            // A run may be in progress.
            let _ = node.lifecycle.retention.start_run(rule, USER).await;
            self.jump(node, 0..3).await;
        }
        self.submit(node, Some(rule), None).await;
    }
}
