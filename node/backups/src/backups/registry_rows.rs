//! Registry and host keys as a source of rounds.
//!
//! # Layout
//!
//! | key | value |
//! |---|---|
//! | `f`, path in `DATA` | a host key or certificate |
//! | `r`, key of a row of the registry as JSON | the row as JSON |

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use filegrid_base::{clock, uring};
use filegrid_common::registry::{Registry, RowChange, decode};
use tokio::time::{Instant, sleep};

use super::progress::Part;
use super::round::{Edit, Header, Stream};
use super::series::{Edits, RowSource};
use super::{Backup, Failure, POLL};

const FILE: u8 = b'f';
const ROW: u8 = b'r';
/// Longest interval between two rounds, by which a check tells an idle installation from a dead backup.
pub(crate) const SIGN_OF_LIFE_INTERVAL: Duration = Duration::from_secs(3600);

pub(super) struct RegistryRows<'a> {
    backup: &'a Backup<'a>,
    /// Hash of each value in the last round.
    saved: BTreeMap<Vec<u8>, u64>,
    hasher: RandomState,
    taken_at: Instant,
}

impl<'a> RegistryRows<'a> {
    pub(super) fn new(backup: &'a Backup<'a>) -> Self {
        Self {
            backup,
            saved: BTreeMap::new(),
            hasher: RandomState::new(),
            taken_at: Instant::now(),
        }
    }

    /// Returns the time for which the oldest unsaved change of any association has waited, in milliseconds.
    fn longest_wait_ms(&self) -> i64 {
        let jobs = self.backup.supervisor.jobs();
        let own = jobs.iter().filter(|job| job.key.id == self.backup.target.id);
        let since = own.filter_map(|job| job.status().parts.get(&Part::Rows)?.waiting_since);
        since.min().map_or(0, |since| (clock::now_ms() - since).max(0))
    }
}

impl RowSource for RegistryRows<'_> {
    const PART: Part = Part::Registry;
    const INTERVAL: Duration = Duration::from_secs(2);

    fn stream(&self) -> Stream {
        Stream::Registry(self.backup.context.node)
    }

    async fn wait_for_change(&self) {
        let Backup { job, context, .. } = self.backup;
        while job.status().registry == Some(context.registrar.current().position())
            && self.taken_at.elapsed() < SIGN_OF_LIFE_INTERVAL
        {
            sleep(POLL).await;
        }
    }

    async fn take(&mut self, is_full: bool, header: &mut Header) -> Result<Edits, Failure> {
        let (registry, hasher) = (self.backup.context.registrar.current(), self.hasher.clone());
        self.backup.job.status().registry = Some(registry.position());
        self.taken_at = Instant::now();
        header.position = (registry.epoch(), registry.revision());
        header.saved_until_ms = Some(header.taken_ms - self.longest_wait_ms());
        let mut old = if is_full {
            BTreeMap::new()
        } else {
            std::mem::take(&mut self.saved)
        };
        let keys = self.backup.kind.keys.get().cloned();
        let compare = move || -> Result<_, Failure> {
            let (mut saved, mut edits) = (BTreeMap::new(), Vec::new());
            let mut add = |kind, name: &[u8], value: Vec<u8>| {
                let (key, hash) = ([&[kind], name].concat(), hasher.hash_one(&value));
                if old.remove(&key) != Some(hash) {
                    edits.push(Edit::Put(key.clone(), value));
                }
                saved.insert(key, hash);
            };
            for (path, text) in keys.iter().flat_map(super::ServerKeys::read) {
                add(FILE, path.as_bytes(), text.into_bytes());
            }
            for row in registry.rows() {
                add(ROW, &serde_json::to_vec(&row.key())?, serde_json::to_vec(&row)?);
            }
            edits.extend(old.into_keys().map(Edit::Delete));
            Ok((saved, edits))
        };
        let edits;
        (self.saved, edits) = uring::spawn_blocking(compare).await??;
        Ok(Box::new(std::iter::once(Ok(edits))))
    }
}

/// Returns the registry in such rows, and the files by their paths.
pub(crate) fn decode_registry(
    saved: BTreeMap<Vec<u8>, Vec<u8>>,
) -> Result<(Registry, BTreeMap<String, String>), Failure> {
    let (mut rows, mut files) = (BTreeMap::new(), BTreeMap::new());
    for (key, value) in saved {
        if let Some(path) = key.strip_prefix(&[FILE]) {
            files.insert(str::from_utf8(path)?.to_owned(), String::from_utf8(value)?);
        } else {
            let row = decode::row(&value)?;
            rows.insert(row.key(), row);
        }
    }
    // In this order, an association comes before all that belongs to it.
    let mut registry = Registry::default();
    rows.into_values()
        .for_each(|row| registry.put(RowChange::Put(row)));
    Ok((registry, files))
}
