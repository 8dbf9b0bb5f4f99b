//! Orders at an authority: account, proof of the names, and certificate.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use filegrid_base::clock;
use filegrid_net::tls::{Tls, new_server_key};
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error, Identifier, NewAccount,
    NewOrder, Order, OrderStatus, RetryPolicy,
};
use rcgen::{CertificateParams, CertificateSigningRequest, DistinguishedName};
use rustls::pki_types::CertificateDer;

use super::AcmeSettings;
use super::authority_client::AuthorityClient;
use super::authority_files::{AuthorityFiles, IssuedCertificate, StoredAccount};
use crate::Connector;

/// Requests for the state of an order. An authority checks names from several places, which takes time.
const POLLS: RetryPolicy = RetryPolicy::new().timeout(Duration::from_secs(120));
/// Type of the refusal if the authority has lost the account, as staging environments do.
const UNKNOWN_ACCOUNT: &str = "urn:ietf:params:acme:error:accountDoesNotExist";

/// An authority, with the account and the files of this node.
pub(super) struct Authority {
    pub settings: AcmeSettings,
    pub client: AuthorityClient,
    pub files: AuthorityFiles,
    tls: Arc<Tls>,
}

impl Authority {
    pub(super) fn open(
        settings: AcmeSettings,
        data: &Path,
        connector: Connector,
        tls: Arc<Tls>,
    ) -> Result<Self, String> {
        Ok(Self {
            client: AuthorityClient::new(connector),
            files: AuthorityFiles::open(&settings, data)?,
            settings,
            tls,
        })
    }

    /// Orders a certificate and saves it.
    ///
    /// # Errors
    ///
    /// Says what the authority has refused and why, or why it cannot be reached.
    pub(super) async fn order(&self) -> Result<(), String> {
        let account = self.account().await?;
        self.files.note_order(clock::now_s())?;
        let names = self.settings.names.iter().cloned().map(Identifier::Dns);
        let names: Vec<_> = names.collect();
        let current = self.files.certificate();
        let current = current.as_ref().map(|current| &current.der);
        let mut order = match new_order(&account, &names, current).await {
            Ok(order) => order,
            Err(error) => {
                if matches!(&error, Error::Api(problem) if problem.r#type.as_deref() == Some(UNKNOWN_ACCOUNT))
                {
                    self.files.delete_account();
                }
                return Err(describe(error));
            }
        };
        let proved = self.prove_names(&mut order).await;
        self.tls.certificates().challenges().clear();
        proved?;
        let (key, request) = signing_request(&self.settings.names).map_err(|error| error.to_string())?;
        order.finalize_csr(request.der()).await.map_err(describe)?;
        let chain = order.poll_certificate(&POLLS).await.map_err(describe)?;
        self.files.save_certificate(&format!("{key}{chain}"))
    }

    /// Returns the account, after creating one if there is none with this e-mail address.
    async fn account(&self) -> Result<Account, String> {
        let builder = Account::builder_with_http(Box::new(self.client.clone()));
        let email = &self.settings.email;
        if let Some(stored) = self.files.account().filter(|stored| stored.email == *email) {
            let account = builder.from_credentials(stored.credentials).await;
            return account.map_err(describe);
        }
        let contact = format!("mailto:{email}");
        let contacts = [contact.as_str()];
        let wanted = NewAccount {
            contact: if email.is_empty() { &[] } else { &contacts },
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let created = builder
            .create(&wanted, self.settings.directory.clone(), None)
            .await;
        let (account, credentials) = created.map_err(describe)?;
        self.files.save_account(&StoredAccount {
            email: email.clone(),
            credentials,
        })?;
        Ok(account)
    }

    /// Lets the authority check that all names lead to this node.
    async fn prove_names(&self, order: &mut Order) -> Result<(), String> {
        let mut authorizations = order.authorizations();
        while let Some(authorization) = authorizations.next().await {
            let mut authorization = authorization.map_err(describe)?;
            // An authority remembers names that it has checked before.
            if authorization.status != AuthorizationStatus::Pending {
                continue;
            }
            let mut challenge = authorization
                .challenge(ChallengeType::TlsAlpn01)
                .ok_or("the authority does not support the challenge tls-alpn-01")?;
            let name = challenge.identifier().to_string();
            let digest = challenge.key_authorization().digest();
            self.tls.certificates().challenges().add(&name, digest.as_ref())?;
            challenge.set_ready().await.map_err(describe)?;
        }
        let error = match order.poll_ready(&POLLS).await {
            Ok(OrderStatus::Ready) => return Ok(()),
            Ok(_) => "the authority gives no reason".to_owned(),
            Err(error) => describe(error),
        };
        let refusals = refusals(order).await;
        Err(if refusals.is_empty() {
            error
        } else {
            refusals.join("; ")
        })
    }

    /// Returns the time at which the authority suggests to renew a certificate (RFC 9773).
    ///
    /// Also returns the pause before the next request for it.
    pub(super) async fn suggested_renewal(
        &self,
        certificate: &IssuedCertificate,
    ) -> Result<(u64, Duration), String> {
        let id = CertificateIdentifier::try_from(&certificate.der)?;
        let account = self.account().await?;
        let (info, pause) = account.renewal_info(&id).await.map_err(describe)?;
        let window = info.suggested_window;
        let begins_at_s = u64::try_from(window.start.unix_timestamp()).unwrap_or(0);
        let ends_at_s = u64::try_from(window.end.unix_timestamp()).unwrap_or(0);
        // A random time spreads the load on the authority.
        let mut random = [0; 8];
        aws_lc_rs::rand::fill(&mut random).map_err(|_| "the system has no random numbers")?;
        let width_s = ends_at_s.saturating_sub(begins_at_s).max(1);
        Ok((begins_at_s + u64::from_le_bytes(random) % width_s, pause))
    }
}

/// Returns a new key in PEM, and the request for its certificate.
fn signing_request(names: &[String]) -> Result<(String, CertificateSigningRequest), rcgen::Error> {
    let key = new_server_key()?;
    let mut parameters = CertificateParams::new(names)?;
    parameters.distinguished_name = DistinguishedName::new();
    Ok((key.serialize_pem(), parameters.serialize_request(&key)?))
}

/// Creates an order that replaces the current certificate (RFC 9773, section 5), or else a plain one.
///
/// Only the former is exempt from all rate limits. An authority refuses it if it offers no renewal information, if
/// another account has ordered the certificate, or if an earlier order replaces it.
async fn new_order(
    account: &Account,
    names: &[Identifier],
    current: Option<&CertificateDer<'_>>,
) -> Result<Order, Error> {
    if let Some(Ok(id)) = current.map(CertificateIdentifier::try_from) {
        match account.new_order(&NewOrder::new(names).replaces(id)).await {
            Ok(order) => return Ok(order),
            Err(error) => tracing::debug!(%error, "cannot order a certificate as a replacement"),
        }
    }
    account.new_order(&NewOrder::new(names)).await
}

/// Returns the reasons for which the authority has rejected names.
async fn refusals(order: &mut Order) -> Vec<String> {
    let mut refusals = Vec::new();
    let mut authorizations = order.authorizations();
    while let Some(Ok(mut authorization)) = authorizations.next().await {
        // The known state is older than the check.
        let Ok(state) = authorization.refresh().await else {
            continue;
        };
        for problem in state.challenges.iter().filter_map(|check| check.error.clone()) {
            refusals.push(format!("{}: {}", state.identifier(), describe(problem.into())));
        }
    }
    refusals
}

/// Returns the text of an error. That of a refusal is from the authority.
fn describe(error: Error) -> String {
    match error {
        Error::Api(problem) => problem.to_string().trim_start_matches("API error: ").to_owned(),
        Error::Timeout(_) => "the authority has not finished in time".to_owned(),
        Error::Json(_) => "the response is not that of an ACME server; check acme_directory".to_owned(),
        error => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;

    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use bytes::Bytes;
    use hyper::body::Body as _;
    use hyper::{Request, Response};
    use instant_acme::{BodyWrapper, BytesResponse, HttpClient};
    use serde_json::{Value, json};

    use super::*;

    /// Authority in memory, since Pebble 2.4 offers no renewal information.
    #[derive(Clone, Copy)]
    struct TestAuthority {
        has_renewal_info: bool,
        accepts_replacements: bool,
    }

    impl TestAuthority {
        fn respond(self, path: &str, body: &[u8]) -> (u16, Value) {
            if path == "/directory" {
                return (
                    200,
                    json!({
                        "newNonce": "https://ca.test/nonce", "newAccount": "https://ca.test/account",
                        "newOrder": "https://ca.test/order",
                        "renewalInfo": self.has_renewal_info.then_some("https://ca.test/renewal"),
                    }),
                );
            }
            if path != "/order" {
                return (200, json!({}));
            }
            let signed: Value = serde_json::from_slice(body).unwrap();
            let order = URL_SAFE_NO_PAD
                .decode(signed["payload"].as_str().unwrap())
                .unwrap();
            let mut order: Value = serde_json::from_slice(&order).unwrap();
            if order["replaces"].is_string() && !self.accepts_replacements {
                return (409, json!({"type": "urn:ietf:params:acme:error:alreadyReplaced"}));
            }
            order["status"] = "pending".into();
            order["authorizations"] = json!([]);
            order["finalize"] = "https://ca.test/finalize".into();
            (201, order)
        }
    }

    impl HttpClient for TestAuthority {
        fn request(
            &self,
            mut request: Request<BodyWrapper<Bytes>>,
        ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
            let authority = *self;
            Box::pin(async move {
                let frame =
                    std::future::poll_fn(|context| Pin::new(request.body_mut()).poll_frame(context)).await;
                let body = frame.map(|frame| frame.unwrap().into_data().unwrap());
                let (status, body) = authority.respond(request.uri().path(), &body.unwrap_or_default());
                let response = Response::builder()
                    .status(status)
                    .header("replay-nonce", "1")
                    .header("location", "https://ca.test/1");
                Ok(response.body(body.to_string()).unwrap().into())
            })
        }
    }

    #[test]
    fn a_requested_certificate_has_a_p256_key() {
        let (key, _) = signing_request(&["a.test".to_owned()]).unwrap();
        let key = rcgen::KeyPair::from_pem(&key).unwrap();
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }

    #[test]
    fn a_renewal_names_its_certificate_if_the_authority_accepts_that() {
        let mut parameters = rcgen::CertificateParams::new(["a.test".to_owned()]).unwrap();
        parameters.use_authority_key_identifier_extension = true;
        let current = parameters
            .self_signed(&rcgen::KeyPair::generate().unwrap())
            .unwrap();
        let names = [Identifier::Dns("a.test".to_owned())];
        let wanted = NewAccount {
            contact: &[],
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        for (has_renewal_info, accepts_replacements) in [(true, true), (true, false), (false, false)] {
            let authority = TestAuthority {
                has_renewal_info,
                accepts_replacements,
            };
            let mut order = runtime.block_on(async {
                let builder = Account::builder_with_http(Box::new(authority));
                let created = builder.create(&wanted, "https://ca.test/directory".to_owned(), None);
                let (account, _) = created.await.unwrap();
                new_order(&account, &names, Some(current.der())).await.unwrap()
            });
            let id = CertificateIdentifier::try_from(current.der()).unwrap();
            assert_eq!(order.state().replaces, accepts_replacements.then_some(id));
        }
    }
}
