//! Rules for comments, messages and docs.

use crate::source::{Finding, Lines, SourceFile, find, root};

/// Maximum length of the first line of a doc comment, in characters.
const FIRST_LINE_MAX: usize = 100;
/// Maximum length of a line, in characters. Rows of tables may be longer.
const LINE_MAX: usize = 120;
/// Maximum length of a table cell, in words.
const CELL_MAX_WORDS: usize = 25;
/// Words that begin no doc comment, paragraph or message.
const QUESTIONS: [&str; 9] = [
    "what", "who", "whose", "whether", "how", "when", "where", "which", "why",
];

/// Finds doc comments, messages and paragraphs that begin with a question word.
pub(crate) fn openings(files: &[SourceFile]) -> Vec<Finding> {
    let check = |text: &str| {
        let word = text.split(|letter: char| !letter.is_alphabetic()).next()?;
        let is_question = QUESTIONS.contains(&word.to_lowercase().as_str());
        is_question.then(|| text.to_owned())
    };
    let mut findings = find(files, docs, check);
    findings.extend(find(files, messages, check));
    findings.extend(find(files, paragraphs, check));
    findings
}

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

/// Finds table cells with too many words.
pub(crate) fn table_cells(files: &[SourceFile]) -> Vec<Finding> {
    find(files, SourceFile::comments, |line| {
        let cells = line.strip_prefix('|')?.split('|');
        let longest = cells.max_by_key(|cell| cell.split_whitespace().count())?;
        let words = longest.split_whitespace().count();
        (words > CELL_MAX_WORDS).then(|| format!("{words} words: {longest}"))
    })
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

/// Returns string literals of several words.
fn messages(file: &SourceFile) -> Lines<'_> {
    let mut messages = Lines::new();
    for (number, line) in file.lines().into_iter().filter(|_| file.is_rust()) {
        for (at, quote) in line.match_indices('"') {
            let (before, text) = (&line[..at], &line[at + quote.len()..]);
            let text = text.split('"').next().unwrap_or_default();
            if text.contains(' ') && !before.ends_with(['b', '\\']) {
                messages.push((number, text));
            }
        }
    }
    messages
}

/// Returns the first lines of paragraphs and list items of a page.
fn paragraphs(file: &SourceFile) -> Lines<'_> {
    let mut paragraphs = Lines::new();
    let mut before = "";
    for (number, line) in file.lines().into_iter().filter(|_| !file.is_rust()) {
        let line = line.trim_start();
        if (before.is_empty() || line.starts_with("- ")) && !line.starts_with(['#', '|', '!']) {
            let text = line.trim_start_matches(|letter: char| !letter.is_alphabetic());
            paragraphs.push((number, text));
        }
        before = line;
    }
    paragraphs
}

#[test]
fn texts_do_not_begin_with_a_question_word() {
    let code = "/// Whether it runs.\n/// How it runs.\nwarn!(\"who is it\", b\"who is it\", \"who\");";
    let page =
        "# Why\n\nWhere it is\nwhere it was\n\n- **When** it is\n\n```sh\n\nwhich sh\n```\n\nIt is there.";
    let files = [SourceFile::new("a.rs", code), SourceFile::new("a.md", page)];
    let lines: Vec<_> = openings(&files)
        .into_iter()
        .map(|finding| (finding.path, finding.line))
        .collect();
    let expected = [("a.rs", 1), ("a.rs", 3), ("a.md", 3), ("a.md", 6)];
    assert_eq!(lines, expected.map(|(path, line)| (path.to_owned(), line)));
}
