//! Markers: files that tell a program that the earlier files of their directory are complete. Pure.

/// Usual names of markers, alone or as an extension, in any letter case.
const MARKER_NAMES: [&str; 12] = [
    "_success",
    "complete",
    "completed",
    "done",
    "end",
    "eot",
    "fin",
    "finished",
    "ok",
    "ready",
    "trg",
    "trigger",
];

/// Returns true for an empty file, and for one with the name of a marker.
pub(super) fn is_marker(path: &str, size: u64) -> bool {
    size == 0 || has_marker_name(path)
}

pub(super) fn has_marker_name(path: &str) -> bool {
    let end = path.rsplit(['/', '.']).next().unwrap_or(path);
    MARKER_NAMES.iter().any(|name| name.eq_ignore_ascii_case(end))
}

/// Returns the beginning of all paths in and below the directory of a marker.
pub(super) fn reach_of(marker: &str) -> &str {
    marker.trim_end_matches(|letter| letter != '/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_is_empty_or_has_a_usual_name() {
        for path in ["pay.xml.done", "in/pay.OK", "in/_SUCCESS", ".done", "in/READY"] {
            assert!(is_marker(path, 32), "{path}");
        }
        for path in ["done.csv", "ok/pay", "book", "a.done/b"] {
            assert!(!is_marker(path, 1) && is_marker(path, 0), "{path}");
        }
        assert_eq!(["a/b/c", "c"].map(reach_of), ["a/b/", ""]);
    }
}
