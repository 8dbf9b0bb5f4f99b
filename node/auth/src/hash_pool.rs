//! Thread pool for password hashes, each of which takes about 20 ms and 19 MiB: too much for a shard.
//!
//! Each party has its own queue, and the queues are served in turn. So a party with a thousand logins delays
//! only itself.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::fair_queue::Party;
use filegrid_common::threads::spawn;
use futures::channel::oneshot;
use parking_lot::{Condvar, Mutex, MutexGuard};

type Job = Box<dyn FnOnce() + Send>;

/// Thread pool with a bounded queue for each party.
pub(super) struct HashPool {
    queues: Arc<Queues>,
    /// Maximum number of waiting jobs of a party.
    waiting_max: usize,
}

#[derive(Default)]
struct Queues {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    associations: Turns,
    networks: Turns,
    /// True if a network had the last turn.
    ///
    /// Networks and associations alternate: an attacker may have many networks, and together they get half of
    /// the time.
    was_network: bool,
    is_closed: bool,
}

/// Queues of several parties, served in turn.
#[derive(Default)]
struct Turns {
    jobs: HashMap<Party, VecDeque<Job>>,
    /// Parties with waiting jobs, the next one first.
    order: VecDeque<Party>,
}

impl Turns {
    fn push(&mut self, party: Party, job: Job, waiting_max: usize) -> bool {
        let jobs = self.jobs.entry(party).or_default();
        if jobs.len() >= waiting_max {
            return false;
        }
        if jobs.is_empty() {
            self.order.push_back(party);
        }
        jobs.push_back(job);
        true
    }

    fn pop(&mut self) -> Option<Job> {
        let party = self.order.pop_front()?;
        let jobs = self.jobs.get_mut(&party)?;
        let job = jobs.pop_front();
        if jobs.is_empty() {
            self.jobs.remove(&party);
        } else {
            self.order.push_back(party);
        }
        job
    }
}

impl Waiting {
    fn pop(&mut self) -> Option<Job> {
        let (first, second) = if self.was_network {
            (&mut self.associations, &mut self.networks)
        } else {
            (&mut self.networks, &mut self.associations)
        };
        if let Some(job) = first.pop() {
            self.was_network = !self.was_network;
            return Some(job);
        }
        second.pop()
    }
}

impl Queues {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }

    /// Runs jobs on the current thread until the pool is dropped.
    fn work(&self) {
        let mut waiting = self.waiting();
        while !waiting.is_closed {
            match waiting.pop() {
                Some(job) => {
                    drop(waiting);
                    job();
                    waiting = self.waiting();
                }
                None => self.changed.wait(&mut waiting),
            }
        }
    }
}

impl HashPool {
    /// Starts the threads, which are named `name` with a number.
    pub(super) fn start(name: &str, threads: usize, waiting_max: usize) -> std::io::Result<Self> {
        let queues = Arc::new(Queues::default());
        let pool = Self {
            queues: Arc::clone(&queues),
            waiting_max,
        };
        for number in 0..threads.max(1) {
            let queues = Arc::clone(&queues);
            spawn(&format!("{name}-{number}"), move || queues.work())?;
        }
        Ok(pool)
    }

    /// Runs a job on one of the threads when it is the party's turn.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if the party has too many waiting jobs.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        party: Party,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (done, result) = oneshot::channel();
        let job = Box::new(move || {
            // Skips the job if its client has disconnected.
            if !done.is_canceled() {
                let _ = done.send(job());
            }
        });
        if !self.queue(party, job) {
            return Err(Error::Unavailable {
                detail: "too many logins or changes of accounts at once".to_owned(),
                retry_after: Duration::from_secs(1),
            });
        }
        result
            .await
            .map_err(|_| Error::Internal("cannot hash a password: the thread has panicked".to_owned()))
    }

    /// Queues a job. Returns false if the party has too many waiting jobs.
    fn queue(&self, party: Party, job: Job) -> bool {
        let mut waiting = self.queues.waiting();
        let turns = match party {
            Party::Association(_) => &mut waiting.associations,
            Party::Network(_) => &mut waiting.networks,
        };
        let is_queued = turns.push(party, job, self.waiting_max);
        drop(waiting);
        self.queues.changed.notify_one();
        is_queued
    }
}

impl Drop for HashPool {
    fn drop(&mut self) {
        self.queues.waiting().is_closed = true;
        self.queues.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use filegrid_tree::AssociationId;

    use super::*;

    #[test]
    fn parties_have_their_turns_whatever_others_do() {
        let (done, order) = std::sync::mpsc::channel();
        let mut waiting = Waiting::default();
        let job = |name: &'static str| -> Job {
            let done = done.clone();
            Box::new(move || done.send(name).unwrap())
        };
        let association = |number| Party::Association(AssociationId::from_u128(number));
        let network = |last| Party::Network(IpAddr::from([192, 0, 2, last]));
        for _ in 0..3 {
            assert!(waiting.associations.push(association(1), job("busy"), 3));
        }
        assert!(!waiting.associations.push(association(1), job("refused"), 3));
        assert!(waiting.associations.push(association(2), job("other"), 3));
        for last in 0..3 {
            assert!(waiting.networks.push(network(last), job("stranger"), 3));
        }
        while let Some(job) = waiting.pop() {
            job();
        }
        let order: Vec<_> = order.try_iter().collect();
        assert_eq!(
            order,
            [
                "stranger", "busy", "stranger", "other", "stranger", "busy", "busy"
            ]
        );
        assert!(waiting.associations.jobs.is_empty() && waiting.networks.jobs.is_empty());
    }
}
