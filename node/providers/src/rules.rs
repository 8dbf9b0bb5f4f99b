//! Rules of a provider, and the rights that they give a person.

use filegrid_common::registry::{
    Account, AccountValues, AccountView, ConsoleRole, Folder, Grant, NAME_PLACEHOLDER, Registry, Scope,
    Scopes, path_for,
};
use filegrid_tree::{AssociationId, TreePath};
use serde::{Deserialize, Serialize};

use crate::ldap::normal_dn;
use crate::settings::{ProviderSettings, check_text};

/// Root of a rule that only adds folders. No folder shows it, since paths have no control characters.
const NO_ROOT: &str = "/\u{7f}";

/// Rights of the members of a group.
///
/// A rule with only `folders` admits nobody, and adds its folders for those whom another rule admits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderRule {
    /// Value in the claim with the groups, distinguished name of a directory's group, or `*`.
    pub group: String,
    /// Values of the accounts. Paths begin at the root of the provider.
    #[serde(flatten)]
    pub grant: Grant,
    /// Role whose fields apply where the rule has none; in the console `operator` or `viewer`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
}

/// Rights that the rules of a provider give a person.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PersonRights {
    /// Root directory in the tree of the association.
    pub chroot: String,
    /// Those among the root and the paths of the folders that are meant for this person alone.
    pub personal_paths: Vec<String>,
    /// Values of the first matching rule, with the folders of all matching rules.
    pub values: AccountValues,
}

impl PersonRights {
    fn view(&self) -> Result<AccountView, String> {
        let view = self.values.file_rights.view(self.values.access, &self.chroot);
        view.map_err(|error| error.to_string())
    }

    /// Adds the folder of a later rule, unless it adds nothing or contradicts the earlier ones.
    fn add(&mut self, folder: Folder) {
        // Such a folder would only take a part out of the root, which can stop the jobs of an administrator.
        let adds_nothing = |view: AccountView| {
            folder.path.as_ref().is_some_and(|path| {
                view.place_of(path).is_some() && view.rights_below(path).contains(folder.rights)
            })
        };
        if self.view().is_ok_and(adds_nothing) {
            return;
        }
        self.values.file_rights.folders.push(folder);
        if self.view().is_err() {
            self.values.file_rights.folders.pop();
        }
    }
}

impl ProviderRule {
    /// Returns the rights that the rule gives in the console.
    #[must_use]
    pub fn console_role(&self) -> Option<ConsoleRole> {
        ConsoleRole::deserialize(serde_json::Value::from(self.role.as_deref()?)).ok()
    }

    pub(crate) fn matches(&self, groups: &[String]) -> bool {
        self.group == "*" || groups.contains(&self.group)
    }

    fn admits(&self) -> bool {
        self.role.is_some() || self.grant.chroot.is_some()
    }

    /// Returns the rights that this rule alone gives. One with only folders has none on its root.
    fn rights_for(&self, root: &TreePath, name: &str) -> Result<PersonRights, String> {
        let pattern = self.grant.chroot.as_deref().unwrap_or(NO_ROOT);
        let chroot = path_for(root, pattern, name)?;
        let mut personal_paths = self.grant.personal_folders(root, name)?;
        personal_paths.extend(pattern.contains(NAME_PLACEHOLDER).then(|| chroot.clone()));
        Ok(PersonRights {
            chroot,
            personal_paths,
            values: self.grant.values(root, name)?,
        })
    }

    pub(crate) fn check(&self, is_for_console: bool) -> Result<(), String> {
        check_text(&self.group).map_err(|reason| format!("group: {reason}"))?;
        let grant = &self.grant;
        if is_for_console {
            let is_valid = self.console_role().is_some() && *grant == Grant::default();
            let reason = "expected only group and role, which is operator or viewer";
            return is_valid.then_some(()).ok_or_else(|| reason.to_owned());
        }
        let mut only_folders = Grant::default();
        only_folders.folders.clone_from(&grant.folders);
        let only_adds = self.role.is_none()
            && *grant == only_folders
            && !grant.folders.is_empty()
            && grant.folders.iter().all(|folder| folder.path.is_some());
        if !(only_adds || (grant.has_root_rights() && grant.chroot.is_some())) {
            let reason =
                "expected group, chroot, and role or accessRights; or only group and folders with a path";
            return Err(reason.to_owned());
        }
        grant.check(NO_ROOT)
    }
}

impl ProviderSettings {
    /// Returns the settings as they act: each rule has the fields of its role, and a normalised group.
    ///
    /// All other methods for rules need such settings.
    #[must_use]
    pub fn with_roles(mut self, registry: &Registry, association: AssociationId) -> Self {
        let is_directory = self.is_directory();
        for rule in &mut self.rules {
            let name = rule.role.as_ref().filter(|_| !association.is_nil());
            if let Some(mut role) = name.and_then(|name| registry.role(association, name)) {
                // An edit of the role would otherwise separate people from their files.
                role.grant.chroot = None;
                rule.grant = rule.grant.over(&role.grant);
            }
            if is_directory {
                rule.group = normal_dn(&rule.group);
            }
        }
        self
    }

    /// Returns true if a rule is for this group.
    #[must_use]
    pub fn names_group(&self, group: &str) -> bool {
        self.rules.iter().any(|rule| rule.group == group)
    }

    /// Returns the first rule that admits one of the groups.
    #[must_use]
    pub fn rule_for(&self, groups: &[String]) -> Option<&ProviderRule> {
        self.rules
            .iter()
            .find(|rule| rule.admits() && rule.matches(groups))
    }

    /// Returns the rights of a person with these groups and this name; `None` if no rule admits the person.
    ///
    /// `root` is that of the provider.
    ///
    /// # Errors
    ///
    /// The reason why the name makes no directory of the person's own.
    pub fn rights_for(
        &self,
        root: &TreePath,
        groups: &[String],
        name: &str,
    ) -> Result<Option<PersonRights>, String> {
        let Some(first) = self.rule_for(groups) else {
            return Ok(None);
        };
        let mut all = first.rights_for(root, name)?;
        all.view()?;
        let others = self.rules.iter().filter(|rule| {
            !std::ptr::eq(*rule, first) && rule.matches(groups) && !rule.grant.folders.is_empty()
        });
        for rule in others {
            let own = rule.rights_for(root, name)?;
            let Ok(view) = own.view() else { continue };
            let has_folders = |path: &String| {
                own.values
                    .file_rights
                    .folders
                    .iter()
                    .any(|folder| folder.path.as_ref().unwrap_or(&own.chroot) == path)
            };
            all.personal_paths.extend(
                own.personal_paths
                    .iter()
                    .filter(|path| has_folders(path))
                    .cloned(),
            );
            for folder in own.values.file_rights.folders {
                // A folder without a path means a directory in the root of its own rule, never one of the first rule.
                let (named, present) = (TreePath::from_walk(&folder.name), all.view()?);
                let path = view
                    .locate(&named)
                    .filter(|path| Some(path) != present.locate(&named).as_ref());
                all.add(Folder {
                    path: path.map(|path| path.to_string()),
                    ..folder
                });
            }
        }
        Ok(Some(all))
    }

    /// Returns true if some rule grants all that an account has, whose groups are unknown.
    #[must_use]
    pub fn may_grant(&self, root: &TreePath, account: &Account) -> bool {
        let name = account.directory_name();
        let mut all = self
            .rules
            .iter()
            .filter(|rule| rule.admits())
            .filter_map(|rule| rule.rights_for(root, name).ok());
        all.any(|rights| {
            let views = rights.view().ok().zip(account.view().ok());
            rights.values.scopes.and(account.logins.scopes) == account.logins.scopes
                && views.is_some_and(|(granted, present)| granted.excess_of(&present).is_empty())
        })
    }

    /// Returns the text for `{name}` with which a rule gives this root; `None` if it is no personal one.
    #[must_use]
    pub fn name_in_root(&self, root: &TreePath, chroot: &str) -> Option<String> {
        let patterns = self.rules.iter().filter_map(|rule| rule.grant.chroot.as_ref());
        let patterns: Vec<_> = patterns
            .map(|pattern| root.join(&TreePath::from_walk(pattern)))
            .collect();
        // The shared root of another rule may look like a personal one.
        if patterns.iter().any(|pattern| pattern.as_str() == chroot) {
            return None;
        }
        patterns.iter().find_map(|pattern| {
            let (before, after) = pattern.as_str().split_once(NAME_PLACEHOLDER)?;
            let name = chroot.strip_prefix(before)?.strip_suffix(after)?;
            (!name.is_empty() && !name.contains('/')).then(|| name.to_owned())
        })
    }

    /// Returns the rules with management scopes that reach other people than in `old`, or grant them more.
    pub fn new_managing_rules<'s>(&'s self, old: Option<&'s Self>) -> impl Iterator<Item = &'s ProviderRule> {
        let source = |of: &'s Self| {
            (
                &of.issuer,
                &of.client_id,
                &of.scope,
                &of.name_claim,
                &of.groups_claim,
                (&of.urls, &of.base_dn, &of.name_attribute),
            )
        };
        let old_rules = old
            .filter(|old| source(old) == source(self))
            .map_or(&[][..], |old| &old.rules);
        let rules = self.rules.iter().enumerate().filter(move |(index, rule)| {
            // A rule also reaches more people when an earlier one is removed.
            let is_shielded = |earlier: &ProviderRule| {
                !earlier.admits()
                    || self.rules[..*index]
                        .iter()
                        .any(|new| new.admits() && new.group == earlier.group)
            };
            let position = old_rules.iter().position(|old| old == *rule);
            rule.grant.scopes.unwrap_or_default() != Scopes::default()
                && !position.is_some_and(|position| old_rules[..position].iter().all(is_shielded))
        });
        rules.map(|(_, rule)| rule)
    }

    /// Returns the scopes that an editor needs: those for accounts, and all that the rules grant.
    #[must_use]
    pub fn needed_scopes(&self) -> Scopes {
        let accounts = Scopes::of(&[Scope::AccountCreate, Scope::AccountUpdate]);
        let add = |all: Scopes, rule: &ProviderRule| all.or(rule.grant.all_scopes());
        self.rules.iter().fold(accounts, add)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn rights_of(rules: &Value, groups: &[&str], name: &str) -> Result<Option<PersonRights>, String> {
        let settings =
            json!({"name": "a", "kind": "oidc", "issuer": "https://a.test", "clientId": "a", "rules": rules});
        let settings: ProviderSettings = serde_json::from_value(settings).unwrap();
        settings.check_fields(false).unwrap();
        let groups: Vec<_> = groups.iter().map(ToString::to_string).collect();
        settings.rights_for(&TreePath::root(), &groups, name)
    }

    #[test]
    fn a_name_cannot_lead_out_of_its_directory() {
        let rules = json!([{"group": "*", "accessRights": "RW", "chroot": "/home/{name}"}]);
        assert_eq!(
            rights_of(&rules, &[], "anna.b").unwrap().unwrap().chroot,
            "/home/anna.b"
        );
        for name in ["", ".", "..", "../ben", "ben/private", "ben\\private"] {
            assert!(rights_of(&rules, &[], name).is_err(), "{name}");
        }
    }

    #[test]
    fn a_person_gets_the_folders_of_all_its_rules_and_no_more() {
        let folder = |name: &str, path: &str| json!({"name": name, "path": path, "rights": ["list"]});
        let rules = json!([
            {"group": "sales", "folders": [folder("team", "/teams/sales")]},
            {"group": "it", "accessRights": "RW", "chroot": "/"},
            {"group": "audit", "accessRights": "RO", "chroot": "/finance", "maxBytes": 5},
            {"group": "staff", "accessRights": "RW", "chroot": "/home/{name}",
             "folders": [folder("team", "/teams/all"), {"name": "tmp", "rights": ["upload"]}]},
        ]);
        let folders_of = |groups: &[&str]| {
            json!(
                rights_of(&rules, groups, "anna")
                    .unwrap()
                    .unwrap()
                    .values
                    .file_rights
                    .folders
            )
        };
        let own = json!({"name": "tmp", "path": "/home/anna/tmp", "rights": ["upload"]});
        assert_eq!(
            folders_of(&["staff", "audit", "sales"]),
            json!([folder("team", "/teams/sales"), own])
        );
        assert_eq!(folders_of(&["it", "sales"]), json!([]));
        assert_eq!(
            rights_of(&rules, &["staff", "audit"], "anna")
                .unwrap()
                .unwrap()
                .values
                .limits
                .max_bytes,
            Some(5)
        );
        assert_eq!(rights_of(&rules, &["sales"], "anna"), Ok(None));
    }
}
