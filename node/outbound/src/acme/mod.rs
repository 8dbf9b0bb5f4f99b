//! Certificates by ACME (RFC 8555), from an authority such as Let's Encrypt.
//!
//! A thread orders a certificate for the configured names, and renews it after two thirds of its lifetime. To check a
//! name, the authority connects to its port 443, and any shard answers with a certificate of `tls/acme_challenge.rs`.
//! The issued certificate is a file in `DATA/acme`, which `tls` loads like configured ones.
//!
//! `instant-acme` sends its requests through our client. Other crates bring OpenSSL or a second HTTP client. The
//! challenge is TLS-ALPN-01, so port 80 can stay closed, and no DNS provider needs a password.

mod authority;
mod authority_client;
mod authority_files;
mod settings;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_base::runtime_thread::RuntimeThread;
use filegrid_common::backoff::Backoff;
use filegrid_common::calendar::http_date;
use filegrid_net::tls::Tls;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::timeout;

use self::authority::Authority;
use self::authority_files::IssuedCertificate;
use crate::Connector;

pub use self::settings::AcmeSettings;

/// Maximum time for an order.
const ORDER_TIMEOUT: Duration = Duration::from_secs(600);
/// Pauses after failed orders, unless the authority asks for a longer one.
const ORDER_BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(10), Duration::from_secs(3 * 3600)).with_factor(6);
/// Longest sleep. Afterwards the clock is read again, which may have been set meanwhile.
const SLEEP_MAX_S: u64 = 3600;
/// Limits of the pause between two requests for the suggested renewal (RFC 9773, section 4.3.3).
const SUGGESTION_PAUSES_S: (u64, u64) = (60, 86_400);

/// Orders and renews the certificate of the node, in a thread that ends after this is dropped.
pub struct CertificateRenewal {
    retries: UnboundedSender<()>,
}

/// State of the thread.
struct RenewalTask {
    authority: Authority,
    backoff: Backoff,
    /// Time of the renewal that the authority suggests for the current certificate.
    suggested_at_s: u64,
    /// Time of the next request for it.
    next_suggestion_at_s: u64,
    /// True if the log names the time of the renewal of the current certificate.
    is_logged: bool,
}

impl CertificateRenewal {
    /// Starts the thread. The listeners must be open already, so that the authority can check the names.
    ///
    /// # Errors
    ///
    /// Returns a message if the thread or its files cannot be created.
    pub fn start(
        settings: AcmeSettings,
        data: &Path,
        connector: Connector,
        tls: Arc<Tls>,
    ) -> Result<Self, String> {
        let task = RenewalTask {
            authority: Authority::open(settings, data, connector, tls)?,
            backoff: ORDER_BACKOFF,
            suggested_at_s: u64::MAX,
            next_suggestion_at_s: 0,
            is_logged: false,
        };
        let (retries, receiver) = mpsc::unbounded_channel();
        // The closed channel ends the task, but only between two steps, so that no order is cut off.
        RuntimeThread::start("acme", async move |_| task.run(receiver).await)?;
        Ok(Self { retries })
    }

    /// Repeats a failed order at once.
    pub fn retry(&self) {
        // The thread runs until this is dropped.
        let _ = self.retries.send(());
    }
}

impl RenewalTask {
    async fn run(mut self, mut retries: UnboundedReceiver<()>) {
        if self.authority.files.certificate().is_none() {
            tracing::info!("using a self-signed certificate until the authority has issued one");
        }
        loop {
            let pause = Duration::from_secs(self.step().await);
            if let Ok(None) = timeout(pause, retries.recv()).await {
                return;
            }
        }
    }

    /// Orders a certificate if it is time. Returns the time in seconds until the next step.
    async fn step(&mut self) -> u64 {
        let now_s = clock::now_s();
        let certificate = self.authority.files.certificate();
        if let Some(certificate) = certificate.filter(|it| it.has_names(&self.authority.settings.names)) {
            let renewal_at_s = self.renewal_at_s(&certificate, now_s).await;
            if renewal_at_s > now_s {
                return (renewal_at_s - now_s).min(SLEEP_MAX_S);
            }
        }
        let wait_s = self.authority.files.order_wait_s(now_s);
        if wait_s > 0 {
            tracing::info!(
                wait_s,
                "waiting before the next order of a certificate: too many in the last hour"
            );
            return wait_s;
        }
        self.order().await
    }

    /// Returns the time of the renewal: two thirds of the lifetime, or an earlier one that is suggested.
    async fn renewal_at_s(&mut self, certificate: &IssuedCertificate, now_s: u64) -> u64 {
        let renewal_at_s = certificate.renewal_at_s();
        if now_s >= self.next_suggestion_at_s && renewal_at_s > now_s {
            let (shortest_s, longest_s) = SUGGESTION_PAUSES_S;
            let pause_s = match self.authority.suggested_renewal(certificate).await {
                Ok((suggested_at_s, pause)) => {
                    self.suggested_at_s = suggested_at_s;
                    pause.as_secs().clamp(shortest_s, longest_s)
                }
                Err(error) => {
                    // Not all authorities suggest a time.
                    tracing::debug!(error, "the authority suggests no time for the renewal");
                    longest_s
                }
            };
            self.next_suggestion_at_s = now_s + pause_s;
        }
        let renewal_at_s = renewal_at_s.min(self.suggested_at_s);
        if renewal_at_s > now_s && !std::mem::replace(&mut self.is_logged, true) {
            let renewal = http_date(renewal_at_s);
            let names = self.authority.settings.names.join(" ");
            tracing::info!(names, renewal, "the certificate of the authority is valid");
        }
        renewal_at_s
    }

    /// Orders a certificate. Returns the time in seconds until the next step.
    async fn order(&mut self) -> u64 {
        let names = self.authority.settings.names.join(" ");
        let ordered = timeout(ORDER_TIMEOUT, self.authority.order()).await;
        let ordered = ordered.unwrap_or_else(|_| Err("the authority has not finished in time".to_owned()));
        let asked_s = self.authority.client.take_retry_after_s();
        match ordered {
            Ok(()) => {
                tracing::info!(names, "the authority has issued a certificate");
                self.backoff.reset();
                self.suggested_at_s = u64::MAX;
                self.next_suggestion_at_s = 0;
                self.is_logged = false;
                0
            }
            Err(error) => {
                let limit_s = self.authority.files.order_wait_s(clock::now_s());
                let retry_s = self.backoff.next_delay().as_secs().max(asked_s).max(limit_s);
                tracing::warn!(names, error, retry_s, "cannot get a certificate");
                retry_s
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow() {
        let pauses = [1, 2, 3, 4, 5, u32::MAX].map(|failures| ORDER_BACKOFF.delay_after(failures).as_secs());
        assert_eq!(pauses, [10, 60, 360, 2160, 10_800, 10_800]);
    }
}
