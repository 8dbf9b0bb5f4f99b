//! Filter of a program's log, from an environment variable, and the report of its exit.

use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

/// Default log filter of programs that run a member.
///
/// openraft logs an error whenever a member is unreachable, which is normal in a cluster. This crate logs the
/// events that matter. object_store reports each request that it repeats. ldap3_proto logs an error for each invalid
/// reply, which the health of the directory reports once.
pub const LOG_FILTER: &str = "info,openraft=off,object_store=warn,ldap3_proto=off";
/// Starts of the targets that filegrid logs to.
const OWN_TARGETS: [&str; 3] = ["filegrid", "access", "transfer"];
/// Advice for a filter with a mistake.
const EXPECTED: &str = "expected off, error, warn, info, debug, trace or TARGET=LEVEL, separated by commas";
/// Crates with modules that a filter may also name as `filegrid::MODULE`.
const MODULES_OF_CRATES: [(&str, &[&str]); 7] = [
    ("filegrid_base", &["access_log", "metrics", "uring"]),
    ("filegrid_cluster", &["metadata", "relay", "shipping"]),
    ("filegrid_http", &["relay"]),
    ("filegrid_lifecycle", &["mirrors", "recovery", "retention"]),
    ("filegrid_net", &["tls"]),
    ("filegrid_outbound", &["acme"]),
    ("filegrid_store", &["disk"]),
];

/// Returns the filter in a variable, or the default. For a mistake, also returns a warning to log.
pub(crate) fn from_variable(name: &str) -> (EnvFilter, Option<String>) {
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
    let filter = with_crate_targets(&text);
    match text.split(',').map(str::trim).find(is_unknown) {
        Some(word) => (
            EnvFilter::new(format!("{LOG_FILTER},{filter}")),
            Some(format!("{name}: {word:?} is not a level; {EXPECTED}")),
        ),
        None => (EnvFilter::new(filter), None),
    }
}

/// Adds a directive with the real target for each one that names a module by its program.
///
/// Filters of operators have paths such as `filegrid::ftp` and `filegrid_meta::rpc`, while targets begin with the
/// crate. Of two directives with one target the later one counts, so the given ones come last.
fn with_crate_targets(text: &str) -> String {
    let given: Vec<_> = text
        .split(',')
        .map(str::trim)
        .filter(|it| !it.is_empty())
        .collect();
    let of_program = given.iter().filter_map(|it| it.strip_prefix("filegrid="));
    let of_all = given
        .iter()
        .copied()
        .filter(|it| it.parse::<LevelFilter>().is_ok());
    let level_of_others = of_all.chain(of_program).next_back().unwrap_or("off");
    let (mut unnamed, mut added) = (String::new(), String::new());
    for directive in &given {
        if let Some(rest) = directive.strip_prefix("filegrid_meta") {
            added += &format!("filegrid_common{rest},");
        } else if let Some(path) = directive.strip_prefix("filegrid::") {
            let in_crate = format!("filegrid_{path}").replace("filegrid_storage", "filegrid_lifecycle");
            added += &format!("{in_crate},");
            for (name, modules) in MODULES_OF_CRATES {
                for module in modules {
                    if path.starts_with(module) {
                        added += &format!("{name}::{path},");
                    } else if in_crate.split('=').next() == Some(name) {
                        // `filegrid::store` does not select `filegrid::disk`, although they share a crate.
                        unnamed += &format!("{name}::{module}={level_of_others},");
                    }
                }
            }
        }
    }
    let filter = unnamed + &added + text;
    // `filegrid_lifecycle` also stands for the modules of the crate `backups`.
    let of_lifecycle = filter
        .split(',')
        .filter_map(|it| it.trim().strip_prefix("filegrid_lifecycle"));
    of_lifecycle
        .map(|rest| format!("filegrid_backups{rest},"))
        .collect::<String>()
        + &filter
}

/// Reports the cause of a failed run, whatever the filter of the log is, and returns the exit code.
///
/// It is a macro, so that the line has the program as its target.
#[macro_export]
macro_rules! report_exit {
    ($ended:expr) => {{
        use std::io::Write as _;
        match $ended {
            Ok(()) => return ExitCode::SUCCESS,
            // The error of a configuration file points at the mistake from the line below it.
            Err(cause) if tracing::enabled!(tracing::Level::ERROR) => {
                cause.lines().for_each(|line| tracing::error!("{line}"));
            }
            // Nothing else can report a closed standard error.
            Err(cause) => {
                let cause = $crate::safe_text::escape_lines(&$crate::safe_text::hide_secrets(&cause));
                drop(writeln!(std::io::stderr(), "{}: {cause}", env!("CARGO_BIN_NAME")));
            }
        }
        ExitCode::FAILURE
    }};
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::filter::Targets;

    use super::*;

    /// Returns the most verbose level that a filter selects for a target.
    fn level(filter: &str, target: &str) -> Option<Level> {
        let targets: Targets = with_crate_targets(filter).parse().unwrap();
        let levels = [Level::TRACE, Level::DEBUG, Level::INFO, Level::WARN, Level::ERROR];
        levels
            .into_iter()
            .find(|level| targets.would_enable(target, level))
    }

    #[test]
    fn a_path_by_program_selects_the_module_in_its_crate() {
        for (path, target) in [
            ("filegrid", "filegrid_ftp::session"),
            ("filegrid::ftp", "filegrid_ftp::session"),
            ("filegrid::ftp::session", "filegrid_ftp::session"),
            ("filegrid::background", "filegrid::background::gc"),
            ("filegrid::mirrors", "filegrid_lifecycle::mirrors::steps"),
            ("filegrid::storage::recalls", "filegrid_lifecycle::recalls"),
            ("filegrid::relay", "filegrid_cluster::relay::connection_pool"),
            ("filegrid::relay", "filegrid_http::relay::server"),
            ("filegrid::recovery", "filegrid_backups::recovery::lost_files"),
            ("filegrid::storage::backups", "filegrid_backups::backups::series"),
            ("filegrid_lifecycle", "filegrid_backups::restore"),
            ("filegrid_lifecycle::recovery", "filegrid_backups::recovery"),
            ("filegrid_meta", "filegrid_common::rpc::server"),
            ("filegrid_meta::rpc", "filegrid_common::rpc::server"),
            ("filegrid_meta::raft", "filegrid_meta::raft::member"),
        ] {
            let filter = format!("warn,{path}=debug");
            assert_eq!(level(&filter, target), Some(Level::DEBUG), "{filter}");
            assert_eq!(level(&filter, "openraft"), Some(Level::WARN), "{filter}");
        }
    }

    #[test]
    fn a_path_by_program_leaves_other_modules_of_the_crate_alone() {
        let mirrors = |filter| level(filter, "filegrid_lifecycle::mirrors::steps");
        assert_eq!(mirrors("filegrid::storage"), None);
        assert_eq!(mirrors("info,filegrid::storage=off"), Some(Level::INFO));
        assert_eq!(
            mirrors("filegrid=warn,info,filegrid::storage=off"),
            Some(Level::WARN)
        );
        assert_eq!(
            mirrors("filegrid::mirrors=debug,filegrid::storage=off"),
            Some(Level::DEBUG)
        );
    }

    #[test]
    fn a_directive_with_the_crate_wins() {
        let filter = "filegrid_ftp=warn,filegrid::ftp=debug";
        assert_eq!(level(filter, "filegrid_ftp::session"), Some(Level::WARN));
        let filter = "filegrid_backups=debug,filegrid_lifecycle=off";
        assert_eq!(level(filter, "filegrid_backups::recovery"), Some(Level::DEBUG));
        assert_eq!(with_crate_targets(LOG_FILTER), LOG_FILTER);
    }
}
