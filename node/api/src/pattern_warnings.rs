//! Warnings about valid patterns that probably match none of the files that their author means.

use filegrid_common::registry::{Account, Row, Webhook};
use serde_json::Value;

use crate::resources::Fields;

/// Longest text after a dot that looks like an ending, and not like the name of a hidden file.
const ENDING_MAX_BYTES: usize = 4;
/// Usual names that look like endings.
const HIDDEN_NAMES: [&str; 6] = [".env", ".git", ".hg", ".idea", ".ssh", ".svn"];

/// Returns the warnings about the allowed and denied names of an account.
pub(crate) fn of_account(account: &Account) -> Vec<String> {
    let rules = &account.restrictions;
    let patterns = rules.allowed_names.iter().chain(&rules.denied_names);
    patterns
        .filter_map(|pattern| warning_about(pattern).or_else(|| warning_about_name(pattern)))
        .collect()
}

/// Returns a warning that only applies to accounts, whose patterns never match directories.
fn warning_about_name(pattern: &str) -> Option<String> {
    let braced = pattern
        .strip_prefix("*.{")
        .and_then(|rest| rest.strip_suffix('}'));
    let ending = braced.unwrap_or(pattern);
    (is_ending(ending) && ending.to_lowercase() == ending).then(|| {
        format!("the pattern {pattern:?} does not match the ending .{ending}; write *.{ending} for that")
    })
}

fn is_ending(text: &str) -> bool {
    (1..=ENDING_MAX_BYTES).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// Returns the warnings about the paths of a webhook.
pub(crate) fn of_webhook(webhook: &Webhook) -> Vec<String> {
    let patterns = webhook.paths.iter().chain(webhook.exclude.iter().flatten());
    patterns.map(String::as_str).filter_map(warning_about).collect()
}

/// Returns the warnings about the settings of a flow, mirror, retention rule or expectation.
pub(crate) fn of_settings(settings: &Fields) -> Vec<String> {
    // Share links have `paths` too, but those are no patterns.
    let paths = settings
        .get("paths")
        .filter(|_| settings.contains_key("schedule"));
    let lists = [paths, settings.get("exclude")].into_iter().flatten();
    let listed = lists.filter_map(Value::as_array).flatten();
    let patterns = settings.get("match").into_iter().chain(listed);
    patterns
        .filter_map(Value::as_str)
        .filter_map(warning_about)
        .collect()
}

/// Returns the warnings about an object of a configuration.
pub(crate) fn of_row(row: &Row) -> Vec<String> {
    match row {
        Row::Account(account) => of_account(account),
        Row::Webhook(webhook) => of_webhook(webhook),
        Row::Resource(resource) => {
            of_settings(&serde_json::from_str::<Fields>(&resource.settings).unwrap_or_default())
        }
        _ => Vec::new(),
    }
}

fn warning_about(pattern: &str) -> Option<String> {
    if pattern.trim() != pattern {
        return Some(format!(
            "the pattern {pattern:?} matches only names with the same space at their start or end"
        ));
    }
    if pattern.strip_prefix('.').is_some_and(is_ending) && !HIDDEN_NAMES.contains(&pattern) {
        return Some(format!(
            "the pattern {pattern:?} matches only that exact name; write *{pattern} for all names with this ending"
        ));
    }
    is_like_list(pattern).then(|| {
        format!(
            "the pattern {pattern:?} looks like a list, but is one pattern; write alternatives as in *.{{csv,xml}}"
        )
    })
}

/// Returns true if a pattern has a separator that separates nothing, or braces that a form has split.
fn is_like_list(pattern: &str) -> bool {
    let (mut depth, mut rest) = (0_usize, pattern.chars());
    while let Some(character) = rest.next() {
        let behind = rest.as_str();
        match character {
            '\\' => {
                rest.next();
            }
            // `*.[exe,bat]` is a set of letters.
            '[' if pattern.contains(".[")
                && behind.split(']').next().is_some_and(|set| set.contains(',')) =>
            {
                return true;
            }
            '[' => rest = behind.split_once(']').map_or(behind, |(_, after)| after).chars(),
            '{' => depth += 1,
            '}' => depth = depth.saturating_sub(1),
            ';' | '|' => return true,
            ',' if depth == 0 || behind.starts_with(' ') => return true,
            // `Report *.pdf` is one name.
            ' ' if behind.starts_with("*.") && pattern.starts_with("*.") => return true,
            _ => {}
        }
    }
    depth > 0
}
