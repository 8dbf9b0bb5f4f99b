//! Hands out start numbers: further ones for shards that have used up their IDs.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures::lock::Mutex;

use super::log::Position;
use super::{NodeState, StoreError};
use crate::ServedStart;
use crate::disk::Disk;

/// The state of a running node. All shards claim start numbers from it.
pub struct StartNumbers {
    data: PathBuf,
    /// State on the disk.
    ///
    /// A task that takes this lock must end before its shard, or [`Self::close`] waits for ever.
    state: Mutex<NodeState>,
    /// Value that [`NodeState::synced_epoch`] gets next.
    synced_epoch: AtomicU64,
    /// True from a note of that epoch until a shard saves it. The other shards need no lock.
    is_epoch_noted: AtomicBool,
}

impl StartNumbers {
    /// Continues from a state that is durable.
    #[must_use]
    pub fn new(data: PathBuf, state: NodeState) -> Self {
        Self {
            data,
            is_epoch_noted: AtomicBool::new(false),
            synced_epoch: AtomicU64::new(state.synced_epoch),
            state: Mutex::new(state),
        }
    }

    /// Claims the next start number. It is durable, and nobody else gets it.
    ///
    /// # Errors
    ///
    /// If the disk fails, or all start numbers are used up.
    pub(crate) async fn claim(&self, disk: &Rc<dyn Disk>) -> Result<u32, StoreError> {
        let mut state = self.state.lock().await;
        let next = state.next_start()?;
        next.save(disk, &self.data).await?;
        *state = next;
        Ok(state.starts)
    }

    /// Makes all later numbers higher than `to`.
    ///
    /// # Errors
    ///
    /// If the disk fails, or no higher number exists.
    pub async fn raise(&self, disk: &Rc<dyn Disk>, to: u32) -> Result<(), StoreError> {
        let mut state = self.state.lock().await;
        if state.starts < to {
            let raised = state.raised(to)?;
            raised.save(disk, &self.data).await?;
            *state = raised;
        }
        Ok(())
    }

    /// Notes [`NodeState::synced_epoch`], which [`Self::save_synced_epoch`] and [`Self::close`] store.
    pub(crate) fn note_synced_epoch(&self, epoch: u64) {
        self.synced_epoch.store(epoch, Ordering::Release);
        self.is_epoch_noted.store(true, Ordering::Release);
    }

    pub(crate) async fn save_synced_epoch(&self, disk: &Rc<dyn Disk>) -> Result<(), StoreError> {
        if !self.is_epoch_noted.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let mut state = self.state.lock().await;
        let epoch = self.synced_epoch.load(Ordering::Acquire);
        if std::mem::replace(&mut state.synced_epoch, epoch) == epoch {
            return Ok(());
        }
        state.save(disk, &self.data).await
    }

    /// Marks the logs as open, and adds the start of a group's primary to the lineage.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn open(&self, disk: &Rc<dyn Disk>, start: Option<ServedStart>) -> Result<(), StoreError> {
        let mut state = self.state.lock().await;
        if let Some(start) = start {
            state.lineage.add(start);
        }
        state.save(disk, &self.data).await
    }

    /// Records the ends of the logs after a clean stop.
    ///
    /// # Errors
    ///
    /// If the disk fails.
    pub async fn close(&self, disk: &Rc<dyn Disk>, closed: Vec<Position>) -> Result<(), StoreError> {
        let state = NodeState {
            closed: Some(closed),
            synced_epoch: self.synced_epoch.load(Ordering::Acquire),
            ..self.state.lock().await.clone()
        };
        state.save(disk, &self.data).await
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use filegrid_tree::START_NUMBER_MAX;
    use futures::executor::block_on;

    use super::*;
    use crate::disk::sim::{Faults, SimDisk};

    fn state(starts: u32) -> NodeState {
        NodeState {
            starts,
            ..NodeState::fresh(1).unwrap()
        }
    }

    async fn make_data(disk: &SimDisk) {
        disk.create_dir("/data".as_ref()).await.unwrap();
        disk.sync_dir("/".as_ref()).await.unwrap();
    }

    /// Returns the state that is on the disk after a power cut.
    async fn after_power_cut(sim: &SimDisk) -> NodeState {
        let disk: Rc<dyn Disk> = Rc::new(sim.power_cycle(Faults::default()));
        NodeState::load(&disk, Path::new("/data")).await.unwrap().unwrap()
    }

    #[test]
    fn claimed_numbers_survive_a_power_cut() {
        let sim = SimDisk::new(1, Faults::default());
        let disk: Rc<dyn Disk> = Rc::new(sim.clone());
        let data = PathBuf::from("/data");
        block_on(async {
            make_data(&sim).await;
            let starts = StartNumbers::new(data.clone(), state(4));
            let claims = [starts.claim(&disk), starts.claim(&disk), starts.claim(&disk)];
            let mut claimed = futures::future::join_all(claims).await;
            let mut claimed: Vec<_> = claimed.drain(..).map(Result::unwrap).collect();
            claimed.sort_unstable();
            assert_eq!(claimed, [5, 6, 7]);
            starts.close(&disk, vec![Position::default()]).await.unwrap();
            let found = after_power_cut(&sim).await;
            assert_eq!((found.starts, found.closed), (7, Some(vec![Position::default()])));
        });
    }

    #[test]
    fn a_noted_epoch_is_stored_by_the_next_save_or_by_a_stop() {
        let sim = SimDisk::new(1, Faults::default());
        let disk: Rc<dyn Disk> = Rc::new(sim.clone());
        block_on(async {
            make_data(&sim).await;
            let starts = StartNumbers::new("/data".into(), state(4));
            starts.note_synced_epoch(7);
            starts.save_synced_epoch(&disk).await.unwrap();
            let saved = NodeState::load(&disk, Path::new("/data")).await.unwrap();
            assert_eq!(saved.unwrap().synced_epoch, 7);
            starts.note_synced_epoch(8);
            starts.close(&disk, Vec::new()).await.unwrap();
            assert_eq!(after_power_cut(&sim).await.synced_epoch, 8);
        });
    }

    #[test]
    fn a_claim_that_power_cuts_short_is_nobodys() {
        let data = PathBuf::from("/data");
        for crash_at in 3..20 {
            let faults = Faults {
                crash_at: Some(crash_at),
                ..Faults::default()
            };
            let sim = SimDisk::new(crash_at, Faults::default());
            let disk: Rc<dyn Disk> = Rc::new(sim.clone());
            block_on(async {
                make_data(&sim).await;
                state(4).save(&disk, &data).await.unwrap();
                sim.set_faults(faults);
                let starts = StartNumbers::new(data.clone(), state(4));
                let mut last = 4;
                for next in 5..30 {
                    let Ok(claimed) = starts.claim(&disk).await else {
                        break;
                    };
                    assert_eq!(claimed, next);
                    last = claimed;
                }
                assert!(sim.is_down());
                let found = after_power_cut(&sim).await;
                assert!(
                    found.starts == last || found.starts == last + 1,
                    "{} after {last}",
                    found.starts
                );
            });
        }
    }

    #[test]
    fn numbers_that_others_have_had_are_left_out() {
        let sim = SimDisk::new(1, Faults::default());
        let disk: Rc<dyn Disk> = Rc::new(sim.clone());
        let data = PathBuf::from("/data");
        block_on(async {
            make_data(&sim).await;
            let starts = StartNumbers::new(data.clone(), state(4));
            for to in [9, 7, 9] {
                starts.raise(&disk, to).await.unwrap();
            }
            assert_eq!(NodeState::load(&disk, &data).await.unwrap().unwrap().starts, 9);
            assert_eq!(starts.claim(&disk).await.unwrap(), 10);
            let beyond = starts.raise(&disk, START_NUMBER_MAX + 1).await;
            assert!(matches!(beyond, Err(StoreError::Refused(_))), "{beyond:?}");
            assert_eq!(after_power_cut(&sim).await.starts, 10);
        });
    }

    #[test]
    fn the_last_start_is_followed_by_none() {
        let last = state(START_NUMBER_MAX - 1).next_start().unwrap();
        assert_eq!(last.starts, START_NUMBER_MAX);
        assert!(matches!(last.next_start(), Err(StoreError::Refused(_))));
    }
}
