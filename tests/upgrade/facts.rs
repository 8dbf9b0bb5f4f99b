//! Facts: the statements about a reply on which a program can rely, such as `$.items[].id: string`.
//!
//! A version keeps a promise if its reply has all facts of the release. It may have more.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use aws_lc_rs::digest::{SHA256, digest};
use serde_json::Value;

/// Facts of one reply.
pub(crate) type Facts = BTreeSet<String>;

/// Fields whose values depend on the moment, also for stored objects.
const MOMENTARY: [&str; 1] = ["status"];

/// Reply to a step, by any protocol or program.
#[derive(Default)]
pub(crate) struct Observed {
    /// True unless the server or program has refused the step.
    pub(crate) is_success: bool,
    /// Whole reply, for searches and reports.
    pub(crate) text: String,
    /// Fields of the reply, from which a step can save variables.
    pub(crate) json: Value,
    /// Statuses, names and types.
    pub(crate) shape: Facts,
    /// Values, which count only for stored data.
    pub(crate) values: Facts,
}

impl Observed {
    /// Returns true if a fact concerns a field of `status` that is null or empty now, or a part of it.
    pub(crate) fn has_cleared_status(&self, fact: &str) -> bool {
        let place = fact.split_once(": ").map_or(fact, |(place, _)| place);
        place.strip_prefix("$.status.").is_some_and(|place| {
            let steps = place.replace("[]", ".0");
            let mut value = &self.json["status"];
            for step in steps.split('.') {
                match value.pointer(&format!("/{step}")) {
                    Some(part) => value = part,
                    None => break,
                }
            }
            let is_cleared = value.is_null() || value.as_array().is_some_and(Vec::is_empty);
            is_cleared && self.json["status"].is_object()
        })
    }

    /// Returns a successful reply without facts.
    pub(crate) fn success() -> Self {
        Self {
            is_success: true,
            ..Self::default()
        }
    }

    /// Adds a body or an output: JSON, metrics, lines such as `AccessKey: AK_1`, or other bytes.
    pub(crate) fn add_body(&mut self, body: &[u8]) {
        let text = String::from_utf8_lossy(body);
        self.text += &text;
        let documents = serde_json::Deserializer::from_slice(body).into_iter::<Value>();
        let documents: Vec<_> = documents.collect::<Result<_, _>>().unwrap_or_default();
        if let [document] = &documents[..]
            && document.get("openapi").is_some()
        {
            add_operations(document, &mut self.shape);
        } else if documents
            .first()
            .is_some_and(|first| first.is_object() || first.is_array())
        {
            for (line, document) in documents.iter().enumerate() {
                add_shape("$", document, &mut self.shape);
                add_values(&format!("${line}"), document, &mut self.values);
            }
            self.json = documents[0].clone();
        } else if text.ends_with("# EOF\n") {
            add_metrics(&text, &mut self.shape);
        } else {
            self.values.insert(format!("SHA-256 {}", sha256(body)));
            let labelled = text.lines().filter_map(|line| line.split_once(": "));
            for (label, value) in labelled.filter(|(label, _)| is_credential(label)) {
                self.shape.insert(format!("line {label}"));
                self.json[label] = value.into();
            }
        }
    }
}

fn is_credential(label: &str) -> bool {
    ["AssociationKey", "AccessKey", "SecretKey", "OperatorToken"].contains(&label)
}

/// Returns the SHA-256 of bytes in hexadecimal.
pub(crate) fn sha256(bytes: &[u8]) -> String {
    let mut digits = String::new();
    for byte in digest(&SHA256, bytes).as_ref() {
        write!(digits, "{byte:02x}").unwrap();
    }
    digits
}

/// Adds names and types. A field that is null may have any type later.
fn add_shape(place: &str, value: &Value, facts: &mut Facts) {
    facts.insert(place.to_owned());
    let kind = match value {
        Value::Null => return,
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            for item in items {
                add_shape(&format!("{place}[]"), item, facts);
            }
            "array"
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                add_shape(&format!("{place}.{name}"), field, facts);
            }
            "object"
        }
    };
    facts.insert(format!("{place}: {kind}"));
}

fn add_values(place: &str, value: &Value, facts: &mut Facts) {
    match value {
        Value::Array(items) => {
            facts.insert(format!("{place} has {} items", items.len()));
            for (index, item) in items.iter().enumerate() {
                add_values(&format!("{place}[{index}]"), item, facts);
            }
        }
        Value::Object(fields) => {
            let lasting = fields
                .iter()
                .filter(|(name, _)| !MOMENTARY.contains(&name.as_str()));
            lasting.for_each(|(name, field)| add_values(&format!("{place}.{name}"), field, facts));
        }
        _ => drop(facts.insert(format!("{place} = {value}"))),
    }
}

/// Adds names, types and labels of metrics, and the values of labels that are words.
fn add_metrics(text: &str, facts: &mut Facts) {
    for line in text.lines() {
        if line.starts_with("# TYPE ") {
            facts.insert(line.to_owned());
        } else if let Some((name, rest)) = line.split_once(['{', ' '])
            && name != "#"
        {
            facts.insert(name.to_owned());
            let labels = rest.rsplit_once("\"}").map_or("", |(labels, _)| labels);
            for (label, value) in labels.split("\",").filter_map(|pair| pair.split_once("=\"")) {
                facts.insert(format!("{name}{{{label}}}"));
                if value
                    .chars()
                    .all(|letter| letter.is_ascii_lowercase() || letter == '_')
                {
                    facts.insert(format!("{name}{{{label}={value}}}"));
                }
            }
        }
    }
}

/// Adds the operations of an OpenAPI document, with parameters, fields and statuses of success.
fn add_operations(document: &Value, facts: &mut Facts) {
    for (path, item) in entries(&document["paths"]) {
        for (method, operation) in entries(item).filter(|(_, value)| value.get("responses").is_some()) {
            let place = format!("{method} {path}");
            let parameters = items(&item["parameters"]).chain(items(&operation["parameters"]));
            for parameter in parameters {
                facts.insert(format!("{place} takes {}", resolve(document, parameter)["name"]));
            }
            let successes = entries(&operation["responses"]).filter(|(status, _)| status.starts_with('2'));
            let bodies = successes.map(|(status, response)| (status.as_str(), response));
            for (name, body) in bodies.chain(operation.get("requestBody").map(|body| ("request", body))) {
                facts.insert(format!("{place} {name}"));
                for (media_type, content) in entries(&resolve(document, body)["content"]) {
                    let place = format!("{place} {name} {media_type} $");
                    add_schema(document, &place, &content["schema"], facts);
                }
            }
        }
    }
}

fn add_schema(document: &Value, place: &str, schema: &Value, facts: &mut Facts) {
    let schema = resolve(document, schema);
    facts.insert(place.to_owned());
    facts.extend(items(&schema["enum"]).map(|value| format!("{place} = {value}")));
    for (name, property) in entries(&schema["properties"]) {
        add_schema(document, &format!("{place}.{name}"), property, facts);
    }
    if let Some(item) = schema.get("items") {
        add_schema(document, &format!("{place}[]"), item, facts);
    }
    for combination in ["allOf", "anyOf", "oneOf"] {
        items(&schema[combination]).for_each(|part| add_schema(document, place, part, facts));
    }
}

fn resolve<'d>(document: &'d Value, value: &'d Value) -> &'d Value {
    match value["$ref"].as_str() {
        Some(reference) => resolve(document, document.pointer(&reference[1..]).unwrap()),
        None => value,
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// Returns the subcommands and the flags that a text of `--help` lists.
pub(crate) fn parse_help(text: &str) -> (Vec<&str>, Vec<&str>) {
    let (mut commands, mut flags, mut heading) = (Vec::new(), Vec::new(), "");
    for line in text.lines().filter(|line| !line.is_empty()) {
        let mut words = line.split([' ', ',', '[', '=']).filter(|word| !word.is_empty());
        match line.len() - line.trim_start().len() {
            0 => heading = line,
            2 if heading == "Commands:" => commands.extend(words.next().filter(|name| *name != "help")),
            2 | 6 => flags.extend(words.take_while(|word| word.starts_with('-'))),
            _ => {}
        }
    }
    (commands, flags)
}

#[test]
fn only_cleared_fields_of_a_status_excuse_a_fact() {
    let observed = Observed {
        json: serde_json::json!({"status": {"lag": 0, "health": {"owed": null, "faults": []}}}),
        ..Observed::default()
    };
    for (fact, is_cleared) in [
        ("$.status.health.owed: object", true),
        ("$.status.health.owed.count", true),
        ("$.status.health.faults[].cause: string", true),
        ("$.status.health.state", false),
        ("$.status.lag: string", false),
        ("$.name: string", false),
    ] {
        assert_eq!(observed.has_cleared_status(fact), is_cleared, "{fact}");
    }
}
