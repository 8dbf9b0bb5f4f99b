//! Contract with clients: compares responses and webhook messages with the OpenAPI documents.
//!
//! Here an object may only have the fields that its schema lists. So the documents cannot lack one.

use std::collections::HashMap;
use std::sync::{LazyLock, OnceLock};

use filegrid_api::{client_document, operator_document};
use jsonschema::{Registry, Validator};
use serde_json::{Value, json};

use crate::connection::Response;

/// URI under which the schemas refer to each other. Nothing requests it.
const URI: &str = "https://filegrid.example/openapi.json";
/// Longer bodies are lists with the same entries as shorter ones, and would slow down the tests.
const BODY_MAX_BYTES: usize = 256 << 10;

static CONTRACT: LazyLock<Contract> = LazyLock::new(|| Contract::load(&client_document("/").unwrap()));
static OPERATOR_CONTRACT: LazyLock<Contract> =
    LazyLock::new(|| Contract::load(&operator_document().unwrap()));

struct Contract {
    document: Value,
    registry: Registry<'static>,
    /// Validators of the named schemas. A test needs few of them, so each is compiled at its first use.
    schemas: HashMap<String, OnceLock<Validator>>,
}

impl Contract {
    fn load(document: &[u8]) -> Self {
        let mut document: Value = serde_json::from_slice(document).unwrap();
        forbid_other_fields(&mut document["components"]["schemas"]);
        // Schemas refer only to each other, so the registry needs no other part of the document.
        let named = &document["components"]["schemas"];
        let registry = Registry::new().add(URI, json!({"components": {"schemas": named}}));
        let names = named.as_object().unwrap().keys();
        Self {
            registry: registry.unwrap().prepare().unwrap(),
            schemas: names.map(|name| (name.clone(), OnceLock::new())).collect(),
            document,
        }
    }

    /// Returns the validator of a named schema.
    fn validator(&self, name: &str) -> &Validator {
        self.schemas[name].get_or_init(|| {
            let schema = json!({"$ref": format!("{URI}#/components/schemas/{name}")});
            let options = jsonschema::options().with_registry(&self.registry);
            options.should_validate_formats(true).build(&schema).unwrap()
        })
    }

    /// Follows a reference inside the document.
    fn resolve<'c>(&'c self, value: &'c Value) -> &'c Value {
        match value["$ref"].as_str() {
            Some(reference) => self
                .document
                .pointer(reference.strip_prefix('#').unwrap())
                .unwrap(),
            None => value,
        }
    }

    /// Returns the operation of a request. That of `GET` also describes `HEAD`.
    fn operation(&self, method: &str, path: &str) -> Option<&Value> {
        let segments: Vec<_> = path.strip_suffix('/').unwrap_or(path).split('/').collect();
        let has_path = |known: &str| {
            let known: Vec<_> = known.split('/').collect();
            let mut pairs = known.iter().zip(&segments);
            known.len() == segments.len()
                && pairs.all(|(known, segment)| known.starts_with('{') || known == segment)
        };
        let mut paths = self.document["paths"].as_object()?.iter();
        let (_, item) = paths.find(|(known, _)| has_path(known))?;
        let own = item.get(method.to_lowercase());
        own.or_else(|| item.get("get").filter(|_| method == "HEAD"))
    }

    /// Asserts that a value matches the schema to which `reference` refers. Ignores schemas without a name.
    #[track_caller]
    fn check(&self, reference: &Value, value: &Value, source: &str) {
        let Some(reference) = reference["$ref"].as_str() else {
            return;
        };
        let name = reference.rsplit('/').next().unwrap();
        let errors = self.validator(name).iter_errors(value);
        let errors: Vec<_> = errors
            .map(|error| format!("{}: {error}", error.instance_path()))
            .collect();
        assert!(errors.is_empty(), "{source} does not match {name}: {errors:#?}");
    }
}

/// Forbids the fields that a schema does not list, also in inner schemas.
fn forbid_other_fields(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            if fields.contains_key("properties") {
                fields.entry("additionalProperties").or_insert(false.into());
            }
            fields.values_mut().for_each(forbid_other_fields);
        }
        Value::Array(items) => items.iter_mut().for_each(forbid_other_fields),
        _ => {}
    }
}

/// Asserts that the document describes the response to a request.
///
/// Ignores requests that the document does not have.
#[track_caller]
pub fn check_response(method: &str, path: &str, response: &Response) {
    let is_for_operators = path.starts_with("/admin/");
    let contract = if is_for_operators {
        &OPERATOR_CONTRACT
    } else {
        &CONTRACT
    };
    let Some(operation) = contract.operation(method, path) else {
        return;
    };
    let status = response.status.to_string();
    let source = format!("the response {status} to {method} {path}");
    let described = operation["responses"].get(&status).unwrap_or_else(|| {
        let general = &contract.document["components"]["responses"]["Error"]["x-statuses"];
        assert!(general.get(&status).is_some(), "the document lacks {source}");
        &operation["responses"]["default"]
    });
    let described = contract.resolve(described);
    for (name, header) in described["headers"].as_object().into_iter().flatten() {
        let is_required = contract.resolve(header)["required"] == true;
        let is_missing = response.field(&name.to_lowercase()).is_none();
        assert!(!is_required || !is_missing, "{source} lacks the header {name}");
    }
    let media_type = response.field("content-type").unwrap_or_default();
    let media_type = media_type.split(';').next().unwrap_or_default();
    if media_type.is_empty() && response.body.is_empty() {
        return;
    }
    let content = &described["content"];
    let media = content.get(media_type).or_else(|| content.get("*/*"));
    let media = media.unwrap_or_else(|| panic!("the document lacks the type {media_type:?} of {source}"));
    let is_described = media["schema"]["$ref"].is_string() && media_type.ends_with("json");
    if is_described && response.body.len() <= BODY_MAX_BYTES {
        // The type NDJSON has one value a line, the others have one.
        let values = serde_json::Deserializer::from_slice(&response.body).into_iter::<Value>();
        values.for_each(|value| contract.check(&media["schema"], &value.unwrap(), &source));
    }
}

/// Asserts that the document describes a message that a webhook has received.
#[track_caller]
pub fn check_message(message: &Value) {
    let webhooks = &CONTRACT.document["webhooks"];
    let kind = message["type"].as_str().unwrap();
    let other = if message.get("sequence").is_some() {
        "event"
    } else {
        "activity"
    };
    let webhook = webhooks.get(kind).unwrap_or(&webhooks[other]);
    let content = &webhook["post"]["requestBody"]["content"];
    CONTRACT.check(&content["application/json"]["schema"], message, kind);
}

/// Asserts that all schemas compile and that the examples match them. Returns the number of examples.
pub fn check_examples() -> usize {
    fn check_below(contract: &Contract, value: &Value, path: &str) -> usize {
        let own = value.get("example").map_or(0, |example| {
            contract.check(&value["schema"], example, path);
            1
        });
        let children: Vec<(String, &Value)> = match value {
            Value::Object(fields) => fields.iter().map(|(name, child)| (name.clone(), child)).collect(),
            Value::Array(items) => items.iter().map(|child| ("…".to_owned(), child)).collect(),
            _ => Vec::new(),
        };
        let counts = children
            .iter()
            .map(|(name, child)| check_below(contract, child, &format!("{path}/{name}")));
        own + counts.sum::<usize>()
    }
    let documents = [&CONTRACT, &OPERATOR_CONTRACT];
    for contract in documents {
        for name in contract.schemas.keys() {
            contract.validator(name);
        }
    }
    documents
        .iter()
        .map(|contract| check_below(contract, &contract.document, ""))
        .sum()
}
