//! Thread pool for password hashes, each of which takes about 20 ms and 19 MiB: too much for a shard.
//!
//! Each party has its own queue, and the queues are served in turn. So a party with a thousand logins delays
//! only itself.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::fair_queue::Party;
use filegrid_common::threads::spawn;
use futures::channel::oneshot;
use parking_lot::{Condvar, Mutex, MutexGuard};

type Job = Box<dyn FnOnce() + Send>;

/// Queue in which a job waits. A party has one of each kind, so its devices do not lock its people out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum HashQueue {
    /// HTTP requests, which are refused if too many wait.
    Requests(Party),
    /// Logins by FTP and SSH, whose clients rarely retry. The connection limits bound their number.
    Sessions(Party),
}

/// Thread pool with separate queues for each party.
pub(super) struct HashPool {
    queues: Arc<Queues>,
    /// Maximum number of waiting requests of a party.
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
    /// Number of the latest job.
    last_number: u64,
}

/// Queues of several parties, served in turn.
#[derive(Default)]
struct Turns {
    jobs: HashMap<HashQueue, BTreeMap<u64, Job>>,
    /// Queues with waiting jobs, the next one first.
    order: VecDeque<HashQueue>,
}

impl Turns {
    fn pop(&mut self) -> Option<Job> {
        let queue = self.order.pop_front()?;
        let jobs = self.jobs.get_mut(&queue)?;
        let (_, job) = jobs.pop_first()?;
        if jobs.is_empty() {
            self.jobs.remove(&queue);
        } else {
            self.order.push_back(queue);
        }
        Some(job)
    }

    fn remove(&mut self, queue: HashQueue, number: u64) {
        let Some(jobs) = self.jobs.get_mut(&queue) else {
            return;
        };
        jobs.remove(&number);
        if jobs.is_empty() {
            self.jobs.remove(&queue);
            self.order.retain(|other| *other != queue);
        }
    }
}

/// Place of a job in its queue. Dropping it removes the job, so a client that has left costs no hash.
struct Place<'q> {
    queues: &'q Queues,
    queue: HashQueue,
    number: u64,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.queues
            .waiting()
            .turns(self.queue)
            .remove(self.queue, self.number);
    }
}

impl Waiting {
    fn turns(&mut self, queue: HashQueue) -> &mut Turns {
        let (HashQueue::Requests(party) | HashQueue::Sessions(party)) = queue;
        match party {
            Party::Association(_) => &mut self.associations,
            Party::Network(_) => &mut self.networks,
        }
    }

    /// Queues a job and returns its number; `None` if the queue is full.
    fn push(&mut self, queue: HashQueue, job: Job, requests_max: usize) -> Option<u64> {
        self.last_number += 1;
        let (number, turns) = (self.last_number, self.turns(queue));
        let count = turns.jobs.get(&queue).map_or(0, BTreeMap::len);
        if matches!(queue, HashQueue::Requests(_)) && count >= requests_max {
            return None;
        }
        if count == 0 {
            turns.order.push_back(queue);
        }
        turns.jobs.entry(queue).or_default().insert(number, job);
        Some(number)
    }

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
    /// [`Error::Unavailable`] if the party has too many waiting requests.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        queue: HashQueue,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (done, result) = oneshot::channel();
        let job = Box::new(move || {
            // The client may have left since the job began.
            let _ = done.send(job());
        });
        let queues = &*self.queues;
        let Some(number) = queues.waiting().push(queue, job, self.waiting_max) else {
            return Err(Error::Unavailable {
                detail: "too many logins or changes of accounts at once".to_owned(),
                retry_after: Duration::from_secs(1),
            });
        };
        let _place = Place {
            queues,
            queue,
            number,
        };
        queues.changed.notify_one();
        result
            .await
            .map_err(|_| Error::Internal("cannot hash a password: the thread has panicked".to_owned()))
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
        let association = |number| HashQueue::Requests(Party::Association(AssociationId::from_u128(number)));
        let network = |last| HashQueue::Sessions(Party::Network(IpAddr::from([192, 0, 2, last])));
        for _ in 0..3 {
            waiting.push(association(1), job("busy"), 3).unwrap();
        }
        assert_eq!(waiting.push(association(1), job("refused"), 3), None);
        let gone = waiting.push(association(3), job("gone"), 3).unwrap();
        waiting.push(association(2), job("other"), 3).unwrap();
        waiting.associations.remove(association(3), gone);
        for last in 0..3 {
            waiting.push(network(last), job("stranger"), 0).unwrap();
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
