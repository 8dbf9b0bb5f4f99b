//! `filegridctl push` and `pull`: their arguments, login and output.
//!
//! The crate `filegrid-transfer` does the work.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use filegrid_common::config_loader::variables;
use filegrid_common::safe_text::{escape, escape_json};
use filegrid_transfer::{
    PushSource, TransferLogin, TransferOptions, TransferOutput, TransferSession, TransferSummary,
};
use filegrid_tree::{PathError, TreePath};
use serde_json::json;

use crate::cli::Cli;
use crate::output::{CommandOutput, tell};
use crate::{network, settings};

// Doc comments on these structs would replace the help texts of the commands.

#[derive(Debug, Args)]
pub(crate) struct PushOptions {
    /// Local directory, or one file.
    source: PathBuf,
    /// Directory on the server; it is created if it is missing.
    #[arg(value_parser = parse_path)]
    path: String,
    /// Remove each local file once the server has confirmed it, so that it is sent exactly once.
    #[arg(long = "move", conflicts_with = "deletes")]
    moves: bool,
    #[command(flatten)]
    transfer: TransferOptions,
}

#[derive(Debug, Args)]
pub(crate) struct PullOptions {
    /// Directory on the server, or one file.
    #[arg(value_parser = parse_path)]
    path: String,
    /// Local directory; it is created if it is missing.
    directory: PathBuf,
    /// Keep running, and apply each further change of the server. Prints a line for each one.
    #[arg(long = "follow", conflicts_with_all = ["is_dry_run", "min_age"])]
    follows: bool,
    #[command(flatten)]
    transfer: TransferOptions,
}

impl PushOptions {
    pub(crate) fn run(&self, cli: &Cli) -> Result<CommandOutput, String> {
        check_named(&self.path, self.transfer.deletes || self.moves)?;
        let source = PushSource::open(&self.source, &self.path, &self.transfer, self.moves)?;
        let summary = source.push(session(cli, &self.path, login(cli)?, &self.transfer, false)?)?;
        Ok(output_of(cli, summary))
    }
}

impl PullOptions {
    pub(crate) fn run(&self, cli: &Cli) -> Result<CommandOutput, String> {
        check_named(&self.path, self.transfer.deletes)?;
        let session = session(cli, &self.path, login(cli)?, &self.transfer, self.follows)?;
        if self.follows {
            match filegrid_transfer::follow(session, &self.directory, &self.transfer)? {}
        }
        Ok(output_of(
            cli,
            filegrid_transfer::pull(session, &self.directory, &self.transfer)?,
        ))
    }
}

/// Normalizes a path on the server. An empty one stays empty, and means the root.
fn parse_path(text: &str) -> Result<String, PathError> {
    match text {
        "" => Ok(String::new()),
        text => Ok(TreePath::parse(text)?.as_str().to_owned()),
    }
}

/// Refuses an empty path for a command that `removes` files. It mostly comes from an unset variable.
pub(crate) fn check_named(path: &str, removes: bool) -> Result<(), String> {
    if path.is_empty() && removes {
        return Err(
            "cannot remove files: the path on the server is empty; write / if you mean the root".to_owned(),
        );
    }
    Ok(())
}

/// Returns the login of the configured account, or else of the configured API user.
fn login(cli: &Cli) -> Result<TransferLogin, String> {
    let config = cli.config.as_deref();
    if let Some(account) = settings::load_account(config, variables())? {
        return Ok(TransferLogin::Account(account));
    }
    let advice = |cause| format!("{cause}; or set FILEGRIDCTL_USERNAME and FILEGRIDCTL_PASSWORD");
    settings::load_user_keys(config, variables())
        .map(TransferLogin::User)
        .map_err(advice)
}

pub(crate) fn session(
    cli: &Cli,
    path: &str,
    login: TransferLogin,
    options: &TransferOptions,
    follows: bool,
) -> Result<TransferSession, String> {
    Ok(TransferSession {
        path: path.to_owned(),
        login,
        network: network::to_servers(&options.servers, options.proxy.as_deref(), cli.config.as_deref())?,
        output: Box::new(Lines {
            prints_changes: follows || options.is_verbose,
            prints_json: cli.json,
            is_dry_run: options.is_dry_run,
            has_failed: AtomicBool::new(false),
        }),
    })
}

/// Returns the output of a transfer. A failure also goes to standard error, so that cron sends a mail.
pub(crate) fn output_of(
    cli: &Cli,
    TransferSummary { text, json, failure }: TransferSummary,
) -> CommandOutput {
    // With --json, an object on standard error tells programs that there is no result.
    if let Some(failure) = failure.as_ref().filter(|_| !cli.json) {
        tell(&format!("filegridctl: {failure}"));
    }
    CommandOutput {
        text,
        json,
        status: failure.is_some().into(),
    }
}

/// Prints the lines of a running transfer.
struct Lines {
    prints_changes: bool,
    prints_json: bool,
    is_dry_run: bool,
    /// True once a line was lost, because its reader has gone.
    has_failed: AtomicBool,
}

impl TransferOutput for Lines {
    fn change(&self, change: &str, from: Option<&str>, path: &str) {
        if !self.prints_changes {
            return;
        }
        let mood = if self.is_dry_run { "would be " } else { "" };
        let line = match (self.prints_json, from) {
            (true, _) => {
                escape_json(&json!({ "change": change, "from": from, "path": path }).to_string()).into_owned()
            }
            (false, Some(from)) => format!("{mood}{change} {} to {}", escape(from), escape(path)),
            (false, None) => format!("{mood}{change} {}", escape(path)),
        };
        self.has_failed
            .fetch_or(writeln!(io::stdout(), "{line}").is_err(), Ordering::Relaxed);
    }

    fn left_out(&self, path: &str, reason: &str) {
        if self.prints_json {
            tell(&escape_json(
                &json!({ "leftOut": { "path": path, "reason": reason } }).to_string(),
            ));
        } else {
            tell(&format!(
                "filegridctl: left out {}: {}",
                escape(path),
                escape(reason)
            ));
        }
    }

    fn warn(&self, text: &str) {
        tell(&format!("filegridctl: {text}"));
    }

    fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }
}
