//! TLS record layer after the handshake: encrypts or decrypts one direction of a connection.
//!
//! rustls performs the handshake and derives the keys. Its own record layer copies each record into a new vector.
//! This one decrypts from the receive buffer directly into the caller's buffer, and encrypts from the caller's
//! buffer directly into the send buffer. It supports the cipher suites that rustls offers: AES-GCM and
//! ChaCha20-Poly1305 for TLS 1.2 (RFC 5246, 5288, 7905) and 1.3 (RFC 8446 §5).
//!
//! # Layout
//!
//! Type (1 byte), version 0x0303 (2), length (2, big endian), then
//!
//! | | |
//! |---|---|
//! | 1.3 | ciphertext of content, type and padding; tag (16) |
//! | 1.2, AES-GCM | explicit nonce (8), ciphertext of content, tag (16) |
//! | 1.2, ChaCha20-Poly1305 | ciphertext of content, tag (16) |

use std::ops::Range;

use aws_lc_rs::aead::{AES_128_GCM, AES_256_GCM, Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use rustls::{ConnectionTrafficSecrets, ProtocolVersion};

use super::TlsError;

/// Length of a record header in bytes.
pub(super) const HEADER_BYTES: usize = 5;
/// Maximum content of a record in bytes (RFC 8446 §5.1).
pub(super) const CONTENT_MAX_BYTES: usize = 1 << 14;
/// Maximum payload of an encrypted record in bytes (RFC 5246 §6.2.3).
pub(super) const PAYLOAD_MAX_BYTES: usize = CONTENT_MAX_BYTES + 2048;
/// Maximum payload of an encrypted TLS 1.3 record in bytes (RFC 8446 §5.2).
const TLS13_PAYLOAD_MAX_BYTES: usize = CONTENT_MAX_BYTES + 256;
/// Maximum number of bytes that encryption adds to the content of a record.
pub(super) const OVERHEAD_MAX_BYTES: usize = HEADER_BYTES + EXPLICIT_BYTES + TAG_BYTES;
const TAG_BYTES: usize = 16;
const EXPLICIT_BYTES: usize = 8;
const NONCE_BYTES: usize = 12;
/// Version in each record header.
const VERSION: [u8; 2] = [3, 3];

/// Content type of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Alert,
    Handshake,
    Data,
}

impl Kind {
    fn byte(self) -> u8 {
        match self {
            Self::Alert => 21,
            Self::Handshake => 22,
            Self::Data => 23,
        }
    }

    fn from_byte(byte: u8) -> Result<Self, TlsError> {
        match byte {
            21 => Ok(Self::Alert),
            22 => Ok(Self::Handshake),
            23 => Ok(Self::Data),
            _ => Err(TlsError::Unexpected),
        }
    }
}

/// Format of the encryption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Tls13,
    Tls12Gcm,
    Tls12ChaCha,
}

/// Keys of one direction, and the number of records that they have protected.
pub(super) struct Cipher {
    key: LessSafeKey,
    iv: [u8; NONCE_BYTES],
    format: Format,
    sequence: u64,
}

/// Returns the payload length from a record header, or `None` if the header is incomplete.
///
/// # Errors
///
/// Fails if the length exceeds `most`.
pub(super) fn payload_length(bytes: &[u8], most: usize) -> Result<Option<usize>, TlsError> {
    let Some([_, _, _, high, low]) = bytes.first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let length = usize::from(u16::from_be_bytes([*high, *low]));
    if length > most {
        return Err(TlsError::TooLong);
    }
    Ok(Some(length))
}

impl Cipher {
    /// Creates a cipher from the keys of a handshake.
    ///
    /// # Errors
    ///
    /// Fails if the cipher suite is not supported.
    pub(super) fn new(
        version: ProtocolVersion,
        (sequence, secrets): (u64, ConnectionTrafficSecrets),
    ) -> Result<Self, TlsError> {
        let (algorithm, key, iv, gcm) = match &secrets {
            ConnectionTrafficSecrets::Aes128Gcm { key, iv } => (&AES_128_GCM, key, iv, true),
            ConnectionTrafficSecrets::Aes256Gcm { key, iv } => (&AES_256_GCM, key, iv, true),
            ConnectionTrafficSecrets::Chacha20Poly1305 { key, iv } => (&CHACHA20_POLY1305, key, iv, false),
            _ => return Err(TlsError::Unexpected),
        };
        let format = match version {
            ProtocolVersion::TLSv1_3 => Format::Tls13,
            _ if gcm => Format::Tls12Gcm,
            _ => Format::Tls12ChaCha,
        };
        let key = UnboundKey::new(algorithm, key.as_ref()).map_err(|_| TlsError::Unexpected)?;
        let iv = iv.as_ref().try_into().map_err(|_| TlsError::Unexpected)?;
        Ok(Self {
            key: LessSafeKey::new(key),
            iv,
            format,
            sequence,
        })
    }

    /// Returns the number of records that these keys have protected.
    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Returns the maximum payload of a record from the peer, in bytes.
    pub(super) fn payload_max_bytes(&self) -> usize {
        if self.format == Format::Tls13 {
            TLS13_PAYLOAD_MAX_BYTES
        } else {
            PAYLOAD_MAX_BYTES
        }
    }

    /// Returns the number of bytes that [`Cipher::open`] needs in `out` for a payload of this length.
    pub(super) fn room_for(&self, payload: usize) -> usize {
        payload.saturating_sub(self.explicit_bytes() + TAG_BYTES)
    }

    /// Decrypts a complete record into `out`, and returns the type and length of its content.
    ///
    /// `out` must have at least [`Cipher::room_for`] bytes.
    ///
    /// # Errors
    ///
    /// Fails if the record has been altered, repeated or reordered, or if it was encrypted with other keys.
    pub(super) fn open(&mut self, record: &[u8], out: &mut [u8]) -> Result<(Kind, usize), TlsError> {
        let (header, payload) = record
            .split_first_chunk::<HEADER_BYTES>()
            .ok_or(TlsError::Decrypt)?;
        let (explicit, sealed) = payload
            .split_at_checked(self.explicit_bytes())
            .ok_or(TlsError::Decrypt)?;
        let length = sealed.len().checked_sub(TAG_BYTES).ok_or(TlsError::Decrypt)?;
        let (text, tag) = sealed.split_at_checked(length).ok_or(TlsError::Decrypt)?;
        let out = out.get_mut(..length).ok_or(TlsError::Decrypt)?;
        let (nonce, aad, bytes) = self.opening(header, explicit, length)?;
        let aad = Aad::from(aad.get(..bytes).unwrap_or_default());
        self.key
            .open_separate_gather(nonce, aad, text, tag, out)
            .map_err(|_| TlsError::Decrypt)?;
        self.opened(header, out)
    }

    /// Decrypts a complete record in place, and returns the type and position of its content.
    ///
    /// # Errors
    ///
    /// Fails like [`Cipher::open`].
    pub(super) fn open_in_place(&mut self, record: &mut [u8]) -> Result<(Kind, Range<usize>), TlsError> {
        let (header, payload) = record
            .split_first_chunk_mut::<HEADER_BYTES>()
            .ok_or(TlsError::Decrypt)?;
        let start = self.explicit_bytes();
        let (explicit, sealed) = payload.split_at_mut_checked(start).ok_or(TlsError::Decrypt)?;
        let length = sealed.len().checked_sub(TAG_BYTES).ok_or(TlsError::Decrypt)?;
        let (nonce, aad, bytes) = self.opening(header, explicit, length)?;
        let aad = Aad::from(aad.get(..bytes).unwrap_or_default());
        let content = self
            .key
            .open_in_place(nonce, aad, sealed)
            .map_err(|_| TlsError::Decrypt)?;
        let (kind, length) = self.opened(header, content)?;
        let start = HEADER_BYTES + start;
        Ok((kind, start..start + length))
    }

    /// Returns the nonce and the additional authenticated data: an array, and its used length.
    fn opening(
        &self,
        header: &[u8; HEADER_BYTES],
        explicit: &[u8],
        length: usize,
    ) -> Result<(Nonce, [u8; 13], usize), TlsError> {
        let mut nonce = self.nonce();
        if let Some(tail) = nonce
            .last_chunk_mut::<EXPLICIT_BYTES>()
            .filter(|_| !explicit.is_empty())
        {
            tail.copy_from_slice(explicit);
        }
        let [kind, major, minor, high, low] = *header;
        let (aad, bytes) = if self.format == Format::Tls13 {
            if kind != Kind::Data.byte() {
                // The header of each encrypted record has the type of application data (RFC 8446 §5.2).
                return Err(TlsError::Unexpected);
            }
            (
                [kind, major, minor, high, low, 0, 0, 0, 0, 0, 0, 0, 0],
                HEADER_BYTES,
            )
        } else {
            (self.tls12_aad(kind, [major, minor], length), 13)
        };
        Ok((Nonce::assume_unique_for_key(nonce), aad, bytes))
    }

    /// Returns the type and length of the content of a decrypted record.
    fn opened(&mut self, header: &[u8; HEADER_BYTES], content: &[u8]) -> Result<(Kind, usize), TlsError> {
        self.sequence += 1;
        let [kind, ..] = *header;
        let type_bytes = usize::from(self.format == Format::Tls13);
        if content.len() > CONTENT_MAX_BYTES + type_bytes {
            return Err(TlsError::TooLong);
        }
        let (kind, length) = if self.format == Format::Tls13 {
            // The last byte that is not zero is the content type; zeros after it are padding.
            let end = content
                .iter()
                .rposition(|byte| *byte != 0)
                .ok_or(TlsError::Unexpected)?;
            (content.get(end).copied().unwrap_or_default(), end)
        } else {
            (kind, content.len())
        };
        Ok((Kind::from_byte(kind)?, length))
    }

    fn explicit_bytes(&self) -> usize {
        match self.format {
            Format::Tls12Gcm => EXPLICIT_BYTES,
            Format::Tls13 | Format::Tls12ChaCha => 0,
        }
    }

    /// Encrypts `content` as one record at the front of `out`, and returns the length of the record.
    ///
    /// `content` has at most [`CONTENT_MAX_BYTES`].
    ///
    /// # Errors
    ///
    /// Fails if `out` is too short. A record is at most [`OVERHEAD_MAX_BYTES`] longer than its content.
    pub(super) fn seal(&mut self, kind: Kind, content: &[u8], out: &mut [u8]) -> Result<usize, TlsError> {
        let explicit = self.explicit_bytes();
        let inner = usize::from(self.format == Format::Tls13);
        let payload = explicit + content.len() + inner + TAG_BYTES;
        let [high, low] = u16::try_from(payload)
            .map_err(|_| TlsError::TooLong)?
            .to_be_bytes();
        let shown = if self.format == Format::Tls13 {
            Kind::Data
        } else {
            kind
        };
        let header = [shown.byte(), VERSION[0], VERSION[1], high, low];
        let nonce = self.nonce();
        let out = out.get_mut(..HEADER_BYTES + payload).ok_or(TlsError::TooLong)?;
        let (front, out) = out.split_at_mut_checked(HEADER_BYTES).ok_or(TlsError::TooLong)?;
        front.copy_from_slice(&header);
        let (front, out) = out.split_at_mut_checked(explicit).ok_or(TlsError::TooLong)?;
        if let Some(tail) = nonce.last_chunk::<EXPLICIT_BYTES>().filter(|_| explicit > 0) {
            front.copy_from_slice(tail);
        }
        let (text, rest) = out.split_at_mut_checked(content.len()).ok_or(TlsError::TooLong)?;
        let nonce = Nonce::assume_unique_for_key(nonce);
        let sealed = if self.format == Format::Tls13 {
            let kind = [kind.byte()];
            self.key
                .seal_out_of_place_scatter(nonce, Aad::from(&header), content, text, &kind, rest)
        } else {
            let aad = self.tls12_aad(kind.byte(), VERSION, content.len());
            self.key
                .seal_out_of_place_scatter(nonce, Aad::from(&aad), content, text, &[], rest)
        };
        self.sequence += 1;
        sealed.map_err(|_| TlsError::Unexpected)?;
        Ok(HEADER_BYTES + payload)
    }

    /// Returns the nonce of the next record: the IV with the sequence number in its last bytes.
    ///
    /// In formats with explicit nonces only the sender uses it; the receiver replaces its end by the explicit
    /// nonce.
    fn nonce(&self) -> [u8; NONCE_BYTES] {
        let mut nonce = self.iv;
        for (byte, number) in nonce.iter_mut().rev().zip(self.sequence.to_le_bytes()) {
            *byte ^= number;
        }
        nonce
    }

    /// Returns the additional authenticated data of TLS 1.2.
    fn tls12_aad(&self, kind: u8, [major, minor]: [u8; 2], length: usize) -> [u8; 13] {
        let [a, b, c, d, e, f, g, h] = self.sequence.to_be_bytes();
        let [high, low] = u16::try_from(length).unwrap_or(u16::MAX).to_be_bytes();
        [a, b, c, d, e, f, g, h, kind, major, minor, high, low]
    }
}
