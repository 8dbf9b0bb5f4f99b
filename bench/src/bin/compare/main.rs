//! Compares filegrid with other servers, and writes the tables of `docs/performance.md`.
//!
//! Run `cargo run --profile dist -p filegrid-bench --bin compare`, as root for published results.
//!
//! Every server has an empty directory on the same disk and the same client: the load generator as a library,
//! on one thread of this process. The servers run the same work in turn, in several rounds, so that
//! disturbances of the machine affect all alike. The first round does not count; it compares all downloaded
//! bytes with the uploaded ones. Dirty pages of a server are written back before the next server's turn.

mod contest;
mod delay_line;
mod disk;
mod disk_limit;
mod headlines;
mod http;
mod instructions;
mod listing;
mod machine;
mod memory;
mod metric;
mod neighbours;
mod network;
mod page;
mod process_status;
mod report;
mod results;
mod rows;
mod servers;
mod stream;
mod temporary_directory;
mod threads;
mod transfer;
mod trees;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Parser;
use loadtest::clock;
use loadtest::tls::Trust;
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::contest::{Contest, RowResults, print_progress};
use crate::machine::Machine;
use crate::results::{Results, Scope};
use crate::rows::Row;
use crate::servers::{Install, ServerEnvironment, ServerKind, client_programs, cluster};
use crate::temporary_directory::TemporaryDirectory;

/// Compares filegrid with other servers, row by row.
#[derive(Debug, Parser)]
struct Options {
    /// Only rows whose IDs begin with one of these, such as http-upload,ftp
    /// With --neighbours, attacks whose titles contain one of these
    #[arg(long, value_delimiter = ',')]
    rows: Vec<String>,
    /// Only servers whose names begin with one of these, such as filegrid,nginx
    #[arg(long, value_delimiter = ',')]
    servers: Vec<String>,
    /// Only the main uploads by each protocol, and downloads by HTTP and SFTP; enough for the README
    #[arg(long, conflicts_with = "cluster")]
    short: bool,
    /// Only the pictures, with the servers that flush; for a --directory on a slow disk
    #[arg(long, conflicts_with_all = ["cluster", "short"], requires = "directory")]
    slow_disk: bool,
    /// Program filegrid to measure [default: the one beside this program]
    /// A cluster uses the filegrid-meta and filegridctl beside it
    #[arg(long, value_name = "FILE", conflicts_with = "write")]
    program: Option<PathBuf>,
    /// Second program filegrid to measure in the same run, such as an older build
    ///
    /// Both programs take turns in each round. With --replicas, the baseline keeps two copies, and runs only beside
    /// filegrid with one and two copies.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["relay", "neighbours"])]
    baseline: Option<PathBuf>,
    /// Measured rounds, after one warm-up round
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Directory for the servers' data, on the disk to measure; the data is deleted at the end
    #[arg(long, default_value = "target/compare")]
    directory: PathBuf,
    /// Build filegrid, and install missing servers with apt (as root) or micromamba
    /// The servers are installed below target/ if possible
    #[arg(long)]
    install: bool,
    /// Only start each server, and upload, download and compare a few files over each protocol
    #[arg(long)]
    check: bool,
    /// Measure a filegrid cluster, through the home node and another node
    #[arg(long, group = "cluster")]
    relay: bool,
    /// Measure a filegrid cluster with one, two and three copies of each file, beside SeaweedFS
    #[arg(long, group = "cluster")]
    replicas: bool,
    /// Measure the latency of one association while another one attacks
    ///
    /// One client logs in, uploads and downloads in turn. A cell has the 99th percentile while the other association
    /// transfers as many bytes in files of 64 KiB, the 99th percentile during the attack, and their ratio.
    #[arg(long)]
    neighbours: bool,
    /// Measure whole programs that copy a tree: filegridctl, rclone, rsync and lftp
    /// Its rows are small, distant-small, mixed and distant-mixed, and --servers selects programs
    ///
    /// The programs must be installed. A time runs from the start of a program to its end, and the copy is then
    /// compared with the source.
    #[arg(long, conflicts_with_all = ["cluster", "neighbours", "write"])]
    clients: bool,
    /// Count the instructions of filegrid for each request, with callgrind
    ///
    /// Needs valgrind. The count covers all threads after a warm-up round, until the node is idle, and leaves out the
    /// kernel. The node runs on epoll, because valgrind stops all threads while one waits for a ring. valgrind hides
    /// the SHA instructions of the CPU, so SHA-256 has a larger share than in a real node. Threads run one at a time,
    /// so batches have other sizes too.
    #[arg(long)]
    instructions: bool,
    /// Show the CPU time of the threads of filegrid under large uploads, pictures and small downloads
    ///
    /// The row pictures-sftp runs on a node with eight shards, or with one for each core if the node allows no more.
    #[arg(long, conflicts_with_all = ["cluster", "write"])]
    threads: bool,
    /// Directory in which --instructions keeps the profiles
    #[arg(long, value_name = "DIRECTORY", requires = "instructions")]
    profiles: Option<PathBuf>,
    /// Measure the memory of filegrid during this many uploads [default: 10000000]
    ///
    /// All names differ, and the files fill 1,280 directories. Resident memory includes the program and mapped files;
    /// anonymous memory does not. The kernel records the peak, so it includes short spikes.
    #[arg(long, value_name = "FILES", num_args = 0..=1, default_missing_value = "10000000")]
    memory: Option<u64>,
    /// Size of the files of --memory
    #[arg(long, default_value = "1", value_parser = loadtest::units::parse_bytes, requires = "memory")]
    size: u64,
    /// Only list rows and servers
    #[arg(long)]
    list: bool,
    /// Replace the complete, short or slow-disk run of this machine in bench/results/, and update the pages
    ///
    /// A complete run deletes the short run of its machine. The README shows the newest run, and ignores runs on a
    /// slow disk.
    #[arg(long, conflicts_with_all = ["rows", "servers", "check", "cluster", "neighbours", "instructions", "memory"])]
    write: bool,
    /// Remark that --write saves with the run, such as the build profile or the commit of the baseline
    #[arg(long, requires = "write")]
    note: Option<String>,
    /// Only update docs/performance.md and README.md from the saved results
    #[arg(long)]
    pages: bool,
}

#[allow(clippy::print_stdout, reason = "prints the results")]
fn main() -> Result<(), String> {
    let options = Options::parse();
    if options.list {
        println!("{}", list());
        return Ok(());
    }
    if options.pages {
        return write_pages();
    }
    let (kinds, rows) = select(&options);
    // The isolated network has no access to package sources.
    if options.install && !network::is_inside() {
        let wanted = |kind: &&ServerKind| kind.install == Install::Ours || (kind.version)().is_none();
        let missing = kinds.iter().filter(wanted).map(|kind| (kind.name, kind.install));
        for (name, source) in missing {
            print_progress(&format!("installing {name}"));
            if let Err(why) = servers::install(source) {
                print_progress(&format!("{name}: {why}"));
            }
        }
    }
    if !network::enter()? {
        print_progress(
            "not root: the network settings of this machine affect the results, and servers that need root are skipped",
        );
    }
    let begun = clock::now();
    let temporary = TemporaryDirectory::create(&options.directory, "run")?;
    let directory = temporary.path();
    let place = place(directory, &options)?;
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&interrupted)).map_err(|error| error.to_string())?;
    }
    if options.check {
        return servers::check(&kinds, &place, &interrupted);
    }
    let (there, missing): (Vec<_>, Vec<_>) = kinds.iter().partition(|kind| kind.missing().is_none());
    let mut machine = Machine::inspect(directory)?;
    if options.neighbours {
        let table = neighbours::measure(&place, options.rounds, &options.rows)?;
        let (machine, rounds) = (machine.describe(), options.rounds);
        println!("{machine}. The median of {rounds} rounds.\n\n{table}");
        return Ok(());
    }
    if options.clients {
        let mut programs = client_programs::all();
        programs.extend(options.baseline.as_ref().map(|_| client_programs::baseline()));
        programs.retain(|program| named(program.name, &options.servers));
        println!(
            "{}. The median of {} rounds.\n",
            machine.describe(),
            options.rounds
        );
        return trees::measure(
            &programs,
            &place,
            options.rounds,
            |id| named(id, &options.rows),
            &interrupted,
        );
    }
    if options.instructions || options.threads || options.memory.is_some() {
        println!("{}.", machine.describe());
        return measure_programs(&options, &place);
    }
    if rows.is_empty() {
        return Err("no row matches --rows; see compare --list".to_owned());
    }
    machine.write_mib_s = Some(disk_limit::median_of_three(directory)?);
    let servers = servers_of(&there, &missing);
    println!("{}.\n\n{servers}", machine.describe());
    let mut contest = Contest::new(there, place, options.rounds, &interrupted);
    let mut all = Vec::new();
    for row in rows {
        print_progress(&format!(
            "{} s, {}: {}",
            begun.elapsed().as_secs(),
            row.id,
            row.title()
        ));
        let measured = contest.measure(row);
        if interrupted.load(Ordering::Relaxed) {
            return Err("interrupted; no results were written".to_owned());
        }
        println!("{}", report::tables(std::slice::from_ref(&measured)));
        all.push(measured);
    }
    drop(temporary);
    let (minutes, peak_gb) = (
        begun.elapsed().as_secs_f64() / 60.0,
        contest.peak_bytes() as f64 / 1e9,
    );
    println!("The run took {minutes:.1} minutes, and at most {peak_gb:.1} GB of the disk.\n");
    conclude(options, machine, servers, all)
}

/// Prints the ratios between the set-ups of filegrid, and saves the run for `--write`.
#[allow(clippy::print_stdout, reason = "prints the results")]
fn conclude(options: Options, machine: Machine, servers: String, all: Vec<RowResults>) -> Result<(), String> {
    let has_baseline = options.baseline.is_some();
    for (applies, first, second) in [
        (options.relay, cluster::DIRECT, cluster::RELAYED),
        (options.replicas, cluster::ONE_COPY, cluster::TWO_COPIES),
        (
            has_baseline && options.replicas,
            cluster::baseline().name,
            cluster::TWO_COPIES,
        ),
        (
            has_baseline && !options.replicas,
            servers::baseline().name,
            servers::filegrid().name,
        ),
    ] {
        if applies {
            println!("{}", report::ratio_table(&all, first, second));
        }
    }
    if options.write {
        let scope = match (options.short, options.slow_disk) {
            (true, _) => Scope::Short,
            (false, true) => Scope::SlowDisk,
            (false, false) => Scope::Complete,
        };
        Results::new(machine, servers, options.note.unwrap_or_default(), scope, all).save()?;
        write_pages()?;
    }
    Ok(())
}

/// Returns the servers and the rows that the options select.
fn select(options: &Options) -> (Vec<ServerKind>, Vec<Row>) {
    let (mut kinds, mut rows) = if options.relay {
        (cluster::relayed(), rows::of_clusters())
    } else if options.replicas {
        (cluster::replicated(), rows::of_clusters())
    } else {
        (servers::all(), rows::all())
    };
    if options.short {
        rows = rows::short();
    }
    if options.slow_disk {
        kinds.retain(|kind| kind.durable || kind.flushes_content_only);
        rows = rows::pictures();
    }
    if options.baseline.is_some() {
        let baseline = if options.replicas {
            kinds.retain(|kind| [cluster::ONE_COPY, cluster::TWO_COPIES].contains(&kind.name));
            cluster::baseline()
        } else {
            servers::baseline()
        };
        kinds.insert(1, baseline);
    }
    kinds.retain(|kind| named(kind.name, &options.servers));
    rows.retain(|row| named(row.id, &options.rows));
    (kinds, rows)
}

/// Runs `--instructions`, `--threads` and `--memory`, for filegrid and then for the baseline.
#[allow(clippy::print_stdout, reason = "prints the results")]
fn measure_programs(options: &Options, place: &ServerEnvironment) -> Result<(), String> {
    let baseline = options.baseline.as_ref().map(|_| servers::baseline());
    for kind in std::iter::once(servers::filegrid()).chain(baseline) {
        println!("\n### {}\n", kind.name);
        if options.instructions {
            let place = place.below(&format!("instructions-{}", kind.file_name()))?;
            let profiles = options.profiles.as_deref();
            println!(
                "{}",
                instructions::measure(&kind, place, &options.rows, profiles)?
            );
        }
        if options.threads {
            let place = place.below(&format!("threads-{}", kind.file_name()))?;
            println!("{}", threads::measure(&kind, &place, &options.rows)?);
        }
        if let Some(files) = options.memory {
            let server = (kind.start)(&place.below(&format!("memory-{}", kind.file_name()))?)?;
            memory::growth(&server, files, options.size, |line| println!("{line}"))?;
        }
    }
    Ok(())
}

/// Returns true if `asked` is empty or a name begins with one of its entries.
fn named(name: &str, asked: &[String]) -> bool {
    asked.is_empty() || asked.iter().any(|asked| name.starts_with(asked.as_str()))
}

fn list() -> String {
    let mut text = "rows\n".to_owned();
    for row in rows::all() {
        let _ = writeln!(text, "  {:<22} {}", row.id, row.title());
    }
    text.push_str("servers\n");
    for kind in servers::all() {
        let version = (kind.version)().unwrap_or_else(|| "not installed".to_owned());
        let _ = writeln!(text, "  {:<22} {version}", kind.name);
    }
    text
}

/// Lists the servers with their versions, and the skipped ones with the reasons.
fn servers_of(there: &[&ServerKind], missing: &[&ServerKind]) -> String {
    // A comma in a name begins the settings of a variant.
    let program =
        |kind: &&ServerKind| Some(format!("{} {}", kind.name.split(',').next()?, (kind.version)()?));
    let mut versions: Vec<_> = there.iter().filter_map(program).collect();
    versions.dedup();
    let mut text = format!("Servers: {}.\n", versions.join(", "));
    if !missing.is_empty() {
        let names = missing
            .iter()
            .filter_map(|kind| Some(format!("{} ({})", kind.name, kind.missing()?)));
        let _ = writeln!(text, "\nLeft out: {}.", names.collect::<Vec<_>>().join(", "));
    }
    text
}

/// Writes the tables of all machines to the docs, and the headlines of the first one to the README.
fn write_pages() -> Result<(), String> {
    let all = Results::all(Path::new("."))?;
    let headlines = headlines::format(&all)?;
    page::write(
        Path::new("docs/performance.md"),
        "results",
        &report::sections(&all),
    )?;
    page::write(Path::new("README.md"), "figures", &headlines)
}

/// Creates a certificate for this machine, and returns the environment for the servers.
fn place(directory: &Path, options: &Options) -> Result<ServerEnvironment, String> {
    let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
    let made = rcgen::generate_simple_self_signed(names).map_err(|error| error.to_string())?;
    let (certificate, key) = (directory.join("certificate.pem"), directory.join("key.pem"));
    std::fs::write(&certificate, made.cert.pem()).map_err(|error| error.to_string())?;
    std::fs::write(&key, made.signing_key.serialize_pem()).map_err(|error| error.to_string())?;
    Ok(ServerEnvironment {
        directory: directory.to_owned(),
        certificate,
        key,
        // Verification of certificates would add only client time, and some servers create their own
        // certificates.
        trust: Trust::Anybody,
        program: options.program.clone(),
        baseline: options.baseline.clone(),
        launcher: Vec::new(),
        shards: None,
    })
}
