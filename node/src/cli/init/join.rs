//! `init --join`: configures this machine with an invitation of the first one.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use filegrid_common::registry::Replication;
use filegrid_common::rpc::{Credentials, Destination, Dialer, Identity, TlsFiles, identities_of};
use filegrid_common::threads::new_runtime;
use filegrid_meta::config_files::member_config;
use filegrid_meta::raft::Client;
use serde_json::Value;
use tokio::time::timeout;

use super::cluster::{CERTIFICATES, Machine, listed};
use super::config_file::ConfigFile;
use super::{Init, machine, print, text_of};
use crate::config::RawConfig;
use crate::invitation::{self, Token, Welcome};
use crate::limits::{INVITATION_TIMEOUT_S, JOINED_MEMBERS_COUNT};

/// Fetches an invitation, and writes the configurations of a node and perhaps a member.
pub(super) fn join(
    file: &Path,
    data: PathBuf,
    token: &Token,
    options: &Init,
    is_installed: bool,
) -> Result<(), String> {
    let member_file = file.with_file_name("member").join("filegrid-meta.toml");
    // The data of another cluster would make this machine act for two.
    let used = [data.join("state"), member_file]
        .into_iter()
        .find(|path| path.exists());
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
    let first: RawConfig = serde_json::from_value(welcome.settings.clone().into()).map_err(|error| {
        format!("cannot use the settings of the first machine: {error}; install the same version")
    })?;
    let machine = Machine {
        file: file.to_owned(),
        data,
        host: options.cluster.clone().unwrap_or_else(|| own.to_string()),
    };
    let known = runtime.block_on(members_of(&machine, &welcome, &first))?;
    let mut members: Vec<_> = known.iter().map(listed).collect();
    let has_member = options.no_files || members.len() < JOINED_MEMBERS_COUNT;
    if has_member {
        let (own, certificates) = (machine.member(welcome.member.0), &welcome.member.1);
        let mut settings = member_config(&first.metadata_cluster, &[], &own)?;
        settings.insert("join".to_owned(), members.clone().into());
        settings.insert("replicas".to_owned(), Replication::default().replicas.into());
        machine.write_member(certificates, settings)?;
        members.push(listed(&own));
    }
    if !options.no_files {
        let mut settings = node_settings(&machine, &welcome, own)?;
        machine.add_node(&mut settings, &welcome.node, &members)?;
        settings.write(file)?;
        print(format_args!(
            "Wrote {}, with the ports and keys of the first machine",
            file.display()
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

/// Returns the present members of the cluster, which also shows that this machine reaches one.
async fn members_of(
    machine: &Machine,
    welcome: &Welcome,
    first: &RawConfig,
) -> Result<Vec<Destination>, String> {
    let write = |(_, name): (&str, &str)| {
        let text = welcome.node.get(name).map_or("", String::as_str);
        machine.write("node", name, text).map(PathBuf::from)
    };
    let [authority, certificate, key] = CERTIFICATES.map(write);
    let files = TlsFiles {
        authority: authority?,
        certificate: certificate?,
        key: key?,
    };
    let identity = identities_of(&files.certificate)?
        .into_iter()
        .find(|one| one.node_id().is_some());
    let identity: Identity = identity.ok_or("the invitation has no certificate of a node")?;
    let security = Credentials::Files(files).load(&identity)?;
    let client = Client::new(
        Dialer::new(&first.metadata_cluster, identity, security),
        Vec::new(),
    );
    for member in filegrid_meta::config::members(&first.metadata_members)? {
        if let Ok(Ok(status)) =
            timeout(Duration::from_secs(INVITATION_TIMEOUT_S), client.status(&member)).await
        {
            return Ok(status.destinations());
        }
    }
    Err(format!(
        "cannot reach the member {}; start it, open its port, and run `filegrid invite` there again",
        first.metadata_members.join(" or ")
    ))
}

/// Returns the settings of the first machine, for the files and addresses of this one.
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
    let mut comment = "Settings of the first machine. Keep them equal on all nodes.";
    for (key, mut value) in settings {
        // A listener on one address of the first machine may be meant for a private network.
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
