//! Rules for files, modules and tests.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{Finding, SourceFile, find};

/// Maximum number of lines of a file, without its unit tests.
const FILE_MAX_LINES: usize = 600;
/// Names of the prelude that a public type must not take.
const PRELUDE: &str = "Box Clone Copy Default Drop Eq Extend Fn FnMut FnOnce From Into Iterator Option Ord PartialEq \
                       PartialOrd Result Send String Sync ToString Vec";

/// Finds files that are too long.
pub(crate) fn file_lengths(files: &[SourceFile]) -> Vec<Finding> {
    let lengths = files.iter().map(|file| (file, file.code().len()));
    let long = lengths.filter(|(_, lines)| *lines > FILE_MAX_LINES);
    long.map(|(file, lines)| file.finding(1, format!("{lines} lines without tests")))
        .collect()
}

/// Finds programs that read text or PEM by themselves, and so miss forms in which people save files.
pub(crate) fn own_readers(files: &[SourceFile]) -> Vec<Finding> {
    const READERS: [&str; 4] = [
        "fs::read_to_string(",
        "from_pem_file(",
        "pem_file_iter(",
        "load_secret_key(",
    ];
    // These read only what the kernel or the program itself has written.
    const EXEMPT: &str = "authority_files.rs init/machine.rs lost_logs.rs hot_files.rs \
        data_version.rs current_dir.rs resource_usage.rs";
    let mut findings = Vec::new();
    for file in files {
        let is_program = ["loadtest", "node", "raft-meta", "tools"]
            .iter()
            .any(|name| file.path.starts_with(name) && file.path.contains("/src/"));
        let is_test = ["tests", "sim"].iter().any(|part| file.path.contains(part));
        if !is_program || is_test || EXEMPT.split(' ').any(|name| file.path.ends_with(name)) {
            continue;
        }
        for (line, text) in file.code() {
            if READERS.iter().any(|reader| text.contains(reader)) && !text.contains("\"/proc/") {
                findings.push(file.finding(
                    line,
                    "use `text_file` or `key_file` of filegrid-common".to_owned(),
                ));
            }
        }
    }
    findings
}

/// Finds public types with the name of another one of the crate, or of one of the prelude.
pub(crate) fn duplicate_types(files: &[SourceFile]) -> Vec<Finding> {
    let mut known = BTreeMap::new();
    let mut findings = Vec::new();
    for file in files {
        let Some((package, _)) = file.path.split_once("/src/") else {
            continue;
        };
        for (line, text) in file.code() {
            let Some(("type", name)) = definition(text) else {
                continue;
            };
            let other = if PRELUDE.split(' ').any(|known| known == name) {
                Some("the prelude")
            } else if text.starts_with("pub ") {
                known.insert((package, name), file.path.as_str())
            } else {
                None
            };
            findings.extend(other.map(|other| file.finding(line, format!("`{name}` is also in {other}"))));
        }
    }
    findings
}

/// Finds source files that no module declares.
pub(crate) fn undeclared_files(files: &[SourceFile]) -> Vec<Finding> {
    let mut declared = BTreeSet::new();
    for file in files {
        for (_, line) in file.lines() {
            if let Some(("mod", name)) = definition(line) {
                declared.insert(format!("{}/{name}.rs", file.directory()));
                declared.insert(format!("{}/{name}.rs", file.path.trim_end_matches(".rs")));
            }
        }
    }
    let has_root = |directory: &str| {
        let roots = ["main", "mod"].map(|name| format!("{directory}/{name}.rs"));
        files.iter().any(|file| roots.contains(&file.path))
    };
    let is_module = |file: &&SourceFile| {
        let is_root = file.path.ends_with("/main.rs") || file.path.ends_with("/lib.rs");
        file.is_rust() && !is_root && (file.path.contains("/src/") || has_root(file.directory()))
    };
    let modules = files.iter().filter(is_module);
    modules
        .filter(|file| !declared.contains(&file.path.replace("/mod.rs", ".rs")))
        .map(|file| file.finding(1, "no module declares this file"))
        .collect()
}

/// Finds ignored tests with a reason that `tests/run` cannot read.
pub(crate) fn ignored_tests(files: &[SourceFile]) -> Vec<Finding> {
    const FORMS: &str =
        "the reason must be `slow`, `needs X, Y`, `takes minutes` or `takes minutes; needs X, Y`";
    find(files, SourceFile::lines, |line| {
        let (before, attribute) = line.split_once("#[ignore")?;
        let is_quoted = before.contains(['"', '`']);
        let reason = attribute
            .strip_prefix(" = \"")
            .and_then(|rest| rest.split_once("\"]"));
        let is_valid = reason.is_some_and(|(reason, _)| is_valid_reason(reason));
        (!is_quoted && !is_valid).then(|| FORMS.to_owned())
    })
}

fn is_valid_reason(reason: &str) -> bool {
    let needs = reason.strip_prefix("takes minutes; ").unwrap_or(reason);
    let needs = needs.strip_prefix("needs ");
    matches!(reason, "slow" | "takes minutes")
        || needs.is_some_and(|needs| needs.split(", ").all(is_valid_need))
}

/// Returns true for `python:MODULE`, `npm:PACKAGE`, and a single name such as that of a program.
fn is_valid_need(need: &str) -> bool {
    let (name, punctuation) = match need.split_once(':') {
        Some(("python", module)) => (module, "._"),
        Some(("npm", package)) => (package, "._-@/"),
        _ => (need, "._-"),
    };
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || punctuation.contains(letter);
    !name.is_empty() && name.chars().all(is_allowed)
}

/// Returns the kind and the name of the item that a line defines.
fn definition(line: &str) -> Option<(&'static str, &str)> {
    if !line.trim_start().starts_with(char::is_alphabetic) {
        return None;
    }
    let mut words = line
        .split(|letter: char| !is_identifier(letter))
        .filter(|word| !word.is_empty());
    let qualifiers = ["pub", "crate", "super", "self", "in", "unsafe"];
    let kind = match words.find(|word| !qualifiers.contains(word))? {
        "struct" | "enum" | "trait" | "type" => "type",
        "mod" => "mod",
        _ => return None,
    };
    Some((kind, words.next()?))
}

fn is_identifier(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

#[test]
fn definitions_are_recognized() {
    assert_eq!(definition("pub(crate) struct Copy<T> {"), Some(("type", "Copy")));
    assert_eq!(definition("pub mod ring;"), Some(("mod", "ring")));
    assert_eq!(definition("// type of a file"), None);
    assert_eq!(definition("let state = 1;"), None);
}

#[test]
fn public_types_have_different_names() {
    let files = [
        SourceFile::new("a/src/x.rs", "pub struct One;\npub(crate) struct Two;\n"),
        SourceFile::new("a/src/y.rs", "pub enum One {}\npub struct Two;\nstruct Copy;\n"),
        SourceFile::new("b/src/y.rs", "pub struct One;\n"),
    ];
    let found = duplicate_types(&files);
    let lines: Vec<_> = found
        .iter()
        .map(|finding| (finding.path.as_str(), finding.line))
        .collect();
    assert_eq!(lines, [("a/src/y.rs", 1), ("a/src/y.rs", 3)]);
}

#[test]
fn modules_are_declared() {
    let files = [
        SourceFile::new("a/src/lib.rs", "mod b;\n"),
        SourceFile::new("a/src/b/mod.rs", "#[path = \"c.rs\"]\nmod c;\n"),
        SourceFile::new("a/src/b/c.rs", ""),
        SourceFile::new("a/src/c.rs", ""),
        SourceFile::new("a/tests/program.rs", ""),
    ];
    let found = undeclared_files(&files);
    assert_eq!(found, [files[3].finding(1, "no module declares this file")]);
}

#[test]
fn ignored_tests_name_their_needs() {
    let count = |attribute: &str| ignored_tests(&[SourceFile::new("a.rs", attribute)]).len();
    let count_for = |reason: &str| count(&format!("#[ignore = \"{reason}\"]"));
    for reason in [
        "slow",
        "takes minutes",
        "needs root, mount.davfs",
        "takes minutes; needs python:moto.server, npm:@uppy/core",
    ] {
        assert_eq!(count_for(reason), 0, "{reason}");
    }
    for reason in [
        "flaky",
        "needs ",
        "needs curl and lftp",
        "needs curl,lftp",
        "needs gem:rails",
        "needs curl; takes minutes",
    ] {
        assert_eq!(count_for(reason), 1, "{reason}");
    }
    assert_eq!(count("#[test] #[ignore] fn a() {}"), 1);
}
