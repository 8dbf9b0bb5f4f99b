//! WebDAV client for tests that sends requests unchanged.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::{Response, Server, request};

/// Name of the account that [`server`] creates.
pub const NAME: &str = "anna";
/// Password of all accounts.
pub const PASSWORD: &str = "correct horse";

/// Starts a server with the account `anna`, which may write to the root directory.
pub fn server() -> Server {
    let server = Server::start();
    server.add_account(NAME, PASSWORD, "/", "RW");
    server
}

/// Client that sends the same fields with each request.
pub struct Dav<'s> {
    server: &'s Server,
    fields: Vec<(String, String)>,
}

impl<'s> Dav<'s> {
    /// Creates a client that sends the password of an account.
    pub fn of(server: &'s Server, name: &str) -> Self {
        let credentials = STANDARD.encode(format!("{name}:{PASSWORD}"));
        Self {
            server,
            fields: vec![("Authorization".to_owned(), format!("Basic {credentials}"))],
        }
    }

    /// Creates a client that sends a token.
    pub fn with_token(server: &'s Server, token: &str) -> Self {
        Self {
            server,
            fields: vec![("Authorization".to_owned(), format!("Bearer {token}"))],
        }
    }

    /// Sends this name of a program too.
    pub fn named(mut self, agent: &str) -> Self {
        self.fields.push(("User-Agent".to_owned(), agent.to_owned()));
        self
    }

    /// Sends a request for a path below `/dav`. `fields` are lines, each `Name: value`.
    pub fn ask(&self, method: &str, path: &str, fields: &[&str], body: &[u8]) -> Response {
        let own = self.fields.iter().map(|(name, value)| (&**name, &**value));
        let all: Vec<_> = own
            .chain(fields.iter().map(|line| line.split_once(": ").unwrap()))
            .collect();
        let target = format!("/dav{path}");
        let mut connection = self.server.connect();
        if !fields.contains(&"Transfer-Encoding: chunked") {
            connection.send(&request("", method, &target, &all, body));
            return connection.reply(method);
        }
        let mut bytes = request("", method, &target, &all, b"");
        for chunk in body.chunks(1000) {
            bytes.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
            bytes.extend_from_slice(chunk);
            bytes.extend_from_slice(b"\r\n");
        }
        bytes.extend_from_slice(b"0\r\n\r\n");
        connection.send(&bytes);
        connection.reply(method)
    }

    /// Sends a request and asserts the status of the response.
    #[track_caller]
    pub fn expect(&self, status: u16, method: &str, path: &str, fields: &[&str], body: &[u8]) -> Response {
        let reply = self.ask(method, path, fields, body);
        assert_eq!(
            reply.status,
            status,
            "{method} {path} {fields:?}: {}",
            reply.text()
        );
        reply
    }

    /// Uploads a file and returns its entity tag.
    #[track_caller]
    pub fn put(&self, path: &str, bytes: &[u8]) -> String {
        let reply = self.ask("PUT", path, &[], bytes);
        assert!(matches!(reply.status, 201 | 204), "{path}: {}", reply.text());
        reply.field("etag").unwrap().to_owned()
    }

    /// Locks a path, and returns the token in angle brackets.
    #[track_caller]
    pub fn lock(&self, status: u16, path: &str, fields: &[&str], scope: &str) -> String {
        let body = format!(
            "<?xml version=\"1.0\" encoding=\"utf-8\"?><D:lockinfo xmlns:D=\"DAV:\"><D:lockscope><D:{scope}/>\
             </D:lockscope><D:locktype><D:write/></D:locktype><D:owner><D:href>{NAME}</D:href></D:owner></D:lockinfo>"
        );
        let reply = self.expect(status, "LOCK", path, fields, body.as_bytes());
        reply.field("lock-token").unwrap().to_owned()
    }
}

/// Returns a position in the change feed for [`events`].
#[track_caller]
pub fn now(server: &Server) -> String {
    let page = server
        .request(&server.token, "GET", "/events?cursor=now", &[], b"")
        .json();
    page["cursor"].as_str().unwrap().to_owned()
}

/// Returns type and path of the events after a position. `query` has further parameters.
#[track_caller]
pub fn events(server: &Server, cursor: &str, query: &str) -> Vec<(String, String)> {
    let target = format!("/events?cursor={cursor}{query}");
    let page = server.request(&server.token, "GET", &target, &[], b"").json();
    let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
    let events = page["items"].as_array().unwrap().iter();
    events
        .map(|event| (text(&event["type"]), text(&event["subject"])))
        .collect()
}
