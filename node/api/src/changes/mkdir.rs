//! `POST /api/mkdir`.

use filegrid_base::error::Error;
use filegrid_files::UserFiles;
use filegrid_http::exchange::Exchange;
use filegrid_tree::Command;

use crate::Api;
use crate::request::body;

impl Api {
    pub(crate) async fn make_dir(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let command = Command::MakeDir {
            path: body::read_path(exchange, &files).await?,
            parents: true,
            existing_ok: true,
        };
        let change = files.change(command).await?;
        self.done(exchange, &change).await
    }
}
