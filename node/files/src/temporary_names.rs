//! Names under which clients upload a file before they rename it.
//!
//! The tidy test keeps the copies in the web client and in the docs equal to this list.

/// Beginning that lftp uses.
const BEGINNING: &str = ".in.";
/// Ending of rclone, which puts a dot and eight random characters before it.
const PARTIAL: &str = ".partial";
const ENDINGS: [&str; 6] = [PARTIAL, ".filepart", ".part", ".tmp", ".writing", ".crdownload"];
/// Patterns of files that belong to the system of the client, and never get another name.
const OF_SYSTEMS: [&str; 3] = ["~*", "._*", ".DS_Store"];

/// Returns the patterns that events, webhooks, flows and mirrors exclude by default.
pub(crate) fn excluded_patterns() -> Vec<String> {
    let mut patterns = Vec::from(ENDINGS.map(|ending| format!("*{ending}")));
    patterns.push(format!("{BEGINNING}*"));
    patterns.extend(OF_SYSTEMS.map(str::to_owned));
    patterns
}

/// Returns the names that a temporary name may stand for, and none for another name.
pub(crate) fn final_names(name: &str) -> impl Iterator<Item = &str> {
    let stem = ENDINGS.iter().find_map(|ending| name.strip_suffix(ending));
    let of_rclone = name.strip_suffix(PARTIAL).and_then(|stem| stem.rsplit_once('.'));
    let of_rclone = of_rclone.and_then(|(stem, random)| (random.len() == 8).then_some(stem));
    [name.strip_prefix(BEGINNING), stem, of_rclone]
        .into_iter()
        .flatten()
}
