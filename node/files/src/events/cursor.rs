//! Position of a consumer in the events of an association.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use filegrid_base::error::Error;

/// Position in the events of an association. It stays valid after a restart and on another node.
///
/// # Layout
///
/// As text, which clients must not interpret: `e` and `sequence`; if there is an `inside`, also `.` and that path in
/// Base64url.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventCursor {
    /// Sequence of the last event that the consumer has completely; 0 before the first.
    pub sequence: u64,
    /// Last path in a moved directory while the next event, its move, is expanded into events of files.
    ///
    /// It begins at that directory, and is empty before the first file.
    pub inside: Option<String>,
}

impl EventCursor {
    /// Returns the position after an event.
    #[must_use]
    pub fn after(sequence: u64) -> Self {
        Self {
            sequence,
            inside: None,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let text = text.strip_prefix('e')?;
        let (sequence, inside) = match text.split_once('.') {
            Some((sequence, inside)) => (sequence, Some(URL_SAFE_NO_PAD.decode(inside).ok()?)),
            None => (text, None),
        };
        Some(Self {
            sequence: sequence.parse().ok()?,
            inside: inside.map(String::from_utf8).transpose().ok()?,
        })
    }
}

impl fmt::Display for EventCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "e{}", self.sequence)?;
        match &self.inside {
            Some(inside) => write!(f, ".{}", URL_SAFE_NO_PAD.encode(inside)),
            None => Ok(()),
        }
    }
}

impl FromStr for EventCursor {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        // Accepts only the form that the server writes: no signs and no leading zeros.
        let cursor = Self::parse(text).filter(|cursor| cursor.to_string() == text);
        cursor.ok_or_else(|| {
            Error::BadRequest(format!(
                "cursor: {text:?} is not a cursor of the change feed; pass that of a response unchanged"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_read_back_as_they_are_shown() {
        for (inside, text) in [
            (None, "e42"),
            (Some(""), "e42."),
            (Some("/a b/ü?>"), "e42.L2EgYi_DvD8-"),
        ] {
            let cursor = EventCursor {
                sequence: 42,
                inside: inside.map(str::to_owned),
            };
            assert_eq!(cursor.to_string(), text);
            assert_eq!(text.parse::<EventCursor>().unwrap(), cursor);
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for text in [
            "",
            "e",
            "42",
            "e-1",
            "e+1",
            "e01",
            "e1.=",
            "e1._w",
            "e1 ",
            "E1",
            "now",
            "e1.L2E.",
            "e18446744073709551616",
        ] {
            assert!(
                matches!(text.parse::<EventCursor>(), Err(Error::BadRequest(_))),
                "{text}"
            );
        }
    }
}
