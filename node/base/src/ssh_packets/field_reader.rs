//! Fields of a packet (RFC 4251 §5): big-endian integers, and strings behind their length.

use std::ops::Range;

/// Error of a packet that ends within a field or has undefined flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TruncatedPacket;

/// Reader of a packet's fields.
#[derive(Debug, Clone)]
pub struct FieldReader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> FieldReader<'a> {
    /// Starts at the first byte.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0 }
    }

    /// Returns true if all bytes were read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.at >= self.bytes.len()
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], TruncatedPacket> {
        let rest = self.bytes.get(self.at..).ok_or(TruncatedPacket)?;
        let array = *rest.first_chunk().ok_or(TruncatedPacket)?;
        self.at += N;
        Ok(array)
    }

    /// Reads one byte.
    ///
    /// # Errors
    ///
    /// The packet is too short.
    pub fn u8(&mut self) -> Result<u8, TruncatedPacket> {
        let [byte] = self.array()?;
        Ok(byte)
    }

    /// Reads a 32-bit integer.
    ///
    /// # Errors
    ///
    /// The packet is too short.
    pub fn u32(&mut self) -> Result<u32, TruncatedPacket> {
        self.array().map(u32::from_be_bytes)
    }

    /// Reads a 64-bit integer.
    ///
    /// # Errors
    ///
    /// The packet is too short.
    pub fn u64(&mut self) -> Result<u64, TruncatedPacket> {
        self.array().map(u64::from_be_bytes)
    }

    /// Skips a string and returns its range in the packet.
    ///
    /// # Errors
    ///
    /// The packet is too short.
    pub fn range(&mut self) -> Result<Range<usize>, TruncatedPacket> {
        let length = usize::try_from(self.u32()?).map_err(|_| TruncatedPacket)?;
        let end = self.at.checked_add(length).ok_or(TruncatedPacket)?;
        if end > self.bytes.len() {
            return Err(TruncatedPacket);
        }
        let range = self.at..end;
        self.at = end;
        Ok(range)
    }

    /// Reads a string.
    ///
    /// # Errors
    ///
    /// The packet is too short.
    pub fn string(&mut self) -> Result<&'a [u8], TruncatedPacket> {
        let range = self.range()?;
        self.bytes.get(range).ok_or(TruncatedPacket)
    }
}

/// Appends a 32-bit integer.
pub fn put_u32(out: &mut Vec<u8>, number: u32) {
    out.extend_from_slice(&number.to_be_bytes());
}

/// Appends a 64-bit integer.
pub fn put_u64(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(&number.to_be_bytes());
}

/// Appends a string with its length.
pub fn put_string(out: &mut Vec<u8>, bytes: &[u8]) {
    put_u32(out, u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    out.extend_from_slice(bytes);
}
