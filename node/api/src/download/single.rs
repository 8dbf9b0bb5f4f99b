//! `/api/download/single`.

use filegrid_base::error::Error;
use filegrid_files::UserFiles;
use filegrid_http::download::{PRIVATE_CACHE, reply_with_file};
use filegrid_http::exchange::Exchange;
use filegrid_http::urlencoded::parameter;
use filegrid_tree::TreePath;

use crate::Api;
use crate::response::secret_urls::is_secret_url;

impl Api {
    pub(crate) async fn download(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let path = files.parse_path(&parameter(exchange.head(), "path")?)?;
        exchange.log().set_paths([&path]);
        let name = path.name().unwrap_or_default();
        self.send_file(exchange, &path, name).await
    }

    /// Replies with a file under a name.
    pub(crate) async fn send_file(
        &self,
        exchange: &mut Exchange,
        path: &TreePath,
        name: &str,
    ) -> Result<(), Error> {
        let file = exchange.files()?.open_to_read(path)?;
        reply_with_file(exchange, file, name, |exchange, status| {
            let head = self.head(exchange, status);
            // Responses to a secret URL have a stricter one.
            if is_secret_url(exchange.head()) {
                head
            } else {
                head.field("Cache-Control", PRIVATE_CACHE)
            }
        })
        .await
    }
}
