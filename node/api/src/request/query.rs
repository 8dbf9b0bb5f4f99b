//! Query parameters.

use std::ops::RangeInclusive;

use filegrid_base::error::Error;
use filegrid_http::exchange::RequestHead;
use filegrid_http::urlencoded::pairs;

/// Returns the values of a parameter, in their order.
pub(crate) fn values(head: &RequestHead, name: &str) -> Result<Vec<String>, Error> {
    let pairs = pairs(head.query().unwrap_or_default().as_bytes())?;
    let values = pairs.filter(|(key, _)| key == name);
    Ok(values.map(|(_, value)| value.into_owned()).collect())
}

/// Returns the last value of a parameter.
pub(crate) fn last(head: &RequestHead, name: &str) -> Result<Option<String>, Error> {
    Ok(values(head, name)?.pop())
}

/// Returns true if the last value of a parameter is `true`.
pub(crate) fn flag(head: &RequestHead, name: &str) -> Result<bool, Error> {
    match last(head, name)?.as_deref() {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(other) => Err(Error::BadRequest(format!(
            "{name}: expected true or false, not {other:?}"
        ))),
    }
}

/// Parses the number in a parameter.
pub(crate) fn number(name: &str, value: &str, range: RangeInclusive<u64>) -> Result<u64, Error> {
    let number = value.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| {
        let (first, last) = range.into_inner();
        Error::BadRequest(format!("{name}: expected a number from {first} to {last}"))
    })
}
