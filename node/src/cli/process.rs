//! Process of the node: log, signals, limits and restarts.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use filegrid_base::access_log::{self, Format};
use filegrid_common::config_loader::mistyped_variables;
use filegrid_common::log_format;
use filegrid_store::kv::is_panic_of_damage;
use rustix::event::{Timespec, poll};
use rustix::process::{Gid, Resource, Rlimit, Uid, geteuid, getrlimit, setrlimit};
use rustix::thread::{set_thread_gid, set_thread_uid};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGXFSZ};
use signal_hook::flag;

use crate::config::{Config, RawConfig, VARIABLE_PREFIX};
use crate::host::Host;

/// Starts to write the log to standard error, and logs the warnings about the configuration.
pub fn start_log(config: Option<&Config>) {
    let is_json = config.is_some_and(|config| config.log_format == Format::Json);
    log_format::start("FILEGRID_LOG", is_json);
    let mistyped = mistyped_variables::<RawConfig>(VARIABLE_PREFIX);
    let of_values = config.iter().flat_map(|config| &config.warnings);
    for warning in mistyped.iter().chain(of_values) {
        tracing::warn!("{warning}");
    }
}

/// Continues as the owner of `DATA` if root runs a command.
///
/// Otherwise the node could not read the files that the command writes.
///
/// # Errors
///
/// If the system refuses it.
pub(super) fn become_owner(data: &Path) -> Result<(), String> {
    // The command itself reports a missing directory.
    let Some(owner) = std::fs::metadata(data).ok().filter(|_| geteuid().is_root()) else {
        return Ok(());
    };
    if owner.uid() == 0 {
        return Ok(());
    }
    // Each thread has its own IDs, and the command runs on this one.
    let change = || -> io::Result<()> {
        set_thread_gid(Gid::from_raw(owner.gid()))?;
        Ok(set_thread_uid(Uid::from_raw(owner.uid()))?)
    };
    change().map_err(|error| {
        let data = data.display();
        format!(
            "cannot continue as the user {}, who owns {data}: {error}",
            owner.uid()
        )
    })
}

/// Signals that the process has received.
pub struct Signals {
    stop: Arc<AtomicBool>,
    reload: Arc<AtomicBool>,
}

impl Signals {
    /// Handles SIGTERM, SIGINT and SIGHUP from now on. A second SIGTERM or SIGINT ends the process at once.
    ///
    /// # Errors
    ///
    /// If the system refuses to install the handlers.
    pub fn handle() -> Result<Self, String> {
        let (stop, reload) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let register = || {
            for signal in [SIGTERM, SIGINT] {
                // The order matters: the first signal must not find the flag set by itself.
                flag::register_conditional_shutdown(signal, 128 + signal, Arc::clone(&stop))?;
                flag::register(signal, Arc::clone(&stop))?;
            }
            // A write beyond `ulimit -f` then fails, instead of ending the process.
            flag::register(SIGXFSZ, Arc::default())?;
            flag::register(SIGHUP, Arc::clone(&reload))
        };
        register().map_err(|error| format!("cannot handle signals: {error}"))?;
        Ok(Self { stop, reload })
    }

    /// Blocks the main thread for `timeout`, or until a signal arrives.
    pub fn wait(timeout: Duration) {
        // Linux prefers the main thread for a signal, and `poll`, unlike `sleep`, then returns with an error.
        let _ = poll(&mut [], Some(&Timespec::try_from(timeout).unwrap_or_default()));
    }

    /// Returns true after SIGTERM or SIGINT.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    /// Returns true if SIGHUP has arrived since the last call.
    #[must_use]
    pub fn take_reload(&self) -> bool {
        self.reload.swap(false, Ordering::AcqRel)
    }
}

/// Raises the limit of open files, and lowers `connections_max` if it is still too low for them.
pub fn raise_open_files(config: &mut Config) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::debug!(%error, "cannot raise the limit of open files");
    }
    let open_files_max = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    // The default is more than most systems allow, and more than most servers need.
    let is_default = config.raw.connections_max == RawConfig::default().connections_max;
    if !config.limit_connections(open_files_max) {
        return;
    }
    let connections_max = config.raw.connections_max;
    if is_default {
        tracing::info!(
            open_files_max,
            connections_max,
            "the limit of open files sets connections_max"
        );
    } else {
        tracing::warn!(
            open_files_max,
            connections_max,
            "lowered connections_max: this process may open too few files; raise the limit (ulimit -n, LimitNOFILE)"
        );
    }
}

/// Ends a node after [`Host::check`] has failed. Restarts the program if that repairs the failure.
///
/// # Errors
///
/// Returns `failure` if a restart does not help, or describes why the program cannot restart.
pub fn restart_or_fail(node: Host, failure: String, signals: &Signals) -> Result<(), String> {
    if !node.is_repaired_by_start() {
        // Its threads run until the process ends, and the lock of `DATA` must last as long.
        std::mem::forget(node);
        return Err(failure);
    }
    tracing::error!("{failure}: restarting to repair it");
    if let Err(error) = node.stop() {
        tracing::warn!(error, "cannot stop the node cleanly");
    }
    access_log::flush();
    if signals.is_stopping() {
        return Ok(());
    }
    Err(restart())
}

/// Installs a panic hook that restarts the program if the local tree is damaged, which rebuilds it.
pub fn restart_after_damage() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        if is_panic_of_damage(panic.location()) {
            tracing::error!("the local tree is damaged: restarting to rebuild it");
            tracing::error!("{}", restart());
        }
    }));
}

/// Restarts the program in this process. Returns only if that fails.
fn restart() -> String {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let mut program = std::process::Command::new("/proc/self/exe");
    let error = program.arg0(name).args(arguments).exec();
    format!("cannot restart: {error}")
}
