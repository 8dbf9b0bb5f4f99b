//! `filegridctl account`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use filegrid_common::registry::Access;

use super::limits::LimitArgs;
use super::{AssociationArg, AssociationOrKey};
use crate::account::{AccountValues, ClientOptions, RestrictionOptions, access, read_keys, read_password};
use crate::admin_client::AdminClient;
use crate::output::CommandOutput;

#[derive(Debug, Subcommand)]
pub(super) enum Account {
    /// Create an account. Without a password or key it gets a new password, which is shown once.
    Create {
        /// Name for logins, unique in the association.
        name: String,
        /// Role that supplies the defaults of all other options.
        /// partner, colleague, auditor, administrator and device are built in. Folders are added to those of the role.
        #[arg(long, value_name = "NAME")]
        role: Option<String>,
        /// RO: read; RW: read and write; WO: upload new files, and see nothing else.
        /// [default without a role: RW]
        #[arg(long, value_parser = access)]
        access: Option<Access>,
        /// Root directory; the account sees nothing outside it [default without a role: /NAME].
        #[arg(long, value_name = "DIR")]
        root: Option<String>,
        #[command(flatten)]
        credentials: Credentials,
        /// Description for people.
        #[arg(long)]
        description: Option<String>,
        #[command(flatten)]
        limits: LimitArgs,
        #[command(flatten)]
        restrictions: RestrictionOptions,
        #[command(flatten)]
        client_options: ClientOptions,
        #[command(flatten)]
        association: AssociationArg,
    },
    /// List the accounts of an association.
    List(AssociationOrKey),
    /// Show an account with its usage and limits.
    Show(Named),
    /// Change an account. This ends its sessions, unless only the description or limits change.
    ///
    /// The value "none" removes a limit.
    Update {
        /// Name of the account.
        name: String,
        /// New name for logins.
        #[arg(long, value_name = "NAME")]
        rename: Option<String>,
        /// New role, which replaces rights, folders and scopes. "" ends the role, and keeps all values.
        #[arg(long, value_name = "NAME")]
        role: Option<String>,
        /// RO: read; RW: read and write; WO: upload new files, and see nothing else.
        #[arg(long, value_parser = access)]
        access: Option<Access>,
        /// Root directory; the account sees nothing outside it.
        #[arg(long, value_name = "DIR")]
        root: Option<String>,
        #[command(flatten)]
        credentials: Credentials,
        /// Set a new password and show it once.
        #[arg(long, conflicts_with = "password_stdin")]
        new_password: bool,
        /// Description for people.
        #[arg(long)]
        description: Option<String>,
        #[command(flatten)]
        limits: LimitArgs,
        #[command(flatten)]
        restrictions: RestrictionOptions,
        #[command(flatten)]
        client_options: ClientOptions,
        #[command(flatten)]
        association: AssociationArg,
    },
    /// Issue a link with which the owner chooses a password. It is mailed if the account has an address.
    Invite {
        #[command(flatten)]
        account: Named,
        /// Show the link, and send no mail.
        #[arg(long)]
        show: bool,
    },
    /// Enable an account.
    Enable(Named),
    /// Disable an account: its sessions end within a second.
    Disable(Named),
    /// Delete an account, but not its files.
    Delete(Named),
}

// Doc comments on these structs would replace the help texts of the commands.

#[derive(Debug, Args)]
pub(super) struct Credentials {
    /// Read the password from standard input. An empty one removes it.
    #[arg(long)]
    password_stdin: bool,
    /// File with up to 10 public keys of OpenSSH or PuTTY, which replace earlier ones.
    /// An empty file removes them.
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(super) struct Named {
    /// Name of the account.
    name: String,
    #[command(flatten)]
    association: AssociationArg,
}

impl Credentials {
    fn read(&self) -> Result<AccountValues, String> {
        Ok(AccountValues {
            password: self.password_stdin.then(read_password).transpose()?,
            rsa_key: self.key.as_deref().map(read_keys).transpose()?,
            ..AccountValues::default()
        })
    }
}

impl Account {
    pub(super) fn run(&self, client: &AdminClient) -> Result<CommandOutput, String> {
        let key = |association: &AssociationArg| client.association_key(association.name());
        let set_enabled = |account: &Named, enabled| {
            let change = AccountValues {
                enabled: Some(enabled),
                ..AccountValues::default()
            };
            client.update_account(key(&account.association)?, &account.name, change, false)
        };
        match self {
            Self::Create {
                name,
                role,
                access,
                root,
                credentials,
                description,
                limits,
                restrictions,
                client_options,
                association,
            } => {
                let role = role.clone().filter(|role| !role.is_empty());
                let account = AccountValues {
                    username: Some(name.clone()),
                    access_rights: access.or(role.is_none().then_some(Access::ReadWrite)),
                    chroot: root.clone().or(role.is_none().then(|| format!("/{name}"))),
                    role,
                    description: description.clone(),
                    limits: limits.change(),
                    restrictions: restrictions.clone(),
                    client_options: *client_options,
                    ..credentials.read()?
                };
                client.create_account(key(association)?, account)
            }
            Self::List(association) => client.list_accounts(client.association_key(association.name())?),
            Self::Show(account) => client.show_account(key(&account.association)?, &account.name),
            Self::Update {
                name,
                rename,
                role,
                access,
                root,
                credentials,
                new_password,
                description,
                limits,
                restrictions,
                client_options,
                association,
            } => {
                let change = AccountValues {
                    username: rename.clone(),
                    role: role.clone(),
                    access_rights: *access,
                    chroot: root.clone(),
                    description: description.clone(),
                    limits: limits.change(),
                    restrictions: restrictions.clone(),
                    client_options: *client_options,
                    ..credentials.read()?
                };
                client.update_account(key(association)?, name, change, *new_password)
            }
            Self::Invite { account, show } => {
                client.invite_to_account(key(&account.association)?, &account.name, *show)
            }
            Self::Enable(account) => set_enabled(account, true),
            Self::Disable(account) => set_enabled(account, false),
            Self::Delete(account) => client.delete_account(key(&account.association)?, &account.name),
        }
    }
}
