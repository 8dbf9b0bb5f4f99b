//! Lists of path patterns, such as `*.pdf` and `/inbox/**`.
//!
//! A pattern without `/` matches a name at any depth, and one with `/` a path from the root. Paths are given without
//! their first `/`, so the root is empty.

use super::glob::{Glob, GlobMatcher};
use crate::limits::{PATTERNS_MAX_BYTES, WILDCARDS_MAX_COUNT};

/// Directories of a pattern that are distinguished. All paths below the last one may match.
const DEPTH_MAX: usize = 50;

/// Effects of patterns on a path and on those below it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct PatternMatch {
    /// The path matches.
    pub(super) path: bool,
    /// All paths below it match.
    pub(super) all_below: bool,
    /// Paths below it may match because of the directories in which they are.
    pub(super) some_below: bool,
}

impl PatternMatch {
    const PATH: Self = Self {
        path: true,
        all_below: false,
        some_below: false,
    };
    const ALL_BELOW: Self = Self {
        path: false,
        all_below: true,
        some_below: false,
    };
    const SOME_BELOW: Self = Self {
        path: false,
        all_below: false,
        some_below: true,
    };

    fn or(self, other: Self) -> Self {
        Self {
            path: self.path || other.path,
            all_below: self.all_below || other.all_below,
            some_below: self.some_below || other.some_below,
        }
    }
}

/// A compiled list of patterns.
#[derive(Debug)]
pub(super) struct PathPatterns {
    rules: Vec<Rule>,
    has_names: bool,
}

impl PathPatterns {
    /// Compiles patterns.
    ///
    /// If `with_contents` is true, a pattern that matches a directory also matches everything below it.
    ///
    /// # Errors
    ///
    /// Names the first invalid pattern and what is wrong with it.
    pub(super) fn new(patterns: &[impl AsRef<str>], with_contents: bool) -> Result<Self, String> {
        let bytes = patterns.iter().flat_map(|pattern| pattern.as_ref().bytes());
        if bytes.clone().count() > PATTERNS_MAX_BYTES {
            return Err(format!(
                "the patterns are too long: use fewer, with at most {PATTERNS_MAX_BYTES} bytes together"
            ));
        }
        if bytes.filter(|byte| b"*{,".contains(byte)).count() > WILDCARDS_MAX_COUNT {
            return Err(format!(
                "the patterns have more than {WILDCARDS_MAX_COUNT} wildcards: use fewer"
            ));
        }
        let (mut rules, mut has_names) = (Vec::new(), false);
        for pattern in patterns.iter().map(AsRef::as_ref) {
            let added = if pattern.contains('/') {
                add_path(&mut rules, pattern, with_contents)
            } else {
                has_names = true;
                add_name(&mut rules, pattern, with_contents)
            };
            added.map_err(|error| format!("the pattern {pattern:?} is invalid: {error}"))?;
        }
        Ok(Self { rules, has_names })
    }

    /// Returns true if some patterns match names at any depth.
    pub(super) fn has_names(&self) -> bool {
        self.has_names
    }

    /// Returns the bytes that the list occupies.
    pub(super) fn memory_bytes(&self) -> usize {
        let rules = self.rules.iter();
        rules
            .map(|(glob, _)| size_of::<Rule>() + glob.memory_bytes())
            .sum()
    }

    /// Returns true if a path itself matches.
    pub(super) fn contains(&self, path: &str) -> bool {
        let mut matcher = GlobMatcher::new(path);
        let mut rules = self.rules.iter();
        rules.any(|(glob, effect)| effect.path && matcher.matches(glob))
    }

    /// Returns all effects on a path.
    pub(super) fn matches(&self, path: &str) -> PatternMatch {
        let (mut matcher, mut found) = (GlobMatcher::new(path), PatternMatch::default());
        for (glob, effect) in &self.rules {
            if found.or(*effect) != found && matcher.matches(glob) {
                found = found.or(*effect);
            }
        }
        found
    }
}

/// Glob, with its effect on paths that match it.
type Rule = (Glob, PatternMatch);

fn add_name(rules: &mut Vec<Rule>, pattern: &str, with_contents: bool) -> Result<(), String> {
    if pattern.is_empty() {
        return Err("it is empty".to_owned());
    }
    // Checks the pattern alone, so that an error does not describe the longer one below.
    Glob::parse(pattern)?;
    if with_contents {
        let effect = PatternMatch::PATH.or(PatternMatch::ALL_BELOW);
        rules.push((Glob::parse(&format!("**/{pattern}{{,/**}}"))?, effect));
    } else {
        rules.push((Glob::parse(&format!("**/{pattern}"))?, PatternMatch::PATH));
    }
    Ok(())
}

fn add_path(rules: &mut Vec<Rule>, pattern: &str, with_contents: bool) -> Result<(), String> {
    let path = pattern.strip_prefix('/').unwrap_or(pattern);
    // A directory with a slash at its end means what is in it.
    let path = if path.is_empty() || path.ends_with('/') {
        format!("{path}**")
    } else {
        path.to_owned()
    };
    let glob = Glob::parse(&path)?;
    if path == "**" {
        rules.push((glob, PatternMatch::PATH.or(PatternMatch::ALL_BELOW)));
        return Ok(());
    }
    if let Some(directory) = path.strip_suffix("/**") {
        rules.push((glob, PatternMatch::PATH));
        rules.push((
            Glob::parse(&format!("{directory}{{,/**}}"))?,
            PatternMatch::ALL_BELOW,
        ));
    } else if with_contents {
        let effect = PatternMatch::PATH.or(PatternMatch::ALL_BELOW);
        rules.push((Glob::parse(&format!("{path}{{,/**}}"))?, effect));
    } else {
        rules.push((glob, PatternMatch::PATH));
    }
    rules.push((Glob::parse(&directories_of(&path))?, PatternMatch::SOME_BELOW));
    Ok(())
}

/// Returns a pattern for the directories, the root among them, below which another pattern may match.
///
/// It is `{,a{,/b}}` for `a/b/c`. A component with alternatives or a set counts as `**`, since it may contain a `/`.
fn directories_of(pattern: &str) -> String {
    let (mut directories, mut depth) = (String::new(), 0);
    let above = pattern.rsplit_once('/').map_or("", |(above, _)| above);
    for component in above.split('/').filter(|_| !above.is_empty()) {
        let is_simple = !component.contains("**") && !component.contains(['{', '}', '[', ']', ',', '\\']);
        if depth == 0 && !is_simple {
            return "**".to_owned();
        }
        directories += if depth == 0 { "{," } else { "{,/" };
        depth += 1;
        if !is_simple || depth == DEPTH_MAX {
            directories += "**";
            break;
        }
        directories += component;
    }
    directories + &"}".repeat(depth)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, path: &str) -> bool {
        PathPatterns::new(&[pattern], false).unwrap().contains(path)
    }

    #[test]
    fn names_match_at_any_depth_and_paths_from_the_root() {
        for (pattern, path, expected) in [
            ("*.pdf", "a.pdf", true),
            ("*.pdf", "x/y/a.pdf", true),
            ("*.pdf", "a.pdf/x", false),
            ("a", "x/a", true),
            ("a", "x/ba", false),
            ("a?c", "abc", true),
            ("x{1,2}", "d/x2", true),
            ("a,b", "a,b", true),
            ("/a", "a", true),
            ("/a", "x/a", false),
            ("/*.pdf", "a.pdf", true),
            ("/*.pdf", "x/a.pdf", false),
            ("in/*", "in/a", true),
            ("in/*", "in/a/b", false),
            ("/in/**", "in/a/b", true),
            ("/in/**", "in", false),
            ("/in/", "in/a/b", true),
            ("/a/**/b", "a/b", true),
            ("/a/**/b", "a/x/y/b", true),
            ("**/b/*", "x/b/c", true),
            ("/", "a/b", true),
            ("/**", "a/b", true),
            ("/a{,/b}/c", "a/b/c", true),
        ] {
            assert_eq!(matches(pattern, path), expected, "{pattern} {path}");
        }
    }

    #[test]
    fn invalid_patterns_are_named() {
        for pattern in ["", "[", "a{", "/a}", "/a/[b-a]", "a\\"] {
            let error = PathPatterns::new(&["*", pattern], true).unwrap_err();
            assert!(error.contains(&format!("{pattern:?}")), "{error}");
        }
        let wild = vec!["*a".repeat(10); 26];
        assert!(PathPatterns::new(&wild[..25], true).is_ok());
        assert!(PathPatterns::new(&wild, true).unwrap_err().contains("256"));
        let long = vec!["/a".repeat(2000); 50];
        assert!(PathPatterns::new(&long, true).unwrap_err().contains("too long"));
    }

    #[test]
    fn directories_tell_what_may_match_below_them() {
        let below = |pattern: &str, directory: &str| {
            let found = PathPatterns::new(&[pattern], false).unwrap().matches(directory);
            (found.all_below, found.some_below)
        };
        for (pattern, directory, expected) in [
            ("/in/**", "", (false, true)),
            ("/in/**", "in", (true, true)),
            ("/in/**", "in/a/b", (true, false)),
            ("/in/**", "other", (false, false)),
            ("/**", "x", (true, false)),
            ("/in/*/x.jpg", "in", (false, true)),
            ("/in/*/x.jpg", "in/1", (false, true)),
            ("/in/*/x.jpg", "in/1/2", (false, false)),
            ("/in/*", "in/1", (false, false)),
            ("/a/**/b", "a/x/y", (false, true)),
            ("/a/{b/c,d}/e", "a/b/c", (false, true)),
            ("/a/{b/c,d}/e", "b", (false, false)),
            ("{a,b}/c", "x", (false, true)),
            ("/a", "", (false, true)),
            ("/a", "a", (false, false)),
            ("*.pdf", "a", (false, false)),
        ] {
            assert_eq!(below(pattern, directory), expected, "{pattern} {directory}");
        }
    }

    #[test]
    fn an_excluded_directory_excludes_what_is_below_it() {
        let patterns = PathPatterns::new(&["*.tmp", "/old"], true).unwrap();
        for path in ["a.tmp", "a.tmp/b", "x/a.tmp/b/c", "old", "old/a"] {
            assert!(patterns.matches(path).path, "{path}");
            assert!(patterns.matches(path).all_below, "{path}");
        }
        for path in ["a.tmp2/b", "older", "x/old"] {
            assert!(!patterns.matches(path).path, "{path}");
        }
    }
}
