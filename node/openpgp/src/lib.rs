//! OpenPGP (RFC 9580): keys, and encryption and decryption of streams with bounded memory.
//!
//! It must not know files, flows or the registry. All functions block, some for seconds. No other crate uses `pgp`.
//!
//! | module | contents |
//! |---|---|
//! | `key` | a key with the purposes and lifetimes of its parts |
//! | `import`, `generate` | sources of keys |
//! | `self_signatures` | decides which parts of a key are valid, and for what |
//! | `encrypt`, `decrypt` | messages |
//! | `aes_cfb` | fast decryption of the most common format |
//! | `layer` | bounds the memory that a message can make the parser use |

mod aes_cfb;
mod decrypt;
mod encrypt;
mod generate;
mod import;
mod key;
mod layer;
mod limits;
mod self_signatures;
#[cfg(test)]
mod tests;

pub use self::decrypt::{DecryptError, Decryption};
pub use self::encrypt::{EncryptError, Encryption};
pub use self::generate::KeyAlgorithm;
pub use self::key::{KeyError, PgpKey, Purpose};
