//! `filegrid init`: configures a server that other machines reach.

mod cluster;
mod config_file;
mod installation;
mod join;
mod machine;
mod member;
mod questions;
mod renumber;
mod rescue;

use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use clap::Args;
use filegrid_common::config_loader::INSTALLED;
use filegrid_net::tls::{CertificateFiles, Tls, create_self_signed};
use rustix::process::geteuid;

pub use self::cluster::invite;
use self::config_file::ConfigFile;
use self::machine::{NameTarget, Service};
use self::questions::{Answers, CertificateSource};
pub use self::renumber::{Renumber, renumber};
pub use self::rescue::{Rescue, rescue};
use super::{Cli, print};
use crate::invitation::Token;

/// Ports of passive data connections.
///
/// They lie above those that Linux uses for connections to other servers (`ip_local_port_range`).
const PASSIVE_PORTS: &str = "61000-61999";
/// Networks whose clients reach the server without NAT.
const PRIVATE_NETWORKS: [&str; 3] = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"];

/// Options of `init`.
#[derive(Debug, Args)]
pub struct Init {
    /// Host name or IP address at which clients reach this server, such as files.example.com.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Get the certificate from Let's Encrypt, whose terms you accept, with your e-mail address.
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["certificate", "self_signed"])]
    email: Option<String>,
    /// File with your certificate and its chain (PEM).
    #[arg(long, value_name = "FILE", requires = "key", conflicts_with = "self_signed")]
    certificate: Option<PathBuf>,
    /// File with the key of the certificate (PEM).
    #[arg(long, value_name = "FILE", requires = "certificate")]
    key: Option<PathBuf>,
    /// Create a certificate that clients must trust by its fingerprint.
    #[arg(long)]
    self_signed: bool,
    /// TLS over FTP. "optional" also accepts old devices without encryption [default: required].
    #[arg(long, value_name = "POLICY", value_parser = ["required", "optional"], conflicts_with = "no_ftp")]
    ftp_tls: Option<String>,
    /// Serve no FTP.
    #[arg(long)]
    no_ftp: bool,
    /// Begin a cluster, whose other machines reach this one at this IP address or host name.
    /// An existing server keeps its settings and its data.
    #[arg(long, value_name = "ADDRESS", value_parser = cluster_host)]
    cluster: Option<String>,
    /// Join a cluster with the token that one of its machines has printed, and take its settings.
    #[arg(
        long,
        value_name = "TOKEN",
        conflicts_with_all = ["name", "email", "certificate", "self_signed", "ftp_tls", "no_ftp"]
    )]
    join: Option<Token>,
    /// Store no files on this machine: it only helps the others to decide on a failover.
    #[arg(long, requires = "join")]
    no_files: bool,
    /// Give a member to this machine, which runs only a node of a cluster.
    #[arg(
        long,
        conflicts_with_all = ["name", "email", "certificate", "self_signed", "ftp_tls", "no_ftp", "join", "zone"]
    )]
    member: bool,
    /// Failure domain of this machine, such as its rack. Copies of a file go to different zones.
    #[arg(long, value_name = "NAME", conflicts_with = "no_files")]
    zone: Option<String>,
    /// Replace an existing configuration.
    #[arg(long)]
    force: bool,
    /// Ask nothing. Without other options, use the name of this machine and a self-signed certificate.
    #[arg(long)]
    yes: bool,
}

impl Init {
    fn add_zone(&self, settings: &mut ConfigFile) {
        if let Some(zone) = &self.zone {
            settings.set("zone", zone.as_str(), "Failure domain of this machine.");
        }
    }
}

fn cluster_host(text: &str) -> Result<String, &'static str> {
    let is_any = text.parse().is_ok_and(|address: IpAddr| address.is_unspecified());
    let is_host = !is_any && rustls::pki_types::ServerName::try_from(text).is_ok();
    is_host
        .then(|| text.to_owned())
        .ok_or("expected an address of this machine without a port, such as 10.0.0.1")
}

/// Writes the configuration, and prints what it has found and what to do next.
///
/// # Errors
///
/// If the file exists already, an option is missing or wrong, or the server could not start.
pub fn init(cli: &Cli, options: &Init) -> Result<(), String> {
    let file = absolute(&cli.config.clone().unwrap_or_else(default_file))?;
    let exists = file.exists();
    let is_installed = file.starts_with(INSTALLED) && machine::has_service_user();
    let cluster = options.cluster.as_deref().filter(|_| options.join.is_none());
    if let Some(host) = &options.cluster
        && host.parse::<IpAddr>().is_ok()
        && matches!(NameTarget::of(host), NameTarget::Elsewhere(_))
    {
        return Err(format!("--cluster: {host} is not an address of this machine"));
    }
    if options.member {
        return member::add(&file, cli.overrides.data.clone(), options, is_installed);
    }
    if exists && !options.force {
        if let Some(host) = cluster {
            return cluster::begin(&file, cli.overrides.data.clone(), host, options, is_installed);
        }
        let file = file.display();
        return Err(format!(
            "{file} exists already; edit it, or replace it with --force"
        ));
    }
    let data = match &cli.overrides.data {
        Some(data) => data.clone(),
        None if is_installed => PathBuf::from("/var/lib/filegrid"),
        None => PathBuf::from("filegrid-data"),
    };
    let data = absolute(&data)?;
    if let Some(token) = &options.join {
        return join::join(&file, data, token, options, is_installed);
    }
    let answers = questions::read_answers(options)?;
    let own = match &answers.certificate {
        CertificateSource::Authority { .. } => None,
        CertificateSource::Files(files) => Some(check_certificate(files, &answers.name, is_installed)?),
        CertificateSource::SelfSigned => Some(self_signed(&file, &answers.name)?),
    };
    machine::prepare_data(&data, is_installed)?;
    let services = machine::choose_ports(answers.ftp_tls.is_some());
    let mut settings = configuration(&answers, &data, &services)?;
    add_certificate(&mut settings, &answers, own)?;
    options.add_zone(&mut settings);
    settings.write(&file)?;
    print(format_args!("Wrote {}", file.display()));
    print_ports(&services);
    if let Some(host) = cluster {
        return cluster::begin(&file, None, host, options, is_installed);
    }
    print_start(&file, is_installed, exists);
    Ok(())
}

/// Returns the default path: that of the package if it is installed, and root runs the command.
fn default_file() -> PathBuf {
    let directory = Path::new(INSTALLED);
    if geteuid().is_root() && directory.is_dir() {
        directory.join("filegrid.toml")
    } else {
        PathBuf::from("filegrid.toml")
    }
}

fn absolute(path: &Path) -> Result<PathBuf, String> {
    std::path::absolute(path).map_err(|error| format!("cannot use {}: {error}", path.display()))
}

/// Checks that the node can use a certificate, and returns its absolute paths.
fn check_certificate(
    files: &CertificateFiles,
    name: &str,
    is_installed: bool,
) -> Result<CertificateFiles, String> {
    for problem in files.check(name)? {
        print_warning(problem);
    }
    for file in [&files.chain, &files.key] {
        if is_installed && !machine::service_may("-r", file) {
            return Err(format!(
                "the service runs as the user filegrid, who cannot read {}; allow it, or copy the file to {INSTALLED}",
                file.display()
            ));
        }
    }
    Ok(CertificateFiles {
        chain: absolute(&files.chain)?,
        key: absolute(&files.key)?,
    })
}

/// Creates a certificate beside the configuration, unless there is one for this name.
fn self_signed(config: &Path, name: &str) -> Result<CertificateFiles, String> {
    let files = CertificateFiles {
        chain: config.with_file_name("self-signed.pem"),
        key: config.with_file_name("self-signed.key"),
    };
    if !files.check(name).is_ok_and(|problems| problems.is_empty()) {
        let (certificate, key) = create_self_signed(vec![name.to_owned()])?;
        config_file::create(&files.key, &key)?;
        config_file::create(&files.chain, &certificate)?;
    }
    let tls = Tls::open(std::slice::from_ref(&files), Path::new("/"))?;
    print(format_args!(
        "Clients must trust the certificate {}, with the SHA-256 fingerprint\n  {}",
        files.chain.display(),
        tls.certificates().fingerprint()
    ));
    Ok(files)
}

/// Returns the settings that differ from the defaults, and warns of what clients cannot reach.
fn configuration(answers: &Answers, data: &Path, services: &[Service]) -> Result<ConfigFile, String> {
    let name = answers.name.as_str();
    let host = match name.parse() {
        Ok(IpAddr::V6(address)) => format!("[{address}]"),
        _ => name.to_owned(),
    };
    let https = services.iter().find(|service| service.key == "listen_tls");
    let url = match https.map(|service| service.port) {
        None | Some(443) => format!("https://{host}"),
        Some(port) => format!("https://{host}:{port}"),
    };
    let mut file = ConfigFile::default();
    file.set("data", text_of(data)?, "Directory for all data.");
    file.set("external_url", url, "URL at which clients reach this server.");
    let any = machine::any_address();
    for service in services {
        let address = SocketAddr::new(any, service.port).to_string();
        file.set(service.key, address, service.comment);
    }
    let target = NameTarget::of(name);
    target.print(name);
    add_ftp(&mut file, answers, &target);
    let has_authority = matches!(answers.certificate, CertificateSource::Authority { .. });
    if has_authority && matches!(target, NameTarget::Loopback | NameTarget::Unknown) {
        print_warning(format_args!(
            "Let's Encrypt must find {name} in the DNS; until then, clients get a self-signed certificate"
        ));
    }
    if has_authority && https.is_some_and(|service| service.port != 443) {
        print_warning("Let's Encrypt connects to port 443: a router must forward it to the port of HTTPS");
    }
    Ok(file)
}

fn add_ftp(file: &mut ConfigFile, answers: &Answers, target: &NameTarget) {
    let Some(policy) = answers.ftp_tls else {
        file.set("ftp", "off", "No FTP.");
        file.set("ftps", "off", "No FTPS.");
        return;
    };
    let comment = "\"required\" refuses FTP without TLS; \"optional\" accepts it, for old devices.";
    file.set("ftp_tls", policy, comment);
    let comment = "Ports for the data connections of FTP, which the firewall must let through.";
    file.set("ftp_passive_ports", PASSIVE_PORTS, comment);
    if let NameTarget::Elsewhere(IpAddr::V4(_)) = target {
        let own = PRIVATE_NETWORKS.map(|network| format!("{network}=own"));
        let rules = own.into_iter().chain([format!("0.0.0.0/0={}", answers.name)]);
        let comment =
            "Address for these connections: that of the router, except for clients in private networks.";
        file.set("ftp_public_addresses", rules.collect::<Vec<_>>(), comment);
    }
}

fn add_certificate(
    settings: &mut ConfigFile,
    answers: &Answers,
    own: Option<CertificateFiles>,
) -> Result<(), String> {
    if let CertificateSource::Authority { email } = &answers.certificate {
        let comment = "Names in the certificate, which Let's Encrypt issues and the server renews.";
        settings.set("acme_names", vec![answers.name.as_str()], comment);
        let comment = "Your address for messages of Let's Encrypt.";
        settings.set("acme_email", email.as_str(), comment);
    }
    if let Some(files) = own {
        let comment = "Certificate and its chain. Changed files are loaded at once.";
        settings.set("tls_certificates", vec![text_of(&files.chain)?], comment);
        settings.set("tls_keys", vec![text_of(&files.key)?], "Key of the certificate.");
    }
    Ok(())
}

fn text_of(path: &Path) -> Result<String, String> {
    let text = path.to_str().map(ToOwned::to_owned);
    text.ok_or_else(|| format!("cannot use {}: it is not valid UTF-8", path.display()))
}

fn print_ports(services: &[Service]) {
    let mut ports: Vec<_> = services.iter().map(|service| service.port.to_string()).collect();
    if services.iter().any(|service| service.key == "ftp") {
        ports.push(PASSIVE_PORTS.to_owned());
    }
    print(format_args!(
        "\nOpen these TCP ports in the firewall: {}",
        ports.join(", ")
    ));
}

fn print_start(file: &Path, is_installed: bool, is_replaced: bool) {
    let start = match (is_installed, is_replaced) {
        (true, false) => "sudo systemctl enable --now filegrid".to_owned(),
        (true, true) => "sudo systemctl restart filegrid".to_owned(),
        (false, _) if file.starts_with(INSTALLED) => "filegrid".to_owned(),
        (false, _) => format!("filegrid --config {}", file.display()),
    };
    print(format_args!("Start the server:\n  {start}"));
    if is_installed && !is_replaced {
        print("Then create an account, for example:\n  sudo filegridctl account create anna --access RW");
    }
}

/// Prints what a person should look at before clients connect.
fn print_warning(text: impl Display) {
    print(format_args!("Warning: {text}"));
}
