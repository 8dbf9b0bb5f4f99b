//! Paths that a transfer neither copies nor deletes.

use globset::{GlobBuilder, GlobSet};

use crate::split_path;

/// Name of the file with the cursor of `pull --follow`, and prefix of unfinished downloads.
pub(crate) const CURSOR_FILE: &str = ".filegrid-pull";
/// End of the name of an unfinished download.
pub(crate) const UNFINISHED_SUFFIX: &str = ".part";
/// Directory with the journal of `push --move`, and prefix of the files that it is removing.
pub(crate) const JOURNAL_DIRECTORY: &str = ".filegrid-push";

/// The patterns of `--exclude`, which work like those of the API, and the working files of transfers.
pub(crate) struct Excludes(GlobSet);

impl Excludes {
    /// # Errors
    ///
    /// Message with the invalid pattern.
    pub(crate) fn new(patterns: &[String]) -> Result<Self, String> {
        let failed = |error: globset::Error| format!("cannot use --exclude: {error}");
        let mut set = GlobSet::builder();
        for pattern in patterns {
            let pattern = match pattern.trim_end_matches('/') {
                name if !name.contains('/') => format!("/**/{name}"),
                path => format!("/{}", path.trim_start_matches("./").trim_start_matches('/')),
            };
            let glob = GlobBuilder::new(&pattern).literal_separator(true).build();
            set.add(glob.map_err(failed)?);
        }
        set.build().map(Self).map_err(failed)
    }

    pub(crate) fn has_patterns(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns true if a path is excluded, or a directory above it.
    pub(crate) fn covers(&self, mut path: &str) -> bool {
        while !path.is_empty() {
            let (parent, name) = split_path(path);
            if is_unfinished(name) || name == CURSOR_FILE || name.starts_with(JOURNAL_DIRECTORY) {
                return true;
            }
            if self.has_patterns() && self.0.is_match(path) {
                return true;
            }
            path = parent;
        }
        false
    }
}

/// Returns true for the name of an unfinished download.
pub(crate) fn is_unfinished(name: &str) -> bool {
    name.starts_with(CURSOR_FILE) && name.ends_with(UNFINISHED_SUFFIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_at_any_depth_and_paths_from_the_top() {
        let excludes = Excludes::new(&["*.tmp", "/logs/*.gz", "cache/", "a/b"].map(str::to_owned)).unwrap();
        for path in [
            "/x.tmp",
            "/d/x.tmp/y",
            "/logs/1.gz",
            "/d/cache",
            "/a/b/c",
            "/.filegrid-pull",
        ] {
            assert!(excludes.covers(path), "{path}");
        }
        for path in [
            "",
            "/x.tmp2",
            "/d/logs/1.gz",
            "/logs/old/1.gz",
            "/d/a/b",
            "/.filegrid-pulled",
        ] {
            assert!(!excludes.covers(path), "{path}");
        }
        assert!(Excludes::new(&["[".to_owned()]).is_err());
    }
}
