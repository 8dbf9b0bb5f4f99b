//! Keys of all rows except those of the tree.

use filegrid_common::registry::RowKey;
use filegrid_tree::{DirId, MemberRowKind, keys as tree_keys};

/// Key of the mark: the position of the last applied entry.
pub(super) const MARK: &[u8] = MemberRowKind::Mark.prefix();
/// Second byte of the keys of groups.
pub(super) const GROUP: u8 = b'g';

/// Returns the key of a log's shipping progress.
pub(crate) fn producer(node: u64, log: u8) -> Vec<u8> {
    let mut key = vec![MemberRowKind::Producer.byte()];
    key.extend_from_slice(&node.to_be_bytes());
    key.push(log);
    key
}

/// Returns node and log of such a key.
pub(super) fn split_producer(key: &[u8]) -> Option<(u64, u8)> {
    match key.get(1..)?.split_first_chunk()? {
        (node, [log]) => Some((u64::from_be_bytes(*node), *log)),
        _ => None,
    }
}

/// Returns the key of a rejected change.
pub(super) fn rejected(node: u64, log: u8, sequence: u64) -> Vec<u8> {
    let mut key = with_kind(&producer(node, log), MemberRowKind::Rejected);
    key.extend_from_slice(&sequence.to_be_bytes());
    key
}

/// Returns node, log and sequence of such a key.
pub(super) fn split_rejected(key: &[u8]) -> Option<(u64, u8, u64)> {
    let (front, sequence) = key.split_last_chunk()?;
    let (node, log) = split_producer(front)?;
    Some((node, log, u64::from_be_bytes(*sequence)))
}

/// Returns the key of a lost entry.
pub(super) fn lost(directory: DirId, name: &str) -> Vec<u8> {
    lost_of(&tree_keys::row(directory, name))
}

/// Returns the key that marks a row of the tree as lost.
pub(super) fn lost_of(tree_key: &[u8]) -> Vec<u8> {
    with_kind(tree_key, MemberRowKind::Lost)
}

/// Returns the key of the tree's row for the key of a lost entry.
pub(super) fn tree_of_lost(key: &[u8]) -> Vec<u8> {
    with_kind(key, MemberRowKind::Entry)
}

fn with_kind(key: &[u8], kind: MemberRowKind) -> Vec<u8> {
    let mut key = key.to_vec();
    if let Some(first) = key.first_mut() {
        *first = kind.byte();
    }
    key
}

/// Returns the key of a registry row. The rows of an association follow the association itself.
pub(crate) fn registry(row: &RowKey) -> Vec<u8> {
    let (kind, first, second) = match row {
        RowKey::Revision => (b'0', &[][..], &[][..]),
        RowKey::Association(association) => (b'1', &association.as_bytes()[..], &[][..]),
        RowKey::User(association, access_key) => (b'2', &association.as_bytes()[..], access_key.as_bytes()),
        RowKey::Account(association, id) => (b'3', &association.as_bytes()[..], &id.to_be_bytes()[..]),
        RowKey::Key(kid) => (b'4', kid.as_bytes(), &[][..]),
        RowKey::Operator => (b'6', &[][..], &[][..]),
        RowKey::Chain => (b'7', &[][..], &[][..]),
        RowKey::TakenOver(node) => (b'8', &node.to_be_bytes()[..], &[][..]),
        RowKey::Node(node) => (b'9', &node.to_be_bytes()[..], &[][..]),
        RowKey::Compare(node) => (b'a', &node.to_be_bytes()[..], &[][..]),
        RowKey::BareName(name) => (b'5', name.as_bytes(), &[][..]),
        RowKey::Handle(handle) => (b'b', handle.as_bytes(), &[][..]),
        RowKey::Webhook(association, id) => (b'c', &association.as_bytes()[..], &id.as_bytes()[..]),
        RowKey::Resource(association, id) => (b'd', &association.as_bytes()[..], &id.as_bytes()[..]),
        RowKey::NamedOperator(name) => (b'e', name.as_bytes(), &[][..]),
        RowKey::Replication => (b'f', &[][..], &[][..]),
        RowKey::Audit(association, revision) => {
            (b'h', &association.as_bytes()[..], &revision.to_be_bytes()[..])
        }
        RowKey::Configuration(association, name) => (b'i', &association.as_bytes()[..], name.as_bytes()),
        RowKey::SecretsKey => (b'j', &[][..], &[][..]),
        RowKey::NodeKeys(node) => (b'k', &node.to_be_bytes()[..], &[][..]),
        RowKey::ClusterVersion => (b'l', &[][..], &[][..]),
        RowKey::FormerDirectories(key, id) => (b'p', &key.as_bytes()[..], &id.to_be_bytes()[..]),
        RowKey::Epoch => (b'q', &[][..], &[][..]),
        RowKey::Group(id) => (GROUP, &id.to_be_bytes()[..], &[][..]),
    };
    [&[MemberRowKind::Registry.byte(), kind][..], first, second].concat()
}
