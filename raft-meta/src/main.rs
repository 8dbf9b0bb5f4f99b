//! Runs a member of the metadata cluster: options, configuration, start, stop.

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use filegrid_common::data_dir::write_ports;
use filegrid_common::log_format;
use filegrid_common::service_manager::ServiceManager;
use filegrid_common::threads::new_runtime;
use filegrid_meta::cli::Cli;
use filegrid_meta::health_server::HealthServer;
use filegrid_meta::server::MemberServer;
use rustix::fs::Mode;
use rustix::process::umask;
use tokio::signal::unix::{SignalKind, signal};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // The data has secrets. Copies of its files in other directories must not be readable by other users
    // either.
    umask(Mode::RWXG | Mode::RWXO);
    log_format::start("FILEGRID_META_LOG", false);
    filegrid_common::report_exit!(run(Cli::parse()))
}

fn run(cli: Cli) -> Result<(), String> {
    let config = cli.config()?;
    let mut manager = ServiceManager::start();
    new_runtime()?.block_on(async {
        let no_signals = |error| format!("cannot install the signal handlers: {error}");
        let mut term = signal(SignalKind::terminate()).map_err(no_signals)?;
        let mut interrupt = signal(SignalKind::interrupt()).map_err(no_signals)?;
        let probes = match config.metrics {
            Some(address) => Some(HealthServer::bind(address).await?),
            None => None,
        };
        let serving = MemberServer::start(&config).await?;
        let member = serving.member().clone();
        if let Some(probes) = &probes {
            write_ports(&config.data, serving.port(), Some(probes.port()))?;
        }
        let probes = probes.map(|probes| tokio::spawn(probes.serve(serving.nodes().clone())));
        tracing::info!(
            member = config.id,
            cluster = %config.cluster,
            port = serving.port().unwrap_or_default(),
            "member started"
        );
        manager.ready();
        let mut beats = tokio::time::interval(Duration::from_secs(1));
        loop {
            tokio::select! {
                why = member.failed() => return Err(format!("the member has stopped: {why}")),
                _ = term.recv() => break,
                _ = interrupt.recv() => break,
                _ = beats.tick() => manager.beat(|| true),
            }
        }
        tracing::info!("stopping");
        manager.stop(Duration::ZERO);
        member.hand_over().await;
        if let Some(probes) = probes {
            probes.abort();
            let _ = probes.await;
        }
        // The log is closed when its last handle is dropped.
        drop(member);
        serving.stop().await;
        Ok(())
    })
}
