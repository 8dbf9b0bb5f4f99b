//! Replaces the hashes of other servers, which imported accounts have until their first login.

use std::sync::Arc;
use std::time::Duration;

use filegrid_auth::{Login, RegistryWriter};
use filegrid_base::error::Error;

use super::Job;

const PAUSE: Duration = Duration::from_secs(1);

/// Submits the new hashes that logins have computed. Runs on one shard of the node.
pub(crate) struct ImportedPasswords {
    pub login: Arc<Login>,
    pub registrar: Arc<RegistryWriter>,
}

impl Job for ImportedPasswords {
    const NAME: &'static str = "new hashes of imported passwords";

    fn pause(&self) -> Duration {
        PAUSE
    }

    async fn run(&mut self) -> Result<(), Error> {
        // After a failure the remaining ones are lost, and later logins compute them again.
        for replace in self.login.take_new_hashes() {
            self.registrar.submit(replace).await?;
        }
        Ok(())
    }
}
