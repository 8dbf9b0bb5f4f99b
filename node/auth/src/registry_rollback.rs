//! Notices that the registry has gone back in time, as after a restore of the members.
//!
//! The older registry may lack a rule that keeps files, or have one that deletes them. So nothing is removed for an
//! association whose settings differ, until they are the newer ones again, or the operator confirms the older ones.
//!
//! A node that has lost its disk has seen no newer registry. It learns of these associations from each primary whose
//! replica it gets, before that replica can take over.
//!
//! # Layout
//!
//! `DATA/rolled-back` has these associations as a JSON object, each with the CRC32 of its newer settings.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use filegrid_base::metrics::{RaisedFault, ReplicaFault};
use filegrid_common::atomic_file;
use filegrid_common::registry::{Group, Registry};
use filegrid_tree::AssociationId;
use parking_lot::Mutex;

/// Associations of a process whose removals wait.
#[derive(Default)]
pub(super) struct Rollback {
    path: PathBuf,
    /// Lets a healthy process skip the lock.
    is_open: AtomicBool,
    state: Mutex<(Held, Option<RaisedFault>)>,
    /// What the operator has confirmed here. A node that has missed the confirmation must not undo it.
    confirmed: Mutex<Held>,
}

type Held = BTreeMap<AssociationId, u32>;

/// Returns true if `new` does not follow from `old`.
///
/// A restored registry may have passed the old revision while this node was off, but its groups tell of the restore.
fn has_gone_back(old: &Registry, new: &Registry) -> bool {
    let restores = |registry: &Registry| registry.groups().map(Group::restores).max();
    new.revision() <= old.revision() || restores(old).is_some_and(|old| Some(old) < restores(new))
}

/// Returns the checksum of everything that decides what is removed for an association.
fn checksum_of(registry: &Registry, key: AssociationId) -> u32 {
    let Some(state) = registry.association_state(key) else {
        return 0;
    };
    let (row, mut sum) = (state.association(), crc32fast::Hasher::new());
    let mut add = |facts: serde_json::Result<Vec<u8>>| sum.update(&facts.unwrap_or_default());
    add(serde_json::to_vec(&(
        row.retired,
        row.bin_days,
        row.keep_replaced,
        row.history_days,
        row.history_max_bytes,
    )));
    for resource in state.resources() {
        add(serde_json::to_vec(&(
            resource.id,
            resource.enabled,
            &resource.root,
            &resource.settings,
        )));
    }
    // Fewer days would remove the earlier states of its backup. Releases without days must get the same sum.
    for target in registry.protecting_targets() {
        let settings: serde_json::Value = serde_json::from_str(&target.settings).unwrap_or_default();
        if let Some(days) = settings.get("keepDays").filter(|days| !days.is_null()) {
            add(serde_json::to_vec(&(target.id, days)));
        }
    }
    state
        .webhooks()
        .for_each(|webhook| add(serde_json::to_vec(&webhook.id)));
    state
        .accounts()
        .for_each(|account| add(serde_json::to_vec(&account.username)));
    state
        .users()
        .for_each(|user| add(serde_json::to_vec(&user.access_key)));
    sum.finalize()
}

impl Rollback {
    /// Reads the state of a `DATA`.
    pub(super) fn open(data: &Path) -> Result<Self, String> {
        let path = data.join("rolled-back");
        let read = std::fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?));
        let held: Held = match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Held::new(),
            read => read.map_err(|error| {
                format!(
                    "cannot read {}: {error}; remove it to confirm the present registry",
                    path.display()
                )
            })?,
        };
        let alarm = (!held.is_empty()).then(|| ReplicaFault::OlderRegistry.raise());
        Ok(Self {
            path,
            is_open: AtomicBool::new(alarm.is_some()),
            state: Mutex::new((held, alarm)),
            confirmed: Mutex::default(),
        })
    }

    /// The nil association, which stands for the whole installation, waits as long as any other one.
    pub(super) fn holds(&self, association: AssociationId) -> bool {
        self.is_open.load(Ordering::Acquire)
            && (association.is_nil() || self.state.lock().0.contains_key(&association))
    }

    /// Takes note of a registry that is about to replace `old` as a whole, or to follow it. Blocks.
    pub(super) fn note(&self, old: Option<&Registry>, new: &Registry) {
        let old = old.filter(|old| has_gone_back(old, new));
        if old.is_none() && !self.is_open.load(Ordering::Acquire) {
            return;
        }
        let stored = self.change(|held| {
            if let Some(old) = old {
                self.confirmed.lock().clear();
                for key in old.associations().map(|state| state.association().key) {
                    held.entry(key).or_insert_with(|| checksum_of(old, key));
                }
            }
            held.retain(|key, checksum| *checksum != checksum_of(new, *key));
        });
        if let Err(error) = stored {
            tracing::error!(%error, "cannot store that the registry has gone back in time; a restart forgets it");
        }
    }

    /// Lets all removals continue, and returns the number of associations that have waited. Blocks.
    pub(super) fn confirm(&self) -> io::Result<usize> {
        let mut count = 0;
        self.change(|held| {
            count = held.len();
            self.confirmed.lock().append(held);
        })?;
        Ok(count)
    }

    /// Returns the associations in the form of the file; `None` if there are none.
    pub(super) fn export(&self) -> Option<Vec<u8>> {
        let held = self
            .is_open
            .load(Ordering::Acquire)
            .then(|| self.state.lock().0.clone())?;
        serde_json::to_vec(&held).ok()
    }

    /// Adds the associations that another node has exported. Blocks.
    pub(super) fn import(&self, json: &[u8], current: &Registry) -> io::Result<()> {
        let theirs: Held = serde_json::from_slice(json)?;
        self.change(|held| {
            let confirmed = self.confirmed.lock();
            for (key, checksum) in theirs {
                if confirmed.get(&key) != Some(&checksum) && checksum != checksum_of(current, key) {
                    held.entry(key).or_insert(checksum);
                }
            }
        })
    }

    fn change(&self, change: impl FnOnce(&mut Held)) -> io::Result<()> {
        let (held, alarm) = &mut *self.state.lock();
        let before = held.clone();
        change(held);
        if *held == before {
            return Ok(());
        }
        self.is_open.store(!held.is_empty(), Ordering::Release);
        if held.is_empty() {
            *alarm = None;
            tracing::info!("removals no longer wait for a newer registry");
            return std::fs::remove_file(&self.path).and_then(|()| atomic_file::sync_parent(&self.path));
        }
        if alarm.replace(ReplicaFault::OlderRegistry.raise()).is_none() {
            tracing::error!(
                associations = held.len(),
                "the registry has gone back in time, so flows and removals wait; check retention rules, flows, \
                 mirrors and the days of backups, then run `filegridctl confirm-registry`"
            );
        }
        atomic_file::replace(&self.path, &serde_json::to_vec(held)?)
    }
}
