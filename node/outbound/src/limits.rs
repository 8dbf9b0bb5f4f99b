//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

/// Timeout of one address when the node connects to a server of a customer.
pub(crate) const OUTBOUND_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which the next address of a host is tried beside the earlier ones (RFC 8305, section 5).
pub(crate) const OUTBOUND_ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Addresses of a host that are tried. A customer's name server could return thousands of strangers.
pub(crate) const OUTBOUND_ADDRESSES_MAX_COUNT: usize = 8;
/// Longest part of a reply that an error quotes. Errors are stored with jobs and deliveries.
pub(crate) const OUTBOUND_QUOTE_MAX_BYTES: usize = 200;
/// Timeout of a connection to a server of a customer, including name resolution and TLS handshake.
pub const OUTBOUND_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without a single byte after which such a connection is closed.
///
/// Some object stores are silent for a minute while they put together the parts of a large object.
pub const OUTBOUND_IDLE_TIMEOUT: Duration = Duration::from_secs(180);
/// Host names that the node resolves at a time for one customer.
///
/// A dead name server occupies a thread for each. A hundred webhooks with dead name servers use less on average,
/// because they pause between their attempts.
pub(crate) const OUTBOUND_LOOKUPS_MAX_COUNT: usize = 32;
