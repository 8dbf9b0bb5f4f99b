//! Last step of an upload in one request.

use filegrid_base::error::Error;
use filegrid_files::UserFiles;
use filegrid_http::exchange::Exchange;
use filegrid_store::{InlineBlob, StagedBlob};
use filegrid_tree::{Command, NewFile};

use crate::Api;

/// Files that are stored but not published.
pub(crate) struct ReceivedFiles {
    pub(crate) files: Vec<NewFile>,
    pub(crate) inline_blobs: Vec<InlineBlob>,
    pub(crate) staged: Vec<StagedBlob>,
}

impl Api {
    /// Publishes received files among those of a user, and replies with the ID of the change.
    pub(crate) async fn publish(
        &self,
        exchange: &mut Exchange,
        user: &UserFiles,
        received: ReceivedFiles,
    ) -> Result<(), Error> {
        let files = received.files;
        exchange.log().set_paths(files.iter().map(|file| &file.path));
        exchange.log().bytes = files.iter().map(|file| file.content.size).sum();
        let publish = Command::Publish {
            files,
            make_parents: true,
        };
        let change = user
            .commit(publish, received.inline_blobs, received.staged)
            .await?;
        if let Some(shard) = self.store.shard_of(user.association) {
            exchange.prefer_shard(shard);
        }
        self.done(exchange, &change).await
    }
}
