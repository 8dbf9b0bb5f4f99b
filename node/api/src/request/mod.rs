//! Parsers of the bodies and queries of requests.

pub(crate) mod body;
pub(crate) mod field_names;
mod form;
pub(crate) mod json;
pub(crate) mod pages;
pub(crate) mod path_lists;
pub(crate) mod query;
