//! Tests of the probes, with the replies of earlier releases.
//!
//! `tests/upgrade/cluster.rs` runs the last one itself.

use std::collections::BTreeSet;

use filegrid_common::registry::Node;
use filegrid_common::rpc::Method;
use futures::future::BoxFuture;

use super::*;
use crate::raft::{MemberStatus, Status};

/// Members 1, 2 and so on, and node 7. Member 1 leads, and the last one is a learner.
struct Releases {
    /// Level of each member; `None` for a stopped one.
    members: Vec<Option<Level>>,
    /// Level that the node has now; `None` if it is stopped.
    node: Option<Level>,
    /// Time of the node's last report, if it no longer runs this version.
    last_report: Option<Instant>,
}

impl Releases {
    fn reply(&self, member: u64, method: Method) -> Result<Bytes, CallError> {
        let level = self.members[member as usize - 1].ok_or(CallError::Unreachable(String::new()))?;
        let count = self.members.len() as u64;
        Ok(match method {
            Method::STATUS => {
                let member = |id: u64| MemberStatus {
                    id,
                    address: id.to_string(),
                    voter: id < count,
                    entries: None,
                };
                let members = (1..=count).map(member).collect();
                Status {
                    members,
                    ..Status::default()
                }
                .write()
            }
            NODE_LIST => {
                let node = Node {
                    id: 7,
                    relay: "node:1".to_owned(),
                    ..Node::default()
                };
                write_json(&[NodeStatus {
                    node,
                    is_down: self.node.is_none(),
                    ..NodeStatus::default()
                }])?
            }
            GROUPS if level >= Level::V0_3 && member > 1 => return Err(RpcError::NotLeader(None).into()),
            GROUPS if level >= Level::V0_3 => {
                let running = BTreeSet::from_iter((self.node >= Some(Level::V0_3)).then_some(7));
                write_json(&Overview {
                    running,
                    ..Overview::default()
                })?
            }
            LEVELS if level >= Level::V0_4 => {
                let now = (self.node == Some(Level::OWN)).then(Instant::now);
                let report = now
                    .or(self.last_report)
                    .map(|time| (7, (Level::OWN, time.elapsed())));
                write_json(&MemberReport {
                    time_ms: None,
                    level,
                    version: Level::BASE,
                    nodes: report.into_iter().collect(),
                })?
            }
            other => return Err(RpcError::BadRequest(format!("unknown method {}", other.0)).into()),
        })
    }
}

impl Transport for Releases {
    fn call(
        &self,
        to: &Destination,
        method: Method,
        _: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        Box::pin(std::future::ready(self.reply(to.member, method)))
    }
}

/// Returns a client that is configured with the first member alone.
fn client(members: &[Option<Level>], node: Option<Level>, last_report: Option<Instant>) -> Client<Releases> {
    let (members, address) = (members.to_vec(), "1".to_owned());
    Client::new(
        Releases {
            members,
            node,
            last_report,
        },
        vec![Destination { member: 1, address }],
    )
}

const NEW: Option<Level> = Some(Level::OWN);
const V0_3: Option<Level> = Some(Level::V0_3);
const V0_2: Option<Level> = Some(Level::V0_2);

#[tokio::test(start_paused = true)]
async fn releases_that_report_no_level_are_identified() {
    let members = [V0_3, V0_3, V0_2, None, NEW];
    for node in [NEW, V0_3, V0_2, None] {
        let levels = ClusterLevels::read(&client(&members, node, None)).await.unwrap();
        let found: Vec<_> = levels.processes().map(|(_, process)| process.level).collect();
        assert_eq!(found, [&members[..], &[node]].concat());
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_names_the_process_in_the_way() {
    for (members, node, named) in [
        ([V0_3, NEW, NEW], NEW, "member 1 still runs version 0.3;"),
        ([NEW, NEW, V0_2], NEW, "member 3 still runs version 0.2;"),
        ([NEW, None, NEW], NEW, "member 2 does not report its version;"),
        (
            [NEW, NEW, NEW],
            V0_3,
            "node 0000000000000007 still runs version 0.3;",
        ),
        (
            [NEW, NEW, NEW],
            None,
            "node 0000000000000007 does not report its version;",
        ),
    ] {
        let refused = check_raise(&client(&members, node, None), Level::OWN)
            .await
            .unwrap_err();
        assert!(refused.contains(&format!(": {named}")), "{refused}");
    }
    assert_eq!(
        check_raise(&client(&[NEW; 3], NEW, None), Level::OWN).await,
        Ok(())
    );
}

#[tokio::test(start_paused = true)]
async fn a_report_from_before_a_rollback_does_not_count() {
    let rolled_back = client(&[NEW; 3], V0_3, Some(Instant::now()));
    let refused = check_raise(&rolled_back, Level::OWN).await.unwrap_err();
    assert!(
        refused.contains("node 0000000000000007 still runs version 0.3"),
        "{refused}"
    );
}
