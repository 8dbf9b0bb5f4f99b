//! Rows of an association, or of the operators' history, as a source of rounds.

use std::iter;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::uring;
use filegrid_lifecycle::history::DataHistory;
use filegrid_lifecycle::mirrors::is_object_row;
use filegrid_store::saved_rows::{KeyRange, entry_ranges, is_saved, state_ranges, take_rows, with_prefix};
use filegrid_store::{Consumer, Interest, RowWatch, WatchedRows};
use filegrid_tree::{AssociationId, RowKind, View};
use futures::StreamExt as _;

use super::progress::Part;
use super::round::{Edit, Header, Stream};
use super::series::{Edits, RowSource};
use super::{Backup, Failure, access_rows};

pub(super) struct TreeRows<'a> {
    backup: &'a Backup<'a>,
    association: AssociationId,
    watch: Arc<RowWatch>,
}

/// Files, events and what jobs have delivered cause a round.
///
/// The status of a job only joins the next one.
fn interest(key: &[u8]) -> Interest {
    let is_event = Consumer::LastActivity.owns(key) || Consumer::OpenDelivery.owns(key);
    if RowKind::Entry.owns(key) || is_event || is_object_row(key) {
        Interest::Due
    } else if is_saved(key) {
        Interest::Quiet
    } else {
        Interest::Ignored
    }
}

impl<'a> TreeRows<'a> {
    pub(super) fn new(backup: &'a Backup<'a>) -> Self {
        // With only the new watch, the part would seem to have nothing to save.
        backup.note_waiting(Part::Rows);
        Self {
            backup,
            association: backup.job.key.association,
            watch: backup.watch(Part::Rows, interest),
        }
    }
}

impl RowSource for TreeRows<'_> {
    const PART: Part = Part::Rows;
    const INTERVAL: Duration = Duration::from_secs(10);

    fn stream(&self) -> Stream {
        if self.association.is_nil() {
            Stream::Operators(self.backup.context.node)
        } else {
            Stream::Association(self.association)
        }
    }

    async fn wait_for_change(&self) {
        let Backup { job, context, .. } = self.backup;
        let mut changes = context.registrar.registry().subscribe();
        while job.status().has_accounts_of(&context.registrar.current()) {
            tokio::select! {
                biased;
                () = self.watch.wait_until_due() => return,
                Some(_) = changes.next() => {}
            }
        }
    }

    async fn take(&mut self, is_full: bool, header: &mut Header) -> Result<Edits, Failure> {
        let (context, association) = (self.backup.context, self.association);
        // Before the snapshot, so that a change in between leaves an outdated copy and never a false agreement.
        let accounts = context.registrar.current().shared_state(association).cloned();
        let WatchedRows {
            view,
            sequence,
            changed,
        } = context.client.take_changes(association, &self.watch).await?;
        header.created_at = accounts.as_ref().and_then(|state| state.association().created_at);
        let saved = std::mem::replace(&mut self.backup.job.status().accounts, accounts.clone());
        let saved = saved.filter(|_| !is_full);
        let copies = accounts
            .filter(|new| !saved.as_ref().is_some_and(|saved| Arc::ptr_eq(saved, new)))
            .into_iter()
            .map(move |new| access_rows::edits(saved.as_deref(), &new));
        header.history = DataHistory::of(view.as_ref(), association, context.logs)?;
        header.sequence = sequence;
        if is_full {
            let all = move || {
                let ranges = state_ranges(association).chain(entry_ranges(view.as_ref(), association)?);
                Ok(Box::new(copies.chain(read(view, ranges, iter::empty()))) as Edits)
            };
            return uring::spawn_blocking(all).await?;
        }
        let cleared = changed.prefixes.iter().cloned().map(Edit::Clear).collect();
        let rows = read(
            view,
            changed.prefixes.into_iter().map(with_prefix),
            changed.keys.into_iter(),
        );
        Ok(Box::new(copies.chain([Ok(cleared)]).chain(rows)))
    }
}

/// Returns the rows of some ranges, and then the state of some keys.
fn read(
    view: Box<dyn View + Send>,
    ranges: impl Iterator<Item = KeyRange> + Send + 'static,
    mut keys: impl Iterator<Item = Vec<u8>> + Send + 'static,
) -> impl Iterator<Item = Result<Vec<Edit>, Failure>> {
    let mut ranges = ranges.peekable();
    let mut next = move || -> Result<_, Failure> {
        if let Some(range) = ranges.peek_mut() {
            let rows = take_rows(view.as_ref(), range)?;
            ranges.next_if(|(from, to)| from == to);
            return Ok(Some(
                rows.into_iter()
                    .map(|(key, value)| Edit::Put(key, value))
                    .collect(),
            ));
        }
        let (Some(key), mut found) = (keys.next(), None) else {
            return Ok(None);
        };
        view.get(&key, &mut |value| found = Some(value.to_vec()))?;
        Ok(Some(vec![match found {
            Some(value) => Edit::Put(key, value),
            None => Edit::Delete(key),
        }]))
    };
    iter::from_fn(move || next().transpose())
}
