//! Sends mails through the operator's server.

use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_common::registry::mail_recipients;
use filegrid_jobs::{Limit, Turns};
use filegrid_outbound::Connector;
use filegrid_outbound::shorten;
use filegrid_tree::AssociationId;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::account_mails::ResetLimit;
use super::hourly_limit::HourlyLimit;
use super::oauth::Tokens;
use super::settings::{Login, MailSettings};
use super::smtp::{self, Failure};
use crate::delivery::DeliveryAttempt;
use crate::limits::{MAIL_CONNECT_TIMEOUT, MAIL_CONNECTIONS_MAX_COUNT, MAIL_TIMEOUT};
use crate::sender::{ERROR_MAX_BYTES, Message, SendResult};

const QUIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sender of all mails. It shares no limit with requests, so a dead mail server delays only mail.
pub(crate) struct Mailer {
    /// `None` if the operator has named no mail server.
    server: Option<MailSettings>,
    connector: Connector,
    connections: Arc<Turns>,
    pub limit: Mutex<HourlyLimit>,
    pub invitations: Mutex<HourlyLimit>,
    pub resets: Mutex<ResetLimit>,
    /// Lets one repeated reset at a time wait for a connection, so that other mails wait less.
    pub repeating: tokio::sync::Mutex<()>,
    tokens: Tokens,
}

impl Mailer {
    /// Creates the mailer. `connector` is that of webhooks, whose rules also apply to token requests.
    pub(crate) fn new(server: Option<MailSettings>, connector: &Connector) -> Self {
        Self {
            server,
            connector: connector.for_own_service(MAIL_CONNECT_TIMEOUT),
            connections: Turns::new(Limit::Fixed {
                all: MAIL_CONNECTIONS_MAX_COUNT,
                association: 1,
            }),
            limit: Mutex::default(),
            invitations: Mutex::default(),
            resets: Mutex::default(),
            repeating: tokio::sync::Mutex::default(),
            tokens: Tokens::new(connector.clone()),
        }
    }

    /// Checks that the operator allows mails to the addresses in a URL, if it has any.
    pub(crate) fn check(&self, url: &str) -> Result<(), String> {
        match mail_recipients(url) {
            Some(recipients) => self.server_for(recipients).map(drop),
            None => Ok(()),
        }
    }

    fn server_for<'a>(&self, mut recipients: impl Iterator<Item = &'a str>) -> Result<&MailSettings, String> {
        let missing = "the operator has named no mail server in smtp_url";
        let server = self.server.as_ref().ok_or(missing)?;
        match recipients.find(|address| !server.allows(address)) {
            Some(address) => Err(format!(
                "the operator's mail_domains do not allow mail to {address:?}"
            )),
            None => Ok(server),
        }
    }

    pub(crate) fn has_server(&self) -> bool {
        self.server.is_some()
    }

    /// Sends a message that is no delivery of a webhook.
    pub(super) async fn send_once(
        &self,
        association: AssociationId,
        message: &Message,
    ) -> Result<(), Failure> {
        let _turn = self.connections.take(association, 0).await;
        self.submit(message).await.map(drop)
    }

    /// Sends the message of a digest once. [`Mailer::limit`] has counted it.
    pub(crate) async fn send(&self, association: AssociationId, message: &Message) -> SendResult {
        let _turn = self.connections.take(association, 0).await;
        let (sent_at, begun) = (clock::now_ms(), clock::monotonic());
        let sent = self.submit(message).await;
        if let Err(Failure::NotSent(_) | Failure::Rejected(_)) = sent {
            self.limit.lock().give_back(association);
        }
        let refusal = sent.as_ref().map_or("", |(_, refusal)| refusal);
        let refusal = shorten(refusal, ERROR_MAX_BYTES);
        let (reply, error) = match sent {
            Ok((reply, refusal)) if refusal.is_empty() => (reply, None),
            Ok((reply, refusal)) => (format!("{reply}; {refusal}"), None),
            Err(failure) => (String::new(), Some(failure.text())),
        };
        SendResult {
            url: message.url.clone(),
            attempt: DeliveryAttempt {
                sent_at,
                duration_ms: u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX),
                status: None,
                reply: shorten(&reply, ERROR_MAX_BYTES),
                error,
            },
            wait_ms: None,
            refusal,
        }
    }

    /// Returns the reply with which the server has accepted the mail, and the refused recipients.
    async fn submit(&self, message: &Message) -> Result<(String, String), Failure> {
        let settings = self.server_for(recipients(message)).map_err(Failure::Rejected)?;
        let mail = compose(&settings.from, message).map_err(Failure::Rejected)?;
        let login = match &settings.oauth {
            Some(request) => {
                let token = self.tokens.get(request).await.map_err(Failure::NotSent)?;
                Some(Login(request.login.0.clone(), token))
            }
            None => settings.credentials.clone(),
        };
        let connected = timeout(
            MAIL_CONNECT_TIMEOUT,
            smtp::connect(&self.connector, settings, login),
        )
        .await;
        let connected =
            connected.map_err(|_| Failure::NotSent("the mail server does not answer".to_owned()))?;
        let mut connection = connected
            .inspect_err(|_| self.tokens.forget())
            .map_err(Failure::NotSent)?;
        let sent = timeout(MAIL_TIMEOUT, smtp::transfer(&mut connection, &mail)).await;
        let (reply, refused) = sent.map_err(|_| Failure::Unknown)??;
        // The mail is accepted, whatever happens to QUIT.
        let _ = timeout(QUIT_TIMEOUT, connection.abort()).await;
        Ok((
            format!("{} {}", reply.code(), reply.first_line().unwrap_or_default()),
            refused,
        ))
    }
}

fn recipients(message: &Message) -> impl Iterator<Item = &str> {
    mail_recipients(&message.url).into_iter().flatten()
}

fn compose(from: &Mailbox, message: &Message) -> Result<lettre::Message, String> {
    let (subject, text) = message.body.split_once('\n').unwrap_or_default();
    // RFC 3834: no out-of-office replies.
    let automatic = HeaderValue::new(
        HeaderName::new_from_ascii_str("Auto-Submitted"),
        "auto-generated".to_owned(),
    );
    let mut mail = lettre::Message::builder()
        .from(from.clone())
        // Mail programs would decode a file name that looks like an encoded word of RFC 2047.
        .subject(subject.replace("=?", "=\\?"))
        .message_id(Some(format!("<{}@{}>", message.id, from.email.domain())))
        .raw_header(automatic)
        .header(ContentType::TEXT_PLAIN);
    for address in recipients(message) {
        mail = mail.to(address
            .parse()
            .map_err(|_| format!("{address:?} is not an address"))?);
    }
    mail.body(text.to_owned())
        .map_err(|error| format!("cannot create the mail: {error}"))
}
