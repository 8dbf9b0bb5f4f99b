//! Assembles the two documents from their files, the kinds of resources and the error codes.
//!
//! A schema or parameter of `operator.json` with `"x-derived": true` is a merge patch of the one with the same name in
//! `openapi.json`. Its `x-also-required` extends the list `required`.
//!
//! A schema with `"x-described-by": "NewX"` takes the descriptions that its fields lack from the fields of `NewX`.

use std::sync::LazyLock;

use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use serde::Serializer as _;
use serde_json::{Value, json};

use super::ordered_json::Json;
use super::parse;
use super::resources::{Audience, add_operations};
use crate::internal;

static CLIENT: LazyLock<Result<Json, String>> = LazyLock::new(|| {
    let mut document: Json = parse("openapi.json", include_str!("openapi.json"))?;
    // A preview has the `Id` in its path.
    let schemas = document.entry(&["components", "schemas"]);
    let mut preview = schemas.entry(&["AccountChange"]).clone();
    preview.remove("required");
    *schemas.entry(&["AccountChangePreview"]) = preview;
    complete(document, Audience::Client, None)
});

static OPERATOR: LazyLock<Result<Json, String>> = LazyLock::new(|| {
    let mut document = parse("operator.json", include_str!("operator.json"))?;
    let client = CLIENT.as_ref().map_err(String::clone)?;
    derive_components(&mut document, client)?;
    complete(document, Audience::Operator, Some(client))
});

/// Returns the OpenAPI document of the REST API, for a server with this URL.
///
/// # Errors
///
/// [`Error::Internal`] if a source of the document is invalid.
pub fn client_document(url: &str) -> Result<Vec<u8>, Error> {
    write(CLIENT.as_ref().map_err(internal)?, url)
}

/// Returns the OpenAPI document of the operator's API.
///
/// # Errors
///
/// As for [`client_document`].
pub fn operator_document() -> Result<Vec<u8>, Error> {
    write(OPERATOR.as_ref().map_err(internal)?, "/")
}

/// Serializes a document with the URL of its server.
fn write(document: &Json, url: &str) -> Result<Vec<u8>, Error> {
    let servers = Json::from(json!([{"url": url}]));
    let fields = document.fields().iter();
    let fields = fields.map(|(name, value)| (name, if name == "servers" { &servers } else { value }));
    let mut serializer = serde_json::Serializer::new(Vec::new());
    (&mut serializer).collect_map(fields).map_err(internal)?;
    Ok(serializer.into_inner())
}

/// Adds the parts that both documents get.
fn complete(mut document: Json, audience: Audience, client: Option<&Json>) -> Result<Json, String> {
    *document.entry(&["info", "version"]) = json!(env!("CARGO_PKG_VERSION")).into();
    let mut shared: Json = parse("shared_schemas.json", include_str!("shared_schemas.json"))?;
    let schemas = document.entry(&["components", "schemas"]);
    shared.fields_mut().append(schemas.fields_mut());
    *schemas = shared;
    inherit_descriptions(schemas, client)?;
    // An `enum` would make generated clients refuse the codes of later versions.
    let codes = document.entry(&["components", "responses", "Error", "x-codes"]);
    for code in ErrorCode::ALL {
        *codes.entry(&[code.name()]) = json!({"status": code.status(), "description": code.meaning()}).into();
    }
    add_operations(&mut document, audience)?;
    Ok(document)
}

/// Replaces the derived components of the operator's document by their results.
fn derive_components(document: &mut Json, client: &Json) -> Result<(), String> {
    for (section, components) in document.entry(&["components"]).fields_mut() {
        for (name, component) in components.fields_mut() {
            if component.remove("x-derived").is_none() {
                continue;
            }
            let original = client.get(&["components", section.as_str(), name.as_str()]);
            let mut derived = original
                .ok_or_else(|| format!("openapi.json lacks {name}"))?
                .clone();
            if let Some(Json::Array(further)) = component.remove("x-also-required")
                && let Json::Array(required) = derived.entry(&["required"])
            {
                required.extend(further);
            }
            derived.merge(component.clone());
            *component = derived;
        }
    }
    Ok(())
}

/// Copies the descriptions of fields into the schemas that have `x-described-by`.
///
/// The operator's document prefers the source in the `client` document. Field names ignore case, because the requests
/// of `/ftpaccounts` capitalize them.
fn inherit_descriptions(schemas: &mut Json, client: Option<&Json>) -> Result<(), String> {
    let own = schemas.clone();
    for (name, schema) in schemas.fields_mut() {
        let Some(Json::Scalar(Value::String(source))) = schema.remove("x-described-by") else {
            continue;
        };
        let originals = client
            .and_then(|client| client.get(&["components", "schemas", &source, "properties"]))
            .or_else(|| own.get(&[&source, "properties"]))
            .ok_or_else(|| format!("cannot describe {name}: there is no schema {source} with fields"))?;
        for (field_name, field) in schema.entry(&["properties"]).fields_mut() {
            let mut originals = originals.fields().iter();
            if field.get(&["description"]).is_none()
                && let Some((_, original)) =
                    originals.find(|(other, _)| other.eq_ignore_ascii_case(field_name))
                && let Some(description) = original.get(&["description"])
            {
                *field.entry(&["description"]) = description.clone();
            }
        }
    }
    Ok(())
}
