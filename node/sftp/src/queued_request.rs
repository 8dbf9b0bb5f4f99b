//! Requests on their way from a connection to the shard that executes them.

use std::sync::Arc;

use super::flow_control::Flow;

/// Received bytes, which count as queued requests of their connection until they are dropped.
pub(super) struct QueuedRequest {
    bytes: Vec<u8>,
    flow: Arc<Flow>,
}

impl QueuedRequest {
    pub(super) fn new(bytes: Vec<u8>, flow: &Arc<Flow>) -> Self {
        flow.queue(bytes.len());
        Self {
            bytes,
            flow: Arc::clone(flow),
        }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl AsRef<[u8]> for QueuedRequest {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for QueuedRequest {
    fn drop(&mut self) {
        self.flow.release(self.bytes.len());
    }
}
