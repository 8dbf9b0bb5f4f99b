//! Signing keys of tokens.

use serde::{Deserialize, Serialize};

/// A signing key, Ed25519. Times are Unix seconds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey {
    /// `kid` in the header of tokens.
    pub kid: String,
    /// Public key, 32 bytes in Base64url without padding: `x` of a JWK (RFC 8037).
    pub public: String,
    /// Key pair as PKCS#8, encrypted with the secrets key of the nodes.
    ///
    /// Earlier versions stored it in the clear, in Base64.
    pub pkcs8: String,
    /// Time from which it may sign. Except for the first key of a cluster, that is after publication.
    pub signs_from: u64,
}
