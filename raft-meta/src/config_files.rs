//! Configuration files for the members and the operator of a new cluster.

use std::net::SocketAddr;

use filegrid_common::registry::Replication;
use filegrid_common::rpc::Destination;

/// Returns a member as it stands in a configuration.
#[must_use]
pub fn listed(member: &Destination) -> String {
    format!("{}@{}", member.member, member.address)
}

/// Returns the settings that members and the operator share. Certificates are beside the file.
#[must_use]
pub fn common_settings(cluster: &str, members: &[String]) -> toml::Table {
    let mut table = toml::Table::new();
    table.insert("cluster".to_owned(), cluster.into());
    table.insert("members".to_owned(), members.to_vec().into());
    for (key, file) in [
        ("tls_authority", "authority.pem"),
        ("tls_certificate", "certificate.pem"),
        ("tls_key", "key.pem"),
    ] {
        table.insert(key.to_owned(), file.into());
    }
    table
}

/// Returns the configuration of a member. Without `members` it is one that an existing cluster adds.
///
/// # Errors
///
/// If its number or its address is not valid.
pub fn member_config(cluster: &str, members: &[String], to: &Destination) -> Result<toml::Table, String> {
    let mut settings = common_settings(cluster, members);
    settings.insert("data".to_owned(), "data".into());
    let id = i64::try_from(to.member).map_err(|_| format!("member {}: too large", to.member))?;
    settings.insert("id".to_owned(), id.into());
    let listen = listen(&to.address)?;
    // Members on one machine cannot share the default port.
    if listen.ip().is_loopback() {
        settings.insert("metrics".to_owned(), "127.0.0.1:0".into());
    }
    if !members.is_empty() {
        settings.insert("replicas".to_owned(), Replication::default().replicas.into());
    } else if listen.to_string() != to.address {
        // Other members learn the address from this member, since it is not in the list that all have.
        settings.insert("advertise".to_owned(), to.address.clone().into());
    }
    settings.insert("listen".to_owned(), listen.to_string().into());
    Ok(settings)
}

/// Returns the address on which a process listens that others reach at a host and port.
///
/// A host name may resolve to several of its addresses, so the process then listens on all.
///
/// # Errors
///
/// If the port is missing.
pub fn listen(address: &str) -> Result<SocketAddr, String> {
    let on_all = || Some(([0; 4], address.rsplit_once(':')?.1.parse().ok()?).into());
    let listen = address.parse().ok().or_else(on_all);
    listen.ok_or_else(|| format!("members: {address} has no port"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_has_a_name_listens_on_all_addresses() {
        let at = |address| listen(address).map(|address| address.to_string());
        assert_eq!(at("10.0.0.1:8090").as_deref(), Ok("10.0.0.1:8090"));
        assert_eq!(at("one.example.com:8090").as_deref(), Ok("0.0.0.0:8090"));
        for wrong in ["one.example.com", "one:port", ""] {
            assert!(at(wrong).is_err(), "{wrong}");
        }
    }
}
