//! Events: the change feed, the history, and activities that other nodes send.

mod csv;
mod feed;
mod history;
mod relayed;
mod traffic;

pub(crate) use self::history::{HISTORY_QUERY, HistoryRequest, HistorySource, OPERATOR_HISTORY_QUERY};
pub(crate) use self::relayed::ACTIVITIES_PATH;
pub use self::relayed::send_activities;
pub(crate) use self::traffic::{OPERATOR_TRAFFIC_QUERY, TRAFFIC_QUERY};
