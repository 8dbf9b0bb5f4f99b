//! The published crate `rsa`, except that it verifies signatures without their leading zero bytes.
//!
//! PuTTY 0.78, and programs that contain its code, omit these bytes. RFC 8332, section 3, lets a server accept that,
//! and OpenSSH does. russh passes signatures to `rsa` unchanged, which would refuse about one login in 200.
//!
//! The workspace patches `rsa` with this crate. Remove it once russh or `ssh-key` pads signatures: the test
//! `an_rsa_signature_may_lack_its_first_byte_only_if_that_is_zero` shows that.
//!
//! If a later Cargo refuses the patch beside the published crate, removing the patch costs only one in 200 of the RSA
//! logins of PuTTY.

pub use published::*;

/// Signatures of PKCS #1 v1.5.
pub mod pkcs1v15 {
    pub use published::pkcs1v15::*;
    use published::sha2::digest::Digest;
    use published::sha2::digest::const_oid::AssociatedOid;
    use published::signature::hazmat::PrehashVerifier;
    use published::signature::{self, SignatureEncoding as _, Verifier};
    use published::traits::PublicKeyParts as _;

    /// Public key that verifies signatures with the hash `D`.
    pub struct VerifyingKey<D: Digest>(published::pkcs1v15::VerifyingKey<D>);

    impl<D: Digest + AssociatedOid> VerifyingKey<D> {
        /// Creates the key.
        #[must_use]
        pub fn new(key: published::PublicKey) -> Self {
            Self(published::pkcs1v15::VerifyingKey::new(key))
        }
    }

    impl<D: Digest> AsRef<published::PublicKey> for VerifyingKey<D> {
        fn as_ref(&self) -> &published::PublicKey {
            self.0.as_ref()
        }
    }

    // For `pgp`, which the patch reaches too. It pads its signatures itself.
    impl<D: Digest> PrehashVerifier<Signature> for VerifyingKey<D> {
        fn verify_prehash(&self, hash: &[u8], signature: &Signature) -> signature::Result<()> {
            self.0.verify_prehash(hash, signature)
        }
    }

    impl<D: Digest> Verifier<Signature> for VerifyingKey<D> {
        fn verify(&self, message: &[u8], signature: &Signature) -> signature::Result<()> {
            let bytes = signature.to_bytes();
            let mut padded = vec![0; self.0.as_ref().size().saturating_sub(bytes.len())];
            padded.extend_from_slice(&bytes);
            self.0.verify(message, &Signature::try_from(padded.as_slice())?)
        }
    }
}
