//! `PUT`: uploads a file.

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_files::Right;
use filegrid_files::{INLINE_MAX_BYTES, LockedUse};
use filegrid_http::exchange::{Exchange, RequestHead};
use filegrid_http::upload_body::receive_body;
use filegrid_tree::{NewFile, Precondition, Row};

use super::conditions::etag_of;
use super::{DavRequest, headers, missing_parent, wrong_entry};

/// Beginnings of the `User-Agent` of clients that create each file empty, and then send its content.
const MOUNTING_CLIENTS: [&str; 4] = [
    "Microsoft-WebDAV-MiniRedir/",
    "WebDAVFS/",
    "WebDAVLib/",
    "davfs2/",
];

impl DavRequest<'_> {
    pub(super) async fn put(&self, exchange: &mut Exchange) -> Result<(), Error> {
        if !self.files.has_right(Right::Overwrite, &self.path)
            && self.files.has_right(Right::Upload, &self.path)
            && exchange.head().header("if-none-match").is_none()
        {
            self.check_locks(&self.path, LockedUse::Write).await?;
            self.files.discard_leftover(&self.path).await?;
        }
        let row = self.check_put(exchange)?;
        let mut conditions = self.check_conditions(exchange.head(), row.as_ref()).await?;
        self.check_locks(&self.path, LockedUse::Write).await?;
        // Finder sends chunks, and the length in a field of its own.
        let expected = headers::text(exchange.head(), "x-expected-entity-length");
        let expected: Option<u64> = expected.and_then(|length| length.trim().parse().ok());
        let announced = exchange.body_remaining().or(expected);
        let room = self.files.make_room(&self.path, announced).await?;
        let mtime = headers::modified_ms(exchange.head());
        let (mut batch, content) = receive_body(exchange, room).await?;
        if let Some(expected) = expected.filter(|expected| content.size < *expected) {
            return Err(Error::BadRequest(format!(
                "the body has {} bytes, but X-Expected-Entity-Length is {expected}: a proxy may have dropped chunks",
                content.size
            )));
        }
        // The upload may have taken hours.
        conditions.extend(self.check_if().await?);
        self.check_locks(&self.path, LockedUse::Write).await?;
        let has_content = matches!(&row, Some(Row::File(row)) if !row.is_placeholder());
        let extents = content.extents.clone();
        // A client that sends a time has the whole file.
        let change =
            if content.size == 0 && !has_content && mtime.is_none() && self.is_mounting(exchange.head()) {
                self.files.create_placeholder(&self.path, conditions).await
            } else {
                let file = NewFile {
                    path: self.path.clone(),
                    content,
                    base: Precondition::Any,
                    mtime,
                };
                batch.conditions = conditions;
                let published = batch.publish(vec![file], self.files.is_in_root(&self.path));
                published.await.map_err(Error::from)
            };
        let change = change.map_err(missing_parent)?;
        let mut head = self.head(exchange, if row.is_some() { 204 } else { 201 });
        // Clients use the entity tag in their next request. It is missing if another one has replaced the file already.
        let is_own = |row: &Row| matches!(row, Row::File(file) if file.extents == extents);
        let new_row = self.files.visible_row(&self.path)?.filter(is_own);
        if let Some(etag) = new_row.as_ref().and_then(etag_of) {
            head = head.field("ETag", &etag);
        }
        if mtime.is_some() {
            head = head.field("X-OC-Mtime", "accepted");
        }
        self.changed(exchange, head, &change).await
    }

    /// Refuses an upload that cannot succeed, whatever its conditions are. Returns the old row.
    fn check_put(&self, exchange: &Exchange) -> Result<Option<Row>, Error> {
        self.files.require(Scope::FileCreate)?;
        if let Some(encoding) = headers::text(exchange.head(), "content-encoding")
            && !encoding.trim().eq_ignore_ascii_case("identity")
        {
            return Err(Error::UnsupportedEncoding(encoding.to_owned()));
        }
        let row = self.files.visible_row(&self.path)?;
        if self.files.always_exists(&self.path) || matches!(row, Some(Row::Dir(_))) {
            return Err(wrong_entry(
                "this is a directory: add the name of the file to the URL",
                true,
            ));
        }
        // The commit checks this too. Only a long body must be refused before it arrives.
        let is_short = exchange
            .body_remaining()
            .is_some_and(|bytes| bytes <= INLINE_MAX_BYTES as u64);
        if !is_short || !self.files.has_right(Right::Overwrite, &self.path) {
            let must_be_new = exchange.head().header("if-none-match").map(<[u8]>::trim_ascii) == Some(b"*");
            match self.files.check_target(&self.path) {
                Err(Error::Conflict(_)) if must_be_new && !self.files.is_free(&self.path)? => {
                    return Err(Error::ConditionFailed("the name is taken".to_owned()));
                }
                checked => checked.map_err(missing_parent)?,
            };
        }
        Ok(row)
    }

    /// Returns true for a mounted directory. Applications, whose empty files may be signals, have tokens.
    fn is_mounting(&self, head: &RequestHead) -> bool {
        let agent = headers::text(head, "user-agent").unwrap_or_default();
        self.has_password && MOUNTING_CLIENTS.iter().any(|client| agent.starts_with(client))
    }
}
