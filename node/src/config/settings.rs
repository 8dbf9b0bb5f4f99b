//! Settings of the node as they are read, with their defaults.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Configuration before it is checked. `node/filegrid.toml` documents every key with its default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RawConfig {
    /// Directory for all data of the node.
    pub data: PathBuf,
    /// Directories on further disks, for the replicas of other nodes' groups.
    pub more_data: Vec<PathBuf>,
    /// Address of the REST API.
    pub listen: String,
    /// Address of the REST API over TLS.
    pub listen_tls: String,
    /// Address of FTP with explicit TLS.
    pub ftp: String,
    /// Address of FTP with implicit TLS.
    pub ftps: String,
    /// Policy for TLS over FTP: `off`, `optional` or `required`.
    pub ftp_tls: String,
    /// Refuses data connections that do not resume the TLS session of the control connection.
    pub ftp_resumption_required: bool,
    /// Refuses uploads over TLS that end without `close_notify`.
    pub ftp_close_notify_required: bool,
    /// Ports for passive data connections, `first-last` or `any`.
    pub ftp_passive_ports: String,
    /// Addresses in PASV replies, by network of the client.
    pub ftp_public_addresses: Vec<String>,
    /// Allows active mode: PORT and EPRT.
    pub ftp_active: bool,
    /// Maximum time between two commands.
    pub ftp_idle_timeout_s: u64,
    /// Maximum time from connecting to the login.
    pub ftp_login_timeout_s: u64,
    /// Maximum time until a data connection is open.
    pub ftp_data_timeout_s: u64,
    /// Address of SFTP and SCP.
    pub sftp: String,
    /// Files with the host keys; if empty, host keys are created.
    pub sftp_host_keys: Vec<PathBuf>,
    /// Maximum time from connecting to the login.
    pub sftp_login_timeout_s: u64,
    /// Maximum time without a request or a reply.
    pub sftp_idle_timeout_s: u64,
    /// Time without traffic after which a client gets a keepalive request.
    pub sftp_keepalive_s: u64,
    /// Allows algorithms and host keys that only old clients need.
    pub sftp_old_clients: bool,
    /// Time for which interrupted uploads are kept, so that clients can resume them; 0 keeps none.
    pub keep_partial_s: u64,
    /// Files with certificate chains.
    pub tls_certificates: Vec<PathBuf>,
    /// Files with the keys of these certificates.
    pub tls_keys: Vec<PathBuf>,
    /// Host names for which an authority issues a certificate by ACME.
    pub acme_names: Vec<String>,
    /// E-mail address for messages of the authority.
    pub acme_email: String,
    /// URL of the directory of the authority.
    pub acme_directory: String,
    /// Maximum time for a TLS handshake.
    pub handshake_timeout_s: u64,
    /// Maximum number of concurrent TLS handshakes of a shard. One address gets a quarter of them.
    pub handshakes_max: u32,
    /// Address of the operator's API.
    pub admin: String,
    /// Address of `/metrics`, `/livez` and `/readyz`.
    pub metrics: String,
    /// Members of the metadata cluster; if empty, the node embeds a member.
    pub metadata_members: Vec<String>,
    /// Name of the metadata cluster.
    pub metadata_cluster: String,
    /// File with the certificate of the cluster's authority.
    pub metadata_tls_authority: String,
    /// File with the certificate of this node.
    pub metadata_tls_certificate: String,
    /// File with the key of this certificate.
    pub metadata_tls_key: String,
    /// File with the shared secret of the cluster, used instead of certificates.
    pub metadata_secret_file: String,
    /// File with the key that encrypts secrets in the registry; if empty, `DATA/secrets.key`.
    pub secrets_key: PathBuf,
    /// Address to which other nodes relay requests.
    pub relay: String,
    /// Address that other nodes use to reach `relay`, if it differs.
    pub relay_address: String,
    /// Maximum time without an answer of another node.
    pub relay_answer_s: u64,
    /// Failure domain of this node, such as its rack; copies go to different ones.
    pub zone: String,
    /// Rate in MiB per second at which this node copies existing data to replicas that catch up.
    pub catch_up_mib_s: u32,
    /// True if a primary relies on the monotonic clock, and saves a round trip for each request.
    pub read_lease: bool,
    /// Redirects REST clients to the home node instead of relaying their requests.
    pub redirect: bool,
    /// URL at which clients reach the cluster; if empty, URLs are made from their requests.
    pub external_url: String,
    /// Port of SFTP in connection details; 0 for the port on which the node listens.
    pub sftp_public_port: u16,
    /// Port of FTP in connection details; 0 for the port on which the node listens.
    pub ftp_public_port: u16,
    /// Port of FTPS in connection details; 0 for the port on which the node listens.
    pub ftps_public_port: u16,
    /// URL of this node's REST API for clients; if empty, other nodes never redirect to it.
    pub public_url: String,
    /// Maximum amount of unshipped changes; beyond, new ones are refused.
    pub unshipped_max_mib: u64,
    /// Maximum time for which changes may be unshipped; beyond, new ones are refused.
    pub unshipped_max_s: u64,
    /// Maximum time without contact to the cluster; beyond, changes and logins are refused.
    pub metadata_cut_off_s: u64,
    /// Interval of anti-entropy; 0 runs it only after known losses.
    pub metadata_compare_s: u64,
    /// Number of shards; 0 means one per core.
    pub shards: u32,
    /// Format of the log: `text` or `json`.
    pub log_format: String,
    /// Durability of changes before the reply: `commit` or `relaxed`.
    pub durability: String,
    /// Size of a log segment.
    pub log_segment_mib: u32,
    /// Number of segments that are preallocated for each log.
    pub log_ready_segments: u32,
    /// Number of these segments that uploads may not use.
    pub log_reserve_segments: u32,
    /// Free disk space below which uploads are refused.
    pub low_water_mib: u64,
    /// Speed of the scrub in MiB/s; 0 switches it off.
    pub scrub_mib_s: u32,
    /// Pause between two rounds of the scrub.
    pub scrub_pause_days: u16,
    /// Time for which events are stored for webhooks and the change feed.
    pub events_keep_days: u32,
    /// Maximum size of the stored events of an association.
    pub events_max_mib: u32,
    /// Lifetime of a token.
    pub token_lifetime_s: u64,
    /// Age at which the signing key is replaced.
    pub key_rotation_days: u64,
    /// Number of threads that check passwords; negative to follow the number of shards.
    pub login_threads: i32,
    /// Maximum number of HTTP logins of an association that wait for these threads.
    pub logins_waiting_max: u32,
    /// Origins of web pages that may call the API; `*` allows all.
    pub cors_origins: Vec<String>,
    /// Networks of proxies that may state the addresses of clients.
    pub trusted_proxies: Vec<String>,
    /// Private networks that webhooks may reach.
    pub webhook_networks: Vec<String>,
    /// Private networks that storage targets of associations may use.
    pub target_networks: Vec<String>,
    /// Private networks in which identity providers of associations may be.
    pub provider_networks: Vec<String>,
    /// Directories of the node that storage targets of the operator may use.
    pub target_directories: Vec<PathBuf>,
    /// URL of the proxy for webhooks, storage targets and ACME; if empty, the node connects directly.
    pub outbound_proxy: String,
    /// Hosts that the node reaches without that proxy.
    pub outbound_no_proxy: Vec<String>,
    /// File with further trusted certificates of authorities or servers, for all outbound connections.
    pub outbound_ca: PathBuf,
    /// URL of the mail server; if empty, the node sends no mails.
    pub smtp_url: String,
    /// URL that issues tokens for the mail server; if empty, the node logs in with a password.
    pub smtp_oauth_url: String,
    /// Sender of mails.
    pub smtp_from: String,
    /// Domains to which webhooks may send mails; `*` allows all.
    pub mail_domains: Vec<String>,
    /// URL of the virus scanner for flows; if empty, no flow can scan.
    pub scanner: String,
    /// Size in MiB above which a file fails the scan.
    pub scanner_max_mib: u64,
    /// Maximum number of connections.
    pub connections_max: u32,
    /// Maximum number of connections from one address. An IPv6 /64 counts as one address.
    pub connections_per_address_max: u32,
    /// Maximum time to receive the head of a request.
    pub head_timeout_s: u64,
    /// Maximum time between two requests.
    pub idle_timeout_s: u64,
    /// Maximum time without progress in a body.
    pub stall_timeout_s: u64,
    /// Maximum time for running transfers to finish when the node stops.
    pub drain_s: u64,
}

impl Default for RawConfig {
    fn default() -> Self {
        Self {
            data: PathBuf::from("filegrid-data"),
            more_data: Vec::new(),
            listen: "127.0.0.1:8080".to_owned(),
            listen_tls: "127.0.0.1:8443".to_owned(),
            admin: "127.0.0.1:8081".to_owned(),
            metrics: "127.0.0.1:9100".to_owned(),
            ftp: "127.0.0.1:2121".to_owned(),
            ftps: "127.0.0.1:2990".to_owned(),
            ftp_tls: "optional".to_owned(),
            ftp_resumption_required: false,
            ftp_close_notify_required: true,
            ftp_passive_ports: "any".to_owned(),
            ftp_public_addresses: Vec::new(),
            ftp_active: true,
            ftp_idle_timeout_s: 300,
            ftp_login_timeout_s: 60,
            ftp_data_timeout_s: 20,
            sftp: "127.0.0.1:2222".to_owned(),
            sftp_host_keys: Vec::new(),
            sftp_login_timeout_s: 60,
            sftp_idle_timeout_s: 600,
            sftp_keepalive_s: 30,
            sftp_old_clients: false,
            keep_partial_s: 86_400,
            tls_certificates: Vec::new(),
            tls_keys: Vec::new(),
            acme_names: Vec::new(),
            acme_email: String::new(),
            acme_directory: "https://acme-v02.api.letsencrypt.org/directory".to_owned(),
            handshake_timeout_s: 10,
            handshakes_max: 1000,
            metadata_members: Vec::new(),
            metadata_cluster: "filegrid".to_owned(),
            metadata_tls_authority: String::new(),
            metadata_tls_certificate: String::new(),
            metadata_tls_key: String::new(),
            metadata_secret_file: String::new(),
            secrets_key: PathBuf::new(),
            relay: "off".to_owned(),
            relay_address: String::new(),
            relay_answer_s: 120,
            zone: String::new(),
            catch_up_mib_s: 100,
            read_lease: false,
            redirect: false,
            external_url: String::new(),
            sftp_public_port: 0,
            ftp_public_port: 0,
            ftps_public_port: 0,
            public_url: String::new(),
            unshipped_max_mib: 8192,
            unshipped_max_s: 3600,
            metadata_cut_off_s: 600,
            metadata_compare_s: 600,
            shards: 0,
            log_format: "text".to_owned(),
            durability: "commit".to_owned(),
            log_segment_mib: 64,
            log_ready_segments: 3,
            log_reserve_segments: 2,
            low_water_mib: 1024,
            scrub_mib_s: 8,
            scrub_pause_days: 7,
            events_keep_days: 7,
            events_max_mib: 1024,
            token_lifetime_s: 900,
            key_rotation_days: 30,
            login_threads: -1,
            logins_waiting_max: 64,
            cors_origins: Vec::new(),
            trusted_proxies: Vec::new(),
            webhook_networks: Vec::new(),
            target_networks: Vec::new(),
            provider_networks: Vec::new(),
            target_directories: Vec::new(),
            outbound_proxy: String::new(),
            outbound_no_proxy: Vec::new(),
            outbound_ca: PathBuf::new(),
            smtp_url: String::new(),
            smtp_oauth_url: String::new(),
            smtp_from: String::new(),
            mail_domains: Vec::new(),
            scanner: String::new(),
            scanner_max_mib: 25,
            connections_max: 100_000,
            connections_per_address_max: 10_000,
            head_timeout_s: 15,
            idle_timeout_s: 75,
            stall_timeout_s: 30,
            drain_s: 30,
        }
    }
}

/// Options of the command line, which override the other sources.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Overrides {
    /// Directory for all data of the node [default: filegrid-data].
    #[arg(long, value_name = "DIR", global = true)]
    pub data: Option<PathBuf>,
    /// Address of the REST API [default: 127.0.0.1:8080].
    #[arg(long, value_name = "ADDR")]
    pub listen: Option<String>,
    /// Address of the REST API over TLS, or "off" [default: 127.0.0.1:8443].
    #[arg(long, value_name = "ADDR")]
    pub listen_tls: Option<String>,
    /// Address of the operator's API [default: 127.0.0.1:8081].
    #[arg(long, value_name = "ADDR")]
    pub admin: Option<String>,
    /// Address of /metrics, /livez and /readyz, or "off" [default: 127.0.0.1:9100].
    #[arg(long, value_name = "ADDR")]
    pub metrics: Option<String>,
    /// Address of FTP with explicit TLS (AUTH TLS), or "off" [default: 127.0.0.1:2121].
    #[arg(long, value_name = "ADDR")]
    pub ftp: Option<String>,
    /// Address of FTPS with implicit TLS, or "off" [default: 127.0.0.1:2990].
    #[arg(long, value_name = "ADDR")]
    pub ftps: Option<String>,
    /// Address of SFTP and SCP, or "off" [default: 127.0.0.1:2222].
    #[arg(long, value_name = "ADDR")]
    pub sftp: Option<String>,
    /// Number of shards (threads that serve clients); 0 means one per core [default: 0].
    #[arg(long, value_name = "N")]
    pub shards: Option<u32>,
    /// Serves a copy of a backup with no effect outside: no jobs such as flows, and no cluster.
    /// Reads no installed configuration, and listens only on 127.0.0.1:8180 or the addresses of the options.
    #[arg(long = "passive", requires = "data")]
    pub is_passive: bool,
}
