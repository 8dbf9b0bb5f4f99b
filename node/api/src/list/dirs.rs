//! `POST /api/list/dirs`: lists all directories below a path.

use std::ops::ControlFlow;
use std::rc::Rc;

use filegrid_auth::Principal;
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_files::limits::LISTING_PIECE_BYTES;
use filegrid_http::exchange::{BodyLength, Exchange};
use filegrid_tree::{Row, TreeError, TreePath, walk};
use serde::Serialize;

use crate::request::body;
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
        if let Some(Row::File(_)) = self.files(&principal).row(&path)? {
            return Err(TreeError::NotDirectory(path.to_string()).into());
        }
        let head = self.head(exchange, 200).field("Content-Type", "application/json");
        exchange.start(head, BodyLength::Chunked).await?;
        let prefix = root_prefix(&principal);
        let top = path.to_string();
        let mut piece = vec![b'['];
        let mut after: Option<TreePath> = None;
        let mut is_first = true;
        let party = Party::of(&principal.association);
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
                        if !std::mem::take(&mut is_first) {
                            piece.push(b',');
                        }
                        let entry = Entry {
                            name: path.rsplit('/').next().unwrap_or_default(),
                            path: strip_root(&prefix, path),
                            r#type: "directory",
                        };
                        // Writing to a vector does not fail.
                        let _ = serde_json::to_writer(&mut piece, &entry);
                    }
                    if piece.len() < LISTING_PIECE_BYTES && !slice.is_over() {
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
