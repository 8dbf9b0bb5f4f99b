//! Tidy: checks the style of code and docs.
//!
//! `baseline.txt` lists the findings from before each check, by file. It may only shrink: a file with more findings
//! fails, and so does one with fewer until `TIDY=update cargo test -p filegrid-journal --test tidy` has updated the
//! list. After a new rule is added, delete the list and run the same command.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod code;
mod source;
mod text;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use source::{Finding, SourceFile, root};

const BASELINE: &str = "tests/tidy/baseline.txt";
const UNTRACKED: [&str; 4] = ["target", ".git", "node_modules", "filegrid-data"];
/// Rules by their names in the baseline. Clippy's `too_many_lines` checks the length of functions.
const RULES: [(&str, Check); 13] = [
    ("opening", text::openings),
    ("first-line", text::first_lines),
    ("line", text::long_lines),
    ("word", text::words),
    ("cell", text::table_cells),
    ("link", text::links),
    ("length", code::file_lengths),
    ("name", code::old_names),
    ("duplicate", code::duplicate_types),
    ("import", code::upward_imports),
    ("undeclared", code::undeclared_files),
    ("ignore", code::ignored_tests),
    ("reader", code::own_readers),
];

/// Returns the findings of a rule in the files of the repository.
type Check = fn(&[SourceFile]) -> Vec<Finding>;
/// Findings by rule and file.
type Counts = BTreeMap<(String, String), usize>;

#[test]
fn code_and_docs_follow_the_rules() {
    let root = root();
    let mut files = Vec::new();
    collect(&root, "", &mut files);
    files.sort_by(|one, other| one.path.cmp(&other.path));
    let mut found: BTreeMap<(String, String), Vec<Finding>> = BTreeMap::new();
    for (rule, check) in RULES {
        for finding in check(&files) {
            let key = (rule.to_owned(), finding.path.clone());
            found.entry(key).or_default().push(finding);
        }
    }
    let baseline = read(&root.join(BASELINE));
    let counts: Counts = found.iter().map(|(key, all)| (key.clone(), all.len())).collect();
    let mut text = String::new();
    for (key, findings) in &found {
        let allowed = baseline.get(key).copied().unwrap_or(0);
        if findings.len() > allowed {
            writeln!(text, "{}: {} findings, {allowed} allowed", key.0, findings.len()).unwrap();
            for Finding { path, line, what } in findings {
                writeln!(text, "  {path}:{line}: {what}").unwrap();
            }
        }
    }
    let is_new = baseline.is_empty() && !root.join(BASELINE).exists();
    assert!(text.is_empty() || is_new, "\n{text}");
    if baseline == counts {
        return;
    }
    assert_eq!(
        std::env::var("TIDY").as_deref(),
        Ok("update"),
        "there are fewer findings than in {BASELINE}: run this test with TIDY=update"
    );
    let lines = counts
        .iter()
        .map(|((rule, file), count)| format!("{rule} {file} {count}\n"));
    std::fs::write(root.join(BASELINE), lines.collect::<String>()).unwrap();
}

/// Adds the Rust and Markdown files below a directory, whose path from the root is `prefix`.
fn collect(directory: &Path, prefix: &str, files: &mut Vec<SourceFile>) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{prefix}{name}");
        if entry.path().is_dir() && !UNTRACKED.contains(&name.as_str()) {
            collect(&entry.path(), &format!("{path}/"), files);
        } else if name.ends_with(".rs") || name.ends_with(".md") {
            // Editors create links and temporary files that cannot be read.
            files.extend(std::fs::read_to_string(entry.path()).map(|text| SourceFile::new(path, text)));
        }
    }
}

fn read(baseline: &Path) -> Counts {
    let text = std::fs::read_to_string(baseline).unwrap_or_default();
    let line = |line: &str| {
        let mut words = line.split(' ');
        let (rule, file) = (words.next()?, words.next()?);
        Some(((rule.to_owned(), file.to_owned()), words.next()?.parse().ok()?))
    };
    text.lines().filter_map(line).collect()
}
