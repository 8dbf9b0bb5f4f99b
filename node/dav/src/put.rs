//! `PUT`: uploads a file.

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_files::{ChangeId, CommitError, INLINE_MAX_BYTES};
use filegrid_http::conditional::{Validators, Verdict, file_etag};
use filegrid_http::exchange::{Exchange, RequestHead, ResponseHead};
use filegrid_http::upload_body::receive_body;
use filegrid_tree::{Command, NewFile, Precondition, Row, TreeError};

use super::{DavRequest, headers, missing_parent, not_allowed};

/// Beginnings of the `User-Agent` of clients that send each file with one request, also an empty one.
const SIMPLE_CLIENTS: [&str; 4] = ["curl/", "rclone/", "cadaver/", "Wget/"];

impl DavRequest<'_> {
    pub(super) async fn put(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.require(Scope::FileCreate)?;
        if let Some(encoding) = headers::text(exchange.head(), "content-encoding")
            && !encoding.trim().eq_ignore_ascii_case("identity")
        {
            return Err(Error::UnsupportedEncoding(encoding.to_owned()));
        }
        // A version that appears while the conditions are checked must not be replaced.
        let row = self.existing(&self.path)?;
        self.check_conditions().await?;
        if self.path == *self.files.root() || matches!(row, Some(Row::Dir(_))) {
            return Err(not_allowed());
        }
        let base = self.required_state(exchange.head(), row.as_ref())?;
        self.check_locks(&self.path, row.is_none(), false)?;
        // The commit checks this too. Only a long body must be refused before it arrives.
        let is_short = exchange
            .body_remaining()
            .is_some_and(|bytes| bytes <= INLINE_MAX_BYTES as u64);
        if !is_short || self.user.principal.is_write_only {
            self.files.check_target(&self.path).map_err(missing_parent)?;
        }
        // Finder sends chunks, and the length in a field of its own.
        let expected = headers::text(exchange.head(), "x-expected-entity-length");
        let announced = exchange
            .body_remaining()
            .or_else(|| expected?.trim().parse().ok());
        let room = self.files.check_room(&self.path, announced)?;
        let mtime = headers::modified_ms(exchange.head());
        let (batch, content) = receive_body(exchange, room).await?;
        // The upload may have taken hours.
        self.check_locks(&self.path, row.is_none(), false)?;
        let is_placeholder = match &row {
            Some(Row::File(row)) => row.is_placeholder(),
            _ => true,
        };
        if content.size == 0 && is_placeholder && self.sends_content_later(exchange.head()) {
            return self.put_placeholder(exchange, row.is_some()).await;
        }
        let extents = content.extents.clone();
        let file = NewFile {
            path: self.path.clone(),
            content,
            base,
            mtime,
        };
        let published = batch.publish(vec![file], self.files.is_in_root(&self.path)).await;
        let change = published.map_err(|error| match error {
            // Another client was faster.
            CommitError::Tree(TreeError::Exists(_)) => Error::PreconditionFailed,
            error => missing_parent(error.into()),
        })?;
        let is_own = |row: &Row| matches!(row, Row::File(file) if file.extents == extents);
        let new_row = self.existing(&self.path)?.filter(is_own);
        let status = if row.is_some() { 204 } else { 201 };
        self.reply_to_put(exchange, (status, &change), new_row, mtime.is_some())
            .await
    }

    /// Checks the conditions on an entry that is about to change.
    ///
    /// Returns the state that it must still have when the change is committed, perhaps hours later.
    ///
    /// # Errors
    ///
    /// [`Error::PreconditionFailed`].
    pub(super) fn required_state(
        &self,
        head: &RequestHead,
        row: Option<&Row>,
    ) -> Result<Precondition, Error> {
        let base = check_preconditions(head, row)?;
        Ok(match row {
            Some(Row::File(row)) if base == Precondition::Any && self.conditions.requires_etags() => {
                Precondition::Version(row.version)
            }
            _ => base,
        })
    }

    /// Commits a command if the entry of the request still has the required state.
    pub(super) async fn change_if(&self, base: Precondition, command: Command) -> Result<ChangeId, Error> {
        let command = match base {
            Precondition::Version(version) => Command::IfVersion {
                path: self.path.clone(),
                version,
                command: Box::new(command),
            },
            Precondition::Any | Precondition::Absent | Precondition::Numbered { .. } => command,
        };
        self.files.change(command).await
    }

    /// Returns true if the client creates files empty, and sends their content with another request.
    ///
    /// Mounted directories do so (Windows Explorer, macOS Finder, davfs2). They send passwords; applications, for which
    /// an empty file may be a signal, have tokens.
    fn sends_content_later(&self, head: &RequestHead) -> bool {
        let agent = headers::text(head, "user-agent").unwrap_or_default();
        let is_simple = SIMPLE_CLIENTS.iter().any(|client| agent.starts_with(client));
        self.user.has_password && !self.user.principal.is_write_only && !is_simple
    }

    async fn put_placeholder(&self, exchange: &mut Exchange, exists: bool) -> Result<(), Error> {
        let change = self.create_placeholder().await?;
        let row = self.existing(&self.path)?;
        let status = if exists { 204 } else { 201 };
        self.reply_to_put(exchange, (status, &change), row, false).await
    }

    /// Creates an empty file that events do not show until it has content.
    pub(super) async fn create_placeholder(&self) -> Result<ChangeId, Error> {
        let command = Command::CreatePlaceholder {
            path: self.path.clone(),
            make_parents: self.files.is_in_root(&self.path),
        };
        self.files.change(command).await.map_err(missing_parent)
    }

    /// Replies with the entity tag of the new version, which clients use in their next request.
    ///
    /// It is missing if another client has replaced the file already.
    async fn reply_to_put(
        &self,
        exchange: &mut Exchange,
        (status, change): (u16, &ChangeId),
        row: Option<Row>,
        has_mtime: bool,
    ) -> Result<(), Error> {
        let mut head = ResponseHead::new(status);
        if let Some(Row::File(row)) = row {
            head = head.field("ETag", &file_etag(row.version, row.size));
        }
        if has_mtime {
            head = head.field("X-OC-Mtime", "accepted");
        }
        self.changed(exchange, head, change).await
    }
}

/// Evaluates `If-Match`, `If-None-Match` and `If-Unmodified-Since` before a change of an entry.
///
/// Returns the state that the entry must still have when the change is committed.
///
/// # Errors
///
/// [`Error::PreconditionFailed`].
fn check_preconditions(head: &RequestHead, row: Option<&Row>) -> Result<Precondition, Error> {
    let (must_match, must_differ) = (
        head.header("if-match").is_some(),
        head.header("if-none-match").is_some(),
    );
    let (etag, modified_ms, base) = match row {
        None if must_match => return Err(Error::PreconditionFailed),
        None if must_differ => return Ok(Precondition::Absent),
        None => return Ok(Precondition::Any),
        Some(Row::File(row)) => {
            let base = Precondition::Version(row.version);
            (file_etag(row.version, row.size), row.mtime, base)
        }
        Some(Row::Dir(row)) => (String::new(), row.mtime, Precondition::Any),
    };
    let validators = Validators {
        etag: &etag,
        modified_s: u64::try_from(modified_ms / 1000).ok(),
    };
    match validators.evaluate(head) {
        Verdict::Failed => Err(Error::PreconditionFailed),
        Verdict::NotModified if must_differ => Err(Error::PreconditionFailed),
        Verdict::NotModified | Verdict::Proceed if must_match => Ok(base),
        Verdict::NotModified | Verdict::Proceed => Ok(Precondition::Any),
    }
}

#[cfg(test)]
mod tests {
    use filegrid_http::exchange::parse_head;
    use filegrid_tree::{Fields, FileRow, Protocol};

    use super::*;

    fn file() -> Row {
        Row::File(FileRow {
            version: 1,
            size: 2,
            crc32: 0,
            sha256: None,
            created_at: 0,
            updated_at: None,
            mtime: 0,
            protocol: Protocol::WebDav,
            extents: Vec::new(),
            fields: Fields::default(),
        })
    }

    #[test]
    fn conditions_hold_until_the_commit() {
        let check = |fields: &str, row: Option<&Row>| {
            let text = format!("PUT /dav/a HTTP/1.1\r\nHost: a\r\n{fields}\r\n");
            let (head, _) = parse_head(text.as_bytes()).unwrap().unwrap();
            check_preconditions(&head, row).ok()
        };
        let there = file();
        for (fields, absent, present) in [
            ("", Some(Precondition::Any), Some(Precondition::Any)),
            ("If-None-Match: *\r\n", Some(Precondition::Absent), None),
            ("If-Match: \"1-2\"\r\n", None, Some(Precondition::Version(1))),
            ("If-Match: *\r\n", None, Some(Precondition::Version(1))),
            ("If-Match: \"1-3\"\r\n", None, None),
            (
                "If-None-Match: \"1-3\"\r\n",
                Some(Precondition::Absent),
                Some(Precondition::Any),
            ),
            // Only downloads evaluate this field.
            (
                "If-Modified-Since: Thu, 01 Jan 1970 00:00:01 GMT\r\n",
                Some(Precondition::Any),
                Some(Precondition::Any),
            ),
        ] {
            assert_eq!(check(fields, None), absent, "{fields}");
            assert_eq!(check(fields, Some(&there)), present, "{fields}");
        }
    }
}
