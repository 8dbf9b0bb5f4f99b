//! `/api/list`: listings of the tree.

mod dirs;
pub(crate) mod entries;
mod files;
pub(crate) mod tree;
