//! Sends long requests on connections of their own.
//!
//! A connection transmits one request after the other. On a slow link, a heartbeat behind a long append or a chunk
//! of a snapshot would arrive after the election timeout.

use std::sync::Arc;

use bytes::Bytes;
use filegrid_common::rpc::{CallError, Destination, Method, Transport};
use futures::future::BoxFuture;

use crate::limits::SHORT_REQUEST_MAX_BYTES;

/// Two transports to the same members, one for short requests and one for long ones.
pub(super) struct SplitTransport {
    short: Arc<dyn Transport>,
    long: Arc<dyn Transport>,
}

impl SplitTransport {
    pub(super) fn new(new_transport: impl Fn() -> Arc<dyn Transport>) -> Self {
        Self {
            short: new_transport(),
            long: new_transport(),
        }
    }
}

impl Transport for SplitTransport {
    fn call(
        &self,
        to: &Destination,
        method: Method,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, CallError>> {
        if body.len() <= SHORT_REQUEST_MAX_BYTES {
            self.short.call(to, method, body)
        } else {
            self.long.call(to, method, body)
        }
    }
}
