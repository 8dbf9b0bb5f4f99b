//! Cluster-wide ID of a change.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Error text of a request that has waited in vain for a change.
pub const CHANGE_NOT_APPLIED: &str = "the cluster has not applied a required change yet; retry later";

/// ID of a change: node, log, and sequence in the log.
///
/// # Layout
///
/// As text: the node in 16 hexadecimal digits, log and sequence in decimal, joined by hyphens:
/// `00c0ffee00c0ffee-3-712`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeId {
    /// ID of the node.
    pub node: u64,
    /// Number of its log.
    pub log: u8,
    /// Sequence of the change in the log, from 1.
    pub sequence: u64,
}

/// Error for a text that is not a change ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a valid event ID; pass the value of a Filegrid-Event field unchanged")]
pub struct BadChangeId;

impl fmt::Display for ChangeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}-{}", self.node, self.log, self.sequence)
    }
}

impl FromStr for ChangeId {
    type Err = BadChangeId;

    fn from_str(text: &str) -> Result<Self, BadChangeId> {
        let read = || {
            let (node, rest) = text.split_once('-')?;
            let (log, sequence) = rest.split_once('-')?;
            Some(Self {
                node: u64::from_str_radix(node, 16).ok()?,
                log: log.parse().ok()?,
                sequence: sequence.parse().ok()?,
            })
        };
        // Accepts only the canonical form: no signs, no additional leading zeros, no sequence 0.
        read()
            .filter(|event| event.sequence > 0 && event.to_string() == text)
            .ok_or(BadChangeId)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_read_as_it_is_shown_and_no_other_text_is() {
        let event = ChangeId {
            node: 0xc0_ffee,
            log: 3,
            sequence: 712,
        };
        assert_eq!(event.to_string(), "0000000000c0ffee-3-712");
        assert_eq!(event.to_string().parse(), Ok(event));
        for wrong in [
            "",
            "x",
            "0000000000c0ffee-3",
            "0000000000c0ffee-3-0",
            "0000000000c0ffee-3-07",
            "0000000000c0ffee-3-+7",
            "0000000000c0ffee-256-7",
            "0000000000C0FFEE-3-7",
            "c0ffee-3-7",
            "0000000000c0ffee-3-7 ",
            "0000000000c0ffee-3-18446744073709551616",
        ] {
            assert_eq!(wrong.parse::<ChangeId>(), Err(BadChangeId), "{wrong}");
        }
    }
}
