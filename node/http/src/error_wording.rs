//! Codes of the errors that arrive as text in a fixed form.
//!
//! - Each check of a setting words its error as `FIELD: REASON`, and the JSON parser as `the body: FIELD: REASON`.
//! - The registry sends its refusals as text, in an encoding that members of earlier versions share.
//!
//! `tests/rest/error_codes.rs` provokes each form, so that a change of its wording fails a test. Any other error gets
//! a special code by [`Error::with`].

use filegrid_base::error::Error;
use filegrid_base::error_code::{ErrorCode, ErrorFacts};

/// Start of the errors of the JSON parser.
pub const BODY: &str = "the body: ";
/// Starts of the reasons that state a range. Its maximum follows, in some after `MINIMUM to`.
const RANGES: [&str; 7] = [
    "expected a number from ",
    "expected at most ",
    "expected ",
    "must be from ",
    "must be at most ",
    "longer than ",
    "more than ",
];

/// Error of a check or of the JSON parser, split into its parts.
pub struct FieldFault<'t> {
    /// Path of the field or of its object, such as `steps[1].keys`; empty if the text names none.
    pub path: &'t str,
    /// Name of the field in that object which is missing or unknown.
    pub name: Option<&'t str>,
    /// Rest of the text after the path.
    pub reason: &'t str,
}

impl<'t> FieldFault<'t> {
    /// Splits the text of an error.
    #[must_use]
    pub fn parse(text: &'t str) -> Self {
        let text = text.strip_prefix(BODY).unwrap_or(text);
        let is_path = |path: &str| {
            path.bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"_.[]".contains(&byte))
        };
        let (path, reason) = text
            .split_once(": ")
            .filter(|(path, _)| is_path(path))
            .unwrap_or(("", text));
        let name = ["unknown field ", "missing field "].iter().find_map(|start| {
            let name = reason.strip_prefix(start)?.split(',').next()?;
            Some(name.trim_matches('`')).filter(|name| is_path(name))
        });
        Self { path, name, reason }
    }

    /// Returns the whole path in `camelCase`; `None` if the text names no field.
    fn field(&self) -> Option<String> {
        let parts = [self.path, self.name.unwrap_or_default()];
        let mut field = parts.join(".").trim_matches('.').to_owned();
        // The fields of the compatible routes begin with a capital, and requests may have any case.
        field.get_mut(..1)?.make_ascii_lowercase();
        Some(field)
    }

    /// Returns the maximum of the range that the reason states.
    fn maximum(&self) -> Option<u64> {
        let reason = self.reason.split_once(" is out of range; ");
        let reason = reason.map_or(self.reason, |(_, range)| range);
        let range = RANGES.iter().find_map(|start| reason.strip_prefix(start))?;
        let (first, rest) = split_number(range)?;
        match rest.strip_prefix(" to ") {
            Some(last) => split_number(last).map(|(last, _)| last),
            None => Some(first),
        }
    }

    fn facts(&self) -> Option<ErrorFacts> {
        if self.reason.starts_with("unknown field ") {
            let field = self.name.map(str::to_owned);
            let facts = ErrorCode::UnknownField.into();
            return Some(ErrorFacts { field, ..facts });
        }
        let (field, limit) = (Some(self.field()?), self.maximum());
        let is_missing = ["missing", "an account needs "].map(|start| self.reason.starts_with(start));
        let code = match limit {
            Some(_) => ErrorCode::OutOfRange,
            None if is_missing.contains(&true) => ErrorCode::MissingField,
            None => ErrorCode::InvalidField,
        };
        Some(ErrorFacts {
            field,
            limit,
            ..code.into()
        })
    }
}

/// Returns the special code that follows from the text of an error.
pub(crate) fn facts_in_text(error: &Error) -> Option<ErrorFacts> {
    match error {
        Error::BadRequest(text) => FieldFault::parse(text).facts(),
        Error::Conflict(text) => conflict_facts(text).or_else(|| {
            let field = FieldFault::parse(text).field()?;
            Some(ErrorCode::Conflict.at(&field))
        }),
        _ => None,
    }
}

/// Returns the special code of a refusal by the registry or the tree.
fn conflict_facts(text: &str) -> Option<ErrorFacts> {
    if text.ends_with(" exists already") {
        return Some(ErrorCode::AlreadyExists.into());
    }
    // The errors of the tree begin with a path, which a client has chosen.
    if text.starts_with('/') {
        return None;
    }
    if text.starts_with("the handle ") && text.contains(" is reserved ") {
        return Some(ErrorCode::AlreadyExists.at("handle"));
    }
    if text.starts_with("there is a ") && text.ends_with(" already; change that one") {
        return Some(ErrorCode::LimitReached.beyond(1_u64));
    }
    let count = text.strip_suffix(", the maximum; delete one first")?;
    let limit = count.split(' ').find_map(|word| word.parse::<u64>().ok())?;
    Some(ErrorCode::LimitReached.beyond(limit))
}

/// Splits a text into the number at its start and the rest.
fn split_number(text: &str) -> Option<(u64, &str)> {
    let rest = text.trim_start_matches(|letter: char| letter.is_ascii_digit());
    Some((text.strip_suffix(rest)?.parse().ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_that_only_resemble_a_form_get_no_special_code() {
        for text in [
            "",
            ": ",
            "the body: EOF at line 1",
            "x is no Id: it is a number",
            "ä: missing",
        ] {
            assert_eq!(facts_in_text(&Error::BadRequest(text.to_owned())), None, "{text}");
        }
        for text in [
            "/a exists already is a directory",
            "/has 5, the maximum; delete one first",
        ] {
            assert_eq!(facts_in_text(&Error::Conflict(text.to_owned())), None, "{text}");
        }
    }

    #[test]
    fn only_a_range_at_the_start_of_a_reason_is_a_limit() {
        for (reason, maximum) in [
            ("expected 1 to 64 bytes", Some(64)),
            ("0 is out of range; expected 1 to 900", Some(900)),
            ("must be from 1 to 60, since the history keeps 3 days", Some(60)),
            ("expected a string", None),
            ("expected a number from 1 to 99999999999999999999", None),
            ("line 2: longer than 5 bytes", None),
        ] {
            assert_eq!(
                FieldFault::parse(&format!("a: {reason}")).maximum(),
                maximum,
                "{reason}"
            );
        }
    }
}
