//! `filegridctl`: parses arguments, runs the command and prints its result.

use std::process::ExitCode;

use clap::Parser;
use filegridctl::cli::Cli;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = Cli::parse();
    // With --json, programs parse standard error as one object.
    if !cli.json {
        for warning in filegridctl::settings::mistyped_variables() {
            eprintln!("filegridctl: {warning}");
        }
    }
    match cli.run() {
        Ok(report) => {
            if cli.json {
                println!("{}", report.json);
            } else {
                print!("{}", report.text);
            }
            if report.failed {
                return ExitCode::FAILURE;
            }
        }
        Err(why) => {
            if cli.json {
                eprintln!("{}", serde_json::json!({ "error": why }));
            } else {
                eprintln!("filegridctl: {why}");
            }
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
