//! Commands that change the tree, by path.

use crate::{DirId, DirRow, Extent, Fields, HeldFate, PropertyChange, Protocol, RemoteContent, TreePath};

/// Content of a new version of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileContent {
    /// Extents in the order of the file.
    pub extents: Vec<Extent>,
    /// Size in bytes.
    pub size: u64,
    /// CRC32 (IEEE) of the whole content.
    pub crc32: u32,
    /// SHA-256 of the whole content, if it is known already.
    pub sha256: Option<[u8; 32]>,
}

/// SHA-256 of a certain version of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileChecksum {
    /// ID of the directory that contains the file.
    pub directory: DirId,
    /// Name in the directory.
    pub name: String,
    /// Version whose content was read.
    pub version: u64,
    /// SHA-256 of that content.
    pub sha256: [u8; 32],
}

/// Required state of a path before a file is published there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precondition {
    /// Any: the new content does not build on an old one.
    Any,
    /// A file with this version, on whose content the new one builds.
    Version(u64),
    /// No file.
    Absent,
    /// Any. If the name is taken, the file gets the next free one, such as `name (1)`.
    ///
    /// A directory in the path gets such a name too if a file is in its place, except for the first `fixed` names.
    Numbered {
        /// Number of names that stay as they are.
        fixed: usize,
    },
}

impl Precondition {
    /// Returns the condition of an upload into the directory of a share link, which keeps its name.
    ///
    /// In a shared folder outside that directory, only the name of the file can change.
    #[must_use]
    pub fn numbered_below(directory: &TreePath, path: &TreePath) -> Self {
        let fixed = if path.starts_with(directory) {
            directory.depth()
        } else {
            path.depth().saturating_sub(1)
        };
        Self::Numbered { fixed }
    }
}

/// A file to publish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewFile {
    /// Path of the file.
    pub path: TreePath,
    /// Its content.
    pub content: FileContent,
    /// Required state of the path.
    pub base: Precondition,
    /// Modification time in Unix milliseconds; `None` for the time of the change.
    pub mtime: Option<i64>,
}

/// A file whose content was copied to a storage target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffloadedFile {
    /// ID of the directory that contains the file.
    pub directory: DirId,
    /// Name in the directory.
    pub name: String,
    /// Version that was copied.
    pub version: u64,
    /// Location of the copy.
    pub remote: RemoteContent,
}

/// A file for an object that another program has written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdoptedFile {
    /// Path of the file.
    pub path: TreePath,
    /// Version that the file at the path must have; `None` if the path must be free.
    pub replaces: Option<u64>,
    /// Size in bytes.
    pub size: u64,
    /// Modification time in Unix milliseconds.
    pub mtime: i64,
    /// The object.
    pub remote: RemoteContent,
}

/// A lost file whose content is at a storage target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveredFile {
    /// Path of the file.
    pub path: TreePath,
    /// Version that the file had; `None` for a new one. With its version it keeps its entity tag.
    pub version: Option<u64>,
    /// Size in bytes.
    pub size: u64,
    /// CRC32 (IEEE) of the content, if it is known.
    pub crc32: Option<u32>,
    /// SHA-256 of the content, if it is known.
    pub sha256: Option<[u8; 32]>,
    /// Time when the file was first written, in Unix milliseconds.
    pub created_at: i64,
    /// Time of the last replacement.
    pub updated_at: Option<i64>,
    /// Modification time.
    pub mtime: i64,
    /// Protocol of the last write.
    pub protocol: Protocol,
    /// Optional fields that the file had.
    pub fields: Fields,
    /// Location of the content; `None` for an empty file.
    pub remote: Option<RemoteContent>,
    /// Version below which another file at the path makes room, as for an upload. With 0 any file stays.
    pub replaces_below: u64,
}

/// A lost directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveredDirectory {
    /// Path of the directory.
    pub path: TreePath,
    /// Row that it had. With its ID, the metadata cluster still knows what is lost in it.
    pub row: DirRow,
}

/// Kind of entry that [`Command::Remove`] may remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemoveKind {
    /// A file.
    File,
    /// A file with this version.
    FileVersion(u64),
    /// A directory without entries.
    EmptyDirectory,
}

/// A requested operation on the tree. It is executed completely or not at all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Creates the root directory of the association, unless it exists.
    CreateRoot,
    /// Publishes files together. If several have the same path, the last one is published.
    Publish {
        /// The files to publish.
        files: Vec<NewFile>,
        /// True creates missing directories.
        make_parents: bool,
    },
    /// Creates a directory.
    MakeDir {
        /// Path of the directory.
        path: TreePath,
        /// True creates missing parent directories.
        parents: bool,
        /// True accepts an existing directory.
        existing_ok: bool,
    },
    /// Creates the missing directories of a path as [unclaimed](DirRow::is_unclaimed) ones.
    PrepareDir {
        /// Path of the last directory.
        path: TreePath,
    },
    /// Moves files and directories in order. Each move sees the results of the previous ones.
    Move {
        /// Pairs of old and new path.
        moves: Vec<(TreePath, TreePath)>,
        /// True lets a moved file replace another file.
        replace: bool,
    },
    /// Moves a file or directory, and replaces whatever is at its new path.
    MoveOver {
        /// Old path.
        from: TreePath,
        /// New path. It must not be above or below the old one.
        to: TreePath,
    },
    /// Moves a certain version of a file. Creates missing directories, and never replaces anything.
    MoveVersion {
        /// Old path.
        from: TreePath,
        /// New path.
        to: TreePath,
        /// Required version.
        version: u64,
    },
    /// Copies files, and directories with their contents. Copies share the blobs of their originals.
    ///
    /// All paths are those before the command, so no copy builds on another one.
    Copy {
        /// Pairs of original and new path.
        copies: Vec<(TreePath, TreePath)>,
        /// False copies directories without their contents.
        is_deep: bool,
        /// True lets a single copy replace whatever is at its path.
        replace: bool,
        /// Directory of a finished [`StagedCopy`](crate::StagedCopy); `None` copies the directories now.
        ///
        /// Only the committer sets it, for directories that are too large for one change.
        staging: Option<DirId>,
    },
    /// Deletes files, and directories with their contents. Missing paths are ignored.
    Delete {
        /// Paths to delete.
        paths: Vec<TreePath>,
        /// Root directory of the caller. If `paths` contains it, it is emptied, not deleted.
        root: TreePath,
    },
    /// Removes one file or one empty directory.
    Remove {
        /// Path of the entry.
        path: TreePath,
        /// Required kind of the entry.
        what: RemoveKind,
    },
    /// Stores an unconfirmed upload in the bin. Its path stays as it is, and clients see no event.
    KeepUnconfirmed {
        /// Path that the client has named.
        path: TreePath,
        /// Received content.
        content: FileContent,
        /// Version that the file at the path must have, if the content builds on that file.
        base: Option<u64>,
    },
    /// Moves an entry of the bin back to a path. Creates missing directories.
    Restore {
        /// ID in the bin.
        id: String,
        /// New path; `None` for the path that the entry had.
        to: Option<TreePath>,
        /// True if a file at that path goes to the bin.
        replace: bool,
    },
    /// Removes entries of the bin for good. Missing ones are ignored.
    PurgeBin {
        /// IDs in the bin, in ascending order.
        ids: Vec<String>,
        /// True if the bin has no older ones. The next search for these then begins after them.
        are_oldest: bool,
    },
    /// Removes files with local content from a directory in the bin for good.
    ///
    /// Ignores other entries, and a directory that has left the bin.
    PurgeLocal {
        /// ID of the directory, at any depth.
        directory: DirId,
        /// Names of the files.
        names: Vec<String>,
    },
    /// Removes all entries of the bin for good.
    EmptyBin,
    /// Ends the hold on a [replaced version](crate::HeldVersion).
    Release {
        /// Name of the version.
        name: String,
        /// Its next place.
        fate: HeldFate,
    },
    /// Sets a modification time.
    SetTime {
        /// Path of the file or directory.
        path: TreePath,
        /// New time, in Unix milliseconds.
        mtime: i64,
    },
    /// Changes properties that WebDAV clients set, and perhaps the modification time.
    SetProperties {
        /// Path of the file or directory.
        path: TreePath,
        /// Changes, which apply in order.
        changes: Vec<PropertyChange>,
        /// New modification time in Unix milliseconds.
        mtime: Option<i64>,
    },
    /// Creates an empty file whose client sends the content later. An existing placeholder is accepted.
    CreatePlaceholder {
        /// Path of the file.
        path: TreePath,
        /// True creates missing directories.
        make_parents: bool,
    },
    /// Makes a placeholder an ordinary empty file, with the event of a new one. It keeps its version.
    ///
    /// Ignores any other entry at the path.
    SettlePlaceholder {
        /// Path of the placeholder.
        path: TreePath,
        /// Its version.
        version: u64,
    },
    /// Stores the events of the association from now on, for its first webhook, feed or mirror.
    StoreEvents,
    /// Stores SHA-256 checksums. Those of replaced files are ignored.
    SetSha256 {
        /// The checksums to store.
        sums: Vec<FileChecksum>,
    },
    /// Releases the content of files that is at a storage target, too.
    ///
    /// They keep their version, and clients see no event.
    ///
    /// Ignores files that were replaced, that have no content here, or whose SHA-256 is not computed yet.
    Offload {
        /// The files, some thousands at most.
        files: Vec<OffloadedFile>,
    },
    /// Points files without local content to other objects with the same bytes. Clients see no event.
    ///
    /// Ignores files that were replaced, or that refer to another object than `from`.
    Relocate {
        /// Object to which the files refer.
        from: RemoteContent,
        /// The files with their new objects, some hundreds at most.
        files: Vec<OffloadedFile>,
    },
    /// Publishes files whose content is only at a storage target. Creates missing directories.
    Adopt {
        /// The files, which have no checksums until their content is read.
        files: Vec<AdoptedFile>,
        /// Further directories to create.
        directories: Vec<TreePath>,
        /// False if clients see no event.
        has_events: bool,
    },
    /// Gives a file its content back that was only at a storage target. Clients see no event.
    Recall {
        /// ID of the directory that contains the file.
        directory: DirId,
        /// Name in the directory.
        name: String,
        /// Version whose content was fetched.
        version: u64,
        /// The content, which must match the checksums of the file.
        ///
        /// Without extents, the file only gets its checksums.
        content: FileContent,
    },
    /// Creates lost files and directories again. Clients see no event.
    ///
    /// Missing directories above them are created. Existing entries stay, but see [`RecoveredFile::replaces_below`].
    Recover {
        /// The files, some thousands at most.
        files: Vec<RecoveredFile>,
        /// Directories, each before those in it.
        directories: Vec<RecoveredDirectory>,
    },
    /// Creates the lost root directory of the association again, unless it exists, and skips lost events.
    RecoverRoot {
        /// Row that it had.
        row: DirRow,
        /// Sequence of the last event that clients may have seen. That of the next one is higher.
        last_event: u64,
    },
    /// Executes commands in order as one change. Each sees the results of the previous ones.
    ///
    /// They may publish, copy, move, release and remove files, and create directories.
    All(Vec<Command>),
}
