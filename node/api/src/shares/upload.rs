//! Uploads by share links: a form with files, one file as the body of a `PUT`, or an upload by tus.
//!
//! They replace nothing and tell nothing: a file whose name is taken gets another one.

use filegrid_base::error::Error;
use filegrid_files::UserFiles;
use filegrid_http::exchange::{Exchange, Framing};
use filegrid_http::upload_body::receive_body;
use filegrid_tree::{NewFile, Precondition, TreePath};
use percent_encoding::percent_decode_str;

use crate::Api;
use crate::upload::tus::is_tus;

impl Api {
    /// Stores the files of a request in the directory of a link.
    ///
    /// `has_name` is true for a `PUT`, whose URL ends with the name of the file.
    pub(super) async fn upload_by_share(
        &self,
        exchange: &mut Exchange,
        files: &UserFiles,
        has_name: bool,
    ) -> Result<(), Error> {
        let directory = files.visitor()?.upload_directory()?;
        if is_tus(exchange.head()) && !has_name {
            return self.create_linked_upload(exchange, None).await;
        }
        let new_file = |path: &TreePath, content| -> Result<NewFile, Error> {
            let path = files.path(path)?;
            Ok(NewFile {
                base: Precondition::numbered_below(directory, &path),
                path,
                content,
                mtime: None,
            })
        };
        if has_name {
            let path = parse_name(exchange.parameter(1))?;
            if exchange.head().framing() == Framing::None {
                return Err(Error::LengthRequired);
            }
            files.check_name(&path)?;
            let room = files.room_for_any()?;
            let (batch, content) = receive_body(exchange, room).await?;
            return self
                .publish(exchange, batch, vec![new_file(&path, content)?])
                .await;
        }
        let mut form = self.receive_form(exchange).await?;
        let sent = form.take_linked_files()?.into_iter();
        let sent = sent.map(|file| new_file(&file.path, file.content));
        self.publish(exchange, form.batch, sent.collect::<Result<_, _>>()?)
            .await
    }
}

/// Parses the name of a file in a URL.
fn parse_name(name: &str) -> Result<TreePath, Error> {
    let refused = |cause: &dyn std::fmt::Display| Error::BadRequest(format!("the name is refused: {cause}"));
    let decoded = percent_decode_str(name).decode_utf8();
    let decoded = decoded.map_err(|_| refused(&"it is not UTF-8 after percent-decoding"))?;
    let path = TreePath::parse(&decoded).map_err(|error| refused(&error))?;
    if path.is_root() {
        return Err(refused(&"it is empty"));
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_urls_are_decoded() {
        let parse = |name: &str| parse_name(name).map(|path| path.to_string()).ok();
        assert_eq!(parse("a%20b.txt").as_deref(), Some("/a b.txt"));
        assert_eq!(parse("photos%2F%E2%82%AC").as_deref(), Some("/photos/€"));
        for wrong in ["", "..", "..%2Fa", "%2F", "%ff", "a%00"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
