//! Simulated clients that change and read API users on any member, and their histories.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use filegrid_common::registry::{self, NewUser, RegistryError, Scopes, UserChange};
use filegrid_journal::sim::Random;
use filegrid_tree::AssociationId;
use tokio::time::{Instant, sleep, timeout};

use super::history::{Operation, OperationKind, OperationResult, is_linearizable};
use super::store::SimStore;
use crate::cluster_state::{Reply, StoreCommand};
use crate::raft::Client;
use crate::raft::tests::hosts::{MEMBERS, SimCluster};
use crate::raft::tests::net::SimTransport;

/// Number of users that exist at a time.
const USERS: u64 = 4;
/// Operations on one user before another replaces it. Limits the search for an order.
const OPERATIONS_MAX_COUNT: u64 = 50;

/// Consistency of a client's reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// Linearizable: waits until the member has applied what any member had applied before.
    Behind,
    /// Local: returns the state of one member, which may miss changes of others.
    Here,
}

/// The clients and their histories.
pub(super) struct Accounts {
    hosts: Rc<SimCluster<SimStore>>,
    association: AssociationId,
    reading: Reading,
    random: RefCell<Random>,
    clock: Cell<u64>,
    histories: RefCell<BTreeMap<String, Vec<Operation>>>,
    asked: Cell<u64>,
}

impl Accounts {
    pub(super) fn new(
        hosts: &Rc<SimCluster<SimStore>>,
        association: AssociationId,
        reading: Reading,
    ) -> Rc<Self> {
        Rc::new(Self {
            hosts: Rc::clone(hosts),
            association,
            reading,
            random: RefCell::new(Random::new(hosts.seed ^ 0xacc0)),
            clock: Cell::new(0),
            histories: RefCell::default(),
            asked: Cell::new(0),
        })
    }

    fn dice(&self, below: u64) -> u64 {
        self.random.borrow_mut().below(below)
    }

    fn now(&self) -> u64 {
        self.clock.set(self.clock.get() + 1);
        self.clock.get()
    }

    /// Runs one client.
    pub(super) async fn work(self: Rc<Self>, client: Client<SimTransport>, until: Instant) {
        while Instant::now() < until {
            sleep(Duration::from_millis(self.dice(40))).await;
            let asked = self.asked.get();
            self.asked.set(asked + 1);
            let key = format!("AK_{}_{}", asked % USERS, asked / USERS / OPERATIONS_MAX_COUNT);
            let want = match self.dice(8) {
                0 | 1 => OperationKind::Create(asked),
                2 | 3 => OperationKind::Update(asked),
                4 => OperationKind::Delete,
                _ => OperationKind::Read,
            };
            let asked = self.now();
            let told = match want {
                OperationKind::Read => self.read(&key).await,
                _ => self.change(&client, &key, want).await,
            };
            let operation = Operation {
                want,
                told,
                asked,
                answered: self.now(),
            };
            self.histories
                .borrow_mut()
                .entry(key)
                .or_default()
                .push(operation);
        }
    }

    async fn change(&self, client: &Client<SimTransport>, key: &str, want: OperationKind) -> OperationResult {
        let (association, access_key) = (self.association, key.to_owned());
        let command = match want {
            OperationKind::Create(value) => registry::RegistryCommand::CreateUser {
                association,
                user: NewUser {
                    guards: None,
                    access_key,
                    secret_hash: "$argon2id$".to_owned(),
                    scopes: Scopes::all(),
                    root: "/".to_owned(),
                    description: value.to_string(),
                    expires_at: None,
                    created_at: None,
                    created_by: None,
                },
            },
            OperationKind::Update(value) => registry::RegistryCommand::UpdateUser {
                association,
                access_key,
                change: UserChange {
                    description: Some(value.to_string()),
                    ..UserChange::default()
                },
            },
            OperationKind::Delete | OperationKind::Read => registry::RegistryCommand::DeleteUser {
                association,
                access_key,
            },
        };
        let command = StoreCommand::Registry(command).encode().unwrap();
        let Ok(Ok(answered)) = timeout(Duration::from_secs(8), client.propose(&command)).await else {
            return OperationResult::Nothing;
        };
        match Reply::decode(&answered.answer).unwrap() {
            Reply::Registry(Ok(_)) => OperationResult::Done,
            Reply::Registry(Err(RegistryError::NotFound(_) | RegistryError::Conflict(_))) => {
                OperationResult::Refused
            }
            other => panic!("{other:?}"),
        }
    }

    async fn read(&self, key: &str) -> OperationResult {
        let id = 1 + self.dice(MEMBERS);
        let (member, machine) = (self.hosts.member(id), self.hosts.machine(id));
        let Some(member) = member else {
            return OperationResult::Nothing;
        };
        if self.reading == Reading::Behind {
            let read = timeout(Duration::from_secs(3), member.read_barrier()).await;
            if !matches!(read, Ok(Ok(_))) {
                return OperationResult::Nothing;
            }
        }
        let registry = machine.store().registry();
        let user = registry.user(self.association, key);
        OperationResult::Seen(user.map(|user| user.description.parse().unwrap()))
    }

    /// Returns true if the history of each user is linearizable.
    pub(super) fn have_order(&self) -> bool {
        self.histories.borrow().iter().all(|(key, history)| {
            let has_order = is_linearizable(history);
            if !has_order {
                eprintln!("seed {}: no order for {key}: {history:#?}", self.hosts.seed);
            }
            has_order
        })
    }

    /// Returns the number of operations with a known result.
    pub(super) fn answers(&self) -> usize {
        let histories = self.histories.borrow();
        let all = histories.values().flatten();
        all.filter(|operation| operation.told != OperationResult::Nothing)
            .count()
    }
}
