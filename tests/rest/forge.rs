//! Tokens signed with the server's own key, for tests of valid and invalid claims.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use filegrid_auth::SecretBox;
use filegrid_harness::Server;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use serde_json::{Value, json};

/// Signing key of a server, read from its data directory.
pub(crate) struct Forge {
    pub(crate) kid: String,
    pkcs8: Vec<u8>,
    /// Claims of a valid token for the first API user.
    pub(crate) claims: Value,
}

impl Forge {
    pub(crate) fn of(server: &Server) -> Self {
        let mut registry = registry(server);
        let key = row(&mut registry, "Key").clone();
        let kid = key["kid"].as_str().unwrap().to_owned();
        let secrets = SecretBox::open(&server.data().join("secrets.key")).unwrap();
        let pkcs8 = secrets.unseal(&format!("signing-key/{kid}"), key["pkcs8"].as_str().unwrap());
        let user = row(&mut registry, "User").clone();
        let now_s = now_s();
        let claims = json!({
            "iss": "filegrid", "aud": "filegrid", "sub": user["access_key"], "iat": now_s, "exp": now_s + 900,
            "jti": "1", "assoc": user["association"], "scope": user["scopes"],
            "sv": user["secret_version"],
        });
        Self {
            kid,
            pkcs8: pkcs8.unwrap(),
            claims,
        }
    }

    /// Signs claims with the server's key. `kid` is free.
    pub(crate) fn sign(&self, kid: Option<&str>, claims: &Value) -> String {
        let mut header = Header::new(Algorithm::EdDSA);
        header.kid = kid.map(str::to_owned);
        encode(&header, claims, &EncodingKey::from_ed_der(&self.pkcs8)).unwrap()
    }

    /// Returns a valid token with changed claims. A null value removes a claim.
    pub(crate) fn with(&self, changes: Value) -> String {
        let mut claims = self.claims.clone();
        for (name, value) in changes.as_object().unwrap() {
            claims[name] = value.clone();
        }
        claims
            .as_object_mut()
            .unwrap()
            .retain(|_, value| !value.is_null());
        self.sign(Some(&self.kid), &claims)
    }

    /// Returns a token for the first API user with restricted scopes.
    pub(crate) fn scoped(&self, scope: &str) -> String {
        self.with(json!({"scope": scope}))
    }

    /// Returns the public key, 32 bytes.
    pub(crate) fn public(&self) -> Vec<u8> {
        let pair = Ed25519KeyPair::from_pkcs8(&self.pkcs8).unwrap();
        pair.public_key().as_ref().to_vec()
    }
}

/// Encodes bytes in Base64 for URLs, as in tokens.
pub(crate) fn base64url(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

pub(crate) fn now_s() -> u64 {
    let since = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap();
    since.as_secs()
}

/// Reads the registry from the server's data directory.
pub(crate) fn registry(server: &Server) -> Value {
    let bytes = std::fs::read(server.data().join("registry.json")).unwrap();
    serde_json::from_slice(&bytes).unwrap()
}

/// Returns the first row of a kind in a registry.
pub(crate) fn row<'r>(registry: &'r mut Value, kind: &str) -> &'r mut Value {
    let mut rows = registry["rows"].as_array_mut().unwrap().iter_mut();
    rows.find_map(|row| row.get_mut(kind)).unwrap()
}

/// Writes a registry command to the server's inbox, as the command line does.
pub(crate) fn change_registry(server: &Server, command: &Value) {
    let inbox = server.data().join("registry.inbox");
    std::fs::create_dir_all(&inbox).unwrap();
    let name = now_ns();
    let fresh = inbox.join(format!("{name:020}.new"));
    std::fs::write(&fresh, command.to_string()).unwrap();
    std::fs::rename(fresh, inbox.join(format!("{name:020}.json"))).unwrap();
}

fn now_ns() -> u128 {
    std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_nanos()
}
