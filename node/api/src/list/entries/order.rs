//! Orders of lists.

use std::cmp::Reverse;

use filegrid_tree::RowRef;
use serde::Deserialize;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum SortField {
    #[default]
    Name,
    Size,
    ModifiedAt,
}

/// Order of a list. Entries with equal size or time are sorted by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SortOrder {
    pub(super) field: SortField,
    pub(super) is_descending: bool,
}

/// Size or time of an entry, or 0, and its name.
pub(super) type SortKey = (i64, String);

/// Place of an entry in a list. All places of a list are of one kind.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SortPlace {
    Ascending(SortKey),
    Descending(Reverse<SortKey>),
}

impl SortPlace {
    pub(super) fn key(&self) -> &SortKey {
        match self {
            Self::Ascending(key) | Self::Descending(Reverse(key)) => key,
        }
    }
}

impl SortOrder {
    /// Returns the letter that marks the order in cursors.
    pub(super) fn letter(self) -> &'static str {
        match (self.field, self.is_descending) {
            (SortField::Name, false) => "n",
            (SortField::Name, true) => "N",
            (SortField::Size, false) => "s",
            (SortField::Size, true) => "S",
            (SortField::ModifiedAt, false) => "m",
            (SortField::ModifiedAt, true) => "M",
        }
    }

    pub(super) fn place(self, name: &str, row: &RowRef<'_>) -> SortPlace {
        let number = match self.field {
            SortField::Name => 0,
            SortField::Size => i64::try_from(row.size()).unwrap_or(i64::MAX),
            SortField::ModifiedAt => row.mtime(),
        };
        self.place_of((number, name.to_owned()))
    }

    pub(super) fn place_of(self, key: SortKey) -> SortPlace {
        if self.is_descending {
            SortPlace::Descending(Reverse(key))
        } else {
            SortPlace::Ascending(key)
        }
    }
}
