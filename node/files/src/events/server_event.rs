//! Events without a sequence, and messages of the server itself, in the form that clients receive.

use filegrid_common::calendar;
use filegrid_store::Notice;
use filegrid_tree::AssociationId;
use serde::Serialize;

/// Event without a file. Its JSON is a CloudEvents 1.0 object and a Standard Webhooks payload.
#[derive(Debug, Serialize)]
pub struct ServerEvent<'a, T> {
    specversion: &'static str,
    id: &'a str,
    source: String,
    r#type: &'a str,
    time: String,
    timestamp: String,
    data: T,
}

impl<'a, T> ServerEvent<'a, T> {
    /// Creates an event of an association. `time_ms` is in Unix milliseconds.
    #[must_use]
    pub fn new(association: AssociationId, id: &'a str, kind: &'a str, time_ms: i64, data: T) -> Self {
        let time = calendar::rfc3339(time_ms);
        Self {
            specversion: "1.0",
            id,
            source: format!("/associations/{association}"),
            r#type: kind,
            timestamp: time.clone(),
            time,
            data,
        }
    }
}

impl<'a> ServerEvent<'a, &'a serde_json::Value> {
    /// Returns an event without a sequence as clients see it.
    #[must_use]
    pub fn of(notice: &'a Notice) -> Self {
        let association = notice.association;
        Self::new(association, &notice.id, notice.kind, notice.time_ms, &notice.data)
    }
}
