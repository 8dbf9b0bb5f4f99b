//! Decrypts the most common packets: SEIPD of version 1 with AES (RFC 9580, section 5.13.1).
//!
//! `pgp` decrypts one block after the other, which is slower than GnuPG. But in CFB mode the key stream is the
//! encryption of the ciphertext, shifted by one block. So one call yields it for a whole buffer, and the
//! processor works on several blocks at a time.
//!
//! # Layout
//!
//! The plaintext has a random prefix, the packets, and a trailer: `D3 14` and the SHA-1 of all bytes before that hash.

use std::io::{self, BufRead, Read};
use std::ops::Range;

use aes::cipher::consts::U16;
use aes::cipher::{BlockCipherEncrypt, KeyInit};
use aes::{Aes128Enc, Aes192Enc, Aes256Enc, Block};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};
use pgp::composed::PlainSessionKey;
use pgp::crypto::sym::SymmetricKeyAlgorithm;

use crate::layer::read_buffered;

const BLOCK_BYTES: usize = 16;
const PREFIX_BYTES: usize = BLOCK_BYTES + 2;
const TRAILER_HEADER: [u8; 2] = [0xD3, 0x14];
const TRAILER_BYTES: usize = TRAILER_HEADER.len() + 20;
/// Bytes that are decrypted at a time: whole blocks, which fit into the cache of a core.
const CHUNK_BYTES: usize = 64 << 10;

/// Encrypts blocks in place, each by itself.
pub(crate) type BlockCipher = Box<dyn Fn(&mut [Block]) + Send>;

/// Returns the cipher of a session key; `None` unless that is AES.
pub(crate) fn cipher_of(session_key: &PlainSessionKey) -> Option<BlockCipher> {
    fn boxed<C: KeyInit + BlockCipherEncrypt<BlockSize = U16> + Send + 'static>(
        key: &[u8],
    ) -> Option<BlockCipher> {
        let cipher = C::new_from_slice(key).ok()?;
        Some(Box::new(move |blocks| cipher.encrypt_blocks(blocks)))
    }
    let PlainSessionKey::V3_4 { sym_alg, key } = session_key else {
        return None;
    };
    match sym_alg {
        SymmetricKeyAlgorithm::AES128 => boxed::<Aes128Enc>(key.as_ref()),
        SymmetricKeyAlgorithm::AES192 => boxed::<Aes192Enc>(key.as_ref()),
        SymmetricKeyAlgorithm::AES256 => boxed::<Aes256Enc>(key.as_ref()),
        _ => None,
    }
}

/// Reader of the packets inside. It reports their end only if the hash in the trailer is right.
pub(crate) struct CfbReader<R> {
    ciphertext: R,
    cipher: BlockCipher,
    /// Last block of the ciphertext so far; zeros at first.
    feedback: [u8; BLOCK_BYTES],
    key_stream: Vec<u8>,
    /// Decrypted bytes. Those after `unread` may be the trailer.
    plaintext: Vec<u8>,
    unread: Range<usize>,
    hash: Context,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Start,
    Body,
    Verified,
    Failed,
}

impl<R: Read> CfbReader<R> {
    pub(crate) fn new(ciphertext: R, cipher: BlockCipher) -> Self {
        Self {
            ciphertext,
            cipher,
            feedback: [0; BLOCK_BYTES],
            key_stream: Vec::new(),
            plaintext: Vec::with_capacity(TRAILER_BYTES + CHUNK_BYTES),
            unread: 0..0,
            hash: Context::new(&SHA1_FOR_LEGACY_USE_ONLY),
            state: State::Start,
        }
    }

    /// Appends the next chunk to the plaintext. Returns true if it was the last one.
    fn decrypt_chunk(&mut self) -> Option<bool> {
        let start = self.plaintext.len();
        let mut chunk = self.ciphertext.by_ref().take(CHUNK_BYTES as u64);
        let count = chunk.read_to_end(&mut self.plaintext).ok()?;
        let padded = count.next_multiple_of(BLOCK_BYTES);
        self.plaintext.resize(start + padded, 0);
        let chunk = self.plaintext.get_mut(start..)?;
        self.key_stream.clear();
        self.key_stream.extend_from_slice(&self.feedback);
        self.key_stream.extend_from_slice(chunk);
        self.feedback = *self.key_stream.last_chunk()?;
        (self.cipher)(Block::slice_as_chunks_mut(&mut self.key_stream).0);
        let blocks = chunk.as_chunks_mut::<BLOCK_BYTES>().0.iter_mut();
        for (block, key) in blocks.zip(self.key_stream.as_chunks().0) {
            *block = (u128::from_ne_bytes(*block) ^ u128::from_ne_bytes(*key)).to_ne_bytes();
        }
        self.plaintext.truncate(start + count);
        Some(count < CHUNK_BYTES)
    }

    /// Makes the next bytes readable, and returns the state after them.
    fn advance(&mut self) -> Option<State> {
        self.plaintext.drain(..self.unread.end);
        let is_last = self.decrypt_chunk()?;
        let (body, trailer) = self.plaintext.split_last_chunk::<TRAILER_BYTES>()?;
        // The repeated bytes of the prefix are not compared: that would be an oracle (RFC 9580, section 13.4).
        let start = if self.state == State::Start {
            PREFIX_BYTES
        } else {
            0
        };
        body.get(start..)?;
        self.hash.update(body);
        if is_last {
            self.hash.update(&TRAILER_HEADER);
            let expected = [&TRAILER_HEADER, self.hash.clone().finish().as_ref()].concat();
            verify_slices_are_equal(trailer, &expected).ok()?;
        }
        self.unread = start..body.len();
        Some(if is_last { State::Verified } else { State::Body })
    }
}

impl<R: Read> BufRead for CfbReader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.unread.is_empty() && matches!(self.state, State::Start | State::Body) {
            self.state = self.advance().unwrap_or(State::Failed);
        }
        let unread = self.plaintext.get(self.unread.clone());
        let unread = unread.filter(|_| self.state != State::Failed);
        unread.ok_or_else(|| io::Error::other("the message is damaged"))
    }

    fn consume(&mut self, count: usize) {
        self.unread.start = (self.unread.start + count).min(self.unread.end);
    }
}

impl<R: Read> Read for CfbReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        read_buffered(self, buffer)
    }
}
