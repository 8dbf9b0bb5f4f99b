//! Page of a list, as the REST API returns it.

use serde::Serialize;

/// Page of a list.
#[derive(Debug, Serialize)]
pub struct Page<T> {
    /// Items, in the order of the list.
    pub items: Vec<T>,
    /// Position of the next page; `None` on the last one.
    pub cursor: Option<String>,
}

impl<T> Page<T> {
    /// Returns the only page of a list.
    #[must_use]
    pub fn whole(items: Vec<T>) -> Self {
        Self { items, cursor: None }
    }
}
