//! Uploads by a signed link: a `PUT`, a form, or an upload by tus.
//!
//! Each stores one new file, which ends the link.

use filegrid_base::error::Error;
use filegrid_http::exchange::{Exchange, Framing};
use filegrid_http::upload_body::receive_body;
use filegrid_tree::{FileContent, NewFile, Precondition, TreeError, TreePath};

use crate::Api;
use crate::upload::tus::is_tus;

impl Api {
    /// Stores the file of a request in the directory of a link. `name` is its `fileName`.
    pub(super) async fn upload_by_link(
        &self,
        exchange: &mut Exchange,
        name: Option<&str>,
    ) -> Result<(), Error> {
        if is_tus(exchange.head()) {
            return self.create_linked_upload(exchange, name).await;
        }
        let files = exchange.files()?;
        let path = name
            .map(|name| files.path(&TreePath::from_walk(name)))
            .transpose()?;
        path.iter().try_for_each(|path| files.check_name(path))?;
        // Refuses a path that exists before the file arrives.
        if let Some(path) = &path
            && !files.is_free(path)?
        {
            return Err(TreeError::Exists(path.to_string()).into());
        }
        if exchange.head().method() == "POST" {
            let mut form = self.receive_form(exchange).await?;
            let Ok([file]) = <[_; 1]>::try_from(form.take_linked_files()?) else {
                let detail = "the form has several files, and a link stores one";
                return Err(Error::BadRequest(detail.to_owned()));
            };
            let path = match path {
                Some(path) => path,
                None => files.path(&file.path)?,
            };
            return self
                .publish(exchange, form.batch, vec![new_file(path, file.content)])
                .await;
        }
        let path = path.ok_or_else(|| {
            Error::BadRequest("the link has no fileName: send the file as a form, which names it".to_owned())
        })?;
        if exchange.head().framing() == Framing::None {
            return Err(Error::LengthRequired);
        }
        let room = files.check_room(&path, exchange.body_remaining())?;
        let (batch, content) = receive_body(exchange, room).await?;
        self.publish(exchange, batch, vec![new_file(path, content)]).await
    }
}

/// Returns a file that replaces none.
fn new_file(path: TreePath, content: FileContent) -> NewFile {
    NewFile {
        path,
        content,
        base: Precondition::Absent,
        mtime: None,
    }
}
