//! Generates the tables of fields, parameters and routes in `docs/api` from the OpenAPI documents.
//!
//! The test fails if a table is outdated. With `FILEGRID_UPDATE_DOCS=1` it rewrites the pages. A table stands between
//! one of these markers and its end, such as `<!-- /fields -->`:
//!
//! - `<!-- fields NewTarget host port -->` shows these fields of a schema. Without names, the table shows all fields
//!   that no other marker of the page names. `JobHealth.faults` is the schema of a field, or of its items.
//! - `<!-- parameters get /events -->` shows the query parameters of an operation.
//! - `<!-- routes /bin /bin/* -->` shows the operations of these paths. The table leaves out the scopes that all of
//!   them need, so the page must state those.
//!
//! Descriptions cannot link to the manual, because `/docs` shows them too. So add links to the table itself: a row
//! keeps each link for as long as it contains the linked words.

use std::collections::HashMap;
use std::fmt;

use filegrid_harness::Server;
use filegrid_harness::scripts::{check_tables, folder};
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Cells of a table, whose first row is the header.
type Rows = Vec<Vec<String>>;

/// Members of a JSON object in their order, which [`Value`] loses.
struct Ordered<T>(Vec<(String, T)>);

impl<T> Default for Ordered<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T> Ordered<T> {
    fn get(&self, wanted: &str) -> Option<&T> {
        let found = self.0.iter().find(|(name, _)| name == wanted);
        found.map(|(_, value)| value)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Ordered<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Ordered<T> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Self, A::Error> {
        while let Some(member) = object.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

#[derive(Deserialize)]
struct Document {
    paths: Ordered<Ordered<Value>>,
    components: Components,
}

#[derive(Deserialize)]
struct Components {
    schemas: HashMap<String, Schema>,
    parameters: HashMap<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Schema {
    #[serde(rename = "$ref")]
    reference: Option<String>,
    description: Option<String>,
    required: Vec<String>,
    properties: Ordered<Schema>,
    items: Option<Box<Schema>>,
    all_of: Vec<Schema>,
}

/// The document of clients, and then that of operators.
struct Documents([Document; 2]);

/// Returns the name of the component that a `$ref` points to.
fn component(reference: &str) -> &str {
    reference.rsplit('/').next().unwrap()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn code(text: &str) -> String {
    format!("`{text}`")
}

fn header(names: &[&str]) -> Rows {
    vec![names.iter().map(|name| (*name).to_owned()).collect()]
}

/// Returns the lists of scopes of which an operation needs one.
fn scopes(operation: &Value) -> Vec<Vec<&str>> {
    let alternatives = items(&operation["security"]);
    let lists = alternatives.map(|one| items(&one["token"]).filter_map(Value::as_str).collect());
    lists.collect()
}

impl Documents {
    fn schema(&self, path: &str) -> &Schema {
        if let Some((outer, name)) = path.rsplit_once('.') {
            let field = self.schema(outer).properties.get(name).expect(path);
            return field.items.as_deref().unwrap_or(field);
        }
        let found = self.0.iter().find_map(|one| one.components.schemas.get(path));
        found.unwrap_or_else(|| panic!("there is no schema {path}"))
    }

    fn resolve<'d>(&'d self, schema: &'d Schema) -> &'d Schema {
        let reference = schema.reference.as_deref();
        reference.map_or(schema, |reference| self.schema(component(reference)))
    }

    fn fields(&self, path: &str, names: &[&str], named_elsewhere: &[&str]) -> Rows {
        let schema = self.schema(path);
        let parts = schema.all_of.iter().map(|part| self.resolve(part));
        let parts: Vec<_> = parts.chain([schema]).collect();
        let mut names = names.to_vec();
        if names.is_empty() {
            let all = parts.iter().flat_map(|part| &part.properties.0);
            names.extend(all.map(|(name, _)| name.as_str()));
            names.retain(|name| !named_elsewhere.contains(name));
        }
        let mut rows = header(&["field", "meaning"]);
        for name in names {
            let field = parts.iter().find_map(|part| part.properties.get(name));
            let field = field.unwrap_or_else(|| panic!("{path} has no field {name}"));
            let text = field.description.as_ref();
            let text = text.or(self.resolve(field).description.as_ref());
            let text = text.unwrap_or_else(|| panic!("{path}.{name} needs a description"));
            // In the schema of a response, `required` only means that the field is always present.
            let is_request = path.starts_with("New");
            let is_required = parts.iter().flat_map(|part| &part.required).any(|it| it == name);
            let mark = if is_request && is_required {
                "Required. "
            } else {
                ""
            };
            rows.push(vec![code(name), format!("{mark}{text}")]);
        }
        rows
    }

    fn parameters(&self, method: &str, path: &str) -> Rows {
        let mut documents = self.0.iter();
        let found = documents.find_map(|one| Some((one, one.paths.get(path)?.get(method)?)));
        let (document, operation) = found.unwrap_or_else(|| panic!("there is no route {method} {path}"));
        let mut rows = header(&["parameter", "meaning"]);
        for mut parameter in items(&operation["parameters"]) {
            if let Some(reference) = parameter["$ref"].as_str() {
                parameter = &document.components.parameters[component(reference)];
            }
            if parameter["in"] == "query" {
                let text = |key: &str| parameter[key].as_str().expect(key);
                rows.push(vec![code(text("name")), text("description").to_owned()]);
            }
        }
        rows
    }

    /// Returns the operations of the paths that match a pattern, with method and path.
    fn operations(&self, pattern: &str) -> Vec<(String, &Value)> {
        let prefix = pattern.strip_suffix('*');
        let mut operations = Vec::new();
        for (path, item) in self.0.iter().flat_map(|one| &one.paths.0) {
            if prefix.map_or(path == pattern, |prefix| path.starts_with(prefix)) {
                let all = item.0.iter().filter(|(method, _)| method != "parameters");
                operations.extend(all.map(|(method, it)| (format!("{} {path}", method.to_uppercase()), it)));
            }
        }
        assert!(!operations.is_empty(), "no route matches {pattern}");
        operations
    }

    fn routes(&self, patterns: &[&str]) -> Rows {
        let operations: Vec<_> = patterns.iter().flat_map(|it| self.operations(it)).collect();
        let is_common = |scope: &str| {
            let mut all = operations.iter().map(|(_, operation)| scopes(operation));
            all.all(|lists| !lists.is_empty() && lists.iter().all(|list| list.contains(&scope)))
        };
        let has_common = scopes(operations[0].1).concat().into_iter().any(is_common);
        let title = if has_common { "further scopes" } else { "scopes" };
        let mut rows = header(&["route", "purpose", "status", title]);
        for (route, operation) in &operations {
            let statuses = operation["responses"].as_object().unwrap().keys();
            let statuses = statuses.filter(|status| status.starts_with('2') || *status == "303");
            let lists = scopes(operation).into_iter().map(|list| {
                let further = list.into_iter().filter(|scope| !is_common(scope));
                further.map(code).collect::<Vec<_>>().join(" and ")
            });
            rows.push(vec![
                code(route),
                operation["summary"].as_str().unwrap().to_owned(),
                statuses.map(|it| code(it)).collect::<Vec<_>>().join(", "),
                lists.collect::<Vec<_>>().join(", or "),
            ]);
        }
        if rows[1..].iter().all(|row| row[3].is_empty()) {
            for row in &mut rows {
                row.pop();
            }
        }
        rows
    }

    /// Returns the rows for a marker of a page.
    fn rows_of(&self, page: &str, marker: &[&str]) -> Rows {
        match *marker {
            ["fields", schema, ref names @ ..] => self.fields(schema, names, &named_fields(page, schema)),
            ["parameters", method, path] => self.parameters(method, path),
            ["routes", ref patterns @ ..] => self.routes(patterns),
            _ => panic!("unknown marker: {marker:?}"),
        }
    }
}

/// Returns the fields of a schema that the markers of a page name.
fn named_fields<'p>(page: &'p str, schema: &str) -> Vec<&'p str> {
    let start = format!("<!-- fields {schema} ");
    let markers = page.split(&start).skip(1);
    let names = markers.flat_map(|tail| tail.split_whitespace().take_while(|word| *word != "-->"));
    names.collect()
}

/// Formats a table, with the links of its old text.
fn table(rows: &Rows, old: &str) -> String {
    let mut lines = Vec::new();
    for row in rows {
        let start = format!("| {} |", row[0]);
        let old_line = old.lines().find(|line| line.starts_with(&start));
        let cells = format!(" {} |", row[1..].join(" | ")).replace("|  |", "| |");
        lines.push(start + &with_links(&cells, old_line.unwrap_or_default()));
    }
    lines.insert(1, "|---".repeat(rows[0].len()) + "|");
    lines.join("\n") + "\n"
}

/// Adds the links of an old line to a text, in their order. Drops a link whose words are missing.
fn with_links(mut text: &str, mut old: &str) -> String {
    let mut linked = String::new();
    while let Some((head, tail)) = old.split_once("](") {
        let (_, words) = head.rsplit_once('[').unwrap();
        let (target, tail) = tail.split_once(')').unwrap();
        if let Some((before, after)) = text.split_once(words) {
            linked.extend([before, "[", words, "](", target, ")"]);
            text = after;
        }
        old = tail;
    }
    linked + text
}

#[test]
fn the_tables_of_the_manual_match_the_openapi_documents() {
    let server = Server::start();
    let responses = [
        server.request("", "GET", "/openapi.json", &[], b""),
        server.ask_admin("", "GET", "/openapi.json", &Value::Null),
    ];
    let documents = Documents(responses.map(|response| serde_json::from_slice(&response.body).unwrap()));
    for entry in std::fs::read_dir(folder()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        check_tables(&name, |page, marker, old| {
            table(&documents.rows_of(page, marker), old)
        });
    }
}

#[test]
fn a_row_keeps_the_links_whose_words_remain() {
    let old = "| `a` | `[]` or [old](a.md), see [types](b.md#types) |\n| `b` | [all](c.md) |\n";
    let rows = [
        header(&["field", "meaning"]),
        header(&["`a`", "Lists all types."]),
    ]
    .concat();
    assert_eq!(
        table(&rows, old),
        "| field | meaning |\n|---|---|\n| `a` | Lists all [types](b.md#types). |\n"
    );
}
