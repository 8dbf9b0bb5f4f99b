//! Configuration of a passive start, which serves an old `DATA` with no effect outside of it.
//!
//! | effect | prevented by |
//! |---|---|
//! | cluster, relay, ACME, ports of the live node | the settings here |
//! | writes at storage targets | `targets/read_only.rs` |
//! | webhooks, mirrors, retention, recovery, backups | `node.rs`, which does not let their threads begin |
//! | removal of old entries of the bin, and of blobs | `background/mod.rs`, which does not start these tasks |

use std::path::{Path, PathBuf};

use filegrid_auth::has_registry;

use super::RawConfig;

/// Keeps only the settings that reading the files needs, so a new one has no effect by default.
pub(super) fn restrict(raw: RawConfig) -> Result<RawConfig, String> {
    // The node would create the file, with a key that the live node could find later.
    if !raw.secrets_key.as_os_str().is_empty() && !raw.secrets_key.is_file() {
        return Err(format!(
            "secrets_key: cannot find {}; name the file of the original node",
            raw.secrets_key.display()
        ));
    }
    // While the live node restarts, its clients would upload to a copy that is deleted later.
    let off = || "off".to_owned();
    Ok(RawConfig {
        listen: "127.0.0.1:8180".to_owned(),
        listen_tls: off(),
        admin: off(),
        metrics: off(),
        ftp: off(),
        ftps: off(),
        sftp: off(),
        secrets_key: raw.secrets_key,
        target_networks: raw.target_networks,
        target_directories: raw.target_directories,
        outbound_proxy: raw.outbound_proxy,
        outbound_no_proxy: raw.outbound_no_proxy,
        outbound_ca: raw.outbound_ca,
        shards: raw.shards,
        durability: raw.durability,
        log_format: raw.log_format,
        log_segment_mib: raw.log_segment_mib,
        log_ready_segments: raw.log_ready_segments,
        log_reserve_segments: raw.log_reserve_segments,
        low_water_mib: raw.low_water_mib,
        ..RawConfig::default()
    })
}

/// Returns the directory of the embedded member.
///
/// It is a new one, which gets the registry of `DATA`. A node that ran alone before it joined a cluster still has
/// `meta`, whose older registry would replace that.
pub(super) fn member_directory(data: &Path) -> Result<PathBuf, String> {
    let own = data.join("meta");
    if has_registry(data)? {
        Ok(data.join("meta.passive"))
    } else if own.exists() {
        Ok(own)
    } else {
        Err(format!(
            "cannot start passively: {} has no registry.json; name a copy of a node's DATA with --data",
            data.display()
        ))
    }
}

#[cfg(test)]
mod tests {
    use filegrid_cluster::metadata::MetadataConfig;

    use crate::config::{Overrides, load};

    #[test]
    fn only_the_settings_for_reading_stay() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("filegrid.toml");
        let settings = r#"
            listen = "0.0.0.0:80"
            sftp = "0.0.0.0:22"
            acme_names = ["files.example.com"]
            metadata_members = ["1@127.0.0.1:1"]
            relay = "127.0.0.1:2"
            external_url = "https://files.example.com"
        "#;
        let key = directory.path().join("secrets.key");
        std::fs::write(&file, format!("{settings}secrets_key = {key:?}")).unwrap();
        let options = Overrides {
            data: Some(directory.path().to_owned()),
            is_passive: true,
            ..Overrides::default()
        };
        let read = || load(Some(&file), std::iter::empty(), options.clone());
        assert!(read().unwrap_err().contains("secrets_key: cannot find"));
        std::fs::write(&key, "").unwrap();
        assert!(read().unwrap_err().contains("has no registry.json"));
        std::fs::write(directory.path().join("registry.json"), "").unwrap();
        let mut config = read().unwrap();
        assert!(matches!(config.metadata, MetadataConfig::Embedded(_)));
        assert!(config.acme.is_none() && config.external_url.is_none());
        let listeners = config
            .addresses
            .each()
            .into_iter()
            .filter_map(|(_, address)| *address);
        let listeners: Vec<_> = listeners.map(|address| address.to_string()).collect();
        assert_eq!(listeners, ["127.0.0.1:8180"]);
        assert_eq!(config.raw.secrets_key, key);
    }
}
