//! Requests on one connection to another replica that have no reply yet.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::channel::oneshot;

use crate::frame::Request;
use crate::limits::DISK_STALL_MAX;
use crate::{since, system};

/// Receives the payload of a reply. It is cancelled if the link ends first.
pub(crate) type Awaited = oneshot::Receiver<Bytes>;

struct Pending {
    reply: oneshot::Sender<Bytes>,
    since: Instant,
    written_bytes: usize,
    is_file_op: bool,
    /// True if a client waits for the reply.
    is_urgent: bool,
}

pub(crate) struct PendingRequests {
    requests: BTreeMap<u64, Pending>,
    last_number: u64,
    /// Length of the writes among them.
    pub written_bytes: usize,
    /// Time of the last reply to an operation on a file.
    pub progressed: Instant,
    /// Time before which no wait counts against the replica.
    pub excused: Instant,
}

impl PendingRequests {
    pub(crate) fn new() -> Self {
        Self {
            requests: BTreeMap::new(),
            last_number: 0,
            written_bytes: 0,
            progressed: system::now(),
            excused: system::now(),
        }
    }

    /// Adds a request, and returns its number.
    pub(crate) fn add(&mut self, request: &Request) -> (u64, Awaited) {
        let (reply, awaited) = oneshot::channel();
        let pending = Pending {
            reply,
            since: system::now(),
            written_bytes: request.written_bytes(),
            is_file_op: matches!(request, Request::File(_)),
            is_urgent: matches!(request, Request::File(_) | Request::Confirm),
        };
        self.last_number += 1;
        self.written_bytes += pending.written_bytes;
        self.requests.insert(self.last_number, pending);
        (self.last_number, awaited)
    }

    /// Passes on the reply to a request.
    pub(crate) fn receive(&mut self, number: u64, payload: Bytes) {
        if let Some(pending) = self.requests.remove(&number) {
            if pending.is_file_op {
                self.progressed = system::now();
            }
            self.written_bytes -= pending.written_bytes;
            // The client may have disconnected.
            let _ = pending.reply.send(payload);
        }
    }

    /// Checks that no request is older than `request_max`.
    ///
    /// If the replica `is_live`, its disk must work too.
    pub(crate) fn check(&self, request_max: Duration, is_live: bool) -> Result<(), &'static str> {
        let oldest = self.requests.values().next();
        if oldest.is_some_and(|oldest| since(oldest.since.max(self.excused)) > request_max) {
            return Err("it has not executed a request in time");
        }
        let urgent = self.requests.values().find(|pending| pending.is_urgent);
        if is_live
            && urgent.is_some_and(|urgent| {
                since(urgent.since.max(self.progressed).max(self.excused)) > DISK_STALL_MAX
            })
        {
            return Err("its disk completes no write");
        }
        Ok(())
    }
}
