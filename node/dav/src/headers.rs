//! Header fields that only WebDAV has (RFC 4918 §10).

use filegrid_base::error::Error;
use filegrid_files::limits::DAV_LOCK_MAX_S;
use filegrid_http::exchange::RequestHead;

use crate::times::parse_time;

/// Entries below a directory that a request concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// None: only the directory itself.
    Zero,
    /// Those of the directory.
    One,
    /// All.
    Infinity,
}

impl Depth {
    /// Reads `Depth`, which is `infinity` if it is missing.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`] for another value.
    pub(super) fn of(head: &RequestHead) -> Result<Self, Error> {
        match head.header("depth").map(<[u8]>::trim_ascii) {
            None => Ok(Self::Infinity),
            Some(b"0") => Ok(Self::Zero),
            Some(b"1") => Ok(Self::One),
            Some(depth) if depth.eq_ignore_ascii_case(b"infinity") => Ok(Self::Infinity),
            Some(_) => Err(Error::BadRequest("Depth must be 0, 1 or infinity".to_owned())),
        }
    }

    /// Reads `Depth` for a method that concerns no entries below a directory, or all.
    pub(super) fn is_deep(head: &RequestHead) -> Result<bool, Error> {
        match Self::of(head)? {
            Self::One => Err(Error::BadRequest("Depth must be 0 or infinity".to_owned())),
            depth => Ok(depth == Self::Infinity),
        }
    }
}

/// Reads `Overwrite`: false if the request must not replace an entry at its destination.
pub(super) fn overwrite(head: &RequestHead) -> Option<bool> {
    Some(!head.header("overwrite")?.trim_ascii().eq_ignore_ascii_case(b"f"))
}

/// Returns the lifetime of a lock in seconds: the first one that the client requests, up to a limit.
pub(super) fn lock_seconds(head: &RequestHead) -> u64 {
    let requested = text(head, "timeout").unwrap_or_default();
    let seconds = requested.split(',').find_map(|value| match value.trim() {
        value if value.eq_ignore_ascii_case("infinite") => Some(DAV_LOCK_MAX_S),
        value => value.strip_prefix("Second-")?.parse().ok(),
    });
    seconds.unwrap_or(DAV_LOCK_MAX_S).clamp(1, DAV_LOCK_MAX_S)
}

/// Returns the modification time in Unix milliseconds that ownCloud clients send with a file.
pub(super) fn modified_ms(head: &RequestHead) -> Option<i64> {
    parse_time(text(head, "x-oc-mtime")?)
}

/// Returns the value of a field that must not be ignored.
pub(super) fn checked_text<'h>(head: &'h RequestHead, name: &str) -> Result<Option<&'h str>, Error> {
    let value = head.header(name).map(std::str::from_utf8).transpose();
    value.map_err(|_| {
        Error::BadRequest(format!(
            "the field {name} is not UTF-8: percent-encode its names as UTF-8"
        ))
    })
}

/// Returns the value of a field that the request needs.
pub(super) fn required_text<'h>(head: &'h RequestHead, name: &str) -> Result<&'h str, Error> {
    checked_text(head, name)?.ok_or_else(|| Error::BadRequest(format!("the field {name} is missing")))
}

/// Returns the value of a field, if it is UTF-8.
pub(super) fn text<'h>(head: &'h RequestHead, name: &str) -> Option<&'h str> {
    std::str::from_utf8(head.header(name)?).ok()
}

#[cfg(test)]
mod tests {
    use filegrid_http::exchange::parse_head;

    use super::*;

    fn head(fields: &str) -> RequestHead {
        let text = format!("LOCK /dav/a HTTP/1.1\r\nHost: a\r\n{fields}\r\n");
        parse_head(text.as_bytes()).unwrap().unwrap().0
    }

    #[test]
    fn fields_have_defaults() {
        let none = head("");
        assert_eq!(Depth::of(&none).unwrap(), Depth::Infinity);
        assert!(overwrite(&none).is_none() && modified_ms(&none).is_none());
        assert_eq!(lock_seconds(&none), DAV_LOCK_MAX_S);
    }

    #[test]
    fn fields_are_read() {
        let all =
            head("Depth: 1\r\nOverwrite: F\r\nTimeout: Extended, Second-600\r\nX-OC-Mtime: 1700000000.5\r\n");
        assert_eq!(Depth::of(&all).unwrap(), Depth::One);
        assert_eq!(overwrite(&all), Some(false));
        assert_eq!(lock_seconds(&all), 600);
        assert_eq!(modified_ms(&all), Some(1_700_000_000_000));
        assert!(Depth::of(&head("Depth: 2\r\n")).is_err());
        assert_eq!(
            lock_seconds(&head("Timeout: Infinite, Second-4100000000\r\n")),
            DAV_LOCK_MAX_S
        );
        assert_eq!(lock_seconds(&head("Timeout: Second-0\r\n")), 1);
    }
}
