//! `POST /api/list/dirs`: lists all directories below a path.

use std::ops::ControlFlow;

use filegrid_base::error::Error;
use filegrid_files::UserFiles;
use filegrid_http::exchange::Exchange;
use filegrid_tree::{Row, TreeError};
use serde::Serialize;

use crate::Api;
use crate::request::body;
use crate::response::json_array::JsonArray;

#[derive(Serialize)]
struct Entry<'a> {
    name: &'a str,
    path: &'a str,
    r#type: &'static str,
}

impl Api {
    pub(crate) async fn list_dirs(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let path = body::read_path(exchange, &files).await?;
        let snapshot = files.snapshot();
        if let Some(Row::File(_)) = snapshot.row(&path)? {
            return Err(TreeError::NotDirectory(path.to_string()).into());
        }
        let mut walk = snapshot.walk_below(&path)?;
        let mut array = JsonArray::start(self, exchange).await?;
        while !walk.is_at_end() {
            walk.step(&mut |path, row| {
                if row.is_dir() {
                    array.push(&Entry {
                        name: path.rsplit('/').next().unwrap_or_default(),
                        path,
                        r#type: "directory",
                    });
                }
                if array.is_piece_full() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            })
            .await?;
            array.send_full_piece(exchange).await?;
        }
        array.finish(exchange).await
    }
}
