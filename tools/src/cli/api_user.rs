//! `filegridctl api-user`.

use clap::{Args, Subcommand};
use filegrid_common::registry::{Scopes, UserChange};

use super::AssociationOrKey;
use crate::admin_client::AdminClient;
use crate::output::CommandOutput;
use crate::user;

#[derive(Debug, Subcommand)]
pub(super) enum ApiUser {
    /// Create an API user and print its keys. The secret is not shown again.
    Create {
        #[command(flatten)]
        association: AssociationOrKey,
        /// Scopes of the user, such as "file.read file.list"; "all" means all but edge.
        #[arg(long, value_parser = user::scopes)]
        scopes: Scopes,
        /// Root directory; the user sees nothing outside it.
        #[arg(long, default_value = "/")]
        root: String,
        /// Description for operators.
        #[arg(long, default_value = "")]
        description: String,
    },
    /// List the API users of an association.
    List(AssociationOrKey),
    /// Change the scopes, root directory or description of an API user.
    Update {
        #[command(flatten)]
        user: User,
        /// Scopes of the user, such as "file.read file.list"; "all" means all but edge.
        #[arg(long, value_parser = user::scopes)]
        scopes: Option<Scopes>,
        /// Root directory; the user sees nothing outside it.
        #[arg(long)]
        root: Option<String>,
        /// Description for operators.
        #[arg(long)]
        description: Option<String>,
    },
    /// Enable an API user.
    Enable(User),
    /// Disable an API user: its tokens end within a second.
    Disable(User),
    /// Delete an API user.
    Delete(User),
    /// Create and print a new secret for an API user. The old secret and its tokens end within a second.
    Rotate(User),
}

// A doc comment on this struct would replace the help texts of the commands.
#[derive(Debug, Args)]
pub(super) struct User {
    /// Key, handle or name of the association.
    association: String,
    /// AccessKey.
    access_key: String,
}

pub(super) fn run(client: &AdminClient, command: &ApiUser) -> Result<CommandOutput, String> {
    let key = |of: &User| client.association_key(Some(&of.association));
    let update = |of: &User, change| client.update_user(key(of)?, &of.access_key, change);
    let enabled = |enabled| UserChange {
        enabled: Some(enabled),
        ..UserChange::default()
    };
    match command {
        ApiUser::Create {
            association,
            scopes,
            root,
            description,
        } => {
            let association = client.association_key(association.name())?;
            client.create_user(association, *scopes, root, description)
        }
        ApiUser::List(association) => client.list_users(client.association_key(association.name())?),
        ApiUser::Update {
            user,
            scopes,
            root,
            description,
        } => {
            let change = UserChange {
                scopes: *scopes,
                root: root.clone(),
                description: description.clone(),
                ..UserChange::default()
            };
            update(user, change)
        }
        ApiUser::Enable(user) => update(user, enabled(true)),
        ApiUser::Disable(user) => update(user, enabled(false)),
        ApiUser::Delete(user) => client.delete_user(key(user)?, &user.access_key),
        ApiUser::Rotate(user) => client.rotate_user(key(user)?, &user.access_key),
    }
}
