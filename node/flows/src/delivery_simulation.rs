//! Deliveries with a fault at each pair of near stages, to a partner that takes each arrival at once.
//!
//! A stage is a request to the partner or a write of the journal. A fault comes before or after its effect, and either
//! kills the node or loses the reply.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use filegrid_base::uring::run_simulated;
use filegrid_targets::{
    ByteStream, Partner, PartnerError, PartnerFile, PartnerListing, PartnerWrite, TargetError,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::delivery::{Courier, NameLocks, Outgoing};
use crate::delivery_state::{Delivery, DeliveryJournal};
use crate::failure::Interruption;
use crate::job::JobId;
use crate::marker::Marker;
use crate::settings::IfExists;

const CONTENT: &[u8] = b"123";
const ALL: [&str; 4] = ["d/a", "d/a.done", "d/b", "d/b.done"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    KillBefore,
    KillAfter,
    /// The partner cannot be reached.
    Refusal,
    LostRequest,
    LostReply,
}

const FAULTS: [Fault; 5] = [
    Fault::KillBefore,
    Fault::KillAfter,
    Fault::Refusal,
    Fault::LostRequest,
    Fault::LostReply,
];

#[derive(Debug, Clone, Copy)]
struct Setup {
    is_object_store: bool,
    has_temporary_names: bool,
    if_exists: IfExists,
    takes_arrivals: bool,
}

#[derive(Default)]
struct World {
    faults: BTreeMap<usize, Fault>,
    stage: usize,
    files: BTreeMap<String, PartnerFile>,
    /// Final names in the order in which they have appeared.
    arrivals: Vec<String>,
    stored: Delivery,
}

struct Site(Setup, Mutex<World>);

impl Site {
    /// Runs a stage. A kill never returns.
    async fn stage<T>(
        &self,
        effect: impl FnOnce(&mut World) -> Result<T, PartnerError>,
    ) -> Result<T, PartnerError> {
        let (fault, result) = {
            let mut world = self.1.lock();
            world.stage += 1;
            let fault = world.faults.get(&world.stage).copied();
            let has_effect = matches!(fault, None | Some(Fault::KillAfter | Fault::LostReply));
            (fault, has_effect.then(|| effect(&mut world)))
        };
        match fault {
            None => result.unwrap(),
            Some(Fault::KillBefore | Fault::KillAfter) => std::future::pending().await,
            Some(Fault::Refusal) => Err(PartnerError::NotDone(TargetError::temporary("down"))),
            Some(Fault::LostRequest | Fault::LostReply) => {
                Err(PartnerError::Failed(TargetError::of_request("lost")))
            }
        }
    }

    fn put(&self, world: &mut World, path: &str, file: PartnerFile) -> Result<(), PartnerError> {
        let is_final = !path.ends_with(".part");
        world.arrivals.extend(is_final.then(|| path.to_owned()));
        if !(is_final && self.0.takes_arrivals) {
            world.files.insert(path.to_owned(), file);
        }
        Ok(())
    }
}

#[async_trait]
impl Partner for Site {
    fn is_object_store(&self) -> bool {
        self.0.is_object_store
    }

    async fn connect(&self) -> Result<(), PartnerError> {
        self.stage(|_| Ok(())).await
    }

    async fn list(
        &self,
        _: &str,
        _: &(dyn for<'p> Fn(&'p str) -> bool + Send + Sync),
        _: usize,
    ) -> Result<PartnerListing, PartnerError> {
        panic!("a delivery lists nothing")
    }

    async fn read(&self, _: &str) -> Result<ByteStream, PartnerError> {
        self.stage(|_| Ok(stream::iter([Ok(Bytes::from_static(CONTENT))]).boxed()))
            .await
    }

    async fn stat(&self, path: &str) -> Result<PartnerFile, PartnerError> {
        self.stage(|world| world.files.get(path).cloned().ok_or(PartnerError::Missing))
            .await
    }

    async fn has_directory(&self, _: &str) -> Result<bool, PartnerError> {
        self.stage(|_| Ok(true)).await
    }

    async fn create_directories(&self, _: &str) -> Result<(), PartnerError> {
        self.stage(|_| Ok(())).await
    }

    async fn write(&self, write: PartnerWrite<'_>) -> Result<(), PartnerError> {
        let job = self.0.is_object_store.then(|| write.job.to_owned());
        let file = PartnerFile {
            size: write.size,
            modified_at: self.1.lock().stage as i64,
            job,
            ..PartnerFile::default()
        };
        if write.path.ends_with(".part") {
            let empty = PartnerFile {
                size: 0,
                ..file.clone()
            };
            self.1.lock().files.insert(write.path.to_owned(), empty);
        }
        write.content.try_collect::<Vec<_>>().await?;
        self.stage(|world| self.put(world, write.path, file)).await
    }

    async fn rename(&self, from: &str, to: &str, _: bool) -> Result<(), PartnerError> {
        self.stage(|world| {
            let file = world.files.remove(from).ok_or(PartnerError::Missing)?;
            self.put(world, to, file)
        })
        .await
    }

    async fn remove(&self, path: &str) -> Result<(), PartnerError> {
        self.stage(|world| world.files.remove(path).map(drop).ok_or(PartnerError::Missing))
            .await
    }
}

impl DeliveryJournal for &Site {
    async fn save(&mut self, delivery: &Delivery) -> Result<(), Interruption> {
        let store = |world: &mut World| {
            world.stored = delivery.clone();
            Ok(())
        };
        // The store takes the row in the end, unless the node dies.
        while self.stage(store).await.is_err() {}
        Ok(())
    }
}

/// Makes an attempt as a job does: it reads the stored state first, and stores its own last.
async fn attempt(mut site: &Site, number: usize) -> Result<(), Interruption> {
    let marker = Marker::parse(".done").unwrap();
    let courier = Courier {
        known_directory: None,
        partner: site,
        locks: &NameLocks::default(),
        job: "job".to_owned(),
        attempt: number.to_string(),
        recipe: JobId::of_parts(&[]),
        if_exists: site.0.if_exists,
        marker: Some(&marker),
        has_temporary_names: site.0.has_temporary_names,
    };
    let results = ["d/a", "d/b"].map(|path| -> Outgoing { (path.to_owned(), Arc::new(CONTENT.to_vec())) });
    let mut state = site.1.lock().stored.clone();
    let send = async {
        courier.resume(&mut state).await?;
        courier.rename_round(&mut state, &mut site).await?;
        courier.send(&mut state, &mut site, &results).await
    };
    let sent = send.await;
    site.save(&state).await?;
    sent
}

/// Works like [`attempt`], and returns `None` after a kill.
async fn attempt_until_kill(site: &Site, number: usize) -> Option<Result<(), Interruption>> {
    timeout(Duration::from_secs(1), attempt(site, number)).await.ok()
}

/// Runs a job to its end, and returns the number of its stages.
async fn check(setup: Setup, faults: &[(usize, Fault)]) -> usize {
    let world = World {
        faults: faults.iter().copied().collect(),
        ..World::default()
    };
    let (site, mut repeats) = (Site(setup, Mutex::new(world)), 0);
    for number in 0..10 {
        let ended = attempt_until_kill(&site, number).await;
        let mut world = site.1.lock();
        let mut distinct = Vec::new();
        for name in &world.arrivals {
            distinct.extend((!distinct.contains(name)).then(|| name.clone()));
        }
        let case = || format!("{setup:?} {faults:?}: {ended:?} {:?}", world.arrivals);
        assert!(
            ALL.starts_with(&distinct.iter().map(String::as_str).collect::<Vec<_>>()),
            "{}",
            case()
        );
        assert!(world.arrivals.len() <= distinct.len() + repeats, "{}", case());
        match ended {
            Some(Ok(())) => {
                assert_eq!(distinct, ALL, "{}", case());
                assert!(
                    !world.files.keys().any(|path| path.ends_with(".part")),
                    "{}",
                    case()
                );
                return world.stage;
            }
            Some(Err(Interruption::Uncertain(_))) => {
                // A person decides to repeat what is not counted as delivered.
                repeats += world.stored.parcels.len();
                let is_direct = setup.is_object_store || !setup.has_temporary_names;
                assert!(
                    is_direct || setup.takes_arrivals || faults.len() > 1,
                    "{}",
                    case()
                );
                world.stored.may_repeat = true;
            }
            None | Some(Err(Interruption::Temporary(_))) => {}
            Some(Err(_)) => panic!("{}", case()),
        }
    }
    panic!("{setup:?} {faults:?}: the job does not end");
}

#[test]
#[ignore = "slow"]
fn no_pair_of_faults_loses_a_file_or_delivers_it_twice() {
    for (is_object_store, has_temporary_names) in [(false, true), (false, false), (true, true)] {
        for (if_exists, takes_arrivals) in [
            (IfExists::Fail, true),
            (IfExists::Rename, false),
            (IfExists::Replace, true),
        ] {
            let setup = Setup {
                is_object_store,
                has_temporary_names,
                if_exists,
                takes_arrivals,
            };
            let each = |stages: std::ops::RangeInclusive<usize>| {
                stages.flat_map(|stage| FAULTS.map(|fault| (stage, fault)))
            };
            run_simulated(0, async {
                for first in each(1..=check(setup, &[]).await) {
                    // Further stages repeat those of the first attempt.
                    let last = check(setup, &[first]).await.min(first.0 + 8);
                    for second in each(first.0 + 1..=last) {
                        check(setup, &[first, second]).await;
                    }
                }
            });
        }
    }
}

#[test]
fn a_temporary_file_that_vanishes_after_a_fault_is_not_delivered() {
    let setup = Setup {
        is_object_store: false,
        has_temporary_names: true,
        if_exists: IfExists::Fail,
        takes_arrivals: true,
    };
    run_simulated(0, async {
        for (stage, fault) in
            (1..=check(setup, &[]).await).flat_map(|stage| FAULTS.map(|fault| (stage, fault)))
        {
            let world = World {
                faults: [(stage, fault)].into(),
                ..World::default()
            };
            let site = Site(setup, Mutex::new(world));
            attempt_until_kill(&site, 0).await;
            let had_whole_file = std::mem::take(&mut site.1.lock().files)
                .values()
                .any(|file| file.size > 0);
            match attempt_until_kill(&site, 1).await.unwrap() {
                Ok(()) => assert!(
                    !had_whole_file && site.1.lock().arrivals == ALL,
                    "{stage} {fault:?}"
                ),
                Err(ended) => assert!(
                    matches!(ended, Interruption::Uncertain(_)),
                    "{stage} {fault:?}: {ended:?}"
                ),
            }
        }
    });
}
