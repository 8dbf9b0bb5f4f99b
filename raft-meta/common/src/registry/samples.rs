//! Valid rows for the tests of this crate and of the members.

use filegrid_tree::AssociationId;
use uuid::Uuid;

use super::{RegistryCommand, Resource, ResourceKind, Webhook, WebhookFormat, WebhookSecret};

/// A webhook of an association.
pub fn webhook(association: u128, id: u128) -> Webhook {
    Webhook {
        association: AssociationId::from_u128(association),
        id: Uuid::from_u128(id),
        url: "https://hooks.example.com/files?key=1".to_owned(),
        types: vec!["file.created".to_owned()],
        paths: vec!["/inbox/**".to_owned()],
        exclude: None,
        description: String::new(),
        ordered: false,
        checksum: false,
        link_url: String::new(),
        format: WebhookFormat::Standard,
        digest_seconds: None,
        enabled: true,
        disabled_reason: String::new(),
        root: "/".to_owned(),
        created_by: "AK_1".to_owned(),
        created_at: 1,
        begin: 0,
        secrets: vec![WebhookSecret {
            sealed: "sealed".to_owned(),
            expires_at: None,
        }],
    }
}

/// The command that creates a webhook.
pub fn create_webhook(webhook: Webhook) -> RegistryCommand {
    RegistryCommand::CreateWebhook { webhook }
}

/// A resource of an association, or of the operator for 0.
pub fn resource(association: u128, id: u128, kind: ResourceKind) -> Resource {
    Resource {
        association: AssociationId::from_u128(association),
        id: Uuid::from_u128(id),
        kind,
        settings: r#"{"name":"a"}"#.to_owned(),
        sealed: "sealed".to_owned(),
        uses: Vec::new(),
        enabled: true,
        disabled_reason: String::new(),
        root: "/".to_owned(),
        created_by: "AK_1".to_owned(),
        account: None,
        created_at: 1,
        revision: 1,
    }
}

/// The command that creates a resource.
pub fn create_resource(resource: Resource) -> RegistryCommand {
    RegistryCommand::CreateResource { resource }
}
