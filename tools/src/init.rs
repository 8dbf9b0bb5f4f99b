//! Certificates and configuration files of a new cluster.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use filegrid_common::authority_directory::{AuthorityDirectory, OPERATOR, SECRETS_KEY, write_new};
use filegrid_common::rpc::{Destination, Identity};
use filegrid_meta::config;
use filegrid_meta::config_files::{common_settings, member_config};
use serde_json::json;

use crate::output::CommandOutput;
use crate::settings::ADMIN_KEYS;

/// Creates the certificate authority, and a directory for each member and the operator.
///
/// Each directory has a certificate and a configuration.
///
/// # Errors
///
/// Message with the cause. Existing files are never replaced.
pub fn init(directory: &Path, members: &[String], cluster: &str) -> Result<CommandOutput, String> {
    let parsed = config::members(members)?;
    let configurations = parsed
        .iter()
        .map(|member| member_config(cluster, members, member));
    let configurations: Vec<_> = configurations.collect::<Result<_, _>>()?;
    config::check_cluster_name(cluster)?;
    let authority = AuthorityDirectory::create(directory)?;
    let mut made = Vec::new();
    for (member, configuration) in parsed.iter().zip(configurations) {
        let own = authority.certify(&Identity::member(member.member))?;
        write_new(&own.join("filegrid-meta.toml"), &configuration.to_string())?;
        made.push(own);
    }
    let own = authority.certify(&Identity::operator(OPERATOR))?;
    write_new(
        &own.join("filegridctl.toml"),
        &common_settings(cluster, members).to_string(),
    )?;
    made.push(own);
    let mut text = String::new();
    for own in &made {
        text += &format!("created {}\n", own.display());
    }
    let first = made
        .first()
        .map_or_else(String::new, |own| own.display().to_string());
    text += &format!(
        "Copy its directory to each member and start it there, for example:\n  \
         cd {first} && filegrid-meta --config filegrid-meta.toml\n\
         Keep a copy of {}: all nodes need it, and no cluster backup contains it\n",
        directory.join(SECRETS_KEY).display()
    );
    Ok(CommandOutput::new(
        text,
        json!({ "authority": directory.join("authority.pem"), "directories": made }),
    ))
}

/// Creates a certificate for a member, and a configuration if its address is given.
///
/// # Errors
///
/// See [`AuthorityDirectory::certify`].
pub fn member(
    authority: &AuthorityDirectory,
    directory: &Path,
    id: u64,
    address: Option<&str>,
) -> Result<CommandOutput, String> {
    let configuration = match address {
        Some(address) => {
            let known = operator_config(directory)?;
            let known =
                known.ok_or("cannot create a configuration: the operator's is missing; omit the address")?;
            let cluster = known
                .get("cluster")
                .and_then(toml::Value::as_str)
                .unwrap_or_default();
            let to = Destination {
                member: id,
                address: address.to_owned(),
            };
            // Without members, the process waits until `cluster add` adds it.
            Some(member_config(cluster, &[], &to)?)
        }
        None => None,
    };
    let made = authority.certify(&Identity::member(id))?;
    let mut text = format!("created {}\n", made.display());
    if let Some((configuration, address)) = configuration.zip(address) {
        write_new(&made.join("filegrid-meta.toml"), &configuration.to_string())?;
        text += &format!(
            "Copy the directory to member {id}, start it there, and add it:\n  \
             cd {} && filegrid-meta --config filegrid-meta.toml\n  \
             filegridctl cluster add {id} {address}\n",
            made.display()
        );
    }
    Ok(CommandOutput::new(text, json!({ "directories": [made] })))
}

/// Reads the operator's configuration, if it exists.
fn operator_config(directory: &Path) -> Result<Option<toml::Table>, String> {
    let operator = directory.join(OPERATOR).join("filegridctl.toml");
    let text = filegrid_common::text_file::read(&operator).ok();
    let known = text.map(|text| text.parse::<toml::Table>()).transpose();
    known.map_err(|error| format!("{}: {error}", operator.display()))
}

/// Configuration keys and ports of a node's listeners.
const NODE_LISTENERS: [(&str, u16); 7] = [
    ("listen", 8080),
    ("listen_tls", 8443),
    ("ftp", 2121),
    ("ftps", 2990),
    ("sftp", 2222),
    ("metrics", 9100),
    ("relay", 8092),
];

/// Creates a certificate for a node, and a configuration if the operator's exists.
///
/// A node without an identity adopts the one of its certificate. With an address, clients and other nodes can
/// reach the node there.
///
/// # Errors
///
/// See [`AuthorityDirectory::certify`].
pub fn node(
    authority: &AuthorityDirectory,
    directory: &Path,
    id: &str,
    address: Option<IpAddr>,
) -> Result<CommandOutput, String> {
    let known = operator_config(directory)?;
    let made = authority.certify(&Identity::node(id))?;
    let mut text = format!("created {}\n", made.display());
    if !authority.has_secrets_key() {
        text += &format!(
            "Copy the new {} to all other nodes too, and set secrets_key in their filegrid.toml\n",
            directory.join(SECRETS_KEY).display()
        );
    }
    write_new(&made.join(SECRETS_KEY), &authority.secrets_key()?)?;
    if let Some(known) = known {
        let mut settings: toml::Table = known
            .into_iter()
            .filter(|(key, _)| !ADMIN_KEYS.contains(&key.as_str()))
            .map(|(key, value)| (format!("metadata_{key}"), value))
            .collect();
        let mut host_keys = toml::value::Array::new();
        for (name, key) in authority.host_keys()? {
            write_new(&made.join(name), &key)?;
            host_keys.push(name.into());
        }
        settings.insert("sftp_host_keys".to_owned(), host_keys.into());
        settings.insert("secrets_key".to_owned(), SECRETS_KEY.into());
        if let Some(address) = address {
            for (key, port) in NODE_LISTENERS {
                settings.insert(key.to_owned(), SocketAddr::new(address, port).to_string().into());
            }
        } else {
            text += "Other nodes cannot reach this one: set relay in its filegrid.toml, or use --address.\n";
        }
        write_new(&made.join("filegrid.toml"), &settings.to_string())?;
        text += &format!(
            "Copy the directory to node {id} and start it there:\n  \
             cd {} && filegrid --config filegrid.toml\n",
            made.display()
        );
    }
    Ok(CommandOutput::new(
        text,
        json!({ "directories": [made], "node": id }),
    ))
}
