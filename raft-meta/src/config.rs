//! Configuration of a member.
//!
//! Command-line options override environment variables, which override the file, which overrides the defaults.
//! The result is checked once.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use filegrid_common::limits::REPLICAS_MAX_COUNT;
use filegrid_common::rpc::{Credentials, Destination, Identity, Security, TlsFiles};
use serde::{Deserialize, Serialize};

use crate::limits::CLUSTER_NAME_MAX_BYTES;
use crate::limits::EMBEDDED_LOG_TARGET_BYTES;
use crate::raft::{Retention, Timing};

/// Start of the names of environment variables.
pub const VARIABLE_PREFIX: &str = "FILEGRID_META_";

/// The configuration as written in the file.
///
/// `raft-meta/filegrid-meta.toml` documents every key with its default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Raw {
    /// Directory for the Raft log and the state.
    pub data: PathBuf,
    /// Number of this member.
    pub id: u64,
    /// Address to listen on for members, nodes and operators.
    pub listen: String,
    /// Host and port that others use for this member.
    pub advertise: String,
    /// Address for `/livez`, `/readyz` and `/metrics`, or `off`.
    pub metrics: String,
    /// Name of the cluster.
    pub cluster: String,
    /// Members of a new cluster.
    pub members: Vec<String>,
    /// Members of an existing cluster that this one joins by itself.
    pub join: Vec<String>,
    /// Number of replicas with which groups are enabled at the second node; 0 leaves that to the operator.
    pub replicas: u8,
    /// Certificate of the cluster's certificate authority.
    pub tls_authority: String,
    /// Certificate of this member.
    pub tls_certificate: String,
    /// Private key of this member.
    pub tls_key: String,
    /// File with a secret that the whole cluster shares, instead of certificates.
    pub secret_file: String,
    /// Interval between heartbeats of a leader.
    pub heartbeat_ms: u64,
    /// Shortest random time that a follower adds to `election_max_ms` before it stands for election.
    pub election_min_ms: u64,
    /// Longest such time, and the time for which followers trust a silent leader.
    pub election_max_ms: u64,
    /// Applied entries after which the state is synced.
    pub persist_after_entries: u64,
    /// Applied MiB after which the state is synced.
    pub persist_after_mib: u64,
    /// Size of the Raft log on the disk that triggers a sync and a purge.
    pub log_target_mib: u64,
    /// Entries kept in the log for members that lag.
    pub log_keep_entries: u64,
    /// MiB kept in the log for members that lag.
    pub log_keep_mib: u64,
}

impl Default for Raw {
    fn default() -> Self {
        let (timing, retention) = (Timing::default(), Retention::default());
        Self {
            data: PathBuf::from("filegrid-meta-data"),
            id: 1,
            listen: "127.0.0.1:8090".to_owned(),
            advertise: String::new(),
            metrics: "127.0.0.1:9101".to_owned(),
            cluster: "filegrid".to_owned(),
            members: Vec::new(),
            join: Vec::new(),
            replicas: 0,
            tls_authority: String::new(),
            tls_certificate: String::new(),
            tls_key: String::new(),
            secret_file: String::new(),
            heartbeat_ms: timing.heartbeat_ms,
            election_min_ms: timing.election_min_ms,
            election_max_ms: timing.election_max_ms,
            persist_after_entries: retention.persist_after_entries,
            persist_after_mib: retention.persist_after_bytes >> 20,
            log_target_mib: retention.disk_target_bytes >> 20,
            log_keep_entries: retention.keep_entries,
            log_keep_mib: retention.keep_bytes >> 20,
        }
    }
}

/// Command-line options that override the configuration.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Overrides {
    /// Directory for the Raft log and the state [default: filegrid-meta-data].
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// Number of this member, which must never change [default: 1].
    #[arg(long, value_name = "N")]
    pub id: Option<u64>,
    /// Address to listen on for members, nodes and operators [default: 127.0.0.1:8090].
    #[arg(long, value_name = "ADDR")]
    pub listen: Option<String>,
}

/// Listener of a member.
#[derive(Debug, Clone)]
pub struct Listen {
    /// Address to listen on. Port 0 takes a free one.
    pub address: SocketAddr,
    /// Host and port that others use. If empty, the address of the listener.
    pub advertise: String,
    /// Encryption and authentication of connections.
    pub security: Security,
}

/// The checked configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// Directory for the Raft log and the state.
    pub data: PathBuf,
    /// Number of this member.
    pub id: u64,
    /// Listener; `None` for an embedded member that is the only one.
    pub listen: Option<Listen>,
    /// Address for `/livez`, `/readyz` and `/metrics`; `None` to serve none of them.
    pub metrics: Option<SocketAddr>,
    /// Name of the cluster.
    pub cluster: String,
    /// Members of a new cluster.
    pub members: Vec<Destination>,
    /// Members of an existing cluster that this one joins by itself.
    pub join: Vec<Destination>,
    /// Number of replicas with which this member enables groups; 0 if it does not.
    pub replicas: u8,
    /// Heartbeat interval and election timeouts.
    pub timing: Timing,
    /// Limits for syncing the state and purging the Raft log.
    pub retention: Retention,
}

impl Config {
    /// Returns the configuration of an embedded member without a listener, in a cluster of one.
    #[must_use]
    pub fn embedded(data: PathBuf) -> Self {
        Self {
            data,
            id: 1,
            listen: None,
            metrics: None,
            cluster: Raw::default().cluster,
            members: vec![Destination {
                member: 1,
                address: String::new(),
            }],
            join: Vec::new(),
            replicas: 0,
            timing: Timing::default(),
            // There are no followers that could lag.
            retention: Retention {
                keep_entries: 0,
                keep_bytes: 0,
                disk_target_bytes: EMBEDDED_LOG_TARGET_BYTES,
                ..Retention::default()
            },
        }
    }

    /// Returns this configuration for a member that founds a cluster of one.
    pub(crate) fn alone(&self) -> Self {
        let address = self
            .listen
            .as_ref()
            .map(|listen| match listen.advertise.as_str() {
                "" => listen.address.to_string(),
                advertised => advertised.to_owned(),
            });
        Self {
            members: vec![Destination {
                member: self.id,
                address: address.unwrap_or_default(),
            }],
            join: Vec::new(),
            ..self.clone()
        }
    }

    /// Returns the members of a new cluster, or `None` if a leader must add this member.
    #[must_use]
    pub fn first_members(&self) -> Option<BTreeMap<u64, String>> {
        let members: BTreeMap<_, _> = self
            .members
            .iter()
            .map(|member| (member.member, member.address.clone()))
            .collect();
        (!members.is_empty()).then_some(members)
    }
}

/// Loads the configuration.
///
/// # Errors
///
/// A message that names the file, key or variable, and the cause.
pub fn load(
    file: Option<&Path>,
    variables: impl Iterator<Item = (String, String)>,
    options: Overrides,
) -> Result<Config, String> {
    let mut raw: Raw = filegrid_common::config_loader::read(file, variables, VARIABLE_PREFIX)?;
    raw.data = options.data.unwrap_or(raw.data);
    raw.id = options.id.unwrap_or(raw.id);
    raw.listen = options.listen.unwrap_or(raw.listen);
    check(raw)
}

fn check(raw: Raw) -> Result<Config, String> {
    let address: SocketAddr = raw.listen.parse().map_err(|_| {
        format!(
            "listen: {:?} is not an address; expected IP:PORT, for example 127.0.0.1:8090",
            raw.listen
        )
    })?;
    let metrics = match raw.metrics.as_str() {
        "off" => None,
        text => Some(
            text.parse()
                .map_err(|_| format!("metrics: {text:?} is not an address; expected IP:PORT or off"))?,
        ),
    };
    let join = members(&raw.join).map_err(|error| error.replacen("members", "join", 1))?;
    let members = members(&raw.members)?;
    if !members.is_empty() && !join.is_empty() {
        return Err("join: members is set, too; a member either begins a cluster or joins one".to_owned());
    }
    if raw.replicas > REPLICAS_MAX_COUNT {
        return Err(format!("replicas: must be from 0 to {REPLICAS_MAX_COUNT}"));
    }
    if !members.is_empty() && !members.iter().any(|member| member.member == raw.id) {
        return Err(format!(
            "members: member {} is missing; add this member to the list",
            raw.id
        ));
    }
    check_cluster_name(&raw.cluster)?;
    let credentials = credentials(
        &raw.tls_authority,
        &raw.tls_certificate,
        &raw.tls_key,
        &raw.secret_file,
    )?;
    let security = credentials.load(&Identity::member(raw.id))?;
    let timing = Timing {
        heartbeat_ms: raw.heartbeat_ms,
        election_min_ms: raw.election_min_ms,
        election_max_ms: raw.election_max_ms,
    };
    if !(10..=10_000).contains(&timing.heartbeat_ms) {
        return Err("heartbeat_ms: must be from 10 to 10000".to_owned());
    }
    if timing.election_min_ms < 3 * timing.heartbeat_ms {
        return Err("election_min_ms: must be at least three times heartbeat_ms".to_owned());
    }
    if timing.election_max_ms <= timing.election_min_ms {
        return Err("election_max_ms: must be more than election_min_ms".to_owned());
    }
    // The address that the other members have for this one applies here too.
    let listed = members.iter().find(|member| member.member == raw.id);
    let listed = listed.map(|member| member.address.clone()).unwrap_or_default();
    let advertise = if raw.advertise.is_empty() {
        listed
    } else {
        raw.advertise
    };
    Ok(Config {
        data: raw.data,
        id: raw.id,
        listen: Some(Listen {
            address,
            advertise,
            security,
        }),
        metrics,
        cluster: raw.cluster,
        members,
        join,
        replicas: raw.replicas,
        timing,
        retention: Retention {
            persist_after_entries: raw.persist_after_entries.max(1),
            persist_after_bytes: mib_to_bytes("persist_after_mib", raw.persist_after_mib)?,
            disk_target_bytes: mib_to_bytes("log_target_mib", raw.log_target_mib)?,
            keep_entries: raw.log_keep_entries,
            keep_bytes: mib_to_bytes("log_keep_mib", raw.log_keep_mib)?,
        },
    })
}

fn mib_to_bytes(key: &str, mib: u64) -> Result<u64, String> {
    let max = u64::MAX >> 20;
    if mib > max {
        return Err(format!("{key}: {mib} is too large; expected at most {max}"));
    }
    Ok(mib << 20)
}

/// Checks the name of a cluster.
///
/// # Errors
///
/// A message that names the key `cluster`.
pub fn check_cluster_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > CLUSTER_NAME_MAX_BYTES {
        return Err(format!("cluster: must have 1 to {CLUSTER_NAME_MAX_BYTES} bytes"));
    }
    Ok(())
}

/// Parses members such as `1@10.0.0.1:8090`.
///
/// # Errors
///
/// A message that names the member which is malformed or listed twice.
pub fn members(texts: &[String]) -> Result<Vec<Destination>, String> {
    let mut members = Vec::with_capacity(texts.len());
    for text in texts {
        let wrong = || {
            format!("members: {text:?} is not a member; expected ID@HOST:PORT, for example 1@10.0.0.1:8090")
        };
        let (id, address) = text.split_once('@').ok_or_else(wrong)?;
        let member: u64 = id.parse().map_err(|_| wrong())?;
        if members.iter().any(|other: &Destination| other.member == member) {
            return Err(format!("members: member {member} is listed twice"));
        }
        members.push(Destination {
            member,
            address: address.to_owned(),
        });
    }
    Ok(members)
}

/// Checks the source of this process's credentials: three PEM files, or a file with a shared secret.
///
/// # Errors
///
/// A message that names the keys to set.
pub fn credentials(
    tls_authority: &str,
    tls_certificate: &str,
    tls_key: &str,
    secret_file: &str,
) -> Result<Credentials, String> {
    let files = [tls_authority, tls_certificate, tls_key];
    match (files.iter().all(|file| file.is_empty()), secret_file.is_empty()) {
        (true, true) => Err(
            "tls_authority, tls_certificate and tls_key are not set; set them to files that filegridctl makes, or \
             set secret_file, which replaces plain_text, to a file that all members, nodes and operators share"
                .to_owned(),
        ),
        (true, false) => Ok(Credentials::SharedSecret(PathBuf::from(secret_file))),
        (false, false) => Err("secret_file: cannot be combined with tls_certificate; remove one of them".to_owned()),
        (false, true) => Ok(Credentials::Files(TlsFiles {
            authority: PathBuf::from(tls_authority),
            certificate: PathBuf::from(tls_certificate),
            key: PathBuf::from(tls_key),
        })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(variables: &[(&str, &str)]) -> Result<Config, String> {
        let variables = variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        load(None, variables, Overrides::default())
    }

    #[test]
    fn the_shipped_file_shows_the_defaults() {
        let shipped: Raw = toml::from_str(include_str!("../filegrid-meta.toml")).unwrap();
        assert_eq!(shipped, Raw::default());
        let shown: toml::Table = include_str!("../filegrid-meta.toml").parse().unwrap();
        let known = toml::Table::try_from(Raw::default()).unwrap();
        assert_eq!(shown.keys().collect::<Vec<_>>(), known.keys().collect::<Vec<_>>());
    }

    #[test]
    fn members_are_taken_from_variables() {
        let directory = tempfile::tempdir().unwrap();
        let secret = directory.path().join("secret");
        let config = from(&[
            ("FILEGRID_META_SECRET_FILE", secret.to_str().unwrap()),
            ("FILEGRID_META_ID", "2"),
            ("FILEGRID_META_MEMBERS", "1@a:1, 2@b:2"),
        ])
        .unwrap();
        assert_eq!(config.first_members().unwrap()[&2], "b:2");
        assert!(config.listen.unwrap().security.configs().is_some());
    }

    #[test]
    fn errors_name_the_wrong_key() {
        let directory = tempfile::tempdir().unwrap();
        let secret = directory.path().join("secret");
        let secret = ("FILEGRID_META_SECRET_FILE", secret.to_str().unwrap());
        for (name, value, named) in [
            ("FILEGRID_META_LISTEN", "here", "listen"),
            ("FILEGRID_META_METRICS", "here", "metrics"),
            ("FILEGRID_META_ID", "one", "FILEGRID_META_ID"),
            ("FILEGRID_META_MEMBERS", "1@a:1,1@b:2", "twice"),
            ("FILEGRID_META_MEMBERS", "2@b:2", "member 1"),
            ("FILEGRID_META_MEMBERS", "here", "1@10.0.0.1"),
            ("FILEGRID_META_TLS_KEY", "key.pem", "secret_file"),
            ("FILEGRID_META_ELECTION_MIN_MS", "10", "election_min_ms"),
            ("FILEGRID_META_CLUSTER", "", "cluster: must have 1 to 64 bytes"),
            // 2^44 MiB are 2^64 bytes.
            (
                "FILEGRID_META_PERSIST_AFTER_MIB",
                "17592186044416",
                "persist_after_mib",
            ),
            ("FILEGRID_META_LOG_TARGET_MIB", "17592186044416", "log_target_mib"),
            ("FILEGRID_META_LOG_KEEP_MIB", "17592186044416", "log_keep_mib"),
        ] {
            let error = from(&[secret, (name, value)]).unwrap_err();
            assert!(error.contains(named), "{error}");
        }
        assert!(from(&[]).unwrap_err().contains("tls_authority"));
    }
}
