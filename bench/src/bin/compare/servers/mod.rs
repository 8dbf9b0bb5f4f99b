//! Servers of the comparison, a file for each.

mod account;
mod check;
pub(crate) mod client_programs;
pub(crate) mod cluster;
mod filegrid;
mod floor;
mod install;
mod login;
mod minio;
mod nginx;
mod openssh;
mod process;
mod programs;
mod pure_ftpd;
mod rclone;
mod s3;
mod seaweedfs;
mod vsftpd;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use loadtest::profile::Operation;
use loadtest::run_config::{Access, Directories, HttpAccess, Store};
use loadtest::target::{Protocol, Target};
use loadtest::tls::Trust;
use serde::{Deserialize, Serialize};

pub(crate) use self::check::check;
pub(crate) use self::filegrid::{TwoAssociations, baseline, kind as filegrid};
pub(crate) use self::install::{Install, install};
use self::process::Process;

/// Protocol of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    /// HTTP.
    Http,
    /// HTTP over TLS.
    Https,
    /// FTP.
    Ftp,
    /// FTP with TLS on both connections.
    Ftps,
    /// SFTP.
    Sftp,
}

/// Role of a server in the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    /// filegrid.
    Ours,
    /// filegrid with other settings. Shown, but not compared.
    Variant,
    /// Other server.
    Peer,
    /// Minimal program that shows the lower bound of the cost.
    Floor,
}

/// Server that can be measured.
pub(crate) struct ServerKind {
    /// Name.
    pub(crate) name: &'static str,
    /// Role in the comparison.
    pub(crate) role: Role,
    /// Supported protocols.
    pub(crate) speaks: &'static [Service],
    /// True if only root can start the server.
    pub(crate) needs_root: bool,
    /// True if an acknowledged upload survives a power cut.
    pub(crate) durable: bool,
    /// True if the server flushes the content of an upload before the reply, but not its name.
    pub(crate) flushes_content_only: bool,
    /// Divisor of the number of small files in a round, for servers that would need minutes for all.
    pub(crate) divisor: u64,
    /// Source of the server.
    pub(crate) install: Install,
    /// Returns the installed version, if any.
    pub(crate) version: fn() -> Option<String>,
    /// Starts the server on an empty directory, and waits until it accepts connections.
    pub(crate) start: fn(&ServerEnvironment) -> Result<RunningServer, String>,
}

impl ServerKind {
    /// Returns the name in the form for file names.
    pub(crate) fn file_name(&self) -> String {
        self.name
            .replace(|letter: char| !letter.is_ascii_alphanumeric(), "-")
    }

    /// Returns the reason why the server cannot run here, if any.
    pub(crate) fn missing(&self) -> Option<&'static str> {
        match (self.version)() {
            None => Some("not installed"),
            Some(_) if self.needs_root && !rustix::process::geteuid().is_root() => Some("needs root"),
            Some(_) => None,
        }
    }
}

/// Default values of another server.
const PEER: ServerKind = ServerKind {
    name: "",
    role: Role::Peer,
    speaks: &[],
    needs_root: false,
    durable: false,
    flushes_content_only: false,
    divisor: 1,
    install: Install::Ours,
    version: || None,
    start: |_| Err("the server has no start function".to_owned()),
};

/// Environment of a server: its directory and certificate, and the programs of filegrid.
#[derive(Clone, Debug)]
pub(crate) struct ServerEnvironment {
    /// Absolute path of an empty directory, on the disk to measure.
    pub(crate) directory: PathBuf,
    /// Certificate for this machine, PEM.
    pub(crate) certificate: PathBuf,
    /// Private key of the certificate, PEM.
    pub(crate) key: PathBuf,
    /// Verification of the server's certificate by clients.
    pub(crate) trust: Trust,
    /// Program `filegrid`; `None` selects the one beside this program.
    pub(crate) program: Option<PathBuf>,
    /// Second program `filegrid`, to compare with the first.
    pub(crate) baseline: Option<PathBuf>,
    /// Command that runs `filegrid` in its own process, such as a profiler; usually empty.
    pub(crate) launcher: Vec<OsString>,
    /// Number of shards of a single node of filegrid; `None` selects its default.
    pub(crate) shards: Option<u8>,
}

impl ServerEnvironment {
    /// Creates a subdirectory, and returns the environment for a server in it.
    ///
    /// # Errors
    ///
    /// If the directory cannot be created.
    pub(crate) fn below(&self, name: &str) -> Result<Self, String> {
        let directory = self.directory.join(name);
        std::fs::create_dir_all(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
        Ok(Self {
            directory,
            ..self.clone()
        })
    }

    /// Returns the environment in which the baseline takes the place of filegrid.
    fn for_baseline(&self) -> Self {
        Self {
            program: self.baseline.clone(),
            ..self.clone()
        }
    }

    /// Returns the absolute path of the program `filegrid`.
    fn filegrid(&self) -> Result<PathBuf, String> {
        let program = self.program.clone().or_else(|| programs::ours("filegrid"));
        let program = program.ok_or("not built; run cargo build --profile dist --workspace")?;
        std::path::absolute(&program).map_err(|error| format!("{}: {error}", program.display()))
    }

    /// Creates the directory of served files.
    fn files(&self) -> Result<PathBuf, String> {
        let files = self.directory.join("files");
        std::fs::create_dir_all(&files).map_err(|error| format!("{}: {error}", files.display()))?;
        Ok(files)
    }

    /// Writes the private key and the certificate to one file, as some servers require.
    fn key_and_certificate(&self) -> Result<PathBuf, String> {
        let both = self.directory.join("both.pem");
        let read = |path| std::fs::read_to_string(path).map_err(|error| error.to_string());
        std::fs::write(&both, read(&self.key)? + &read(&self.certificate)?)
            .map_err(|error| error.to_string())?;
        Ok(both)
    }

    /// Returns HTTP access to a file server without an API of its own.
    fn http(&self, directories: Directories) -> Access {
        Access::Http(HttpAccess {
            store: Store::Put,
            directories,
            headers: String::new(),
            signer: None,
            archive: None,
            trust: self.trust.clone(),
        })
    }
}

/// Running server. Stops when it is dropped.
pub(crate) struct RunningServer {
    /// ID of the server's root process.
    pub(crate) pid: u32,
    /// Endpoints of the server.
    pub(crate) endpoints: Vec<Endpoint>,
    /// Directory of the served files, if the server stores them as plain files.
    pub(crate) files: Option<PathBuf>,
    /// Time from the start of the process to the first accepted connection.
    pub(crate) started_after: Duration,
    /// Cores that it may use and still count as idle. The work after a reply is counted until then.
    pub(crate) idle_cores: f64,
    _process: Process,
}

/// Cores that an idle cluster may use for its heartbeats.
const CLUSTER_IDLE_CORES: f64 = 0.25;

/// Time for a server to exit before it is killed. Its data is never used again.
const END_MAX: Duration = Duration::from_millis(300);

impl RunningServer {
    /// Creates the handle of a server that accepts connections.
    fn new(mut process: Process, endpoints: Vec<Endpoint>, files: Option<PathBuf>) -> Self {
        process.end_max = END_MAX;
        Self {
            pid: process.id(),
            endpoints,
            files,
            started_after: process.opened_after(),
            idle_cores: 0.0,
            _process: process,
        }
    }

    /// Returns the endpoint that supports an operation over a protocol.
    pub(crate) fn door(&self, service: Service, operation: Operation) -> Option<&Endpoint> {
        let fits = |door: &&Endpoint| door.service == service && door.operations.contains(&operation);
        self.endpoints.iter().find(fits)
    }
}

/// Endpoint of a server, with credentials.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    /// Protocol.
    pub(crate) service: Service,
    /// Address.
    pub(crate) target: Target,
    /// Credentials and request formats.
    pub(crate) access: Access,
    /// Supported operations.
    pub(crate) operations: &'static [Operation],
    /// Path of the served directory without a trailing slash; empty if it is the root.
    pub(crate) base: String,
}

impl Endpoint {
    /// Creates an endpoint from a URL.
    fn new(
        service: Service,
        url: &str,
        access: Access,
        operations: &'static [Operation],
    ) -> Result<Self, String> {
        let protocol = match service {
            Service::Http | Service::Https => Protocol::Rest,
            Service::Ftp | Service::Ftps => Protocol::Ftp,
            Service::Sftp => Protocol::Sftp,
        };
        Ok(Self {
            service,
            target: Target::parse(protocol, url)?,
            access,
            operations,
            base: String::new(),
        })
    }
}

/// Uploads and downloads.
const FILES: &[Operation] = &[Operation::Upload, Operation::Download];

/// Returns all servers, filegrid first.
pub(crate) fn all() -> Vec<ServerKind> {
    vec![
        filegrid::kind(),
        nginx::kind(),
        minio::kind(),
        seaweedfs::kind(),
        vsftpd::kind(),
        pure_ftpd::kind(),
        openssh::kind(),
        openssh::with_fsync(),
        rclone::sftp(),
        floor::durable(),
    ]
}
