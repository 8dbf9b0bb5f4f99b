//! Output of a command.

use serde_json::Value;

/// Result of a command as text for people and as JSON for programs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandOutput {
    /// Lines for people, each with a line feed.
    pub text: String,
    /// Value that `--json` prints instead, on one line.
    pub json: Value,
    /// Exit status of the program: 1 if the command has found a fault.
    pub status: u8,
}

impl CommandOutput {
    /// Creates the output of a successful command.
    #[must_use]
    pub fn new(text: String, json: Value) -> Self {
        Self {
            text,
            json,
            status: 0,
        }
    }
}

/// Returns an object with the fields of another one, which replace its own.
pub(crate) fn joined(mut object: Value, more: &Value) -> Value {
    if let (Some(fields), Some(more)) = (object.as_object_mut(), more.as_object()) {
        fields.extend(more.clone());
    }
    object
}

/// Returns the words for the home node of an association.
pub(crate) fn home_node(node: Option<&str>) -> String {
    node.map_or("no home node".to_owned(), |node| format!("home node {node}"))
}

/// Returns a size with a unit, such as `1.5 GiB`.
#[allow(clippy::cast_precision_loss, reason = "one decimal is shown")]
pub(crate) fn size(bytes: u64) -> String {
    let mut value = bytes as f64;
    for unit in ["bytes", "KiB", "MiB", "GiB"] {
        if value < 1024.0 {
            let decimals = usize::from(unit != "bytes");
            return format!("{value:.decimals$} {unit}");
        }
        value /= 1024.0;
    }
    format!("{value:.1} TiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        for (bytes, expected) in [
            (0, "0 bytes"),
            (1023, "1023 bytes"),
            (1536, "1.5 KiB"),
            (5 << 30, "5.0 GiB"),
            (3 << 40, "3.0 TiB"),
        ] {
            assert_eq!(size(bytes), expected);
        }
    }
}
