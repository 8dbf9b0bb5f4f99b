//! Owners of the rows that the store keeps for others.
//!
//! # Layout
//!
//! A key is `w`, the one or two letters of its [`Consumer`], the association, and further bytes.

use filegrid_tree::{AssociationId, RowKind};

use crate::moves::owned_rows::with_prefix;

/// First byte of the keys of all consumers.
pub(crate) const CONSUMER: u8 = RowKind::Consumer.byte();

const fn letter(first: u8) -> u16 {
    u16::from_be_bytes([first, 0])
}

/// Single letters are used up, so later kinds share their first letter.
const fn further(second: u8) -> u16 {
    u16::from_be_bytes([b'y', second])
}

/// Rows about moves share their first letter.
const fn of_move(second: u8) -> u16 {
    u16::from_be_bytes([b'z', second])
}

/// Declares the kinds together with their list, so that a move cannot leave a new one behind.
macro_rules! consumers {
    ($($(#[$doc:meta])* $name:ident = $letters:expr,)*) => {
        /// Kind of a consumer's rows. The letters are discriminants, so the compiler refuses a collision.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u16)]
        pub enum Consumer {
            $($(#[$doc])* $name = $letters,)*
        }

        impl Consumer {
            pub(crate) const ALL: &[Self] = &[$(Self::$name),*];
        }
    };
}

consumers! {
    /// Times at which clients have read cached files.
    RecentRead = letter(b'a'),
    /// Places of the entries that share links open.
    Anchor = letter(b'b'),
    /// Restricted directories that were moved, and the way to them.
    Restricted = letter(b'c'),
    /// Deliveries of webhooks.
    Delivery = letter(b'd'),
    /// Index of the placeholders.
    Placeholder = letter(b'e'),
    /// Last change of the registry that a history has.
    LastAudit = letter(b'f'),
    /// Refused logins of targets. Earlier versions have left other rows with this letter.
    Target = letter(b'g'),
    /// Uses of share links.
    ShareUses = letter(b'h'),
    /// Last successes of jobs, and their reported faults.
    JobHealth = letter(b'i'),
    /// Number of the last activity.
    LastActivity = letter(b'j'),
    /// Time up to which the node has stored its activities.
    StoredActivities = letter(b'k'),
    /// Locks of WebDAV clients.
    DavLock = letter(b'l'),
    /// State of mirrors.
    Mirror = letter(b'm'),
    /// Hourly sums of transfers.
    Traffic = letter(b'n'),
    /// Marks of unfinished deliveries.
    OpenDelivery = letter(b'o'),
    /// Positions of webhooks.
    WebhookProgress = letter(b'p'),
    /// Reported percentages of quotas.
    ReportedQuota = letter(b'q'),
    /// State and runs of retention rules.
    Retention = letter(b'r'),
    /// Signed links that were used up or revoked.
    EndedLink = letter(b's'),
    /// Warnings that were sent for OpenPGP keys.
    KeyWarning = letter(b't'),
    /// Unfinished uploads to storage targets.
    TargetUpload = letter(b'u'),
    /// Counted downloads by share links that can continue.
    ShareVisit = letter(b'v'),
    /// Jobs of flows, and the files that they have taken.
    Flow = letter(b'w'),
    /// State of expectations.
    Expectation = letter(b'x'),
    /// Archived files whose content is cached, in the order of their use.
    CachedArchive = further(b'a'),
    /// Reserved: earlier versions have left such rows.
    RecoveredContent = further(b'c'),
    /// Associations whose links may have been used unnoticed.
    ForgottenLinks = further(b'e'),
    /// Periods of which a log knows nothing.
    DataHistory = further(b'h'),
    /// Associations whose lost files are not recovered yet.
    LostTree = further(b'l'),
    /// Mirrors and archives that have to be searched for files.
    Search = further(b's'),
    /// Periods of which the earlier logs of an association knew nothing.
    InheritedHistory = further(b'i'),
    /// Results of the uploads that have used up an idempotency key.
    IdempotencyKey = further(b'k'),
    /// Idempotency keys of each user, in the order of their use.
    KeyQueue = further(b'q'),
    /// Users that have idempotency keys.
    KeyOwner = further(b'u'),
    /// Blobs that a move has brought.
    ArrivedBlob = of_move(b'b'),
    /// Directories of which a move has brought rows.
    ArrivedDirectory = of_move(b'd'),
    /// State of associations that move or have moved.
    Residence = of_move(b'r'),
}

impl Consumer {
    /// Returns the consumer of a key.
    pub(crate) fn of(key: &[u8]) -> Option<Self> {
        Self::ALL.iter().copied().find(|consumer| consumer.owns(key))
    }

    /// Returns true if the rows move with the association that follows the letters in their keys.
    pub(crate) fn moves(self) -> bool {
        !matches!(
            self,
            Self::DataHistory | Self::ArrivedBlob | Self::ArrivedDirectory | Self::Residence
        )
    }

    /// Returns the length of `w` and the letters.
    pub(crate) fn prefix_bytes(self) -> usize {
        2 + usize::from(self as u16 & 0xff != 0)
    }

    /// Returns the key that continues with these parts.
    #[must_use]
    pub fn key(self, parts: &[&[u8]]) -> Vec<u8> {
        let [first, second] = (self as u16).to_be_bytes();
        let mut key = Vec::with_capacity(3 + parts.iter().map(|part| part.len()).sum::<usize>());
        key.extend([CONSUMER, first]);
        key.extend((second != 0).then_some(second));
        parts.iter().for_each(|part| key.extend_from_slice(part));
        key
    }

    /// Returns true if a key is one of this consumer.
    #[must_use]
    pub fn owns(self, key: &[u8]) -> bool {
        let [first, second] = (self as u16).to_be_bytes();
        key.starts_with(&[CONSUMER, first]) && (second == 0 || key.get(2) == Some(&second))
    }

    /// Returns the beginning of all keys, and the first key after them.
    #[must_use]
    pub fn range(self) -> (Vec<u8>, Vec<u8>) {
        with_prefix(self.key(&[]))
    }

    /// Works like [`Consumer::range`] for the keys of one association.
    #[must_use]
    pub fn range_of(self, association: AssociationId) -> (Vec<u8>, Vec<u8>) {
        with_prefix(self.key(&[association.as_bytes()]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_one_or_two_letters() {
        assert_eq!(Consumer::Mirror.key(&[b"ab", b"c"]), b"wmabc");
        assert_eq!(Consumer::Mirror.range(), (b"wm".to_vec(), b"wn".to_vec()));
        assert_eq!(Consumer::LostTree.key(&[b"ab"]), b"wylab");
        assert_eq!(Consumer::LostTree.range(), (b"wyl".to_vec(), b"wym".to_vec()));
    }
}
