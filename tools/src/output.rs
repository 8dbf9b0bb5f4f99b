//! Output of a command.

use std::io::{self, Write as _};

use filegrid_common::safe_text::escape_lines;
pub(crate) use filegrid_transfer::size;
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

/// Writes a line to standard error. Unlike `eprintln!`, it does not panic if the reader has gone.
pub fn tell(line: &str) {
    let _ = writeln!(io::stderr(), "{}", escape_lines(line));
}
