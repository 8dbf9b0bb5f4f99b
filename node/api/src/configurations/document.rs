//! Structure of a document: sections, which have objects by name.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{Digest, SHA256, digest};
use filegrid_base::error::Error;
use filegrid_common::limits::{CONFIGURATION_NAME_MAX_BYTES, CONFIGURATION_OBJECTS_MAX_COUNT};
use filegrid_common::registry::ResourceKind;
use serde_json::Value;

use super::faults::{Faults, pointer_to};
use super::section::Section;
use crate::resources::Fields;

/// Body of a request.
pub(super) struct Document {
    /// Fields of the objects, by the index of the section and the name.
    pub(super) objects: BTreeMap<(usize, String), Fields>,
    /// Hash of the content, for which spaces and the order of fields do not matter.
    pub(super) hash: Digest,
}

impl Document {
    /// Splits a body into objects, and leaves out the faulty parts.
    pub(super) fn parse(mut body: Value, sections: &[Box<dyn Section>], faults: &mut Faults) -> Self {
        body.sort_all_objects();
        let hash = digest(&SHA256, body.to_string().as_bytes());
        let mut refuse =
            |path: &[&str], reason: String| faults.push(pointer_to(path), Error::BadRequest(reason));
        let mut objects = BTreeMap::new();
        for (section, content) in into_fields(body).unwrap_or_default() {
            let Some(index) = sections.iter().position(|known| known.name() == section) else {
                let known: Vec<_> = sections.iter().map(|known| known.name()).collect();
                refuse(
                    &[&section],
                    format!("unknown section, expected one of {}", known.join(", ")),
                );
                continue;
            };
            let Some(content) = into_fields(content) else {
                refuse(&[&section], "expected an object whose keys are names".to_owned());
                continue;
            };
            for (name, fields) in content {
                let is_name = (1..=CONFIGURATION_NAME_MAX_BYTES).contains(&name.len())
                    && !name.contains(char::is_control);
                match into_fields(fields) {
                    Some(fields) if is_name => drop(objects.insert((index, name), fields)),
                    Some(_) => refuse(
                        &[&section, &name],
                        format!(
                            "expected a name of 1 to {CONFIGURATION_NAME_MAX_BYTES} bytes without control characters"
                        ),
                    ),
                    None => refuse(&[&section, &name], "expected an object".to_owned()),
                }
            }
        }
        if objects.len() > CONFIGURATION_OBJECTS_MAX_COUNT {
            refuse(
                &[],
                format!("the document has more than {CONFIGURATION_OBJECTS_MAX_COUNT} objects; split it"),
            );
            objects.clear();
        }
        Self { objects, hash }
    }
}

pub(super) fn into_fields(value: Value) -> Option<Fields> {
    match value {
        Value::Object(fields) => Some(fields),
        _ => None,
    }
}

/// Calls `replace` for each text that refers to a resource, with its JSON pointer and that kind.
pub(super) fn replace_references(
    object: &mut Value,
    references: &[(&str, ResourceKind)],
    replace: &mut dyn FnMut(&str, ResourceKind, &mut String),
) {
    for (pattern, kind) in references {
        let segments: Vec<_> = pattern.split('/').skip(1).collect();
        visit(object, &segments, "", &mut |pointer, text| {
            replace(pointer, *kind, text)
        });
    }
}

fn visit(value: &mut Value, pattern: &[&str], pointer: &str, found: &mut dyn FnMut(&str, &mut String)) {
    match (pattern.split_first(), value) {
        (None, Value::String(text)) => found(pointer, text),
        (Some((&"*", rest)), Value::Array(items)) => {
            for (index, item) in items.iter_mut().enumerate() {
                visit(item, rest, &format!("{pointer}/{index}"), found);
            }
        }
        (Some((wanted, rest)), Value::Object(fields)) => {
            // The routes ignore the case of names.
            for (name, field) in fields
                .iter_mut()
                .filter(|(name, _)| name.eq_ignore_ascii_case(wanted))
            {
                visit(field, rest, &format!("{pointer}/{name}"), found);
            }
        }
        // The route refuses a value of another type.
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn references_are_found_at_any_index() {
        let mut flow = json!({"To": {"target": "a"}, "steps": [{"keys": ["b", 1]}, {}, {"keys": ["c"]}]});
        let references = [
            ("/to/target", ResourceKind::Target),
            ("/steps/*/keys/*", ResourceKind::Key),
        ];
        replace_references(&mut flow, &references, &mut |pointer, kind, text| {
            *text = format!("{} {text} at {pointer}", kind.name());
        });
        let steps =
            json!([{"keys": ["key b at /steps/0/keys/0", 1]}, {}, {"keys": ["key c at /steps/2/keys/0"]}]);
        assert_eq!(
            flow,
            json!({"To": {"target": "target a at /To/target"}, "steps": steps})
        );
    }
}
