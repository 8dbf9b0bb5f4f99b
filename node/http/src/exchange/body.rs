//! Reader for the body of a request or relayed response: decodes its framing.

use filegrid_base::error::Error;
use filegrid_files::copy;
use filegrid_net::StreamReader;

use super::codec::{ChunkStep, Chunks, Framing};

/// State of one body.
pub(crate) struct Body {
    source: Source,
    touched: bool,
}

enum Source {
    Length(u64),
    /// `ready` is the number of payload bytes at the front of the buffer.
    Chunked {
        chunks: Chunks,
        ready: usize,
        ended: bool,
    },
}

impl Body {
    pub(crate) fn new(framing: Framing) -> Self {
        let source = match framing {
            Framing::None => Source::Length(0),
            Framing::Length(len) => Source::Length(len),
            Framing::Chunked => Source::Chunked {
                chunks: Chunks::default(),
                ready: 0,
                ended: false,
            },
        };
        Self {
            source,
            touched: false,
        }
    }

    pub(super) fn remaining(&self) -> Option<u64> {
        match &self.source {
            Source::Length(len) => Some(*len),
            Source::Chunked { ended, .. } => ended.then_some(0),
        }
    }

    pub(super) fn is_touched(&self) -> bool {
        self.touched
    }

    pub(super) fn touch(&mut self) {
        self.touched = true;
    }

    /// Buffers body bytes if there are none, and returns their number; 0 at the end of the body.
    pub(crate) async fn fill(&mut self, inbound: &mut StreamReader) -> Result<usize, Error> {
        loop {
            if let Some(n) = self.fill_soon(inbound).await? {
                return Ok(n);
            }
        }
    }

    /// Works like [`Body::fill`], but returns `None` if the client has paused.
    async fn fill_soon(&mut self, inbound: &mut StreamReader) -> Result<Option<usize>, Error> {
        match &mut self.source {
            Source::Length(0) => Ok(Some(0)),
            Source::Length(len) => {
                if inbound.bytes().is_empty() {
                    match inbound.receive_unless_paused(*len).await? {
                        None => return Ok(None),
                        Some(0) => return Err(Error::Disconnected),
                        Some(_) => {}
                    }
                }
                let len = usize::try_from(*len).unwrap_or(usize::MAX);
                Ok(Some(len.min(inbound.bytes().len())))
            }
            Source::Chunked { ready, .. } if *ready > 0 => Ok(Some(*ready)),
            Source::Chunked { ended: true, .. } => Ok(Some(0)),
            Source::Chunked { chunks, ready, ended } => {
                let Some(n) = next_chunk_bytes(chunks, inbound).await? else {
                    return Ok(None);
                };
                *ready = n;
                *ended = n == 0;
                Ok(Some(n))
            }
        }
    }

    /// Removes `n` of the bytes that [`Body::fill`] reported.
    pub(crate) fn consume(&mut self, inbound: &mut StreamReader, n: usize) {
        let n = match &mut self.source {
            Source::Length(len) => {
                let n = n
                    .min(usize::try_from(*len).unwrap_or(usize::MAX))
                    .min(inbound.bytes().len());
                *len -= n as u64;
                n
            }
            Source::Chunked { ready, .. } => {
                let n = n.min(*ready);
                *ready -= n;
                n
            }
        };
        inbound.consume(n);
    }

    /// Copies buffered body bytes into `dst`, or reads them straight from the socket if none are buffered.
    ///
    /// Returns 0 at the end of the body, and `None` if the client has paused.
    pub(super) async fn read_into(
        &mut self,
        inbound: &mut StreamReader,
        dst: &mut [u8],
    ) -> Result<Option<usize>, Error> {
        if let Source::Length(len) = &mut self.source
            && inbound.bytes().is_empty()
            && *len > 0
            && !dst.is_empty()
        {
            return match inbound.receive_into(dst, *len).await? {
                None => Ok(None),
                Some(0) => Err(Error::Disconnected),
                Some(n) => {
                    *len -= n as u64;
                    Ok(Some(n))
                }
            };
        }
        let Some(n) = self.fill_soon(inbound).await? else {
            return Ok(None);
        };
        let n = copy(inbound.bytes().get(..n).unwrap_or_default(), dst);
        self.consume(inbound, n);
        Ok(Some(n))
    }
}

/// Returns the number of payload bytes at the front of the buffer.
///
/// Returns 0 at the end of the body, and `None` if the client has paused.
async fn next_chunk_bytes(chunks: &mut Chunks, inbound: &mut StreamReader) -> Result<Option<usize>, Error> {
    loop {
        match chunks.step(inbound.bytes())? {
            ChunkStep::Skip(n) => inbound.consume(n),
            ChunkStep::Data(n) => return Ok(Some(n)),
            ChunkStep::End(n) => {
                inbound.consume(n);
                return Ok(Some(0));
            }
            ChunkStep::Need => match inbound.receive_unless_paused(u64::MAX).await? {
                None => return Ok(None),
                Some(0) => return Err(Error::Disconnected),
                Some(_) => {}
            },
        }
    }
}
