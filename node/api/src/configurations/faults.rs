//! Faults of a document, each with its JSON pointer (RFC 6901).
//!
//! The errors of the objects' routes begin with the name of their field, from which the pointer follows.

use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_http::error_wording::{BODY, FieldFault};
use filegrid_http::exchange::Exchange;
use serde::Serialize;
use serde_json::Value;

use crate::Api;
use crate::resources::Fields;
use crate::response::problem_with_errors;

/// Faults that a response lists. A document could have hundreds of thousands.
const FAULTS_MAX_COUNT: usize = 2000;
/// Longest pointer in the summary, which reaches the log.
const SUMMARY_POINTER_MAX_BYTES: usize = 200;

#[derive(Serialize, PartialEq)]
struct Fault {
    pointer: String,
    detail: String,
}

/// Faults that were found so far.
#[derive(Default)]
pub(super) struct Faults {
    invalid: Vec<Fault>,
    conflicts: Vec<Fault>,
    /// First error that says nothing about the document, or that hides its faults from the caller.
    fatal: Option<Error>,
}

/// Response to a faulty document.
pub(super) struct Refusal {
    error: Error,
    faults: Vec<Fault>,
}

impl Faults {
    /// Notes an error at a place of the document.
    pub(super) fn push(&mut self, pointer: String, error: Error) {
        let is_full = |faults: &Vec<Fault>| faults.len() >= FAULTS_MAX_COUNT;
        let detail = error.to_string();
        match error.plain() {
            Error::BadRequest(_) if is_full(&self.invalid) => {}
            Error::Conflict(_) | Error::NotFound(_) if is_full(&self.conflicts) => {}
            Error::BadRequest(_) => self.invalid.push(Fault { pointer, detail }),
            Error::Conflict(_) | Error::NotFound(_) => self.conflicts.push(Fault { pointer, detail }),
            Error::Forbidden(_) => {
                let facts = error.facts().unwrap_or(ErrorCode::Forbidden.into());
                self.fatal
                    .get_or_insert(Error::Forbidden(format!("{pointer}: {detail}")).with(facts));
            }
            _ => drop(self.fatal.get_or_insert(error)),
        }
    }

    /// Notes an error of the object at `pointer`, at the field that it names.
    pub(super) fn push_in(&mut self, pointer: &str, fields: &Fields, error: Error) {
        let (text, variant): (_, fn(String) -> Error) = match error.plain() {
            Error::BadRequest(text) => (text, Error::BadRequest),
            Error::Conflict(text) => (text, Error::Conflict),
            _ => return self.push(pointer.to_owned(), error),
        };
        let (path, detail) = locate(text, fields);
        let path: Vec<_> = path.iter().map(String::as_str).collect();
        self.push(
            format!("{pointer}{}", pointer_to(&path)),
            variant(detail.to_owned()),
        );
    }

    /// Returns true if further checks are pointless.
    pub(super) fn is_fatal(&self) -> bool {
        self.fatal.is_some()
    }

    /// Removes the faults that name a faulty object by its ID: they follow from its own.
    pub(super) fn drop_consequences_of(&mut self, pointer: &str, id: &str) {
        let is_own = |fault: &Fault| {
            fault
                .pointer
                .strip_prefix(pointer)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        // An object that was left out for such a consequence has no fault of its own, and causes no others.
        if self.invalid.iter().chain(&self.conflicts).any(is_own) {
            self.invalid
                .retain(|fault| is_own(fault) || !fault.detail.contains(id));
        }
    }

    /// Replaces the ID of an object by its name. A new object gets another ID in each request.
    pub(super) fn name_object(&mut self, id: &str, name: &str) {
        for fault in self.invalid.iter_mut().chain(&mut self.conflicts) {
            if fault.detail.contains(id) {
                fault.detail = fault.detail.replace(id, name);
            }
        }
    }

    /// Returns the response; `None` without faults. Conflicts count only in a valid document.
    pub(super) fn into_refusal(self) -> Option<Refusal> {
        if let Some(error) = self.fatal {
            let faults = Vec::new();
            return Some(Refusal { error, faults });
        }
        let (mut faults, error): (_, fn(String) -> Error) = if self.invalid.is_empty() {
            (self.conflicts, Error::Conflict)
        } else {
            (self.invalid, Error::BadRequest)
        };
        faults.sort_by(|a, b| a.pointer.cmp(&b.pointer));
        faults.dedup();
        let Fault { pointer, detail } = faults.first()?;
        let pointer = pointer.get(..pointer.floor_char_boundary(SUMMARY_POINTER_MAX_BYTES))?;
        let error = error(match faults.len() {
            1 if pointer.is_empty() => detail.clone(),
            1 => format!("{pointer}: {detail}"),
            count => format!("the document has {count} faults, the first at {pointer}: {detail}"),
        });
        Some(Refusal { error, faults })
    }
}

impl Refusal {
    /// Sends the usual problem, with the faults in `errors`.
    pub(super) async fn send(self, api: &Api, exchange: &mut Exchange) -> Result<(), Error> {
        let response = problem_with_errors(exchange, self.error, &self.faults)?;
        api.send_problem(exchange, response).await
    }
}

/// Returns the JSON pointer of a path.
pub(super) fn pointer_to(path: &[&str]) -> String {
    let escaped = path.iter().map(|name| name.replace('~', "~0").replace('/', "~1"));
    escaped.flat_map(|name| ["/".to_owned(), name]).collect()
}

/// Returns the field that the parser has refused. Such a fault does not depend on other fields.
pub(super) fn unparsed_field(error: &Error, fields: &Fields) -> Option<String> {
    let Error::BadRequest(text) = error.plain() else {
        return None;
    };
    let (path, _) = locate(text, fields);
    let name = path.into_iter().next();
    name.filter(|name| text.starts_with(BODY) && fields.contains_key(name))
}

/// Splits an error into the path of its field, as the document spells it, and the reason.
fn locate<'t>(text: &'t str, fields: &Fields) -> (Vec<String>, &'t str) {
    let FieldFault { path, name, reason } = FieldFault::parse(text);
    let segments = path.split(['.', '[', ']']).chain(name);
    let (mut found, mut object, mut list) = (Vec::new(), Some(fields), None::<&Vec<Value>>);
    for segment in segments.filter(|segment| !segment.is_empty()) {
        let field =
            object.and_then(|object| object.iter().find(|(name, _)| name.eq_ignore_ascii_case(segment)));
        let item = list.and_then(|list| list.get(segment.parse::<usize>().ok()?));
        // Errors of accounts begin their fields with a capital.
        let mut missing = segment.to_owned();
        if let Some(first) = missing.get_mut(..1) {
            first.make_ascii_lowercase();
        }
        found.push(field.map_or(missing, |(name, _)| name.clone()));
        let value = field.map(|(_, value)| value).or(item);
        (object, list) = (value.and_then(Value::as_object), value.and_then(Value::as_array));
    }
    (found, reason)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_of_routes_lead_to_their_fields() {
        let object = json!({"CHROOT": 1, "steps": [{}, {"Keys": []}], "to": {}, "colour": 1});
        for (text, path, reason) in [
            ("Chroot: too long", "CHROOT", "too long"),
            ("the body: steps[1].keys: empty", "steps 1 Keys", "empty"),
            (
                "the body: missing field `AccessRights`",
                "accessRights",
                "missing field `AccessRights`",
            ),
            (
                "the body: to: missing field `path`",
                "to path",
                "missing field `path`",
            ),
            (
                "the body: unknown field colour, expected a",
                "colour",
                "unknown field colour, expected a",
            ),
            (
                "the body: unknown field …, expected a",
                "",
                "unknown field …, expected a",
            ),
            ("it cannot work: never", "", "it cannot work: never"),
        ] {
            let found = locate(text, object.as_object().unwrap());
            assert_eq!((found.0.join(" ").as_str(), found.1), (path, reason));
        }
    }

    #[test]
    fn pointers_escape_names() {
        assert_eq!(pointer_to(&["accounts", "a/b~"]), "/accounts/a~1b~0");
    }
}
