//! Lists rejected changes and their reasons for the operator.
//!
//! Rejected changes are stored and counted, not logged, because all members apply them, and again after a restart.

use filegrid_tree::{MemberRowKind, View};
use serde::{Deserialize, Serialize};

use super::keys;
use super::page::read_page;
use crate::limits::OPERATOR_PAGE_MAX_COUNT;
use crate::state_machine::MachineError;

/// A page of rejected changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedPage {
    /// The changes, ordered by node, log and sequence.
    pub entries: Vec<RejectedChange>,
    /// Key after which the next page begins; `None` at the end.
    pub next: Option<Vec<u8>>,
}

/// A rejected change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectedChange {
    /// The node that sent it.
    pub node: u64,
    /// The log that contains it.
    pub log: u8,
    /// Its sequence in the log.
    pub sequence: u64,
    /// Reason of the rejection.
    pub reason: String,
}

impl RejectedPage {
    /// Returns the changes after a key.
    ///
    /// # Errors
    ///
    /// If rows cannot be read.
    pub fn of(view: &dyn View, after: &[u8]) -> Result<Self, MachineError> {
        let decode = |key: &[u8], reason: &[u8]| {
            let (node, log, sequence) = keys::split_rejected(key)?;
            Some(RejectedChange {
                node,
                log,
                sequence,
                reason: serde_json::from_slice(reason).ok()?,
            })
        };
        let damaged = || MachineError::Damaged("cannot decode a rejected change".to_owned());
        let (entries, next) = read_page(
            view,
            MemberRowKind::Rejected,
            after,
            OPERATOR_PAGE_MAX_COUNT,
            |key, reason| decode(key, reason).ok_or_else(damaged),
        )?;
        Ok(Self { entries, next })
    }
}
