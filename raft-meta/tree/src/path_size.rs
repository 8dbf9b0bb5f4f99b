//! Depth and length of paths.

use crate::{PATH_MAX_BYTES, PATH_MAX_DEPTH, PathError};

/// Depth and length of a path, or an upper bound of several paths.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PathSize {
    /// Number of names.
    pub depth: usize,
    /// Bytes of the names, each with a slash.
    pub bytes: usize,
}

impl PathSize {
    /// Limits of a new path.
    pub(crate) const LIMIT: Self = Self {
        depth: PATH_MAX_DEPTH,
        bytes: PATH_MAX_BYTES,
    };
    /// Limits that every path keeps.
    pub(crate) const UNLIMITED: Self = Self {
        depth: usize::MAX,
        bytes: usize::MAX,
    };

    /// Returns the size with one more name of this length.
    #[must_use]
    pub fn with_name(self, name_bytes: usize) -> Self {
        self.plus(Self {
            depth: 1,
            bytes: 1 + name_bytes,
        })
    }

    /// Returns the size of two paths that are joined.
    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            depth: self.depth.saturating_add(other.depth),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    /// Returns the size without that of a path above.
    pub(crate) fn minus(self, above: Self) -> Self {
        Self {
            depth: self.depth.saturating_sub(above.depth),
            bytes: self.bytes.saturating_sub(above.bytes),
        }
    }

    /// Returns the greater depth and the greater length of two sizes.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self {
            depth: self.depth.max(other.depth),
            bytes: self.bytes.max(other.bytes),
        }
    }

    /// Refuses a size that exceeds `limit`, whose parts are those of [`Self::LIMIT`] or unlimited.
    pub(crate) fn check(self, limit: Self) -> Result<(), PathError> {
        if self.bytes > limit.bytes {
            return Err(PathError::TooLong);
        }
        if self.depth > limit.depth {
            return Err(PathError::TooDeep);
        }
        Ok(())
    }
}
