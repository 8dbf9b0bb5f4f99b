//! Filter of a program's log, from an environment variable.

use std::io::Write as _;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

/// Default log filter of programs that run a member.
///
/// openraft logs an error whenever a member is unreachable, which is normal in a cluster. This crate logs the
/// events that matter. object_store reports each request that it repeats.
pub const LOG_FILTER: &str = "info,openraft=off,object_store=warn";
/// Starts of the targets that filegrid logs to.
const OWN_TARGETS: [&str; 3] = ["filegrid", "access", "transfer"];
/// Advice for a filter with a mistake.
const EXPECTED: &str = "expected off, error, warn, info, debug, trace or TARGET=LEVEL, separated by commas";

/// Returns the filter in a variable, or the default. For a mistake, also returns a warning to log.
#[must_use]
pub fn from_variable(name: &str) -> (EnvFilter, Option<String>) {
    let Some(text) = std::env::var_os(name) else {
        return (EnvFilter::new(LOG_FILTER), None);
    };
    let text = text.to_string_lossy();
    if let Err(error) = EnvFilter::try_new(&text) {
        let warning = format!("ignoring {name}={text}: {error}; {EXPECTED}");
        return (EnvFilter::new(LOG_FILTER), Some(warning));
    }
    // The library takes any word for a target, and then logs nothing else.
    let is_unknown = |word: &&str| {
        let is_target = word.contains(['=', ':', '[']) || OWN_TARGETS.iter().any(|own| word.starts_with(own));
        !is_target && word.parse::<LevelFilter>().is_err()
    };
    match text.split(',').map(str::trim).find(is_unknown) {
        Some(word) => (
            EnvFilter::new(format!("{LOG_FILTER},{text}")),
            Some(format!("{name}: {word:?} is not a level; {EXPECTED}")),
        ),
        None => (EnvFilter::new(text), None),
    }
}

/// Prints the cause of an exit that the filter keeps out of the log.
pub fn print_filtered(program: &str, cause: &str) {
    // Nothing else can report a closed standard error.
    let _ = writeln!(std::io::stderr(), "{program}: {cause}");
}
