//! Program of the storage node.

mod allocator;

use std::process::ExitCode;

use clap::Parser as _;
use filegrid::cli::{self, Cli, Command, Signals};
use filegrid::config::Config;
use filegrid::host::Host;
use filegrid_base::access_log;
use filegrid_common::report_exit;
use filegrid_common::service_manager::ServiceManager;
use rustix::fs::Mode;

fn main() -> ExitCode {
    // All new files are private to the user of the node, in case `DATA` is copied elsewhere.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let cli = Cli::parse();
    let config = cli.config();
    cli::start_log(config.as_ref().ok());
    let ended = config.and_then(|config| match &cli.command {
        Some(Command::Init(options)) => cli::init(&cli, options),
        Some(Command::Invite) => cli::invite(&cli),
        Some(Command::Renumber(options)) => cli::renumber(&cli, options),
        Some(Command::Rescue(options)) => cli::rescue(&cli, options),
        Some(Command::AddUser(user)) => cli::add_user(&config, user),
        Some(Command::OperatorToken) => cli::new_operator_token(&config),
        Some(Command::Restore(options)) => cli::restore(&config, options),
        Some(Command::SftpStdio(session)) => cli::sftp_stdio(&config, session),
        None => serve(config),
    });
    access_log::flush();
    report_exit!(ended)
}

/// Runs the node until a signal stops it.
fn serve(mut config: Config) -> Result<(), String> {
    allocator::allow_huge_pages();
    cli::restart_after_damage();
    access_log::start(config.log_format).map_err(|error| format!("cannot start the access log: {error}"))?;
    let signals = Signals::handle()?;
    cli::raise_open_files(&mut config);
    let mut manager = ServiceManager::start();
    let node = Host::start(config, cli::print_first)?;
    node.announce();
    cli::print_next_steps(&node);
    manager.ready();
    while !signals.is_stopping() {
        if signals.take_reload() {
            manager.reload(|| node.reload());
        }
        if let Err(failure) = node.check() {
            return cli::restart_or_fail(node, failure, &signals);
        }
        allocator::release_free_memory();
        manager.beat(|| node.take_heartbeats());
        Signals::wait(node.check_interval());
    }
    tracing::info!("stopping");
    manager.stop(node.stop_time());
    node.stop()
}
