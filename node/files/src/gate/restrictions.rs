//! Restrictions of an account: its protocols, and the names that it may give files.
//!
//! The patterns also apply to those who upload through a link of the account.

use std::collections::HashSet;
use std::sync::Arc;

use filegrid_auth::check_protocol;
use filegrid_base::error::Error;
use filegrid_common::registry::Account;
use filegrid_tree::{Command, Condition, Protocol, Row, TreePath};

use super::{Gate, Grant, UserFiles};
use crate::Pattern;
use crate::temporary_names::final_names;

/// Compiled `AllowedNames` and `DeniedNames`. Case does not matter, since `.EXE` runs like `.exe`.
pub(crate) struct NameRules {
    /// `None` if every name is allowed that is not denied.
    allowed: Option<Vec<Pattern>>,
    denied: Vec<Pattern>,
}

impl NameRules {
    /// Returns the rules, unless they admit every name.
    fn new(allowed: &[String], denied: &[String]) -> Option<Self> {
        let compile = |texts: &[String]| {
            let patterns = texts.iter().map(|text| Pattern::parse_name(&text.to_lowercase()));
            patterns.flatten().collect()
        };
        (!allowed.is_empty() || !denied.is_empty()).then(|| Self {
            allowed: (!allowed.is_empty()).then(|| compile(allowed)),
            denied: compile(denied),
        })
    }

    /// Returns true if a file may have a name. A temporary name also counts as the name that it stands for.
    fn admits(&self, name: &str) -> bool {
        let name = name.to_lowercase();
        // Windows drops these when it saves the file.
        let name = name.trim_end_matches([' ', '.']);
        let matches = |patterns: &[Pattern]| {
            let mut names = std::iter::once(name).chain(final_names(name));
            names.any(|name| patterns.iter().any(|pattern| pattern.matches(name)))
        };
        !matches(&self.denied) && self.allowed.as_deref().is_none_or(matches)
    }

    fn check(&self, path: &TreePath) -> Result<(), Error> {
        let name = path.name().unwrap_or_default();
        if self.admits(name) {
            return Ok(());
        }
        Err(Error::Forbidden(format!(
            "this account may not store a file with the name {name:?}"
        )))
    }
}

impl Gate {
    /// Checks that an account may use the protocol by which it enters.
    pub(super) fn check_protocol(&self, grant: &Grant, protocol: Protocol) -> Result<(), Error> {
        let checked = match (grant, protocol) {
            (Grant::Session(account), _) => check_protocol(&account.restrictions, protocol),
            // Only a login by these protocols yields a token, and other people use links.
            (Grant::Login(_), Protocol::Api | Protocol::Web)
            | (Grant::Delegated(_) | Grant::Operator(_), _) => Ok(()),
            (Grant::Login(_), _) => self
                .account_of(grant)
                .map_or(Ok(()), |account| check_protocol(&account.restrictions, protocol)),
        };
        checked.map_err(|refusal| Error::Forbidden(refusal.to_string()))
    }

    fn account_of(&self, grant: &Grant) -> Option<Arc<Account>> {
        let id = grant.account()?;
        self.registry()
            .current()
            .account(grant.association(), id)
            .cloned()
    }
}

impl UserFiles {
    /// Checks that the user may store a file under the name of a path.
    ///
    /// Each commit does this too. A caller that knows the name earlier spares the client the transfer.
    ///
    /// # Errors
    ///
    /// [`Error::Forbidden`], which names the file.
    pub fn check_name(&self, path: &TreePath) -> Result<(), Error> {
        self.name_rules().map_or(Ok(()), |rules| rules.check(path))
    }

    /// Checks the names that a command gives to files. [`UserBin`](crate::UserBin) does so for its entries.
    pub(crate) async fn check_names(
        &self,
        rules: &NameRules,
        command: &Command,
        conditions: &mut Vec<Condition>,
    ) -> Result<(), Error> {
        match command {
            Command::Publish { files, .. } => {
                for file in files {
                    self.pace().await?;
                    rules.check(&file.path)?;
                }
                Ok(())
            }
            Command::CreatePlaceholder { path, .. } => rules.check(path),
            Command::Move { moves: pairs, .. } | Command::Copy { copies: pairs, .. } => {
                self.check_new_names(rules, pairs, conditions).await
            }
            Command::MoveOver { from, to } => {
                self.check_new_names(rules, &[(from.clone(), to.clone())], conditions)
                    .await
            }
            // `check_command` admits no other command that names a file.
            _ => Ok(()),
        }
    }

    /// Checks the destinations of moves or copies.
    ///
    /// A directory may get any name, if it still is one at the commit.
    async fn check_new_names(
        &self,
        rules: &NameRules,
        pairs: &[(TreePath, TreePath)],
        conditions: &mut Vec<Condition>,
    ) -> Result<(), Error> {
        let destinations: HashSet<_> = pairs.iter().map(|(_, to)| to).collect();
        for (from, to) in pairs {
            self.pace().await?;
            let Err(refusal) = rules.check(to) else { continue };
            // Another pair could put a file in the place of the directory.
            let is_replaced = std::iter::successors(Some(from.clone()), TreePath::parent)
                .any(|path| destinations.contains(&path));
            match self.row(from)? {
                Some(row @ Row::Dir(_)) if !is_replaced => {
                    conditions.push(Condition::unchanged(from.clone(), Some(&row)));
                }
                _ => return Err(refusal),
            }
        }
        Ok(())
    }

    /// Returns the present rules for the names of the user's files, if it has any.
    pub(crate) fn name_rules(&self) -> Option<NameRules> {
        let account = self.gate().account_of(self.grant())?;
        let restrictions = &account.restrictions;
        NameRules::new(&restrictions.allowed_names, &restrictions.denied_names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_wins_and_temporary_names_count_as_their_final_ones() {
        let rules =
            NameRules::new(&["*.CSV".to_owned()], &["secret*".to_owned(), "*.tmp".to_owned()]).unwrap();
        for name in [
            "a.csv",
            "A.CSV",
            "a.csv.filepart",
            ".in.a.csv",
            "a.csv.0123abcd.partial",
        ] {
            assert!(rules.admits(name), "{name}");
        }
        for name in [
            "a.exe",
            "a.exe.part",
            "a.csv.exe",
            "Secret.csv",
            ".in.secret.csv",
            "a.csv.tmp",
            ".part",
        ] {
            assert!(!rules.admits(name), "{name}");
        }
    }
}
