//! Body of a request with bytes of an upload.

use std::future::pending;
use std::pin::pin;

use filegrid_base::error::Error;
use filegrid_base::metrics::ClientProtocol;
use filegrid_files::limits::BUFFER_MIN_BYTES;
use filegrid_files::{DiscardedContent, Source, UploadChunk, UploadLock};
use filegrid_http::exchange::Exchange;
use filegrid_tree::FileContent;
use futures::future::{Either, select};

use super::headers::{Checksum, check_content_type};

/// Reader for the bytes of an upload. It ends when a newer request wants the upload.
pub(super) struct TusBody<'e> {
    exchange: &'e mut Exchange,
    /// Lock of the upload; `None` for a new one, whose URL no client knows.
    lock: Option<&'e mut UploadLock>,
    /// Number of bytes that the upload still accepts.
    left: u64,
    checksum: Option<Checksum>,
}

impl<'e> TusBody<'e> {
    /// Creates a reader for a body of at most `left` bytes.
    pub(super) fn new(
        exchange: &'e mut Exchange,
        lock: Option<&'e mut UploadLock>,
        left: u64,
    ) -> Result<Self, Error> {
        let announced = exchange.body_remaining();
        if announced != Some(0) {
            check_content_type(exchange.head())?;
        }
        if announced.is_some_and(|announced| announced > left) {
            return Err(too_long());
        }
        let checksum = Checksum::parse(exchange.head())?;
        Ok(Self {
            exchange,
            lock,
            left,
            checksum,
        })
    }

    /// Checks that the body has no further byte.
    pub(super) async fn expect_end(mut self) -> Result<(), Error> {
        self.left = 0;
        self.read_into(&mut []).await.map(drop)
    }

    /// Reads the whole body without storing it, and returns its size and CRC32.
    pub(super) async fn discard(mut self) -> Result<FileContent, Error> {
        let (mut content, mut buffer) = (DiscardedContent::default(), vec![0; BUFFER_MIN_BYTES]);
        loop {
            match self.read_into(&mut buffer).await? {
                0 => return self.verify().map(|()| content.finish()),
                read => content.add(buffer.get(..read).unwrap_or_default()),
            }
        }
    }

    /// Reads some bytes until another request wants the upload.
    async fn read_until_wanted(&mut self, out: &mut [u8]) -> Result<Option<usize>, Error> {
        let Self { exchange, lock, .. } = self;
        let most = usize::try_from(self.left).unwrap_or(usize::MAX).min(out.len());
        let wanted = async {
            match lock {
                Some(lock) => lock.wait_until_wanted().await,
                None => pending().await,
            }
        };
        let read = async {
            if most > 0 {
                return exchange.read_into(out.get_mut(..most).unwrap_or_default()).await;
            }
            // The upload has all its bytes, so the body must end here.
            match exchange.fill().await?.len() {
                0 => Ok(Some(0)),
                _ => Err(too_long()),
            }
        };
        let read = match select(pin!(read), pin!(wanted)).await {
            Either::Left((read, _)) => Some(read),
            Either::Right(_) => None,
        };
        read.unwrap_or_else(|| {
            // The client may have lost this connection, so nothing more is expected of it.
            exchange.close_after();
            Err(Error::Conflict(
                "a newer request continues this upload".to_owned(),
            ))
        })
    }
}

impl UploadChunk for TusBody<'_> {
    fn has_checksum(&self) -> bool {
        self.checksum.is_some()
    }

    fn verify(self) -> Result<(), Error> {
        self.checksum.map_or(Ok(()), Checksum::verify)
    }
}

impl Source for TusBody<'_> {
    fn via(&self) -> Option<ClientProtocol> {
        Some(self.exchange.via())
    }

    async fn read_unless_paused(&mut self, out: &mut [u8]) -> Result<Option<usize>, Error> {
        let read = self.read_until_wanted(out).await?;
        let bytes = out.get(..read.unwrap_or(0)).unwrap_or_default();
        if let Some(checksum) = &mut self.checksum {
            checksum.update(bytes);
        }
        self.left = self.left.saturating_sub(bytes.len() as u64);
        self.exchange.log().bytes += bytes.len() as u64;
        Ok(read)
    }
}

fn too_long() -> Error {
    Error::TooLarge("the body is longer than the rest of the upload".to_owned())
}
