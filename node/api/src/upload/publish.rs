//! Last step of an upload in one request.

use filegrid_base::error::Error;
use filegrid_files::UploadBatch;
use filegrid_http::exchange::Exchange;
use filegrid_tree::NewFile;

use crate::Api;

impl Api {
    /// Publishes received files among those of a user, and replies with the ID of the change.
    pub(crate) async fn publish(
        &self,
        exchange: &mut Exchange,
        batch: UploadBatch,
        files: Vec<NewFile>,
    ) -> Result<(), Error> {
        exchange.log().set_paths(files.iter().map(|file| &file.path));
        exchange.log().bytes = files.iter().map(|file| file.content.size).sum();
        let change = batch.publish(files, true).await?;
        exchange.note_committer(exchange.files()?.committer_shard());
        self.done(exchange, &change).await
    }
}
