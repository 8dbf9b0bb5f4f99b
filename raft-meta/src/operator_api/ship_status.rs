//! Shipping status of the nodes' logs.

use serde::{Deserialize, Serialize};

use crate::cluster_state::ProducerInfo;

/// Shipping status of all logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Producers {
    /// Current time of the replying member, in Unix milliseconds.
    pub now_ms: i64,
    /// The logs, sorted by node and number.
    pub producers: Vec<ProducerInfo>,
}
