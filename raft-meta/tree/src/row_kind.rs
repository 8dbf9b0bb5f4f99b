//! Kinds of rows: the first byte of each key. `docs/format.md` leads to the keys and values.
//!
//! Code that selects kinds uses a `match` without a catch-all arm, so a new kind fails to compile until it is
//! classified. Catch-ups, `tree.copy` and backups copy rows of all kinds.

/// Declares the kinds of one keyspace together with their list, so that the list cannot miss one.
macro_rules! row_kinds {
    ($(#[$kinds_doc:meta])* $kinds:ident { $($(#[$doc:meta])* $name:ident = $letter:expr,)* }) => {
        $(#[$kinds_doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[repr(u8)]
        pub enum $kinds {
            $($(#[$doc])* $name = $letter,)*
        }

        // `tree.copy` begins at `a`, and all copies end before 0xff.
        $(const _: () = assert!($kinds::$name.byte().is_ascii_lowercase());)*

        impl $kinds {
            /// All kinds, in the order of their declaration.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the kind of a key; `None` if the key is empty, or its first byte is unknown.
            #[inline]
            #[must_use]
            pub fn of(key: &[u8]) -> Option<Self> {
                match *key.first()? {
                    $(first if first == Self::$name.byte() => Some(Self::$name),)*
                    _ => None,
                }
            }

            /// Returns the first byte of the keys.
            #[inline]
            #[must_use]
            pub const fn byte(self) -> u8 {
                self as u8
            }

            /// Returns the first byte of the keys as a slice.
            #[inline]
            #[must_use]
            pub const fn prefix(self) -> &'static [u8] {
                match self {
                    $(Self::$name => &[$kinds::$name as u8],)*
                }
            }

            /// Returns the first key after all keys of this kind.
            #[inline]
            #[must_use]
            pub const fn end(self) -> &'static [u8] {
                match self {
                    $(Self::$name => &[$kinds::$name as u8 + 1],)*
                }
            }

            /// Returns the range of all keys of this kind. The end is exclusive.
            #[must_use]
            pub fn range(self) -> (Vec<u8>, Vec<u8>) {
                (self.prefix().to_vec(), self.end().to_vec())
            }

            /// Returns true if a key is of this kind.
            #[inline]
            #[must_use]
            pub fn owns(self, key: &[u8]) -> bool {
                key.first() == Some(&self.byte())
            }
        }
    };
}

row_kinds! {
    /// Kind of a row in a node's tree. The letters are discriminants, so the compiler refuses a collision.
    ///
    /// A move sends and erases the rows of a directory or an association in the order of this declaration.
    RowKind {
        /// File or directory.
        Entry = b't',
        /// Mark of a file whose SHA-256 has to be computed.
        MissingSha256 = b'x',
        /// Parent and name of a directory.
        Parent = b'd',
        /// Mark of a directory that awaits its purge. It leads to its other rows, so it follows them.
        Detached = b'q',
        /// Sequence of an association's last event.
        LastEvent = b'e',
        /// Mark of an association whose events have consumers.
        StoresEvents = b'f',
        /// Summary of a block of events.
        EventSummary = b'g',
        /// Extent and tail of the stored changes.
        Changes = b'h',
        /// Compressed block of events.
        EventBlock = b'i',
        /// Extent and tail of the stored activities.
        Activities = b'j',
        /// Checksum that was computed after the events of its file.
        LateChecksum = b'k',
        /// Upload with a URL, or a download that a flow holds.
        UploadResource = b'u',
        /// Usage and path bounds.
        Usage = b'y',
        /// Note about an upload with a URL whose file was published.
        PublishedUpload = b'c',
        /// Index of the files whose content may be only at a target.
        Reference = b'r',
        /// State of a consumer. The store's `Consumer` defines the next bytes.
        Consumer = b'w',
        /// Resumable upload by FTP or SFTP.
        ResumableUpload = b'p',
        /// Applied position of a log.
        Position = b'a',
        /// Location and references of a blob.
        Blob = b'b',
        /// Number of live bytes in a segment.
        LiveBytes = b's',
        /// Position of the scrub.
        ScrubPosition = b'v',
    }
}

row_kinds! {
    /// Kind of a row in a member's tree. This keyspace gives `j` and `r` other meanings than [`RowKind`].
    MemberRowKind {
        /// Copy of a [`RowKind::Entry`].
        Entry = RowKind::Entry.byte(),
        /// Copy of a [`RowKind::LastEvent`].
        LastEvent = RowKind::LastEvent.byte(),
        /// Copy of a [`RowKind::StoresEvents`].
        StoresEvents = RowKind::StoresEvents.byte(),
        /// Rejected change.
        Rejected = b'j',
        /// Mark of a lost entry.
        Lost = b'l',
        /// Position of the last applied Raft entry.
        Mark = b'm',
        /// Shipping progress of a log.
        Producer = b'n',
        /// Row of the registry.
        Registry = b'r',
    }
}

impl RowKind {
    /// Returns the kind under which members store such a row; `None` if it serves only the node.
    #[inline]
    #[must_use]
    pub fn on_members(self) -> Option<MemberRowKind> {
        match self {
            Self::Entry => Some(MemberRowKind::Entry),
            Self::LastEvent => Some(MemberRowKind::LastEvent),
            Self::StoresEvents => Some(MemberRowKind::StoresEvents),
            Self::MissingSha256
            | Self::Parent
            | Self::Detached
            | Self::EventSummary
            | Self::Changes
            | Self::EventBlock
            | Self::Activities
            | Self::LateChecksum
            | Self::UploadResource
            | Self::Usage
            | Self::PublishedUpload
            | Self::Reference
            | Self::Consumer
            | Self::ResumableUpload
            | Self::Position
            | Self::Blob
            | Self::LiveBytes
            | Self::ScrubPosition => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_those_of_the_documented_format() {
        let manual = include_str!("../../../docs/format.md");
        let (node, member) = manual.split_once("\n## Metadata member\n").unwrap();
        for kind in RowKind::ALL {
            let named = format!("`{}` (`{kind:?}`)", char::from(kind.byte()));
            assert!(node.contains(&named), "docs/format.md lacks {named}");
        }
        for kind in MemberRowKind::ALL {
            let named = format!("`{}` (`{kind:?}`)", char::from(kind.byte()));
            assert!(member.contains(&named), "docs/format.md lacks {named}");
        }
    }
}
