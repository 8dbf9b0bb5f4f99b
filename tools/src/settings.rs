//! Configuration of `filegridctl`: members and nodes, and credentials for them.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use filegrid_common::authority_directory::OPERATOR;
use filegrid_common::config_loader::{self, installed};
use filegrid_common::rpc::{Destination, Identity, Security};
use filegrid_meta::config;
use filegrid_meta::member_list::MemberList;
use rustls::ClientConfig;
use serde::{Deserialize, Serialize};

use crate::network;

/// Keys for the operator's API and the REST API. No node may get them in its configuration.
pub(crate) const ADMIN_KEYS: [&str; 8] = [
    "admin",
    "operator_token",
    "association_key",
    "access_key",
    "secret_key",
    "username",
    "password",
    "proxy",
];

/// Start of the names of environment variables.
const VARIABLE_PREFIX: &str = "FILEGRIDCTL_";
/// Advice if the token is missing.
const SET_TOKEN: &str = "set it or FILEGRIDCTL_OPERATOR_TOKEN to the OperatorToken that the first start has printed, \
                         or create another one with filegrid operator-token";

/// Configuration as read from the file and the environment.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Raw {
    cluster: String,
    members: Vec<String>,
    tls_authority: String,
    tls_certificate: String,
    tls_key: String,
    secret_file: String,
    admin: String,
    operator_token: String,
    association_key: String,
    access_key: String,
    secret_key: String,
    username: String,
    password: String,
    proxy: String,
}

impl Default for Raw {
    fn default() -> Self {
        Self {
            cluster: "filegrid".to_owned(),
            members: vec!["1@127.0.0.1:8090".to_owned()],
            tls_authority: String::new(),
            tls_certificate: String::new(),
            tls_key: String::new(),
            secret_file: String::new(),
            admin: "127.0.0.1:8081".to_owned(),
            operator_token: String::new(),
            association_key: String::new(),
            access_key: String::new(),
            secret_key: String::new(),
            username: String::new(),
            password: String::new(),
            proxy: String::new(),
        }
    }
}

/// Validated configuration.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Name of the cluster.
    pub cluster: String,
    /// Known members. Their replies name the others.
    pub members: Vec<Destination>,
    /// File that remembers the members between commands; `None` without a configuration file.
    pub member_list: Option<PathBuf>,
    /// Credentials and encryption of connections to members.
    pub security: Security,
}

/// Configuration for the operator's API of a node.
pub struct AdminSettings {
    /// Host and port.
    pub address: String,
    /// Configuration of TLS; `None` for connections without.
    pub tls: Option<Arc<ClientConfig>>,
    /// The operator's token.
    pub token: String,
    /// File in `DATA` from which the token was read, unless it was configured.
    pub token_file: Option<PathBuf>,
}

/// Reads the configuration for the operator's API. It needs no members and no certificates.
///
/// Without a configured token, uses the one that a node on this machine has written to its `DATA`.
///
/// # Errors
///
/// Message with the file, key or variable, and its fault.
pub fn load_admin(
    file: Option<&Path>,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<AdminSettings, String> {
    let raw: Raw = config_loader::read(config_file(file).as_deref(), variables, VARIABLE_PREFIX)?;
    let (address, has_tls) = parse_address(&raw.admin);
    let (token, token_file) = match raw.operator_token {
        // Another machine must not receive the token of this one.
        token if token.is_empty() && is_loopback(address) => {
            let (token, file) = find_token(&data_directories())?;
            (token, Some(file))
        }
        token if token.is_empty() => return Err(format!("operator_token: it is missing; {SET_TOKEN}")),
        token => (token, None),
    };
    let tls = has_tls.then(|| network::tls_for(address));
    Ok(AdminSettings {
        tls: tls.transpose()?,
        address: address.to_owned(),
        token,
        token_file,
    })
}

/// Reads the keys of an API user, and returns them as the body of a login.
pub(crate) fn load_user_keys(
    file: Option<&Path>,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<serde_json::Value, String> {
    let raw: Raw = config_loader::read(config_file(file).as_deref(), variables, VARIABLE_PREFIX)?;
    let keys = [
        ("association_key", "AssociationKey", raw.association_key),
        ("access_key", "AccessKey", raw.access_key),
        ("secret_key", "SecretKey", raw.secret_key),
    ];
    let fields = keys.into_iter().map(|(setting, field, value)| {
        if value.is_empty() {
            let variable = setting.to_ascii_uppercase();
            let advice = format!("set it or {VARIABLE_PREFIX}{variable} to the {field} of an API user");
            return Err(format!("{setting}: it is missing; {advice}"));
        }
        Ok((field, value))
    });
    fields.collect()
}

/// Returns the name and password of an account as the body of a login; `None` without a name.
pub(crate) fn load_account(
    file: Option<&Path>,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<Option<serde_json::Value>, String> {
    let raw: Raw = config_loader::read(config_file(file).as_deref(), variables, VARIABLE_PREFIX)?;
    match (raw.username.as_str(), raw.password.as_str()) {
        ("", _) => Ok(None),
        (_, "") => Err(format!(
            "password: it is missing; set it or {VARIABLE_PREFIX}PASSWORD"
        )),
        (username, password) => Ok(Some(
            serde_json::json!({ "username": username, "password": password }),
        )),
    }
}

/// Returns the URL of the proxy for the REST API; empty without one.
pub(crate) fn load_proxy(
    file: Option<&Path>,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<String, String> {
    let raw: Raw = config_loader::read(config_file(file).as_deref(), variables, VARIABLE_PREFIX)?;
    Ok(raw.proxy)
}

/// Returns true if the configuration names a certificate or a secret for the members.
pub(crate) fn has_credentials(
    file: Option<&Path>,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<bool, String> {
    let raw: Raw = config_loader::read(config_file(file).as_deref(), variables, VARIABLE_PREFIX)?;
    Ok(!raw.tls_certificate.is_empty() || !raw.secret_file.is_empty())
}

/// Returns a warning for each environment variable that nearly names a setting.
#[must_use]
pub fn mistyped_variables() -> Vec<String> {
    config_loader::mistyped_variables::<Raw>(VARIABLE_PREFIX)
}

/// Returns the named configuration, or else that of the installed program.
fn config_file(named: Option<&Path>) -> Option<PathBuf> {
    named.map(Path::to_owned).or_else(|| installed("filegridctl"))
}

/// Returns host and port of `admin`, and true for TLS. Without a scheme, only loopback has none.
pub(crate) fn parse_address(admin: &str) -> (&str, bool) {
    match admin.trim_end_matches('/').split_once("://") {
        Some((scheme, address)) => (address, scheme != "http"),
        None => (admin, !is_loopback(admin)),
    }
}

/// Returns true if an address such as `localhost:8081` belongs to this machine alone.
pub(crate) fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}

/// Returns the places where a node on this machine may have its `DATA`.
///
/// The first is the default of a node that was started in the current directory, the last that of the package.
fn data_directories() -> Vec<PathBuf> {
    let configured = || {
        let text = filegrid_common::text_file::read(&installed("filegrid")?).ok()?;
        let settings: toml::Table = text.parse().ok()?;
        settings.get("data")?.as_str().map(PathBuf::from)
    };
    let mut directories = vec![PathBuf::from("filegrid-data")];
    directories.extend(configured());
    directories.push(PathBuf::from("/var/lib/filegrid"));
    directories
}

/// Reads the token of the first directory that has one, and also returns its file.
fn find_token(directories: &[PathBuf]) -> Result<(String, PathBuf), String> {
    let mut unreadable = None;
    for directory in directories {
        let file = directory.join("operator.token");
        match filegrid_common::text_file::read(&file) {
            Ok(token) => return Ok((token.trim().to_owned(), file)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => unreadable = Some(format!("cannot read {}: {error}", file.display())),
        }
    }
    let cause =
        unreadable.unwrap_or_else(|| "the usual data directories of this machine have none".to_owned());
    Err(format!(
        "operator_token: it is missing, and {cause}; run filegridctl as root or as the user of the node, in the \
         directory of filegrid-data if the node runs from the source, or {SET_TOKEN}"
    ))
}

/// Reads the configuration.
///
/// Paths of certificates are relative to the directory of `file`.
///
/// # Errors
///
/// Message with the file, key or variable, and its fault.
pub fn load(
    file: Option<&Path>,
    variables: impl Iterator<Item = (String, String)>,
) -> Result<Settings, String> {
    let file = config_file(file);
    let raw: Raw = config_loader::read(file.as_deref(), variables, VARIABLE_PREFIX)?;
    let members = config::members(&raw.members)?;
    if members.is_empty() {
        return Err(
            "members: the list is empty; set at least one member, for example 1@127.0.0.1:8090".to_owned(),
        );
    }
    let directory = file.as_deref().and_then(Path::parent).unwrap_or(Path::new(""));
    let beside = |name: &str| match name {
        "" => String::new(),
        name => directory.join(name).to_string_lossy().into_owned(),
    };
    let credentials = config::credentials(
        &beside(&raw.tls_authority),
        &beside(&raw.tls_certificate),
        &beside(&raw.tls_key),
        &beside(&raw.secret_file),
    )?;
    let security = credentials.load(&Identity::operator(OPERATOR))?;
    Ok(Settings {
        cluster: raw.cluster,
        members,
        member_list: file.as_deref().map(MemberList::beside),
        security,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_comes_from_the_first_directory_that_has_one() {
        let root = tempfile::tempdir().unwrap();
        let directories = ["none", "second", "third"].map(|name| root.path().join(name));
        let missing = find_token(&directories).unwrap_err();
        assert!(missing.contains("FILEGRIDCTL_OPERATOR_TOKEN"), "{missing}");
        for (directory, token) in directories.iter().zip(["", "op_2\n", "op_3\n"]).skip(1) {
            std::fs::create_dir(directory).unwrap();
            std::fs::write(directory.join("operator.token"), token).unwrap();
        }
        let (token, file) = find_token(&directories).unwrap();
        assert_eq!(
            (token.as_str(), file),
            ("op_2", directories[1].join("operator.token"))
        );
    }

    #[test]
    fn other_machines_need_tls_unless_a_scheme_decides() {
        for (admin, expected) in [
            ("127.0.0.1:8081", ("127.0.0.1:8081", false)),
            ("a.example:8081", ("a.example:8081", true)),
            ("https://localhost:8081/", ("localhost:8081", true)),
            ("http://a.example:8081", ("a.example:8081", false)),
        ] {
            assert_eq!(parse_address(admin), expected);
        }
    }

    #[test]
    fn only_this_machine_gets_a_token_from_a_file() {
        for (address, expected) in [
            ("127.0.0.1:8081", true),
            ("[::1]:8081", true),
            ("localhost:8081", true),
            ("10.0.0.1:8081", false),
            ("localhost.example.com:8081", false),
        ] {
            assert_eq!(is_loopback(address), expected, "{address}");
        }
    }
}
