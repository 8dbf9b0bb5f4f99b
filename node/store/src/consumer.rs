//! Owners of the rows that the store keeps for others.
//!
//! # Layout
//!
//! A key is `w`, the one or two letters of its [`Consumer`], and further bytes that the consumer defines.

/// First byte of the keys of all consumers.
pub(crate) const CONSUMER: u8 = b'w';

const fn letter(first: u8) -> u16 {
    u16::from_be_bytes([first, 0])
}

/// Rows about lost data share their first letter.
const fn loss(second: u8) -> u16 {
    u16::from_be_bytes([b'y', second])
}

/// Kind of a consumer's rows. The letters are discriminants, so the compiler refuses a collision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u16)]
pub enum Consumer {
    /// Archived files that clients have read lately.
    RecentRead = letter(b'a'),
    /// Places of the entries that share links open.
    Anchor = letter(b'b'),
    /// Deliveries of webhooks.
    Delivery = letter(b'd'),
    /// Index of the placeholders.
    Placeholder = letter(b'e'),
    /// Reserved: earlier versions have left such rows.
    ProtectedTarget = letter(b'g'),
    /// Uses of share links.
    ShareUses = letter(b'h'),
    /// Locks of WebDAV clients.
    DavLock = letter(b'l'),
    /// State of mirrors.
    Mirror = letter(b'm'),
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
    /// Unfinished uploads to storage targets.
    TargetUpload = letter(b'u'),
    /// Counted downloads by share links that can continue.
    ShareVisit = letter(b'v'),
    /// Reserved: earlier versions have left such rows.
    RecoveredContent = loss(b'c'),
    /// Associations whose links may have been used unnoticed.
    ForgottenLinks = loss(b'e'),
    /// Periods of which a log knows nothing.
    DataHistory = loss(b'h'),
    /// Associations whose lost files are not recovered yet.
    LostTree = loss(b'l'),
    /// Mirrors and archives that have to be searched for files.
    Search = loss(b's'),
}

impl Consumer {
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
    pub(crate) fn owns(self, key: &[u8]) -> bool {
        let [first, second] = (self as u16).to_be_bytes();
        key.starts_with(&[CONSUMER, first]) && (second == 0 || key.get(2) == Some(&second))
    }

    /// Returns the beginning of all keys, and the first key after them.
    #[must_use]
    pub fn range(self) -> (Vec<u8>, Vec<u8>) {
        let (start, mut end) = (self.key(&[]), self.key(&[]));
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        (start, end)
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
