//! Values of `Content-Disposition` and `Content-Type` for files.

use std::fmt::Write as _;

/// Disposition type of a body (RFC 6266).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposition {
    /// The browser displays the body.
    Inline,
    /// The browser saves the body as a file.
    Attachment,
}

/// Returns a `Content-Disposition` value with the name of the file.
///
/// `filename` is ASCII, for old clients. If that changes the name, `filename*` adds it in UTF-8 (RFC 8187).
#[must_use]
pub fn content_disposition(kind: Disposition, name: &str) -> String {
    let kind = match kind {
        Disposition::Inline => "inline",
        Disposition::Attachment => "attachment",
    };
    let plain =
        |symbol: char| symbol.is_ascii() && !symbol.is_ascii_control() && !matches!(symbol, '"' | '\\' | '%');
    let ascii: String = name
        .chars()
        .map(|symbol| if plain(symbol) { symbol } else { '_' })
        .collect();
    let mut value = format!("{kind}; filename=\"{ascii}\"");
    if ascii != name {
        value.push_str("; filename*=UTF-8''");
        for byte in name.bytes() {
            // attr-char of RFC 8187 §3.2.1.
            if byte.is_ascii_alphanumeric() || b"!#$&+-.^_`|~".contains(&byte) {
                value.push(char::from(byte));
            } else {
                // Writing to a string cannot fail.
                let _ = write!(value, "%{byte:02X}");
            }
        }
    }
    value
}

/// Returns true if [`media_type`] needs the first bytes of a file with this name.
#[must_use]
pub(crate) fn needs_content(name: &str) -> bool {
    mime_guess::from_path(name).first_raw().is_none_or(is_text)
}

/// Returns the media type of a file by its name, or by its first bytes if the extension is unknown.
///
/// Text is labelled as UTF-8 only if its first bytes are; for other text the browser detects the encoding.
#[must_use]
pub fn media_type(name: &str, first: &[u8]) -> String {
    match mime_guess::from_path(name).first_raw() {
        Some(text) if is_text(text) && is_utf8(first) => format!("{text}; charset=utf-8"),
        Some(known) => known.to_owned(),
        None => infer::get(first)
            .map_or("application/octet-stream", |found| found.mime_type())
            .to_owned(),
    }
}

/// Returns true for text types that need a `charset`. XML declares its encoding itself.
fn is_text(media_type: &str) -> bool {
    let is_text = media_type.starts_with("text/") && media_type != "text/xml";
    is_text || matches!(media_type, "application/json" | "application/javascript")
}

/// Returns true if bytes are UTF-8. The last character may be incomplete.
fn is_utf8(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).map_or_else(|error| error.error_len().is_none(), |_| true)
}

/// Returns true if a browser may run scripts in files of this type.
///
/// They must not run in the origin of the API.
#[must_use]
pub(crate) fn is_active(media_type: &str) -> bool {
    let bare = media_type.split(';').next().unwrap_or_default().trim();
    bare == "text/html" || bare.contains("xml") || bare.contains("javascript") || bare == "application/pdf"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_survive() {
        let inline = |name| content_disposition(Disposition::Inline, name);
        assert_eq!(inline("a b.txt"), "inline; filename=\"a b.txt\"");
        assert_eq!(
            inline("€\".txt"),
            "inline; filename=\"__.txt\"; filename*=UTF-8''%E2%82%AC%22.txt"
        );
        assert!(!inline("a\r\nX: y").contains('\n'));
    }

    #[test]
    fn types_by_name_then_by_content() {
        assert_eq!(media_type("a.html", b""), "text/html; charset=utf-8");
        assert_eq!(
            media_type("a.md", "Grüße".as_bytes()),
            "text/markdown; charset=utf-8"
        );
        assert_eq!(
            media_type("a.md", &"Grü".as_bytes()[..3]),
            "text/markdown; charset=utf-8"
        );
        assert_eq!(media_type("a.txt", b"Gr\xfc\xdfe"), "text/plain");
        assert_eq!(media_type("a.png", b""), "image/png");
        assert_eq!(media_type("noext", b"\x89PNG\r\n\x1a\n"), "image/png");
        assert_eq!(media_type("noext", b"hello"), "application/octet-stream");
        assert!(
            is_active("text/html; charset=utf-8") && is_active("image/svg+xml") && !is_active("image/png")
        );
    }
}
