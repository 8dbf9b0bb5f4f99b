//! Encrypts one message with the seed from which two machines also derive their TLS authority.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;

fn key_of(seed: &[u8; 32]) -> Option<LessSafeKey> {
    let derived = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, seed),
        b"filegrid sealed message",
    );
    let key = UnboundKey::new(&AES_256_GCM, derived.as_ref());
    key.ok().map(LessSafeKey::new)
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Encrypts a message. The nonce is constant, so a seed must never seal a second message.
#[must_use]
pub fn seal(seed: &[u8; 32], mut message: Vec<u8>) -> Option<Vec<u8>> {
    let sealed = key_of(seed)?.seal_in_place_append_tag(nonce(), Aad::empty(), &mut message);
    sealed.ok().map(|()| message)
}

/// Decrypts a message. Returns `None` if it was changed, or sealed with another seed.
#[must_use]
pub fn unseal(seed: &[u8; 32], mut sealed: Vec<u8>) -> Option<Vec<u8>> {
    let opened = key_of(seed)?.open_in_place(nonce(), Aad::empty(), &mut sealed);
    opened.ok().map(|message| message.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_seed_opens_an_unchanged_message() {
        let sealed = seal(&[1; 32], b"key".to_vec()).unwrap();
        assert_eq!(unseal(&[1; 32], sealed.clone()).unwrap(), b"key");
        assert_eq!(unseal(&[2; 32], sealed.clone()), None);
        for index in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[index] ^= 1;
            assert_eq!(unseal(&[1; 32], changed), None);
            assert_eq!(unseal(&[1; 32], sealed[..index].to_vec()), None);
        }
    }
}
