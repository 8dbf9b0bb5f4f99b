//! Multipart part that is being received.

use bytes::Bytes;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_base::limits::BLOCK_BYTES;
use filegrid_base::metrics;
use filegrid_base::uring::AlignedBuf;
use filegrid_files::limits::BUFFER_MIN_BYTES;
use filegrid_files::{BlobWriter, BufferMemory, DiscardedContent, INLINE_MAX_BYTES, UploadBatch, UserFiles};
use filegrid_http::multipart::PartHead;
use filegrid_tree::FileContent;

use super::receive_buffer::ReceiveBuffer;
use crate::limits::META_MAX_BYTES;

/// Destination of the payload.
enum Target {
    /// Discards a text field that the server does not use.
    Nowhere,
    /// Content of the field `meta`.
    Meta(Vec<u8>),
    /// Content of a file that may still fit into the log.
    Gathered(Vec<u8>),
    /// Such a file that stays in the receive buffer, from this offset on.
    InBuffer(usize),
    /// Writer for a large blob.
    Large(Box<BlobWriter>),
    /// File of a repeated request.
    Discarded(DiscardedContent),
}

/// Part whose head was received, but not its end.
pub(super) struct OpenPart {
    head: PartHead,
    target: Target,
    /// True if the file may stay in memory up to the length of a picture.
    may_be_picture: bool,
}

/// Content of a complete part.
pub(super) enum PartContent {
    Nothing,
    Meta(Vec<u8>),
    Small(Vec<u8>),
    /// Small file with the memory of its receive buffer.
    Charged(Bytes),
    Large(Box<BlobWriter>),
    Discarded(FileContent),
}

impl OpenPart {
    pub(super) fn file(head: PartHead, is_stored: bool, may_be_picture: bool) -> Self {
        Self {
            may_be_picture,
            head,
            target: if is_stored {
                Target::Gathered(Vec::new())
            } else {
                Target::Discarded(DiscardedContent::default())
            },
        }
    }

    pub(super) fn meta(head: PartHead) -> Self {
        Self {
            head,
            target: Target::Meta(Vec::new()),
            may_be_picture: false,
        }
    }

    /// Creates a part whose payload is discarded. Forms may have fields for other programs.
    pub(super) fn ignored(head: PartHead) -> Self {
        Self {
            head,
            target: Target::Nowhere,
            may_be_picture: false,
        }
    }

    /// Returns true for a file, false for a text field.
    pub(super) fn is_file(&self) -> bool {
        !matches!(self.target, Target::Meta(_) | Target::Nowhere)
    }

    /// Returns true for the field `meta`.
    pub(super) fn is_meta(&self) -> bool {
        matches!(self.target, Target::Meta(_))
    }

    /// Returns true if the receive buffer must keep its bytes where they are.
    pub(super) fn is_in_buffer(&self) -> bool {
        matches!(self.target, Target::InBuffer(_))
    }

    /// Returns the writer of a file that is too large for the log.
    pub(super) fn writer(&mut self) -> Option<&mut BlobWriter> {
        match &mut self.target {
            Target::Large(writer) => Some(writer),
            _ => None,
        }
    }

    /// Consumes the next `bytes` of the receive buffer as payload.
    ///
    /// `memory` is that of a file that may still fit into the log.
    pub(super) async fn payload(
        &mut self,
        buffer: &mut ReceiveBuffer,
        bytes: usize,
        batch: &UploadBatch,
        memory: &mut BufferMemory,
    ) -> Result<(), Error> {
        if matches!(&self.target, Target::Gathered(gathered) if gathered.is_empty())
            && buffer
                .whole_rest()
                .is_some_and(|rest| rest > BUFFER_MIN_BYTES && rest <= batch.logged_max_bytes())
        {
            self.target = Target::InBuffer(buffer.kept());
        }
        let max_bytes = match &self.target {
            Target::Gathered(gathered) if gathered.len() + bytes > BUFFER_MIN_BYTES => {
                let is_picture = self.may_be_picture && gathered.len() + bytes > INLINE_MAX_BYTES;
                let wanted = if is_picture {
                    batch.logged_max_bytes()
                } else {
                    INLINE_MAX_BYTES
                };
                // The budget or the log may grant less than the file has already.
                memory
                    .fit(wanted)
                    .max(gathered.len().next_multiple_of(BLOCK_BYTES))
            }
            _ => BUFFER_MIN_BYTES,
        };
        match &mut self.target {
            Target::Nowhere => {
                buffer.take(bytes);
                Ok(())
            }
            Target::Discarded(content) => {
                content.add(buffer.take(bytes));
                Ok(())
            }
            Target::Meta(meta) if meta.len() + bytes > META_MAX_BYTES => Err(Error::TooLarge(format!(
                "the field meta is longer than {META_MAX_BYTES} bytes"
            ))
            .with(ErrorCode::TooLarge.beyond(META_MAX_BYTES))),
            Target::Meta(meta) => {
                meta.extend_from_slice(buffer.take(bytes));
                Ok(())
            }
            Target::Gathered(gathered) if gathered.len() + bytes <= max_bytes => {
                if gathered.capacity() - gathered.len() < bytes {
                    // One allocation serves the rest of the file. Memory that is never written to costs nothing.
                    let ends_here = bytes < buffer.rest().len();
                    let wanted = if ends_here {
                        gathered.len() + bytes
                    } else {
                        max_bytes.max(INLINE_MAX_BYTES)
                    };
                    gathered.reserve_exact(wanted - gathered.len());
                }
                gathered.extend_from_slice(buffer.take(bytes));
                metrics::mine().payload_copied.add(bytes as u64);
                Ok(())
            }
            Target::Gathered(gathered) => {
                let mut writer = Box::pin(batch.blob_writer()).await?;
                // A whole number of blocks goes first, so that later payload is aligned in the receive buffer.
                let mut first = AlignedBuf::with_capacity(max_bytes);
                first.append(gathered);
                let taken = max_bytes - gathered.len();
                first.append(buffer.take(taken));
                buffer.drop_seen();
                buffer.skip(bytes - taken);
                metrics::mine()
                    .payload_copied
                    .add((max_bytes + bytes - taken) as u64);
                writer.write(first).await?;
                memory.fit(max_bytes.min(INLINE_MAX_BYTES));
                self.target = Target::Large(Box::new(writer));
                Ok(())
            }
            Target::InBuffer(_) | Target::Large(_) => {
                buffer.skip(bytes);
                Ok(())
            }
        }
    }

    /// Ends the part with the payload that the receive buffer still holds.
    pub(super) async fn finish(
        self,
        buffer: &mut ReceiveBuffer,
        files: &UserFiles,
    ) -> Result<(PartHead, PartContent), Error> {
        let stored = match self.target {
            Target::Nowhere => PartContent::Nothing,
            Target::Discarded(content) => PartContent::Discarded(content.finish()),
            Target::Meta(meta) => PartContent::Meta(meta),
            Target::Gathered(mut bytes) => {
                // The upload may keep many such files in memory for a long time.
                if bytes.capacity() > 2 * bytes.len() {
                    bytes.shrink_to_fit();
                }
                PartContent::Small(bytes)
            }
            Target::InBuffer(start) => {
                // Giving the buffer away copies the rest of the body instead.
                let bytes = buffer.kept_from(start);
                if bytes.len() > BUFFER_MIN_BYTES.max(buffer.whole_rest().unwrap_or(0)) {
                    PartContent::Charged(buffer.give_from(start, files))
                } else {
                    metrics::mine().payload_copied.add(bytes.len() as u64);
                    PartContent::Small(bytes.to_vec())
                }
            }
            Target::Large(mut writer) => {
                buffer.write_front(buffer.kept(), &mut writer).await?;
                PartContent::Large(writer)
            }
        };
        Ok((self.head, stored))
    }
}
