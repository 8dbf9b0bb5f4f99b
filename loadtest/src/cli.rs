//! Command-line options.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::profile::{Mix, Profile};
use crate::rest::Listing;
use crate::sizes::Sizes;
use crate::thresholds::{ErrorLimit, parse_latency};
use crate::units::{parse_bytes, parse_rate, parse_time};

/// Generates load for a file server and measures its latency and throughput.
///
/// Files are stored in a directory of the run, which is deleted at the end. The exit status is 0 if all went well, 1
/// if a threshold was missed or the run was incomplete, and 2 if nothing was measured.
#[derive(Debug, Parser)]
#[command(name = "loadtest", version)]
pub struct Cli {
    /// Protocol to test.
    #[command(subcommand)]
    pub command: Command,
}

/// Protocol with its options.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// REST API over HTTP or HTTPS
    Rest(RestOptions),
    /// FTP or FTPS
    Ftp(FtpOptions),
    /// SFTP
    Sftp(SftpOptions),
}

/// Options of REST.
#[derive(Debug, Args)]
pub struct RestOptions {
    /// AssociationKey, as the first start of a node prints it
    #[arg(long, env = "LOADTEST_ASSOCIATION_KEY", hide_env_values = true)]
    pub association_key: Option<String>,
    /// AccessKey of the API user
    #[arg(long, env = "LOADTEST_ACCESS_KEY", hide_env_values = true)]
    pub access_key: Option<String>,
    /// SecretKey of the API user
    #[arg(long, env = "LOADTEST_SECRET_KEY", hide_env_values = true)]
    pub secret_key: Option<String>,
    /// Token instead of the three keys; it is not renewed
    #[arg(long, env = "LOADTEST_TOKEN", hide_env_values = true)]
    pub token: Option<String>,
    /// Route of list requests
    #[arg(long, value_enum, default_value = "files")]
    pub listing: Listing,
    /// Certificate verification.
    #[command(flatten)]
    pub trust: TrustOptions,
    /// Options of all protocols.
    #[command(flatten)]
    pub common: CommonOptions,
}

/// Options of FTP.
#[derive(Debug, Args)]
pub struct FtpOptions {
    /// User name
    #[arg(long)]
    pub user: String,
    /// Password
    #[arg(long, env = "LOADTEST_PASSWORD", hide_env_values = true)]
    pub password: String,
    /// TLS mode [default: implicit for ftps://, off for ftp://]
    #[arg(long, value_enum)]
    pub tls: Option<FtpTls>,
    /// Command that opens data connections
    #[arg(long, value_enum, default_value = "epsv")]
    pub passive: Passive,
    /// Certificate verification.
    #[command(flatten)]
    pub trust: TrustOptions,
    /// Options of all protocols.
    #[command(flatten)]
    pub common: CommonOptions,
}

/// TLS mode of FTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum FtpTls {
    /// No TLS.
    Off,
    /// `AUTH TLS` on a plain connection (RFC 4217).
    Explicit,
    /// TLS from the first byte.
    Implicit,
}

/// Command that opens passive data connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Passive {
    /// `EPSV` (RFC 2428).
    Epsv,
    /// `PASV`, with the address of the control connection instead of that in the reply.
    Pasv,
}

/// Options of SFTP.
#[derive(Debug, Args)]
pub struct SftpOptions {
    /// User name
    #[arg(long)]
    pub user: String,
    /// Password, or passphrase of the private key
    #[arg(long, env = "LOADTEST_PASSWORD", hide_env_values = true)]
    pub password: Option<String>,
    /// Private key (OpenSSH or PEM)
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// Fingerprint of the host key, SHA256:…; repeat it for servers with different keys
    #[arg(long, value_name = "FINGERPRINT")]
    pub host_key: Vec<String>,
    /// Accept any host key
    #[arg(long)]
    pub insecure: bool,
    /// Only cipher to offer [default: several, ChaCha20 first]
    #[arg(long, value_enum)]
    pub cipher: Option<Cipher>,
    /// Multiple of the 4 MiB that a transfer has in flight and of the SSH window, for distant servers
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    pub depth: u8,
    /// Ask the server to flush each upload before it is closed, by fsync@openssh.com
    #[arg(long)]
    pub fsync: bool,
    /// Options of all protocols.
    #[command(flatten)]
    pub common: CommonOptions,
}

/// Ciphers of SSH, by their protocol names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Cipher {
    /// AES-GCM with a key of 128 bits (RFC 5647).
    #[value(name = "aes128-gcm@openssh.com")]
    Aes128Gcm,
    /// AES-GCM with a key of 256 bits (RFC 5647).
    #[value(name = "aes256-gcm@openssh.com")]
    Aes256Gcm,
    /// ChaCha20 with Poly1305.
    #[value(name = "chacha20-poly1305@openssh.com")]
    Chacha20Poly1305,
}

/// Certificate verification.
#[derive(Debug, Args)]
pub struct TrustOptions {
    /// Trusted certificates (PEM) instead of the system's, such as DATA/tls/self-made.pem of a node
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Accept any certificate
    #[arg(long, conflicts_with = "ca")]
    pub insecure: bool,
}

/// Options of all protocols.
#[derive(Debug, Args)]
pub struct CommonOptions {
    /// Server: http://HOST:PORT, https://, ftp://, ftps:// or sftp://
    ///
    /// Repeat the option for several nodes of a cluster, which share the connections.
    #[arg(long, required = true)]
    pub target: Vec<String>,
    /// Operations to measure
    #[arg(long, value_enum)]
    pub profile: Profile,
    /// Weights of the operations in the profile mixed
    #[arg(long, default_value = "upload=20,download=75,list=5")]
    pub mix: Mix,
    /// File size: 4KiB, uniform:1KiB..1MiB, lognormal:64KiB,2 or 4KiB=70,64KiB=25,1MiB=5
    ///
    /// A lognormal distribution has a median and a deviation. In the last form, each size has a weight.
    #[arg(long, default_value = "64KiB")]
    pub size: Sizes,
    /// Number of files to prepare for downloads and lists, or of names that uploads reuse
    ///
    /// By default as many as hold 1 GiB, at most 1,000; for uploads as many as hold 8 GiB.
    #[arg(long)]
    pub files: Option<u64>,
    /// Connections to all targets together
    #[arg(long, default_value_t = 16)]
    pub connections: usize,
    /// Threads that send requests [default: half the cores]
    #[arg(long)]
    pub threads: Option<usize>,
    /// Duration of the measurement, without the warm-up
    #[arg(long, value_parser = parse_time, default_value = "10s")]
    pub duration: Duration,
    /// Number of requests to measure, instead of a duration
    #[arg(long, conflicts_with = "duration")]
    pub requests: Option<u64>,
    /// Rate of an open loop, such as 5000/s, at which requests start whatever the server does
    ///
    /// Without it the loop is closed: each connection sends its next request after the response to the last one.
    #[arg(long, value_parser = parse_rate)]
    pub rate: Option<f64>,
    /// Duration of the warm-up, which is not measured [default: 1s, or 0s with --requests]
    #[arg(long, value_parser = parse_time)]
    pub warm_up: Option<Duration>,
    /// Compare downloaded and listed files, and read uploads back
    #[arg(long)]
    pub verify: bool,
    /// Keep all files at the end; the report names their directory
    #[arg(long)]
    pub keep: bool,
    /// Timeout of a request, plus one second for each MiB
    #[arg(long, value_parser = parse_time, default_value = "60s")]
    pub timeout: Duration,
    /// Maximum time for running requests to finish at the end
    #[arg(long, value_parser = parse_time, default_value = "10s")]
    pub grace: Duration,
    /// Parent of the run's directory
    #[arg(long, default_value = "/")]
    pub directory: String,
    /// Seed of file sizes and content [default: random]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Server process on this machine whose CPU and memory are measured; can be repeated
    ///
    /// All its descendants are included.
    #[arg(long)]
    pub pid: Vec<u32>,
    /// Wait at the end until the server processes are idle, and report the CPU that they still used
    #[arg(long, requires = "pid")]
    pub settle: bool,
    /// Write the report as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Write the report as an HTML page with plots
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Show no progress
    #[arg(long)]
    pub quiet: bool,
    /// Thresholds of a successful run.
    #[command(flatten)]
    pub thresholds: ThresholdOptions,
}

/// Thresholds of a successful run.
#[derive(Debug, Args)]
#[command(next_help_heading = "Thresholds")]
pub struct ThresholdOptions {
    /// Maximum median latency
    #[arg(long, value_parser = parse_time)]
    pub max_p50: Option<Duration>,
    /// Maximum latency of 95 % of the requests
    #[arg(long, value_parser = parse_time)]
    pub max_p95: Option<Duration>,
    /// Maximum latency of 99 % of the requests
    #[arg(long, value_parser = parse_time)]
    pub max_p99: Option<Duration>,
    /// Maximum latency at any other percentile, such as 99.9=50ms or 100=1s; can be repeated
    #[arg(long, value_parser = parse_latency, value_name = "PERCENTILE=TIME")]
    pub max_latency: Vec<(f64, Duration)>,
    /// Minimum rate of successful requests
    #[arg(long, value_parser = parse_rate)]
    pub min_rate: Option<f64>,
    /// Minimum throughput, such as 100MiB/s
    #[arg(long, value_parser = parse_throughput)]
    pub min_throughput: Option<u64>,
    /// Maximum number or share of failed requests: 10, or 0.1%
    #[arg(long, default_value = "0")]
    pub max_errors: ErrorLimit,
}

fn parse_throughput(text: &str) -> Result<u64, String> {
    parse_bytes(text.strip_suffix("/s").unwrap_or(text))
}
