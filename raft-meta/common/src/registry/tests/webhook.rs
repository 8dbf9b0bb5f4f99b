//! Webhooks.

use super::*;
use crate::limits::{
    DESCRIPTION_MAX_BYTES, WEBHOOK_PATTERN_MAX_BYTES, WEBHOOK_PATTERNS_MAX_COUNT, WEBHOOK_SECRET_MAX_BYTES,
    WEBHOOK_SECRETS_MAX_COUNT, WEBHOOK_TYPE_MAX_BYTES, WEBHOOK_TYPES_MAX_COUNT, WEBHOOK_URL_MAX_BYTES,
};

fn of_url(url: &str) -> RegistryCommand {
    create_webhook(Webhook {
        url: url.to_owned(),
        ..webhook(1, 1)
    })
}

#[test]
fn webhooks_are_created_changed_and_deleted() {
    let mut registry = registry(2);
    missing(&mut registry, &create_webhook(webhook(9, 1)));
    let created = Webhook {
        root: "in//box/".to_owned(),
        ..webhook(1, 1)
    };
    registry.apply(&create_webhook(created)).unwrap();
    conflict(&mut registry, &create_webhook(webhook(1, 1)));
    assert_eq!(registry.webhook(key(1), object_id(1)).unwrap().root, "/in/box");
    assert!(
        registry.webhook(key(2), object_id(1)).is_none(),
        "a webhook is visible in another association"
    );
    missing(&mut registry, &update_webhook(2, 1, WebhookChange::default()));
    missing(&mut registry, &delete_webhook(2, 1));
    let unchanged = registry.apply(&update_webhook(1, 1, WebhookChange::default()));
    assert!(unchanged.unwrap().rows.is_empty());
    let change = WebhookChange {
        url: Some("http://10.0.0.1/".to_owned()),
        ordered: Some(true),
        format: Some(WebhookFormat::CloudEvents),
        ..WebhookChange::default()
    };
    registry.apply(&update_webhook(1, 1, change)).unwrap();
    let expected = Webhook {
        url: "http://10.0.0.1/".to_owned(),
        ordered: true,
        format: WebhookFormat::CloudEvents,
        root: "/in/box".to_owned(),
        ..webhook(1, 1)
    };
    assert_eq!(**registry.webhook(key(1), object_id(1)).unwrap(), expected);
    registry.apply(&delete_webhook(1, 1)).unwrap();
    missing(&mut registry, &delete_webhook(1, 1));
    assert_eq!(registry.webhooks().count(), 0);
}

#[test]
fn a_reset_of_the_excluded_patterns_is_read_back() {
    for exclude in [None, Some(None), Some(Some(Vec::new()))] {
        let change = WebhookChange {
            exclude,
            ..WebhookChange::default()
        };
        let text = serde_json::to_string(&change).unwrap();
        assert_eq!(serde_json::from_str::<WebhookChange>(&text).unwrap(), change);
    }
}

#[test]
fn a_disabled_webhook_has_a_reason_until_it_is_enabled() {
    let mut registry = registry(1);
    registry.apply(&create_webhook(webhook(1, 1))).unwrap();
    let disable = WebhookChange {
        enabled: Some(false),
        disabled_reason: Some("ü".repeat(DESCRIPTION_MAX_BYTES)),
        ..WebhookChange::default()
    };
    registry.apply(&update_webhook(1, 1, disable)).unwrap();
    let disabled = registry.webhook(key(1), object_id(1)).unwrap();
    assert_eq!(
        (disabled.enabled, disabled.disabled_reason.len()),
        (false, DESCRIPTION_MAX_BYTES)
    );
    let enable = WebhookChange {
        enabled: Some(true),
        ..WebhookChange::default()
    };
    registry.apply(&update_webhook(1, 1, enable)).unwrap();
    assert_eq!(**registry.webhook(key(1), object_id(1)).unwrap(), webhook(1, 1));
}

#[test]
fn only_one_of_two_new_secrets_replaces_the_present_one() {
    let mut registry = registry(1);
    registry.apply(&create_webhook(webhook(1, 1))).unwrap();
    let rotate = |sealed: &str| {
        let secret = WebhookSecret {
            sealed: sealed.to_owned(),
            expires_at: None,
        };
        let change = WebhookChange {
            secrets: Some(vec![secret]),
            expected_secret: Some("sealed".to_owned()),
            ..WebhookChange::default()
        };
        update_webhook(1, 1, change)
    };
    registry.apply(&rotate("first")).unwrap();
    conflict(&mut registry, &rotate("second"));
}

#[test]
fn urls_are_http_without_credentials_and_fragment() {
    for url in [
        "http://a",
        "https://hooks.example.com:8443/a/b?c=d&e=%20",
        "http://[::1]",
        "https://[2001:db8::1]:443/?",
    ] {
        registry(1).apply(&of_url(url)).unwrap();
    }
    let mut registry = registry(1);
    for url in [
        "",
        "hooks.example.com",
        "ftp://a/",
        "file:///etc/passwd",
        "https://",
        "https:///a",
        "https://?a",
        "https://user:password@a/",
        "https://user@a",
        "https://a/#b",
        "https://a#b",
        "https://a/b c",
        "https://a/\r\nb: c",
        "https://a\\b",
        "https://ü.example.com/",
        "https://a%2eb/",
        "https://a:",
        "https://a:0",
        "https://a:+80",
        "https://a:65536",
        "https://a:80:80",
        "https://::1",
        "https://[::1",
        "https://[::1]80",
        "https://[a]/",
        &format!("https://{}/", "a".repeat(254)),
        &format!("https://a/{}", "b".repeat(WEBHOOK_URL_MAX_BYTES - 9)),
    ] {
        invalid(&mut registry, &of_url(url), "url");
    }
    let longest = format!("https://a/{}", "b".repeat(WEBHOOK_URL_MAX_BYTES - 10));
    registry.apply(&of_url(&longest)).unwrap();
}

#[test]
fn lists_and_texts_of_webhooks_are_limited() {
    let mut registry = registry(1);
    registry.apply(&create_webhook(webhook(1, 1))).unwrap();
    let list = |count: usize, bytes: usize| vec!["x".repeat(bytes); count];
    let types = |count, bytes| WebhookChange {
        types: Some(list(count, bytes)),
        ..WebhookChange::default()
    };
    let paths = |count, bytes| WebhookChange {
        paths: Some(list(count, bytes)),
        ..WebhookChange::default()
    };
    let exclude = |count, bytes| WebhookChange {
        exclude: Some(Some(list(count, bytes))),
        ..WebhookChange::default()
    };
    let secrets = |count, bytes| {
        let secret = |sealed| WebhookSecret {
            sealed,
            expires_at: None,
        };
        WebhookChange {
            secrets: Some(list(count, bytes).into_iter().map(secret).collect()),
            ..WebhookChange::default()
        }
    };
    let (patterns, pattern) = (WEBHOOK_PATTERNS_MAX_COUNT, WEBHOOK_PATTERN_MAX_BYTES);
    for change in [
        types(WEBHOOK_TYPES_MAX_COUNT, WEBHOOK_TYPE_MAX_BYTES),
        paths(patterns, pattern),
        exclude(patterns, pattern),
        secrets(WEBHOOK_SECRETS_MAX_COUNT, WEBHOOK_SECRET_MAX_BYTES),
    ] {
        registry.apply(&update_webhook(1, 1, change)).unwrap();
    }
    for (field, change) in [
        ("types", types(WEBHOOK_TYPES_MAX_COUNT + 1, 1)),
        ("types", types(1, WEBHOOK_TYPE_MAX_BYTES + 1)),
        ("paths", paths(patterns + 1, 1)),
        ("paths", paths(1, pattern + 1)),
        ("exclude", exclude(patterns + 1, 1)),
        ("exclude", exclude(1, pattern + 1)),
        ("secret", secrets(WEBHOOK_SECRETS_MAX_COUNT + 1, 1)),
        ("secret", secrets(1, WEBHOOK_SECRET_MAX_BYTES + 1)),
    ] {
        invalid(&mut registry, &update_webhook(1, 1, change), field);
    }
    let described = WebhookChange {
        description: Some("x".repeat(DESCRIPTION_MAX_BYTES + 1)),
        ..WebhookChange::default()
    };
    invalid(&mut registry, &update_webhook(1, 1, described), "description");
    let outside = Webhook {
        root: "/..".to_owned(),
        ..webhook(1, 2)
    };
    invalid(&mut registry, &create_webhook(outside), "root");
}
