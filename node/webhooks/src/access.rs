//! Rights of a webhook, which are those of the API user that has created it.

use filegrid_auth::{self as auth, CreatedObject, Scope};
use filegrid_common::registry::{Registry, Webhook};
use filegrid_files::events::needs_history;

/// Returns the scopes that the creator of a webhook needs.
#[must_use]
pub fn needed_scopes(webhook: &Webhook) -> Vec<Scope> {
    let mut scopes = vec![Scope::WebhookManage, Scope::FileList];
    scopes.extend((!webhook.link_url.is_empty()).then_some(Scope::FileRead));
    scopes.extend(needs_history(&webhook.types).then_some(Scope::HistoryRead));
    scopes
}

/// Returns the reason why a webhook must not send anything; `None` if it may.
pub(super) fn stopped_reason(registry: &Registry, webhook: &Webhook) -> Option<String> {
    auth::stopped_reason(registry, &webhook.into(), &needed_scopes(webhook))
}

/// Returns true if a webhook that is not stopped may send events that need `history.read`.
pub(super) fn has_history(registry: &Registry, webhook: &Webhook) -> bool {
    let (association, created_by, scopes) = (webhook.association, &webhook.created_by, [Scope::HistoryRead]);
    needs_history(&webhook.types)
        || auth::missing_right(registry, association, created_by, &webhook.root, &scopes).is_none()
}

/// Returns true if a webhook is stopped until another user takes it over.
#[must_use]
pub fn needs_new_creator(registry: &Registry, webhook: &Webhook) -> bool {
    CreatedObject::from(webhook)
        .missing_right(registry, &needed_scopes(webhook))
        .is_some()
}

#[cfg(test)]
mod tests {
    use filegrid_common::credentials::new_user;
    use filegrid_common::registry::{
        AssociationChange, RegistryCommand, Scopes, UserChange, WebhookChange, WebhookFormat,
    };
    use filegrid_tree::AssociationId;
    use uuid::Uuid;

    use super::*;

    const ASSOCIATION: AssociationId = AssociationId::from_u128(1);
    const ID: Uuid = Uuid::from_u128(2);

    /// Returns a registry with a webhook for `/in/a`, and the name of its creator.
    fn registry() -> (Registry, String) {
        let mut registry = Registry::default();
        let create = RegistryCommand::CreateAssociation {
            key: ASSOCIATION,
            name: "one".to_owned(),
            node: None,
            created_at: None,
            created_by: None,
        };
        registry.apply(&create).unwrap();
        let (create, keys) = new_user(ASSOCIATION, Scopes::all(), "/in", "", None).unwrap();
        registry.apply(&create).unwrap();
        let webhook = Webhook {
            association: ASSOCIATION,
            id: ID,
            url: "https://example.com".to_owned(),
            types: Vec::new(),
            paths: Vec::new(),
            exclude: None,
            description: String::new(),
            ordered: false,
            checksum: false,
            link_url: "https://files.example.com".to_owned(),
            format: WebhookFormat::Standard,
            digest_seconds: None,
            enabled: true,
            disabled_reason: String::new(),
            root: "/in/a".to_owned(),
            created_by: keys.access_key.clone(),
            created_at: 0,
            begin: 0,
            secrets: Vec::new(),
        };
        registry
            .apply(&RegistryCommand::CreateWebhook { webhook })
            .unwrap();
        (registry, keys.access_key)
    }

    fn reason(registry: &Registry) -> Option<String> {
        stopped_reason(registry, registry.webhook(ASSOCIATION, ID).unwrap())
    }

    #[test]
    fn a_webhook_needs_the_rights_of_its_creator() {
        let without = |scope: &str| Scopes::parse(&Scopes::all().to_string().replace(scope, "")).unwrap();
        for (change, expected) in [
            (UserChange::default(), None),
            (
                UserChange {
                    enabled: Some(false),
                    ..UserChange::default()
                },
                Some("is disabled"),
            ),
            (
                UserChange {
                    expires_at: Some(1),
                    ..UserChange::default()
                },
                Some("has expired"),
            ),
            (
                UserChange {
                    scopes: Some(without("file.list")),
                    ..UserChange::default()
                },
                Some("file.list"),
            ),
            (
                UserChange {
                    scopes: Some(without("webhook.manage")),
                    ..UserChange::default()
                },
                Some("webhook.manage"),
            ),
            (
                UserChange {
                    scopes: Some(without("file.read")),
                    ..UserChange::default()
                },
                Some("file.read"),
            ),
            (
                UserChange {
                    root: Some("/in/b".to_owned()),
                    ..UserChange::default()
                },
                Some("directory"),
            ),
        ] {
            let (mut registry, access_key) = registry();
            let update = RegistryCommand::UpdateUser {
                association: ASSOCIATION,
                access_key,
                change,
            };
            registry.apply(&update).unwrap();
            match (reason(&registry), expected) {
                (None, None) => {}
                (Some(reason), Some(expected)) => assert!(reason.contains(expected), "{reason}"),
                (reason, expected) => panic!("{reason:?} instead of {expected:?}"),
            }
        }
        let (mut registry, access_key) = registry();
        let delete = RegistryCommand::DeleteUser {
            association: ASSOCIATION,
            access_key,
        };
        let needs_new_creator =
            |registry: &Registry| needs_new_creator(registry, registry.webhook(ASSOCIATION, ID).unwrap());
        assert!(!needs_new_creator(&registry));
        registry.apply(&delete).unwrap();
        assert!(reason(&registry).unwrap().contains("does not exist"));
        assert!(needs_new_creator(&registry));
    }

    #[test]
    fn a_disabled_webhook_shows_the_reason() {
        let (mut registry, _) = registry();
        let update = RegistryCommand::UpdateWebhook {
            association: ASSOCIATION,
            id: ID,
            change: WebhookChange {
                enabled: Some(false),
                disabled_reason: Some("it has failed for five days".to_owned()),
                ..WebhookChange::default()
            },
        };
        registry.apply(&update).unwrap();
        assert_eq!(reason(&registry).unwrap(), "it has failed for five days");
        let disable = RegistryCommand::ChangeAssociation {
            key: ASSOCIATION,
            change: AssociationChange {
                enabled: Some(false),
                ..AssociationChange::default()
            },
        };
        registry.apply(&disable).unwrap();
        assert!(reason(&registry).unwrap().contains("association"));
    }
}
