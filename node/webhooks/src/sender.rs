//! Sends messages to receivers by HTTP, as Standard Webhooks 1.0.0 requires.

use std::time::Duration;

use filegrid_base::clock;
use filegrid_outbound::{
    ConnectionPool, Connector, OutboundClient, RequestStage, describe_status, read_body, retry_after_ms,
    shorten, sign,
};
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response, Uri};
use tokio::time::timeout;

use super::delivery::DeliveryAttempt;
use crate::limits::{WEBHOOK_REPLY_MAX_BYTES, WEBHOOK_TIMEOUT};

const POOL: ConnectionPool = ConnectionPool {
    // Common servers close an idle connection after 5 to 75 seconds.
    idle_timeout: Duration::from_secs(30),
    idle_max_count: 8,
    buffer_max_bytes: Some(32 << 10),
};
/// Time for the body of a response. Its status alone decides.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest body that is read to keep the connection.
const REPLY_READ_MAX_BYTES: usize = 64 << 10;
/// Longest text of an error. Some quote a long reply.
pub(super) const ERROR_MAX_BYTES: usize = 512;

/// A message to a receiver.
pub(super) struct Message {
    pub url: String,
    /// ID for the receiver, the same in each attempt.
    pub id: String,
    pub content_type: &'static str,
    pub body: String,
    /// Secrets that sign.
    pub secrets: Vec<Vec<u8>>,
}

/// Result of sending a message once.
pub(super) struct SendResult {
    /// URL of the request. The webhook may have another one by now.
    pub url: String,
    pub attempt: DeliveryAttempt,
    /// Time in milliseconds that the receiver wants to wait, from `Retry-After`.
    pub wait_ms: Option<i64>,
    /// Sentence about the recipients of an accepted mail who do not get it; empty if all do.
    pub refusal: String,
}

/// Sends messages over kept connections. Must be used inside a tokio runtime.
pub(super) struct HttpSender {
    client: OutboundClient,
}

impl HttpSender {
    pub(super) fn new(connector: Connector) -> Self {
        Self {
            client: OutboundClient::new(connector, POOL),
        }
    }

    /// Sends a message once. Redirects are failures.
    pub(super) async fn send(&self, message: &Message) -> SendResult {
        let (sent_at, begun) = (clock::now_ms(), clock::monotonic());
        let response = timeout(WEBHOOK_TIMEOUT, self.request(message)).await;
        let response = response.unwrap_or_else(|_| {
            Err(format!(
                "no response within {} seconds",
                WEBHOOK_TIMEOUT.as_secs()
            ))
        });
        let duration_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        let mut attempt = DeliveryAttempt {
            sent_at,
            duration_ms,
            status: None,
            reply: String::new(),
            error: None,
        };
        let mut wait_ms = None;
        match response {
            Ok(response) => {
                let (head, body) = response.into_parts();
                let status = head.status;
                attempt.status = Some(status.as_u16());
                attempt.error = if status.is_success() {
                    None
                } else if status.is_redirection() {
                    Some(format!("{}: redirects are not followed", describe_status(&head)))
                } else {
                    wait_ms = retry_after_ms(&head.headers, clock::now_ms());
                    Some(describe_status(&head))
                };
                attempt.reply = read_reply(body).await;
            }
            Err(error) => attempt.error = Some(shorten(&error, ERROR_MAX_BYTES)),
        }
        SendResult {
            url: message.url.clone(),
            attempt,
            wait_ms,
            refusal: String::new(),
        }
    }

    async fn request(&self, message: &Message) -> Result<Response<Incoming>, String> {
        let mut response = self.client.send(Self::build(message)?).await;
        // The receiver may close a kept connection just when the next request arrives.
        if matches!(&response, Err(error) if error.stage == Some(RequestStage::OnKeptConnection)) {
            response = self.client.send(Self::build(message)?).await;
        }
        response.map_err(|error| error.text)
    }

    fn build(message: &Message) -> Result<Request<String>, String> {
        let url = message
            .url
            .parse::<Uri>()
            .map_err(|error| format!("the URL is invalid: {error}"))?;
        let time_s = clock::now_s();
        let request = Request::post(url)
            .header(CONTENT_TYPE, message.content_type)
            .header("webhook-id", message.id.as_str())
            .header("webhook-timestamp", time_s)
            .header(
                "webhook-signature",
                sign(&message.secrets, &message.id, time_s, &message.body),
            );
        let request = request.body(message.body.clone());
        request.map_err(|error| format!("cannot create the request: {error}"))
    }
}

/// Reads the first kilobyte of a response, and discards the rest if it is short.
async fn read_reply(body: Incoming) -> String {
    let mut reply = Vec::new();
    // Without the end of the body, the connection is closed.
    let _ = timeout(REPLY_TIMEOUT, read_body(body, &mut reply, REPLY_READ_MAX_BYTES)).await;
    reply.truncate(WEBHOOK_REPLY_MAX_BYTES);
    shorten(&String::from_utf8_lossy(&reply), WEBHOOK_REPLY_MAX_BYTES)
}

#[cfg(test)]
mod tests {
    use filegrid_outbound::AllowedNetworks;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    /// Sends a message to a receiver that closes each connection after one of these responses.
    async fn send(responses: &[&str]) -> (SendResult, Vec<String>) {
        let networks = AllowedNetworks::parse("webhook_networks", &["127.0.0.0/8".to_owned()]).unwrap();
        let sender = HttpSender::new(Connector::new(networks, None, None).unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let message = Message {
            url: format!("http://{}/hook?key=1", listener.local_addr().unwrap()),
            id: "1-0".to_owned(),
            content_type: "application/json",
            body: "{}".to_owned(),
            secrets: vec![vec![1; 24]],
        };
        let serve = async {
            let mut requests = Vec::new();
            for response in responses {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = vec![0; 4096];
                let read = stream.read(&mut request).await.unwrap();
                requests.push(String::from_utf8(request[..read].to_vec()).unwrap());
                stream.write_all(response.as_bytes()).await.unwrap();
            }
            requests
        };
        tokio::join!(sender.send(&message), serve)
    }

    #[tokio::test]
    async fn a_request_has_the_fields_of_the_standard() {
        let (sent, requests) = send(&["HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone"]).await;
        assert_eq!((sent.attempt.status, sent.attempt.error), (Some(200), None));
        assert_eq!(sent.attempt.reply, "done");
        let request = &requests[0];
        assert!(request.starts_with("POST /hook?key=1 HTTP/1.1\r\n"), "{request}");
        assert!(request.ends_with("\r\n\r\n{}"), "{request}");
        for field in [
            "webhook-id: 1-0",
            "webhook-timestamp: ",
            "webhook-signature: v1,",
            "content-length: 2",
        ] {
            assert!(request.contains(&format!("\r\n{field}")), "{request}");
        }
    }

    #[tokio::test]
    async fn other_responses_are_failures() {
        let (sent, _) = send(&["HTTP/1.1 302 Found\r\nLocation: http://127.0.0.1/\r\n\r\n"]).await;
        assert!(sent.attempt.error.unwrap().contains("redirects"));
        let (sent, _) = send(&["HTTP/1.1 503 Busy\r\nRetry-After: 7\r\n\r\n"]).await;
        assert_eq!((sent.attempt.status, sent.wait_ms), (Some(503), Some(7000)));
        let long = format!("HTTP/1.1 500 Error\r\n\r\n{}", "x".repeat(5000));
        let (sent, _) = send(&[&long]).await;
        assert_eq!(sent.attempt.reply.len(), WEBHOOK_REPLY_MAX_BYTES);
        let (sent, _) = send(&[""]).await;
        assert!(sent.attempt.status.is_none() && sent.attempt.error.is_some());
    }

    #[test]
    fn stored_texts_are_short() {
        assert_eq!(shorten("a\r\n\x1b[2J", 100), "a\r\n\u{fffd}[2J");
        assert_eq!(shorten("aü", 2), "a");
        let reply = shorten(&"\x01".repeat(1000), 1000);
        let stored = serde_json::to_string(&reply).unwrap();
        assert!(stored.len() <= 1002, "{}", stored.len());
    }
}
