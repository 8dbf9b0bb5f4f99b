//! Conditions of a change: the fields of RFC 9110 §13, and `If`.
//!
//! They are evaluated on the entries that the user sees. Those entries must still be the same at the commit.

use filegrid_base::error::Error;
use filegrid_files::{Lock, LockedUse};
use filegrid_http::conditional::{Validators, Verdict, file_etag};
use filegrid_http::exchange::RequestHead;
use filegrid_tree::{Condition, Row, TreePath};

use super::if_header::EntryState;
use super::{DavRequest, url};

impl DavRequest<'_> {
    /// Evaluates all conditions for the row of the request's path. Returns what must hold at the commit.
    ///
    /// # Errors
    ///
    /// [`Error::PreconditionFailed`] or [`Error::ConditionFailed`].
    pub(super) async fn check_conditions(
        &self,
        head: &RequestHead,
        row: Option<&Row>,
    ) -> Result<Vec<Condition>, Error> {
        let of_if = self.check_if().await?;
        let standard = check_preconditions(head, &self.path, row)?;
        Ok(of_if.into_iter().chain(standard).collect())
    }

    /// Evaluates the `If` field. Returns what must hold at the commit if an entity tag has decided.
    pub(super) async fn check_if(&self) -> Result<Option<Condition>, Error> {
        let entries = self.conditions.entries();
        for entry in entries {
            // A field can name thousands of entries, and each lookup costs as much as a request.
            self.files.pace().await?;
            let path = match entry.url.as_deref().map(url::parse_url) {
                None => self.path.clone(),
                Some(Ok(named)) => self.files.equivalent_path(&named).await?,
                // An entry of another server has no state that is known here.
                Some(Err(_)) if entry.hold(&EntryState::default()) => return Ok(None),
                Some(Err(_)) => continue,
            };
            let row = self.files.visible_row(&path)?;
            let locks = self.files.locks(&path, false).await?;
            // A lock that expires during a long upload still counts, unless another client has taken its place.
            let locks = locks.of_entry(&path, self.begin_ms);
            let state = EntryState {
                tokens: locks.iter().map(Lock::token).collect(),
                etag: row.as_ref().and_then(etag_of),
            };
            if entry.hold(&state) {
                return Ok(entry
                    .has_etags()
                    .then(|| Condition::unchanged(path, row.as_ref())));
            }
        }
        if entries.is_empty() {
            return Ok(None);
        }
        let cause = match (
            self.conditions.tokens().next(),
            entries.iter().any(|entry| entry.has_etags()),
        ) {
            (None, _) => "the file has changed",
            (Some(_), false) => "the lock has ended, or its token belongs to another path",
            (Some(_), true) => {
                "the file has changed, the lock has ended, or its token belongs to another path"
            }
        };
        Err(Error::ConditionFailed(format!(
            "the field If does not hold: {cause}"
        )))
    }

    /// Checks that no lock forbids a use of a path, unless the request has its token.
    pub(super) async fn check_locks(&self, path: &TreePath, usage: LockedUse) -> Result<(), Error> {
        self.files.check_locks(path, usage, &self.known_locks).await
    }
}

/// Returns the entity tag of a file; `None` for a directory.
pub(super) fn etag_of(row: &Row) -> Option<String> {
    match row {
        Row::File(row) => Some(file_etag(row.version, row.size)),
        Row::Dir(_) => None,
    }
}

/// Evaluates `If-Match`, `If-None-Match` and `If-Unmodified-Since`; `None` without these fields.
fn check_preconditions(
    head: &RequestHead,
    path: &TreePath,
    row: Option<&Row>,
) -> Result<Option<Condition>, Error> {
    let [must_match, must_differ, has_date] =
        ["if-match", "if-none-match", "if-unmodified-since"].map(|name| head.header(name).is_some());
    if !must_match && !must_differ && !has_date {
        return Ok(None);
    }
    let verdict = match row {
        None if must_match => Verdict::Failed,
        None => Verdict::Proceed,
        Some(row) => Validators {
            etag: &etag_of(row).unwrap_or_default(),
            modified_s: u64::try_from(row.mtime() / 1000).ok(),
        }
        .evaluate(head),
    };
    match verdict {
        Verdict::Failed => Err(Error::PreconditionFailed),
        Verdict::NotModified if must_differ => Err(Error::ConditionFailed(
            "the field If-None-Match does not hold: such an entry exists".to_owned(),
        )),
        // `If-Match` takes the place of the date.
        _ if has_date && !must_match => Ok(Some(Condition::unmodified(path.clone(), row))),
        _ => Ok(Some(Condition::unchanged(path.clone(), row))),
    }
}

#[cfg(test)]
mod tests {
    use filegrid_http::exchange::parse_head;
    use filegrid_tree::{Fields, FileRow, Protocol};

    use super::*;

    #[test]
    fn conditions_hold_until_the_commit() {
        let path = TreePath::parse("/a").unwrap();
        let check = |fields: &str, row: Option<&Row>| {
            let text = format!("PUT /dav/a HTTP/1.1\r\nHost: a\r\n{fields}\r\n");
            let (head, _) = parse_head(text.as_bytes()).unwrap().unwrap();
            check_preconditions(&head, &path, row).ok()
        };
        let file = Row::File(FileRow {
            version: 1,
            size: 2,
            crc32: 0,
            sha256: None,
            created_at: 0,
            updated_at: None,
            mtime: 2000,
            protocol: Protocol::WebDav,
            extents: Vec::new(),
            fields: Fields::default(),
        });
        let (refused, any) = (None, Some(None));
        let absent = Some(Some(Condition::unchanged(path.clone(), None)));
        let same = Some(Some(Condition::unchanged(path.clone(), Some(&file))));
        let dated = Some(Some(Condition::unmodified(path.clone(), Some(&file))));
        for (fields, without, with) in [
            ("", &any, &any),
            ("If-None-Match: *\r\n", &absent, &refused),
            ("If-Match: \"1-2\"\r\n", &refused, &same),
            ("If-Match: *\r\n", &refused, &same),
            ("If-Match: \"1-3\"\r\n", &refused, &refused),
            ("If-None-Match: \"1-3\"\r\n", &absent, &same),
            (
                "If-Unmodified-Since: Thu, 01 Jan 1970 00:00:01 GMT\r\n",
                &absent,
                &refused,
            ),
            (
                "If-Unmodified-Since: Thu, 01 Jan 1970 00:00:02 GMT\r\n",
                &absent,
                &dated,
            ),
            // Only downloads evaluate this field.
            ("If-Modified-Since: Thu, 01 Jan 1970 00:00:03 GMT\r\n", &any, &any),
        ] {
            assert_eq!(&check(fields, None), without, "{fields}");
            assert_eq!(&check(fields, Some(&file)), with, "{fields}");
        }
    }
}
