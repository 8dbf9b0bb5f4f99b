//! Formatter of a program's log. No value can add a line, control the terminal or reveal a secret.

use std::fmt;
use std::io::IsTerminal as _;

use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use crate::log_filter;
use crate::safe_text::{escape, escape_json, hide_secrets};

/// Starts to write the log to standard error, as text or JSON. `variable` has its filter.
pub fn start(variable: &str, is_json: bool) {
    let (filter, warning) = log_filter::from_variable(variable);
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr);
    if is_json {
        log.json().flatten_event(true).map_event_format(SafeJson).init();
    } else {
        let log = log.with_ansi(std::io::stderr().is_terminal());
        log.fmt_fields(SafeFields).init();
    }
    if let Some(warning) = warning {
        tracing::warn!("{warning}");
    }
}

/// Formatter of the message and the fields of a line of text. The level keeps its colour.
struct SafeFields;

impl<'w> FormatFields<'w> for SafeFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape(&hide_secrets(&text)))
    }
}

/// Formatter of a line of JSON.
struct SafeJson<F>(F);

impl<S, N, F> FormatEvent<S, N> for SafeJson<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        writeln!(writer, "{}", escape_json(&hide_secrets(line.trim_end())))
    }
}
