//! Commands for the history, and for expectations.

use std::collections::HashSet;
use std::fmt::Write as _;
use std::io::{ErrorKind, Write as _};
use std::time::Duration;

use filegrid_common::calendar;
use filegrid_common::safe_text::{escape_json, escape_lines};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::admin_client::{AdminClient, Page, read};
use crate::output::CommandOutput;

/// Events on a page: the maximum of the API.
const PAGE_MAX_COUNT: u64 = 1000;
/// Pause between two searches for new events.
const FOLLOW_PAUSE: Duration = Duration::from_millis(500);
/// Time by which an event may appear later than newer ones.
const FOLLOW_OVERLAP_MS: i64 = 5000;
/// Fields of `data` that a line shows in its own way, or leaves out.
const KNOWN_FIELDS: [&str; 9] = [
    "path",
    "actor",
    "protocol",
    "clientAddress",
    "requestId",
    "batch",
    "crc32",
    "checksum",
    "version",
];

pub(crate) fn text_at<'v>(value: &'v Value, pointer: &str) -> &'v str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// Returns an event as one line. Texts of clients are quoted, so that they pass for no other field.
fn line(event: &Value) -> String {
    let text = |pointer| text_at(event, pointer);
    let mut line = format!("{}  {}", text("/time"), text("/type"));
    // Writing to a String cannot fail.
    if let Some(path) = event.get("subject") {
        let _ = write!(line, " {path}");
    }
    let _ = write!(line, "  by {}", text("/data/actor/kind"));
    if !text("/data/actor/name").is_empty() {
        let _ = write!(line, " {}", Value::from(text("/data/actor/name")));
    }
    if !text("/data/clientAddress").is_empty() {
        let _ = write!(
            line,
            " at {} over {}",
            text("/data/clientAddress"),
            text("/data/protocol")
        );
    }
    let facts = event.get("data").and_then(Value::as_object).into_iter().flatten();
    for (name, value) in
        facts.filter(|(name, value)| !value.is_null() && !KNOWN_FIELDS.contains(&name.as_str()))
    {
        let _ = write!(line, "  {name}={value}");
    }
    let _ = writeln!(
        line,
        "  association={}",
        text("/source").trim_start_matches("/associations/")
    );
    line
}

fn time_of(event: &Value) -> i64 {
    text_at(event, "/time")
        .parse()
        .map_or(0, Timestamp::as_millisecond)
}

/// Returns the output of a command that has printed everything. A reader that has ended is no error.
pub(crate) fn printed(result: std::io::Result<()>) -> Result<CommandOutput, String> {
    match result {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("the output is incomplete: {error}"))
        }
        _ => Ok(CommandOutput::new(String::new(), Value::Null)),
    }
}

impl AdminClient {
    /// Returns the newest events at a path with a query, at most `limit`.
    fn newest_events(&self, path: &str, limit: u64) -> Result<Page, String> {
        let mut all = Page::default();
        while let left @ 1.. = limit.saturating_sub(all.items.len() as u64) {
            let cursor = all.cursor.take().unwrap_or_default();
            let page: Page = read(&self.get(&format!(
                "{path}&limit={}&cursor={cursor}",
                left.min(PAGE_MAX_COUNT)
            ))?)?;
            all.items.extend(page.items);
            all.unavailable_nodes.extend(page.unavailable_nodes);
            all.cursor = page.cursor;
            if all.cursor.is_none() {
                break;
            }
        }
        all.unavailable_nodes.sort_unstable();
        all.unavailable_nodes.dedup();
        Ok(all)
    }

    pub(crate) fn search_history(&self, path: &str, limit: u64) -> Result<CommandOutput, String> {
        let page = self.newest_events(path, limit)?;
        let mut text: String = page.items.iter().map(line).collect();
        for node in &page.unavailable_nodes {
            let _ = writeln!(text, "node {node} does not reply: its events are missing");
        }
        if page.cursor.is_some() {
            text.push_str("older events may follow; raise --limit, or use --csv\n");
        }
        let json = json!({"events": page.items, "unavailable_nodes": page.unavailable_nodes});
        Ok(CommandOutput::new(text, json))
    }

    pub(crate) fn export_history(&self, path: &str, limit: Option<u64>) -> Result<CommandOutput, String> {
        let limit = limit.map(|limit| limit.to_string()).unwrap_or_default();
        let mut body = self.download(&format!("{path}&limit={limit}"), "text/csv")?;
        printed(std::io::copy(&mut body, &mut std::io::stdout()).map(drop))
    }

    /// Prints events until the reader of the output ends. While a node is away, it waits for its events.
    #[allow(clippy::disallowed_methods, reason = "the program has no shards")]
    pub(crate) fn follow_history(
        &self,
        path: &str,
        limit: u64,
        is_json: bool,
    ) -> Result<CommandOutput, String> {
        let mut page = self.newest_events(path, limit)?;
        // The first page may end within the overlap.
        let mut since_ms = match (&page.cursor, page.items.last()) {
            (None, _) => 0,
            (Some(_), Some(oldest)) => time_of(oldest) + 1,
            (Some(_), None) => Timestamp::now().as_millisecond() - FOLLOW_OVERLAP_MS,
        };
        let mut seen = HashSet::new();
        loop {
            for event in page.items.iter().rev() {
                let id = format!("{} {}", text_at(event, "/source"), text_at(event, "/id"));
                let text = if is_json {
                    format!("{}\n", escape_json(&event.to_string()))
                } else {
                    escape_lines(&line(event))
                };
                if seen.insert((time_of(event), id))
                    && let Err(error) = std::io::stdout().write_all(text.as_bytes())
                {
                    return printed(Err(error));
                }
            }
            if let Some(newest) = page.items.first().filter(|_| page.unavailable_nodes.is_empty()) {
                since_ms = since_ms.max(time_of(newest) - FOLLOW_OVERLAP_MS);
                seen.retain(|(time_ms, _)| *time_ms >= since_ms);
            }
            std::thread::sleep(FOLLOW_PAUSE);
            let since = if since_ms > 0 {
                since_ms.to_string()
            } else {
                String::new()
            };
            page = self.newest_events(&format!("{path}&since={since}"), u64::MAX)?;
        }
    }

    /// Lists the expectations of all associations, with their last results.
    pub(crate) fn list_expectations(&self) -> Result<CommandOutput, String> {
        let (all, mut text) = (self.list("/admin/expectations")?, String::new());
        for one in &all {
            let time = |pointer| {
                one.pointer(pointer)
                    .and_then(Value::as_i64)
                    .map(calendar::rfc3339)
            };
            let state = match (one.pointer("/status/stoppedReason"), time("/status/nextDeadline")) {
                (Some(Value::String(reason)), _) => format!("stopped: {reason}"),
                (_, Some(next)) => format!("next deadline {next}"),
                (_, None) => "its node does not reply".to_owned(),
            };
            let last = time("/status/last/deadline")
                .map(|at| format!("  {} {at}", text_at(one, "/status/last/result")));
            let (id, association) = (text_at(one, "/id"), text_at(one, "/associationKey"));
            let description = Value::from(text_at(one, "/description"));
            let _ = writeln!(
                text,
                "{id}  {description}{}  {state}  association {association}",
                last.unwrap_or_default()
            );
        }
        Ok(CommandOutput::new(text, all.into()))
    }
}
