//! TLS connection after its handshake, without I/O: decrypts received bytes and encrypts bytes to send.
//!
//! Renegotiation, a split or joined message after the handshake, and more than 32 consecutive records without data end
//! the connection.

use rustls::{ExtractedSecrets, ProtocolVersion, SupportedCipherSuite};

use super::TlsError;
use super::buffer::Buffer;
use super::record::{CONTENT_MAX_BYTES, Cipher, HEADER_BYTES, Kind, OVERHEAD_MAX_BYTES, payload_length};
use super::role::Kernel;
use crate::limits::{TLS_BUFFER_MAX_BYTES, TLS_BUFFER_MIN_BYTES, TLS_EMPTY_RECORDS_MAX_COUNT};

/// Alert `close_notify`, as a warning (RFC 8446 §6.1).
const CLOSE_NOTIFY: [u8; 2] = [1, 0];
/// Handshake message `key_update` that requests no update in return (RFC 8446 §4.6.3).
const KEY_UPDATE: [u8; 5] = [24, 0, 0, 1, 0];
/// Alerts that do not end the connection: `user_canceled` and `no_renegotiation`.
const HARMLESS_ALERTS: [u8; 2] = [90, 100];
/// Free bytes in the send buffer for the overhead of a record, a key update and `close_notify`.
const SEAL_RESERVE_BYTES: usize = 3 * OVERHEAD_MAX_BYTES + 16;

const _: () = assert!(TLS_BUFFER_MIN_BYTES >= CONTENT_MAX_BYTES + 2048 + HEADER_BYTES);

/// Keys and buffers of an open connection.
pub struct Session {
    kernel: Kernel,
    rx: Cipher,
    tx: Cipher,
    /// Number of records after which the keys of `tx` must be replaced.
    tx_records_max: u64,
    /// The peer has requested a key update, which is sent before the next data.
    owes_update: bool,
    /// Number of consecutive records without data.
    empty_records: u32,
    incoming: Buffer,
    /// Length of `incoming` after the last read. A fast peer gets more room for the next one.
    last_received: usize,
    /// Length of the decrypted bytes at the front of `incoming` that are not read yet.
    opened: usize,
    /// Length of the rest of their record after them.
    behind: usize,
    outgoing: Buffer,
    closed: bool,
    closing: bool,
    /// The peer has violated the protocol, so nothing more is read.
    failed: bool,
}

impl Session {
    /// Creates the session of a complete handshake. `incoming` contains the bytes received after it.
    pub(super) fn new(secrets: ExtractedSecrets, kernel: Kernel, incoming: Buffer) -> Result<Self, TlsError> {
        let version = kernel.protocol_version();
        let limit = match kernel.negotiated_cipher_suite() {
            SupportedCipherSuite::Tls13(suite) => suite.common.confidentiality_limit,
            SupportedCipherSuite::Tls12(suite) => suite.common.confidentiality_limit,
        };
        Ok(Self {
            rx: Cipher::new(version, secrets.rx)?,
            tx: Cipher::new(version, secrets.tx)?,
            tx_records_max: limit,
            kernel,
            owes_update: false,
            empty_records: 0,
            incoming,
            last_received: 0,
            opened: 0,
            behind: 0,
            outgoing: Buffer::default(),
            closed: false,
            closing: false,
            failed: false,
        })
    }

    /// Lowers the number of records per key, for tests.
    #[cfg(test)]
    pub(super) fn limit_records(&mut self, most: u64) {
        self.tx_records_max = most;
    }

    /// Returns free space for received bytes. The caller reports their number by [`Session::received`].
    pub fn room(&mut self) -> &mut [u8] {
        // The content counts too, so that a peer that stops within a record occupies only the smallest buffer.
        let size = if self.last_received >= TLS_BUFFER_MIN_BYTES {
            4 * self.last_received
        } else {
            TLS_BUFFER_MIN_BYTES
        };
        let least = size.saturating_sub(self.incoming.bytes().len());
        self.incoming.room(least, TLS_BUFFER_MAX_BYTES)
    }

    /// Adds `n` bytes that the caller has written to the free space.
    pub fn received(&mut self, n: usize) {
        self.incoming.fill(n);
        self.last_received = self.incoming.bytes().len();
    }

    /// Returns the number of received bytes that are not read yet.
    #[must_use]
    pub(crate) fn unopened(&self) -> usize {
        self.incoming.bytes().len()
    }

    /// Releases the receive buffer if it is empty.
    pub fn rest(&mut self) {
        self.incoming.release();
    }

    /// Returns true if the peer has sent `close_notify`.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Decrypts complete records into `out` and returns the number of bytes.
    ///
    /// # Errors
    ///
    /// Fails if the peer has violated the protocol. The connection must be closed, and all further reads fail.
    pub fn read(&mut self, out: &mut [u8]) -> Result<usize, TlsError> {
        if self.failed {
            return Err(TlsError::Unexpected);
        }
        let read = self.read_records(out);
        self.failed = read.is_err();
        read
    }

    fn read_records(&mut self, out: &mut [u8]) -> Result<usize, TlsError> {
        let mut at = 0;
        while let Some(room) = out.get_mut(at..).filter(|room| !room.is_empty()) {
            // A record may contain only padding.
            if self.opened + self.behind > 0 {
                at += self.take_opened(room);
                continue;
            }
            if self.closed {
                // Data after `close_notify` is ignored (RFC 8446 §6.1).
                break;
            }
            let bytes = self.incoming.bytes();
            let Some(payload) = payload_length(bytes, self.rx.payload_max_bytes())? else {
                break;
            };
            let Some(record) = bytes.get(..HEADER_BYTES + payload) else {
                break;
            };
            if room.len() >= self.rx.room_for(payload) {
                let (kind, length) = self.rx.open(record, room)?;
                self.incoming.consume(HEADER_BYTES + payload);
                self.count_empty(kind, length)?;
                match kind {
                    Kind::Data => at += length,
                    other => self.message(other, room.get(..length).unwrap_or_default())?,
                }
            } else {
                self.open_in_place(payload)?;
            }
        }
        Ok(at)
    }

    /// Decrypts the record at the front in place, for a caller with a small buffer.
    fn open_in_place(&mut self, payload: usize) -> Result<(), TlsError> {
        let record = self.incoming.bytes_mut().get_mut(..HEADER_BYTES + payload);
        let (kind, content) = self.rx.open_in_place(record.ok_or(TlsError::Decrypt)?)?;
        self.count_empty(kind, content.len())?;
        if kind == Kind::Data {
            self.incoming.consume(content.start);
            self.opened = content.len();
            self.behind = HEADER_BYTES + payload - content.end;
            return Ok(());
        }
        let message = self.incoming.bytes().get(content).unwrap_or_default().to_vec();
        self.incoming.consume(HEADER_BYTES + payload);
        self.message(kind, &message)
    }

    fn count_empty(&mut self, kind: Kind, length: usize) -> Result<(), TlsError> {
        if kind == Kind::Data && length > 0 {
            self.empty_records = 0;
        } else {
            self.empty_records += 1;
        }
        if self.empty_records > TLS_EMPTY_RECORDS_MAX_COUNT {
            return Err(TlsError::Empty);
        }
        Ok(())
    }

    fn take_opened(&mut self, room: &mut [u8]) -> usize {
        let n = self.opened.min(room.len());
        if let (Some(room), Some(bytes)) = (room.get_mut(..n), self.incoming.bytes().get(..n)) {
            room.copy_from_slice(bytes);
        }
        self.opened -= n;
        let behind = if self.opened == 0 {
            std::mem::take(&mut self.behind)
        } else {
            0
        };
        self.incoming.consume(n + behind);
        n
    }

    fn message(&mut self, kind: Kind, content: &[u8]) -> Result<(), TlsError> {
        match (kind, content) {
            (Kind::Alert, [_, 0]) => {
                self.closed = true;
                Ok(())
            }
            (Kind::Alert, [_, alert]) if HARMLESS_ALERTS.contains(alert) => Ok(()),
            (Kind::Alert, [_, alert]) => Err(TlsError::Alert(*alert)),
            (Kind::Handshake, [24, 0, 0, 1, asks @ (0 | 1)])
                if self.kernel.protocol_version() == ProtocolVersion::TLSv1_3 =>
            {
                let fresh = self.kernel.update_rx_secret().map_err(TlsError::Handshake)?;
                self.rx = Cipher::new(ProtocolVersion::TLSv1_3, fresh)?;
                // Several requests without data in between need only one update.
                self.owes_update |= *asks == 1;
                Ok(())
            }
            _ => Err(TlsError::Unexpected),
        }
    }

    fn update_tx(&mut self) -> Result<(), TlsError> {
        self.seal(Kind::Handshake, &KEY_UPDATE)?;
        let fresh = self.kernel.update_tx_secret().map_err(TlsError::Handshake)?;
        self.tx = Cipher::new(ProtocolVersion::TLSv1_3, fresh)?;
        self.owes_update = false;
        Ok(())
    }

    /// Encrypts as much of `content` as the send buffer has room for, and returns the number of bytes.
    ///
    /// # Errors
    ///
    /// Fails if the keys have reached their limit, or after [`Session::close`].
    pub fn write(&mut self, content: &[u8]) -> Result<usize, TlsError> {
        if self.closing {
            return Err(TlsError::Unexpected);
        }
        if content.len() > CONTENT_MAX_BYTES {
            // Growing record by record would copy the earlier records.
            let overhead = content.len().div_ceil(CONTENT_MAX_BYTES) * OVERHEAD_MAX_BYTES;
            self.outgoing.room(content.len() + overhead, TLS_BUFFER_MAX_BYTES);
        }
        let mut taken = 0;
        for piece in content.chunks(CONTENT_MAX_BYTES) {
            if self.outgoing.bytes().len() + piece.len() + SEAL_RESERVE_BYTES > TLS_BUFFER_MAX_BYTES {
                break;
            }
            if self.owes_update || self.tx.sequence() >= self.tx_records_max {
                if self.kernel.protocol_version() != ProtocolVersion::TLSv1_3 {
                    return Err(TlsError::KeysUsedUp);
                }
                self.update_tx()?;
            }
            self.seal(Kind::Data, piece)?;
            taken += piece.len();
        }
        Ok(taken)
    }

    fn seal(&mut self, kind: Kind, content: &[u8]) -> Result<(), TlsError> {
        let room = self
            .outgoing
            .room(content.len() + OVERHEAD_MAX_BYTES, TLS_BUFFER_MAX_BYTES);
        let n = self.tx.seal(kind, content, room)?;
        self.outgoing.fill(n);
        Ok(())
    }

    /// Returns the encrypted bytes that are to be sent.
    #[must_use]
    pub(crate) fn outgoing(&self) -> &[u8] {
        self.outgoing.bytes()
    }

    /// Removes the first `n` bytes of [`Session::outgoing`].
    pub fn sent(&mut self, n: usize) {
        self.outgoing.consume(n);
        self.outgoing.release();
    }

    /// Queues `close_notify`, once.
    ///
    /// # Errors
    ///
    /// Fails if the alert cannot be encrypted.
    pub fn close(&mut self) -> Result<(), TlsError> {
        if std::mem::replace(&mut self.closing, true) {
            return Ok(());
        }
        self.seal(Kind::Alert, &CLOSE_NOTIFY)
    }

    /// Queues an alert with the cause of a failure, unless the peer has reported the failure itself.
    pub fn fail(&mut self, error: &TlsError) {
        let told = matches!(error, TlsError::Alert(_));
        if !std::mem::replace(&mut self.closing, true) && !told {
            // The connection ends even if the peer gets no alert.
            let _ = self.seal(Kind::Alert, &[2, error.alert()]);
        }
    }
}
