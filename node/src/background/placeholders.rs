//! Makes placeholders that get no content ordinary files.

use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_store::PlaceholderSearch;
use filegrid_tree::AssociationId;

use super::{Background, SECOND};

/// Settles the placeholders of the associations whose committers run on this shard.
pub(super) async fn settle(shard: &Background) -> Result<(), Error> {
    let step = async || {
        let mut done = Ok(());
        for (_, committer) in shard.committers.iter() {
            let gate = &shard.context.gate;
            done = done.and(gate.settle_placeholders(&shard.store, committer).await);
        }
        done
    };
    shard.repeat("placeholders", 2 * SECOND, step).await
}

/// Searches the tree once for the placeholders that earlier versions have left.
pub(super) async fn index_old(shard: &Background) -> Result<(), Error> {
    let (mut search, mut has_more) = (PlaceholderSearch::default(), true);
    let step = async || {
        while has_more {
            let _slice = Slice::begin(Party::Association(AssociationId::NIL)).await;
            has_more = shard.store.index_old_placeholders(&mut search).await?;
        }
        Ok(())
    };
    shard.repeat("search for placeholders", SECOND, step).await
}
