//! `filegridctl`: parses arguments, runs the command and prints its result.
//!
//! Names and paths of customers must not control the terminal, so all output is escaped here.

use std::process::ExitCode;

use clap::Parser;
use filegrid_common::safe_text::{escape_json, escape_lines};
use filegridctl::cli::Cli;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let cli = Cli::parse();
    // With --json, programs parse standard error as one object.
    if !cli.json {
        for warning in filegridctl::settings::mistyped_variables() {
            eprintln!("filegridctl: {}", escape_lines(&warning));
        }
    }
    match cli.run() {
        Ok(report) => {
            if cli.json {
                println!("{}", escape_json(&report.json.to_string()));
            } else {
                print!("{}", escape_lines(&report.text));
            }
            ExitCode::from(report.status)
        }
        Err(why) => {
            if cli.json {
                let error = serde_json::json!({ "error": why });
                eprintln!("{}", escape_json(&error.to_string()));
            } else {
                eprintln!("filegridctl: {}", escape_lines(&why));
            }
            ExitCode::FAILURE
        }
    }
}
