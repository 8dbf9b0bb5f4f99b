//! Configuration of a run: the options after validation.

use std::path::PathBuf;
use std::time::Duration;

use crate::cli::{
    Cipher, Command, CommonOptions, FtpOptions, FtpTls, Passive, RestOptions, SftpOptions, ThresholdOptions,
    TrustOptions,
};
use crate::clock;
use crate::files::Files;
use crate::limits::{
    CONNECTIONS_MAX_COUNT, PREPARED_DEFAULT_BYTES, PREPARED_DEFAULT_COUNT, PREPARED_MAX_COUNT,
    THREADS_MAX_COUNT, UPLOADED_DEFAULT_BYTES,
};
use crate::profile::{Mix, Profile};
use crate::rest::{Keys, Listing};
use crate::schedule::{Pace, Until};
use crate::target::{Protocol, Target};
use crate::thresholds::Thresholds;
use crate::tls::Trust;

/// Protocol with its settings.
#[derive(Clone, Debug)]
pub enum Access {
    /// REST API.
    Rest(RestAccess),
    /// HTTP of a file server other than filegrid.
    Http(HttpAccess),
    /// FTP.
    Ftp(FtpAccess),
    /// SFTP.
    Sftp(SftpAccess),
}

/// Credentials of the REST API.
#[derive(Clone, Debug)]
pub enum Credentials {
    /// Keys that obtain a token, and a new one before it expires.
    Keys(Keys),
    /// Token that is not renewed.
    Token(String),
}

/// Settings of REST.
#[derive(Clone, Debug)]
pub struct RestAccess {
    /// Keys or token.
    pub credentials: Credentials,
    /// Route of list requests.
    pub listing: Listing,
    /// Certificate verification.
    pub trust: Trust,
}

/// Settings of HTTP for a file server other than filegrid.
///
/// Any status from 200 to 299 is a success.
#[derive(Clone, Debug)]
pub struct HttpAccess {
    /// Method that stores files.
    pub store: Store,
    /// Method that creates directories.
    pub directories: Directories,
    /// Header fields of every request: complete lines, each with CRLF at its end.
    pub headers: String,
    /// Source of further header fields, for servers that require a signature of each request.
    pub signer: Option<Signer>,
    /// Suffix of a directory's URL that returns an archive, such as `?zip`; `None` if the server has none.
    pub archive: Option<String>,
    /// Certificate verification.
    pub trust: Trust,
}

/// Returns header fields for a method, the value of `Host` and a path: complete lines, each with CRLF.
pub type Signer = fn(&str, &str, &str) -> String;

/// Method that stores files.
#[derive(Clone, Debug)]
pub enum Store {
    /// `PUT` to the file's path.
    Put,
    /// `POST` of `multipart/form-data`. The status 303 is a success too.
    Form {
        /// Path and query; `{}` stands for the directory, which begins with a slash and ends without.
        action: String,
        /// Name of the part with the file.
        field: String,
        /// Names and values of the parts before it.
        fields: Vec<(String, String)>,
    },
}

/// Method that creates directories.
#[derive(Clone, Debug)]
pub enum Directories {
    /// `MKCOL` (RFC 4918, 9.3).
    Mkcol,
    /// None: a directory exists as soon as a file in it is stored.
    Implied,
    /// `POST` of `multipart/form-data`. The status 303 is a success too.
    Form {
        /// Path and query; `{}` stands for the parent directory.
        ///
        /// The parent begins with a slash, and ends without one unless it is the root.
        action: String,
        /// Name of the part with the name of the new directory, without its path.
        field: String,
        /// Names and values of the parts before it.
        fields: Vec<(String, String)>,
    },
}

/// Settings of FTP.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names are clear")]
pub struct FtpAccess {
    pub user: String,
    pub password: String,
    /// `None` follows the scheme of the target.
    pub tls: Option<FtpTls>,
    pub passive: Passive,
    pub trust: Trust,
}

/// Settings of SFTP.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names are clear")]
pub struct SftpAccess {
    pub user: String,
    pub password: Option<String>,
    pub key: Option<PathBuf>,
    /// Fingerprints of accepted host keys; `None` accepts any.
    pub host_keys: Option<Vec<String>>,
    /// Only cipher to offer; `None` offers the default list.
    pub cipher: Option<Cipher>,
    /// Multiple of the requests in flight and of the SSH window, at least 1.
    pub depth: u8,
    pub fsync: bool,
}

/// Configuration of a run.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "named like the options")]
pub struct RunConfig {
    pub access: Access,
    pub targets: Vec<Target>,
    pub profile: Profile,
    pub mix: Mix,
    pub files: Files,
    pub connections: usize,
    pub threads: usize,
    pub pace: Pace,
    pub until: Until,
    pub warm_up: Duration,
    pub verify: bool,
    /// Keeps all files at the end.
    pub keep: bool,
    /// Uses the prepared files that an earlier run with the same `files` has kept.
    pub is_prepared: bool,
    pub timeout: Duration,
    pub grace: Duration,
    pub seed: u64,
    pub pids: Vec<u32>,
    /// Waits at the end until the processes of [`RunConfig::pids`] are idle, which may take so many cores.
    pub settle: Option<f64>,
    pub json: Option<PathBuf>,
    pub html: Option<PathBuf>,
    pub quiet: bool,
    pub thresholds: Thresholds,
}

impl RunConfig {
    /// Validates the options.
    ///
    /// # Errors
    ///
    /// If an option is invalid or contradicts another; the text names the required change.
    pub fn new(command: Command) -> Result<Self, String> {
        match command {
            Command::Rest(options) => {
                let access = Access::Rest(rest(&options)?);
                Self::with(Protocol::Rest, access, options.common)
            }
            Command::Ftp(options) => {
                let access = Access::Ftp(ftp(&options));
                Self::with(Protocol::Ftp, access, options.common)
            }
            Command::Sftp(options) => {
                let access = Access::Sftp(sftp(&options)?);
                Self::with(Protocol::Sftp, access, options.common)
            }
        }
    }

    fn with(protocol: Protocol, access: Access, options: CommonOptions) -> Result<Self, String> {
        if options.profile == Profile::Archive && protocol != Protocol::Rest {
            return Err("--profile archive is only available for REST; use loadtest rest".to_owned());
        }
        let targets = options.target.iter().map(|text| Target::parse(protocol, text));
        let targets = targets.collect::<Result<Vec<_>, _>>()?;
        let connections = within("--connections", options.connections, CONNECTIONS_MAX_COUNT)?;
        if connections < targets.len() {
            return Err(format!(
                "--connections must be at least {}, one for each --target",
                targets.len()
            ));
        }
        let threads = options.threads.unwrap_or_else(usual_threads);
        let threads = within("--threads", threads, THREADS_MAX_COUNT)?.min(connections);
        let pace = match options.rate {
            None => Pace::Closed,
            Some(per_second) if per_second > 0.0 && per_second <= 1e7 => Pace::Open { per_second },
            Some(_) => return Err("--rate must be above 0 and at most 10,000,000/s".to_owned()),
        };
        let until = match options.requests {
            Some(requests) => Until::Requests(requests),
            None => Until::Time(options.duration),
        };
        if matches!(until, Until::Requests(0) | Until::Time(Duration::ZERO)) {
            return Err("--duration and --requests must be above 0".to_owned());
        }
        let default_warm_up = Duration::from_secs(u64::from(options.requests.is_none()));
        // Short enough to be typed for a repetition of the run.
        let seed = options
            .seed
            .unwrap_or_else(|| clock::unix_nanoseconds() % 1_000_000_000);
        Ok(Self {
            access,
            files: files(&options, connections, seed)?,
            targets,
            profile: options.profile,
            mix: options.mix,
            connections,
            threads,
            pace,
            until,
            warm_up: options.warm_up.unwrap_or(default_warm_up),
            verify: options.verify,
            keep: options.keep,
            is_prepared: false,
            timeout: options.timeout,
            grace: options.grace,
            seed,
            pids: options.pid,
            settle: options.settle.then_some(0.0),
            json: options.json,
            html: options.html,
            quiet: options.quiet,
            thresholds: thresholds(options.thresholds),
        })
    }

    /// Returns the protocol of the targets.
    #[must_use]
    pub fn protocol(&self) -> Protocol {
        match self.access {
            Access::Rest(_) => Protocol::Rest,
            Access::Http(_) => Protocol::Http,
            Access::Ftp(_) => Protocol::Ftp,
            Access::Sftp(_) => Protocol::Sftp,
        }
    }
}

fn within(option: &str, count: usize, max: usize) -> Result<usize, String> {
    if (1..=max).contains(&count) {
        Ok(count)
    } else {
        Err(format!("{option} must be from 1 to {max}"))
    }
}

/// Returns half the cores. The others are left to the server, which often runs on the same machine.
fn usual_threads() -> usize {
    std::thread::available_parallelism()
        .map_or(1, |cores| cores.get() / 2)
        .clamp(1, THREADS_MAX_COUNT)
}

fn files(options: &CommonOptions, connections: usize, seed: u64) -> Result<Files, String> {
    let average = options.size.average(seed);
    let prepared = match options.files {
        _ if !options.profile.is_prepared() => 0,
        Some(0) => return Err("--files must be above 0".to_owned()),
        Some(count) if count > PREPARED_MAX_COUNT => {
            return Err(format!("--files must be at most {PREPARED_MAX_COUNT}"));
        }
        Some(count) => count,
        None => (PREPARED_DEFAULT_BYTES / average).clamp(1, PREPARED_DEFAULT_COUNT),
    };
    let connections = connections as u64;
    let names = match options.files {
        Some(count) if options.profile == Profile::Upload => count,
        _ => UPLOADED_DEFAULT_BYTES / average,
    };
    let directory = options.directory.trim_end_matches('/');
    if !(directory.is_empty() || directory.starts_with('/')) || !is_plain(directory) {
        return Err("--directory must be an absolute path of letters, digits, '.', '-' and '_'".to_owned());
    }
    Ok(Files {
        root: format!(
            "{directory}/loadtest-{:x}-{:x}",
            clock::unix_nanoseconds(),
            std::process::id()
        ),
        sizes: options.size.clone(),
        seed,
        prepared,
        slots: names.div_ceil(connections).max(1),
        connections,
    })
}

/// Returns true if no protocol needs to quote the path.
fn is_plain(path: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/.-_".contains(&byte);
    path.bytes().all(plain) && !path.split('/').any(|name| name == "..")
}

fn thresholds(options: ThresholdOptions) -> Thresholds {
    let named = [
        (50.0, options.max_p50),
        (95.0, options.max_p95),
        (99.0, options.max_p99),
    ];
    let named = named
        .into_iter()
        .filter_map(|(percentile, limit)| Some((percentile, limit?)));
    #[allow(clippy::cast_precision_loss, reason = "compared with a measured rate")]
    let min_throughput_mib = options
        .min_throughput
        .map(|bytes| bytes as f64 / f64::from(1 << 20));
    Thresholds {
        latencies: named.chain(options.max_latency).collect(),
        min_rate: options.min_rate,
        min_throughput_mib,
        max_errors: options.max_errors,
    }
}

fn rest(options: &RestOptions) -> Result<RestAccess, String> {
    let keys = (&options.association_key, &options.access_key, &options.secret_key);
    let credentials = match (keys, &options.token) {
        ((Some(association), Some(access), Some(secret)), _) => Credentials::Keys(Keys {
            association: association.trim().to_owned(),
            access: access.trim().to_owned(),
            secret: secret.trim().to_owned(),
        }),
        (_, Some(token)) if token.trim().bytes().all(|byte| byte.is_ascii_graphic()) => {
            Credentials::Token(token.trim().to_owned())
        }
        (_, Some(_)) => return Err("--token must be printable ASCII without spaces".to_owned()),
        ((None, None, None), None) => {
            return Err(
                "credentials are missing; pass --association-key, --access-key and --secret-key, which the first \
                 start of a node prints, or --token"
                    .to_owned(),
            );
        }
        (_, None) => {
            return Err("--association-key, --access-key and --secret-key belong together".to_owned());
        }
    };
    Ok(RestAccess {
        credentials,
        listing: options.listing,
        trust: trust(&options.trust),
    })
}

fn ftp(options: &FtpOptions) -> FtpAccess {
    FtpAccess {
        user: options.user.clone(),
        password: options.password.clone(),
        tls: options.tls,
        passive: options.passive,
        trust: trust(&options.trust),
    }
}

fn sftp(options: &SftpOptions) -> Result<SftpAccess, String> {
    if options.password.is_none() && options.key.is_none() {
        return Err("credentials are missing; pass --password or --key".to_owned());
    }
    Ok(SftpAccess {
        user: options.user.clone(),
        password: options.password.clone(),
        key: options.key.clone(),
        cipher: options.cipher,
        depth: options.depth,
        fsync: options.fsync,
        host_keys: (!options.insecure).then(|| options.host_key.clone()),
    })
}

fn trust(options: &TrustOptions) -> Trust {
    match &options.ca {
        _ if options.insecure => Trust::Anybody,
        Some(path) => Trust::File(path.clone()),
        None => Trust::System,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::Cli;

    fn read(options: &str) -> Result<RunConfig, String> {
        let all = format!("loadtest {options}");
        let cli = Cli::try_parse_from(all.split_whitespace()).map_err(|error| error.to_string())?;
        RunConfig::new(cli.command)
    }

    const REST: &str = "rest --target http://127.0.0.1:1 --token t";

    #[test]
    fn what_is_left_out_is_bounded() {
        let config = read(&format!("{REST} --profile download --size 1GiB")).unwrap();
        assert_eq!(config.files.prepared, 1);
        let config = read(&format!("{REST} --profile upload --size 1GiB --connections 2")).unwrap();
        assert_eq!((config.files.prepared, config.files.slots), (0, 4));
        let config = read(&format!("{REST} --profile list --size 1")).unwrap();
        assert_eq!(config.files.prepared, PREPARED_DEFAULT_COUNT);
        assert_eq!(config.warm_up, Duration::from_secs(1));
        let config = read(&format!("{REST} --profile list --requests 5")).unwrap();
        assert_eq!(config.warm_up, Duration::ZERO);
    }

    #[test]
    fn contradicting_options_are_refused() {
        for (options, named) in [
            ("rest --target http://a --profile list", "--association-key"),
            (
                "rest --target http://a --profile list --access-key a",
                "belong together",
            ),
            (
                "rest --target ftp://a --profile list --token t",
                "http://HOST:PORT",
            ),
            (
                "rest --target http://a --target http://b --connections 1 --profile list --token t",
                "at least 2",
            ),
            (
                "rest --target http://a --profile list --token t --threads 0",
                "--threads",
            ),
            (
                "rest --target http://a --profile list --token t --rate 0",
                "--rate",
            ),
            (
                "rest --target http://a --profile list --token t --duration 0",
                "above 0",
            ),
            (
                "rest --target http://a --profile list --token t --files 0",
                "--files",
            ),
            (
                "rest --target http://a --profile list --token t --directory a",
                "--directory",
            ),
            (
                "rest --target http://a --profile list --token t --directory /a/../b",
                "--directory",
            ),
            (
                "rest --target http://a --profile list --token t --duration 1s --requests 1",
                "cannot be used",
            ),
            (
                "ftp --target ftp://a --profile archive --user u --password p",
                "only available for REST",
            ),
            (
                "sftp --target sftp://a --profile list --user u",
                "--password or --key",
            ),
        ] {
            let error = read(options).unwrap_err();
            assert!(error.contains(named), "{options}: {error}");
        }
    }
}
