//! `POST /api/mkdir`.

use std::rc::Rc;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_http::exchange::Exchange;
use filegrid_tree::Command;

use crate::Api;
use crate::request::body;

impl Api {
    pub(crate) async fn make_dir(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let command = Command::MakeDir {
            path: body::read_path(exchange, &principal).await?,
            parents: true,
            existing_ok: true,
        };
        let change = exchange.files()?.change(command).await?;
        self.done(exchange, &change).await
    }
}
