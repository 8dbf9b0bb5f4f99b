//! Flows exchange each file with a real partner exactly once, while the primary of their group changes.

use filegrid_harness::Server;
use filegrid_harness::partner::PartnerKind;
use filegrid_harness::partner::exchange::{FlowNodes, exchange};

use super::Cluster;

/// Three nodes, of which two have the group.
struct FailingPrimaries {
    cluster: Cluster,
    /// Node that has started last. Its token is the newest.
    front: usize,
}

impl FailingPrimaries {
    fn start() -> Self {
        Self {
            cluster: Cluster::replicated(3, &[("target_networks", "127.0.0.1")]),
            front: 0,
        }
    }
}

impl FlowNodes for FailingPrimaries {
    fn front(&self) -> &Server {
        &self.cluster.nodes[self.front]
    }

    fn kill_home_node(&mut self) {
        let cluster = &mut self.cluster;
        // Without a backup the group would wait for the killed node.
        cluster.wait_until(|group| cluster.is_served_twice(group));
        let primary = cluster.group().unwrap().primary;
        self.front = cluster.index_of(primary);
        cluster.kill(self.front);
        cluster.wait_until(|group| group.primary != primary);
        cluster.nodes[self.front].start_again();
    }

    fn settle(&self) {
        self.cluster
            .wait_until(|group| self.cluster.is_served_twice(group));
    }
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn files_arrive_once_across_failovers() {
    exchange(&mut FailingPrimaries::start(), PartnerKind::OpenSsh, 60, 2);
}

/// Exchanges a fifth of 10,000 files across a fifth of 200 kills. Each failover takes several seconds.
fn run_long(kind: PartnerKind) {
    exchange(&mut FailingPrimaries::start(), kind, 2000, 40);
}

#[test]
#[ignore = "takes minutes; needs sshd, ssh-keygen"]
fn many_files_arrive_once_at_openssh() {
    run_long(PartnerKind::OpenSsh);
}

#[test]
#[ignore = "takes minutes; needs vsftpd"]
fn many_files_arrive_once_at_vsftpd() {
    run_long(PartnerKind::Vsftpd);
}

#[test]
#[ignore = "takes minutes; needs proftpd"]
fn many_files_arrive_once_at_proftpd() {
    run_long(PartnerKind::Proftpd);
}

#[test]
#[ignore = "takes minutes; needs root, pure-ftpd, pure-pw"]
fn many_files_arrive_once_at_pure_ftpd() {
    run_long(PartnerKind::PureFtpd);
}

#[test]
#[ignore = "takes minutes; needs minio"]
fn many_files_arrive_once_at_minio() {
    run_long(PartnerKind::Minio);
}
