//! Rules of the registry: resolves commands to row changes.

mod account;
mod association;
mod audit;
mod configuration;
mod group;
mod import;
mod invitations;
mod key;
mod logins;
mod moves;
mod node;
mod operator;
mod resource;
mod role;
mod secrets_key;
mod user;
mod webhook;

pub use self::webhook::{check_http_url, is_mail_address};

use std::fmt::Display;

use serde::{Deserialize, Serialize};

use super::{AssociationChange, Registry, RegistryCommand, RegistryError, Row, RowChange};
use crate::cluster_version::Level;
use crate::limits::{DESCRIPTION_MAX_BYTES, HASH_MAX_BYTES};

/// Result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedCommand {
    /// Row changes in the order in which they apply; empty if nothing changes.
    pub rows: Vec<RowChange>,
    /// Reply to the caller.
    pub outcome: Outcome,
}

/// Reply to the caller of a successful command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command has no further result.
    Done,
    /// An FTP account was created.
    Account {
        /// ID of the account.
        id: u64,
    },
    /// Anti-entropy was requested from a node.
    Compare {
        /// Number of the request.
        number: u64,
    },
}

impl Registry {
    /// Returns the effects of a command without changing the registry.
    ///
    /// # Errors
    ///
    /// Returns an error if the rules do not allow the command.
    pub fn resolve(&self, command: &RegistryCommand) -> Result<ResolvedCommand, RegistryError> {
        let mut applied = self.resolve_rows(command)?;
        // A configuration advances the revision by more than one.
        if !applied.rows.is_empty() && !matches!(command, RegistryCommand::Configure(_)) {
            let next = self.position().after(&applied.rows);
            let position = [Row::Revision(next.revision), Row::Chain(next.chain)];
            applied.rows.extend(position.map(RowChange::Put));
        }
        Ok(applied)
    }

    /// Works like [`Registry::resolve`], without the rows of the position.
    fn resolve_rows(&self, command: &RegistryCommand) -> Result<ResolvedCommand, RegistryError> {
        self.with_ended_invitations(command, self.resolve_command(command)?)
    }

    fn resolve_command(&self, command: &RegistryCommand) -> Result<ResolvedCommand, RegistryError> {
        match command {
            RegistryCommand::CreateAssociation {
                key,
                name,
                node,
                created_at,
                created_by,
            } => self.create_association(*key, name, *node, *created_at, created_by.clone()),
            RegistryCommand::UpdateAssociation { key, name, enabled } => {
                let change = AssociationChange {
                    name: name.clone(),
                    enabled: *enabled,
                    ..AssociationChange::default()
                };
                self.change_association(*key, &change)
            }
            RegistryCommand::ChangeAssociation { key, change } => self.change_association(*key, change),
            RegistryCommand::RetireAssociation { key } => self.retire_association(*key),
            RegistryCommand::DeleteAssociation { key } => self.delete_association(*key),
            RegistryCommand::Place { key, node, from } => self.place(*key, *node, *from),
            RegistryCommand::Move { key, command } => self.change_move(*key, command),
            RegistryCommand::CreateUser { association, user } => self.create_user(*association, user),
            RegistryCommand::UpdateUser {
                association,
                access_key,
                change,
            } => self.update_user(*association, access_key, change),
            RegistryCommand::DeleteUser {
                association,
                access_key,
            } => self.delete_user(*association, access_key),
            RegistryCommand::CreateAccount { association, account } => {
                self.create_account(*association, account)
            }
            RegistryCommand::UpdateAccount {
                association,
                id,
                change,
            } => self.update_account(*association, *id, change),
            RegistryCommand::NoteLogins { logins } => Ok(self.note_logins(logins)),
            RegistryCommand::ReplacePasswordHash {
                association,
                id,
                old,
                new,
            } => self.replace_password_hash(*association, *id, old, new),
            RegistryCommand::UseCode {
                association,
                id,
                code,
            } => self.use_code(*association, *id, code),
            RegistryCommand::DeleteAccount { association, id } => self.delete_account(*association, *id),
            RegistryCommand::CreateWebhook { webhook } => self.create_webhook(webhook),
            RegistryCommand::UpdateWebhook {
                association,
                id,
                change,
            } => self.update_webhook(*association, *id, change),
            RegistryCommand::DeleteWebhook { association, id } => self.delete_webhook(*association, *id),
            RegistryCommand::CreateResource { resource } => self.create_resource(resource),
            RegistryCommand::UpdateResource {
                association,
                id,
                change,
            } => self.update_resource(*association, *id, change),
            RegistryCommand::DeleteResource { association, id } => self.delete_resource(*association, *id),
            RegistryCommand::Compare { node } => self.compare(*node),
            RegistryCommand::SetOperator { sha256 } => self.set_operator(sha256),
            RegistryCommand::CreateOperator { operator } => self.create_operator(operator),
            RegistryCommand::DeleteOperator { name } => self.delete_operator(name),
            RegistryCommand::PublishKey { key, now_s } => self.publish_key(key, *now_s),
            RegistryCommand::ForgetKeys { now_s, token_s } => Ok(self.forget_keys(*now_s, *token_s)),
            RegistryCommand::Announce {
                node,
                relay,
                public_url,
            } => self.announce(*node, relay, public_url),
            RegistryCommand::Drain { node, drained } => self.drain(*node, *drained),
            RegistryCommand::NameNode { node, name } => self.name_node(*node, name),
            RegistryCommand::RemoveNode { node } => self.remove_node(*node),
            RegistryCommand::SetReplication(settings) => self.set_replication(*settings),
            RegistryCommand::ChangeGroup { id, change } => self.change_group(*id, change),
            RegistryCommand::TakeOver {
                node,
                rows,
                is_all,
                if_empty,
            } => Ok(self.take_over(*node, rows, *is_all, *if_empty)),
            RegistryCommand::Audited { author, command } => self.audited(author, command),
            RegistryCommand::ForgetAudit { until } => Ok(self.forget_audit(until)),
            RegistryCommand::Configure(change) => self.configure(change),
            RegistryCommand::ChooseSecretsKey { expected, choice } => {
                self.choose_secrets_key(expected.as_deref(), choice)
            }
            RegistryCommand::AnnounceSecretsKeys { node, ids } => self.announce_secrets_keys(*node, ids),
            RegistryCommand::Reseal { texts } => Ok(self.reseal(texts)),
            RegistryCommand::RaiseVersion { level } => Ok(self.raise_version(*level)),
            RegistryCommand::RaiseEpoch { epoch } => Ok(self.raise_epoch(*epoch)),
        }
    }

    /// Resolves a command and applies its rows.
    ///
    /// # Errors
    ///
    /// Returns an error if the rules do not allow the command. The registry is unchanged then.
    pub fn apply(&mut self, command: &RegistryCommand) -> Result<ResolvedCommand, RegistryError> {
        let applied = self.resolve(command)?;
        applied.rows.iter().cloned().for_each(|row| self.put(row));
        Ok(applied)
    }

    fn raise_version(&self, level: Level) -> ResolvedCommand {
        let old = self.cluster_version();
        done(replaced(&old, old.max(level), Row::ClusterVersion))
    }

    fn raise_epoch(&self, epoch: u64) -> ResolvedCommand {
        done(replaced(&self.epoch(), self.epoch().max(epoch), Row::Epoch))
    }

    fn compare(&self, node: u64) -> Result<ResolvedCommand, RegistryError> {
        if !self.is_taken_over(node) {
            return Err(RegistryError::NotFound(format!("the node {node:016x}")));
        }
        let number = self.comparison_requests(node) + 1;
        Ok(ResolvedCommand {
            rows: vec![RowChange::Put(Row::Compare { node, number })],
            outcome: Outcome::Compare { number },
        })
    }
}

fn done(rows: Vec<RowChange>) -> ResolvedCommand {
    ResolvedCommand {
        rows,
        outcome: Outcome::Done,
    }
}

/// Returns the change that replaces a row; empty if the row is equal.
fn replaced<R: PartialEq>(old: &R, new: R, row: impl FnOnce(R) -> Row) -> Vec<RowChange> {
    if *old == new {
        Vec::new()
    } else {
        vec![RowChange::Put(row(new))]
    }
}

fn set<T: Clone>(field: &mut T, value: Option<&T>) {
    if let Some(value) = value {
        field.clone_from(value);
    }
}

/// Checks that the cluster or an association, which has `count` objects of a kind, may have one more.
fn check_room(owner: &str, count: usize, max_count: usize, objects: &str) -> Result<(), RegistryError> {
    if count >= max_count {
        return Err(RegistryError::Conflict(format!(
            "the {owner} has {max_count} {objects}, the maximum; delete one first"
        )));
    }
    Ok(())
}

fn exists_already(kind: &str, name: impl Display) -> RegistryError {
    RegistryError::Conflict(format!("the {kind} {name} exists already"))
}

fn check_length(field: &str, text: &str, max_bytes: usize) -> Result<(), RegistryError> {
    if text.len() > max_bytes {
        let reason = format!("longer than {max_bytes} bytes");
        return Err(RegistryError::invalid(field, reason));
    }
    Ok(())
}

fn check_text(field: &str, text: &str) -> Result<(), RegistryError> {
    check_length(field, text, DESCRIPTION_MAX_BYTES)?;
    if text.contains(char::is_control) {
        return Err(RegistryError::invalid(field, "contains a control character"));
    }
    Ok(())
}

fn check_hash(field: &str, hash: &str) -> Result<(), RegistryError> {
    if hash.starts_with("$argon2") && hash.len() <= HASH_MAX_BYTES {
        Ok(())
    } else {
        Err(RegistryError::invalid(field, "is not an argon2 hash"))
    }
}

/// Parses a root directory and returns it in the form in which it is stored.
fn parse_root(field: &str, path: &str) -> Result<String, RegistryError> {
    filegrid_tree::TreePath::parse_chroot(path)
        .map(|path| path.to_string())
        .map_err(|error| RegistryError::invalid(field, error.to_string()))
}
