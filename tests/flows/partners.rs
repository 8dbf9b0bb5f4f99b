//! Flows exchange each file with a real partner exactly once, while node and partner are killed.
//!
//! One flow fetches each file, and another one delivers it back. The partner takes each arrival at once. Only a
//! delivery may become `uncertain`, and only if the partner has not kept its file. The test then decides as a person
//! would. The long forms have 10,000 files and 200 kills.

use filegrid_harness::Server;
use filegrid_harness::partner::PartnerKind;
use filegrid_harness::partner::exchange::exchange;

/// Numbers of files and of kills.
const SHORT: (usize, usize) = (120, 6);
const LONG: (usize, usize) = (10_000, 200);

fn run(kind: PartnerKind, (files, kills): (usize, usize)) {
    let mut node = Server::start_with(&[("target_networks", "127.0.0.1")]);
    exchange(&mut node, kind, files, kills);
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn files_arrive_once_at_openssh() {
    run(PartnerKind::OpenSsh, SHORT);
}

#[test]
#[ignore = "needs vsftpd"]
fn files_arrive_once_at_vsftpd() {
    run(PartnerKind::Vsftpd, SHORT);
}

#[test]
#[ignore = "takes minutes; needs proftpd"]
fn files_arrive_once_at_proftpd() {
    run(PartnerKind::Proftpd, SHORT);
}

#[test]
#[ignore = "takes minutes; needs root, pure-ftpd, pure-pw"]
fn files_arrive_once_at_pure_ftpd() {
    run(PartnerKind::PureFtpd, SHORT);
}

#[test]
#[ignore = "needs minio"]
fn files_arrive_once_at_minio() {
    run(PartnerKind::Minio, SHORT);
}

#[test]
#[ignore = "takes minutes; needs sshd, ssh-keygen"]
fn many_files_arrive_once_at_openssh() {
    run(PartnerKind::OpenSsh, LONG);
}

#[test]
#[ignore = "takes minutes; needs vsftpd"]
fn many_files_arrive_once_at_vsftpd() {
    run(PartnerKind::Vsftpd, LONG);
}

#[test]
#[ignore = "takes minutes; needs proftpd"]
fn many_files_arrive_once_at_proftpd() {
    run(PartnerKind::Proftpd, LONG);
}

#[test]
#[ignore = "takes minutes; needs root, pure-ftpd, pure-pw"]
fn many_files_arrive_once_at_pure_ftpd() {
    run(PartnerKind::PureFtpd, LONG);
}

#[test]
#[ignore = "takes minutes; needs minio"]
fn many_files_arrive_once_at_minio() {
    run(PartnerKind::Minio, LONG);
}
