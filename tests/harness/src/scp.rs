//! SSH session that runs `scp` at the server. The test speaks the protocol, so that it can pause.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::time::Duration;

use russh::client::{self, Handle};
use russh::{Channel, ChannelMsg};
use tokio::runtime::Runtime;

use crate::Server;
use crate::sftp::{PASSWORD, Trusting, login};

/// Channel with the input and output of a command. Dropping it closes the connection without a message.
pub struct Scp {
    runtime: Runtime,
    _session: Handle<Trusting>,
    channel: Channel<client::Msg>,
    arrived: VecDeque<u8>,
}

impl Scp {
    /// Logs in to an account and opens a channel.
    #[track_caller]
    pub fn connect(server: &Server, name: &str) -> Self {
        // SCP does not acknowledge the bytes of a file, so a thread must send them while the test pauses.
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let session = runtime.block_on(login(server, name, PASSWORD)).unwrap();
        let channel = runtime.block_on(session.channel_open_session()).unwrap();
        Self {
            runtime,
            _session: session,
            channel,
            arrived: VecDeque::new(),
        }
    }

    /// Starts a command such as `scp -t /in`.
    ///
    /// # Errors
    ///
    /// The server has closed the connection.
    pub fn exec(&mut self, command: &str) -> io::Result<()> {
        self.wait(self.channel.exec(true, command))
    }

    /// Waits until the connection has taken a message.
    fn wait(&self, sent: impl Future<Output = Result<(), russh::Error>>) -> io::Result<()> {
        self.runtime
            .block_on(within_timeout(sent))
            .map_err(io::Error::other)
    }
}

impl Read for Scp {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.arrived.is_empty() {
            match self.runtime.block_on(within_timeout(self.channel.wait())) {
                Some(ChannelMsg::Data { data }) => self.arrived.write_all(&data)?,
                Some(ChannelMsg::Eof | ChannelMsg::Close | ChannelMsg::Failure) | None => return Ok(0),
                Some(_) => {}
            }
        }
        self.arrived.read(out)
    }
}

impl Write for Scp {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.wait(self.channel.data(bytes)).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn within_timeout<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), work).await.unwrap()
}
