//! Objects of the registry as the history shows them.
//!
//! Each kind lists its fields, so that a new one stays hidden until somebody has decided that it is no secret.

use filegrid_common::registry::{Account, FIRST_OPERATOR, Limits, Resource, Row, SshKey, Webhook};
use serde_json::{Map, Value, json};

/// Object as the history shows it.
struct Shown {
    kind: &'static str,
    id: String,
    fields: Value,
    /// Fields of which only a change is reported.
    secrets: Value,
}

fn with_limits(mut fields: Value, limits: &Limits) -> Value {
    let limits = json!({
        "maxBytes": limits.max_bytes,
        "maxFiles": limits.max_files,
        "maxSessions": limits.max_sessions,
        "allowedNetworks": limits.allowed_networks,
        "uploadBytesPerSecond": limits.upload_bytes_per_second,
        "downloadBytesPerSecond": limits.download_bytes_per_second,
    });
    if let (Some(fields), Value::Object(limits)) = (fields.as_object_mut(), limits) {
        fields.extend(limits);
    }
    fields
}

/// Returns the host of a URL. Its path, query and user may be a token.
fn receiver_of(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, rest)| {
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        authority.rsplit('@').next().unwrap_or_default()
    })
}

fn of_webhook(row: &Webhook) -> Shown {
    Shown {
        kind: "webhook",
        id: row.id.to_string(),
        fields: json!({
            "receiver": receiver_of(&row.url),
            "description": row.description,
            "types": row.types,
            "paths": row.paths,
            "exclude": row.exclude,
            "ordered": row.ordered,
            "checksum": row.checksum,
            "links": !row.link_url.is_empty(),
            "format": row.format,
            "digestSeconds": row.digest_seconds,
            "enabled": row.enabled,
            "disabledReason": row.disabled_reason,
            "root": row.root,
            "createdBy": row.created_by,
        }),
        secrets: json!({"url": row.url, "secret": row.secrets.first().map(|secret| &secret.sealed)}),
    }
}

fn of_account(row: &Account) -> Shown {
    let keys = row.rsa_key.iter().flat_map(|keys| keys.lines());
    let keys = keys.filter_map(|line| SshKey::parse_line(line).ok());
    let (logins, restrictions) = (&row.logins, &row.restrictions);
    let invitation = logins.invitation.as_ref().map(|link| {
        let issuer = link.issuer.as_ref().map(|issuer| &issuer.name);
        json!({"issuer": issuer, "createdAt": link.created_at, "expiresAt": link.expires_at})
    });
    let passwords: Vec<_> = logins
        .app_passwords
        .iter()
        .map(|password| &password.name)
        .collect();
    let fields = json!({
        "username": row.username,
        "access": row.access,
        "root": row.chroot,
        "publicKeys": keys.map(|(key, _)| key.fingerprint()).collect::<Vec<_>>(),
        "description": row.description,
        "enabled": row.enabled,
        "publishUnconfirmed": row.publish_unconfirmed,
        // Most accounts have none of these, and null is left out.
        "scopes": Some(logins.scopes.to_string()).filter(|names| !names.is_empty()),
        "selfService": logins.self_service.then_some(true),
        "requireTotp": logins.require_totp.then_some(true),
        "createParents": row.create_parents.then_some(true),
        "allowSha1": row.allow_sha1.then_some(true),
        "convertAscii": row.convert_ascii.then_some(true),
        "trustCloseNotify": row.trust_close_notify.filter(|trusts| *trusts),
        "expiresAt": restrictions.expires_at,
        "protocols": Some(&restrictions.protocols).filter(|all| !all.is_empty()),
        "allowedNames": Some(&restrictions.allowed_names).filter(|all| !all.is_empty()),
        "deniedNames": Some(&restrictions.denied_names).filter(|all| !all.is_empty()),
        "strictNames": restrictions.strict_names.then_some(true),
        "allowSharing": restrictions.forbids_sharing.then_some(false),
        "allowPurging": restrictions.forbids_purging.then_some(false),
        "requireKeyAndPassword": restrictions.require_key_and_password.then_some(true),
        "rights": row.file_rights.rights,
        "folders": Some(&row.file_rights.folders).filter(|all| !all.is_empty()),
        "email": logins.email,
        "role": row.role(),
        "invitation": invitation,
        "mustChangePassword": logins.must_change_password.then_some(true),
        "appPasswords": Some(passwords).filter(|names| !names.is_empty()),
        "provider": logins.identity.as_ref().map(|person| person.provider),
        "confirmedAt": logins.identity.as_ref().map(|person| person.confirmed_at),
    });
    Shown {
        kind: "account",
        id: row.id.to_string(),
        fields: with_limits(fields, &row.limits),
        secrets: json!({"password": row.password_hash, "totp": logins.totp.as_ref().map(|totp| &totp.sealed)}),
    }
}

fn of_resource(row: &Resource) -> Shown {
    let mut fields: Map<String, Value> = serde_json::from_str(&row.settings).unwrap_or_default();
    let common = [
        ("enabled", json!(row.enabled)),
        ("disabledReason", json!(row.disabled_reason)),
        ("root", json!(row.root)),
        ("createdBy", json!(row.created_by)),
    ];
    fields.extend(common.map(|(name, value)| (name.to_owned(), value)));
    // An image would fill the history.
    let logo = fields.remove("logo");
    let steps = fields.get_mut("steps").and_then(Value::as_array_mut);
    let mut urls = Vec::new();
    for step in steps.into_iter().flatten().filter_map(Value::as_object_mut) {
        if let Some(Value::String(url)) = step.remove("url") {
            step.insert("receiver".to_owned(), receiver_of(&url).into());
            urls.push(url);
        }
    }
    Shown {
        kind: row.kind.name().split(' ').next().unwrap_or_default(),
        id: row.id.to_string(),
        fields: fields.into(),
        secrets: json!({
            "credentials": Some(&row.sealed).filter(|sealed| !sealed.is_empty()),
            "logo": logo,
            "url": Some(urls).filter(|urls| !urls.is_empty()),
        }),
    }
}

fn shown(row: &Row) -> Option<Shown> {
    let (kind, id, fields, secrets) = match row {
        Row::Association(row) => {
            let fields = json!({
                "name": row.name,
                "enabled": row.enabled,
                "handle": row.handle,
                "bareNames": row.bare_names,
                "corsOrigins": row.cors_origins,
                "binDays": row.bin_days,
                "keepReplaced": row.keep_replaced,
                "sharing": !row.forbids_sharing,
                "historyDays": row.history_days,
                "minPasswordLength": row.min_password_length,
                "historyMaxBytes": row.history_max_bytes,
            });
            (
                "association",
                row.key.to_string(),
                with_limits(fields, &row.limits),
                Value::Null,
            )
        }
        Row::User(row) => {
            let fields = json!({
                "scopes": row.scopes,
                "root": row.root,
                "description": row.description,
                "enabled": row.enabled,
                "expiresAt": row.expires_at,
            });
            (
                "user",
                row.access_key.clone(),
                fields,
                json!({"secretKey": row.secret_hash}),
            )
        }
        Row::Account(row) => return Some(of_account(row)),
        Row::Webhook(row) => return Some(of_webhook(row)),
        Row::Resource(row) => return Some(of_resource(row)),
        Row::Operator(hash) => (
            "operator",
            FIRST_OPERATOR.to_owned(),
            Value::Null,
            json!({"token": hash}),
        ),
        Row::NamedOperator(row) => (
            "operator",
            row.name.clone(),
            json!({"role": row.role}),
            json!({"token": row.token_sha256}),
        ),
        _ => return None,
    };
    Some(Shown {
        kind,
        id,
        fields,
        secrets,
    })
}

/// Returns the fields of an object whose values the other version lacks; all of them without one.
fn differing(own: &Value, other: Option<&Value>) -> Map<String, Value> {
    let fields = own.as_object().into_iter().flatten();
    let differs = |(name, value): &(&String, &Value)| match other {
        Some(other) => other.get(name).unwrap_or(&Value::Null) != *value,
        None => !value.is_null(),
    };
    fields
        .filter(differs)
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Returns the facts of the event for an object before and after a change.
pub(super) fn facts_of(old: Option<&Row>, new: Option<&Row>) -> Value {
    let (old, new) = (old.and_then(shown), new.and_then(shown));
    let (old, new) = (old.as_ref(), new.as_ref());
    let values = |own: Option<&Shown>, other: Option<&Shown>| {
        own.map(|own| differing(&own.fields, other.map(|other| &other.fields)))
    };
    let secrets = new.map(|new| differing(&new.secrets, old.map(|old| &old.secrets)));
    let name = new.or(old).and_then(|object| {
        object
            .fields
            .get("username")
            .or_else(|| object.fields.get("name"))
    });
    json!({
        "kind": new.or(old).map(|object| object.kind),
        "id": new.or(old).map(|object| &object.id),
        "name": name,
        "old": values(old, new),
        "new": values(new, old),
        "secrets": secrets.iter().flat_map(Map::keys).collect::<Vec<_>>(),
    })
}
