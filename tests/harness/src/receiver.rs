//! HTTP server that receives the deliveries of webhooks.

use std::collections::HashSet;
use std::io::{BufRead, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::contract::check_message;

/// Time after which a test that waits for a delivery fails.
const DEADLINE: Duration = Duration::from_secs(120);

/// Response of a receiver to a delivery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// This status, without a body.
    Status(u16),
    /// This status with a header field.
    Field(u16, &'static str, String),
    /// Status 200 with this body.
    Json(serde_json::Value),
    /// No response: the receiver closes the connection.
    Close,
    /// No response until the sender closes the connection.
    Hang,
}

impl Reply {
    fn is_success(&self) -> bool {
        matches!(self, Self::Status(200..=299))
    }
}

/// A request of a webhook: one attempt of a delivery.
#[derive(Debug, Clone)]
pub struct Attempt {
    /// Header fields, with names in lower case.
    pub fields: Vec<(String, String)>,
    /// Body as it was signed.
    pub body: Vec<u8>,
    /// True if the receiver has accepted the event.
    pub is_accepted: bool,
}

impl Attempt {
    /// Reads the next request of a connection; `None` if it ends before.
    fn read(reader: &mut BufReader<&TcpStream>) -> Option<Self> {
        let mut line = || {
            let mut line = String::new();
            let read = reader.read_line(&mut line).ok()?;
            (read > 0).then(|| line.trim_end().to_owned())
        };
        // The request line.
        line()?;
        let mut fields = Vec::new();
        loop {
            let line = line()?;
            let Some((name, value)) = line.split_once(':') else {
                break;
            };
            fields.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        let mut attempt = Self {
            fields,
            body: Vec::new(),
            is_accepted: false,
        };
        attempt.body = vec![0; attempt.field("content-length").parse().ok()?];
        reader.read_exact(&mut attempt.body).ok()?;
        Some(attempt)
    }

    /// Returns the value of a header field; empty if it is missing.
    pub fn field(&self, name: &str) -> &str {
        let found = self.fields.iter().find(|(known, _)| known == name);
        found.map_or("", |(_, value)| value)
    }

    /// Returns the event, after comparing it with the OpenAPI document.
    #[track_caller]
    pub fn event(&self) -> Value {
        let event = serde_json::from_slice(&self.body).unwrap();
        check_message(&event);
        event
    }

    /// Returns true if one of the signatures was made with a secret.
    pub fn is_signed_with(&self, secret: &str) -> bool {
        let secret = STANDARD.decode(secret.strip_prefix("whsec_").unwrap()).unwrap();
        assert!((24..=64).contains(&secret.len()));
        let (id, time) = (self.field("webhook-id"), self.field("webhook-timestamp"));
        let signed = [format!("{id}.{time}.").as_bytes(), &self.body].concat();
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), &signed);
        let signature = format!("v1,{}", STANDARD.encode(tag));
        let mut signatures = self.field("webhook-signature").split(' ');
        signatures.any(|other| other == signature)
    }
}

/// Returns the response to an attempt. The number is that of earlier attempts with the same event.
type Respond = dyn Fn(&Attempt, usize) -> Reply + Send + Sync;

struct Shared {
    attempts: Mutex<Vec<Attempt>>,
    arrived: Condvar,
    respond: Box<Respond>,
}

impl Shared {
    fn serve(&self, stream: &TcpStream) {
        let mut reader = BufReader::new(stream);
        while let Some(mut attempt) = Attempt::read(&mut reader) {
            let id = attempt.field("webhook-id");
            let is_same = |other: &&Attempt| other.field("webhook-id") == id;
            let earlier = self.attempts.lock().unwrap().iter().filter(is_same).count();
            let reply = (self.respond)(&attempt, earlier);
            attempt.is_accepted = reply.is_success();
            self.attempts.lock().unwrap().push(attempt);
            self.arrived.notify_all();
            let (status, field) = match reply {
                Reply::Status(status) => (status, String::new()),
                Reply::Field(status, name, value) => (status, format!("{name}: {value}\r\n")),
                Reply::Json(body) => {
                    let body = body.to_string();
                    let _ = write!(
                        &*stream,
                        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
                        body.len()
                    );
                    continue;
                }
                Reply::Close => break,
                Reply::Hang => {
                    let _ = reader.read_to_end(&mut Vec::new());
                    break;
                }
            };
            let length = if status == 204 {
                ""
            } else {
                "Content-Length: 0\r\n"
            };
            let head = format!("HTTP/1.1 {status} Status\r\n{length}{field}\r\n");
            // The sender may have been killed.
            let _ = (&*stream).write_all(head.as_bytes());
        }
        let _ = stream.shutdown(Shutdown::Both);
    }
}

/// Receiver with all attempts so far. Its threads end with the test program.
pub struct Receiver {
    address: SocketAddr,
    shared: Arc<Shared>,
}

impl Receiver {
    /// Starts a receiver that accepts every event.
    pub fn start() -> Self {
        Self::start_with(|_, _| Reply::Status(204))
    }

    /// Starts a receiver with these responses. The number is that of earlier attempts with the same event.
    pub fn start_with(respond: impl Fn(&Attempt, usize) -> Reply + Send + Sync + 'static) -> Self {
        Self::start_at("127.0.0.1", respond)
    }

    /// Starts a receiver like [`Receiver::start_with`], at an address of the present network namespace.
    pub fn start_at(host: &str, respond: impl Fn(&Attempt, usize) -> Reply + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind((host, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let shared = Arc::new(Shared {
            attempts: Mutex::default(),
            arrived: Condvar::new(),
            respond: Box::new(respond),
        });
        let own = Arc::clone(&shared);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let shared = Arc::clone(&own);
                std::thread::spawn(move || shared.serve(&stream));
            }
        });
        Self { address, shared }
    }

    /// Returns the URL for a webhook.
    pub fn url(&self) -> String {
        format!("http://{}/events", self.address)
    }

    /// Returns all attempts so far.
    pub fn attempts(&self) -> Vec<Attempt> {
        self.shared.attempts.lock().unwrap().clone()
    }

    /// Waits until `find` returns a value for the attempts so far.
    #[track_caller]
    pub fn wait<T>(&self, mut find: impl FnMut(&[Attempt]) -> Option<T>) -> T {
        let mut found = None;
        let attempts = self.shared.attempts.lock().unwrap();
        let is_missing = |attempts: &mut Vec<Attempt>| {
            found = find(attempts);
            found.is_none()
        };
        let waited = self
            .shared
            .arrived
            .wait_timeout_while(attempts, DEADLINE, is_missing);
        let attempts = waited.unwrap().0;
        let Some(found) = found else {
            let events: Vec<_> = attempts.iter().map(Attempt::event).collect();
            panic!("an expected delivery is missing; received: {events:#?}");
        };
        found
    }

    /// Waits for a number of accepted events, and returns them in the order of their arrival, each once.
    #[track_caller]
    pub fn accepted(&self, count: usize) -> Vec<Value> {
        self.wait(|attempts| {
            let events = accepted(attempts);
            (events.len() >= count).then(|| events.into_iter().map(Attempt::event).collect())
        })
    }
}

/// Returns the first accepted attempt of each event, in the order of their arrival.
pub fn accepted(attempts: &[Attempt]) -> Vec<&Attempt> {
    let mut known = HashSet::new();
    let accepted = attempts.iter().filter(|attempt| attempt.is_accepted);
    accepted
        .filter(|attempt| known.insert(attempt.field("webhook-id")))
        .collect()
}
