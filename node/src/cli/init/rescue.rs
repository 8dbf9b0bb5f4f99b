//! `filegrid rescue`: lets the last machine of a cluster continue alone.
//!
//! The command only writes files. The member does the work at its next start, see [`filegrid_meta::rescue`].
//!
//! # Crash
//!
//! The request has no effect until the member's configuration has the new name, which is written last. A repeated
//! command takes that name from the request.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use filegrid_common::credentials::random_node;
use filegrid_common::registry::Registry;
use filegrid_common::threads::new_runtime;
use filegrid_meta::member_list::MemberList;
use filegrid_meta::rescue::RescueRequest;
use filegrid_replication::{StoredReplica, stored_replicas};
use futures::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::installation::Installation;
use super::{absolute, config_file, default_file, print, print_warning};
use crate::cli::Cli;
use crate::limits::RESCUE_PROBE_TIMEOUT_S;
use crate::node::data_dir;

/// Options of `rescue`.
#[derive(Debug, Args)]
pub struct Rescue {
    /// Confirm that all other machines are gone for good, with the changes that only they had.
    #[arg(long)]
    accept_loss: bool,
}

/// Prepares this machine to found a new cluster with its own copies.
///
/// # Errors
///
/// If another machine of the cluster replies, or this one lacks a node or a member.
pub fn rescue(cli: &Cli, options: &Rescue) -> Result<(), String> {
    let file = absolute(&cli.config.clone().unwrap_or_else(default_file))?;
    let mut files = Installation::open(&file, cli.overrides.data.clone())?;
    let (Some(data), Some(member_data), Some(own), Some(name)) = (
        files.data.clone().filter(|_| files.node.is_some()),
        files.member_data(),
        files.own_member()?,
        files.member.as_ref().map(|member| member.cluster("cluster")),
    ) else {
        return Err(format!(
            "cannot rescue: {} names no node with a member that has run; run this on a machine with both",
            file.display()
        ));
    };
    let earlier = RescueRequest::read(&member_data)?;
    let list = MemberList::read(&MemberList::in_data(&member_data)).unwrap_or_default();
    if list.cluster == name && list.voters == [own.member] {
        print("The member of this machine is the only voter, so the cluster needs no rescue.");
        return Ok(());
    }
    let registry = filegrid_auth::read_data(&data)?;
    let node = data_dir::node_id(&data, files.certified_node())?;
    let members = files.known_members()?.into_iter();
    let members = members.filter(|one| one.member != own.member && one.address != own.address);
    let members = members.map(|one| (format!("member {}", one.member), one.address));
    check_silence(members.chain(other_relays(&registry, node)))?;
    print_copies(&registry, node, &stored_replicas(&data, &files.more_data(), node));
    if !options.accept_loss {
        return Err(
            "no other machine replies; if all are gone for good, repeat the command with --accept-loss, \
                    which gives up the changes that only they had"
                .to_owned(),
        );
    }
    let cluster = match earlier {
        Some(earlier) => earlier.cluster,
        None => new_name(&name)?,
    };
    let lost = registry
        .nodes()
        .map(|one| one.id)
        .filter(|id| *id != node)
        .collect();
    let request = RescueRequest { cluster, node, lost };
    write_request(&member_data, &request)?;
    for (file, prefix) in [(&mut files.node, "metadata_"), (&mut files.operator, "")] {
        if let Some(file) = file {
            file.set(&format!("{prefix}cluster"), request.cluster.as_str());
            file.set_members(&format!("{prefix}members"), [&own]);
        }
    }
    if let Some(member) = &mut files.member {
        member.set("cluster", request.cluster.as_str());
        member.set("advertise", own.address);
        member.remove("members");
        member.remove("join");
    }
    files.save()?;
    print_outcome(&request);
    files.print_restart();
    Ok(())
}

/// Returns the other nodes with the addresses of their relays.
fn other_relays(registry: &Registry, node: u64) -> impl Iterator<Item = (String, String)> {
    let own = registry.node(node).map(|own| own.relay.clone());
    let others = registry
        .nodes()
        .filter(move |one| Some(&one.relay) != own.as_ref());
    others.map(|one| (format!("node {:016x}", one.id), one.relay.clone()))
}

/// Checks that none of some named addresses accepts a connection.
fn check_silence(others: impl Iterator<Item = (String, String)>) -> Result<(), String> {
    let probes = others.map(async |(name, address)| {
        let patience = Duration::from_secs(RESCUE_PROBE_TIMEOUT_S);
        let replies = matches!(timeout(patience, TcpStream::connect(&address)).await, Ok(Ok(_)));
        replies.then(|| format!("{name} still replies at {address}"))
    });
    let replies = new_runtime()?.block_on(join_all(probes));
    match replies.into_iter().flatten().next() {
        Some(reply) => Err(format!(
            "cannot rescue: {reply}, and two clusters would run; repair that machine, or switch it off for good"
        )),
        None => Ok(()),
    }
}

/// Returns a name for the new cluster, by which it refuses the processes of the old one.
fn new_name(old: &str) -> Result<String, String> {
    const INFIX: &str = "-rescued-";
    let base = old.split(INFIX).next().unwrap_or(old);
    // A name has at most 64 bytes.
    let base: String = base.chars().filter(char::is_ascii).take(40).collect();
    Ok(format!("{base}{INFIX}{:08x}", random_node()? >> 32))
}

fn write_request(data: &Path, request: &RescueRequest) -> Result<(), String> {
    let json = serde_json::to_vec(request).map_err(|error| error.to_string())?;
    config_file::put_in_data(&RescueRequest::path(data), &json)
}

/// Prints what this machine has of each group. It cannot know what has happened while it was off.
fn print_copies(registry: &Registry, node: u64, replicas: &[StoredReplica]) {
    print(format_args!(
        "Node {node:016x} has these copies. All later changes will be lost:"
    ));
    for replica in replicas {
        if replica.was_in_sync {
            print(replica);
        } else {
            print_warning(format_args!("{replica}"));
        }
    }
    let is_absent = |id: &u64| *id != node && replicas.iter().all(|replica| replica.group != *id);
    for id in registry.groups().map(|group| group.id).filter(is_absent) {
        print_warning(format_args!(
            "group {id:016x} has no replica on this machine, and its files stay unavailable"
        ));
    }
}

fn print_outcome(request: &RescueRequest) {
    print(format_args!(
        "After a restart, this machine continues alone as the cluster {}.\n\
         Never start the other machines again with their old data.",
        request.cluster
    ));
}
