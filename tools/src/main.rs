//! `filegridctl`: parses arguments, runs the command and prints its result.
//!
//! Names and paths of customers must not control the terminal, so all output is escaped here.

use std::io::{self, Write as _};
use std::process::ExitCode;

use filegrid_common::safe_text::{escape_json, escape_lines};
use filegridctl::cli::Cli;
use filegridctl::output::tell;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = Cli::parse_arguments();
    // With --json, programs parse standard error as one object.
    if !cli.json {
        for warning in filegridctl::settings::mistyped_variables() {
            tell(&format!("filegridctl: {warning}"));
        }
    }
    run(&cli).unwrap_or_else(|why| {
        if cli.json {
            tell(&escape_json(&serde_json::json!({ "error": why }).to_string()));
        } else {
            tell(&format!("filegridctl: {why}"));
        }
        ExitCode::FAILURE
    })
}

fn run(cli: &Cli) -> Result<ExitCode, String> {
    let (report, mut output) = (cli.run()?, io::stdout().lock());
    let written = if cli.json {
        writeln!(output, "{}", escape_json(&report.json.to_string()))
    } else {
        write!(output, "{}", escape_lines(&report.text))
    };
    match written.and_then(|()| output.flush()) {
        // A reader such as `head` has all that it wants.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(format!(
            "the command has run, but its output cannot be written: {error}"
        )),
        _ => Ok(ExitCode::from(report.status)),
    }
}
