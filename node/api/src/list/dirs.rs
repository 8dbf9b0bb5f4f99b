//! `POST /api/list/dirs`: lists all directories below a path.

use std::ops::ControlFlow;
use std::rc::Rc;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_http::exchange::Exchange;
use filegrid_tree::{Row, TreeError, TreePath, walk};
use serde::Serialize;

use crate::request::body;
use crate::response::json_array::JsonArray;
use crate::{Api, root_prefix, strip_root};

#[derive(Serialize)]
struct Entry<'a> {
    name: &'a str,
    path: &'a str,
    r#type: &'static str,
}

impl Api {
    pub(crate) async fn list_dirs(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let path = body::read_path(exchange, &principal).await?;
        let view = self.store.view();
        if let Some(Row::File(_)) = exchange.files()?.row(&path)? {
            return Err(TreeError::NotDirectory(path.to_string()).into());
        }
        let mut array = JsonArray::start(self, exchange).await?;
        let prefix = root_prefix(&principal);
        let top = path.to_string();
        let mut after: Option<TreePath> = None;
        let party = Party::Association(principal.association);
        loop {
            let mut last = None;
            let slice = Slice::begin(party).await;
            walk(
                view.as_ref(),
                principal.association,
                &path,
                after.as_ref(),
                &mut |path, row| {
                    if row.is_dir() && path != top {
                        let entry = Entry {
                            name: path.rsplit('/').next().unwrap_or_default(),
                            path: strip_root(&prefix, path),
                            r#type: "directory",
                        };
                        array.push(&entry);
                    }
                    if !array.is_piece_full() && !slice.is_over() {
                        return ControlFlow::Continue(());
                    }
                    last = Some(TreePath::from_walk(path));
                    ControlFlow::Break(())
                },
            )?;
            if last.is_none() {
                break;
            }
            after = last;
            array.send_full_piece(exchange).await?;
        }
        array.finish(exchange).await
    }
}
