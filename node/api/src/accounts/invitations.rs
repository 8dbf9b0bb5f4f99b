//! Invitations and password resets: links with which the owner of an account chooses its password.
//!
//! Nothing stores a link. Its token is sealed, and contains a digest of the account's password hash, address and
//! rights. So it ends with the first change of these, and an anonymous request for a reset writes nothing.

use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Principal, RegistryWriter};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::calendar;
use filegrid_common::credentials::hash_key;
use filegrid_common::registry::{
    Account, AccountChange, Author, Edit, LoginChange, Registry, RegistryCommand,
};
use filegrid_http::exchange::Exchange;
use filegrid_tree::AssociationId;
use filegrid_webhooks::{AccountMail, WebhookService};
use serde::{Deserialize, Serialize};

use super::request::{check_length, check_password, min_password_length, unknown_password};
use super::{CallerGuards, account_id, check_change};
use crate::Api;
use crate::limits::{
    INVITATION_LIFETIME_MS, LOGIN_BODY_MAX_BYTES, OWN_PASSWORD_MIN_COUNT, RESET_LIFETIME_MS,
};
use crate::login::require_tls;
use crate::request::body;
use crate::response::to_json;

/// Context with which tokens are sealed.
const CONTEXT: &str = "invitation";

/// Content of a token.
#[derive(Serialize, Deserialize)]
struct Invitation {
    association: AssociationId,
    account: u64,
    credentials: String,
    expires_at: i64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct InvitationRequest {
    /// False shows the link although a mail could be sent.
    #[serde(default, deserialize_with = "body::flag")]
    send: Option<bool>,
}

/// Invitation in a response, which has either its recipient or its link.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct InvitationJson {
    expires_at: i64,
    sent_to: Option<String>,
    url: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ResetRequest {
    username: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PasswordRequest {
    token: String,
    /// Without it, the request only checks the token.
    #[serde(default)]
    password: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct InvitedJson {
    login: String,
    min_password_length: usize,
}

fn digest_of(account: &Account) -> String {
    // Whoever has issued the link had these rights, but perhaps not those that the account gets later.
    let rights = (
        account.access,
        &account.chroot,
        &account.file_rights,
        account.logins.scopes,
    );
    let facts = (&account.password_hash, &account.logins.email, rights);
    hash_key(&serde_json::to_string(&facts).unwrap_or_default())
}

/// Returns the number of characters that a password needs which the owner of an account chooses.
pub(crate) fn own_password_length(registry: &Registry, association: AssociationId) -> usize {
    min_password_length(registry, association).max(OWN_PASSWORD_MIN_COUNT)
}

/// Returns the link for an account. Its token is in the fragment, which reaches no server and no log.
fn link_to(
    registrar: &RegistryWriter,
    account: &Account,
    base_url: &str,
    expires_at: i64,
) -> Result<String, Error> {
    let invitation = Invitation {
        association: account.association,
        account: account.id,
        credentials: digest_of(account),
        expires_at,
    };
    let token = registrar.secrets().seal(CONTEXT, &to_json(&invitation)?)?;
    Ok(format!("{base_url}/#invitation={token}"))
}

fn mail_with(
    registry: &Registry,
    account: &Account,
    (url, expires_at): (&str, i64),
    is_reset: bool,
) -> Option<AccountMail> {
    let (subject, reason, ending) = if is_reset {
        (
            "Reset your password",
            "Somebody has asked to reset the password of your account",
            "If that was not you, ignore this mail: your password stays as it is.\n",
        )
    } else {
        (
            "Choose the password of your account",
            "An administrator invites you to choose the password of your account",
            "",
        )
    };
    let login = registry.login_of(account.association, &account.username);
    Some(AccountMail {
        association: account.association,
        account: account.id,
        to: account.logins.email.clone()?,
        subject: format!("[filegrid] {subject}"),
        text: format!(
            "{reason} for file transfers.\n\nLogin name: {login}\n\n{url}\n\nThe link works once, until {}.\n{ending}",
            calendar::rfc3339(expires_at)
        ),
    })
}

/// Issues an invitation for a caller who may set the account's password, and mails it if possible.
///
/// # Errors
///
/// [`Error::Conflict`] for the account of a provider, [`Error::Unavailable`] if the mail server refuses the mail.
pub(crate) async fn invite(
    (registrar, mails): (&RegistryWriter, &WebhookService),
    (author, base_url): (Author, &str),
    mut account: Arc<Account>,
    request: InvitationRequest,
) -> Result<InvitationJson, Error> {
    if account.logins.identity.is_some() {
        return Err(Error::Conflict(
            "the account of a provider has no password".to_owned(),
        ));
    }
    if account.password_hash.is_none() {
        // Otherwise the removal of the chosen password would open the link again.
        let hash = registrar.hash(account.association, unknown_password()?).await?;
        registrar
            .submit_by(author, password_change(&account, hash.clone()))
            .await?;
        Arc::make_mut(&mut account).password_hash = Some(hash);
    }
    let expires_at = clock::now_ms() + INVITATION_LIFETIME_MS;
    let url = link_to(registrar, &account, base_url, expires_at)?;
    let mail = mail_with(&registrar.current(), &account, (&url, expires_at), false);
    let Some(mail) = mail.filter(|mail| request.send != Some(false) && mails.can_mail(&mail.to)) else {
        return Ok(InvitationJson {
            expires_at,
            sent_to: None,
            url: Some(url),
        });
    };
    let sent_to = Some(mail.to.clone());
    mails.send_mail(mail).await?;
    Ok(InvitationJson {
        expires_at,
        sent_to,
        url: None,
    })
}

/// Returns the command that sets a password, unless the account changes first.
fn password_change(account: &Account, hash: String) -> RegistryCommand {
    RegistryCommand::UpdateAccount {
        association: account.association,
        id: account.id,
        change: AccountChange {
            password_hash: Edit::Set(hash),
            ..LoginChange::ExpectVersion(account.version).into()
        },
    }
}

impl Api {
    pub(crate) async fn invite_to_account(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let request: InvitationRequest = body::read(exchange).await?;
        let account = self.visible_account(&principal, account_id(exchange.parameter(0))?)?;
        let as_password = AccountChange {
            password_hash: Edit::Set(String::new()),
            ..AccountChange::default()
        };
        check_change(
            (
                &principal,
                &CallerGuards::of(&self.registrar.current(), &principal)?,
            ),
            &account,
            &as_password,
        )?;
        let services = (&*self.registrar, &*self.engines.webhooks);
        let invitation = invite(
            services,
            (exchange.author(), &self.base_url(exchange)?),
            account,
            request,
        )
        .await?;
        self.created(exchange, &invitation).await
    }

    /// Mails a link to the owner of an account. Neither the response nor its time depends on the name.
    pub(crate) async fn request_reset(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let request: ResetRequest = body::read_up_to(exchange, LOGIN_BODY_MAX_BYTES).await?;
        // The `Host` of a stranger's request must not decide where a token goes.
        let Some(base_url) = self
            .settings
            .external_url
            .as_deref()
            .filter(|_| self.engines.webhooks.has_mail_server())
        else {
            return Err(Error::Conflict(
                "this server sends no mails for resets; ask your administrator for a link".to_owned(),
            ));
        };
        let (registry, now_ms, client) = (self.registrar.current(), clock::now_ms(), exchange.client().ip());
        let found = registry.lookup(&request.username).filter(|found| {
            let is_allowed = found.association.limits.allows(client) && found.account.limits.allows(client);
            is_allowed && found.is_active(now_ms) && found.account.password_hash.is_some()
        });
        if let Some(found) = found {
            let expires_at = now_ms + RESET_LIFETIME_MS;
            let url = link_to(&self.registrar, &found.account, base_url, expires_at)?;
            if let Some(mail) = mail_with(&registry, &found.account, (&url, expires_at), true) {
                self.engines.webhooks.send_mail_later(mail);
            }
        }
        self.no_content(exchange).await
    }

    /// Sets a password by the token of a link. That logs nobody in, so a second factor is still needed.
    pub(crate) async fn accept_invitation(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let request: PasswordRequest = body::read_up_to(exchange, LOGIN_BODY_MAX_BYTES).await?;
        require_tls(exchange)?;
        let (registry, client) = (self.registrar.current(), exchange.client().ip());
        let account = self.invited_account(&registry, &request.token)?;
        let association = account.association;
        if !self
            .registrar
            .registry()
            .user_limits(association, Some(account.id))
            .allows(client)
        {
            return Err(Error::Forbidden(
                "the account may not be used from this network".to_owned(),
            ));
        }
        let invited = InvitedJson {
            login: registry.login_of(association, &account.username),
            min_password_length: own_password_length(&registry, association),
        };
        if let Some(password) = request.password {
            check_password(&password)?;
            check_length("password", &password, invited.min_password_length)?;
            let hash = self.registrar.hash(association, password).await?;
            let author = Author {
                actor: "account".to_owned(),
                name: account.username.clone(),
                ..exchange.author()
            };
            self.registrar
                .submit_by(author, password_change(&account, hash))
                .await?;
        }
        self.json_of(exchange, &invited).await
    }

    fn invited_account(&self, registry: &Registry, token: &str) -> Result<Arc<Account>, Error> {
        let json = self.secrets.unseal(CONTEXT, token).ok();
        let invitation = json.and_then(|json| serde_json::from_slice::<Invitation>(&json).ok());
        let now_ms = clock::now_ms();
        let account = invitation
            .filter(|invitation| now_ms < invitation.expires_at)
            .and_then(|invitation| {
                let state = registry.association_state(invitation.association)?;
                let account = registry.account(invitation.association, invitation.account)?;
                let is_open = state.association().enabled
                    && account.is_active(now_ms)
                    && digest_of(account) == invitation.credentials;
                is_open.then(|| Arc::clone(account))
            });
        let ended = || {
            Error::Gone(
                "the link was used already, has expired or is incomplete; ask for a new one".to_owned(),
            )
        };
        account.ok_or_else(|| ended().with(ErrorCode::LinkEnded))
    }
}
