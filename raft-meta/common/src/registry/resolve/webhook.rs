//! Rules of webhooks.

use std::net::Ipv6Addr;

use filegrid_tree::AssociationId;
use uuid::Uuid;

use super::{ResolvedCommand, check_room, check_text, done, exists_already, parse_root, replaced, set};
use crate::limits::{
    DESCRIPTION_MAX_BYTES, MAIL_DIGEST_MAX_S, MAIL_RECIPIENTS_MAX_COUNT, WEBHOOK_PATTERN_MAX_BYTES,
    WEBHOOK_PATTERNS_MAX_COUNT, WEBHOOK_SECRET_MAX_BYTES, WEBHOOK_SECRETS_MAX_COUNT, WEBHOOK_TYPE_MAX_BYTES,
    WEBHOOK_TYPES_MAX_COUNT, WEBHOOK_URL_MAX_BYTES, WEBHOOKS_MAX_COUNT,
};
use crate::registry::limits::check_count;
use crate::registry::{
    Registry, RegistryError, Row, RowChange, RowKey, Webhook, WebhookChange, mail_recipients,
};

/// Longest host name (RFC 1035, section 2.3.4).
const HOST_MAX_BYTES: usize = 253;
/// Longest part of a mail address before the `@` (RFC 5321, section 4.5.3.1.1).
const MAILBOX_MAX_BYTES: usize = 64;

impl Registry {
    pub(super) fn create_webhook(&self, webhook: &Webhook) -> Result<ResolvedCommand, RegistryError> {
        let tenant = self.require_association(webhook.association)?;
        if self.webhook(webhook.association, webhook.id).is_some() {
            return Err(exists_already("webhook", webhook.id));
        }
        check_room(
            "association",
            tenant.webhooks().len(),
            WEBHOOKS_MAX_COUNT,
            "webhooks",
        )?;
        let webhook = checked(webhook.clone())?;
        Ok(done(vec![RowChange::Put(Row::Webhook(Box::new(webhook)))]))
    }

    pub(super) fn update_webhook(
        &self,
        association: AssociationId,
        id: Uuid,
        change: &WebhookChange,
    ) -> Result<ResolvedCommand, RegistryError> {
        let old = self.webhook_or_refuse(association, id)?;
        let secret = old.secrets.first().map(|secret| &secret.sealed);
        if change.expected_secret.is_some() && change.expected_secret.as_ref() != secret {
            return Err(RegistryError::Conflict(
                "another request has replaced the secret at the same time; use that one, or try again"
                    .to_owned(),
            ));
        }
        let mut new = old.clone();
        set(&mut new.url, change.url.as_ref());
        set(&mut new.types, change.types.as_ref());
        set(&mut new.paths, change.paths.as_ref());
        set(&mut new.exclude, change.exclude.as_ref());
        set(&mut new.description, change.description.as_ref());
        set(&mut new.ordered, change.ordered.as_ref());
        set(&mut new.checksum, change.checksum.as_ref());
        set(&mut new.link_url, change.link_url.as_ref());
        set(&mut new.format, change.format.as_ref());
        new.digest_seconds = change.digest_seconds.apply_to(old.digest_seconds.as_ref());
        set(&mut new.enabled, change.enabled.as_ref());
        set(&mut new.disabled_reason, change.disabled_reason.as_ref());
        set(&mut new.secrets, change.secrets.as_ref());
        set(&mut new.root, change.root.as_ref());
        set(&mut new.created_by, change.created_by.as_ref());
        if change.enabled == Some(true) {
            new.disabled_reason.clear();
        }
        let new = checked(new)?;
        // Its unfinished deliveries have the other form.
        if new.mail_interval_s().is_some() != old.mail_interval_s().is_some() {
            let reason = "cannot change between mail and HTTP; create another webhook";
            return Err(RegistryError::invalid("url", reason.to_owned()));
        }
        Ok(done(replaced(old, new, |row| Row::Webhook(Box::new(row)))))
    }

    pub(super) fn delete_webhook(
        &self,
        association: AssociationId,
        id: Uuid,
    ) -> Result<ResolvedCommand, RegistryError> {
        self.webhook_or_refuse(association, id)?;
        Ok(done(vec![RowChange::Remove(RowKey::Webhook(association, id))]))
    }

    fn webhook_or_refuse(&self, association: AssociationId, id: Uuid) -> Result<&Webhook, RegistryError> {
        self.require_association(association)?;
        self.webhook(association, id)
            .map(|webhook| &**webhook)
            .ok_or_else(|| RegistryError::NotFound(format!("the webhook {id}")))
    }
}

/// Checks a webhook, and returns it in the form in which it is stored.
fn checked(mut webhook: Webhook) -> Result<Webhook, RegistryError> {
    match mail_recipients(&webhook.url) {
        Some(recipients) => check_mail(&webhook, recipients)?,
        None if webhook.digest_seconds.is_some() => {
            let reason = "only a webhook with mailto: collects events";
            return Err(RegistryError::invalid("digestSeconds", reason.to_owned()));
        }
        None => check_http_url(&webhook.url)?,
    }
    let types = (WEBHOOK_TYPES_MAX_COUNT, WEBHOOK_TYPE_MAX_BYTES);
    check_list("types", types, webhook.types.iter())?;
    let patterns = (WEBHOOK_PATTERNS_MAX_COUNT, WEBHOOK_PATTERN_MAX_BYTES);
    check_list("paths", patterns, webhook.paths.iter())?;
    let exclude = webhook.exclude.as_deref().unwrap_or_default();
    check_list("exclude", patterns, exclude.iter())?;
    check_text("description", &webhook.description)?;
    check_text("link", &webhook.link_url)?;
    check_text("createdBy", &webhook.created_by)?;
    let secrets = (WEBHOOK_SECRETS_MAX_COUNT, WEBHOOK_SECRET_MAX_BYTES);
    check_list(
        "secret",
        secrets,
        webhook.secrets.iter().map(|secret| &secret.sealed),
    )?;
    webhook.root = parse_root("root", &webhook.root)?;
    // The nodes must be able to disable a webhook for any reason, so a long one is cut and not refused.
    let end = webhook.disabled_reason.floor_char_boundary(DESCRIPTION_MAX_BYTES);
    webhook.disabled_reason.truncate(end);
    Ok(webhook)
}

/// Checks the number of entries in a list, and the length of each.
fn check_list<'a>(
    field: &str,
    (max_count, max_bytes): (usize, usize),
    mut entries: impl ExactSizeIterator<Item = &'a String>,
) -> Result<(), RegistryError> {
    check_count(field, entries.len(), max_count)?;
    if entries.any(|entry| entry.len() > max_bytes) {
        let reason = format!("an entry is longer than {max_bytes} bytes");
        return Err(RegistryError::invalid(field, reason));
    }
    Ok(())
}

/// Checks a webhook that sends mails. The nodes check the domains before each one.
fn check_mail<'a>(
    webhook: &Webhook,
    mut recipients: impl Iterator<Item = &'a str> + Clone,
) -> Result<(), RegistryError> {
    check_count("url", recipients.clone().count(), MAIL_RECIPIENTS_MAX_COUNT)?;
    let (field, reason) = if !recipients.all(is_mail_address) {
        let example = "mailto:ops@example.com,edi@example.com";
        (
            "url",
            format!("must have addresses in ASCII and nothing else, as in {example}"),
        )
    } else if webhook.digest_seconds > Some(MAIL_DIGEST_MAX_S) {
        ("digestSeconds", format!("must be from 0 to {MAIL_DIGEST_MAX_S}"))
    } else if !webhook.link_url.is_empty() {
        ("link", "mails have no download URLs".to_owned())
    } else if webhook.checksum {
        ("checksum", "mails have no checksums".to_owned())
    } else {
        return Ok(());
    };
    Err(RegistryError::invalid(field, reason))
}

/// Returns true for a usual address. With `%`, `!` or quotes, it might be routed to another domain.
#[must_use]
pub fn is_mail_address(address: &str) -> bool {
    let has_words = |text: &str, signs: &[u8]| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || signs.contains(&byte);
        text.split('.')
            .all(|word| !word.is_empty() && word.bytes().all(is_allowed))
    };
    address.split_once('@').is_some_and(|(name, domain)| {
        name.len() <= MAILBOX_MAX_BYTES
            && domain.len() <= HOST_MAX_BYTES
            && has_words(name, b"-_+='")
            && has_words(domain, b"-")
    })
}

/// Checks an absolute URL (RFC 3986). The nodes check its address before each connection.
///
/// # Errors
///
/// [`RegistryError::Invalid`] for the field `url`.
pub fn check_http_url(url: &str) -> Result<(), RegistryError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~:/?[]@!$&'()*+,;=%".contains(&byte);
    let rest = url
        .strip_prefix("https://")
        .or_else(|| url.strip_prefix("http://"));
    let authority = rest.and_then(|rest| rest.split(['/', '?', '#']).next());
    let reason = match authority {
        _ if url.len() > WEBHOOK_URL_MAX_BYTES => format!("longer than {WEBHOOK_URL_MAX_BYTES} bytes"),
        None => "must begin with https:// or http://, or with mailto:".to_owned(),
        Some(_) if url.contains('#') => "must not have a fragment (#)".to_owned(),
        Some(authority) if authority.contains('@') => {
            "must not contain a user name or password; a receiver can verify the signature instead".to_owned()
        }
        Some(_) if !url.bytes().all(is_allowed) => {
            "contains a character that must be percent-encoded".to_owned()
        }
        Some(authority) if !is_host_and_port(authority) => {
            "must have a valid host, as in https://hooks.example.com/files".to_owned()
        }
        Some(_) => return Ok(()),
    };
    Err(RegistryError::invalid("url", reason))
}

/// Returns true for a host name or an address, with or without a port.
fn is_host_and_port(authority: &str) -> bool {
    let bracketed = authority.strip_prefix('[').and_then(|rest| rest.split_once(']'));
    let (is_host, port) = if let Some((address, port)) = bracketed {
        (address.parse::<Ipv6Addr>().is_ok(), port)
    } else {
        let end = authority.find(':').unwrap_or(authority.len());
        let (host, port) = authority.split_at(end);
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        let is_name = (1..=HOST_MAX_BYTES).contains(&host.len()) && host.bytes().all(is_plain);
        (is_name, port)
    };
    // A number may begin with a plus sign for `parse`.
    let is_port = |port: &str| {
        port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok_and(|port| port > 0)
    };
    is_host && (port.is_empty() || port.strip_prefix(':').is_some_and(is_port))
}
