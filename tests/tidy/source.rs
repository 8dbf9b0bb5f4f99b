//! Files of the repository, and the lines of them that rules check.

use std::path::{Path, PathBuf};

/// Numbered lines, from 1.
pub(crate) type Lines<'a> = Vec<(usize, &'a str)>;

/// A Rust or Markdown file.
pub(crate) struct SourceFile {
    /// Path from the root of the repository.
    pub(crate) path: String,
    /// Content.
    pub(crate) text: String,
}

/// A place that breaks a rule.
#[derive(Debug, PartialEq)]
pub(crate) struct Finding {
    /// Path of the file.
    pub(crate) path: String,
    /// Line number, from 1.
    pub(crate) line: usize,
    /// Text that breaks the rule, or the reason.
    pub(crate) what: String,
}

impl SourceFile {
    pub(crate) fn new(path: impl Into<String>, text: impl Into<String>) -> Self {
        Self {
            path: path.into(),
            text: text.into(),
        }
    }

    pub(crate) fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    /// Returns the path without the file name.
    pub(crate) fn directory(&self) -> &str {
        self.path.rsplit_once('/').map_or("", |(directory, _)| directory)
    }

    pub(crate) fn finding(&self, line: usize, what: impl Into<String>) -> Finding {
        Finding {
            path: self.path.clone(),
            line,
            what: what.into(),
        }
    }

    /// Returns all lines of a Rust file, or those of a page without examples and generated text.
    pub(crate) fn lines(&self) -> Lines<'_> {
        let (mut is_example, mut is_generated) = (false, false);
        let mut lines = Lines::new();
        for (index, line) in self.text.lines().enumerate() {
            if !self.is_rust() && line.trim_start().starts_with("```") {
                is_example = !is_example;
            } else if !self.is_rust() && line.starts_with("<!-- ") {
                is_generated = !line.starts_with("<!-- /");
            } else if !is_example && !is_generated {
                lines.push((index + 1, line));
            }
        }
        lines
    }

    /// Returns the lines of a Rust file before its unit tests.
    pub(crate) fn code(&self) -> Lines<'_> {
        let lines = self.lines().into_iter().filter(|_| self.is_rust());
        lines.take_while(|(_, line)| *line != "mod tests {").collect()
    }
}

/// Collects what `check` reports for the lines that `select` returns.
pub(crate) fn find(
    files: &[SourceFile],
    select: fn(&SourceFile) -> Lines<'_>,
    check: impl Fn(&str) -> Option<String>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in files {
        for (line, text) in select(file) {
            findings.extend(check(text).map(|what| file.finding(line, what)));
        }
    }
    findings
}

/// Returns the root of the repository.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}
