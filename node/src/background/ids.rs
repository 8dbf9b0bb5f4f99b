//! Claims further IDs before a shard runs out of them.

use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_store::Store;

use super::Job;

/// Short enough: the remaining IDs last for hours.
const PAUSE: Duration = Duration::from_secs(60);

/// Claims a further start number for ID generators of the shard that run low.
pub(crate) struct IdSupply(pub Store);

impl Job for IdSupply {
    const NAME: &'static str = "claim of further IDs";

    fn pause(&self) -> Duration {
        PAUSE
    }

    async fn run(&mut self) -> Result<(), Error> {
        Ok(self.0.extend_ids().await?)
    }
}
