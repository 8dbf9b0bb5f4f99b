//! Minimal HTTP file server, the lower bound of the cost in the comparison.
//!
//! It has no authentication, timeouts or TLS, and is unfit for any other purpose.

mod connection;
mod get;
mod options;
mod path;
mod put;
mod request;

use std::io::Write;
use std::net::TcpListener;
use std::process::ExitCode;
use std::sync::Arc;

use filegrid_common::threads;

use crate::options::{Action, Options, USAGE};

#[allow(clippy::print_stdout, clippy::print_stderr, reason = "prints help and errors")]
fn main() -> ExitCode {
    match Options::parse(std::env::args().skip(1)) {
        Ok(Action::Help) => {
            print!("{USAGE}");
            ExitCode::SUCCESS
        }
        Ok(Action::Serve(options)) => match serve(options) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("floor: {error}");
                ExitCode::FAILURE
            }
        },
        Err(error) => {
            eprintln!("floor: {error}\n\n{USAGE}");
            ExitCode::from(2)
        }
    }
}

/// Accepts connections until the process is killed, with one thread for each.
fn serve(options: Options) -> std::io::Result<()> {
    let directory = options.directory.canonicalize()?;
    let options = Arc::new(Options { directory, ..options });
    let listener = TcpListener::bind(options.listen)?;
    let mut out = std::io::stdout();
    writeln!(out, "listening {}", listener.local_addr()?)?;
    out.flush()?;
    loop {
        let (stream, _) = listener.accept()?;
        let options = options.clone();
        // An error ends only the thread of its connection.
        threads::spawn("connection", move || connection::serve(&stream, &options))?;
    }
}
