//! Gives a machine a member, for `init --join` and `init --member`.

use std::path::{Path, PathBuf};

use filegrid_common::authority_directory::{AuthorityDirectory, OPERATOR};
use filegrid_common::registry::Replication;
use filegrid_common::rpc::{Credentials, Dialer, Identity, TlsFiles, identities_of};
use filegrid_common::threads::new_runtime;
use filegrid_meta::config_files::{listed, member_config};
use filegrid_meta::raft::{Client, KnownMembers, MemberSurvey};

use super::cluster::{CERTIFICATES, Machine, certify, load, open_authority};
use super::installation::{Installation, host_of};
use super::{Init, absolute, print};
use crate::invitation::Files;

/// Returns a client of the members, with the certificates in a directory.
pub(super) fn client_with(
    directory: &Path,
    cluster: &str,
    members: impl Into<KnownMembers>,
) -> Result<Client, String> {
    let [authority, certificate, key] = CERTIFICATES.map(|(_, name)| directory.join(name));
    let identity = identities_of(&certificate)?.into_iter().next();
    let identity = identity.ok_or_else(|| format!("{} names no process", certificate.display()))?;
    let files = TlsFiles {
        authority,
        certificate,
        key,
    };
    let security = Credentials::Files(files).load(&identity)?;
    Ok(Client::new(Dialer::new(cluster, identity, security), members))
}

/// Adds the member of a machine to the cluster as a learner, and returns its number and certificates.
///
/// `client` needs the operator's certificate.
pub(super) async fn enrol(
    machine: &Machine,
    client: &Client,
    authority: &AuthorityDirectory,
    lowest: u64,
) -> Result<(u64, Files), String> {
    let id = client
        .reserve_number(lowest, &machine.member(lowest).address)
        .await;
    let id = id.map_err(|error| format!("cannot add a member: {error}; start most of the members"))?;
    Ok((id, certify(authority, &Identity::member(id))?))
}

/// Writes the directory of a member that joins the present ones.
pub(super) fn write(
    machine: &Machine,
    cluster: &str,
    survey: &MemberSurvey,
    (id, certificates): &(u64, Files),
) -> Result<(), String> {
    let mut settings = member_config(cluster, &[], &machine.member(*id))?;
    let others: Vec<_> = survey.members.iter().map(listed).collect();
    settings.insert("join".to_owned(), others.into());
    settings.insert("replicas".to_owned(), Replication::default().replicas.into());
    machine.write_member(certificates, settings)
}

/// Returns the files of an earlier member on a machine, with which a new one cannot start.
pub(super) fn leftover(file: &Path, data: &Path) -> Option<PathBuf> {
    let paths = [
        file.with_file_name("member").join("filegrid-meta.toml"),
        Machine::member_data(data).join("log"),
    ];
    paths.into_iter().find(|path| path.exists())
}

/// Gives a member to a machine that runs only a node.
pub(super) fn add(
    file: &Path,
    data: Option<PathBuf>,
    options: &Init,
    is_installed: bool,
) -> Result<(), String> {
    let (config, authority) = (load(file, data.clone())?, open_authority(file, "add a member")?);
    let (raw, cluster) = (&config.raw, &config.raw.metadata_cluster);
    if let Some(path) = leftover(file, &config.data) {
        return Err(format!(
            "cannot add a member: {} exists; if that member was removed, move its directory away",
            path.display()
        ));
    }
    let relay = [&raw.relay_address, &raw.relay]
        .into_iter()
        .find(|text| !text.is_empty());
    let host = options
        .cluster
        .as_deref()
        .or(relay.map(|address| host_of(address)));
    let machine = Machine {
        file: file.to_owned(),
        data: absolute(&config.data)?,
        host: host
            .ok_or("cannot add a member: name its address with --cluster")?
            .to_owned(),
    };
    let known = Installation::open(file, data)?.known_members()?;
    let client = client_with(&file.with_file_name("cluster").join(OPERATOR), cluster, known)?;
    let runtime = new_runtime()?;
    let survey = runtime.block_on(client.survey());
    let survey = survey.ok_or("cannot add a member: no member replies; start them, and open their ports")?;
    let lowest = survey.next_number.max(authority.next_member());
    let member = runtime.block_on(enrol(&machine, &client, &authority, lowest))?;
    write(&machine, cluster, &survey, &member)?;
    print(format_args!(
        "This machine runs member {}. It gets a vote when the cluster needs it for three voters.",
        member.0
    ));
    machine.print_start(true, false, is_installed);
    Ok(())
}
