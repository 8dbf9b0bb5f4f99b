//! Deliveries with a fault at each pair of stages, to a partner that takes each arrival at once.
//!
//! A stage is a request to the partner or a write of the journal. A fault comes before or after its effect, and either
//! kills the node or loses the reply.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use filegrid_steps::StepContent;
use filegrid_targets::{
    ByteStream, Partner, PartnerError, PartnerFile, PartnerListing, PartnerWrite, TargetError,
};
use futures::FutureExt as _;
use parking_lot::Mutex;

use super::delivery::{Courier, Delivery, DeliveryJournal, NameLocks, Outgoing};
use super::failure::Interruption;
use super::limits::RENAME_PROOF_MS;
use super::settings::IfExists;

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
            Some(Fault::Refusal) => Err(PartnerError::NotDone(TargetError {
                is_target_wide: true,
                ..TargetError::of_request("down")
            })),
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

    async fn list(&self, _: &str, _: Option<&str>, _: usize) -> Result<PartnerListing, PartnerError> {
        panic!("a delivery lists nothing")
    }

    async fn read(&self, _: &str) -> Result<ByteStream, PartnerError> {
        panic!("a delivery reads nothing")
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
            job,
            ..PartnerFile::default()
        };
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

struct Zeros;

impl StepContent for Zeros {
    fn size(&self) -> u64 {
        3
    }

    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        panic!("the partner reads no content")
    }
}

/// Makes an attempt as a job does: it reads the stored state first, and stores its own last.
async fn attempt(mut site: &Site, number: usize) -> Result<(), Interruption> {
    let courier = Courier {
        partner: site,
        locks: &NameLocks::default(),
        job: "job".to_owned(),
        attempt: number.to_string(),
        if_exists: site.0.if_exists,
        marker: Some(".done"),
        has_temporary_names: site.0.has_temporary_names,
    };
    let results: [Outgoing; 2] = [
        ("d/a".to_owned(), Arc::new(Zeros)),
        ("d/b".to_owned(), Arc::new(Zeros)),
    ];
    let mut state = site.1.lock().stored.clone();
    let mut sent = courier.resume(&mut state, &mut site).await;
    if sent.is_ok() && !state.is_complete() {
        sent = courier.send(&mut state, &mut site, &results).await;
    }
    site.save(&state).await?;
    sent
}

/// Runs a job to its end, and returns the number of its stages.
fn check(setup: Setup, faults: &[(usize, Fault)]) -> usize {
    const ALL: [&str; 4] = ["d/a", "d/a.done", "d/b", "d/b.done"];
    let world = World {
        faults: faults.iter().copied().collect(),
        ..World::default()
    };
    let (site, mut repeats) = (Site(setup, Mutex::new(world)), 0);
    for number in 0..10 {
        let ended = attempt(&site, number).now_or_never();
        let mut world = site.1.lock();
        let mut distinct = world.arrivals.clone();
        distinct.dedup();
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
                let is_direct = setup.is_object_store || !setup.has_temporary_names;
                assert!(is_direct && world.stored.has_intent(), "{}", case());
                // A person decides to repeat it.
                (world.stored.may_repeat, repeats) = (true, repeats + 1);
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
            for first in each(1..=check(setup, &[])) {
                for second in each(first.0 + 1..=check(setup, &[first])) {
                    check(setup, &[first, second]);
                }
            }
        }
    }
}

/// Returns a partner with temporary names for each stage, at which it has the fault.
fn sites_with_fault(fault: Fault) -> impl Iterator<Item = (usize, Site)> {
    let setup = Setup {
        is_object_store: false,
        has_temporary_names: true,
        if_exists: IfExists::Fail,
        takes_arrivals: true,
    };
    (1..=check(setup, &[])).map(move |stage| {
        let world = World {
            faults: [(stage, fault)].into(),
            ..World::default()
        };
        (stage, Site(setup, Mutex::new(world)))
    })
}

#[test]
fn a_temporary_file_that_vanishes_after_a_failed_rename_is_not_delivered() {
    for (stage, site) in sites_with_fault(Fault::LostRequest) {
        let _ = attempt(&site, 0).now_or_never();
        site.1.lock().files.clear();
        let ended = attempt(&site, 1).now_or_never().unwrap();
        let arrivals = site.1.lock().arrivals.len();
        assert!(
            matches!(
                (&ended, arrivals),
                (Ok(()), 4) | (Err(Interruption::Uncertain(_)), ..4)
            ),
            "{stage}: {ended:?}"
        );
    }
}

#[test]
fn a_temporary_file_that_vanishes_during_a_long_outage_is_not_delivered() {
    for (stage, site) in sites_with_fault(Fault::KillBefore) {
        assert!(attempt(&site, 0).now_or_never().is_none());
        site.1.lock().files.clear();
        site.1.lock().stored.intent_at -= RENAME_PROOF_MS;
        let mut ended = attempt(&site, 1).now_or_never().unwrap();
        if matches!(ended, Err(Interruption::Uncertain(_))) {
            site.1.lock().stored.may_repeat = true;
            ended = attempt(&site, 2).now_or_never().unwrap();
        }
        let arrivals = site.1.lock().arrivals.clone();
        assert!(
            ended.is_ok() && arrivals.ends_with(&["d/a", "d/a.done", "d/b", "d/b.done"].map(String::from)),
            "{stage}: {ended:?} {arrivals:?}"
        );
    }
}
