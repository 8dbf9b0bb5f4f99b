//! Measures webhooks and the change feed of a `filegrid` process, over loopback.
//!
//! Run `cargo build --profile dist -p filegrid -p filegrid-bench`, then `target/dist/events`, as root for
//! published results. It takes about three minutes.
//!
//! `target/dist/events --mirrors` measures mirrors instead, `--scaling` pages and purges, `--history` searches, and
//! `--flows` jobs of flows.
//!
//! The node, its clients and the receivers of the webhooks share the machine. Each measurement has a new node with an
//! empty directory.

mod cost;
mod flows;
mod history;
mod latency;
#[allow(dead_code, reason = "`compare` uses the rest")]
#[path = "../compare/machine.rs"]
mod machine;
#[allow(dead_code, reason = "`compare` uses the rest")]
#[path = "../compare/metric.rs"]
mod metric;
mod mirrors;
#[path = "../compare/network.rs"]
mod network;
mod node;
mod principal;
#[allow(dead_code, reason = "`compare` uses the rest")]
#[path = "../compare/servers/process.rs"]
mod process;
#[path = "../compare/process_status.rs"]
mod process_status;
mod rates;
mod receiver;
mod scaling;
mod streams;
#[path = "../compare/temporary_directory.rs"]
mod temporary_directory;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::Parser;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::machine::Machine;
use crate::node::Environment;
use crate::temporary_directory::TemporaryDirectory;

/// Measures webhooks and the change feed.
///
/// Latency begins with the reply to an upload; an event that arrives earlier counts as 0. Deliveries go to one webhook
/// with a backlog of 50,000 events, and to 1,000 webhooks with 50 events each. The node's CPU time for uploads counts
/// until the last reply, without the deliveries that follow later. Streams are idle for 15 seconds, and their memory
/// leaves out the kernel's.
#[derive(Debug, Parser)]
struct Options {
    /// Measure mirrors
    ///
    /// Needs 10 GiB of free disk space. The files are on the node and hashed before the mirror begins. The time ends
    /// when the S3 server has all objects, over TLS and with verified checksums. CPU is that of the node alone.
    #[arg(long)]
    mirrors: bool,
    /// Measure how the CPU time of pages, previews and purges grows with the number of entries
    ///
    /// CPU is that of the node with its metadata member, less what it uses while it is idle. A list counts with all its
    /// pages, and a purge until the node is idle.
    #[arg(long, conflicts_with = "mirrors")]
    scaling: bool,
    /// Measure a history with this number of events
    ///
    /// Twenty API users upload files in forms of ten, each with another checksum, and download each once. They replace
    /// 20,000 files again and again.
    #[arg(long, num_args = 0..=1, default_missing_value = "10000000", conflicts_with_all = ["mirrors", "scaling"])]
    history: Option<usize>,
    /// Measure flows, with a large file of this size in MiB; needs curl, gpg, zip and unzip
    ///
    /// With the default size, three rounds take a quarter of an hour, and need 30 GiB of free disk space.
    #[arg(long, num_args = 0..=1, default_missing_value = "10240")]
    #[arg(conflicts_with_all = ["mirrors", "scaling", "history"])]
    flows: Option<usize>,
    /// Smaller number of entries for --scaling; the other one is ten times as large
    #[arg(long, default_value_t = 10_000)]
    entries: usize,
    /// Program of the nodes; by default filegrid beside this program
    #[arg(long)]
    program: Option<PathBuf>,
    /// Rounds of the uploads with and without webhooks, of the mirrors, of the flows, and of --scaling
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Directory for the data of the nodes, on the disk to measure; the data is deleted at the end
    #[arg(long, default_value = "target/events")]
    directory: PathBuf,
}

#[allow(clippy::print_stdout, reason = "prints the results")]
fn main() -> Result<(), String> {
    let options = Options::parse();
    if !network::enter()? {
        print_progress("not root: the network settings of this machine affect the results");
    }
    raise_open_files();
    let temporary = TemporaryDirectory::create(&options.directory, "run")?;
    let program = match &options.program {
        Some(program) => std::path::absolute(program),
        None => std::env::current_exe().map(|own| own.with_file_name("filegrid")),
    };
    let environment = Environment {
        program: program.map_err(|error| format!("cannot find the program of the nodes: {error}"))?,
        directory: temporary.path().to_owned(),
        interrupted: Arc::new(AtomicBool::new(false)),
    };
    for signal in [SIGINT, SIGTERM] {
        let interrupted = Arc::clone(&environment.interrupted);
        signal_hook::flag::register(signal, interrupted).map_err(|error| error.to_string())?;
    }
    let machine = Machine::inspect(temporary.path())?;
    let mut excessive = Vec::new();
    let tables = if options.mirrors {
        vec![mirrors::measure(&environment, options.rounds)?]
    } else if let Some(events) = options.history {
        vec![history::measure(&environment, events)?]
    } else if let Some(large_mib) = options.flows {
        vec![flows::measure(&environment, options.rounds, large_mib)?]
    } else if options.scaling {
        let table;
        (table, excessive) = scaling::measure(&environment, options.rounds, options.entries)?;
        vec![table]
    } else {
        vec![
            latency::measure(&environment)?,
            rates::measure(&environment)?,
            cost::measure(&environment, options.rounds)?,
            streams::measure(&environment)?,
        ]
    };
    println!("{}.\n\n{}", machine.describe(), tables.join("\n"));
    if excessive.is_empty() {
        return Ok(());
    }
    let (limit, rows) = (scaling::CPU_GROWTH_MAX, excessive.join("; "));
    Err(format!(
        "the CPU time of these rows grows more than {limit} times: {rows}"
    ))
}

/// Raises the limit of open files to its hard limit, as streams and receivers need thousands.
fn raise_open_files() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // If this fails, connections fail later and report the cause.
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit {
            current: maximum,
            maximum,
        },
    );
}

/// Prints progress to standard error.
#[allow(clippy::print_stderr, reason = "progress of a long-running program")]
fn print_progress(text: &str) {
    eprintln!("{text}");
}
