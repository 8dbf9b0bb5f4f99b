//! Splits the bytes of a channel into packets, each behind a length of four bytes.

use crate::limits::SFTP_PACKET_MAX_BYTES;

/// Length field of 0 or above [`SFTP_PACKET_MAX_BYTES`]: the next packet cannot be found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a packet has {0} bytes; expected 1 to {SFTP_PACKET_MAX_BYTES}")]
pub struct BadPacketLength(pub usize);

/// Reader that assembles packets from received bytes.
#[derive(Debug, Default)]
pub struct PacketReader {
    /// Received bytes of the next packet's length.
    head: Vec<u8>,
    /// Length and received bytes of the current packet.
    body: Option<(usize, Vec<u8>)>,
}

impl PacketReader {
    /// Adds received bytes and calls `with` for each complete packet, without its length.
    ///
    /// # Errors
    ///
    /// The length of a packet is invalid.
    pub fn push(&mut self, mut bytes: &[u8], mut with: impl FnMut(Vec<u8>)) -> Result<(), BadPacketLength> {
        while !bytes.is_empty() {
            let Some((length, mut body)) = self.body.take() else {
                let (now, later) = bytes.split_at((4 - self.head.len()).min(bytes.len()));
                self.head.extend_from_slice(now);
                bytes = later;
                if let Some(length) = self.head.first_chunk() {
                    let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
                    if length == 0 || length > SFTP_PACKET_MAX_BYTES {
                        return Err(BadPacketLength(length));
                    }
                    self.head.clear();
                    // An announced length alone must not allocate memory.
                    self.body = Some((length, Vec::with_capacity(length.min(bytes.len().max(64)))));
                }
                continue;
            };
            let (now, later) = bytes.split_at((length - body.len()).min(bytes.len()));
            // From the second fragment on, the client is really sending the packet.
            if !body.is_empty() {
                body.reserve_exact(length - body.len());
            }
            body.extend_from_slice(now);
            bytes = later;
            if body.len() == length {
                with(body);
            } else {
                self.body = Some((length, body));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn packets_come_out_however_they_are_cut(
            packets in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 1..300), 0..8),
            cuts in proptest::collection::vec(1..90_usize, 1..8),
        ) {
            let mut stream = Vec::new();
            for packet in &packets {
                stream.extend_from_slice(&u32::try_from(packet.len()).unwrap().to_be_bytes());
                stream.extend_from_slice(packet);
            }
            let (mut frames, mut found) = (PacketReader::default(), Vec::new());
            let (mut rest, mut cuts) = (stream.as_slice(), cuts.iter().cycle());
            while !rest.is_empty() {
                let (now, later) = rest.split_at((*cuts.next().unwrap()).min(rest.len()));
                frames.push(now, |packet| found.push(packet)).unwrap();
                rest = later;
            }
            prop_assert_eq!(found, packets);
        }
    }

    #[test]
    fn lengths_that_are_none_are_refused() {
        for length in [0, SFTP_PACKET_MAX_BYTES + 1, u32::MAX as usize] {
            let head = u32::try_from(length).unwrap().to_be_bytes();
            let pushed = PacketReader::default().push(&head, |_| panic!("no packet"));
            assert_eq!(pushed, Err(BadPacketLength(length)));
        }
        let mut frames = PacketReader::default();
        let longest = vec![7; SFTP_PACKET_MAX_BYTES];
        let mut found = 0;
        frames
            .push(&u32::try_from(longest.len()).unwrap().to_be_bytes(), |_| {
                found += 1
            })
            .unwrap();
        frames.push(&longest, |_| found += 1).unwrap();
        assert_eq!(found, 1);
    }
}
