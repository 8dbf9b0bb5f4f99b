//! Uploads by share links: a form with files, one file as the body of a `PUT`, or an upload by tus.
//!
//! They replace nothing and tell nothing: a file whose name is taken gets another one.

use filegrid_base::error::Error;
use filegrid_http::exchange::{Exchange, Framing};
use filegrid_http::upload_body::receive_body;
use filegrid_store::{StoreError, share_usage};
use filegrid_tree::{NewFile, Precondition, TreePath};
use percent_encoding::percent_decode_str;

use super::open_share::OpenShare;
use crate::upload::tus::is_tus;
use crate::{Api, check_length};

impl Api {
    /// Stores the files of a request in the directory of a link.
    ///
    /// `has_name` is true for a `PUT`, whose URL ends with the name of the file.
    pub(super) async fn upload_by_share(
        &self,
        exchange: &mut Exchange,
        share: &OpenShare,
        has_name: bool,
    ) -> Result<(), Error> {
        if !share.settings.access.can_upload() {
            return Err(Error::Forbidden("the link takes no files".to_owned()));
        }
        let directory = share.directory.as_ref();
        let directory = directory.ok_or_else(|| Error::Conflict("the directory is a file".to_owned()))?;
        let (principal, link) = (&*share.principal, share.upload_link());
        self.check_uses_left(share)?;
        if is_tus(exchange.head()) && !has_name {
            return self.create_linked_upload(exchange, principal, link, None).await;
        }
        let new_file = |path: &TreePath, content| -> Result<NewFile, Error> {
            Ok(NewFile {
                path: check_length(directory.join(path))?,
                content,
                base: Precondition::Numbered {
                    fixed: directory.depth(),
                },
                mtime: None,
            })
        };
        if has_name {
            let path = parse_name(exchange.parameter(1))?;
            if exchange.head().framing() == Framing::None {
                return Err(Error::LengthRequired);
            }
            let room = exchange.files()?.room_for_any()?;
            let (batch, content) = receive_body(exchange, room).await?;
            return self
                .publish(exchange, batch, vec![new_file(&path, content)?])
                .await;
        }
        let mut form = self.receive_form(exchange).await?;
        let files = form.take_linked_files()?.into_iter();
        let files = files.map(|file| new_file(&file.path, file.content));
        self.publish(exchange, form.batch, files.collect::<Result<_, _>>()?)
            .await
    }

    /// Refuses a body for which the link has no use left, before it arrives.
    fn check_uses_left(&self, share: &OpenShare) -> Result<(), Error> {
        let (view, association) = (self.store.view(), share.principal.association);
        let usage = share_usage(view.as_ref(), association, &share.id.to_string())?;
        if share.settings.max_uploads.is_some_and(|max| usage.uploads >= max) {
            return Err(StoreError::ShareUsedUp("files").into());
        }
        if usage.uploaded_bytes >= share.settings.upload_bytes() {
            return Err(StoreError::ShareFull.into());
        }
        Ok(())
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
