//! OpenID provider that confirms whatever a test claims. The tests in `web` use a real one.
//!
//! It has no state: the code of a login is the ID token itself.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::LazyLock;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use serde_json::{Value, json};

use crate::{Response, Server};

/// Settings with which a node can use the provider.
pub const SETTINGS: [(&str, &str); 2] = [
    ("external_url", "http://localhost"),
    ("provider_networks", "127.0.0.0/8"),
];
/// Secret of the client.
pub const CLIENT_SECRET: &str = "secret-of-the-client";

static KEY: LazyLock<Ed25519KeyPair> = LazyLock::new(|| Ed25519KeyPair::generate().unwrap());

/// URL of the provider, whose threads end with the test program.
static ISSUER: LazyLock<String> = LazyLock::new(|| {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || serve(&stream));
        }
    });
    issuer
});

/// Returns the body that creates a provider with these rules.
pub fn settings(rules: &Value) -> Value {
    json!({
        "name": "Company", "kind": "oidc", "issuer": *ISSUER, "clientId": "files", "clientSecret": CLIENT_SECRET,
        "rules": rules,
    })
}

/// Login that has reached the provider.
pub struct BegunLogin {
    listener: &'static str,
    /// Target to which the provider sends the browser back.
    pub callback: String,
    /// Cookie that the node has set.
    pub cookie: String,
    /// `state` of the request.
    pub state: String,
    /// True if the request has `max_age=0` and `prompt=login`.
    pub asks_again: bool,
    nonce: String,
}

impl BegunLogin {
    /// Begins a login at the listener `http` or `admin`. A query may follow the ID of the provider.
    #[track_caller]
    pub fn at(server: &Server, listener: &'static str, provider: &str) -> Self {
        let target = match listener {
            "admin" => format!("/admin/oidc/{provider}"),
            _ => format!("/apiaccess/oidc/{provider}"),
        };
        let response = get(server, listener, &target, "");
        assert_eq!(response.status, 303, "{}", response.text());
        let query = response.field("location").unwrap().split_once('?').unwrap().1;
        Self {
            listener,
            callback: format!("{}/callback", target.split('?').next().unwrap()),
            asks_again: query.contains("&max_age=0") && query.contains("&prompt=login"),
            cookie: cookie_of(&response).to_owned(),
            state: parameter(query, "state").to_owned(),
            nonce: parameter(query, "nonce").to_owned(),
        }
    }

    /// Returns to a node with a token that has these claims, besides those of every valid one.
    pub fn finish(&self, server: &Server, claims: &Value) -> Response {
        let mut all = json!({"iss": *ISSUER, "aud": "files", "exp": u32::MAX, "nonce": self.nonce});
        all["auth_time"] = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs().into();
        all.as_object_mut()
            .unwrap()
            .extend(claims.as_object().unwrap().clone());
        let signed = format!(
            "{}.{}",
            BASE64.encode(r#"{"alg":"EdDSA"}"#),
            BASE64.encode(all.to_string())
        );
        let code = format!("{signed}.{}", BASE64.encode(KEY.sign(signed.as_bytes())));
        let target = format!("{}?state={}&code={code}", self.callback, self.state);
        get(server, self.listener, &target, &self.cookie)
    }
}

/// Returns name and value of the cookie that a response sets.
#[track_caller]
pub fn cookie_of(response: &Response) -> &str {
    let cookie = response.field("set-cookie");
    let cookie = cookie.unwrap_or_else(|| panic!("no cookie: {} {}", response.status, response.text()));
    cookie.split(';').next().unwrap()
}

fn get(server: &Server, listener: &str, target: &str, cookie: &str) -> Response {
    let mut connection = server.connect_to(listener);
    connection
        .send(format!("GET {target} HTTP/1.1\r\nHost: localhost\r\nCookie: {cookie}\r\n\r\n").as_bytes());
    connection.reply("GET")
}

fn parameter<'q>(query: &'q str, name: &str) -> &'q str {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.find(|(key, _)| *key == name).unwrap().1
}

fn serve(mut stream: &TcpStream) -> Option<()> {
    let mut reader = BufReader::new(stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let length_in = |line: &String| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok();
    let mut form = String::new();
    reader
        .take(head.iter().find_map(length_in).unwrap_or(0))
        .read_to_string(&mut form)
        .ok()?;
    let at = |path| format!("{}/{path}", *ISSUER);
    let body = match head.first()?.split(' ').nth(1)? {
        "/keys" => json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(KEY.public_key())}]}),
        "/token" => json!({"id_token": parameter(&form, "code")}),
        _ => json!({
            "issuer": *ISSUER, "authorization_endpoint": at("login"), "token_endpoint": at("token"),
            "jwks_uri": at("keys"), "end_session_endpoint": at("logout"), "token_endpoint_auth_methods_supported": null,
        }),
    }
    .to_string();
    let length = body.len();
    let response = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(response.as_bytes()).ok()
}
