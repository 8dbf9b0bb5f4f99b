//! Text with which a start ends: the addresses, an upload to paste, and the setup address.

use std::io::{IsTerminal as _, Write as _, stdout};

use filegrid_auth::UserKeys;

use crate::config::Addresses;
use crate::host::Host;
use crate::node::ports::own_url;

/// Prints what to do next. The setup address is a secret, so a later start keeps it out of logs.
pub fn print_next_steps(node: &Host) {
    let setup_url = node.setup_url();
    if node.first.is_none() && !stdout().is_terminal() {
        if setup_url.is_some() {
            tracing::info!(
                "no administrator exists yet; `filegridctl setup` prints the address that creates one"
            );
        }
        return;
    }
    let mut parts = vec![format!(
        "filegrid is running.\n\n{}",
        list_addresses(node.addresses)
    )];
    if let (Some(first), Some(http)) = (&node.first, node.addresses.http) {
        parts.push(describe_upload(&own_url("http", http), &first.keys));
    }
    parts.extend(
        setup_url.map(|url| format!("Open this address in a browser to create the administrator: {url}\n")),
    );
    // A closed standard output must not end the node.
    let _ = write!(stdout(), "\n{}", parts.join("\n"));
}

fn list_addresses(addresses: Addresses) -> String {
    let services = [
        (
            "Web client, REST",
            vec![("http", addresses.http), ("https", addresses.https)],
        ),
        ("SFTP, SCP", vec![("sftp", addresses.sftp)]),
        (
            "FTP, FTPS",
            vec![("ftp", addresses.ftp), ("ftps", addresses.ftps)],
        ),
        ("Operator's console", vec![("http", addresses.admin)]),
    ];
    let lines = services.into_iter().filter_map(|(name, listeners)| {
        let urls = listeners
            .into_iter()
            .filter_map(|(scheme, address)| Some(own_url(scheme, address?)));
        let urls = urls.reduce(|all, next| format!("{all}  {next}"))?;
        Some(format!("  {name:20}{urls}\n"))
    });
    lines.collect()
}

/// The uploaded file is on every Linux system, so the commands work in any directory.
fn describe_upload(url: &str, keys: &UserKeys) -> String {
    let UserKeys {
        association,
        access_key,
        secret_key,
    } = keys;
    format!(
        r#"To upload a file, paste this into another terminal:

  TOKEN=$(curl -sS {url}/apiaccess/auth -d AssociationKey={association} \
    -d AccessKey={access_key} -d SecretKey={secret_key} | cut -d'"' -f4)
  curl -sS {url}/api/upload -H "Authorization: Bearer $TOKEN" -F f1=@/etc/os-release
"#
    )
}
