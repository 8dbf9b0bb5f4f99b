//! Configuration: reads options, environment variables and the file, and checks the result once.

mod cors_origins;
mod passive;
mod settings;
mod shared;

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::access_log::Format as LogFormat;
use filegrid_base::uring;
use filegrid_cluster::metadata::MetadataConfig;
use filegrid_common::registry::is_origin;
use filegrid_common::rpc::{Identity, identities_of};
use filegrid_ftp::session_state::{Policy, TlsPolicy};
use filegrid_meta::member_list::MemberList;
use filegrid_meta::raft::KnownMembers;
use filegrid_net::tls::CertificateFiles;
use filegrid_net::{Proxies, Timeouts};
use filegrid_outbound::acme::AcmeSettings;
use filegrid_outbound::{AllowedNetworks, HttpProxy};
use filegrid_steps::ScannerAddress;
use filegrid_store::limits::{BATCH_TARGET_BYTES, FILES_DESCRIPTORS_PART};
use filegrid_store::log::{Durability, LogOptions};
use filegrid_webhooks::MailSettings;

use crate::limits::{LOG_FIRST_SEGMENT_BYTES, SCRUB_PAUSE_MS, STALL_MIN_BYTES};

pub use self::settings::{Overrides, RawConfig};

/// Start of the names of environment variables.
pub const VARIABLE_PREFIX: &str = "FILEGRID_";

/// Listening addresses, or the sockets for them; `None` if a service is off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses<T = SocketAddr> {
    /// REST API.
    pub http: Option<T>,
    /// REST API over TLS.
    pub https: Option<T>,
    /// Operator's API.
    pub admin: Option<T>,
    /// `/metrics`, `/livez` and `/readyz`.
    pub metrics: Option<T>,
    /// FTP with explicit TLS.
    pub ftp: Option<T>,
    /// FTP with implicit TLS.
    pub ftps: Option<T>,
    /// SFTP and SCP.
    pub sftp: Option<T>,
    /// Relay for other nodes.
    pub relay: Option<T>,
}

impl<T> Default for Addresses<T> {
    fn default() -> Self {
        Self {
            http: None,
            https: None,
            admin: None,
            metrics: None,
            ftp: None,
            ftps: None,
            sftp: None,
            relay: None,
        }
    }
}

impl<T> Addresses<T> {
    /// Returns all addresses with their names in `DATA/ports.json`.
    pub fn each(&mut self) -> [(&'static str, &mut Option<T>); 8] {
        [
            ("http", &mut self.http),
            ("https", &mut self.https),
            ("admin", &mut self.admin),
            ("metrics", &mut self.metrics),
            ("ftp", &mut self.ftp),
            ("ftps", &mut self.ftps),
            ("sftp", &mut self.sftp),
            ("relay", &mut self.relay),
        ]
    }
}

/// Configuration after it was checked.
#[derive(Debug, Clone)]
pub struct Config {
    /// Directory for all data of the node.
    pub data: PathBuf,
    /// True if the node serves an old `DATA`, and must have no effect outside of it.
    pub is_passive: bool,
    /// Listening addresses.
    pub addresses: Addresses,
    /// Proxies that may state the addresses of clients.
    pub proxies: Arc<Proxies>,
    /// Settings of FTP.
    pub ftp: filegrid_ftp::FtpSettings,
    /// Rules for the addresses in PASV replies.
    pub ftp_public: Vec<filegrid_ftp::Rule>,
    /// Settings of SFTP.
    pub sftp: filegrid_sftp::SftpSettings,
    /// URL at which clients reach the cluster, without a slash at its end. It is an origin.
    pub external_url: Option<String>,
    /// Ports that connection details show in place of the listening ports.
    pub public_ports: Addresses<u16>,
    /// Private networks that webhooks may reach.
    pub webhook_networks: AllowedNetworks,
    /// Private networks that storage targets of associations may use.
    pub target_networks: AllowedNetworks,
    /// Private networks that the providers of associations may use.
    pub provider_networks: AllowedNetworks,
    /// Proxy for webhooks, storage targets and ACME.
    pub outbound_proxy: Option<HttpProxy>,
    /// Mail server for webhooks.
    pub mail: Option<MailSettings>,
    /// Virus scanner for flows.
    pub scanner: Option<ScannerAddress>,
    /// Certificates; if empty, an authority issues one, or a self-signed one is created.
    pub certificates: Vec<CertificateFiles>,
    /// Certificate that an authority issues by ACME.
    pub acme: Option<AcmeSettings>,
    /// Number of shards, from 1 to 127.
    pub shards: u8,
    /// Format of the log.
    pub log_format: LogFormat,
    /// Location of the metadata cluster: embedded, or its members.
    pub metadata: MetadataConfig,
    /// Options of every log.
    pub log: LogOptions,
    /// Free disk space in bytes below which uploads are refused.
    pub low_water_bytes: u64,
    /// Mistakes that do not stop the node, for the log.
    pub warnings: Vec<String>,
    /// All values as they were read. Those that are used from here have been checked.
    pub raw: RawConfig,
}

/// Reads and checks the configuration. Precedence: `options`, `variables`, `file`, defaults.
///
/// # Errors
///
/// Names the file, key or variable and describes what is wrong with it.
pub fn load(
    file: Option<&Path>,
    variables: impl Iterator<Item = (String, String)>,
    options: Overrides,
) -> Result<Config, String> {
    let mut raw: RawConfig = filegrid_common::config_loader::read(file, variables, VARIABLE_PREFIX)?;
    if options.is_passive {
        raw = passive::restrict(raw)?;
    }
    raw.data = options.data.unwrap_or(raw.data);
    raw.listen = options.listen.unwrap_or(raw.listen);
    raw.listen_tls = options.listen_tls.unwrap_or(raw.listen_tls);
    raw.admin = options.admin.unwrap_or(raw.admin);
    raw.metrics = options.metrics.unwrap_or(raw.metrics);
    raw.ftp = options.ftp.unwrap_or(raw.ftp);
    raw.ftps = options.ftps.unwrap_or(raw.ftps);
    raw.sftp = options.sftp.unwrap_or(raw.sftp);
    raw.shards = options.shards.unwrap_or(raw.shards);
    let mut config = check(raw)?;
    if options.is_passive {
        config.is_passive = true;
        config.metadata = MetadataConfig::Embedded(passive::member_directory(&config.data)?);
    }
    Ok(config)
}

fn check(mut raw: RawConfig) -> Result<Config, String> {
    let mut warnings = cors_origins::normalize(&mut raw.cors_origins);
    let addresses = Addresses {
        http: address("listen", &raw.listen)?,
        https: address("listen_tls", &raw.listen_tls)?,
        admin: address("admin", &raw.admin)?,
        metrics: address("metrics", &raw.metrics)?,
        ftp: address("ftp", &raw.ftp)?,
        ftps: address("ftps", &raw.ftps)?,
        sftp: address("sftp", &raw.sftp)?,
        relay: address("relay", &raw.relay)?,
    };
    if raw.tls_certificates.len() != raw.tls_keys.len() {
        return Err("tls_keys: expected one for each of tls_certificates, in the same order".to_owned());
    }
    let certificates = raw.tls_certificates.iter().zip(&raw.tls_keys);
    let certificates = certificates.map(|(chain, key)| CertificateFiles {
        chain: chain.clone(),
        key: key.clone(),
    });
    let certificates = certificates.collect();
    let shards = shards(raw.shards, &mut warnings)?;
    let durability = match raw.durability.as_str() {
        "commit" => Durability::Commit,
        "relaxed" => Durability::Relaxed,
        other => return Err(format!("durability: {other:?} is neither commit nor relaxed")),
    };
    let log_format = match raw.log_format.as_str() {
        "text" => LogFormat::Text,
        "json" => LogFormat::Json,
        other => return Err(format!("log_format: {other:?} is neither text nor json")),
    };
    check_ranges(&raw)?;
    let log = LogOptions {
        segment_bytes: raw.log_segment_mib << 20,
        first_segment_bytes: LOG_FIRST_SEGMENT_BYTES,
        batch_bytes: BATCH_TARGET_BYTES,
        reserve_segments: raw.log_reserve_segments as usize,
        ready_segments: raw.log_ready_segments as usize,
        in_flight: 2,
        durability,
    };
    let metadata = metadata(&raw)?;
    check_relay(&raw, addresses.relay, &metadata)?;
    let low_water_bytes = raw.low_water_mib << 20;
    let proxies =
        Proxies::parse(&raw.trusted_proxies).map_err(|error| format!("trusted_proxies: {error}"))?;
    let proxies = Arc::new(proxies);
    Ok(Config {
        data: raw.data.clone(),
        is_passive: false,
        addresses,
        proxies: Arc::clone(&proxies),
        ftp: ftp_settings(&raw, &proxies)?,
        ftp_public: raw
            .ftp_public_addresses
            .iter()
            .map(|rule| {
                filegrid_ftp::Rule::parse(rule).map_err(|error| format!("ftp_public_addresses: {error}"))
            })
            .collect::<Result<_, _>>()?,
        sftp: filegrid_sftp::SftpSettings {
            login_timeout: Duration::from_secs(raw.sftp_login_timeout_s),
            idle_timeout: Duration::from_secs(raw.sftp_idle_timeout_s),
            keepalive: Duration::from_secs(raw.sftp_keepalive_s),
            old_clients: raw.sftp_old_clients,
            relay_answer: Duration::from_secs(raw.relay_answer_s),
            proxies,
        },
        external_url: external_url(&raw.external_url)?,
        public_ports: public_ports(&raw),
        webhook_networks: AllowedNetworks::parse("webhook_networks", &raw.webhook_networks)?,
        target_networks: target_networks(&raw)?,
        provider_networks: AllowedNetworks::parse("provider_networks", &raw.provider_networks)?,
        outbound_proxy: outbound_proxy(&raw.outbound_proxy, &raw.outbound_no_proxy)?,
        mail: MailSettings::parse(&raw.smtp_url, &raw.smtp_from, &raw.mail_domains)?
            .map(|mail| mail.with_oauth(&raw.smtp_oauth_url))
            .transpose()?,
        scanner: ScannerAddress::parse(&raw.scanner)?,
        certificates,
        acme: acme(&raw, addresses.https)?,
        shards,
        log_format,
        metadata,
        log,
        low_water_bytes,
        warnings,
        raw,
    })
}

fn check_ranges(raw: &RawConfig) -> Result<(), String> {
    for (key, value, min, max) in [
        ("log_segment_mib", raw.log_segment_mib.into(), 8, 1024),
        // ClamAV scans no file of 2 GiB.
        ("scanner_max_mib", raw.scanner_max_mib, 1, 2047),
        ("metadata_cut_off_s", raw.metadata_cut_off_s, 1, 600),
        ("events_keep_days", raw.events_keep_days.into(), 1, 3650),
        ("relay_answer_s", raw.relay_answer_s, 1, 3600),
        ("catch_up_mib_s", raw.catch_up_mib_s.into(), 1, u32::MAX.into()),
    ] {
        if !(min..=max).contains(&value) {
            return Err(format!("{key}: out of range; expected {min} to {max}"));
        }
    }
    if raw.zone.len() > 64 || raw.zone.trim() != raw.zone || raw.zone.contains(char::is_control) {
        return Err("zone: expected a name of at most 64 bytes, such as rack-a".to_owned());
    }
    if raw.log_reserve_segments < 2 {
        return Err("log_reserve_segments: expected at least 2, for deletes and compaction".to_owned());
    }
    if raw.log_ready_segments <= raw.log_reserve_segments {
        return Err("log_ready_segments: expected more than log_reserve_segments".to_owned());
    }
    Ok(())
}

/// Returns the number of shards, which is at most the number of cores.
fn shards(wanted: u32, warnings: &mut Vec<String>) -> Result<u8, String> {
    let cores = uring::cores().map_err(|error| format!("shards: cannot count the cores: {error}"))?;
    let most = cores.len().min(127);
    let shards = match wanted {
        // This respects the CPU quota of a container, unlike the number of cores.
        0 => std::thread::available_parallelism()
            .map_or(1, usize::from)
            .min(most),
        wanted => wanted as usize,
    };
    if shards > 127 {
        return Err(format!(
            "shards: {wanted} is too many; expected at most 127, or 0 for one per core"
        ));
    }
    if shards > most {
        warnings.push(format!(
            "shards: {wanted} is more than there are cores; using {most}"
        ));
    }
    u8::try_from(shards.min(most)).map_err(|error| format!("shards: {error}"))
}

/// Checks the settings of the metadata cluster, including its certificates.
fn metadata(raw: &RawConfig) -> Result<MetadataConfig, String> {
    let named = |error: String| format!("metadata_{error}");
    let members = filegrid_meta::config::members(&raw.metadata_members).map_err(named)?;
    if members.is_empty() {
        return Ok(MetadataConfig::Embedded(raw.data.join("meta")));
    }
    let credentials = filegrid_meta::config::credentials(
        &raw.metadata_tls_authority,
        &raw.metadata_tls_certificate,
        &raw.metadata_tls_key,
        &raw.metadata_secret_file,
    )
    .map_err(named)?;
    let certificate = raw.metadata_tls_certificate.as_str();
    let ours = (!certificate.is_empty()).then(|| identities_of(Path::new(certificate)));
    let ours = ours.transpose().map_err(named)?.unwrap_or_default();
    let config = MetadataConfig::Members {
        members: KnownMembers::remembered(members, &raw.metadata_cluster, MemberList::in_data(&raw.data)),
        node: ours.iter().find_map(Identity::node_id),
        cluster: raw.metadata_cluster.clone(),
        credentials,
    };
    // Reports unusable files before the node creates anything. The node ID does not matter for this check.
    config.security(0).map_err(named)?;
    Ok(config)
}

/// Returns the kernel's range of ephemeral ports (ip(7)).
fn ephemeral_ports() -> RangeInclusive<u16> {
    let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range");
    let range = range.ok().and_then(|range| {
        let mut ports = range
            .split_whitespace()
            .map_while(|port| port.parse::<u16>().ok());
        Some(ports.next()?.max(1024)..=ports.next()?)
    });
    range.filter(|range| !range.is_empty()).unwrap_or(32_768..=60_999)
}

/// Checks the settings of the relay, which needs the certificates and the node list of the cluster.
fn check_relay(raw: &RawConfig, relay: Option<SocketAddr>, metadata: &MetadataConfig) -> Result<(), String> {
    let Some(relay) = relay else { return Ok(()) };
    if matches!(metadata, MetadataConfig::Embedded(_)) {
        return Err("relay: set metadata_members, too, where other nodes find this one".to_owned());
    }
    if relay.ip().is_unspecified() && raw.relay_address.is_empty() {
        return Err(
            "relay_address: not set, and relay listens on all addresses; set the one for other nodes"
                .to_owned(),
        );
    }
    Ok(())
}

fn ftp_settings(raw: &RawConfig, proxies: &Arc<Proxies>) -> Result<filegrid_ftp::FtpSettings, String> {
    let tls = match raw.ftp_tls.as_str() {
        "off" => TlsPolicy::Off,
        "optional" => TlsPolicy::Optional,
        "required" => TlsPolicy::Required,
        other => return Err(format!("ftp_tls: {other:?} is not off, optional or required")),
    };
    let ports = match raw.ftp_passive_ports.as_str() {
        "any" => ephemeral_ports(),
        range => {
            let range = range.split_once('-').and_then(|(first, last)| {
                let (first, last) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
                (1024 <= first && first <= last).then_some(first..=last)
            });
            range.ok_or("ftp_passive_ports: expected any, or ports above 1023 like 50000-50999")?
        }
    };
    Ok(filegrid_ftp::FtpSettings {
        policy: Policy {
            tls,
            active: raw.ftp_active,
        },
        resumption_required: raw.ftp_resumption_required,
        accepts_missing_close_notify: !raw.ftp_close_notify_required,
        ports,
        data_timeout: Duration::from_secs(raw.ftp_data_timeout_s),
        login_timeout: Duration::from_secs(raw.ftp_login_timeout_s),
        keeps_interrupted: raw.keep_partial_s > 0,
        proxies: Arc::clone(proxies),
    })
}

/// Checks the settings of the certificate that an authority issues; `None` without names.
fn acme(raw: &RawConfig, https: Option<SocketAddr>) -> Result<Option<AcmeSettings>, String> {
    if raw.acme_names.is_empty() {
        return Ok(None);
    }
    if !raw.tls_certificates.is_empty() {
        return Err("acme_names: tls_certificates is set, too; remove one of them".to_owned());
    }
    if https.is_none() {
        return Err(
            "acme_names: listen_tls is off, but the authority connects to it to check the names".to_owned(),
        );
    }
    AcmeSettings::new(&raw.acme_names, &raw.acme_email, &raw.acme_directory).map(Some)
}

/// Returns the URL at which clients reach the cluster; `None` if it is empty.
fn external_url(url: &str) -> Result<Option<String>, String> {
    if url.is_empty() {
        return Ok(None);
    }
    let origin = url.strip_suffix('/').unwrap_or(url);
    let is_http = origin.starts_with("https://") || origin.starts_with("http://");
    if !is_http || !is_origin(origin) {
        return Err(format!(
            "external_url: {url:?} is not a URL such as https://files.example.com, in lower case and without a path"
        ));
    }
    Ok(Some(origin.to_owned()))
}

fn public_ports(raw: &RawConfig) -> Addresses<u16> {
    let if_set = |port: u16| (port != 0).then_some(port);
    Addresses {
        sftp: if_set(raw.sftp_public_port),
        ftp: if_set(raw.ftp_public_port),
        ftps: if_set(raw.ftps_public_port),
        ..Addresses::default()
    }
}

/// Parses the networks that storage targets may use, and checks their directories.
fn target_networks(raw: &RawConfig) -> Result<AllowedNetworks, String> {
    if let Some(relative) = raw.target_directories.iter().find(|path| path.is_relative()) {
        let relative = relative.display();
        return Err(format!("target_directories: {relative} is not an absolute path"));
    }
    AllowedNetworks::parse("target_networks", &raw.target_networks)
}

/// Parses the URL and the exceptions of the outbound proxy; `None` if the URL is empty.
fn outbound_proxy(url: &str, exceptions: &[String]) -> Result<Option<HttpProxy>, String> {
    if url.is_empty() {
        return Ok(None);
    }
    let proxy = HttpProxy::parse(url).map_err(|error| format!("outbound_proxy: {error}"))?;
    let proxy = proxy.except(exceptions).map(Some);
    proxy.map_err(|error| format!("outbound_no_proxy: {error}"))
}

/// Parses the listening address of a service; `None` for `off`.
fn address(key: &str, text: &str) -> Result<Option<SocketAddr>, String> {
    if text == "off" {
        return Ok(None);
    }
    let parsed = text.parse();
    let wrong = || format!("{key}: {text:?} is not an address; expected IP:PORT, for example 127.0.0.1:8080");
    parsed.map(Some).map_err(|_| wrong())
}

impl Config {
    /// Returns the pause between two rounds of the scrub.
    pub(crate) fn scrub_pause(&self) -> Duration {
        Duration::from_hours(24 * u64::from(self.raw.scrub_pause_days))
            .max(Duration::from_millis(SCRUB_PAUSE_MS))
    }

    /// Returns the file with further authorities for outgoing connections.
    #[must_use]
    pub fn outbound_ca(&self) -> Option<&Path> {
        Some(self.raw.outbound_ca.as_path()).filter(|path| !path.as_os_str().is_empty())
    }

    /// Lowers the limits of connections if the process may open too few files. Returns true if it did.
    ///
    /// A part of the file descriptors is reserved for files and data connections.
    pub fn limit_connections(&mut self, open_files_max: u64) -> bool {
        let most = open_files_max - open_files_max / FILES_DESCRIPTORS_PART;
        let most = u32::try_from(most).unwrap_or(u32::MAX);
        let RawConfig {
            connections_max: all,
            connections_per_address_max: each,
            ..
        } = &mut self.raw;
        if *all <= most {
            return false;
        }
        *each = (*each).min(most / 4);
        *all = most;
        true
    }

    /// Returns the timeouts of FTP connections.
    #[must_use]
    pub fn ftp_timeouts(&self) -> Timeouts {
        Timeouts {
            idle: Duration::from_secs(self.raw.ftp_idle_timeout_s),
            head: Duration::from_secs(self.raw.ftp_login_timeout_s),
            // The source of an upload may pause, for example a database dump, and may not be repeatable.
            stall: Duration::from_secs(self.raw.stall_timeout_s.saturating_mul(10)),
            ..self.timeouts()
        }
    }

    /// Returns the timeouts of other connections.
    #[must_use]
    pub fn timeouts(&self) -> Timeouts {
        Timeouts {
            idle: Duration::from_secs(self.raw.idle_timeout_s),
            handshake: Duration::from_secs(self.raw.handshake_timeout_s),
            head: Duration::from_secs(self.raw.head_timeout_s),
            stall: Duration::from_secs(self.raw.stall_timeout_s),
            stall_min_bytes: STALL_MIN_BYTES,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(variables: &[(&str, &str)], options: Overrides) -> Result<Config, String> {
        let variables = variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        load(None, variables, options)
    }

    #[test]
    fn the_shipped_file_shows_the_defaults() {
        let shipped: RawConfig = toml::from_str(include_str!("../../filegrid.toml")).unwrap();
        assert_eq!(shipped, RawConfig::default());
        let shown: toml::Table = include_str!("../../filegrid.toml").parse().unwrap();
        let known = toml::Table::try_from(RawConfig::default()).unwrap();
        assert_eq!(shown.keys().collect::<Vec<_>>(), known.keys().collect::<Vec<_>>());
    }

    #[test]
    fn options_beat_variables() {
        let options = Overrides {
            listen: Some("127.0.0.1:1".to_owned()),
            ..Overrides::default()
        };
        let config = from(
            &[("FILEGRID_LISTEN", "127.0.0.1:2"), ("FILEGRID_SHARDS", "1")],
            options,
        )
        .unwrap();
        assert_eq!(config.addresses.http.unwrap().port(), 1);
        assert_eq!(config.shards, 1);
        let config = from(
            &[("FILEGRID_CORS_ORIGINS", "https://a, https://b")],
            Overrides::default(),
        )
        .unwrap();
        assert_eq!(config.raw.cors_origins, ["https://a", "https://b"]);
    }

    #[test]
    fn the_external_url_has_no_slash_at_its_end() {
        for (url, expected) in [
            ("", None),
            ("https://a.example:8443/", Some("https://a.example:8443")),
        ] {
            let config = from(&[("FILEGRID_EXTERNAL_URL", url)], Overrides::default()).unwrap();
            assert_eq!(config.external_url.as_deref(), expected);
        }
    }

    #[test]
    fn connections_leave_descriptors_for_files() {
        let mut config = from(&[], Overrides::default()).unwrap();
        assert!(!config.limit_connections(1 << 20));
        assert!(config.limit_connections(4096));
        let RawConfig {
            connections_max,
            connections_per_address_max,
            ..
        } = config.raw;
        assert_eq!((connections_max, connections_per_address_max), (3072, 768));
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (name, value, named) in [
            ("FILEGRID_LISTEN", "here", "listen"),
            ("FILEGRID_SHARDS", "many", "FILEGRID_SHARDS"),
            ("FILEGRID_SHARDS", "200", "shards"),
            ("FILEGRID_DURABILITY", "maybe", "durability"),
            ("FILEGRID_LOG_FORMAT", "xml", "log_format"),
            ("FILEGRID_LOG_SEGMENT_MIB", "1", "log_segment_mib"),
            ("FILEGRID_METADATA_CUT_OFF_S", "601", "metadata_cut_off_s"),
            ("FILEGRID_EVENTS_KEEP_DAYS", "0", "events_keep_days"),
            ("FILEGRID_RELAY_ANSWER_S", "0", "relay_answer_s"),
            ("FILEGRID_FTP_TLS", "maybe", "ftp_tls"),
            ("FILEGRID_FTP_ACTIVE", "maybe", "FILEGRID_FTP_ACTIVE"),
            ("FILEGRID_FTP_PASSIVE_PORTS", "80-90", "ftp_passive_ports"),
            ("FILEGRID_FTP_PUBLIC_ADDRESSES", "1.2.3.4", "ftp_public_addresses"),
            ("FILEGRID_TLS_KEYS", "a.key", "tls_keys"),
            ("FILEGRID_ACME_NAMES", "*.example.com", "acme_names"),
            ("FILEGRID_RELAY", "127.0.0.1:0", "metadata_members"),
            ("FILEGRID_WEBHOOK_NETWORKS", "localhost", "webhook_networks"),
            ("FILEGRID_TARGET_NETWORKS", "localhost", "target_networks"),
            ("FILEGRID_TARGET_DIRECTORIES", "backup", "target_directories"),
            ("FILEGRID_EXTERNAL_URL", "files.example.com", "external_url"),
            ("FILEGRID_EXTERNAL_URL", "https://a.example/b", "external_url"),
            ("FILEGRID_OUTBOUND_PROXY", "proxy:3128", "outbound_proxy"),
            ("FILEGRID_SFTP", "here", "sftp"),
            ("FILEGRID_SFTP_OLD_CLIENTS", "maybe", "FILEGRID_SFTP_OLD_CLIENTS"),
        ] {
            let error = from(&[(name, value)], Overrides::default()).unwrap_err();
            assert!(error.contains(named), "{error}");
        }
    }
}
