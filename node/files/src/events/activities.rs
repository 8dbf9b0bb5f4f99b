//! Activities as clients see them: events that change no file, and have no sequence.

use std::borrow::Cow;
use std::net::IpAddr;

use filegrid_base::error::Error;
use filegrid_base::history::{Activity, ActivityKind};
use filegrid_common::calendar;
use filegrid_common::registry::{Right, Scope, Scopes};
use filegrid_store::{EventLog, EventStream};
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};

use super::client_event::EventActor;
use super::filter::{EventFilter, EventType};
use super::history::hint_of;
use crate::limits::{EVENTS_STEP_MAX_COUNT, EVENTS_STEP_MIN_COUNT};

/// Activity with its JSON, which is a CloudEvents 1.0 object and a Standard Webhooks payload.
#[derive(Debug, Clone)]
pub struct ClientActivity {
    /// Position of a consumer that has received it.
    pub number: u64,
    /// ID, which is the same if it is read again.
    pub id: String,
    /// Type of the event.
    pub kind: ActivityKind,
    /// Path from the root of the consumer.
    pub path: Option<String>,
    /// The whole event.
    pub json: String,
}

#[derive(Serialize)]
struct ActivityJson<'a> {
    specversion: &'static str,
    id: &'a str,
    source: String,
    r#type: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<&'a str>,
    time: &'a str,
    timestamp: &'a str,
    data: ActivityData<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ActivityData<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<&'a str>,
    /// Destination of a copy, if the consumer sees it.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<Cow<'a, str>>,
    #[serde(flatten)]
    file: Option<FileJson>,
    #[serde(flatten)]
    facts: serde_json::Map<String, serde_json::Value>,
    protocol: &'a str,
    actor: EventActor,
    client_address: Option<IpAddr>,
    request_id: Option<String>,
}

#[derive(Serialize)]
struct FileJson {
    version: u64,
    size: u64,
    bytes: u64,
    complete: bool,
}

/// Returns true if the path of an activity is its subject, and does not only decide who sees it.
pub(super) fn has_subject(activity: &Activity<'_>) -> bool {
    !activity.path.is_empty()
        && !matches!(
            activity.kind,
            ActivityKind::ExpectationMissed
                | ActivityKind::ExpectationRecovered
                | ActivityKind::FlowSucceeded
                | ActivityKind::FlowFailed
                | ActivityKind::FlowUncertain
                | ActivityKind::FlowStopped
                | ActivityKind::FlowStuck
                | ActivityKind::FlowDecided
                | ActivityKind::FlowSuperseded
                | ActivityKind::JobStopped
                | ActivityKind::JobStuck
                | ActivityKind::JobRecovered
                | ActivityKind::JobReminder
                | ActivityKind::LoginSucceeded
                | ActivityKind::LoginFailed
                | ActivityKind::KeyExpiring
        )
}

/// Returns true if a flow's event lists a source, result or replaced file with a wanted path.
///
/// Whoever sees the event also sees these paths, so a match reveals nothing.
pub(super) fn lists_file(activity: &Activity<'_>, is_wanted: impl Fn(&str) -> bool) -> bool {
    if !activity.kind.name().starts_with("flow.") {
        return false;
    }
    let facts: serde_json::Value = serde_json::from_str(activity.facts).unwrap_or_default();
    ["results", "versions"]
        .into_iter()
        .filter_map(|list| facts.get(list)?.as_array())
        .flatten()
        .chain(facts.get("source"))
        .filter_map(|file| file.get("path")?.as_str())
        .any(is_wanted)
}

fn is_login(activity: &Activity<'_>) -> bool {
    matches!(
        activity.kind,
        ActivityKind::LoginSucceeded | ActivityKind::LoginFailed
    )
}

impl ClientActivity {
    /// Creates the event. `path` is that from the root of the consumer, and empty for the root.
    pub(super) fn new(
        association: AssociationId,
        number: u64,
        activity: &Activity<'_>,
        (filter, path): (&EventFilter, &str),
        description: Option<String>,
    ) -> Self {
        // The numbers repeat after a restore, and those of the cluster's own events on each node.
        let id = format!("{}-a{number}", activity.time_ms);
        let path = has_subject(activity).then_some(if path.is_empty() { "/" } else { path });
        let (time, client) = (calendar::rfc3339(activity.time_ms), activity.client);
        let is_hidden = filter.hides_client(activity);
        let json = ActivityJson {
            specversion: "1.0",
            id: &id,
            source: format!("/associations/{association}"),
            r#type: activity.kind.name(),
            subject: path,
            time: &time,
            timestamp: &time,
            data: ActivityData {
                path,
                to: filter
                    .below_root(activity.other_path)
                    .filter(|_| activity.kind == ActivityKind::FileCopied),
                file: activity.file.map(|file| FileJson {
                    version: file.version,
                    size: file.size,
                    bytes: file.bytes,
                    complete: file.is_complete(),
                }),
                facts: match activity.facts {
                    "" => serde_json::Map::new(),
                    facts => serde_json::from_str(facts).unwrap_or_default(),
                },
                protocol: client.protocol,
                actor: if is_hidden {
                    EventActor::new(client.actor, "")
                } else {
                    EventActor {
                        description,
                        ..EventActor::new(client.actor, client.name)
                    }
                },
                client_address: client.address.filter(|_| !is_hidden),
                request_id: (client.request_id != 0).then(|| format!("{:016x}", client.request_id)),
            },
        };
        Self {
            number,
            // It has nothing that JSON cannot express.
            json: serde_json::to_string(&json).unwrap_or_default(),
            id,
            kind: activity.kind,
            path: path.map(str::to_owned),
        }
    }
}

/// Returns true if some types need `history.read`: logins, refusals and changes of objects.
#[must_use]
pub fn needs_history(types: &[String]) -> bool {
    use ActivityKind::{
        AccessDenied, LoginFailed, LoginSucceeded, ObjectChanged, ObjectCreated, ObjectDeleted,
    };
    let kinds = [
        AccessDenied,
        LoginFailed,
        LoginSucceeded,
        ObjectChanged,
        ObjectCreated,
        ObjectDeleted,
    ];
    types
        .iter()
        .any(|name| kinds.iter().any(|kind| kind.name() == name))
}

/// Account that may not read the history, and so learns nothing about other users of its directories.
#[derive(Debug, Clone, Copy)]
pub(super) struct OwnActivities {
    pub(super) account: u64,
    pub(super) scopes: Scopes,
    /// True in the feed, where programs follow the account's own transfers.
    pub(super) has_transfers: bool,
}

impl OwnActivities {
    fn manages_job(self, activity: &Activity<'_>) -> bool {
        let facts: serde_json::Value = serde_json::from_str(activity.facts).unwrap_or_default();
        let kind = facts
            .get("kind")
            .and_then(|kind| kind.as_str()?.split(' ').next());
        kind.is_some_and(|kind| {
            self.scopes
                .iter()
                .any(|scope| scope.name().strip_suffix(".manage") == Some(kind))
        })
    }

    /// Returns true for a download by the account's link, and for an event of an object that it manages.
    fn contain(self, activity: &Activity<'_>) -> bool {
        use ActivityKind as Kind;
        let is_own = activity.account == Some(self.account);
        match activity.kind {
            Kind::FileDownloaded | Kind::TransferFailed if self.has_transfers => is_own,
            Kind::FileDownloaded => is_own && activity.client.actor == "link",
            Kind::HistoryGap => self.has_transfers,
            Kind::ExpectationMissed | Kind::ExpectationRecovered => self.scopes.has(Scope::ExpectationManage),
            Kind::FlowSucceeded
            | Kind::FlowFailed
            | Kind::FlowUncertain
            | Kind::FlowStopped
            | Kind::FlowStuck
            | Kind::FlowDecided
            | Kind::FlowSuperseded => self.scopes.has(Scope::FlowManage),
            Kind::JobStopped | Kind::JobStuck | Kind::JobRecovered | Kind::JobReminder => {
                self.manages_job(activity)
            }
            Kind::KeyExpiring => self.scopes.has(Scope::KeyManage),
            _ => false,
        }
    }
}

impl EventFilter {
    /// Returns true if the consumer names a type of activities. Others get none.
    #[must_use]
    pub fn has_activities(&self) -> bool {
        self.types
            .iter()
            .any(|kind| matches!(kind, EventType::Activity(_)))
    }

    /// Works like [`EventFilter::hides_actor`] for the client of an activity.
    pub(super) fn hides_client(&self, activity: &Activity<'_>) -> bool {
        activity.account != self.horizon.account.as_ref().map(|account| account.id)
            && self.hides_actor(activity.client.actor, activity.client.name)
    }

    /// Returns the path of an activity from the root, if that contains it. No path needs the root `/`.
    ///
    /// A gap concerns everybody.
    pub(super) fn place_of<'a>(&self, activity: &Activity<'a>) -> Option<Cow<'a, str>> {
        if let Some(own) = self.own_activities {
            if is_login(activity) && activity.account == Some(own.account) {
                return Some("".into());
            }
            own.contain(activity).then_some(())?;
        }
        // The facts of a job or object may name any path below its root.
        let lists_all = |path| {
            self.view
                .as_ref()
                .is_none_or(|view| view.rights_below(path).has(Right::List))
                && self.horizon.admits_all(path)
        };
        match activity.path {
            "" => ((self.root.is_empty() && lists_all("/")) || activity.kind == ActivityKind::HistoryGap)
                .then_some("".into()),
            path => self
                .below_root(path)
                .filter(|_| has_subject(activity) || lists_all(path)),
        }
    }

    /// Returns true if the patterns of the consumer admit an activity, whose root it sees at `root`.
    ///
    /// The event of a job has its own patterns or paths in the fact `paths`, and concerns whatever they may match.
    fn admits(&self, activity: &Activity<'_>, root: &str) -> bool {
        #[derive(Deserialize)]
        struct Facts {
            paths: Vec<String>,
        }
        if has_subject(activity) {
            return root.is_empty() || self.shows_file(activity.path, false);
        }
        if self.paths.is_none() || activity.path.is_empty() || is_login(activity) {
            return true;
        }
        let paths = serde_json::from_str(activity.facts)
            .map_or_else(|_| vec!["**".to_owned()], |facts: Facts| facts.paths);
        paths.iter().any(|pattern| {
            let hint = hint_of(root, pattern);
            let file = hint.name.map(|name| format!("{}/{name}", hint.directory));
            match file.filter(|file| file.strip_prefix(root) == Some(pattern)) {
                Some(file) => self.sees(&file),
                None => self.may_show_below(&hint.directory),
            }
        })
    }
}

/// Next activities that a consumer sees.
#[derive(Debug)]
pub struct ActivityBatch {
    /// Activities in order; empty if the consumer sees none of those that were read.
    pub events: Vec<ClientActivity>,
    /// Position after them, from which the consumer continues.
    pub position: u64,
    /// True if activities after the old position are no longer stored.
    pub has_expired: bool,
    /// True if there are none after `position` yet.
    pub is_at_end: bool,
}

/// Reads the next activities that a consumer sees, at most `max`. It may return none before the end.
///
/// # Errors
///
/// If the tree cannot be read.
pub fn next_activities(
    log: &EventLog,
    association: AssociationId,
    (filter, since_ms): (&EventFilter, i64),
    position: u64,
    max: usize,
) -> Result<ActivityBatch, Error> {
    let dated = filter.dated(log.view().as_ref(), association, i64::MIN)?;
    let since_ms = since_ms.max(dated.horizon.earliest_ms());
    let (count, mut left) = (
        max.clamp(EVENTS_STEP_MIN_COUNT, EVENTS_STEP_MAX_COUNT),
        max.max(1),
    );
    let mut read = position;
    let page = log.read(
        association,
        EventStream::Activities,
        position,
        count,
        |number, record| {
            let activity = Activity::of(record)?;
            if left == 0 {
                return Some(None);
            }
            read = number;
            let filter = &*dated.at(activity.time_ms);
            let is_wanted =
                activity.time_ms >= since_ms && filter.types.contains(&EventType::Activity(activity.kind));
            let path = filter
                .place_of(&activity)
                .filter(|path| is_wanted && filter.admits(&activity, path));
            left -= usize::from(path.is_some());
            Some(path.map(|path| ClientActivity::new(association, number, &activity, (filter, &path), None)))
        },
    )?;
    // A position after the last one is of a `DATA` that an older copy has replaced.
    let read = read.max(position + page.expired).min(page.last);
    Ok(ActivityBatch {
        events: page.events.into_iter().flatten().collect(),
        position: read,
        has_expired: page.expired > 0 || position > page.last,
        is_at_end: read == page.last,
    })
}
