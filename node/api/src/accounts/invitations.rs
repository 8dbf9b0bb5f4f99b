//! Invitations and password resets: links with which the owner of an account chooses its password.
//!
//! An account stores its one open link, and the sealed token contains the link's ID. Below cluster version 0.5 nothing
//! is stored, and the token contains a digest of the account's password hash, address and rights instead.
//!
//! A reset is stored after the response, and only within the limits of its mail. So a stranger can neither fill the
//! Raft log nor tell from the response time that an account exists.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use filegrid_auth::{Principal, RegistryWriter, Scope};
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_base::{clock, uring};
use filegrid_common::calendar;
use filegrid_common::cluster_version::Level;
use filegrid_common::credentials::hash_key;
use filegrid_common::registry::{
    Account, AccountChange, AccountProtocol, Author, Edit, Invitation, Issuer, IssuerId, LoginChange,
    Registry, RegistryCommand, is_mail_name,
};
use filegrid_http::exchange::Exchange;
use filegrid_tree::{AssociationId, Protocol};
use filegrid_webhooks::{AccountMail, WebhookService};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::request::{check_length, check_password, min_password_length, unknown_password};
use super::{CallerGuards, account_id, check_change};
use crate::Api;
use crate::connection::ConnectionJson;
use crate::limits::{
    INVITATION_LIFETIME_MS, LOGIN_BODY_MAX_BYTES, OWN_PASSWORD_MIN_COUNT, RESET_ACCOUNTS_MAX_COUNT,
    RESET_LIFETIME_MS,
};
use crate::login::require_tls;
use crate::request::body;
use crate::resources::BrandSettings;
use crate::response::to_json;

/// Context with which tokens are sealed.
const CONTEXT: &str = "invitation";

/// Content of a token.
#[derive(Serialize, Deserialize)]
struct Token {
    association: AssociationId,
    account: u64,
    /// ID of the stored link; `None` in a token from below cluster version 0.5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<Uuid>,
    /// Digest of the account; empty if there is an ID.
    credentials: String,
    expires_at: i64,
}

impl Token {
    fn new(account: &Account, id: Option<Uuid>, expires_at: i64) -> Self {
        Self {
            association: account.association,
            account: account.id,
            id,
            credentials: id.map_or_else(|| digest_of(account), |_| String::new()),
            expires_at,
        }
    }

    /// Returns the account; `None` if the link has ended.
    fn open_account(&self, registry: &Registry) -> Option<Arc<Account>> {
        let (state, now_ms) = (registry.association_state(self.association)?, clock::now_ms());
        let account = registry.account(self.association, self.account)?;
        let is_current = match self.id {
            Some(id) => account.logins.open_invitation(now_ms)?.id == id,
            None => digest_of(account) == self.credentials,
        };
        let is_active = state.association().enabled && account.is_active(now_ms);
        (is_active && is_current && now_ms < self.expires_at).then(|| Arc::clone(account))
    }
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
    /// Only for an account that cannot use the web client, like `connection`.
    #[serde(skip_serializing_if = "Option::is_none")]
    protocols: Option<BTreeSet<AccountProtocol>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    connection: Option<ConnectionJson>,
}

/// Open link of an account in a response.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OpenInvitationJson {
    issuer: Option<String>,
    created_at: i64,
    expires_at: i64,
}

impl OpenInvitationJson {
    /// Describes the open link of an account to a caller. `None` is the operator.
    pub(crate) fn of(account: &Account, caller: Option<&Principal>) -> Option<Self> {
        let open = account.logins.open_invitation(clock::now_ms())?;
        let hides_name = caller.is_some_and(|caller| {
            caller.view.as_ref().is_some_and(|view| view.has_folders())
                && !caller.scopes.has(Scope::HistoryRead)
                && !open.is_from(&IssuerId::of_user(caller.account, &caller.access_key))
        });
        let name_of = |issuer: &Issuer| {
            if hides_name {
                "administrator".to_owned()
            } else {
                issuer.name.clone()
            }
        };
        Some(Self {
            issuer: open.issuer.as_ref().map(name_of),
            created_at: open.created_at,
            expires_at: open.expires_at,
        })
    }
}

fn stores_links(registry: &Registry) -> bool {
    registry.cluster_version() >= Level::V0_5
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
fn link_to(registrar: &RegistryWriter, token: &Token, base_url: &str) -> Result<String, Error> {
    let token = registrar.secrets().seal(CONTEXT, &to_json(token)?)?;
    Ok(format!("{base_url}/#invitation={token}"))
}

/// Returns the lines of a mail that say where an account can connect.
fn connection_lines(account: &Account, connection: &ConnectionJson) -> String {
    let (ports, allows) = (&connection.ports, |protocol| {
        account.restrictions.allows(protocol)
    });
    let ports = [
        ("SFTP port", ports.sftp_port, allows(Protocol::Sftp)),
        (
            "FTP port",
            ports.ftp_port,
            allows(Protocol::Ftp) || allows(Protocol::Ftps),
        ),
        (
            "FTPS port (implicit TLS)",
            ports.ftps_port,
            allows(Protocol::Ftps),
        ),
    ];
    let mut lines = vec![format!("Server: {}", connection.host)];
    for (label, port, is_allowed) in ports {
        lines.extend(port.filter(|_| is_allowed).map(|port| format!("{label}: {port}")));
    }
    lines.extend(allows(Protocol::WebDav).then(|| format!("WebDAV: {}", connection.webdav_url)));
    lines.join("\n")
}

fn mail_with(
    (registry, connection): (&Registry, &ConnectionJson),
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
    let brand = BrandSettings::of(registry, account.association);
    let company = brand.name.as_ref().unwrap_or(&connection.host);
    Some(AccountMail {
        association: account.association,
        account: account.id,
        to: account.logins.email.clone()?,
        subject: format!("[filegrid] {subject}"),
        text: format!(
            "{reason} for file transfers with {company}.\n\n{url}\n\nThe link works once, until {}.\n{ending}\n\
             Login name: {login}\n{}\n",
            calendar::rfc3339(expires_at),
            connection_lines(account, connection)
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
    (author, issuer, connection): (Author, IssuerId, &ConnectionJson),
    mut account: Arc<Account>,
    request: InvitationRequest,
) -> Result<InvitationJson, Error> {
    if account.logins.identity.is_some() {
        return Err(Error::Conflict(
            "the account of a provider has no password".to_owned(),
        ));
    }
    let registry = registrar.current();
    let id = stores_links(&registry).then(Uuid::new_v4);
    if id.is_none() && account.password_hash.is_none() {
        // Otherwise the removal of the chosen password would open the link again.
        let hash = registrar.hash(account.association, unknown_password()?).await?;
        registrar
            .submit_by(author.clone(), password_change(&account, hash.clone(), None))
            .await?;
        Arc::make_mut(&mut account).password_hash = Some(hash);
    }
    let issuer_end = id.and_then(|_| registry.issuer_expires_at(account.association, &issuer));
    let expires_at = (author.time_ms + INVITATION_LIFETIME_MS).min(issuer_end.unwrap_or(i64::MAX));
    let url = link_to(registrar, &Token::new(&account, id, expires_at), &connection.url)?;
    let mail = mail_with((&registry, connection), &account, (&url, expires_at), false);
    let mail = mail.filter(|mail| request.send != Some(false) && mails.can_mail(&mail.to));
    let sent_to = mail.as_ref().map(|mail| mail.to.clone());
    // The mail comes first, so that its failure leaves the previous link working.
    if let Some(mail) = mail {
        mails.send_mail(mail).await?;
    }
    if let Some(id) = id {
        let name = author.name.clone();
        let invitation = Invitation {
            id,
            issuer: Some(Issuer { id: issuer, name }),
            created_at: author.time_ms,
            expires_at,
        };
        registrar
            .submit_by(author, link_change(&account, invitation))
            .await?;
    }
    Ok(InvitationJson {
        expires_at,
        url: sent_to.is_none().then_some(url),
        sent_to,
    })
}

/// Ends the stored link of an account, if it has one.
///
/// # Errors
///
/// [`Error::Conflict`] below cluster version 0.5, whose links would keep working.
pub(crate) async fn withdraw(
    registrar: &RegistryWriter,
    author: Author,
    (association, id): (AssociationId, u64),
) -> Result<(), Error> {
    if !stores_links(&registrar.current()) {
        let detail = "cannot withdraw a link below cluster version 0.5; set another password to end it";
        return Err(Error::Conflict(detail.to_owned()));
    }
    let change = LoginChange::WithdrawInvitation.into();
    let command = RegistryCommand::UpdateAccount {
        association,
        id,
        change,
    };
    registrar.submit_by(author, command).await.map(drop)
}

/// Returns the accounts that get a mail for a reset: by login name, or by mail address in any case.
async fn accounts_to_reset(registry: &Registry, login: &str, client: IpAddr) -> Vec<Arc<Account>> {
    let ((association, name), now_ms) = (registry.parse_login(login), clock::now_ms());
    let state = association.and_then(|key| registry.association_state(key));
    let Some(state) =
        state.filter(|state| state.association().enabled && state.association().limits.allows(client))
    else {
        return Vec::new();
    };
    let mut found: Vec<_> = state.account_named(name).into_iter().collect();
    if is_mail_name(name) {
        // The search never ends early, so its time reveals no match. Strangers use up no association's turns.
        let party = Party::Association(AssociationId::NIL);
        let mut slice = Slice::begin(party).await;
        for account in state.accounts().filter(|account| account.username != name) {
            slice.renew(party).await;
            let email = account.logins.email.as_deref().unwrap_or_default();
            if account.username.eq_ignore_ascii_case(name) || email.eq_ignore_ascii_case(name) {
                found.push(account);
            }
        }
    }
    found.retain(|account| {
        let uses_password =
            account.password_hash.is_some() || account.logins.open_invitation(now_ms).is_some();
        uses_password && account.is_active(now_ms) && account.limits.allows(client)
    });
    found
        .into_iter()
        .take(RESET_ACCOUNTS_MAX_COUNT)
        .cloned()
        .collect()
}

/// Stores and mails the link of a reset. The limits of such mails also limit the writes.
async fn send_reset(
    (registrar, mails): (&RegistryWriter, &WebhookService),
    (author, connection): (Author, &ConnectionJson),
    account: &Account,
) -> Result<(), Error> {
    let has_address = account
        .logins
        .email
        .as_deref()
        .is_some_and(|to| mails.can_mail(to));
    if !has_address || !mails.admit_reset(account.association, account.id) {
        return Ok(());
    }
    let (registry, now_ms) = (registrar.current(), author.time_ms);
    let expires_at = now_ms + RESET_LIFETIME_MS;
    let (id, expires_at) = match account.logins.open_invitation(now_ms) {
        // A stranger must not cancel an invitation, so the owner gets a further token for it.
        Some(open) if open.issuer.is_some() => (Some(open.id), expires_at.min(open.expires_at)),
        _ if stores_links(&registry) => {
            let id = Uuid::new_v4();
            let reset = Invitation {
                id,
                issuer: None,
                created_at: now_ms,
                expires_at,
            };
            registrar.submit_by(author, link_change(account, reset)).await?;
            (Some(id), expires_at)
        }
        _ => (None, expires_at),
    };
    let token = Token::new(account, id, expires_at);
    let url = link_to(registrar, &token, &connection.url)?;
    if let Some(mail) = mail_with((&registry, connection), account, (&url, expires_at), true) {
        let cache = Arc::clone(registrar.registry());
        let is_link_valid = move || token.open_account(&cache.current()).is_some();
        mails.send_mail_later(mail, Box::new(is_link_valid));
    }
    Ok(())
}

/// Returns the command that stores a link. It ends no session.
fn link_change(account: &Account, invitation: Invitation) -> RegistryCommand {
    let step = LoginChange::Invite {
        invitation: Box::new(invitation),
        email: account.logins.email.clone(),
    };
    pinned_change(account, Edit::Keep, Some(step))
}

/// Returns the command that sets a password, and uses up a stored link.
fn password_change(account: &Account, hash: String, link: Option<Uuid>) -> RegistryCommand {
    pinned_change(account, Edit::Set(hash), link.map(LoginChange::UseInvitation))
}

/// Returns a command that fails if the account changes first.
fn pinned_change(account: &Account, password_hash: Edit, step: Option<LoginChange>) -> RegistryCommand {
    let mut change = AccountChange {
        password_hash,
        ..LoginChange::ExpectVersion(account.version).into()
    };
    change.logins.extend(step);
    RegistryCommand::UpdateAccount {
        association: account.association,
        id: account.id,
        change,
    }
}

impl Api {
    pub(crate) async fn invite_to_account(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let request: InvitationRequest = body::read(exchange).await?;
        let account = self.controlled_account(&principal, account_id(exchange.parameter(0))?)?;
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
        let issuer = IssuerId::of_user(principal.account, &principal.access_key);
        let connection = ConnectionJson::at(self.base_url(exchange)?, &self.settings);
        let invitation = invite(
            services,
            (exchange.author(), issuer, &connection),
            account,
            request,
        )
        .await?;
        self.created(exchange, &invitation).await
    }

    pub(crate) async fn withdraw_invitation(
        &self,
        exchange: &mut Exchange,
        principal: Rc<Principal>,
    ) -> Result<(), Error> {
        let account = self.controlled_account(&principal, account_id(exchange.parameter(0))?)?;
        withdraw(
            &self.registrar,
            exchange.author(),
            (account.association, account.id),
        )
        .await?;
        self.no_content(exchange).await
    }

    /// Mails a link to the owner of an account. Neither the response nor its time reveals an account.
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
        let (registry, author) = (self.registrar.current(), exchange.author());
        let accounts = accounts_to_reset(&registry, &request.username, exchange.client().ip()).await;
        let connection = ConnectionJson::at(base_url.to_owned(), &self.settings);
        let (registrar, mails) = (Arc::clone(&self.registrar), Arc::clone(&self.engines.webhooks));
        let replied = self.no_content(exchange).await;
        // Otherwise the next request on this connection would wait for Raft only if the account exists.
        uring::spawn(async move {
            for account in accounts {
                let sent = send_reset((&*registrar, &*mails), (author.clone(), &connection), &account).await;
                if let Err(error) = sent {
                    let (association, account) = (account.association, account.id);
                    tracing::warn!(%association, account, %error, "cannot store a password reset");
                }
            }
        });
        replied
    }

    /// Sets a password by the token of a link. That logs nobody in, so a second factor is still needed.
    pub(crate) async fn accept_invitation(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let request: PasswordRequest = body::read_up_to(exchange, LOGIN_BODY_MAX_BYTES).await?;
        require_tls(exchange)?;
        let (registry, client) = (self.registrar.current(), exchange.client().ip());
        let (account, link) = self.invited_account(&registry, &request.token)?;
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
        let needs_program = !account.restrictions.allows(Protocol::Web);
        let base_url = self.base_url(exchange).ok().filter(|_| needs_program);
        let invited = InvitedJson {
            protocols: needs_program.then(|| account.restrictions.protocols.clone()),
            connection: base_url.map(|url| ConnectionJson::at(url, &self.settings)),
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
                .submit_by(author, password_change(&account, hash, link))
                .await?;
        }
        self.json_of(exchange, &invited).await
    }

    /// Returns the account of a token, and the ID of its stored link.
    fn invited_account(
        &self,
        registry: &Registry,
        token: &str,
    ) -> Result<(Arc<Account>, Option<Uuid>), Error> {
        let json = self.secrets.unseal(CONTEXT, token).ok();
        let invitation = json.and_then(|json| serde_json::from_slice::<Token>(&json).ok());
        let account = invitation.and_then(|token| Some((token.open_account(registry)?, token.id)));
        let ended = || {
            Error::Gone(
                "the link was used already, has expired or is incomplete; ask for a new one".to_owned(),
            )
        };
        account.ok_or_else(|| ended().with(ErrorCode::LinkEnded))
    }
}
