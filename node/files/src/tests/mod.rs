//! Tests of uploads on a simulated store.

mod upload_quota;
mod upload_resources;

use filegrid_base::error::Error;

use crate::Source;

/// A source that returns some bytes and then ends.
struct Bytes<'a>(&'a [u8]);

impl Source for Bytes<'_> {
    async fn read_unless_paused(&mut self, out: &mut [u8]) -> Result<Option<usize>, Error> {
        let n = self.0.len().min(out.len());
        out[..n].copy_from_slice(&self.0[..n]);
        self.0 = &self.0[n..];
        Ok(Some(n))
    }
}
