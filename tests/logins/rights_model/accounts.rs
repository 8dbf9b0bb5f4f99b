//! Steps that grant and revoke rights, and that create, invite and delete users.

use filegrid_common::clock::now_ms;
use filegrid_harness::ftp::PASSWORD;
use filegrid_harness::{Patience, Response};
use serde_json::{Value, json};

use super::oracle::{ALL, CREATE, DOWNLOAD, Grant, READ, Verdict, below, names_of};
use super::{Actor, FILE_SCOPES, MANAGER_COUNT, Person, Run, Situation, absolute, check_outcome, username};
use crate::logins::{NONE, expect, text};

pub(super) const MANAGER_SCOPES: &str =
    "ftpaccount.list ftpaccount.get ftpaccount.update ftpaccount.delete user.manage flow.manage";

/// Waits for the next millisecond, since only their times order a grant and a deletion.
pub(super) fn tick() {
    let start_ms = now_ms();
    Patience::new(1, 30).poll(|| {
        (now_ms() > start_ms)
            .then_some(())
            .ok_or("the clock stands still")
    });
}

impl Run<'_> {
    /// Returns a root for a user without management scopes: often in a manager's folder.
    fn random_root(&mut self, manager: usize) -> String {
        let places = self.people[manager].rights.grant.places.clone();
        let folder = self.pick(&places[1..]).filter(|_| self.below(2) == 0);
        folder.map_or_else(|| self.random_path(2), |folder| folder.path)
    }

    /// Returns a folder that restricts a directory below the root, or shows any directory.
    fn random_folder(&mut self, root: &str) -> Value {
        let rights = names_of([0, 0, READ, READ, CREATE, ALL & !DOWNLOAD, ALL, ALL][self.below(8)]);
        let (mut directories, name) = (self.directories(), ["a", "b", "shared"][self.below(3)]);
        if self.below(3) == 0 {
            return json!({"name": name, "path": self.pick(&directories), "rights": rights});
        }
        directories.retain(|path| {
            below(path, root).is_some_and(|rest| (1..=3).contains(&rest.matches('/').count()))
        });
        let name = self
            .pick(&directories)
            .map_or_else(|| name.to_owned(), |path| path[root.len() + 1..].to_owned());
        json!({"name": name, "rights": rights})
    }

    fn random_fields(&mut self, index: usize) -> Value {
        let root = if index < MANAGER_COUNT {
            self.random_path(1)
        } else {
            self.random_root(index % MANAGER_COUNT)
        };
        let count = self.below(4);
        let folders: Vec<_> = (0..count).map(|_| self.random_folder(&root)).collect();
        json!({"chroot": absolute(&root), "folders": folders})
    }

    /// Sends a grant as the operator. Returns the account, unless the folders contradict each other.
    fn send_grant(&mut self, method: &str, route: &str, fields: &Value) -> Option<Value> {
        tick();
        let response = self.operate(method, route, fields);
        let is_contradictory = response.status == 400 && response.text().to_lowercase().contains("folder");
        assert!(response.status < 300 || is_contradictory, "{}", response.text());
        (!is_contradictory).then(|| response.json())
    }

    /// Notes the root and folders that an account has received.
    pub(super) fn note_grant(&mut self, index: usize, account: &Value) {
        tick();
        let (person, grant) = (&mut self.people[index], Grant::parse(account));
        let folders = account["folders"].as_array().cloned().unwrap_or_default();
        let fields = json!({"chroot": account["chroot"], "folders": folders});
        if fields != person.fields {
            // Other words for the same rights may end an invitation or not.
            let ended = person.invitation.take().filter(|_| grant != person.rights.grant);
            self.ended_invitations.extend(ended.map(|(token, _)| token));
            (person.fields, person.rights.grant) = (fields, grant);
            // Neither does the model specify the invitations of an issuer with other rights.
            self.take_invitations_of(index);
        }
        self.log_in(index);
    }

    fn log_in(&mut self, index: usize) {
        let login =
            json!({"username": format!("{}@{}", username(index), self.association), "password": PASSWORD});
        let response = self.server.ask("", "POST", "/apiaccess/login", &login);
        self.people[index].token = text(&expect(200, response)["token"]);
    }

    pub(super) fn create_account(&mut self, index: usize) {
        loop {
            let mut fields = self.random_fields(index);
            fields["username"] = username(index).into();
            fields["passwordHash"] = self.password_hash.into();
            fields["accessRights"] = "RW".into();
            if index < MANAGER_COUNT {
                fields["scopes"] = MANAGER_SCOPES.into();
            }
            if let Some(account) = self.send_grant("POST", "/accounts", &fields) {
                self.people[index] = Person {
                    id: account["id"].clone(),
                    ..Person::default()
                };
                self.note_grant(index, &fields);
                return;
            }
        }
    }

    pub(super) fn route_of(&self, index: usize) -> String {
        format!("/accounts/{}", self.people[index].id)
    }

    fn set_grant(&mut self, index: usize, fields: &Value) {
        if self.send_grant("PATCH", &self.route_of(index), fields).is_some() {
            self.note_grant(index, fields);
        }
    }

    fn add_folder(&mut self, index: usize) {
        let person = &self.people[index];
        let (mut fields, root) = (person.fields.clone(), person.rights.grant.root().to_owned());
        fields["folders"]
            .as_array_mut()
            .unwrap()
            .push(self.random_folder(&root));
        self.set_grant(index, &fields);
    }

    /// Adds or removes a folder, replaces the whole grant, or sends the same grant again.
    pub(super) fn change_grant(&mut self, index: usize) {
        let mut fields = self.people[index].fields.clone();
        match self.below(6) {
            0 | 1 => return self.add_folder(index),
            2 | 3 => drop(fields["folders"].as_array_mut().unwrap().pop()),
            4 => fields = self.random_fields(index),
            _ => {}
        }
        self.set_grant(index, &fields);
    }

    /// Deletes an account, and creates another one with the same name.
    pub(super) fn recreate(&mut self, actor: Actor, index: usize) {
        if let Some(manager) = actor {
            let (own, other) = (
                &self.people[manager].rights.grant,
                &self.people[index].rights.grant,
            );
            let verdict = own.control_of(other);
            if verdict == Verdict::Refused && own.rights_at(other.root()) != 0 {
                self.reached.insert(Situation::UserInNarrowerFolder);
            }
            let route = format!("/ftpaccounts/id/{}", self.people[index].id);
            if !check_outcome(verdict, &self.ask(actor, "DELETE", &route, NONE)) {
                return;
            }
        } else {
            expect(204, self.operate("DELETE", &self.route_of(index), NONE));
        }
        let (issued, old_token) = (self.take_invitations_of(index), self.people[index].token.clone());
        self.ended_invitations.extend(issued);
        self.end_invitation(index);
        self.create_account(index);
        expect(401, self.server.ask(&old_token, "GET", "/bin", NONE));
    }

    /// Lets a manager give an account another root, and perhaps a shared folder.
    pub(super) fn grant_as_manager(&mut self, manager: usize, index: usize) {
        let [own, old] = [manager, index].map(|index| self.people[index].rights.grant.clone());
        let root = format!("{}{}", own.root(), self.random_path(2));
        let Some(named) = own.name_of(&root) else { return };
        let mut change = json!({"Id": self.people[index].id, "Chroot": absolute(&named), "Folders": []});
        let is_sharing = self.below(2) == 0;
        if is_sharing {
            let path = self.random_path(2);
            change["Folders"] =
                json!([{"name": "shared", "path": absolute(&path), "rights": names_of(READ)}]);
        }
        let verdict = own.control_of(&old).max(Verdict::of(
            !is_sharing && own.owns(&root) && !old.has_inbox_beyond(&own),
            true,
        ));
        tick();
        if check_outcome(
            verdict,
            &self.ask(Some(manager), "PATCH", "/ftpaccounts", &change),
        ) {
            // The server adds the manager's restrictions.
            let account = expect(200, self.operate("GET", &self.route_of(index), NONE));
            self.trace += &format!(" {account}");
            assert!(
                Grant::parse(&account).is_within(&[&own, &old]),
                "the manager grants what it lacks"
            );
            assert!(
                !old.is_redirected(&own, &Grant::parse(&account)),
                "the manager redirects uploads"
            );
            self.note_grant(index, &account);
        }
    }

    pub(super) fn delete_api_user(&mut self, manager: usize) {
        let root = self.random_root(manager);
        let user = json!({"scopes": FILE_SCOPES, "root": absolute(&root)});
        let key = text(&expect(201, self.operate("POST", "/users", &user))["accessKey"]);
        let verdict = self.people[manager]
            .rights
            .grant
            .control_of(&Grant::of_root(&root, ALL));
        check_outcome(
            verdict,
            &self.ask(Some(manager), "DELETE", &format!("/users/{key}"), NONE),
        );
    }

    /// Asserts that a manager's flow runs and stays visible whatever folders lie beside its paths.
    pub(super) fn change_folders_beside_flow(&mut self, manager: usize) {
        let flow = json!({"from": {"path": "/in"}, "to": {"path": "/out"}});
        let created = expect(201, self.ask(Some(manager), "POST", "/flows", &flow));
        let route = format!("/flows/{}", text(&created["id"]));
        self.add_folder(manager);
        let shown = expect(200, self.ask(Some(manager), "GET", &route, NONE));
        assert!(shown["status"]["stoppedReason"].is_null(), "{shown}");
        expect(204, self.ask(Some(manager), "DELETE", &route, NONE));
    }

    /// Lets a manager invite the owner of an account. The link stays open, is withdrawn, or is used.
    pub(super) fn invite(&mut self, manager: usize, index: usize) {
        let route = format!("/ftpaccounts/id/{}/invitation", self.people[index].id);
        let grant = &self.people[index].rights.grant;
        let verdict = Verdict::of(
            !grant.hides_entries(),
            grant.is_within(&[&self.people[manager].rights.grant]),
        );
        let response = self.ask(Some(manager), "POST", &route, &json!({"send": false}));
        if !check_outcome(verdict, &response) {
            return;
        }
        let token = text(&response.json()["url"])
            .split_once("#invitation=")
            .unwrap()
            .1
            .to_owned();
        self.end_invitation(index);
        match self.below(8) {
            0 => {
                expect(200, self.accept(&json!({"token": token, "password": PASSWORD})));
                self.trace += ", and the link is used";
                self.ended_invitations.push(token);
                self.take_invitations_of(index);
                self.log_in(index);
            }
            1 | 2 => {
                expect(204, self.ask(Some(manager), "DELETE", &route, NONE));
                self.ended_invitations.push(token);
            }
            _ => self.people[index].invitation = Some((token, manager)),
        }
        self.check_invitations();
    }

    fn accept(&self, body: &Value) -> Response {
        self.server.ask("", "POST", "/apiaccess/password", body)
    }

    fn end_invitation(&mut self, index: usize) {
        self.ended_invitations
            .extend(self.people[index].invitation.take().map(|(token, _)| token));
    }

    /// Removes the open invitations of an issuer from the model, and returns their tokens.
    fn take_invitations_of(&mut self, issuer: usize) -> Vec<String> {
        let people = self.people.iter_mut();
        let issued = people.filter_map(|person| person.invitation.take_if(|open| open.1 == issuer));
        issued.map(|(token, _)| token).collect()
    }

    pub(super) fn check_invitations(&self) {
        for (token, _) in self.people.iter().filter_map(|person| person.invitation.as_ref()) {
            expect(200, self.accept(&json!({"token": token})));
        }
        for token in &self.ended_invitations {
            expect(410, self.accept(&json!({"token": token})));
        }
    }
}
