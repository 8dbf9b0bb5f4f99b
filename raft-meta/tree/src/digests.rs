//! MD5 and SHA-1 of files, by which clients of ownCloud compare content.
//!
//! Only uploads with `OC-Checksum` get an MD5. Hashing all uploads would cost every customer, and hashing in listings
//! would read whole trees.
//!
//! # Layout
//!
//! Size (8 bytes, little endian) and CRC32 (4) of the content, its MD5 (16), and its SHA-1 (20) if that is known.

use crate::{Change, FileRow, Op, Row};

/// Digests that were computed while a file was received. Only uploads that ask for them have them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileDigests {
    /// MD5 of the content.
    pub md5: [u8; 16],
    /// SHA-1 of the content, if the client has sent one.
    pub sha1: Option<[u8; 20]>,
}

impl FileDigests {
    pub(crate) fn encode(&self, file: &FileRow) -> Vec<u8> {
        let (size, crc32) = (file.size.to_le_bytes(), file.crc32.to_le_bytes());
        let sha1 = self.sha1.as_ref().map_or(&[][..], |sha1| sha1.as_slice());
        [&size[..], &crc32, &self.md5, sha1].concat()
    }

    /// Decodes the digests of a content; `None` for those of another one.
    ///
    /// Nodes of version 0.2.0 keep the field when they replace the content.
    pub(crate) fn decode(bytes: &[u8], size: u64, crc32: u32) -> Option<Self> {
        let rest = bytes.strip_prefix(&size.to_le_bytes())?;
        let (md5, sha1) = rest.strip_prefix(&crc32.to_le_bytes())?.split_first_chunk()?;
        Some(Self {
            md5: *md5,
            sha1: sha1.try_into().ok(),
        })
    }
}

impl Change {
    /// Stores digests with the file that the change publishes last.
    pub fn set_digests(&mut self, digests: &FileDigests) {
        if let Some(Op::Put {
            row: Row::File(file), ..
        }) = self.ops.last_mut()
        {
            file.set_digests(Some(digests));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Fields, Protocol};

    #[test]
    fn digests_belong_to_their_content() {
        let file = FileRow {
            version: 1,
            size: 2,
            crc32: 3,
            sha256: None,
            created_at: 0,
            updated_at: None,
            mtime: 0,
            protocol: Protocol::WebDav,
            extents: Vec::new(),
            fields: Fields::default(),
        };
        for sha1 in [None, Some([5; 20])] {
            let digests = FileDigests { md5: [4; 16], sha1 };
            let bytes = digests.encode(&file);
            assert_eq!(FileDigests::decode(&bytes, 2, 3), Some(digests));
            assert_eq!(FileDigests::decode(&bytes, 1, 3), None);
            assert_eq!(FileDigests::decode(&bytes, 2, 4), None);
        }
    }
}
