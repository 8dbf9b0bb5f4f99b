//! Rules for comments, messages and docs.

use crate::source::{Finding, Lines, SourceFile, find, root};

/// Maximum length of the first line of a doc comment, in characters.
const FIRST_LINE_MAX: usize = 100;
/// Maximum length of a line, in characters. Rows of tables may be longer.
const LINE_MAX: usize = 120;

/// Finds doc comments whose first line is too long.
pub(crate) fn first_lines(files: &[SourceFile]) -> Vec<Finding> {
    find(files, docs, |text| too_long(text, FIRST_LINE_MAX))
}

/// Finds lines that are too long.
pub(crate) fn long_lines(files: &[SourceFile]) -> Vec<Finding> {
    find(files, SourceFile::lines, |line| {
        too_long(line, LINE_MAX).filter(|_| !line.starts_with('|'))
    })
}

fn too_long(text: &str, max: usize) -> Option<String> {
    let length = text.chars().count();
    (length > max).then(|| format!("{length} characters: {text}"))
}

/// Finds links to files that do not exist, and to headings that are not there.
pub(crate) fn links(files: &[SourceFile]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| !file.is_rust()) {
        for (line, text) in file.lines() {
            for link in text.split("](").skip(1) {
                let target = link.split(')').next().unwrap_or_default();
                if !target.contains("://") && !leads_somewhere(file, target) {
                    findings.push(file.finding(line, target));
                }
            }
        }
    }
    findings
}

fn leads_somewhere(file: &SourceFile, target: &str) -> bool {
    let (path, heading) = target.split_once('#').unwrap_or((target, ""));
    let other = root().join(file.directory()).join(path);
    if path.is_empty() {
        return has_heading(&file.text, heading);
    }
    if heading.is_empty() {
        return other.exists();
    }
    std::fs::read_to_string(other).is_ok_and(|text| has_heading(&text, heading))
}

fn has_heading(text: &str, anchor: &str) -> bool {
    let headings = text.lines().filter(|line| line.starts_with('#'));
    headings
        .map(|line| line.trim_start_matches('#').trim().to_lowercase())
        .any(|heading| {
            let kept = heading
                .chars()
                .filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter));
            kept.collect::<String>().replace(' ', "-") == anchor
        })
}

/// Returns the first lines of doc comments.
fn docs(file: &SourceFile) -> Lines<'_> {
    let mut docs = Lines::new();
    let mut before = "";
    for (number, line) in file.lines() {
        let line = line.trim_start();
        for mark in ["/// ", "//! "] {
            if !before.starts_with(mark.trim_end()) {
                docs.extend(line.strip_prefix(mark).map(|doc| (number, doc)));
            }
        }
        before = line;
    }
    docs
}
