//! Sockets of lanes, as pipes in memory. A lane of a backup is a task of its process.

use std::io;
use std::rc::Rc;

use filegrid_common::rpc::{Reader, Writer};
use filegrid_store::disk::Disk;
use futures::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Mutex;

use crate::simulation::world::{below, world};

pub(crate) type LaneEnd = (Reader, Writer);

pub(crate) struct LaneSocket(Mutex<Reader>, Mutex<Writer>);

impl LaneSocket {
    #[allow(clippy::unnecessary_wraps, reason = "the real function can fail")]
    pub(crate) fn new((reader, writer): LaneEnd) -> io::Result<Self> {
        Ok(Self(reader.into(), writer.into()))
    }

    /// Now and then the socket is full within a frame.
    pub(crate) fn try_send(&self, parts: &mut [&[u8]; 2]) -> io::Result<bool> {
        let mut writer = self.1.try_lock().unwrap();
        // A killed process drops its files outside of its world.
        let is_running = crate::simulation::world::is_running() && world().here().is_some();
        for part in parts.iter_mut().filter(|part| is_running && !part.is_empty()) {
            let room = if below(8) == 0 { part.len() / 2 } else { part.len() };
            let length = writer.write(&part[..room]).now_or_never().transpose()?;
            *part = &part[length.unwrap_or(0)..];
            if !part.is_empty() {
                return Ok(false);
            }
        }
        Ok(is_running)
    }

    pub(crate) async fn send_all(&self, bytes: &[u8]) -> io::Result<()> {
        self.1.lock().await.write_all(bytes).await
    }

    pub(crate) async fn read_exact(&self, buffer: &mut [u8]) -> io::Result<()> {
        self.0.lock().await.read_exact(buffer).await.map(drop)
    }
}

pub(crate) fn spawn_lane<F: Future<Output = ()> + 'static>(
    end: LaneEnd,
    serve: impl FnOnce(LaneSocket, Rc<dyn Disk>) -> F,
) -> io::Result<()> {
    tokio::task::spawn_local(serve(LaneSocket::new(end)?, super::local_disk()));
    Ok(())
}
