//! `POST /api/list/files`: lists the files of a directory.

use std::ops::ControlFlow;
use std::rc::Rc;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_files::DirWalk;
use filegrid_files::limits::LISTING_PIECE_BYTES;
use filegrid_http::exchange::{BodyLength, Exchange};
use filegrid_tree::{Row, TreeError};
use serde::Serialize;

use crate::Api;
use crate::request::body;

#[derive(Serialize)]
struct Entry<'a> {
    name: &'a str,
    size: u64,
    r#type: &'static str,
    #[serde(rename = "lastModified")]
    last_modified: i64,
}

impl Api {
    pub(crate) async fn list_files(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let path = body::read_path(exchange, &principal).await?;
        // The view is older than the row, so it has all entries even if the directory is deleted now.
        let view = self.store.view();
        let directory = match self.files(&principal).row(&path)? {
            Some(Row::Dir(row)) => Some(row.id),
            Some(Row::File(_)) => return Err(TreeError::NotDirectory(path.to_string()).into()),
            None => None,
        };
        let head = self.head(exchange, 200).field("Content-Type", "application/json");
        exchange.start(head, BodyLength::Chunked).await?;
        let mut piece = vec![b'['];
        let mut is_first = true;
        let mut walk = DirWalk::new(principal.association, directory, None);
        while !walk.is_at_end() {
            walk.step(view.as_ref(), &mut |name, row| {
                if !row.is_dir() {
                    if !std::mem::take(&mut is_first) {
                        piece.push(b',');
                    }
                    let entry = Entry {
                        name,
                        size: row.size(),
                        r#type: "file",
                        last_modified: row.mtime(),
                    };
                    // Writing to a vector does not fail.
                    let _ = serde_json::to_writer(&mut piece, &entry);
                }
                if piece.len() < LISTING_PIECE_BYTES {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })
            .await?;
            if piece.len() >= LISTING_PIECE_BYTES {
                exchange.write(&piece).await?;
                piece.clear();
            }
        }
        piece.push(b']');
        exchange.write(&piece).await?;
        exchange.finish().await
    }
}
