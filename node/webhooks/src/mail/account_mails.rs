//! Mails to the owners of accounts: invitations and password resets.
//!
//! They have limits of their own, since anybody can ask for a reset, and must not use up the mails of webhooks.

use std::collections::HashMap;
use std::sync::Arc;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::backoff::Backoff;
use filegrid_common::tasks;
use filegrid_tree::AssociationId;
use uuid::Uuid;

use super::Mailer;
use super::hourly_limit::HourlyLimit;
use super::smtp::Failure;
use crate::WebhookService;
use crate::limits::{RESET_INTERVAL_MS, RESET_RETRY_PAUSE, RESET_RETRY_PAUSE_MAX, RESETS_WAITING_MAX_COUNT};
use crate::sender::Message;

/// Mail to the owner of an account.
pub struct AccountMail {
    /// AssociationKey.
    pub association: AssociationId,
    /// ID of the account.
    pub account: u64,
    /// Address of the owner.
    pub to: String,
    /// Subject, on one line.
    pub subject: String,
    /// Plain text.
    pub text: String,
}

impl AccountMail {
    fn to_message(&self) -> Message {
        Message {
            url: format!("mailto:{}", self.to),
            id: Uuid::new_v4().to_string(),
            content_type: "text/plain",
            body: format!("{}\n{}", self.subject, self.text),
            secrets: Vec::new(),
        }
    }
}

/// Recent mails that strangers have caused.
#[derive(Default)]
pub(crate) struct ResetLimit {
    of_associations: HourlyLimit,
    /// Time of the last mail to each account in Unix milliseconds, while it delays the next one.
    of_accounts: HashMap<(AssociationId, u64), i64>,
}

impl ResetLimit {
    /// Counts a mail, or returns false if it must not be sent.
    fn take(&mut self, association: AssociationId, account: u64, now_ms: i64) -> bool {
        self.of_accounts
            .retain(|_, sent_ms| (0..RESET_INTERVAL_MS).contains(&(now_ms - *sent_ms)));
        let is_allowed = self.of_accounts.len() < RESETS_WAITING_MAX_COUNT
            && !self.of_accounts.contains_key(&(association, account))
            && self.of_associations.take(association, now_ms).is_ok();
        if is_allowed {
            self.of_accounts.insert((association, account), now_ms);
        }
        is_allowed
    }
}

impl WebhookService {
    /// Returns true if the operator has named a mail server.
    #[must_use]
    pub fn has_mail_server(&self) -> bool {
        self.supervisor.kind.mailer.has_server()
    }

    /// Returns true if the operator has named a mail server, and allows mails to an address.
    #[must_use]
    pub fn can_mail(&self, address: &str) -> bool {
        self.check_recipients(&format!("mailto:{address}")).is_ok()
    }

    /// Sends a mail for an administrator, and waits for the mail server.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] with the reason.
    pub async fn send_mail(&self, mail: AccountMail) -> Result<(), Error> {
        let is_allowed = self
            .supervisor
            .kind
            .mailer
            .invitations
            .lock()
            .take(mail.association, clock::now_ms())
            .is_ok();
        let sent = if is_allowed {
            let (supervisor, message) = (Arc::clone(&self.supervisor), mail.to_message());
            let delivery = async move {
                let sent = supervisor.kind.mailer.send_once(mail.association, &message).await;
                sent.map_err(|failure| failure.text())
            };
            self.thread
                .runtime()
                .spawn(tasks::boxed(delivery))
                .await
                .unwrap_or_else(|_| Err("the node is stopping".to_owned()))
        } else {
            Err("the association has sent all invitations of this hour".to_owned())
        };
        sent.map_err(|reason| Error::Unavailable {
            detail: format!(
                "cannot send the mail: {reason}; try again, or ask for the link with send: false"
            ),
            retry_after: std::time::Duration::from_secs(60),
        })
    }

    /// Counts a password reset for which a stranger has asked. Returns false if there were too many.
    #[must_use]
    pub fn admit_reset(&self, association: AssociationId, account: u64) -> bool {
        let resets = &self.supervisor.kind.mailer.resets;
        let is_allowed = resets.lock().take(association, account, clock::now_ms());
        if !is_allowed {
            tracing::info!(%association, account, "password reset not sent: too many were asked for");
        }
        is_allowed
    }

    /// Sends the mail of a reset that [`Self::admit_reset`] has counted. Only the log has a failure.
    ///
    /// After a temporary failure, the mail is repeated while `is_link_valid` returns true.
    pub fn send_mail_later(&self, mail: AccountMail, is_link_valid: Box<dyn Fn() -> bool + Send + Sync>) {
        let supervisor = Arc::clone(&self.supervisor);
        self.thread.runtime().spawn(tasks::boxed(async move {
            send_reset(&supervisor.kind.mailer, &mail, &is_link_valid).await;
        }));
    }
}

async fn send_reset(mailer: &Mailer, mail: &AccountMail, is_link_valid: &(dyn Fn() -> bool + Sync)) {
    let (association, account, message) = (mail.association, mail.account, mail.to_message());
    let mut backoff = Backoff::new(RESET_RETRY_PAUSE, RESET_RETRY_PAUSE_MAX);
    let mut sent = mailer.send_once(association, &message).await;
    if let Err(failure @ Failure::NotSent(_)) = &sent {
        let error = failure.text();
        tracing::warn!(%association, account, error, "the mail of a password reset is delayed");
    }
    // An unconfirmed mail may have arrived. Repeating it would let a stranger fill the mailbox.
    while let Err(Failure::NotSent(_)) = sent {
        tokio::time::sleep(backoff.next_delay()).await;
        let _turn = mailer.repeating.lock().await;
        if !is_link_valid() {
            break;
        }
        sent = mailer.send_once(association, &message).await;
    }
    if let Err(error) = sent.map_err(|failure| failure.text()) {
        tracing::warn!(%association, account, error, "cannot send the mail of a password reset");
    }
}
