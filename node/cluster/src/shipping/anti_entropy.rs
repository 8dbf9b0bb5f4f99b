//! Anti-entropy: compares the rows of this node with the cluster's, and repairs differences.
//!
//! If the cluster lacks changes that have left the log, the node sends its present rows. If the cluster has more
//! changes than the node, the rows are compared first, so that lost directories are marked before they lose their
//! names.
//!
//! `fsck` requests a comparison by a row of the registry, so it also reaches a node that is away.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use filegrid_base::{clock, metrics, uring};
use filegrid_meta::cluster_state::{CompareResult, LostReport};
use filegrid_meta::node_api::RowRange;
use filegrid_store::Residence;
use filegrid_tree::{AssociationId, Id, Op, View};

use super::full_sync::{last_event, putting};
use super::row_diff::{DirectoryRef, Round, Run, differences, split};
use super::{LogShipper, StopReason};
use crate::limits::{
    COMPARE_EVERY_MS, COMPARE_RETRY, MARK_LOST_MAX_COUNT, SHIP_RETRY_MAX, SHIP_ROWS_MAX_COUNT,
};

/// Schedule and state of the comparison rounds.
pub(super) struct Rounds {
    /// Interval between rounds; `None` disables regular ones.
    every: Option<Duration>,
    round: Option<Round>,
    /// Time of the next step; `None` if none is planned.
    next: Option<Instant>,
    /// True if the round runs without pauses, for example after losses.
    hurries: bool,
    found: Found,
    /// Number of the last comparison request that was accepted.
    asked: u64,
    /// True if an operator has requested this round.
    answers: bool,
}

/// Differences that a round has found.
#[derive(Debug, Default)]
struct Found {
    /// Number of compared rows.
    rows: u64,
    put: usize,
    lost: usize,
    /// Path of one lost entry.
    example: Option<String>,
    /// Associations with differences. The cluster may have the wrong number of their last event, too.
    associations: BTreeSet<AssociationId>,
}

impl Rounds {
    pub(super) fn new(every: Option<Duration>) -> Self {
        Self {
            every,
            round: None,
            next: every.map(|every| clock::monotonic() + every),
            hurries: false,
            found: Found::default(),
            asked: 0,
            answers: false,
        }
    }

    /// Records a request that was completed before.
    pub(super) fn answered(&mut self, number: u64) {
        self.asked = number;
    }

    /// Accepts a comparison request if its number has changed.
    ///
    /// After a restore of the cluster the number may be lower.
    pub(super) fn request(&mut self, number: u64) {
        if number != self.asked {
            self.asked = number;
            self.answers = true;
            self.start_now();
        }
    }

    /// Starts a round at once, from the first row.
    pub(super) fn start_now(&mut self) {
        self.round = None;
        self.found.rows = 0;
        self.hurries = true;
        self.next = Some(clock::monotonic());
    }

    /// Returns the time until the next step, or `None` if none is planned.
    pub(super) fn rest(&self) -> Option<Duration> {
        let next = self.next?;
        Some(next.saturating_duration_since(clock::monotonic()))
    }

    pub(super) fn is_due(&self) -> bool {
        self.rest().is_some_and(|rest| rest.is_zero())
    }

    fn pause(&mut self, pause: Duration) {
        self.next = Some(clock::monotonic() + pause);
    }

    /// Aborts a round that cannot continue, and plans the next one.
    ///
    /// It starts soon if the cluster may lack rows or an operator waits for the result, otherwise at its regular
    /// time.
    fn give_up(&mut self) {
        self.round = None;
        // The next round does not find what was repaired.
        self.found = Found {
            associations: std::mem::take(&mut self.found.associations),
            ..Found::default()
        };
        let is_needed = self.hurries || self.answers;
        let pause = if is_needed {
            Some(COMPARE_RETRY)
        } else {
            self.every
        };
        self.next = pause.map(|pause| clock::monotonic() + pause);
    }

    /// Ends the round, and returns its result if an operator has requested it.
    fn over(&mut self, log: u8) -> Option<CompareResult> {
        let found = std::mem::take(&mut self.found);
        if found.put > 0 && self.hurries && !self.answers {
            tracing::info!(
                log,
                rows = found.put,
                "sent rows that the metadata cluster lacked"
            );
        } else if found.put > 0 {
            tracing::warn!(
                log,
                rows = found.put,
                "the metadata cluster had other rows than this node: sent the rows of this node"
            );
        }
        if found.lost > 0 {
            metrics::mine().entries_lost.add(found.lost as u64);
            tracing::error!(
                log,
                entries = found.lost,
                example = found.example,
                "the metadata cluster knows files or directories that this node has lost: see GET /admin/lost"
            );
        }
        self.round = None;
        self.hurries = false;
        self.next = self.every.map(|every| clock::monotonic() + every);
        std::mem::take(&mut self.answers).then_some(CompareResult {
            number: self.asked,
            rows: found.rows,
            sent: found.put as u64,
            lost: found.lost as u64,
        })
    }
}

impl LogShipper {
    /// Compares some rows as of one sequence, after shipping exactly the changes up to it.
    pub(super) async fn compare_some(&mut self) -> Result<(), StopReason> {
        let (view, sequence) = self.committer.snapshot_with_sequence();
        while self.shipped < sequence {
            let before = self.shipped;
            self.ship(Some(sequence)).await?;
            if self.shipped <= before {
                break;
            }
        }
        // If the cluster is at another sequence, shipping must continue first.
        let is_compared = if self.shipped == sequence {
            self.compared(view.as_ref(), sequence).await
        } else {
            Ok(false)
        };
        match is_compared {
            Ok(true) => {}
            Ok(false) => self.rounds.pause(SHIP_RETRY_MAX),
            // A single unreadable row must not stop shipping.
            Err(StopReason::Store(error)) => {
                tracing::error!(
                    log = self.log,
                    %error,
                    "cannot compare rows with the metadata cluster; aborted this round"
                );
                self.rounds.give_up();
            }
            Err(ended) => return Err(ended),
        }
        Ok(())
    }

    /// Completes the urgent round with one snapshot, while the cluster stays at its sequence.
    pub(super) async fn compare_all(&mut self, view: &dyn View) -> Result<(), StopReason> {
        let sequence = self.shipped;
        while self.rounds.hurries {
            match self.compared(view, sequence).await {
                Ok(true) => {}
                Ok(false) => {
                    uring::sleep(SHIP_RETRY_MAX).await;
                    // Only a command shows that this start is fenced.
                    self.jump(self.shipped, sequence).await?;
                }
                // The next step of the round reports the row.
                Err(StopReason::Store(_)) => break,
                Err(ended) => return Err(ended),
            }
        }
        Ok(())
    }

    /// Compares the next rows. Returns false if the cluster was unreachable; they are compared again then.
    async fn compared(&mut self, view: &dyn View, sequence: u64) -> Result<bool, StopReason> {
        let mut round = match self.rounds.round.clone() {
            Some(round) => round,
            None => Round::through(self.at_home()),
        };
        let unreadable = |error: filegrid_tree::TreeError| StopReason::Store(error.into());
        let runs = round.next(view).map_err(unreadable)?;
        let spans = runs.iter().map(|run| run.span.clone()).collect();
        let Some(digests) = self.cluster.digests(self.log, sequence, spans).await else {
            return Ok(false);
        };
        for (run, digest) in runs.iter().zip(digests) {
            if run.digest != digest && !self.repair(view, sequence, run).await? {
                return Ok(false);
            }
        }
        if round.is_over() && !self.send_last_events(view).await? {
            return Ok(false);
        }
        self.rounds.found.rows += runs.iter().map(|run| run.digest.rows).sum::<u64>();
        if round.is_over() {
            if let Some(compared) = self.rounds.over(self.log) {
                self.retry(|| self.cluster.compared(self.log, compared)).await?;
            }
            self.agree().await;
        } else {
            let pause = if self.rounds.hurries { 0 } else { COMPARE_EVERY_MS };
            self.rounds.round = Some(round);
            self.rounds.pause(Duration::from_millis(pause));
        }
        Ok(true)
    }

    /// Returns the associations of this log for which this node is the home node.
    fn at_home(&self) -> Vec<AssociationId> {
        let all = self.cluster.associations().into_iter();
        all.filter(|association| self.committer.owns(*association) && self.cluster.is_home(*association))
            .collect()
    }

    /// Repairs the rows of a range in the cluster.
    ///
    /// Returns false if the cluster was unreachable or is at another sequence.
    async fn repair(&mut self, view: &dyn View, sequence: u64, run: &Run) -> Result<bool, StopReason> {
        let whose = DirectoryRef {
            node: self.cluster.node(),
            association: run.association,
            path: run.path.as_deref(),
        };
        let unreadable = |error: filegrid_tree::TreeError| StopReason::Store(error.into());
        self.rounds.found.associations.insert(run.association);
        let mut rest = Some(run.span.clone());
        while let Some(span) = rest {
            let Some(page) = self.cluster.rows(self.log, sequence, span.clone()).await else {
                return Ok(false);
            };
            // It has left during the round, and the cluster may have the changes of its new home node.
            // It may also have returned since the snapshot.
            if !self.committer.owns(run.association) || Residence::is_closed_in(view, run.association) {
                return Ok(true);
            }
            let last = page.rows.last().filter(|_| page.more);
            let (part, behind) = split(span, last.map(|(name, _)| name.as_str()));
            rest = behind;
            let ours = rows_of(view, &part).map_err(unreadable)?;
            let mut found = differences(&whose, part.directory, ours, page.rows).map_err(unreadable)?;
            if run.is_in_bin {
                found.remove_lost();
            }
            // Entries are marked first. Once a new directory has taken the name of a lost one, only its ID leads
            // to that, and a node that stops in between would never mark it.
            if !self.lose(found.lost).await? || !self.put(run.association, found.put).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Sends rows that the cluster lacks. Returns false if it is at another sequence.
    async fn put(&mut self, association: AssociationId, mut ops: Vec<Op>) -> Result<bool, StopReason> {
        self.rounds.found.put += ops.len();
        while !ops.is_empty() {
            let rest = ops.split_off(ops.len().min(SHIP_ROWS_MAX_COUNT));
            let change = putting(association, std::mem::replace(&mut ops, rest));
            if !self.send_rows(&change).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Sends the numbers of the last events of repaired associations, after all rows.
    ///
    /// Returns false if the cluster is at another sequence.
    async fn send_last_events(&mut self, view: &dyn View) -> Result<bool, StopReason> {
        while let Some(association) = self.rounds.found.associations.first().copied() {
            let last = last_event(view, association).map_err(|error| StopReason::Store(error.into()))?;
            if let Some(change) = last
                && !self.send_rows(&change).await?
            {
                return Ok(false);
            }
            self.rounds.found.associations.remove(&association);
        }
        Ok(true)
    }

    /// Marks entries that this node has lost. Returns false if the cluster is at another sequence.
    async fn lose(&mut self, lost: Vec<LostReport>) -> Result<bool, StopReason> {
        let found = &mut self.rounds.found;
        found.lost += lost.len();
        if let Some(first) = lost.first() {
            found.example.get_or_insert_with(|| first.mark.path.clone());
        }
        for LostReport {
            directory,
            name,
            mark,
        } in &lost
        {
            let (association, directory) = (mark.association, Id(directory.into_bytes()));
            self.committer.note_lost(association, &mark.path, directory, name);
        }
        for some in lost.chunks(MARK_LOST_MAX_COUNT) {
            let reply = self.retry(|| self.cluster.mark_lost(self.log, self.shipped, some.to_vec()));
            let reply = reply.await?;
            if !self.is_here(&reply) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn rows_of(view: &dyn View, span: &RowRange) -> Result<BTreeMap<String, Vec<u8>>, filegrid_tree::TreeError> {
    let mut rows = BTreeMap::new();
    span.each(view, &mut |name, row| {
        rows.insert(name.to_owned(), row.to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(rows)
}
