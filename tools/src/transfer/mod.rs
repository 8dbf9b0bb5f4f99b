//! Transfer of whole trees by the REST API: `filegridctl push`, `pull` and `import files`.
//!
//! One scan compares a local directory with the list of the server, and several connections take their work from it.
//! They send small files together, because a request costs more than a small file. Each request can be repeated at any
//! node, so a transfer continues after a failover.
//!
//! A path in a transfer begins at its two directories, such as `/a/b.txt`. Those directories have the empty path.

mod checksum;
mod error;
mod excludes;
mod limits;
mod listing;
mod login;
mod names;
mod progress;
mod pull;
mod push;
mod report;
mod server;
mod view;
mod workers;

use std::path::{Path, PathBuf};

use clap::Args;
use filegrid_tree::TreePath;

pub(crate) use self::login::Login;
pub(crate) use self::push::Source;
pub(crate) use self::server::Server;
use crate::output::CommandOutput;

// Doc comments on these structs would replace the help texts of the commands.

#[derive(Debug, Args)]
pub(crate) struct TransferOptions {
    /// URL of the server. Repeat it with other nodes of a cluster, which are used if one fails.
    #[arg(long = "server", value_name = "URL", default_value = "http://127.0.0.1:8080")]
    servers: Vec<String>,
    /// Skip paths that match, such as '*.tmp' or '/logs/**'; can be repeated.
    #[arg(long = "exclude", value_name = "PATTERN")]
    excludes: Vec<String>,
    /// Compare also the content of files with equal size and time, and replace those that differ.
    #[arg(long = "verify")]
    verifies: bool,
    /// Delete the files and directories of the receiving side that the sending side does not have.
    #[arg(long = "delete")]
    pub(crate) deletes: bool,
    /// Show the result, and change nothing.
    #[arg(long = "dry-run")]
    is_dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct PushOptions {
    /// Local directory, or one file.
    source: PathBuf,
    /// Directory on the server; it is created if it is missing.
    #[arg(value_parser = TreePath::parse)]
    path: TreePath,
    #[command(flatten)]
    transfer: TransferOptions,
}

#[derive(Debug, Args)]
pub(crate) struct PullOptions {
    /// Directory on the server, or one file.
    #[arg(value_parser = TreePath::parse)]
    path: TreePath,
    /// Local directory; it is created if it is missing.
    directory: PathBuf,
    /// Keep running, and apply each further change of the server. Prints a line for each one.
    #[arg(long = "follow", conflicts_with = "is_dry_run")]
    follows: bool,
    #[command(flatten)]
    transfer: TransferOptions,
}

impl PushOptions {
    pub(crate) fn run(&self, config: Option<&Path>) -> Result<CommandOutput, String> {
        let source = Source::open(&self.source, &self.path, &self.transfer)?;
        let server = Server::connect(&self.transfer, &self.path, Login::of_settings(config)?, false)?;
        source.push(&server)
    }
}

impl PullOptions {
    /// Runs the command. With `--follow` it prints its changes itself, as JSON if `prints_json`.
    pub(crate) fn run(&self, config: Option<&Path>, prints_json: bool) -> Result<CommandOutput, String> {
        let server = Server::connect(
            &self.transfer,
            &self.path,
            Login::of_settings(config)?,
            self.follows,
        )?;
        if self.follows {
            return pull::follow(&server, self, prints_json).map(|never| match never {});
        }
        pull::once(server, self)
    }
}

/// Returns the rest of a path from a directory on; `None` if the path lies outside.
fn rest_below<'p>(path: &'p str, directory: &str) -> Option<&'p str> {
    let rest = path.strip_prefix(directory)?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// Returns the directory and the name of a path.
fn split_path(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or_default()
}
