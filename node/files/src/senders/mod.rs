//! Senders: clients of FTP, SFTP, SCP and WebDAV, which deliver a file in several requests.
//!
//! They write in pieces, then check, date and rename the file, often on another connection. This module knows the
//! files with which a sender may not be finished. Flows wait for these, and write-only accounts can still change them.
//!
//! Other nodes relay whole sessions and requests to the home node, where the flows of the association run too. So the
//! state is in the memory of one node, and ends with the connections at a restart or failover.
//!
//! | module | contents |
//! |---|---|
//! | `deliveries` | busy paths, and recent uploads of write-only accounts |
//! | `dav_sessions` | sessions of write-only accounts over WebDAV |
//!
//! A path is busy while a request changes it, and for five seconds after that. A renamed or copied directory makes
//! everything below it busy. The gate marks the path when an upload gets its room and before each commit, so no
//! protocol can forget it, and no event comes before its mark. A look or a refused change prolongs nothing, because
//! some senders repeat these until the file is gone.

mod dav_sessions;
mod deliveries;

use std::collections::HashMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_auth::OwnUploads;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_tree::{AssociationId, Command, DirId, FileRow, Protocol, Row, TreePath};
use parking_lot::Mutex;

use self::dav_sessions::DavSessions;
use self::deliveries::{Deliveries, PathKey, RecentFile};
use crate::limits::{RECENT_UPLOADS_LIFETIME, SENDER_QUIET_TIME, SENDERS_SWEEP_INTERVAL};
use crate::{Client, UserFiles};

/// Files that senders may still work on. All shards and threads of a node share it.
#[derive(Debug, Default)]
pub struct Senders {
    /// Secret key of the hashes of paths, so that no client can choose a path with the hash of another.
    hashes: RandomState,
    table: Mutex<Table>,
    started: StartTime,
}

/// Time from which the node knows the senders.
#[derive(Debug)]
struct StartTime(Instant);

impl Default for StartTime {
    fn default() -> Self {
        Self(clock::monotonic())
    }
}

#[derive(Debug, Default)]
struct Table {
    associations: HashMap<AssociationId, AssociationSenders>,
    next_sweep: Option<Instant>,
}

#[derive(Debug, Default)]
struct AssociationSenders {
    deliveries: Deliveries,
    dav_sessions: DavSessions,
}

/// Write-only account at one address, with all its connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Uploader {
    account: u64,
    address: IpAddr,
}

impl Uploader {
    /// Returns `None` for a client that is no sender, or has no account.
    pub(crate) fn of(account: Option<u64>, client: &Client) -> Option<Self> {
        Some(Self {
            account: account.filter(|_| delivers_in_steps(client.protocol))?,
            address: client.address.to_canonical(),
        })
    }
}

/// Returns true for the protocols of senders. REST, tus and links deliver a file in one change.
#[must_use]
pub fn delivers_in_steps(protocol: Protocol) -> bool {
    match protocol {
        Protocol::Ftp | Protocol::Ftps | Protocol::Sftp | Protocol::Scp | Protocol::WebDav => true,
        Protocol::Api | Protocol::Web => false,
    }
}

impl Senders {
    /// Returns `None` if no sender may still work on a file, or else the time after which to ask again.
    ///
    /// A path in the tree is busy while a request of a sender changes it or renames a directory above it, and for
    /// `SENDER_QUIET_TIME` after that. It is busy before the change is committed.
    #[must_use]
    pub fn busy_for(&self, association: AssociationId, path: &TreePath) -> Option<Duration> {
        self.with(association, |known, now| {
            let waits = self.keys(path).map(|key| known.deliveries.busy_for(key, now));
            waits.max().flatten()
        })
    }

    /// Returns true if its sender has finished a version of an age, even if the next upload has begun.
    #[must_use]
    pub fn has_finished(
        &self,
        association: AssociationId,
        path: &TreePath,
        row: &FileRow,
        age: Duration,
    ) -> bool {
        // A whole quiet time lies between two uploads. Half of it allows for the difference of the two clocks.
        !delivers_in_steps(row.protocol)
            || self
                .busy_time(association, path)
                .is_none_or(|busy| age > busy + SENDER_QUIET_TIME / 2)
    }

    /// Returns the time for which a path has been busy without a break; `None` if it is quiet.
    #[must_use]
    pub fn busy_time(&self, association: AssociationId, path: &TreePath) -> Option<Duration> {
        self.with(association, |known, now| {
            self.keys(path)
                .filter_map(|key| known.deliveries.busy_time(key, now))
                .max()
        })
    }

    /// Returns the keys of the root, of each further directory above a path, and of the path.
    fn keys<'p>(&self, path: &'p TreePath) -> impl Iterator<Item = PathKey> + use<'p> {
        let mut hasher = self.hashes.build_hasher();
        std::iter::once("").chain(path.names()).map(move |name| {
            hasher.write(name.as_bytes());
            hasher.write_u8(b'/');
            hasher.finish()
        })
    }

    fn key(&self, path: &TreePath) -> PathKey {
        self.keys(path).last().unwrap_or_default()
    }

    /// Passes the state of an association and the time to `work`. Each use sweeps, so no task has to.
    fn with<T>(
        &self,
        association: AssociationId,
        work: impl FnOnce(&mut AssociationSenders, Instant) -> T,
    ) -> T {
        let mut table = self.table.lock();
        let now = clock::monotonic();
        if table.next_sweep.is_none_or(|due| due <= now) {
            table.next_sweep = Some(now + SENDERS_SWEEP_INTERVAL);
            table.associations.retain(|_, known| {
                let has_sessions = known.dav_sessions.sweep(now);
                known.deliveries.sweep(now) || has_sessions
            });
        }
        work(table.associations.entry(association).or_default(), now)
    }

    /// Makes a path and everything below it busy.
    #[must_use]
    pub fn hold(self: &Arc<Self>, association: AssociationId, path: &TreePath) -> PathHold {
        let (key, root) = (self.key(path), self.key(&TreePath::root()));
        PathHold {
            senders: Arc::clone(self),
            association,
            key: self.with(association, |known, now| known.deliveries.hold(key, root, now)),
            lingers: true,
        }
    }

    /// Returns the uploads of a client's WebDAV session, which begins with `own` if there is none.
    ///
    /// `renews` prolongs the session after an upload.
    pub(crate) fn dav_session(
        &self,
        association: AssociationId,
        uploader: Uploader,
        own: Arc<OwnUploads>,
        renews: bool,
    ) -> Arc<OwnUploads> {
        self.with(association, |known, now| {
            known.dav_sessions.join(uploader, own, renews, now)
        })
    }
}

/// Keeps a path busy until it is dropped.
#[derive(Debug)]
pub struct PathHold {
    senders: Arc<Senders>,
    association: AssociationId,
    key: PathKey,
    /// True if the quiet time follows.
    lingers: bool,
}

impl PathHold {
    /// Returns a hold on another path of the association.
    pub(crate) fn at(&self, path: &TreePath) -> Self {
        self.senders.hold(self.association, path)
    }

    /// Ends the hold of a request that has changed nothing, whose repetition must not delay flows.
    pub(crate) fn cancel(mut self) {
        self.lingers = false;
        drop(self);
    }
}

impl Drop for PathHold {
    fn drop(&mut self) {
        self.senders.with(self.association, |known, now| {
            known.deliveries.release(self.key, self.lingers, now);
        });
    }
}

/// Recent uploads of a write-only account from one address.
pub(crate) struct RecentUploads<'s> {
    senders: &'s Senders,
    association: AssociationId,
    uploader: Uploader,
}

impl RecentUploads<'_> {
    pub(crate) fn add_file(&self, version: u64, path: &TreePath) {
        let (uploader, path) = (self.uploader, self.senders.key(path));
        self.with(|deliveries, written| {
            let file = RecentFile {
                uploader,
                path,
                written,
            };
            deliveries.add_file(version, file);
        });
    }

    pub(crate) fn move_file(&self, version: u64, to: &TreePath) {
        let to = self.senders.key(to);
        self.with(|deliveries, _| deliveries.move_file(version, to));
    }

    pub(crate) fn add_directory(&self, directory: DirId) {
        self.with(|deliveries, now| deliveries.add_directory(directory, self.uploader, now));
    }

    pub(crate) fn has_file(&self, version: u64) -> bool {
        self.file(version)
            .is_some_and(|file| file.uploader == self.uploader)
    }

    /// Returns true for a recent upload that nobody else has moved.
    pub(crate) fn has_file_at(&self, version: u64, path: &TreePath) -> bool {
        let file = self.file(version);
        file.is_some_and(|file| file.uploader == self.uploader && file.path == self.senders.key(path))
    }

    pub(crate) fn has_directory(&self, directory: DirId) -> bool {
        self.with(|deliveries, _| deliveries.creator(directory)) == Some(self.uploader)
    }

    /// Returns true if no sender works on a file, and it is no recent upload of another account.
    pub(crate) fn is_abandoned(&self, row: &FileRow, path: &TreePath) -> bool {
        // A recent upload of this account would be known, unless the node has started since.
        let age_ms = clock::now_ms() - row.updated_at.unwrap_or(row.created_at);
        let age = Duration::from_millis(u64::try_from(age_ms).unwrap_or(0));
        let is_unknown = age >= RECENT_UPLOADS_LIFETIME.min(clock::monotonic() - self.senders.started.0);
        let is_of_account = |file: RecentFile| file.uploader.account == self.uploader.account;
        self.file(row.version).map_or(is_unknown, is_of_account)
            && self.senders.busy_for(self.association, path).is_none()
    }

    fn file(&self, version: u64) -> Option<RecentFile> {
        self.with(|deliveries, _| deliveries.file(version))
    }

    fn with<T>(&self, work: impl FnOnce(&mut Deliveries, Instant) -> T) -> T {
        self.senders
            .with(self.association, |known, now| work(&mut known.deliveries, now))
    }
}

impl UserFiles {
    /// Keeps a file busy that is busy at this moment, for a long look at it such as a checksum.
    ///
    /// No quiet time follows, because some senders look at a file until it is gone.
    #[must_use]
    pub fn hold_fresh_upload(&self, path: &TreePath) -> Option<PathHold> {
        self.senders().busy_for(self.association(), path)?;
        let mut hold = self.hold(path)?;
        hold.lingers = false;
        Some(hold)
    }

    /// Makes a path and everything below it busy, if the client is a sender.
    pub(crate) fn hold(&self, path: &TreePath) -> Option<PathHold> {
        delivers_in_steps(self.client().protocol).then(|| self.senders().hold(self.association(), path))
    }

    /// Makes the paths busy at which a command of a sender leaves new or changed files.
    pub(crate) fn hold_changed(&self, command: &Command) -> Result<Vec<PathHold>, Error> {
        if !delivers_in_steps(self.client().protocol) {
            return Ok(Vec::new());
        }
        let paths: Vec<&TreePath> = match command {
            Command::Publish { files, .. } => files.iter().map(|file| &file.path).collect(),
            Command::Move { moves: pairs, .. } | Command::Copy { copies: pairs, .. } => {
                pairs.iter().map(|(_, to)| to).collect()
            }
            Command::MoveOver { to: path, .. } | Command::CreatePlaceholder { path, .. } => vec![path],
            // The time of a directory says nothing about its files.
            Command::SetTime { path, .. } | Command::SetProperties { path, .. } => {
                let is_file = matches!(self.visible_row(path)?, Some(Row::File(_)));
                if is_file { vec![path] } else { Vec::new() }
            }
            // The other commands of a sender create directories or remove entries.
            _ => Vec::new(),
        };
        Ok(paths.into_iter().filter_map(|path| self.hold(path)).collect())
    }

    /// Returns the recent uploads of the client; `None` unless it is a sender with a write-only account.
    pub(crate) fn recent_uploads(&self) -> Option<RecentUploads<'_>> {
        let account = self.account().filter(|_| self.tracks_uploads());
        Some(RecentUploads {
            senders: self.senders(),
            association: self.association(),
            uploader: Uploader::of(account, self.client())?,
        })
    }

    pub(crate) fn senders(&self) -> &Arc<Senders> {
        self.gate().shared().senders()
    }
}
