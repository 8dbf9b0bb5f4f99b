//! `POST /api/download/prepare`.

use filegrid_base::error::Error;
use filegrid_files::UserFiles;
use filegrid_http::exchange::Exchange;

use crate::Api;
use crate::request::body;
use crate::request::path_lists::FileList;

impl Api {
    pub(crate) async fn prepare(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let request: FileList = body::read_list(exchange).await?;
        let Some(first) = request.paths.iter().next() else {
            return Err(Error::BadRequest("Filelist is empty".to_owned()));
        };
        let paths = request.paths.iter().map(|text| files.parse_path(text));
        let more = paths.len() - 1;
        let id = files.prepare_download(paths).await?;
        let log = exchange.log();
        (log.path, log.more) = (files.parse_path(first)?.to_string(), more);
        self.json(exchange, 200, format!(r#"{{"rslt":"{id}"}}"#).into_bytes())
            .await
    }
}
