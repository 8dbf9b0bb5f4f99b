//! `/events`: the change feed.

pub(crate) mod feed;
