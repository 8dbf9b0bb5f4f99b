//! Activities for the history of another node: logins, and those that a move has left behind.
//!
//! Only nodes reach this path. No route has it, so none relays it for a client.

use filegrid_base::error::Error;
use filegrid_base::history::{Activity, Record, split_records};
use filegrid_base::limits::ACTIVITIES_BATCH_MAX_BYTES;
use filegrid_cluster::relay::NodeConnectionPool;
use filegrid_http::exchange::{Exchange, ResponseHead};
use filegrid_http::relay::NodeQuery;
use filegrid_tree::AssociationId;

use crate::Api;
use crate::response::empty;

/// Beginning of the path, which ends with the association.
pub(crate) const ACTIVITIES_PATH: &str = "/relay/activities/";

/// Sends records to the node that serves a home node. Returns false if it has not confirmed them.
pub async fn send_activities(
    pool: &NodeConnectionPool,
    home: u64,
    association: AssociationId,
    records: &[u8],
) -> bool {
    let query = NodeQuery::post(&format!("{ACTIVITIES_PATH}{association}"), records);
    // A node of version 0.2.0 has no history.
    query
        .send(pool, home)
        .await
        .is_some_and(|response| response.status < 500 && response.status != 429)
}

impl Api {
    pub(crate) async fn receive_activities(&self, exchange: &mut Exchange) -> Result<(), Error> {
        // The access log has the logins themselves.
        exchange.log().is_relayed = true;
        let association = exchange.head().path().trim_start_matches(ACTIVITIES_PATH).parse();
        let records = exchange.read_body(3 * ACTIVITIES_BATCH_MAX_BYTES).await?;
        let is_valid = |record| Record::decode(record).as_ref().and_then(Activity::of).is_some();
        let status = match association {
            // The last write of a stopping node may be over.
            Ok(_) if self.drain.is_draining() => 503,
            Ok(association) if split_records(&records).all(is_valid) => {
                self.login.activities.add_records(association, &records);
                204
            }
            _ => 400,
        };
        exchange.reply(empty(ResponseHead::new(status))).await
    }
}
