//! `init --cluster` and `invite`: makes a server the first machine of a cluster, and invites others.
//!
//! # Layout
//!
//! Beside the configuration, `node` and `member` have the certificates and keys of the two processes. `cluster` has
//! the authority and the operator's files, as `filegridctl cluster init` creates it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use filegrid_cluster::metadata::MetadataConfig;
use filegrid_common::authority_directory::{AuthorityDirectory, OPERATOR, SECRETS_KEY};
use filegrid_common::config_loader::INSTALLED;
use filegrid_common::rpc::{Destination, Dialer, Identity};
use filegrid_common::text_file;
use filegrid_common::threads::new_runtime;
use filegrid_meta::config_files::{common_settings, listed, listen, member_config};
use filegrid_meta::raft::{Client, MemberSurvey};

use super::config_file::{self, ConfigFile};
use super::installation::Installation;
use super::{Init, absolute, machine, print, print_warning, text_of};
use crate::cli::Cli;
use crate::config::{self, Config, Overrides};
use crate::invitation::{self, Files, Welcome};
use crate::limits::INVITATION_LIFETIME_S;
use crate::node::data_dir;

const MEMBER_PORT: u16 = 8090;
const RELAY_PORT: u16 = 8092;
const METRICS_PORT: u16 = 9100;

/// Settings for the certificate for clients, and the files in `DATA` that apply without them.
const SELF_SIGNED: [(&str, &str); 2] = [
    ("tls_certificates", "tls/self-made.pem"),
    ("tls_keys", "tls/self-made.key"),
];

/// Keys of the configuration with the certificates of a node, and the names of their files.
pub(super) const CERTIFICATES: [(&str, &str); 3] = [
    ("metadata_tls_authority", "authority.pem"),
    ("metadata_tls_certificate", "certificate.pem"),
    ("metadata_tls_key", "key.pem"),
];

/// Keys whose values a new machine does not take from the inviting one.
const OWN_KEYS: [&str; 6] = [
    "data",
    "more_data",
    "relay_address",
    "public_url",
    "zone",
    "shards",
];

/// This machine as a part of a cluster.
pub(super) struct Machine {
    /// Path of the node's configuration.
    pub file: PathBuf,
    pub data: PathBuf,
    /// Host name or IP address at which the other machines reach it.
    pub host: String,
}

impl Machine {
    fn address(&self, port: u16) -> String {
        match self.host.parse() {
            Ok(IpAddr::V6(address)) => format!("[{address}]:{port}"),
            _ => format!("{}:{port}", self.host),
        }
    }

    /// Returns the member of this machine.
    pub(super) fn member(&self, id: u64) -> Destination {
        Destination {
            member: id,
            address: self.address(MEMBER_PORT),
        }
    }

    /// Writes a file into a directory beside the configuration, and returns its path.
    pub(super) fn write(&self, directory: &str, name: &str, text: &str) -> Result<String, String> {
        let path = self.file.with_file_name(directory).join(name);
        config_file::create_directory(&self.file.with_file_name(directory))?;
        config_file::create(&path, text)?;
        text_of(&path)
    }

    /// Returns the data directory of a member beside the `DATA` of a node.
    pub(super) fn member_data(data: &Path) -> PathBuf {
        let mut path = data.components().collect::<PathBuf>().into_os_string();
        path.push("-meta");
        path.into()
    }

    /// Writes the directory of a member.
    pub(super) fn write_member(&self, certificates: &Files, mut settings: toml::Table) -> Result<(), String> {
        for (_, name) in CERTIFICATES {
            self.write("member", name, certificates.get(name).map_or("", String::as_str))?;
        }
        let data = text_of(&Self::member_data(&self.data))?;
        settings.insert("data".to_owned(), data.into());
        self.write("member", "filegrid-meta.toml", &settings.to_string())
            .map(drop)
    }

    /// Writes the certificates of a node, and adds the settings that connect it to the cluster.
    pub(super) fn add_node(
        &self,
        to: &mut ConfigFile,
        certificates: &Files,
        members: &[String],
    ) -> Result<(), String> {
        to.set(
            "metadata_members",
            members,
            "Members of the cluster. The node learns and remembers later ones.",
        );
        for (key, name) in CERTIFICATES {
            let text = certificates.get(name).map_or("", String::as_str);
            to.set(key, self.write("node", name, text)?, "");
        }
        let relay = self.address(RELAY_PORT);
        to.set(
            "relay",
            listen(&relay)?.to_string(),
            "Address for the other nodes.",
        );
        to.set("relay_address", relay, "");
        // A listener on the address of the cluster alone would end the checks on loopback.
        if !to.has("metrics") && !self.host.parse().is_ok_and(|host: IpAddr| host.is_loopback()) {
            let address = SocketAddr::new(machine::any_address(), METRICS_PORT).to_string();
            to.set(
                "metrics",
                address,
                "/readyz for a load balancer, and /metrics. They need no login.",
            );
            print_warning(format_args!(
                "port {METRICS_PORT} serves /readyz and /metrics on all addresses, without a login: open it only to \
                 the load balancer and the monitoring"
            ));
        }
        Ok(())
    }

    /// Prints how to start the member, the node, or both.
    pub(super) fn print_start(&self, has_member: bool, has_node: bool, is_installed: bool) {
        let ports = [(has_member, MEMBER_PORT), (has_node, RELAY_PORT)];
        let ports: Vec<_> = ports
            .iter()
            .filter(|port| port.0)
            .map(|port| port.1.to_string())
            .collect();
        print(format_args!(
            "\nOpen these TCP ports to the other machines of the cluster, and to no client: {}",
            ports.join(", ")
        ));
        if is_installed {
            let units = [(has_member, " filegrid-meta"), (has_node, " filegrid")];
            let units: String = units.iter().filter(|unit| unit.0).map(|unit| unit.1).collect();
            return print(format_args!(
                "Start:\n  sudo systemctl enable{units}\n  sudo systemctl restart{units}"
            ));
        }
        print("Start, and keep running:");
        if has_member {
            let member = self.file.with_file_name("member");
            print(format_args!(
                "  cd {} && filegrid-meta --config filegrid-meta.toml",
                member.display()
            ));
        }
        if has_node {
            print(format_args!("  filegrid --config {}", self.file.display()));
        }
    }
}

pub(super) fn read(path: &Path) -> Result<String, String> {
    text_file::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

/// Reads a file of `DATA`, if it exists.
///
/// Root must not follow a link of the service's user to the files of others.
fn read_own(data: &Path, name: &str) -> Result<Option<String>, String> {
    let (path, mut text) = (data.join(name), String::new());
    let read = File::open(&path).and_then(|mut file| {
        if file.metadata()?.uid() != data.metadata()?.uid() {
            return Err(io::Error::other("it has another owner than its directory"));
        }
        file.read_to_string(&mut text)
    });
    match read {
        Ok(_) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

/// Creates a certificate, and returns its files.
pub(super) fn certify(authority: &AuthorityDirectory, identity: &Identity) -> Result<Files, String> {
    let directory = authority.certify(identity)?;
    let file = |(_, name): (&str, &str)| Ok((name.to_owned(), read(&directory.join(name))?));
    CERTIFICATES.into_iter().map(file).collect()
}

/// Creates the operator's certificate and configuration, and returns the path of that.
pub(super) fn write_operator(
    authority: &AuthorityDirectory,
    cluster: &str,
    members: &[String],
) -> Result<PathBuf, String> {
    let file = authority
        .certify(&Identity::operator(OPERATOR))?
        .join("filegridctl.toml");
    config_file::create(&file, &common_settings(cluster, members).to_string())?;
    Ok(file)
}

/// Opens the authority beside a configuration. `purpose` completes the error message.
pub(super) fn open_authority(file: &Path, purpose: &str) -> Result<AuthorityDirectory, String> {
    let directory = file.with_file_name("cluster");
    if !AuthorityDirectory::has_key(&directory) {
        return Err(format!(
            "cannot {purpose}: {} has no authority; run this as root on a machine that has one, copy that directory \
             from there, or begin with `init --cluster`",
            directory.display()
        ));
    }
    AuthorityDirectory::open(&directory)
}

pub(super) fn load(file: &Path, data: Option<PathBuf>) -> Result<Config, String> {
    let options = Overrides {
        data,
        ..Overrides::default()
    };
    config::load(Some(file), std::iter::empty(), options)
}

/// Turns the server with a configuration into a cluster of one machine.
///
/// Its files, accounts and keys stay.
pub(super) fn begin(
    file: &Path,
    data: Option<PathBuf>,
    host: &str,
    options: &Init,
    is_installed: bool,
) -> Result<(), String> {
    let is_named = data.is_some();
    let (config, directory) = (load(file, data)?, file.with_file_name("cluster"));
    if !matches!(config.metadata, MetadataConfig::Embedded(_)) {
        return Err("this server is part of a cluster already; `filegrid invite` adds a machine".to_owned());
    }
    if directory.exists() {
        return Err(format!(
            "cannot begin a cluster: {} exists; move it away",
            directory.display()
        ));
    }
    // The server may run in another directory, and would come back without its files.
    let has_data = config.data.join("state").exists();
    if !has_data && !is_named && config.data.is_relative() {
        let data = absolute(&config.data)?;
        return Err(format!(
            "cannot find the data of this server in {}; name it with --data",
            data.display()
        ));
    }
    let machine = Machine {
        file: file.to_owned(),
        data: absolute(&config.data)?,
        host: host.to_owned(),
    };
    let (raw, member) = (&config.raw, machine.member(1));
    let (members, node) = ([listed(&member)], data_dir::node_id(&machine.data, None)?);
    let authority = AuthorityDirectory::adopt(&directory, |name| match name {
        SECRETS_KEY if raw.secrets_key.exists() => read(&raw.secrets_key).map(Some),
        _ => read_own(&machine.data, name),
    })?;
    let operator = write_operator(&authority, &raw.metadata_cluster, &members)?;
    let settings = member_config(&raw.metadata_cluster, &members, &member)?;
    machine.write_member(&certify(&authority, &Identity::member(1))?, settings)?;

    let mut settings = ConfigFile::parse(read(file)?)?;
    settings.set("data", text_of(&machine.data)?, "Directory for all data.");
    options.add_zone(&mut settings);
    let certificates = certify(&authority, &Identity::node(&format!("{node:016x}")))?;
    machine.add_node(&mut settings, &certificates, &members)?;
    let path = machine.write("node", SECRETS_KEY, &authority.secrets_key()?)?;
    settings.set("secrets_key", path, "Keys that all nodes share.");
    if raw.sftp_host_keys.is_empty() {
        let keys = authority.host_keys()?.into_iter();
        let paths = keys.map(|(name, key)| machine.write("node", name, &key));
        settings.set("sftp_host_keys", paths.collect::<Result<Vec<_>, _>>()?, "");
    }
    settings.write(file)?;
    if has_data {
        print(format_args!(
            "The cluster takes over the files and accounts in {}",
            machine.data.display()
        ));
    }
    print(format_args!(
        "This is the first machine of a cluster. Keep a copy of {}: it has the keys of the cluster.\n\
         Commands for the cluster begin with:\n  filegridctl --config {}",
        directory.display(),
        operator.display()
    ));
    machine.print_start(true, true, is_installed);
    print_invitation(file, &load(file, None)?, &authority, None)
}

/// Prints a command that joins one more machine to the cluster.
///
/// # Errors
///
/// If this machine lacks the authority of a cluster.
pub fn invite(cli: &Cli) -> Result<(), String> {
    let file = absolute(&cli.config.clone().unwrap_or_else(super::default_file))?;
    let authority = open_authority(&file, "invite a machine")?;
    end_founding(&file.with_file_name("member").join("filegrid-meta.toml"))?;
    let config = load(&file, cli.overrides.data.clone())?;
    let survey = survey(&config)?;
    // The directory may be an old copy, all of whose members are gone.
    if let Some(survey) = &survey
        && let Some(mut operator) = Installation::open(&file, None)?.operator
        && let configured = operator.members("members")?
        && !survey.members.iter().all(|member| configured.contains(member))
    {
        operator.set_members("members", &survey.members);
        operator.set("cluster", config.raw.metadata_cluster.as_str());
        operator.save()?;
    }
    print_invitation(&file, &config, &authority, survey)
}

/// Asks the members for their state, with the certificate of the node.
fn survey(config: &Config) -> Result<Option<MemberSurvey>, String> {
    let MetadataConfig::Members {
        members,
        node,
        cluster,
        credentials,
    } = &config.metadata
    else {
        return Err(
            "cannot invite a machine: this server is in no cluster; begin with `init --cluster`".to_owned(),
        );
    };
    let identity = Identity::node(&format!("{:016x}", node.unwrap_or(1)));
    let dialer = Dialer::new(cluster, identity.clone(), credentials.load(&identity)?);
    // Only the node writes its list of members, which it could not read if root owned it.
    let client = Client::new(dialer, members.all());
    Ok(new_runtime()?.block_on(client.survey()))
}

/// Keeps the first member from founding a second cluster after the loss of its data.
fn end_founding(path: &Path) -> Result<(), String> {
    let Some(mut settings) = read(path).ok().and_then(|text| text.parse::<toml::Table>().ok()) else {
        return Ok(());
    };
    let has_run = settings
        .get("data")
        .and_then(toml::Value::as_str)
        .is_some_and(|data| Path::new(data).join("log").exists());
    let members = settings
        .get("members")
        .and_then(toml::Value::as_array)
        .cloned()
        .unwrap_or_default();
    if let ([only], true) = (members.as_slice(), has_run)
        && let Some((_, address)) = only.as_str().and_then(|member| member.split_once('@'))
    {
        settings.insert("advertise".to_owned(), address.into());
        settings.remove("members");
        config_file::create(path, &settings.to_string())?;
    }
    Ok(())
}

/// Returns the texts of the files that the settings name, by key.
///
/// They include a certificate that the node has signed itself, so that clients see one on all machines.
fn named_files(config: &Config) -> Result<BTreeMap<String, Vec<String>>, String> {
    let raw = &config.raw;
    let named = [
        ("tls_certificates", raw.tls_certificates.as_slice()),
        ("tls_keys", &raw.tls_keys),
        ("sftp_host_keys", &raw.sftp_host_keys),
        ("secrets_key", std::slice::from_ref(&raw.secrets_key)),
        ("outbound_ca", std::slice::from_ref(&raw.outbound_ca)),
    ];
    let texts = |(key, paths): (&str, &[PathBuf])| {
        let texts = paths
            .iter()
            .filter(|path| !path.as_os_str().is_empty())
            .map(|path| read(path));
        Ok::<_, String>((key.to_owned(), texts.collect::<Result<_, _>>()?))
    };
    let mut files: BTreeMap<_, Vec<_>> = named.into_iter().map(texts).collect::<Result<_, _>>()?;
    if raw.tls_certificates.is_empty() && config.acme.is_none() {
        let [certificate, key] = SELF_SIGNED.map(|(_, name)| read_own(&config.data, name));
        match (certificate?, key?) {
            (Some(certificate), Some(key)) => {
                let names = SELF_SIGNED.map(|(key, _)| key.to_owned());
                files.extend(names.into_iter().zip([vec![certificate], vec![key]]));
            }
            _ => print_warning(
                "this node has no certificate for clients yet, so the next machine would create its own: start this \
                 one, and run `filegrid invite` again",
            ),
        }
    }
    Ok(files)
}

fn print_invitation(
    file: &Path,
    config: &Config,
    authority: &AuthorityDirectory,
    survey: Option<MemberSurvey>,
) -> Result<(), String> {
    let (raw, named_files) = (&config.raw, named_files(config)?);
    let mut settings: serde_json::Map<_, _> =
        toml::from_str(&read(file)?).map_err(|error| error.to_string())?;
    settings.retain(|key, _| !OWN_KEYS.contains(&key.as_str()));
    for (key, _) in SELF_SIGNED {
        if named_files.get(key).is_some_and(|texts| !texts.is_empty()) {
            // The new machine fills the list with the paths of its copies.
            settings.insert(key.to_owned(), Vec::<String>::new().into());
        }
    }
    let (node, mut member) = (
        filegrid_common::credentials::random_node()?,
        authority.next_member(),
    );
    if let Some(survey) = survey {
        member = member.max(survey.next_number);
        settings.insert(
            "metadata_members".to_owned(),
            survey.members.iter().map(listed).collect(),
        );
    }
    let welcome = Welcome {
        settings,
        named_files,
        node: certify(authority, &Identity::node(&format!("{node:016x}")))?,
        member: (member, certify(authority, &Identity::member(member))?),
        sealed_authority: None,
    };
    let address = [&raw.relay_address, &raw.relay]
        .into_iter()
        .find(|text| !text.is_empty());
    let (token, json) = invitation::create(
        address.cloned().unwrap_or_default(),
        welcome,
        &authority.export()?,
    )?;
    config_file::put_in_data(&invitation::path(&config.data), &json)?;
    let sudo = if file.starts_with(INSTALLED) { "sudo " } else { "" };
    print(format_args!(
        "\nWhile this machine runs, one more can join within {} minutes. Run there:\n  \
         {sudo}filegrid init --join '{token}'\n\
         `filegrid invite` prints the command for the next machine.",
        INVITATION_LIFETIME_S / 60
    ));
    if config.acme.is_some() {
        print_warning("Let's Encrypt reaches only one node behind a name: give all nodes tls_certificates");
    }
    Ok(())
}
