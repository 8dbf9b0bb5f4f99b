//! Tests of the methods for operators, over a real connection.

use bytes::Bytes;
use filegrid_common::registry::{Outcome, RegistryCommand, RegistryError as Refused};
use filegrid_common::rpc::{CallError, Destination, Dialer, Identity, RpcError, Security};
use filegrid_tree::AssociationId;
use serde::de::DeserializeOwned;

use super::*;
use crate::cluster_state::{self, RejectedPage, Reply};
use crate::config::{Config, Listen};
use crate::limits::OPERATOR_PAGE_MAX_COUNT;
use crate::raft::Client;
use crate::server::MemberServer;

const TENANT: AssociationId = AssociationId::from_u128(1);
const NODE: u64 = 7;

struct World {
    serving: MemberServer,
    address: String,
    operator: Client,
    _directory: tempfile::TempDir,
}

impl World {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut config = Config::embedded(directory.path().join("meta"));
        config.listen = Some(Listen {
            address: "127.0.0.1:0".parse().unwrap(),
            advertise: String::new(),
            security: Security::Plain,
        });
        let serving = MemberServer::start(&config).await.unwrap();
        let address = format!("127.0.0.1:{}", serving.port().unwrap());
        let operator = client(&address, Identity::operator("operator"));
        Self {
            serving,
            address,
            operator,
            _directory: directory,
        }
    }

    async fn register(&self, command: &RegistryCommand) -> Result<Outcome, Refused> {
        let body = serde_json::to_vec(command).unwrap();
        let answer = self.operator.call(REGISTER, body.into()).await.unwrap();
        match Reply::decode(&answer).unwrap() {
            Reply::Registry(done) => done.map(|done| done.outcome),
            other => panic!("{other:?}"),
        }
    }

    async fn ask<T: DeserializeOwned>(&self, method: Method, request: &impl serde::Serialize) -> T {
        let body = serde_json::to_vec(request).unwrap();
        let answer = self.operator.call(method, body.into()).await.unwrap();
        serde_json::from_slice(&answer).unwrap()
    }

    async fn propose(&self, command: cluster_state::StoreCommand) -> Reply {
        let command = command.encode().unwrap();
        let answered = self.serving.member().propose(&command).await.unwrap();
        Reply::decode(&answered.answer).unwrap()
    }
}

fn client(address: &str, us: Identity) -> Client {
    let dialer = Dialer::new("filegrid", us, Security::Plain);
    let address = address.to_owned();
    Client::new(dialer, vec![Destination { member: 1, address }])
}

#[tokio::test]
async fn comparisons_are_requested_from_known_nodes() {
    let world = World::start().await;
    let compare = RegistryCommand::Compare { node: NODE };
    let unknown = world.register(&compare).await;
    assert!(matches!(unknown, Err(Refused::NotFound(_))), "{unknown:?}");
    let joins = RegistryCommand::TakeOver {
        node: NODE,
        rows: Vec::new(),
        is_all: true,
        if_empty: true,
    };
    world.propose(cluster_state::StoreCommand::Registry(joins)).await;
    for number in 1..3 {
        assert_eq!(world.register(&compare).await, Ok(Outcome::Compare { number }));
    }
    world.serving.stop().await;
}

#[tokio::test]
async fn nobody_else_is_answered_and_not_everything_may_be_asked_for() {
    let world = World::start().await;
    for us in [Identity::node("7"), Identity::member(2)] {
        let other = client(&world.address, us);
        for method in [REGISTER, PRODUCERS, REJECTED] {
            let refused = other.call(method, Bytes::from_static(b"null")).await;
            assert!(
                matches!(refused, Err(CallError::Refused(RpcError::Forbidden(_)))),
                "{refused:?}"
            );
        }
    }
    let sha256 = "0".repeat(64);
    let body = serde_json::to_vec(&RegistryCommand::SetOperator { sha256 }).unwrap();
    let refused = world.operator.call(REGISTER, body.into()).await;
    assert!(
        matches!(refused, Err(CallError::Refused(RpcError::Forbidden(_)))),
        "{refused:?}"
    );
    for (method, body) in [(REGISTER, &b"{}"[..]), (LAST, b"")] {
        let refused = world.operator.call(method, Bytes::from_static(body)).await;
        assert!(
            matches!(refused, Err(CallError::Refused(RpcError::BadRequest(_)))),
            "{refused:?}"
        );
    }
    // Everything else still works.
    let none: Producers = world.ask(PRODUCERS, &()).await;
    assert!(none.producers.is_empty());
    world.serving.stop().await;
}

#[tokio::test]
async fn producers_and_what_was_rejected_are_told() {
    let world = World::start().await;
    let none: Producers = world.ask(PRODUCERS, &()).await;
    assert!(none.producers.is_empty());
    world
        .propose(cluster_state::StoreCommand::Admit {
            node: NODE,
            logs: 2,
            start: cluster_state::Start::default(),
        })
        .await;
    let change = filegrid_tree::Change {
        association: TENANT,
        time: 1,
        protocol: filegrid_tree::Protocol::Api,
        ops: vec![filegrid_tree::Op::Detach {
            directory: filegrid_tree::Id([1; 16]),
            name: "x".to_owned(),
            id: filegrid_tree::Id([2; 16]),
        }],
        fields: filegrid_tree::Fields::default(),
    };
    let shipped = cluster_state::ShippedChange {
        generation: 1,
        change: change.encode(),
    };
    let batch = cluster_state::Batch {
        node: NODE,
        log: 1,
        epoch: 1,
        first: 1,
        as_of_ms: 5,
        changes: vec![shipped; OPERATOR_PAGE_MAX_COUNT],
    };
    world.propose(cluster_state::StoreCommand::Ship(batch)).await;
    let told: Producers = world.ask(PRODUCERS, &()).await;
    let shown: Vec<_> = told
        .producers
        .iter()
        .map(|of| (of.node, of.log, of.known.applied, of.known.rejected))
        .collect();
    let all = OPERATOR_PAGE_MAX_COUNT as u64;
    assert_eq!(shown, [(NODE, 0, 0, 0), (NODE, 1, all, all)]);
    assert!(told.producers.iter().all(|of| of.heard_ms.is_some()));
    assert_eq!(told.producers[0].behind_ms(told.now_ms), None);
    assert_eq!(
        told.producers[1].behind_ms(told.now_ms),
        u64::try_from(told.now_ms - 5).ok()
    );
    let answer = world.operator.call(REJECTED, Bytes::new()).await.unwrap();
    let page: RejectedPage = serde_json::from_slice(&answer).unwrap();
    assert_eq!((page.entries.len(), page.next), (OPERATOR_PAGE_MAX_COUNT, None));
    assert!(
        page.entries[0].reason.contains("no association"),
        "{:?}",
        page.entries[0]
    );
    assert_eq!((page.entries[2].log, page.entries[2].sequence), (1, 3));
    world.serving.stop().await;
}
