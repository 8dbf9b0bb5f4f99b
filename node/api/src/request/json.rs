//! Parser of the JSON in requests.
//!
//! Its errors name the field, and quote no value: they reach the log, and any value may be a password.
//!
//! `serde_json` parses all bodies. `simd-json` must copy each of them, and is slower for small and large ones.

use std::io::Write as _;

use filegrid_base::error::Error;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_path_to_error::{Path, Segment};

use super::field_names::{normalize, string_bytes};

/// Longest name that an error shows. Keys and tokens are longer.
const SHOWN_NAME_MAX_BYTES: usize = 32;
/// First number from which a float does not hold all whole ones.
const EXACT_END: f64 = (1_u64 << 53) as f64;

/// Parses a JSON object of a client. `subject` begins the errors, such as `the body`.
///
/// Field names ignore case, and a whole number may have a decimal point.
pub(crate) fn parse<T: DeserializeOwned>(subject: &str, json: &mut [u8]) -> Result<T, Error> {
    normalize::<T>(json);
    match serde_json::from_slice(json) {
        Ok(value) => Ok(value),
        // The second pass is slower, so only requests that need it get it.
        Err(error) if error.is_data() => parse_exactly(subject, json),
        Err(error) => Err(refusal(subject, None, &error)),
    }
}

/// Works like [`parse`], but keeps the case of names, and rewrites the numbers first.
pub(crate) fn parse_exactly<T: DeserializeOwned>(subject: &str, json: &[u8]) -> Result<T, Error> {
    let json = with_whole_numbers(json);
    let mut parser = serde_json::Deserializer::from_slice(&json);
    let value = serde_path_to_error::deserialize(&mut parser)
        .map_err(|error| refusal(subject, Some(error.path()), error.inner()))?;
    parser.end().map_err(|error| refusal(subject, None, &error))?;
    Ok(value)
}

/// Converts a part of a parsed body.
pub(crate) fn convert<T: DeserializeOwned>(value: Value) -> Result<T, Error> {
    serde_path_to_error::deserialize(value)
        .map_err(|error| refusal("the body", Some(error.path()), error.inner()))
}

/// Returns the name of a field or parameter for an error; `…` unless it is short and looks like a name.
///
/// A client that confuses two formats sends its values as names.
pub(crate) fn shown_name(name: &str) -> &str {
    let is_name = name.len() <= SHOWN_NAME_MAX_BYTES
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_-.[]".contains(&byte));
    if is_name { name } else { "…" }
}

fn refusal(subject: &str, path: Option<&Path>, error: &serde_json::Error) -> Error {
    let text = error.to_string();
    // Errors of syntax have fixed texts, and their position.
    if !error.is_data() {
        return Error::BadRequest(format!("{subject}: {text}"));
    }
    let position = format!(" at line {} column {}", error.line(), error.column());
    let cause = without_values(text.strip_suffix(&position).unwrap_or(&text));
    let mut field = String::new();
    for segment in path.into_iter().flatten() {
        match segment {
            Segment::Seq { index } => field += &format!("[{index}]"),
            Segment::Map { key } => field += &format!(".{}", shown_name(key)),
            Segment::Enum { .. } | Segment::Unknown => {}
        }
    }
    Error::BadRequest(match field.strip_prefix('.') {
        Some(field) if !cause.starts_with("unknown field") => format!("{subject}: {field}: {cause}"),
        _ => format!("{subject}: {cause}"),
    })
}

/// Returns the parts of serde's message that come from the program; none of an unknown one.
fn without_values(message: &str) -> String {
    if ["expected ", "missing field ", "duplicate field "]
        .iter()
        .any(|own| message.starts_with(own))
    {
        return message.to_owned();
    }
    if let Some(name) = message.strip_prefix("unknown scope ") {
        return format!("unknown scope {}", shown_name(name));
    }
    // The client's text comes first, and may contain the separator too.
    let (found, expected) = match message.strip_suffix(", there are no fields") {
        Some(found) => (found, "no fields"),
        None => message.rsplit_once(", expected ").unwrap_or_default(),
    };
    if let Some(name) = found
        .strip_prefix("unknown field `")
        .and_then(|name| name.strip_suffix('`'))
    {
        return format!("unknown field `{}`, expected {expected}", shown_name(name));
    }
    if [
        "invalid type: ",
        "invalid value: ",
        "invalid length ",
        "unknown variant ",
    ]
    .iter()
    .any(|kind| found.starts_with(kind))
    {
        return format!("expected {}", in_words(expected));
    }
    "the value is not valid".to_owned()
}

/// Replaces the name of a Rust type by its meaning.
fn in_words(expected: &str) -> &str {
    match expected {
        "i64" => "a whole number",
        "u64" => "a whole number from 0 on",
        "u32" => "a whole number from 0 to 4294967295",
        "u16" => "a whole number from 0 to 65535",
        other => other,
    }
}

/// Rewrites whole numbers such as `600.0` and `1.7E12` as integers. Many languages have only floats.
fn with_whole_numbers(mut json: &[u8]) -> Vec<u8> {
    let mut rewritten = Vec::with_capacity(json.len());
    while let Some((first, tail)) = json.split_first() {
        let is_number = matches!(first, b'-' | b'0'..=b'9');
        let length = match first {
            b'"' => string_bytes(tail) + 2,
            _ if is_number => json
                .iter()
                .take_while(|byte| b"0123456789+-.eE".contains(byte))
                .count(),
            _ => 1,
        };
        let (token, rest) = json.split_at(length.min(json.len()));
        match is_number.then(|| whole_float(token)).flatten() {
            // Writing to a vector does not fail.
            Some(number) => drop(write!(rewritten, "{number}")),
            None => rewritten.extend_from_slice(token),
        }
        json = rest;
    }
    rewritten
}

fn whole_float(token: &[u8]) -> Option<i64> {
    let number: serde_json::Number = serde_json::from_slice(token).ok()?;
    let float = number.as_f64().filter(|_| number.is_f64())?;
    (float.fract() == 0.0 && float.abs() < EXACT_END).then_some(float as i64)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::Deserialize;

    use super::*;
    use crate::request::body;

    #[derive(Debug, Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    #[allow(dead_code, reason = "only the errors matter")]
    struct Example {
        text: String,
        times: Vec<i64>,
        kind: Option<Kind>,
        id: Option<uuid::Uuid>,
        #[serde(deserialize_with = "body::optional_number")]
        count: Option<u64>,
        #[serde(deserialize_with = "body::flag")]
        flag: Option<bool>,
    }

    #[derive(Debug, Deserialize)]
    enum Kind {
        One,
    }

    fn read(json: &str) -> Result<Example, String> {
        parse("body", &mut json.as_bytes().to_vec()).map_err(|error| error.to_string())
    }

    #[test]
    fn whole_numbers_may_have_a_decimal_point() {
        let example = read(r#"{"text":"\"1.0","times":[600.0,-2.00,1.7982E12,7],"count":5.0}"#).unwrap();
        assert_eq!(example.times, [600, -2, 1_798_200_000_000, 7]);
        assert_eq!((example.text.as_str(), example.count), ("\"1.0", Some(5)));
    }

    #[test]
    fn errors_name_the_field() {
        for (json, expected) in [
            (r#"{"times":[1,1.5]}"#, "body: times[1]: expected a whole number"),
            (r#"{"times":[1e300]}"#, "body: times[0]: expected a whole number"),
            (r#"{"TEXT":1234}"#, "body: text: expected a string"),
            (r#"{"kind":"Two"}"#, "body: kind: expected `One`"),
            (r#"{"Path":1}"#, "body: unknown field `Path`, expected one of"),
            (r#"{"count":1.0} x"#, "body: trailing characters"),
        ] {
            let error = read(json).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    proptest! {
        #[test]
        fn no_error_quotes_a_value(
            name in "text|times|kind|id|count|flag|\\{4711|a, expected 4711|x{33}4711",
            value in r#"4711|4711\.5|"(`?, expected |expected )?x4711"|\["4711"\]|\{"=4711":1\}"#,
        ) {
            if let Err(error) = read(&format!(r#"{{"{name}":{value}}}"#)) {
                prop_assert!(!error.contains("4711"), "{}", error);
            }
        }
    }
}
