//! Tests of the two promises in `CHANGELOG.md`: programs keep working, and stored data opens whole.
//!
//! 1. The programs of a release take the steps of `fill.tour`. The fixture keeps the files that they leave.
//! 2. They take the steps of `check.tour` on a copy of these files. The fixture keeps the facts of each reply.
//! 3. This version takes the same steps on another copy. It must show all these facts, but those of `exceptions.txt`.
//!
//! With `FILEGRID_RECORD=COMMIT`, the test builds that commit and records its fixture first.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use filegrid_common::cluster_version::Level;
use filegrid_common::registry::Row;
use filegrid_harness::built_programs;
use serde::{Deserialize, Serialize};

use crate::upgrade::changelog::{has_upgrade_note, last_before, last_version, releases};
use crate::upgrade::facts::{Facts, Observed};
use crate::upgrade::fixture::{Fixture, beside_tests};
use crate::upgrade::release_programs;
use crate::upgrade::tour::{Tour, parse_steps};

/// Configuration files that releases ship. Fixtures have them below `shipped/`.
const SHIPPED: [&str; 4] = [
    "node/filegrid.toml",
    "raft-meta/filegrid-meta.toml",
    "packaging/image/filegrid.toml",
    "packaging/image/filegrid-meta.toml",
];

#[test]
#[ignore = "slow"]
fn data_and_interfaces_of_each_release_are_kept() {
    let mut commits = releases();
    if let Ok(commit) = std::env::var("FILEGRID_RECORD") {
        let programs = release_programs::build(&commit, "FILEGRID_RECORD_PROGRAMS");
        let (fixture, refused) = record(&programs, |path| read_from_commit(&commit, path));
        println!("{commit} does not offer:\n{}", refused.join("\n"));
        fixture.save(&commit);
        // `packaging/release` adds the commit to the changelog only after this test has passed.
        if !commits.contains(&commit) {
            commits.push(commit);
        }
    }
    let exceptions = exceptions();
    let (mut used, mut report) = (BTreeSet::new(), Vec::new());
    let fixtures: Vec<_> = commits.iter().map(|commit| Fixture::load(commit)).collect();
    let replays: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = fixtures
            .iter()
            .map(|fixture| scope.spawn(|| replay(fixture)))
            .collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    for (commit, steps) in commits.iter().zip(replays) {
        for (step, missing, reply) in steps {
            let mut broken = Vec::new();
            for fact in missing
                .into_iter()
                .filter(|fact| !is_outlived(&step, fact, &reply))
            {
                let line = format!("{commit} {step} => {fact}");
                match exceptions.iter().find(|pattern| is_match(pattern, &line)) {
                    Some(pattern) => drop(used.insert(pattern)),
                    None => broken.push(fact),
                }
            }
            if !broken.is_empty() {
                let first = &broken[..broken.len().min(12)];
                report.push(format!(
                    "{commit} {step}\n    lacks {first:?}\n    got {}",
                    excerpt(&reply)
                ));
            }
        }
    }
    let unused = exceptions.iter().filter(|pattern| !used.contains(pattern));
    report.extend(unused.map(|pattern| format!("exceptions.txt: remove {pattern}, which does not occur")));
    assert!(report.is_empty(), "\n{}", report.join("\n"));
}

/// A step that fails unnoticed would be missing in the fixture of the next release.
#[test]
#[ignore = "slow"]
fn this_version_offers_all_steps_of_the_tours() {
    let read = |path: &str| std::fs::read(beside_tests("../..").join(path)).ok();
    let (_, mut refused) = record(built_programs::directory(), read);
    refused.retain(|step| !step.contains(" | unless ") && !step.contains(" | historic"));
    assert!(refused.is_empty(), "\n{}", refused.join("\n"));
}

/// Members of both versions must write the same JSON: they compare checksums of the rows.
#[test]
#[ignore = "slow"]
fn rows_of_the_last_version_are_written_unchanged() {
    #[derive(Serialize, Deserialize)]
    struct StoredRegistry {
        format: u32,
        rows: Vec<Row>,
    }
    // A cluster keeps the earlier level until its version is raised.
    for commit in [last_version(), last_before(Level::OWN)] {
        let home = Fixture::load(&commit).unpack();
        let text = std::fs::read_to_string(home.path().join("data/registry.json")).unwrap();
        let registry: StoredRegistry = serde_json::from_str(&text).unwrap();
        assert_eq!(serde_json::to_string_pretty(&registry).unwrap(), text);
    }
}

/// Records the fixture of some programs. Also returns the steps that they refuse, with the reasons.
fn record(programs: &Path, read_shipped: impl Fn(&str) -> Option<Vec<u8>>) -> (Fixture, Vec<String>) {
    let home = tempfile::tempdir().unwrap();
    for name in SHIPPED {
        let path = home.path().join("shipped").join(name);
        if let Some(text) = read_shipped(name) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
    }
    let (mut fixture, mut refused) = (Fixture::default(), Vec::new());
    let mut tour = Tour::new(programs, home.path(), BTreeMap::new());
    take_all(&mut tour, "fill.tour", &mut refused);
    fixture.variables.clone_from(&tour.variables);
    drop(tour);
    fixture.pack(home.path(), Path::new(""));
    assert!(
        !fixture.contains(home.path().to_str().unwrap()),
        "a file has a path of this machine"
    );

    let copy = fixture.unpack();
    let mut tour = Tour::new(programs, copy.path(), fixture.variables.clone());
    fixture.steps = take_all(&mut tour, "check.tour", &mut refused);
    (fixture, refused)
}

/// Takes the steps of a file, and returns those that succeed, with their facts.
fn take_all(tour: &mut Tour, file: &str, refused: &mut Vec<String>) -> Vec<(String, Facts)> {
    let mut offered = Vec::new();
    for step in parse_steps(&std::fs::read_to_string(beside_tests(file)).unwrap()) {
        match tour.take(&step) {
            Ok(observed) if observed.is_success => offered.push((step, observed.shape)),
            Ok(observed) => refused.push(format!("{file}: {step}\n    {}", excerpt(&observed.text))),
            Err(error) => refused.push(format!("{file}: {step}\n    {error}")),
        }
    }
    offered
}

/// Takes the steps of a fixture with this version. Returns each with its missing facts and its reply.
fn replay(fixture: &Fixture) -> Vec<(String, Vec<String>, String)> {
    let home = fixture.unpack();
    let mut tour = Tour::new(
        built_programs::directory(),
        home.path(),
        fixture.variables.clone(),
    );
    let mut results = Vec::new();
    for (step, facts) in &fixture.steps {
        let observed = tour.take(step).unwrap_or_else(|error| Observed {
            text: error.to_string(),
            ..Observed::default()
        });
        let missing = facts.difference(&observed.shape);
        // Where a list has become a page, its items keep their fields.
        let is_in_page = |fact: &String| observed.shape.contains(&fact.replacen("$[]", "$.items[]", 1));
        let is_paged = step.starts_with("GET /admin/");
        // A job may notice a change before or after the reply, and then clears fields of its status.
        let is_cleared = |fact: &String| step.starts_with("PATCH ") && observed.has_cleared_status(fact);
        let mut missing: Vec<_> = missing
            .filter(|fact| !(is_cleared(fact) || (is_paged && is_in_page(fact))))
            .cloned()
            .collect();
        if !observed.is_success {
            missing.push("success".to_owned());
        }
        results.push((step.clone(), missing, observed.text));
        // Each later step would fail for the same reason.
        if step.starts_with("start ") && !observed.is_success {
            break;
        }
    }
    results
}

/// Returns the patterns of `exceptions.txt`. Asserts that the changelog has the note of each.
fn exceptions() -> Vec<String> {
    let text = std::fs::read_to_string(beside_tests("exceptions.txt")).unwrap();
    let mut patterns = Vec::new();
    for line in text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        match line.strip_prefix("    ") {
            Some(pattern) => patterns.push(pattern.to_owned()),
            None => assert!(has_upgrade_note(line), "Upgrade in CHANGELOG.md lacks {line:?}"),
        }
    }
    patterns
}

/// Returns true if a fact held only while the fixture was new.
///
/// The check of a backup fails once its installation has been silent for long, with the recording release too.
fn is_outlived(step: &str, fact: &str, reply: &str) -> bool {
    step == "run ${restore} --check"
        && reply.contains("the backup has stopped: it is complete only until")
        && ["exit status: 0", "success"].contains(&fact)
}

/// Returns true if a text fits a pattern in which `*` stands for any text.
fn is_match(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    text.strip_prefix(start).is_some_and(|text| {
        let mut ends = text.char_indices().map(|(index, _)| &text[index..]).chain([""]);
        ends.any(|end| is_match(rest, end))
    })
}

/// Returns the beginning of a reply, without the header fields of HTTP.
fn excerpt(reply: &str) -> String {
    let text = match reply.split_once("\r\n\r\n") {
        Some((head, body)) => format!("{} {body}", head.lines().next().unwrap()),
        None => reply.to_owned(),
    };
    let readable = text
        .trim_end()
        .chars()
        .filter(|letter| !letter.is_control() || *letter == '\n');
    readable.take(600).collect()
}

fn read_from_commit(commit: &str, path: &str) -> Option<Vec<u8>> {
    let mut git = Command::new("git");
    git.current_dir(beside_tests("")).arg("show");
    let output = git.arg(format!("{commit}:{path}")).output().unwrap();
    output.status.success().then_some(output.stdout)
}
