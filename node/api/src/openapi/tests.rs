//! Compares the document with the code.

use std::collections::{BTreeMap, BTreeSet};

use filegrid_base::error_code::ErrorCode;
use filegrid_http::problem::reason;
use serde_json::Value;

use super::*;
use crate::admin;
use crate::limits::{ADMIN_PAGE_MAX_COUNT, ENTRIES_PAGE_MAX_COUNT, EVENTS_WAIT_MAX_S, LINK_LIFETIME_MAX_S};
use crate::router::{Handler, Route};
use crate::routes::ROUTES;

/// Scopes of which a request needs one (`None` for a route without a token), and query parameters.
type Facts = (Option<BTreeSet<String>>, BTreeSet<String>);

fn parsed() -> Value {
    serde_json::from_slice(&client_document("https://files.example.com").unwrap()).unwrap()
}

fn parsed_for_operators() -> Value {
    serde_json::from_slice(&operator_document().unwrap()).unwrap()
}

/// Follows a reference inside the document.
fn resolve<'d>(root: &'d Value, value: &'d Value) -> &'d Value {
    match value["$ref"].as_str() {
        Some(reference) => root.pointer(&reference[1..]).expect(reference),
        None => value,
    }
}

/// Returns the operations of the document by method and path.
fn documented(root: &Value) -> BTreeMap<String, Facts> {
    let mut operations = BTreeMap::new();
    for (path, item) in root["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            if method == "parameters" {
                continue;
            }
            let alternatives = operation["security"].as_array().unwrap();
            // The router checks the first scope of each alternative, and the handler the others.
            let scopes = alternatives.iter().filter_map(|one| one["token"][0].as_str());
            let scopes: Option<BTreeSet<_>> =
                (!alternatives.is_empty()).then(|| scopes.map(str::to_owned).collect());
            let lists = [&item["parameters"], &operation["parameters"]];
            let parameters = lists.into_iter().filter_map(Value::as_array).flatten();
            let query = parameters
                .map(|parameter| resolve(root, parameter))
                .filter(|parameter| parameter["in"] == "query")
                .map(|parameter| parameter["name"].as_str().unwrap().to_owned());
            let name = format!("{} {path}", method.to_uppercase());
            operations.insert(name, (scopes, query.collect()));
        }
    }
    operations
}

/// Returns the operations of a table of routes by method and path.
fn routed<S: 'static>(routes: &[Route<S>]) -> BTreeMap<String, Facts> {
    let mut operations = BTreeMap::new();
    for route in routes {
        let methods: Vec<_> = route.methods.split(", ").collect();
        // The document tells once that each GET also accepts HEAD.
        let methods = methods
            .iter()
            .filter(|method| **method != "HEAD" || !methods.contains(&"GET"));
        let scopes: Option<BTreeSet<_>> = match route.handler {
            Handler::Open(_) => None,
            Handler::User(_) => Some(
                route
                    .rules
                    .scopes
                    .iter()
                    .map(|scope| scope.name().to_owned())
                    .collect(),
            ),
        };
        let named = route.rules.query.names();
        let query: BTreeSet<_> = named.iter().map(|name| (*name).to_owned()).collect();
        for method in methods {
            operations.insert(
                format!("{method} {}", route.path),
                (scopes.clone(), query.clone()),
            );
        }
    }
    operations
}

#[test]
fn the_document_has_the_routes_with_their_scopes_and_parameters() {
    assert_eq!(documented(&parsed()), routed(&ROUTES));
}

#[test]
fn the_document_for_operators_has_their_routes_and_parameters() {
    let mut routes = routed(&admin::OPERATOR_ROUTES);
    for (name, (scopes, query)) in &mut routes {
        // These routes need the operator's token, but those that give one out.
        *scopes = (name.contains(" /admin/") && !name.contains(" /admin/oidc")).then(BTreeSet::new);
        // Older names of parameters still work.
        query.retain(|name| name.starts_with(char::is_lowercase));
    }
    assert_eq!(documented(&parsed_for_operators()), routes);
}

#[test]
fn the_document_names_this_server() {
    let document = parsed();
    assert_eq!(document["info"]["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(document["servers"][0]["url"], "https://files.example.com");
}

#[test]
fn the_document_has_the_limits_of_the_code() {
    let (document, schemas) = (parsed(), "/components/schemas");
    let wait = document["paths"]["/events"]["get"]["parameters"]
        .as_array()
        .unwrap();
    let wait = wait.iter().find(|parameter| parameter["name"] == "wait").unwrap();
    assert_eq!(wait["schema"]["maximum"], EVENTS_WAIT_MAX_S);
    let limit = document.pointer(&format!("{schemas}/EntriesRequest/properties/limit/maximum"));
    assert_eq!(limit.unwrap(), ENTRIES_PAGE_MAX_COUNT);
    let operators = parsed_for_operators();
    let limit = operators.pointer("/components/parameters/Limit/schema/maximum");
    assert_eq!(limit.unwrap(), ADMIN_PAGE_MAX_COUNT);
    let lifetime = document.pointer(&format!("{schemas}/NewLink/properties/expiresIn/maximum"));
    assert_eq!(lifetime.unwrap(), LINK_LIFETIME_MAX_S);
}

#[test]
fn the_statuses_of_the_document_exist() {
    for document in [parsed(), parsed_for_operators()] {
        let general = document["components"]["responses"]["Error"]["x-statuses"]
            .as_object()
            .unwrap();
        let paths = document["paths"].as_object().unwrap().values();
        let operations = paths.flat_map(|item| item.as_object().unwrap().values());
        let responses = operations.filter_map(|operation| operation["responses"].as_object());
        let statuses = responses.flat_map(|responses| responses.keys().filter(|status| *status != "default"));
        for status in general.keys().chain(statuses) {
            assert_ne!(reason(status.parse().unwrap()), "", "{status}");
        }
    }
}

#[test]
fn the_documents_and_the_manual_list_the_error_codes() {
    let manual = include_str!("../../../../docs/api/errors.md");
    let (_, table) = manual
        .split_once("| code | status | meaning |\n|---|---|---|\n")
        .unwrap();
    let listed: Vec<_> = table.lines().take_while(|line| !line.is_empty()).collect();
    let row = |code: &ErrorCode| format!("| `{}` | {} | {} |", code.name(), code.status(), code.meaning());
    assert_eq!(listed, ErrorCode::ALL.iter().map(row).collect::<Vec<_>>());
    for document in [parsed(), parsed_for_operators()] {
        let codes = &document["components"]["responses"]["Error"]["x-codes"];
        assert_eq!(codes.as_object().unwrap().len(), ErrorCode::ALL.len());
        for code in ErrorCode::ALL {
            assert_eq!(codes[code.name()]["status"], code.status());
            assert_ne!(reason(code.status()), "");
        }
    }
}

#[test]
fn each_reference_has_a_target() {
    fn check(root: &Value, value: &Value) {
        assert!(resolve(root, value).get("x-derived").is_none());
        let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
        for child in fields.chain(value.as_array().into_iter().flatten()) {
            check(root, child);
        }
    }
    for document in [parsed(), parsed_for_operators()] {
        check(&document, &document);
    }
}

#[test]
fn fields_inherit_the_descriptions_that_they_lack() {
    let (client, operator) = (parsed(), parsed_for_operators());
    let text = |document: &Value, schema: &str, field: &str| {
        let field = &document["components"]["schemas"][schema]["properties"][field];
        field["description"].as_str().unwrap().to_owned()
    };
    let prefix = text(&client, "NewMirror", "prefix");
    assert_eq!(text(&client, "MirrorChange", "prefix"), prefix);
    assert_eq!(text(&operator, "Mirror", "prefix"), prefix);
    assert_eq!(
        text(&operator, "NewAccount", "email"),
        text(&client, "NewAccount", "Email")
    );
    assert_ne!(
        text(&client, "Share", "paths"),
        text(&client, "NewShare", "paths")
    );
    for document in [client, operator] {
        assert!(!document.to_string().contains("x-described-by"));
    }
}

#[test]
fn the_document_keeps_the_order_of_its_sources() {
    let text = String::from_utf8(client_document("/").unwrap()).unwrap();
    let paths = [
        "/apiaccess/auth",
        "/api/upload",
        "/flows",
        "/flows/{id}",
        "/flows/{id}/run",
        "/docs",
    ];
    assert!(text.find(r#""/shares":{"#).unwrap() < text.find(r#""/s/{share}":{"#).unwrap());
    assert!(
        paths
            .map(|path| text.find(&format!("\"{path}\":{{")).unwrap())
            .is_sorted()
    );
}

#[test]
fn the_page_has_its_style_and_script() {
    assert!(PAGE.contains(STYLE) && PAGE.contains(SCRIPT));
    // The end of an element inside its text would end it there.
    assert!(!STYLE.contains("</") && !SCRIPT.contains("</"));
}
