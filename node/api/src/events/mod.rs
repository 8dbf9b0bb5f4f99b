//! `/events`: the change feed.

pub(crate) mod feed;
pub(crate) mod streams;
