//! `init --join`: configures this machine with an invitation of another one.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use filegrid_base::clock;
use filegrid_common::authority_directory::{AuthorityDirectory, OPERATOR};
use filegrid_common::threads::new_runtime;
use filegrid_meta::config_files::listed;
use filegrid_meta::raft::Client;
use serde_json::Value;

use super::cluster::{CERTIFICATES, Machine, write_operator};
use super::config_file::ConfigFile;
use super::installation::Installation;
use super::{Init, machine, member, print, print_warning, text_of};
use crate::config::RawConfig;
use crate::invitation::{self, Files, Token, Welcome};
use crate::limits::JOINED_MEMBERS_COUNT;

/// Fetches an invitation, and writes the configurations of a node and perhaps a member.
pub(super) fn join(
    file: &Path,
    data: PathBuf,
    token: &Token,
    options: &Init,
    is_installed: bool,
) -> Result<(), String> {
    // The data of another cluster would make this machine act for two.
    let used = Some(data.join("state")).filter(|path| path.exists());
    let used = used.or_else(|| member::leftover(file, &data));
    if let Some(path) = used {
        return Err(format!(
            "cannot join: {} is from an earlier installation; move its directory away, or use other paths",
            path.display()
        ));
    }
    if !options.no_files {
        machine::prepare_data(&data, is_installed)?;
    }
    let runtime = new_runtime()?;
    let (welcome, own) = runtime.block_on(invitation::accept(token))?;
    let inviter: RawConfig = serde_json::from_value(welcome.settings.clone().into()).map_err(|error| {
        format!("cannot use the settings of the inviting machine: {error}; install the same version")
    })?;
    let machine = Machine {
        file: file.to_owned(),
        data,
        host: options.cluster.clone().unwrap_or_else(|| own.to_string()),
    };
    let files = token.open_authority(&welcome)?;
    let authority = files
        .map(|files| import(file, &files, &inviter, !options.no_files))
        .transpose()?;
    let client = client_of(&machine, &welcome, &inviter, authority.is_some())?;
    let survey = runtime.block_on(client.survey()).ok_or_else(|| {
        format!(
            "cannot reach the member {}; start it, open its port, and run `filegrid invite` there again",
            inviter.metadata_members.join(" or ")
        )
    })?;
    let mut members: Vec<_> = survey.members.iter().map(listed).collect();
    let has_member = options.no_files || survey.living_count < JOINED_MEMBERS_COUNT;
    if has_member {
        let offered = welcome.member.0;
        let enrolled = match &authority {
            Some(authority) => {
                let lowest = offered.max(survey.next_number);
                runtime.block_on(member::enrol(&machine, &client, authority, lowest))?
            }
            None if survey.members.iter().all(|one| one.member < offered) => welcome.member.clone(),
            None => {
                return Err(format!(
                    "cannot join as member {offered}: the cluster has used that number; upgrade the inviting machine"
                ));
            }
        };
        member::write(&machine, &inviter.metadata_cluster, &survey, &enrolled)?;
        members.push(listed(&machine.member(enrolled.0)));
    }
    if !options.no_files {
        let mut settings = node_settings(&machine, &welcome, own)?;
        options.add_zone(&mut settings);
        machine.add_node(&mut settings, &welcome.node, &members)?;
        settings.write(file)?;
        print(format_args!(
            "Wrote {}, with the ports and keys of the inviting machine",
            file.display()
        ));
        print_ftp_addresses(&inviter);
    }
    if authority.is_some()
        && let Some(mut operator) = Installation::open(file, None)?.operator
    {
        operator.set("members", members.as_slice());
        operator.save()?;
        print(format_args!(
            "Commands for the cluster begin with:\n  filegridctl --config {}",
            operator.path.display()
        ));
    }
    machine.print_start(has_member, !options.no_files, is_installed);
    if members.len() < JOINED_MEMBERS_COUNT {
        print(
            "Failover is automatic with three machines. The third one can be small: join it with --no-files.",
        );
    }
    Ok(())
}

/// Creates the directory `cluster` with the operator's files.
///
/// Only a machine with a node keeps the keys.
fn import(
    file: &Path,
    files: &Files,
    inviter: &RawConfig,
    has_node: bool,
) -> Result<AuthorityDirectory, String> {
    let directory = file.with_file_name("cluster");
    if directory.exists() {
        let aside = directory.with_extension(format!("before-{}", clock::now_ms()));
        std::fs::rename(&directory, &aside)
            .map_err(|error| format!("cannot move {}: {error}", directory.display()))?;
        print(format_args!(
            "Moved {} to {}",
            directory.display(),
            aside.display()
        ));
    }
    let authority = AuthorityDirectory::import(&directory, files, has_node)?;
    write_operator(&authority, &inviter.metadata_cluster, &inviter.metadata_members)?;
    Ok(authority)
}

/// Returns a client of the members, with the certificate of the operator or the invited node.
fn client_of(
    machine: &Machine,
    welcome: &Welcome,
    inviter: &RawConfig,
    is_operator: bool,
) -> Result<Client, String> {
    let directory = if is_operator {
        machine.file.with_file_name("cluster").join(OPERATOR)
    } else {
        for (_, name) in CERTIFICATES {
            machine.write("node", name, welcome.node.get(name).map_or("", String::as_str))?;
        }
        machine.file.with_file_name("node")
    };
    let members = filegrid_meta::config::members(&inviter.metadata_members)?;
    member::client_with(&directory, &inviter.metadata_cluster, members)
}

fn print_ftp_addresses(inviter: &RawConfig) {
    if !inviter.ftp_public_addresses.is_empty() {
        print_warning(format_args!(
            "ftp_public_addresses is {:?}, as on the inviting machine: data connections to that address must reach \
             this machine too, so give it ftp_passive_ports of its own, or another address",
            inviter.ftp_public_addresses
        ));
    }
}

/// Returns the settings of the inviting machine, for the files and addresses of this one.
fn node_settings(machine: &Machine, welcome: &Welcome, own: IpAddr) -> Result<ConfigFile, String> {
    let (mut file, mut settings) = (ConfigFile::default(), welcome.settings.clone());
    file.set("data", text_of(&machine.data)?, "Directory for all data.");
    for (key, texts) in welcome.named_files.iter().filter(|(_, texts)| !texts.is_empty()) {
        let name = |number| {
            format!(
                "{}-{number}",
                key.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-")
            )
        };
        let paths = texts
            .iter()
            .zip(1..)
            .map(|(text, number)| machine.write("node", &name(number), text));
        let mut paths = paths.collect::<Result<Vec<_>, _>>()?;
        let is_list = settings.get(key).is_some_and(Value::is_array);
        settings.insert(
            key.clone(),
            if is_list { paths.into() } else { paths.pop().into() },
        );
    }
    let mut comment = "Settings of the inviting machine. Keep them equal on all nodes.";
    for (key, mut value) in settings {
        // A listener on one address of that machine may be meant for a private network.
        let address = value.as_str().and_then(|text| text.parse::<SocketAddr>().ok());
        if let Some(address) = address.filter(|address| !address.ip().is_loopback()) {
            let host = if address.ip().is_unspecified() {
                machine::any_address()
            } else {
                own
            };
            value = SocketAddr::new(host, address.port()).to_string().into();
        }
        file.set(&key, value, std::mem::take(&mut comment));
    }
    Ok(file)
}
