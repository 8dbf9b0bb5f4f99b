//! `POST /api/list/files`: lists the files of a directory.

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
    size: u64,
    r#type: &'static str,
    #[serde(rename = "lastModified")]
    last_modified: i64,
}

impl Api {
    pub(crate) async fn list_files(&self, exchange: &mut Exchange, files: UserFiles) -> Result<(), Error> {
        let path = body::read_path(exchange, &files).await?;
        let snapshot = files.snapshot();
        let directory = match snapshot.row(&path)? {
            Some(Row::Dir(row)) => Some(row.id),
            Some(Row::File(_)) => return Err(TreeError::NotDirectory(path.to_string()).into()),
            None => None,
        };
        let mut walk = snapshot.walk(&path, directory, None)?;
        let mut array = JsonArray::start(self, exchange).await?;
        while !walk.is_at_end() {
            walk.step(&mut |name, row| {
                if !row.is_dir() {
                    let entry = Entry {
                        name,
                        size: row.size(),
                        r#type: "file",
                        last_modified: row.mtime(),
                    };
                    array.push(&entry);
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
