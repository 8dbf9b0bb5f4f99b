//! Data connection of a session's last download over TLS, until its client has closed it.
//!
//! A client may send a key update at any time, as Java does after 128 GiB. If a socket is closed with unread bytes, or
//! receives some afterwards, the kernel resets the connection and drops the end of the file that it has not sent yet.

use std::net::Shutdown;
use std::rc::Rc;

use filegrid_base::uring::Socket;

use crate::limits::{FTP_DOWNLOAD_DISCARD_BYTES, FTP_DOWNLOAD_DISCARDS_MAX_COUNT};

/// Keeps the socket of a download open. A session keeps only one, which limits its descriptors.
#[derive(Default)]
pub(super) struct LastDownload(Option<Rc<Socket>>);

impl LastDownload {
    pub(super) fn new(socket: &Rc<Socket>) -> Self {
        Self(Some(Rc::clone(socket)))
    }

    /// Closes the socket once the client has done so. Never returns, and must run after the transfer.
    pub(super) async fn close_after_client(&mut self) {
        if let Some(socket) = &self.0 {
            // A transfer that has failed in its handshake has not done this.
            socket.shutdown(Shutdown::Write);
            for _ in 0..FTP_DOWNLOAD_DISCARDS_MAX_COUNT {
                if socket.readable().await.is_err() || !discard(socket) {
                    break;
                }
            }
        }
        self.0 = None;
        std::future::pending().await
    }
}

impl Drop for LastDownload {
    fn drop(&mut self) {
        if let Some(socket) = &self.0 {
            discard(socket);
        }
    }
}

/// Discards received bytes. Returns false if the client has closed the connection.
fn discard(socket: &Socket) -> bool {
    matches!(
        socket.try_recv(&mut [0; FTP_DOWNLOAD_DISCARD_BYTES]),
        Ok(None | Some(1..))
    )
}
