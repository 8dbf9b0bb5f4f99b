//! Storage targets on the command lines of `filegrid restore` and `filegridctl protect`.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;

use crate::config_loader;

/// Fields of a target that are no texts.
const TYPED_FIELDS: [&str; 5] = [
    "port",
    "pathStyle",
    "conditionalWrites",
    "oldAlgorithms",
    "maxBytesPerSecond",
];
/// Credentials, each with its kind of target and its variable.
const CREDENTIALS: [(&str, &str, &str); 5] = [
    ("s3", "accessKeyId", "AWS_ACCESS_KEY_ID"),
    ("s3", "secretAccessKey", "AWS_SECRET_ACCESS_KEY"),
    ("azure", "accountKey", "AZURE_STORAGE_ACCOUNT_KEY"),
    ("azure", "sasToken", "AZURE_STORAGE_SAS_TOKEN"),
    ("gcs", "serviceAccountKey", "GOOGLE_SERVICE_ACCOUNT_KEY"),
];

/// Fields of a target, as in the route `/targets`.
pub type TargetFields = BTreeMap<String, Value>;

/// Returns the fields of the target at a URL or in a TOML file, with each `FIELD=VALUE` of `sets`.
///
/// # Errors
///
/// Describes the argument that cannot be read.
pub fn read_fields(url: &str, sets: &[String]) -> Result<TargetFields, String> {
    let mut fields = if url.ends_with(".toml") {
        config_loader::read(Some(Path::new(url)), std::iter::empty(), "")?
    } else {
        fields_of_url(url)?
    };
    for set in sets {
        let (name, value) = set
            .split_once('=')
            .ok_or_else(|| format!("--set {set}: expected FIELD=VALUE"))?;
        fields.insert(name.to_owned(), typed(name, value)?);
    }
    add_variables(&mut fields, |name| std::env::var(name).ok());
    Ok(fields)
}

/// Adds the credentials from variables that other programs use too, unless the fields contain some.
///
/// # Errors
///
/// If these credentials expire.
pub fn add_credentials(fields: &mut TargetFields) -> Result<(), String> {
    if CREDENTIALS
        .iter()
        .any(|(_, field, _)| fields.contains_key(*field))
    {
        return Ok(());
    }
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    for (kind, field, name) in CREDENTIALS {
        if fields.get("kind").is_some_and(|own| own == kind)
            && let Some(value) = variable(name)
        {
            fields.insert(field.to_owned(), value.into());
        }
    }
    if fields.contains_key("accessKeyId") && variable("AWS_SESSION_TOKEN").is_some() {
        return Err(
            "cannot store credentials that expire: set a permanent access key, and unset AWS_SESSION_TOKEN"
                .to_owned(),
        );
    }
    Ok(())
}

/// Returns a bucket's credentials that a node can store, from its fields or from the variables.
#[must_use]
pub fn storable_credentials(mut fields: TargetFields) -> TargetFields {
    let is_lasting = add_credentials(&mut fields).is_ok();
    fields.retain(|name, _| is_lasting && CREDENTIALS.iter().any(|(_, field, _)| field == name));
    fields
}

/// Converts the URL of a target to its fields.
fn fields_of_url(url: &str) -> Result<TargetFields, String> {
    let wrong = || format!("{url:?} is no target: expected a URL such as s3://BUCKET/PREFIX; see --help");
    let (scheme, rest) = match url.split_once("://") {
        Some(parts) => parts,
        None if url.starts_with('/') => ("file", url),
        None => return Err(wrong()),
    };
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let path = path.trim_end_matches('/');
    let fields = match scheme {
        "s3" => vec![("kind", "s3"), ("bucket", host), ("prefix", path)],
        "gs" => vec![("kind", "gcs"), ("bucket", host), ("prefix", path)],
        "azure" => {
            let (container, prefix) = path.split_once('/').unwrap_or((path, ""));
            vec![
                ("kind", "azure"),
                ("account", host),
                ("container", container),
                ("prefix", prefix),
            ]
        }
        "sftp" => {
            let (username, server) = host.rsplit_once('@').ok_or_else(wrong)?;
            let (server, port) = server.rsplit_once(':').unwrap_or((server, "22"));
            let mut fields = fields_of(&[("kind", "sftp"), ("username", username), ("host", server)]);
            fields.insert("port".to_owned(), typed("port", port)?);
            fields.insert("path".to_owned(), format!("/{path}").into());
            return Ok(fields);
        }
        "file" => vec![("kind", "directory"), ("path", rest)],
        _ => return Err(wrong()),
    };
    Ok(fields_of(&fields))
}

fn fields_of(fields: &[(&str, &str)]) -> TargetFields {
    let fields = fields.iter();
    fields
        .map(|(name, value)| ((*name).to_owned(), (*value).into()))
        .collect()
}

/// Converts the text of a field to its type.
fn typed(name: &str, value: &str) -> Result<Value, String> {
    if !TYPED_FIELDS.contains(&name) {
        return Ok(value.into());
    }
    serde_json::from_str(value).map_err(|_| format!("{name}: {value:?} is neither a number, true nor false"))
}

/// Adds the address from variables that other programs use too.
///
/// `object_store` reads those with credentials.
fn add_variables(fields: &mut TargetFields, variable: impl Fn(&str) -> Option<String>) {
    if fields.get("kind").is_some_and(|kind| kind == "s3") {
        for (field, name) in [("endpoint", "AWS_ENDPOINT_URL"), ("region", "AWS_REGION")] {
            if let Some(value) = variable(name).filter(|_| !fields.contains_key(field)) {
                fields.insert(field.to_owned(), value.into());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn urls_name_all_kinds_of_targets() {
        for (url, fields) in [
            (
                "s3://files/backup/node/",
                json!({"kind": "s3", "bucket": "files", "prefix": "backup/node"}),
            ),
            (
                "gs://files",
                json!({"kind": "gcs", "bucket": "files", "prefix": ""}),
            ),
            (
                "azure://account/container/a/b",
                json!({"kind": "azure", "account": "account", "container": "container", "prefix": "a/b"}),
            ),
            (
                "sftp://anna@example.com:2222/srv/a",
                json!({"kind": "sftp", "username": "anna", "host": "example.com", "port": 2222, "path": "/srv/a"}),
            ),
            ("/srv/a", json!({"kind": "directory", "path": "/srv/a"})),
            ("file:///srv/a", json!({"kind": "directory", "path": "/srv/a"})),
        ] {
            assert_eq!(json!(fields_of_url(url).unwrap()), fields);
        }
        for wrong in ["files", "ftp://files", "sftp://example.com/a"] {
            assert!(
                fields_of_url(wrong).unwrap_err().contains("is no target"),
                "{wrong}"
            );
        }
    }

    #[test]
    fn variables_add_what_is_missing() {
        let mut fields = fields_of_url("s3://files").unwrap();
        fields.insert("region".to_owned(), "eu-west-1".into());
        add_variables(&mut fields, |name| Some(name.to_owned()));
        assert_eq!(fields["endpoint"], "AWS_ENDPOINT_URL");
        assert_eq!(fields["region"], "eu-west-1");
    }
}
