//! Tests of clients that reach other members, but not the leader.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_common::rpc::{CallError, Identity, Method, RpcError, Transport as _};
use tokio::time::{Instant, sleep};

use super::hosts::SimCluster;
use super::machine::MemoryMachine;
use super::net::SimTransport;
use super::play::play;
use crate::raft::Client;
use crate::raft::forwarding::Wrapped;

type Cluster = SimCluster<MemoryMachine>;

const NODE: u64 = 101;

/// Starts members, and returns them with their leader and the transport of a node.
async fn start(seed: u64) -> (Rc<Cluster>, u64, SimTransport) {
    let cluster = Cluster::new(seed, MemoryMachine::default);
    cluster.net.get().lost_one_in = 0;
    cluster.start_all().await;
    cluster.settle(b"first").await;
    let leader = cluster.member(1).unwrap().wait_leader().await.unwrap();
    let transport = SimTransport {
        at: NODE,
        us: Identity::node("65"),
        net: cluster.net.clone(),
    };
    (cluster, leader, transport)
}

#[test]
fn a_client_that_cannot_reach_the_leader_proposes_through_another_member() {
    for seed in 0..6 {
        play(seed, async {
            let (cluster, leader, mut transport) = start(seed).await;
            // A member that joins is a client too.
            if seed == 0 {
                transport.us = Identity::member(NODE);
            }
            let client = Client::new(transport, Cluster::destinations());
            client.propose(b"direct").await.unwrap();
            cluster.net.get().cut_links.insert([NODE, leader]);
            let cut = Instant::now();
            while client.propose(b"forwarded").await.is_err() {
                assert!(cut.elapsed() < Duration::from_secs(5), "seed {seed}");
                sleep(Duration::from_millis(20)).await;
            }
            cluster.stop().await;
        });
    }
}

#[test]
fn a_forwarded_request_has_only_the_rights_of_its_client() {
    play(1, async {
        let (cluster, _, transport) = start(1).await;
        let wrap = |client, method| {
            Wrapped {
                client,
                method,
                body: Bytes::new(),
            }
            .write()
        };
        for member in Cluster::destinations() {
            let send = async |body: Bytes| match transport.call(&member, Method::FORWARD, body).await {
                Err(CallError::Refused(refusal)) => refusal,
                other => panic!("{other:?}"),
            };
            for method in [Method::MEMBERS, Method::ELECT, Method::APPEND] {
                assert!(matches!(send(wrap(None, method)).await, RpcError::Forbidden(_)));
            }
            let as_member = wrap(Some(Identity::member(1)), Method::ELECT);
            for malformed in [as_member, wrap(None, Method::FORWARD), Bytes::new()] {
                assert!(matches!(send(malformed).await, RpcError::BadRequest(_)));
            }
        }
        cluster.stop().await;
    });
}
