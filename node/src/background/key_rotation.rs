//! Rotates the keys that sign tokens.

use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::{self as auth, RegistryWriter};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_cluster::metadata::MetadataConfig;

use super::Job;
use crate::config::Config;

/// Short enough: a new key is published long before the old one is removed.
const PAUSE: Duration = Duration::from_secs(60);

/// Replaces signing keys that are older than `key_rotation_days`. Runs on one shard of the node.
pub(crate) struct KeyRotation {
    pub registrar: Arc<RegistryWriter>,
    pub config: Arc<Config>,
}

impl Job for KeyRotation {
    const NAME: &'static str = "rotation of signing keys";

    fn pause(&self) -> Duration {
        PAUSE
    }

    async fn run(&mut self) -> Result<(), Error> {
        let age_s = self.config.raw.key_rotation_days * 86_400;
        let token_s = self.config.raw.token_lifetime_s;
        if matches!(self.config.metadata, MetadataConfig::Members { .. }) {
            // The node may have started without contact to the cluster.
            auth::publish_check_value(&self.registrar, clock::now_s()).await?;
            // A node with another secrets key must not rotate: its own signing key would hide the difference.
            let registry = self.registrar.current();
            auth::check_secrets_key(&registry, self.registrar.secrets()).map_err(Error::Internal)?;
        }
        self.registrar.rotate_keys(clock::now_s(), age_s, token_s).await
    }
}
