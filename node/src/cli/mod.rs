//! Command line: options, subcommands, and the process of the node.

mod init;
mod next_steps;
mod process;
mod restore;
mod restore_report;
mod sftp_stdio;

use std::fmt::Display;
use std::io::{Write as _, stdout};
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use filegrid_auth::{self as auth, BootstrapCredentials, Scopes, UserKeys};
use filegrid_common::config_loader::{installed, variables};
use filegrid_common::credentials::new_user;
use filegrid_tree::AssociationId;

use crate::config::{self, Config, Overrides};

pub use self::init::{Init, Renumber, Rescue, init, invite, renumber, rescue};
pub use self::next_steps::print_next_steps;
pub use self::process::{Signals, raise_open_files, restart_after_damage, restart_or_fail, start_log};
pub use self::restore::{Restore, restore};
pub use self::sftp_stdio::{SftpStdio, sftp_stdio};

/// File exchange server: upload over one protocol, download over another.
#[derive(Debug, Parser)]
#[command(version)]
pub struct Cli {
    /// Configuration file [default: /etc/filegrid/filegrid.toml, if it exists].
    /// node/filegrid.toml documents every key.
    #[arg(long, value_name = "FILE", global = true)]
    config: Option<PathBuf>,
    #[command(flatten)]
    overrides: Overrides,
    /// Command to run instead of the server.
    #[command(subcommand)]
    pub command: Option<Command>,
}

/// Command to run instead of the server.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Writes the configuration of a server that other machines reach. Asks for what no option names.
    Init(Box<Init>),
    /// Prints a command that joins one more machine to the cluster. Run it on any machine with a node.
    Invite,
    /// Rewrites the configurations of this machine for new addresses. Run it on each machine of a cluster.
    Renumber(Renumber),
    /// Lets the last machine of a cluster continue alone, after the others are lost for good.
    Rescue(Rescue),
    /// Creates an API user and prints its keys. A running node accepts them within a second.
    AddUser(AddUser),
    /// Replaces the operator's token and prints the new one. A running node accepts it within a second.
    OperatorToken,
    /// Restores a server, or ordinary files, from the newest or an earlier state at a storage target.
    Restore(Restore),
    /// Connects standard input and output to SFTP of the running node, as a Subsystem of OpenSSH's sshd.
    SftpStdio(SftpStdio),
}

/// Options of `add-user`.
#[derive(Debug, Args)]
pub struct AddUser {
    /// Scopes of the user, for example "file.read file.list".
    #[arg(long)]
    scopes: String,
    /// Directory that the user is limited to.
    #[arg(long, default_value = "/")]
    root: String,
    /// AssociationKey; required if there are several associations.
    #[arg(long)]
    association: Option<AssociationId>,
}

impl Cli {
    /// Loads the configuration. Precedence: options, environment variables, file, defaults.
    ///
    /// # Errors
    ///
    /// Describes the invalid setting.
    pub fn config(&self) -> Result<Config, String> {
        // These read the file themselves: it may be missing, or `init` replaces an invalid one.
        if matches!(
            self.command,
            Some(Command::Init(_) | Command::Invite | Command::Renumber(_) | Command::Rescue(_))
        ) {
            return config::load(None, std::iter::empty(), Overrides::default());
        }
        let file = self
            .config
            .clone()
            .or_else(|| installed("filegrid").filter(|_| !self.overrides.is_passive));
        config::load(file.as_deref(), variables(), self.overrides.clone())
    }
}

/// Creates an API user in the registry of a `DATA` and prints its keys.
///
/// # Errors
///
/// Describes why the user cannot be created.
pub fn add_user(config: &Config, user: &AddUser) -> Result<(), String> {
    let scopes = Scopes::parse(&user.scopes).map_err(|scope| format!("--scopes: {scope} is unknown"))?;
    filegrid_tree::TreePath::parse_chroot(&user.root)
        .map_err(|error| format!("--root {}: {error}", user.root))?;
    process::become_owner(&config.data)?;
    let registry = auth::read_data(&config.data)?;
    let tenants: Vec<_> = registry
        .associations()
        .map(|tenant| tenant.association())
        .collect();
    let association = match (user.association, tenants.as_slice()) {
        (Some(named), _) => named,
        (None, [only]) => only.key,
        (None, several) => {
            let listed = several.iter().map(|one| format!("\n  {} {}", one.key, one.name));
            return Err(format!(
                "cannot add the user: there are {} associations; name one with --association:{}",
                several.len(),
                listed.collect::<String>()
            ));
        }
    };
    let (command, keys) = new_user(association, scopes, &user.root, "", None)?;
    let asked = auth::request_change(&config.data, &command).map_err(|error| error.to_string())?;
    print_keys(&keys);
    print_if_pending(asked);
    Ok(())
}

/// Replaces the operator's token in the registry of a `DATA` and prints the new one.
///
/// # Errors
///
/// Describes why the token cannot be replaced.
pub fn new_operator_token(config: &Config) -> Result<(), String> {
    process::become_owner(&config.data)?;
    auth::read_data(&config.data)?;
    let (command, token) = auth::new_operator_token()?;
    let asked = auth::request_change(&config.data, &command).map_err(|error| error.to_string())?;
    print_operator_token(&token);
    auth::save_operator_token(&config.data, &token)?;
    print_if_pending(asked);
    Ok(())
}

/// Tells the user if the change is not in force yet.
#[allow(clippy::print_stderr, reason = "a message to the user of the command line")]
fn print_if_pending(asked: auth::RequestState) {
    if asked == auth::RequestState::Waits {
        eprintln!("The change is pending: it applies once the node runs and can reach the metadata cluster.");
    }
}

/// Prints the credentials that the first start has created.
pub fn print_first(first: &BootstrapCredentials) {
    print_keys(&first.keys);
    if let Some(token) = &first.operator_token {
        print_operator_token(token);
    }
}

#[allow(clippy::print_stdout, reason = "the output of the command")]
fn print_operator_token(token: &str) {
    println!("OperatorToken: {token}");
}

/// Prints the keys of a new user, each on a line of its own.
#[allow(clippy::print_stdout, reason = "the output of the command")]
fn print_keys(keys: &UserKeys) {
    println!("AssociationKey: {}", keys.association);
    println!("AccessKey: {}", keys.access_key);
    println!("SecretKey: {}", keys.secret_key);
}

/// Prints a line for the person who runs a command.
///
/// A reader that has ended, such as `head`, must not interrupt it.
fn print(line: impl Display) {
    let _ = writeln!(stdout(), "{line}");
}
