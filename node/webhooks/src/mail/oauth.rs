//! Access tokens for mail servers that want OAuth 2.0 in place of a password (XOAUTH2).

use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_outbound::{
    ConnectionPool, Connector, OutboundClient, OutboundError, describe_status, read_body,
};
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Uri};
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use tokio::time::timeout;

use super::settings::Login;
use crate::limits::WEBHOOK_TIMEOUT;

/// Time for which a token must still be valid when a connection begins.
const TOKEN_MARGIN: Duration = Duration::from_secs(120);
/// Longest time for which a token is kept, whatever its issuer says.
const TOKEN_MAX_AGE: Duration = Duration::from_secs(3600);
/// Longest response that is read. A token has a few kilobytes.
const RESPONSE_MAX_BYTES: usize = 64 << 10;

/// Request for a token by the client credentials grant (RFC 6749 §4.4).
#[derive(Debug, Clone)]
pub(super) struct TokenRequest {
    url: Uri,
    /// Parameters of the request, without the client secret.
    parameters: String,
    /// Mailbox in whose name the node logs in, and the client secret.
    pub(super) login: Login,
}

#[derive(Default, Deserialize)]
struct TokenResponse {
    access_token: Option<String>,
    expires_in: Option<u64>,
    error: Option<String>,
    error_description: Option<String>,
}

/// Source of tokens, which keeps the last one.
pub(super) struct Tokens {
    client: OutboundClient,
    last: Mutex<Option<(String, Instant)>>,
}

impl TokenRequest {
    /// Parses `smtp_oauth_url`, whose query has the parameters of the request, apart from the secret.
    pub(super) fn parse(text: &str, login: Login) -> Result<Self, String> {
        let invalid = "smtp_oauth_url: expected https://HOST/PATH?client_id=ID&scope=SCOPE";
        let (url, parameters) = text.split_once('?').ok_or(invalid)?;
        let url: Uri = url.parse().map_err(|_| invalid)?;
        let is_local = matches!(url.host(), Some("localhost" | "127.0.0.1" | "[::1]"));
        if !parameters.contains("client_id=") || !(url.scheme_str() == Some("https") || is_local) {
            return Err(invalid.to_owned());
        }
        Ok(Self {
            url,
            parameters: parameters.to_owned(),
            login,
        })
    }
}

impl Tokens {
    pub(super) fn new(connector: Connector) -> Self {
        Self {
            client: OutboundClient::new(connector, ConnectionPool::NONE),
            last: Mutex::default(),
        }
    }

    /// Drops the kept token, which the mail server may have refused.
    pub(super) fn forget(&self) {
        *self.last.lock() = None;
    }

    /// Returns a token, or the reason why there is none.
    pub(super) async fn get(&self, request: &TokenRequest) -> Result<String, String> {
        let kept = self.last.lock().clone();
        if let Some((token, _)) = kept.filter(|(_, end)| clock::monotonic() + TOKEN_MARGIN < *end) {
            return Ok(token);
        }
        let (parameters, secret) = (
            &request.parameters,
            utf8_percent_encode(&request.login.1, NON_ALPHANUMERIC),
        );
        let form = format!("grant_type=client_credentials&{parameters}&client_secret={secret}");
        let failed = |cause: String| format!("cannot get a token from smtp_oauth_url: {cause}");
        let post = Request::post(&request.url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let post = post.body(form).map_err(|error| failed(error.to_string()))?;
        let mut bytes = Vec::new();
        let exchange = async {
            let (head, body) = self.client.send(post).await?.into_parts();
            read_body(body, &mut bytes, RESPONSE_MAX_BYTES)
                .await
                .map(|()| head)
        };
        let head = timeout(WEBHOOK_TIMEOUT, exchange)
            .await
            .map_err(|_| failed("no response in time".to_owned()))?
            .map_err(|error: OutboundError| failed(error.text))?;
        let response: TokenResponse = serde_json::from_slice(&bytes).unwrap_or_default();
        let Some(token) = response.access_token else {
            let mut text = format!("the response has no token, and the {}", describe_status(&head));
            for part in [response.error, response.error_description].into_iter().flatten() {
                // Customers read the text, and a service may repeat the secret that it refuses.
                text = format!("{text}: {}", request.login.hide_in(&part));
            }
            return Err(failed(text));
        };
        let lifetime = Duration::from_secs(response.expires_in.unwrap_or(0)).min(TOKEN_MAX_AGE);
        *self.last.lock() = Some((token.clone(), clock::monotonic() + lifetime));
        Ok(token)
    }
}
