//! Input and output of a channel that runs SCP.

use std::rc::Rc;
use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_files::PathMask;
use futures::StreamExt as _;

use super::super::flow_control::{Flow, Outlet};
use super::super::queued_request::{QueuedRequest, RequestReceiver};
use super::command::Line;
use crate::limits::SCP_LINE_MAX_BYTES;

/// Bytes from and to the client.
pub(super) struct Pipe {
    requests: RequestReceiver,
    pub(super) outlet: Rc<Outlet>,
    flow: Arc<Flow>,
    mask: PathMask,
    /// Received bytes, and how many of them were read.
    arrived: Option<(QueuedRequest, usize)>,
    /// True after a failure that did not end the transfer.
    pub(super) troubled: bool,
}

/// Early end of the transfer, with an optional message for the client.
pub(super) enum Stop {
    Say(String),
    Silently,
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        match super::super::reply::status_of(&error) {
            Some(refused) => Self::Say(refused.text),
            None => Self::Silently,
        }
    }
}

impl Pipe {
    pub(super) fn new(
        requests: RequestReceiver,
        outlet: Rc<Outlet>,
        flow: Arc<Flow>,
        mask: PathMask,
    ) -> Self {
        Self {
            requests,
            outlet,
            flow,
            mask,
            arrived: None,
            troubled: false,
        }
    }

    /// Returns at least one received byte; `None` at the end.
    async fn arrived(&mut self) -> Option<(QueuedRequest, usize)> {
        loop {
            let (bytes, from) = match self.arrived.take() {
                Some(arrived) => arrived,
                None => (self.requests.next().await?, 0),
            };
            if self.flow.is_cut() {
                return None;
            }
            if from < bytes.bytes().len() {
                return Some((bytes, from));
            }
        }
    }

    /// Reads one byte; `None` at the end.
    pub(super) async fn byte(&mut self) -> Option<u8> {
        let (bytes, from) = self.arrived().await?;
        let byte = bytes.bytes().get(from).copied();
        self.arrived = Some((bytes, from + 1));
        byte
    }

    /// Reads a line without its line feed; `None` at the end.
    pub(super) async fn line(&mut self) -> Result<Option<Vec<u8>>, Stop> {
        let mut line = Vec::new();
        loop {
            match self.byte().await {
                Some(b'\n') => return Ok(Some(line)),
                Some(byte) => line.push(byte),
                None if line.is_empty() => return Ok(None),
                None => return Err(Stop::Silently),
            }
            if line.len() > SCP_LINE_MAX_BYTES {
                return Err(Stop::Say("the line is too long".to_owned()));
            }
        }
    }

    /// Reads up to `limit` bytes, without a copy if the whole message fits.
    pub(super) async fn some(&mut self, limit: u64) -> Option<(QueuedRequest, std::ops::Range<usize>)> {
        let (bytes, from) = self.arrived().await?;
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let end = bytes.bytes().len().min(from.saturating_add(limit));
        if end == bytes.bytes().len() {
            return Some((bytes, from..end));
        }
        let part = bytes.bytes().get(from..end).unwrap_or_default().to_vec();
        let length = part.len();
        self.arrived = Some((bytes, end));
        Some((QueuedRequest::new(part, self.outlet.backlog()), 0..length))
    }

    /// Sends the byte for success.
    pub(super) fn well(&self) {
        self.outlet.send(vec![0]);
    }

    /// Sends the reason of a failure; the transfer continues with the next file.
    pub(super) fn trouble(&mut self, text: &str) {
        self.troubled = true;
        self.send_trouble(text, false);
    }

    /// Sends the reason of an error; the transfer continues with the next file.
    ///
    /// Fails if the client must not get a reply, because the outcome is unknown.
    pub(super) fn refuse(&mut self, error: Error) -> Result<(), Stop> {
        match Stop::from(error) {
            Stop::Say(text) => {
                self.trouble(&text);
                Ok(())
            }
            Stop::Silently => Err(Stop::Silently),
        }
    }

    /// Sends the reason of a failure. `fatal`: the transfer ends with it.
    pub(super) fn send_trouble(&self, text: &str, fatal: bool) {
        let text = self.mask.hide_in_text(text.to_owned());
        let line = Line::Trouble { text, fatal };
        self.outlet.send(line.bytes().unwrap_or_default());
    }

    /// Waits for the status after the bytes of a file; false if the client could not read all of it.
    ///
    /// libssh2, which curl uses, sends none and closes the channel instead.
    pub(super) async fn file_status(&mut self) -> Result<bool, Stop> {
        self.arrived = self.arrived().await;
        if self.arrived.is_none() && !self.flow.is_cut() {
            return Ok(true);
        }
        self.answer().await
    }

    /// Waits for the client's acknowledgement; false if the client skips the last item.
    pub(super) async fn answer(&mut self) -> Result<bool, Stop> {
        match self.byte().await {
            Some(0) => Ok(true),
            Some(1) => {
                self.line().await?;
                self.troubled = true;
                Ok(false)
            }
            _ => Err(Stop::Silently),
        }
    }
}
