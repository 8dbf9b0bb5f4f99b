//! The transaction in which the committer decides about one command.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::iter;
use std::ops::{Bound, ControlFlow};

use filegrid_tree::{RowKind, View, ViewError, Visit};

use super::Committer;
use super::consumer_rows::ConsumerRow;
use super::queue::Queue;
use crate::kv::KvStore;

/// Reads entries and rows of consumers as they will be after all queued changes, and collects new rows.
///
/// `get` and `scan` see the transaction's own rows too. Dropping the transaction discards them, so a refusal leaves no
/// row behind. It must end before the next `await`: its snapshot would lack the rows that leave the queue meanwhile.
pub(crate) struct Transaction<'a> {
    store: &'a dyn KvStore,
    /// Taken by the first read, so that a transaction without reads allocates nothing.
    snapshot: OnceCell<Box<dyn View + Send>>,
    queue: &'a Queue,
    rows: Vec<ConsumerRow>,
}

impl Committer {
    /// Begins a transaction.
    pub(super) fn begin(&self) -> Transaction<'_> {
        Transaction {
            store: self.rows.as_ref(),
            snapshot: OnceCell::new(),
            queue: &self.queue,
            rows: Vec::new(),
        }
    }
}

impl Transaction<'_> {
    /// Sets or removes rows of consumers. The log stores them in this order.
    pub(super) fn put(&mut self, rows: impl IntoIterator<Item = ConsumerRow>) {
        self.rows.extend(rows);
    }

    /// Returns only the applied rows, for tables such as the usage, which track queued changes themselves.
    pub(super) fn stored(&self) -> &dyn View {
        self.snapshot.get_or_init(|| self.store.snapshot()).as_ref()
    }

    /// Ends the transaction, and returns the rows to append.
    pub(super) fn into_rows(self) -> Vec<ConsumerRow> {
        self.rows
    }
}

impl View for Transaction<'_> {
    fn get(&self, key: &[u8], with: &mut dyn FnMut(&[u8])) -> Result<bool, ViewError> {
        if RowKind::Entry.owns(key) {
            return self.queue.entries.borrow().over(self.stored()).get(key, with);
        }
        let queued = self.queue.consumer_rows.borrow();
        let own = self.rows.iter().rfind(|row| row.0 == key).map(|row| &row.1);
        match own.or_else(|| queued.get(key).map(|row| &row.value)) {
            Some(value) => Ok(value.as_deref().map(with).is_some()),
            None => self.stored().get(key, with),
        }
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut Visit<'_>) -> Result<(), ViewError> {
        let entries = self.queue.entries.borrow();
        let tree = entries.over(self.stored());
        // A scan of the overlay examines every queued entry, even if the range begins after all of them.
        let skips_entries = from.first() > Some(&RowKind::Entry.byte());
        let older: &dyn View = if skips_entries { self.stored() } else { &tree };
        let queued = self.queue.consumer_rows.borrow();
        let queued = queued.range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
        let queued = queued.map(|(key, row)| (key.as_slice(), row.value.as_deref()));
        let own = self.rows.iter().map(|row| (row.0.as_slice(), row.1.as_deref()));
        let mut newer = BTreeMap::new();
        newer.extend(queued.take_while(|row| row.0 < to));
        newer.extend(own.filter(|row| (from..to).contains(&row.0)));
        let mut newer = newer.into_iter().peekable();
        let mut flow = ControlFlow::Continue(());
        let mut show = |(key, value): (&[u8], Option<&[u8]>)| {
            value.map_or(ControlFlow::Continue(()), |value| visit(key, value))
        };
        older.scan(from, to, &mut |key, value| {
            flow = iter::from_fn(|| newer.next_if(|row| row.0 < key)).try_for_each(&mut show);
            if flow.is_continue() {
                flow = show(newer.next_if(|row| row.0 == key).unwrap_or((key, Some(value))));
            }
            flow
        })?;
        if flow.is_continue() {
            let _ = newer.try_for_each(show);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use filegrid_tree::{Command, Protocol, Row, TreePath, keys, lookup};

    use super::*;
    use crate::committer::commit::ChangePins;
    use crate::disk::sim::{Faults, SimDisk};
    use crate::kv::{MemoryStore, continue_if};
    use crate::moves::owned_rows::with_prefix;
    use crate::simulation::life::{Life, association};
    use crate::{ChangeSource, Consumer, JobRecord, StoreError};

    fn key(name: &str) -> Vec<u8> {
        Consumer::Flow.key(&[association(0).as_bytes(), name.as_bytes()])
    }

    fn row(name: &str, value: Option<&str>) -> ConsumerRow {
        (key(name), value.map(Into::into))
    }

    fn path(text: &str) -> TreePath {
        TreePath::parse(text).unwrap()
    }

    fn make_dir(text: &str) -> Command {
        Command::MakeDir {
            path: path(text),
            parents: false,
            existing_ok: false,
        }
    }

    /// Queues a change with rows of a job. Nothing is applied until the pool runs.
    fn submit(life: &Life, command: &Command, rows: Vec<ConsumerRow>) -> Result<(), StoreError> {
        let job = JobRecord {
            rows,
            ..JobRecord::default()
        };
        let source = ChangeSource {
            job: Some(job.into()),
            ..Protocol::Api.into()
        };
        let pins = &mut ChangePins::default();
        let submitted = life.committers[0].submit(association(0), &source, command, &[], pins);
        submitted.map(drop)
    }

    /// Returns a node that has stored `/old` and the rows `b`, `d` and `f`.
    fn open() -> Life {
        let mut life = Life::open(&SimDisk::new(1, Faults::default()), &MemoryStore::default()).unwrap();
        life.pool.run_until_stalled();
        let rows = ["b", "d", "f"].map(|name| row(name, Some("stored")));
        submit(&life, &make_dir("/old"), rows.into()).unwrap();
        life.pool.run_until_stalled();
        life
    }

    /// Returns the first `count` rows that a scan finds, after checking that `get` agrees.
    fn scanned(view: &dyn View, prefix: Vec<u8>, count: usize) -> Vec<ConsumerRow> {
        let (from, to) = with_prefix(prefix);
        let mut rows = Vec::new();
        view.scan(&from, &to, &mut |key, value| {
            assert!(view.get(key, &mut |found| assert_eq!(found, value)).unwrap());
            rows.push((key.to_vec(), Some(value.to_vec())));
            continue_if(rows.len() < count)
        })
        .unwrap();
        rows
    }

    #[test]
    fn get_and_scan_see_a_queued_change_and_its_deletes() {
        let mut life = open();
        let rename = Command::Move {
            moves: vec![(path("/old"), path("/new"))],
            replace: false,
        };
        let [a, b, g] = ["a", "b", "g"].map(|name| row(name, Some("queued")));
        let rows = vec![a.clone(), b.clone(), row("d", None), g.clone()];
        submit(&life, &rename, rows).unwrap();
        let expected = [a, b, row("f", Some("stored")), g];
        for is_applied in [false, true] {
            let transaction = life.committers[0].begin();
            let find = |view: &dyn View, text| lookup(view, association(0), &path(text)).unwrap();
            assert_eq!(find(transaction.stored(), "/new").is_some(), is_applied);
            assert!(find(&transaction, "/old").is_none());
            let Some(Row::Dir(root)) = find(&transaction, "/") else {
                panic!("the root is missing");
            };
            let entries = scanned(&transaction, keys::row(root.id, ""), usize::MAX);
            assert!(matches!(&entries[..], [(key, _)] if *key == keys::row(root.id, "new")));
            assert!(!transaction.get(&key("d"), &mut |_| {}).unwrap());
            for count in 1..=5 {
                assert_eq!(scanned(&transaction, key(""), count), expected[..count.min(4)]);
            }
            drop(transaction);
            life.pool.run_until_stalled();
        }
        assert!(life.committers[0].queue.consumer_rows.borrow().is_empty());
    }

    #[test]
    fn only_a_transaction_itself_sees_rows_that_it_has_not_appended() {
        let life = open();
        submit(&life, &make_dir("/new"), vec![row("b", Some("queued"))]).unwrap();
        let before = scanned(&life.committers[0].begin(), key(""), usize::MAX);
        let mut transaction = life.committers[0].begin();
        transaction.put([row("b", None), row("b", Some("own")), row("d", None)]);
        let expected = [row("b", Some("own")), row("f", Some("stored"))];
        assert_eq!(scanned(&transaction, key(""), usize::MAX), expected);
        drop(transaction);
        assert_eq!(scanned(&life.committers[0].begin(), key(""), usize::MAX), before);
    }
}
