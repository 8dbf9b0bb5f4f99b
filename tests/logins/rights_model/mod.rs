//! Model test: accounts and managers act while directories move and grants and roles change.
//!
//! Each seed has an association of its own. `SEED` runs one seed, and `SEEDS` is the last seed of the slow test.

mod accounts;
mod files;
mod oracle;
mod roles;

use std::collections::{BTreeMap, BTreeSet};

use filegrid_common::credentials;
use filegrid_harness::ftp::PASSWORD;
use filegrid_harness::{Response, Server, random_below};
use serde_json::{Value, json};

use self::oracle::{Entitlement, Tree, Verdict, has_files, is_file};
use super::{expect, text};

const ACCOUNT_COUNT: usize = 4;
/// The first accounts are managers.
const MANAGER_COUNT: usize = 2;
const STEP_COUNT: usize = 40;
/// Last seed of the slow test without `SEEDS`.
const USUAL_LAST_SEED: u64 = 24;
/// Seeds after which a new server starts, so that the registry stays small.
const SERVER_SEED_COUNT: usize = 25;
const FILE_SCOPES: &str = "file.list file.read file.create file.delete file.rename";

/// Index of an account; `None` for the administrator.
type Actor = Option<usize>;

/// Situation in which only one rule prevents a leak. The slow test must reach each.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Situation {
    ExposingMove,
    DeletionBeforeGrant,
    UserInNarrowerFolder,
    RoleOpensFolder,
}

#[derive(Default)]
struct Person {
    id: Value,
    token: String,
    /// Root and folders, as a request that grants them again.
    fields: Value,
    rights: Entitlement,
    /// Token and issuer of the open invitation.
    invitation: Option<(String, usize)>,
}

struct Run<'s> {
    server: &'s Server,
    /// Hash that all accounts import, so that the server finds the password in its cache.
    password_hash: &'s str,
    random: u64,
    association: String,
    /// Token of the administrator, an API user.
    token: String,
    people: Vec<Person>,
    /// Roles by their names, as the API shows them.
    roles: BTreeMap<&'static str, Value>,
    tree: Tree,
    /// Old path and entries, by their ID in the bin.
    bin: BTreeMap<String, (String, Tree)>,
    entry_count: usize,
    ended_invitations: Vec<String>,
    reached: BTreeSet<Situation>,
    /// Seed and requests, for a failure.
    trace: String,
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}\ntree: {:?}", self.trace, self.tree);
        }
    }
}

fn username(index: usize) -> String {
    format!("person-{index}")
}

/// Returns a path of the model as the API writes it.
fn absolute(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}

/// Returns the numbers that follow a mark in a text.
fn numbers_after(shown: &str, mark: &str) -> BTreeSet<usize> {
    let number = |rest: &str| {
        rest.split(|letter: char| !letter.is_ascii_digit())
            .next()?
            .parse::<usize>()
            .ok()
    };
    shown.split(mark).skip(1).filter_map(number).collect()
}

/// Asserts that a response agrees with a verdict. Returns true if the request has succeeded.
#[track_caller]
fn check_outcome(verdict: Verdict, response: &Response) -> bool {
    let is_done = response.status < 300;
    let wrong = if is_done {
        Verdict::Refused
    } else {
        Verdict::Allowed
    };
    assert!(
        verdict != wrong,
        "expected {verdict:?}, got {} {}",
        response.status,
        response.text()
    );
    is_done
}

impl<'s> Run<'s> {
    fn new(server: &'s Server, password_hash: &'s str, seed: u64) -> Self {
        let association = json!({"name": format!("seed {seed}")});
        let created = server.ask_admin(
            server.operator_token(),
            "POST",
            "/admin/associations",
            &association,
        );
        let mut run = Self {
            server,
            password_hash,
            random: seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1,
            association: text(&expect(201, created)["associationKey"]),
            token: String::new(),
            people: (0..ACCOUNT_COUNT).map(|_| Person::default()).collect(),
            roles: BTreeMap::new(),
            tree: Tree::new(),
            bin: BTreeMap::new(),
            entry_count: 0,
            ended_invitations: Vec::new(),
            reached: BTreeSet::new(),
            trace: format!("SEED={seed}"),
        };
        let user = expect(
            201,
            run.operate("POST", "/users", &json!({"scopes": FILE_SCOPES})),
        );
        run.token = server.login(&["associationKey", "accessKey", "secretKey"].map(|key| text(&user[key])));
        (0..12).for_each(|_| run.upload(None));
        run.compare_tree();
        run.create_roles();
        (0..ACCOUNT_COUNT).for_each(|index| run.create_account(index));
        run.compare_tree();
        run
    }

    fn below(&mut self, bound: usize) -> usize {
        random_below(&mut self.random, bound)
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> Option<T> {
        choices.get(self.below(choices.len().max(1))).cloned()
    }

    /// Returns a path with up to `max_depth` names, which need not exist.
    fn random_path(&mut self, max_depth: usize) -> String {
        let depth = self.below(max_depth + 1);
        (0..depth).map(|_| ["/a", "/b", "/c"][self.below(3)]).collect()
    }

    /// Returns the directories with files, except the root.
    fn directories(&self) -> Vec<String> {
        self.tree
            .keys()
            .filter(|path| !is_file(path) && has_files(&self.tree, path))
            .cloned()
            .collect()
    }

    /// Sends a request of the operator about the association.
    fn operate(&mut self, method: &str, route: &str, body: &Value) -> Response {
        let target = format!("/admin/associations/{}{route}", self.association);
        let response = self
            .server
            .ask_admin(self.server.operator_token(), method, &target, body);
        self.trace += &format!("\noperator: {method} {route} {body}: {}", response.status);
        response
    }

    fn token_of(&self, actor: Actor) -> &str {
        actor.map_or(self.token.as_str(), |index| self.people[index].token.as_str())
    }

    /// Sends a request, and searches the response for names that the actor must not learn.
    fn ask(&mut self, actor: Actor, method: &str, route: &str, body: &Value) -> Response {
        let response = self.server.ask(self.token_of(actor), method, route, body);
        let (request, shown) = (format!("{method} {route} {body}"), response.text());
        let name = actor.map_or_else(|| "administrator".to_owned(), username);
        self.trace += &format!("\n{name}: {request}: {}", response.status);
        assert!(response.status < 500 && response.status != 401, "{shown}");
        let Some(index) = actor else { return response };
        let rights = &self.people[index].rights;
        // An error may repeat a guessed name.
        let guessed = numbers_after(
            if response.status < 400 {
                ""
            } else {
                request.as_str()
            },
            "file-",
        );
        for file in numbers_after(&shown, "file-").difference(&guessed) {
            assert!(rights.may_know(*file), "{name} learns of file-{file}: {shown}");
        }
        if index >= MANAGER_COUNT && rights.grant.places.len() > 1 {
            let names_account = numbers_after(&shown, "person-")
                .iter()
                .any(|other| *other != index);
            assert!(
                !names_account && !shown.contains("\"AK_"),
                "{name} learns of another user: {shown}"
            );
        }
        response
    }

    fn step(&mut self) {
        let (index, manager) = (self.below(ACCOUNT_COUNT), self.below(MANAGER_COUNT));
        let other = (manager + 1 + self.below(ACCOUNT_COUNT - 1)) % ACCOUNT_COUNT;
        let actor = (self.below(2) == 0).then_some(index);
        match self.below(33) {
            0..=5 => self.move_entry(actor),
            6..=8 => self.delete(actor),
            9 | 10 => self.restore(actor),
            11..=13 => self.upload(actor),
            14..=16 => self.change_grant(index),
            17 => self.recreate(None, index),
            18 | 19 => self.recreate(Some(manager), other),
            20 => self.grant_as_manager(manager, other),
            21 => self.delete_api_user(manager),
            22 => self.change_folders_beside_flow(manager),
            23..=26 => self.assign_role(manager, other),
            27..=30 => self.edit_role(manager),
            _ => self.invite(manager, other),
        }
        self.check_role(index);
        self.check_role(other);
        self.compare_tree();
        self.check_bin(index);
        self.read(index);
    }
}

fn check(seeds: &[u64]) -> BTreeSet<Situation> {
    let (password_hash, mut reached) = (credentials::hash(PASSWORD).unwrap(), BTreeSet::new());
    for seeds in seeds.chunks(SERVER_SEED_COUNT) {
        let server = Server::start_with(&[("durability", "relaxed")]);
        for seed in seeds {
            let mut run = Run::new(&server, &password_hash, *seed);
            (0..STEP_COUNT).for_each(|_| run.step());
            run.check_invitations();
            reached.append(&mut run.reached);
        }
    }
    reached
}

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|number| number.parse().unwrap())
}

#[test]
fn nobody_gains_what_was_not_granted_while_rights_and_directories_change() {
    check(&variable("SEED").map_or_else(|| vec![1, 2, 3], |seed| vec![seed]));
}

#[test]
#[ignore = "slow"]
fn the_same_holds_for_many_more_changes() {
    if variable("SEED").is_some() {
        return;
    }
    let last = variable("SEEDS").unwrap_or(USUAL_LAST_SEED);
    let (even, odd): (Vec<u64>, Vec<u64>) = (4..=last).partition(|seed| seed & 1 == 0);
    let reached = std::thread::scope(|scope| {
        let other = scope.spawn(|| check(&odd));
        let mut reached = check(&even);
        reached.extend(other.join().unwrap());
        reached
    });
    for situation in [
        Situation::ExposingMove,
        Situation::DeletionBeforeGrant,
        Situation::UserInNarrowerFolder,
        Situation::RoleOpensFolder,
    ] {
        assert!(
            last < USUAL_LAST_SEED || reached.contains(&situation),
            "no seed reaches {situation:?}"
        );
    }
}
