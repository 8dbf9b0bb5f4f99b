//! Tidy: checks the style of code and docs.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod code;
mod source;
mod text;

use std::fmt::Write as _;
use std::path::Path;

use source::{Finding, SourceFile, root};

const UNTRACKED: [&str; 4] = ["target", ".git", "node_modules", "filegrid-data"];
/// Rules with their names. Clippy's `too_many_lines` checks the length of functions.
const RULES: [(&str, Check); 8] = [
    ("first-line", text::first_lines),
    ("line", text::long_lines),
    ("link", text::links),
    ("length", code::file_lengths),
    ("duplicate", code::duplicate_types),
    ("undeclared", code::undeclared_files),
    ("ignore", code::ignored_tests),
    ("reader", code::own_readers),
];

/// Returns the findings of a rule in the files of the repository.
type Check = fn(&[SourceFile]) -> Vec<Finding>;

#[test]
fn code_and_docs_follow_the_rules() {
    let root = root();
    let mut files = Vec::new();
    collect(&root, "", &mut files);
    files.sort_by(|one, other| one.path.cmp(&other.path));
    let mut text = String::new();
    for (rule, check) in RULES {
        for Finding { path, line, what } in check(&files) {
            writeln!(text, "{path}:{line}: {rule}: {what}").unwrap();
        }
    }
    assert!(text.is_empty(), "\n{text}");
}

/// README's `cargo run` fails if no package, or more than one, names a default program.
#[test]
fn only_the_node_is_a_default_program() {
    let mut metadata = std::process::Command::new(env!("CARGO"));
    metadata.args(["metadata", "--no-deps", "--offline", "--format-version=1"]);
    let printed = String::from_utf8(metadata.current_dir(root()).output().unwrap().stdout).unwrap();
    let defaults = printed.split(r#""default_run":""#).skip(1);
    let defaults: Vec<_> = defaults.filter_map(|rest| rest.split('"').next()).collect();
    assert_eq!(defaults, ["filegrid"]);
}

/// Cargo gives a library the published `rsa` if it asks for a feature that `node/sftp/rsa` lacks.
#[test]
fn the_ssh_libraries_use_the_wrapper_of_rsa() {
    let lock = std::fs::read_to_string(root().join("Cargo.lock")).unwrap();
    for library in ["russh", "ssh-key"] {
        let name = format!("name = \"{library}\"");
        let versions: Vec<_> = lock
            .split("[[package]]")
            .filter(|entry| entry.contains(&name))
            .collect();
        assert!(
            !versions.is_empty() && versions.iter().all(|entry| entry.contains("\"rsa 0.10.999\"")),
            "{library} bypasses node/sftp/rsa; give that crate the version and the features that {library} asks for"
        );
    }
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

/// The web client, the docs and their examples cannot import the node's list.
#[test]
fn each_copy_of_the_temporary_names_is_complete() {
    let read = |path: &str| std::fs::read_to_string(root().join(path)).unwrap();
    let source = read("node/files/src/temporary_names.rs");
    let constants = source.lines().filter(|line| line.starts_with("const "));
    let texts = constants.flat_map(|line| line.split('"').skip(1).step_by(2));
    let words = Vec::from_iter(texts.map(|text| text.trim_matches(['.', '*'])));
    assert!(words.contains(&"writing"), "{words:?}");
    for path in [
        "node/web/assets/manage/common_settings.js",
        "docs/api/events.md",
        "docs/guides/react-to-uploads.js",
        "docs/guides/react-to-uploads.py",
    ] {
        let text = read(path);
        let copy = text.lines().find(|line| line.contains("crdownload")).unwrap();
        assert!(words.iter().all(|word| copy.contains(word)), "{path}: {copy}");
    }
}
