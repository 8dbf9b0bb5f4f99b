//! Searches of the history, with the rights of the reader.

use std::net::IpAddr;

use filegrid_auth::Scope;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::history::{Activity, ActivityKind};
use filegrid_common::calendar::DAY_MS;
use filegrid_common::registry::Registry;
use filegrid_store::{FoundEvent, HistoryKey, HistoryPage, HistorySearch, PathHint, Probe, StoredEvent};
use filegrid_tree::{AssociationId, EventKind, View};

use super::activities::{ClientActivity, has_subject};
use super::cursor::EventCursor;
use super::feed::client_event;
use super::filter::{EventFilter, EventType, VisibleEffect};
use crate::limits::HISTORY_PAGE_TIMEOUT;
use crate::{Gate, UserFiles};

/// Conditions of a search. An event must meet all that are given.
#[derive(Debug, Clone, Default)]
pub struct HistoryQuery {
    /// Earliest time in Unix milliseconds.
    pub since_ms: Option<i64>,
    /// Time in Unix milliseconds that the events precede.
    pub until_ms: Option<i64>,
    /// Names of types.
    pub types: Vec<String>,
    /// Patterns of paths from the root of the reader.
    pub paths: Vec<String>,
    /// Name of the actor, or its kind if it has no name.
    pub actor: Option<String>,
    /// Address of the client.
    pub address: Option<IpAddr>,
    /// ID of the request or session.
    pub request_id: Option<u64>,
}

/// Returns the parts of a pattern without wildcards. `root` has no slash at its end.
pub(super) fn hint_of(root: &str, pattern: &str) -> PathHint {
    let is_literal = |name: &&str| !name.is_empty() && !name.contains(['*', '?', '[', ']', '{', '}', '\\']);
    let (directories, name) = pattern
        .trim_start_matches('/')
        .rsplit_once('/')
        .unwrap_or(("", pattern));
    let names = directories.split('/').take_while(is_literal);
    // Alternatives and escapes may contain slashes.
    let name =
        Some(name.trim_start_matches('/')).filter(|name| is_literal(name) && !pattern.contains(['{', '\\']));
    PathHint {
        directory: names.fold(root.to_owned(), |path, name| path + "/" + name),
        name: name.map(str::to_owned),
    }
}

/// Returns the numbers of the stored kinds that a filter may turn into one of its types.
fn kinds_of(filter: &EventFilter) -> Vec<u8> {
    let is_change = |kind: &EventType| !matches!(kind, EventType::Activity(_) | EventType::QuotaReached);
    let has_changes = filter.types.is_empty() || filter.types.iter().any(is_change);
    let changes = EventKind::ALL.into_iter().filter(|kind| {
        // A move shows as a creation or a deletion to a reader who sees one of its paths.
        let is_move = matches!(
            kind,
            EventKind::FileMoved | EventKind::FileMovedOver | EventKind::PlaceholderMoved
        );
        has_changes && (is_move || kind.has_contents() || filter.wants(own_type(*kind)))
    });
    let activities = ActivityKind::ALL
        .iter()
        .filter(|kind| filter.wants(EventType::Activity(**kind)));
    changes
        .map(|kind| kind as u8)
        .chain(activities.map(|kind| *kind as u8))
        .collect()
}

fn own_type(kind: EventKind) -> EventType {
    match kind {
        EventKind::FileCreated | EventKind::PlaceholderCreated => EventType::FileCreated,
        EventKind::FileReplaced => EventType::FileReplaced,
        EventKind::FileMoved | EventKind::FileMovedOver | EventKind::PlaceholderMoved => EventType::FileMoved,
        EventKind::FileDeleted | EventKind::PlaceholderDeleted => EventType::FileDeleted,
        EventKind::DirectoryCreated | EventKind::DirectoryCopied => EventType::DirectoryCreated,
        EventKind::DirectoryMoved => EventType::DirectoryMoved,
        EventKind::DirectoryDeleted => EventType::DirectoryDeleted,
    }
}

/// Decides which events a reader gets, and in which form.
struct HistoryReader<'a> {
    query: &'a HistoryQuery,
    /// Root and types. It has no patterns, which would turn moves into other events.
    filter: EventFilter,
    patterns: EventFilter,
    hints: Vec<PathHint>,
}

impl<'a> HistoryReader<'a> {
    /// Creates the reader for a user, or else for the operator.
    fn new(query: &'a HistoryQuery, user: Option<&UserFiles>) -> Result<Self, Error> {
        let root = user.map(UserFiles::root).cloned().unwrap_or_default();
        let limited = |filter: EventFilter| match user {
            Some(user) => user.limit_events(&filter),
            None => filter,
        };
        let mut filter = limited(EventFilter::new(&root, &query.types, &[], Some(&[]))?);
        if let Some(own) = &mut filter.own_activities {
            own.has_transfers = false;
        }
        // With folders, the hints begin at the root of the account instead of that of the tree.
        let top = if filter.view.is_some() { "" } else { &filter.root };
        Ok(Self {
            query,
            patterns: limited(EventFilter::new(&root, &[], &query.paths, Some(&[]))?),
            hints: query.paths.iter().map(|pattern| hint_of(top, pattern)).collect(),
            filter,
        })
    }

    fn probe(&self, since_ms: i64) -> Probe {
        let query = self.query;
        let until_ms = query
            .until_ms
            .map_or(i64::MAX, |until_ms| until_ms.saturating_sub(1));
        let mut kinds = kinds_of(&self.filter);
        kinds.retain(|kind| self.filter.own_activities.is_none() || EventKind::from_number(*kind).is_none());
        let mut probe = Probe::new(since_ms.max(query.since_ms.unwrap_or(i64::MIN))..=until_ms, kinds);
        probe.require(query.actor.as_deref(), query.address, query.request_id);
        if self.filter.view.is_none() {
            self.hints.iter().for_each(|hint| probe.allow_paths(hint));
        }
        probe
    }

    /// Returns true if the patterns match a path of the tree, or may match something changed with it.
    fn matches(&self, path: &str, has_contents: bool) -> bool {
        let shown = self
            .filter
            .view
            .as_ref()
            .map(|view| view.show(path).unwrap_or_default());
        let is_above = |hint: &PathHint| {
            let below = hint
                .directory
                .strip_prefix(shown.as_deref().unwrap_or(path).trim_end_matches('/'));
            below.is_some_and(|below| below.is_empty() || below.starts_with('/'))
        };
        !path.is_empty()
            && (self.patterns.shows_file(path, false) || (has_contents && self.hints.iter().any(is_above)))
    }

    /// Returns an event as JSON, if the reader sees it and the query wants it.
    fn show(&self, view: &dyn View, found: &FoundEvent<'_>) -> Result<Option<String>, Error> {
        let (query, record) = (self.query, &found.record);
        let has_contents = EventKind::from_number(record.kind).is_some_and(EventKind::has_contents);
        let is_wanted = query
            .actor
            .as_ref()
            .is_none_or(|name| name == record.client.search_name())
            && query
                .address
                .is_none_or(|address| record.client.address == Some(address))
            && query.request_id.is_none_or(|id| id == record.client.request_id)
            && (self.hints.is_empty()
                || [record.path, record.from]
                    .iter()
                    .any(|path| self.matches(path, has_contents)));
        if !is_wanted {
            return Ok(None);
        }
        if let Some(activity) = Activity::of(record) {
            let path = self
                .filter
                .place_of(&activity)
                .filter(|_| self.hints.is_empty() || has_subject(&activity));
            return Ok(
                path.map(|path| ClientActivity::new(found.association, found.number, &activity, &path).json)
            );
        }
        let invalid = || Error::Damaged("cannot read a stored event: its row is invalid".to_owned());
        let event = StoredEvent::of(found.number, record).ok_or_else(invalid)?;
        let visible = match (self.filter.view_for_parts(&event), self.filter.effect(&event)) {
            (Some(view), _) => self.filter.first_part(view, &event),
            (None, VisibleEffect::Nothing) => None,
            (None, VisibleEffect::One(visible)) => Some(visible),
            (None, VisibleEffect::Files(moved)) => moved.first.or(moved.last),
        };
        let Some(visible) = visible else { return Ok(None) };
        let (id, cursor) = (
            format!("{}-{}", event.change, event.index),
            EventCursor::after(event.sequence),
        );
        let event = client_event(view, found.association, &event, id, visible, cursor)?;
        serde_json::to_string(&event)
            .map(Some)
            .map_err(|error| Error::Internal(error.to_string()))
    }
}

/// Returns the time of the oldest events that a history shows. Consumers may keep older ones.
fn kept_since(registry: &Registry, association: AssociationId, now_ms: i64) -> i64 {
    now_ms - i64::from(registry.history_limits(association).days) * DAY_MS
}

impl Gate {
    /// Returns a page of some histories for the operator. Nil stands for that of the cluster.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`] for an unknown type or an invalid pattern, or the tree cannot be read.
    pub async fn search_history(
        &self,
        associations: &[AssociationId],
        query: &HistoryQuery,
        (cursor, limit): (HistoryKey, usize),
    ) -> Result<HistoryPage, Error> {
        let reader = HistoryReader::new(query, None)?;
        let search = HistorySearch::new(associations, reader.probe(i64::MIN), cursor, limit);
        self.run_search(Party::Association(AssociationId::NIL), search, &reader)
            .await
    }

    async fn run_search(
        &self,
        party: Party,
        mut search: HistorySearch,
        reader: &HistoryReader<'_>,
    ) -> Result<HistoryPage, Error> {
        let (registry, now_ms) = (self.registry().current(), clock::now_ms());
        let (end, mut slice) = (
            clock::monotonic() + HISTORY_PAGE_TIMEOUT,
            Slice::begin(party).await,
        );
        while !search.may_end() || clock::monotonic() < end {
            let view = self.store().view();
            let continues = search.step(view.as_ref(), |found| {
                let is_kept = found.record.time_ms > kept_since(&registry, found.association, now_ms);
                if is_kept {
                    reader.show(view.as_ref(), found)
                } else {
                    Ok(None)
                }
            })?;
            if !continues {
                break;
            }
            drop(view);
            slice.renew(party).await;
        }
        Ok(search.into_page())
    }
}

impl UserFiles {
    /// Returns a page of the history, as the user may see it.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`] for an API user without `history.read`, or those of [`Gate::search_history`].
    pub async fn search_history(
        &self,
        query: &HistoryQuery,
        (cursor, limit): (HistoryKey, usize),
    ) -> Result<HistoryPage, Error> {
        let only_account = self.account().filter(|_| !self.has(Scope::HistoryRead));
        self.require_any(if only_account.is_some() {
            &[]
        } else {
            &[Scope::HistoryRead]
        })?;
        let (reader, association) = (HistoryReader::new(query, Some(self))?, self.association());
        let since_ms = reader
            .filter
            .visible_since(self.store().view().as_ref(), association, i64::MIN)?;
        let search = HistorySearch::new(&[association], reader.probe(since_ms), cursor, limit);
        let page = self
            .gate()
            .run_search(Party::Association(association), search, &reader)
            .await?;
        // A move may have removed the events meanwhile.
        self.check_current()?;
        Ok(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_have_the_parts_without_wildcards() {
        for (pattern, directory, name) in [
            ("/in/a.csv", "/r/in", Some("a.csv")),
            ("/a.csv", "/r", Some("a.csv")),
            ("a.csv", "/r", Some("a.csv")),
            ("in/*/x/a.csv", "/r/in", Some("a.csv")),
            ("/in/", "/r/in", None),
            ("/in/*.csv", "/r/in", None),
            ("/{a,b/c}/d", "/r", None),
            ("/a\\/b", "/r", None),
            ("/", "/r", None),
        ] {
            let hint = hint_of("/r", pattern);
            assert_eq!(
                (hint.directory.as_str(), hint.name.as_deref()),
                (directory, name),
                "{pattern}"
            );
        }
    }
}
