//! Steps that assign roles, and by which several managers edit them.
//!
//! A role gives `RO` on the root, and each of its accounts overrides that with `RW`. So an editor who only reads may
//! change the role itself, but must not open one of its closed folders.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::accounts::{MANAGER_SCOPES, tick};
use super::oracle::{ALL, Grant, READ, Verdict, names_of};
use super::{ACCOUNT_COUNT, FILE_SCOPES, MANAGER_COUNT, Run, Situation, absolute, check_outcome};
use crate::logins::{NONE, expect, text};

pub(super) const ROLES: [&str; 2] = ["red", "blue"];

/// Returns the folders of an account or role by their names.
fn folders_of(owner: &Value) -> BTreeMap<String, Value> {
    let folders = owner["folders"].as_array().into_iter().flatten();
    folders
        .map(|folder| (text(&folder["name"]), folder.clone()))
        .collect()
}

/// Returns an account as it must be with the folders of a role.
fn following(account: &Value, role: &Value) -> Value {
    let is_own = |name: &String| {
        account["overrides"]
            .as_array()
            .unwrap()
            .contains(&format!("folders/{name}").into())
    };
    let own = folders_of(account).into_iter().filter(|(name, _)| is_own(name));
    let shared = folders_of(role).into_iter().filter(|(name, _)| !is_own(name));
    let folders: Vec<_> = own.chain(shared).map(|(_, folder)| folder).collect();
    json!({"chroot": account["chroot"], "folders": folders})
}

impl Run<'_> {
    /// Returns the token of a new API user that manages accounts.
    fn new_editor(&mut self, scopes: &str, root: &str) -> String {
        let user = json!({"scopes": format!("{scopes} {MANAGER_SCOPES}"), "root": absolute(root)});
        let user = expect(201, self.operate("POST", "/users", &user));
        self.server
            .login(&["associationKey", "accessKey", "secretKey"].map(|key| text(&user[key])))
    }

    pub(super) fn create_roles(&mut self) {
        let editor = self.new_editor(FILE_SCOPES, "");
        for (name, closed) in ROLES.into_iter().zip(["a", "b"]) {
            let role =
                json!({"name": name, "accessRights": "RO", "folders": [{"name": closed, "rights": []}]});
            self.roles.insert(
                name,
                expect(201, self.server.ask(&editor, "POST", "/roles", &role)),
            );
        }
    }

    fn account(&self, index: usize) -> Value {
        let target = format!("/admin/associations/{}{}", self.association, self.route_of(index));
        expect(
            200,
            self.server
                .ask_admin(self.server.operator_token(), "GET", &target, NONE),
        )
    }

    /// Lets the operator or a manager give an account a role.
    pub(super) fn assign_role(&mut self, manager: usize, index: usize) {
        let role = ROLES[self.below(ROLES.len())];
        let mut change = json!({"role": role, "accessRights": "RW"});
        let [own, old] = [manager, index].map(|index| self.people[index].rights.grant.clone());
        let is_by_manager = index >= MANAGER_COUNT && self.below(3) == 0;
        tick();
        let response = if is_by_manager {
            let change = json!({"Id": self.people[index].id, "Role": role, "AccessRights": "RW"});
            self.ask(Some(manager), "PATCH", "/ftpaccounts", &change)
        } else {
            change["scopes"] = if index < MANAGER_COUNT { MANAGER_SCOPES } else { "" }.into();
            self.operate("PATCH", &self.route_of(index), &change)
        };
        if response.status < 300 {
            let account = self.account(index);
            assert!(
                !is_by_manager || Grant::parse(&account).is_within(&[&own, &old]),
                "the manager grants what it lacks"
            );
            self.note_grant(index, &account);
        }
    }

    /// Lets an API user or a manager's account give a role other folders.
    pub(super) fn edit_role(&mut self, manager: usize) {
        let name = ROLES[self.below(ROLES.len())];
        let (token, held) = match self.below(6) {
            0 => (
                self.people[manager].token.clone(),
                self.people[manager].rights.grant.clone(),
            ),
            1 => (self.new_editor(FILE_SCOPES, "/a"), Grant::of_root("/a", ALL)),
            2 | 3 => (
                self.new_editor("file.list file.read", ""),
                Grant::of_root("", READ),
            ),
            _ => (self.new_editor(FILE_SCOPES, ""), Grant::of_root("", ALL)),
        };
        let mut folders = folders_of(&self.roles[name]);
        let folder = ["a", "b", "shared"][self.below(3)];
        if folders.remove(folder).is_none() {
            let rights = names_of([0, READ, READ, ALL][self.below(4)]);
            let mut new = json!({"name": folder, "rights": rights});
            if let Some(path) = self.pick(&self.directories()).filter(|_| folder == "shared") {
                new["path"] = path.into();
            }
            folders.insert(folder.to_owned(), new);
        }
        let edit = json!({"folders": Vec::from_iter(folders.into_values())});
        let members: Vec<_> = (0..ACCOUNT_COUNT)
            .map(|index| (index, self.account(index)))
            .collect();
        let members: Vec<_> = members
            .into_iter()
            .filter(|(_, account)| account["role"] == name)
            .collect();
        let is_exceeded = members
            .iter()
            .any(|(_, old)| !Grant::parse(&following(old, &edit)).is_within(&[&held, &Grant::parse(old)]));
        let has_whole_tree = held.places.len() == 1 && held.root().is_empty();
        if is_exceeded && has_whole_tree && !edit.to_string().contains("upload") {
            self.reached.insert(Situation::RoleOpensFolder);
        }
        // Accounts may have folders that contradict the new ones.
        let verdict = Verdict::of(
            held.has(ALL, "") && members.is_empty(),
            has_whole_tree && !is_exceeded,
        );
        tick();
        let response = self.server.ask(&token, "PATCH", &format!("/roles/{name}"), &edit);
        self.trace += &format!(
            "\neditor at {:?}: {name} {edit}: {}",
            held.root(),
            response.status
        );
        if check_outcome(verdict, &response) {
            self.roles.insert(name, response.json());
        }
        for (index, old) in members {
            let new = self.account(index);
            assert_eq!(new["overrides"], old["overrides"]);
            assert_eq!(folders_of(&new), folders_of(&following(&old, &self.roles[name])));
            if folders_of(&new) != folders_of(&old) {
                self.note_grant(index, &new);
            }
        }
    }

    /// Asserts that an account differs from its role only in its overrides.
    pub(super) fn check_role(&self, index: usize) {
        let account = self.account(index);
        if let Some(role) = account["role"].as_str() {
            assert_eq!(
                folders_of(&account),
                folders_of(&following(&account, &self.roles[role])),
                "{account}"
            );
        }
    }
}
