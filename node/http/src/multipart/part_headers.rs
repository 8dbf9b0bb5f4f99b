//! Parses the head of a part and the `Content-Type` of a form.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use super::MultipartError;
use crate::limits::BOUNDARY_MAX_BYTES;

/// Content of a part's head.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PartHead {
    /// Name of the form field.
    pub field: String,
    /// File name; empty for an empty file input, `None` for a plain field.
    ///
    /// For a folder upload the browser puts the folders in front of the name.
    pub filename: Option<String>,
}

/// Returns the boundary of a `Content-Type`; `None` if it is not `multipart/form-data`.
///
/// # Errors
///
/// [`MultipartError::Boundary`] if the boundary is missing or invalid.
pub fn boundary_of(content_type: &str) -> Result<Option<String>, MultipartError> {
    let (media, parameters) = content_type.split_once(';').unwrap_or((content_type, ""));
    if !media.trim().eq_ignore_ascii_case("multipart/form-data") {
        return Ok(None);
    }
    let mut boundary = None;
    for parameter in Parameters(parameters) {
        let (name, value) = parameter.map_err(|_| MultipartError::Boundary)?;
        if name.eq_ignore_ascii_case("boundary") && boundary.replace(value).is_some() {
            return Err(MultipartError::Boundary);
        }
    }
    let boundary = boundary.ok_or(MultipartError::Boundary)?;
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"'()+_,-./:=? ".contains(&byte);
    let valid = (1..=BOUNDARY_MAX_BYTES).contains(&boundary.len())
        && boundary.bytes().all(allowed)
        && !boundary.ends_with(' ');
    if valid {
        Ok(Some(boundary))
    } else {
        Err(MultipartError::Boundary)
    }
}

/// Parses the lines of a head, without the empty line behind it.
pub(super) fn parse(head: &[u8]) -> Result<PartHead, MultipartError> {
    let head = std::str::from_utf8(head)
        .map_err(|_| MultipartError::NotUtf8(String::from_utf8_lossy(head).into_owned()))?;
    let mut found = None;
    for line in unfolded(head).split("\r\n") {
        // Other software may take these for the end of the line or of the name.
        if memchr::memchr3(b'\r', b'\n', 0, line.as_bytes()).is_some() {
            return Err(MultipartError::Head);
        }
        let (name, value) = line.split_once(':').ok_or(MultipartError::Head)?;
        if name.trim_end().eq_ignore_ascii_case("content-disposition") {
            if found.is_some() {
                return Err(MultipartError::Head);
            }
            found = Some(disposition(value)?);
        }
    }
    found.ok_or(MultipartError::Unnamed)
}

/// Joins folded lines: one that begins with white space continues the previous one (RFC 5322 §2.2.3).
fn unfolded(head: &str) -> Cow<'_, str> {
    let is_folded = |at: usize| matches!(head.as_bytes().get(at..), Some([b'\r', b'\n', b' ' | b'\t', ..]));
    if memchr::memchr_iter(b'\r', head.as_bytes()).any(is_folded) {
        Cow::Owned(head.replace("\r\n ", " ").replace("\r\n\t", "\t"))
    } else {
        Cow::Borrowed(head)
    }
}

fn disposition(value: &str) -> Result<PartHead, MultipartError> {
    let (kind, parameters) = value.split_once(';').unwrap_or((value, ""));
    if !kind.trim().eq_ignore_ascii_case("form-data") {
        return Err(MultipartError::Unnamed);
    }
    let (mut field, mut filename, mut extended) = (None, None, None);
    for parameter in Parameters(parameters) {
        let (name, value) = parameter?;
        let known = match name.to_ascii_lowercase().as_str() {
            "name" => &mut field,
            "filename" => &mut filename,
            "filename*" => &mut extended,
            _ => continue,
        };
        // Of two equal parameters none is preferred (RFC 6266 §4.1).
        if known.replace(value).is_some() {
            return Err(MultipartError::Head);
        }
    }
    let extended = extended.map(|value| rfc8187(&value).ok_or(MultipartError::Head));
    let filename = extended
        .transpose()?
        .or(filename)
        .map(|name| last_of_absolute(&name).to_owned());
    Ok(PartHead {
        field: field.ok_or(MultipartError::Unnamed)?,
        filename,
    })
}

/// Decodes `charset'language'percent-encoded` (RFC 8187 §3.2).
///
/// Accepts only UTF-8, the one charset that the RFC still requires.
fn rfc8187(value: &str) -> Option<String> {
    let (charset, rest) = value.split_once('\'')?;
    let (_, text) = rest.split_once('\'')?;
    if !charset.eq_ignore_ascii_case("utf-8") {
        return None;
    }
    percent_decode_str(text).decode_utf8().ok().map(Cow::into_owned)
}

/// Returns the last component of an absolute or Windows path, and any other name unchanged.
///
/// Such a path is that of the client's own machine.
fn last_of_absolute(name: &str) -> &str {
    let has_drive = matches!(name.as_bytes(), [drive, b':', b'/', ..] if drive.is_ascii_alphabetic());
    // A slash at the end stays, so that the upload is refused.
    let is_absolute = name.starts_with('/') && !name.ends_with('/');
    if is_absolute || has_drive || name.contains('\\') {
        name.rsplit(['/', '\\']).next().unwrap_or(name)
    } else {
        name
    }
}

/// Iterator over `; name=value` parameters, whose values may be quoted. Ends at a malformed one.
struct Parameters<'a>(&'a str);

impl Iterator for Parameters<'_> {
    type Item = Result<(String, String), MultipartError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let rest = self.0.trim_start_matches([' ', '\t', ';']);
            if rest.is_empty() {
                return None;
            }
            let end = rest.find(['=', ';']).unwrap_or(rest.len());
            let (name, after) = rest.split_at(end);
            let Some(value) = after.strip_prefix('=') else {
                self.0 = after;
                continue;
            };
            let value = value.trim_start_matches([' ', '\t']);
            let (value, rest) = match value.strip_prefix('"') {
                Some(quoted) => match unquote(quoted) {
                    Some(unquoted) => unquoted,
                    None => {
                        self.0 = "";
                        return Some(Err(MultipartError::Head));
                    }
                },
                None => {
                    let end = value.find(';').unwrap_or(value.len());
                    let (value, rest) = value.split_at(end);
                    (value.trim_end().to_owned(), rest)
                }
            };
            self.0 = rest;
            return Some(Ok((name.trim().to_owned(), value)));
        }
    }
}

/// Returns the value of a quoted string, whose opening quote is removed, and the text behind it.
///
/// Browsers escape a quote as `%22` (WHATWG) or `\"`. A backslash before any other character is the path
/// separator of an old browser and stays. Returns `None` if the closing quote is missing, or if it does not
/// end the parameter: then a quote in the name was not escaped, and the name is unknown.
fn unquote(quoted: &str) -> Option<(String, &str)> {
    let mut value = String::with_capacity(quoted.len());
    let mut rest = quoted;
    while let Some(at) = memchr::memchr2(b'"', b'\\', rest.as_bytes()) {
        let (plain, from) = rest.split_at(at);
        value.push_str(plain);
        if let Some(after) = from.strip_prefix('"') {
            let after = after.trim_start_matches([' ', '\t']);
            let whole = after.is_empty() || after.starts_with(';');
            return whole.then(|| (browser_unescape(value), after));
        }
        let escaped = from.get(1..).unwrap_or_default();
        if let Some(after) = escaped.strip_prefix('"') {
            value.push('"');
            rest = after;
        } else if let Some(after) = escaped.strip_prefix('\\') {
            value.push('\\');
            rest = after;
        } else {
            value.push('\\');
            rest = escaped;
        }
    }
    None
}

/// Decodes the three escapes of HTML's form encoding. Any other `%` is part of the name.
fn browser_unescape(value: String) -> String {
    if !value.contains('%') {
        return value;
    }
    value
        .replace("%22", "\"")
        .replace("%0D", "\r")
        .replace("%0A", "\n")
}
