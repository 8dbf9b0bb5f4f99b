//! Decoder for `application/x-www-form-urlencoded` names and values in queries and forms.

use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use form_urlencoded::Parse;
use percent_encoding::percent_decode;

use super::exchange::RequestHead;

/// Decodes the pairs, in their order.
///
/// # Errors
///
/// Returns [`Error::BadRequest`] if a decoded name or value is not UTF-8. Replacement characters would change it.
pub fn pairs(encoded: &[u8]) -> Result<Parse<'_>, Error> {
    // The separators are ASCII, so the whole text is UTF-8 only if each name and value is.
    if percent_decode(encoded).decode_utf8().is_err() {
        return Err(Error::BadRequest(
            "the query or form is not UTF-8 after percent-decoding".to_owned(),
        ));
    }
    Ok(form_urlencoded::parse(encoded))
}

/// Returns the first query parameter with this name.
///
/// # Errors
///
/// Returns [`Error::BadRequest`] if the parameter is missing or the query is not UTF-8.
pub fn parameter(head: &RequestHead, name: &str) -> Result<String, Error> {
    pairs(head.query().unwrap_or_default().as_bytes())?
        .find(|(key, _)| key == name)
        .map(|(_, value)| value.into_owned())
        .ok_or_else(|| {
            Error::BadRequest(format!("the parameter {name} is missing"))
                .with(ErrorCode::MissingField.at(name))
        })
}
