//! A partner's server in memory, with odd habits, behind a link that fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use filegrid_base::clock;
use filegrid_journal::sim::Random;
use filegrid_targets::{
    ByteStream, Partner, PartnerError, PartnerFile, PartnerListing, PartnerWrite, TargetError,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::sleep;

/// Time of a request on its way, and of its reply.
const LATENCY: Duration = Duration::from_millis(5);
/// Directory that the account may not list.
pub(super) const ARCHIVE: &str = "archive";

/// A habit of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Oddity {
    /// It removes a file as soon as that is opened, after its last byte, or some time later.
    RemovesAtOpen,
    RemovesAtEnd,
    RemovesLater,
    /// It reports the size 0, half of the size, or twice the size.
    HidesSizes,
    HalvesSizes,
    DoublesSizes,
    HidesTimes,
    /// A look-up shows another time than a listing.
    HasTwoClocks,
    ForbidsLookUps,
    ForbidsRenames,
    ForbidsDeletes,
    /// It collects each file that has its final name, or each complete upload.
    TakesArrivals,
    TakesUploads,
    /// It deletes temporary files while the node is down.
    CleansUp,
}

#[derive(Debug, Clone)]
pub(super) struct File {
    pub(super) bytes: Bytes,
    modified_at: i64,
    was_read: bool,
}

/// State of the server, which outlasts the node.
pub(super) struct Server {
    pub(super) oddities: Vec<Oddity>,
    pub(super) files: BTreeMap<String, File>,
    /// Contents that the partner has collected.
    pub(super) collected: Vec<Bytes>,
    /// Paths and sizes of the files that have got their final names, in order.
    pub(super) arrivals: Vec<(String, usize)>,
    /// Sizes of the files whose uploads have begun.
    pub(super) offered: Vec<usize>,
    /// Beginning of the paths whose uploads fail for good.
    pub(super) rejected: Option<&'static str>,
    pub(super) refuses_login: bool,
    pub(super) refused_logins: usize,
    /// One in so many messages is lost; 0 for none.
    pub(super) loss_rate: u64,
    /// Number of messages after which the node is killed.
    pub(super) kill_in: Option<u64>,
    /// Requests in order.
    pub(super) trace: Vec<String>,
    random: Random,
}

/// The server as the node reaches it. Clones share it.
#[derive(Clone)]
pub(super) struct OddPartner {
    server: Arc<Mutex<Server>>,
    /// Reports that the node must be killed.
    pub(super) kill: Arc<Notify>,
}

fn refusal(request: &str) -> PartnerError {
    PartnerError::NotDone(TargetError::refusal(format!("the server refuses to {request}")))
}

fn is_temporary(path: &str) -> bool {
    path.ends_with(".part")
}

impl Server {
    pub(super) fn has(&self, oddity: Oddity) -> bool {
        self.oddities.contains(&oddity)
    }

    pub(super) fn put(&mut self, path: &str, bytes: Bytes) {
        let file = File {
            bytes,
            modified_at: clock::now_ms(),
            was_read: false,
        };
        self.files.insert(path.to_owned(), file);
    }

    /// Returns the number of whole copies of some content that the partner has or has had, under any name.
    pub(super) fn count(&self, bytes: &Bytes) -> usize {
        let all = self.files.values().map(|file| &file.bytes).chain(&self.collected);
        all.filter(|known| *known == bytes).count()
    }

    /// Returns true if some content is only in a temporary file.
    pub(super) fn has_temporary(&self, bytes: &Bytes) -> bool {
        self.files
            .iter()
            .any(|(path, file)| is_temporary(path) && file.bytes == bytes)
    }

    /// Does the work of the partner's own periodic jobs.
    pub(super) fn tidy(&mut self, is_node_down: bool) {
        let (removes, cleans) = (
            self.has(Oddity::RemovesLater),
            is_node_down && self.has(Oddity::CleansUp),
        );
        self.files
            .retain(|path, file| !((removes && file.was_read) || (cleans && is_temporary(path))));
    }

    fn shown(&self, file: &File) -> PartnerFile {
        let size = file.bytes.len() as u64;
        PartnerFile {
            size: match () {
                () if self.has(Oddity::HidesSizes) => 0,
                () if self.has(Oddity::HalvesSizes) => size / 2,
                () if self.has(Oddity::DoublesSizes) => size * 2,
                () => size,
            },
            modified_at: if self.has(Oddity::HidesTimes) {
                0
            } else {
                file.modified_at
            },
            ..PartnerFile::default()
        }
    }

    fn require(&self, forbids: Oddity, request: &str) -> Result<(), PartnerError> {
        (!self.has(forbids)).then_some(()).ok_or_else(|| refusal(request))
    }

    /// Lets the partner see a complete file.
    fn notice(&mut self, path: &str) {
        if !is_temporary(path) {
            self.arrivals
                .push((path.to_owned(), self.files[path].bytes.len()));
        }
        if self.has(Oddity::TakesUploads) || (self.has(Oddity::TakesArrivals) && !is_temporary(path)) {
            self.collected
                .extend(self.files.remove(path).map(|file| file.bytes));
        }
    }
}

impl OddPartner {
    pub(super) fn new(seed: u64, oddities: Vec<Oddity>) -> Self {
        let server = Server {
            oddities,
            files: BTreeMap::new(),
            collected: Vec::new(),
            arrivals: Vec::new(),
            offered: Vec::new(),
            rejected: None,
            refuses_login: false,
            refused_logins: 0,
            loss_rate: 0,
            kill_in: None,
            trace: Vec::new(),
            random: Random::new(seed),
        };
        Self {
            server: Arc::new(Mutex::new(server)),
            kill: Arc::default(),
        }
    }

    pub(super) fn server(&self) -> MutexGuard<'_, Server> {
        self.server.lock()
    }

    /// Carries a request or a reply.
    async fn carry(&self) -> Result<(), PartnerError> {
        let is_killed = {
            let mut server = self.server();
            server.kill_in = server.kill_in.map(|count| count.saturating_sub(1));
            server.kill_in == Some(0)
        };
        if is_killed {
            self.kill.notify_waiters();
            std::future::pending::<()>().await;
        }
        sleep(LATENCY).await;
        let mut server = self.server();
        let rate = server.loss_rate;
        if rate > 0 && server.random.one_in(rate) {
            server.trace.push("the connection is lost".to_owned());
            return Err(PartnerError::Failed(TargetError::of_request(
                "the connection is lost",
            )));
        }
        Ok(())
    }

    async fn request<T: Send>(
        &self,
        name: String,
        effect: impl FnOnce(&mut Server) -> Result<T, PartnerError> + Send,
    ) -> Result<T, PartnerError> {
        self.carry().await?;
        self.connect().await?;
        let result = effect(&mut self.server());
        let outcome = result.as_ref().err().map(ToString::to_string);
        self.server()
            .trace
            .push(format!("{name}: {}", outcome.as_deref().unwrap_or("done")));
        self.carry().await?;
        result
    }
}

#[async_trait]
impl Partner for OddPartner {
    fn is_object_store(&self) -> bool {
        false
    }

    async fn connect(&self) -> Result<(), PartnerError> {
        let mut server = self.server();
        if server.refuses_login {
            server.refused_logins += 1;
            server.trace.push("the login is refused".to_owned());
            return Err(PartnerError::Login("the password is wrong".to_owned()));
        }
        Ok(())
    }

    async fn list(
        &self,
        directory: &str,
        enters: &(dyn for<'p> Fn(&'p str) -> bool + Send + Sync),
        _: usize,
    ) -> Result<PartnerListing, PartnerError> {
        let (prefix, enters_archive) = (format!("{directory}/"), enters(ARCHIVE));
        let list = |server: &mut Server| {
            let files = server.files.iter().filter_map(|(path, file)| {
                let name = path.strip_prefix(&prefix)?;
                let is_entered = name
                    .rsplit_once('/')
                    .is_none_or(|(directory, _)| enters(directory));
                is_entered.then(|| (name.to_owned(), server.shown(file)))
            });
            let listing = PartnerListing {
                files: files.collect(),
                invalid_names: Vec::new(),
            };
            (!enters_archive)
                .then_some(listing)
                .ok_or_else(|| refusal("list the archive"))
        };
        self.request(format!("list {directory}"), list).await
    }

    async fn stat(&self, path: &str) -> Result<PartnerFile, PartnerError> {
        let stat = |server: &mut Server| {
            server.require(Oddity::ForbidsLookUps, "look up")?;
            let mut shown = server.shown(server.files.get(path).ok_or(PartnerError::Missing)?);
            shown.modified_at += 7000 * i64::from(server.has(Oddity::HasTwoClocks));
            Ok(shown)
        };
        self.request(format!("stat {path}"), stat).await
    }

    async fn has_directory(&self, path: &str) -> Result<bool, PartnerError> {
        let stat = |server: &mut Server| server.require(Oddity::ForbidsLookUps, "look up").map(|()| true);
        self.request(format!("stat {path}"), stat).await
    }

    async fn read(&self, path: &str) -> Result<ByteStream, PartnerError> {
        let open = |server: &mut Server| {
            let bytes = server.files.get(path).ok_or(PartnerError::Missing)?.bytes.clone();
            if server.has(Oddity::RemovesAtOpen) {
                server.files.remove(path);
            }
            Ok(bytes)
        };
        let mut first = self.request(format!("open {path}"), open).await?;
        let (partner, path, rest) = (self.clone(), path.to_owned(), first.split_off(first.len() / 2));
        let rest = async move {
            let end = |server: &mut Server| {
                server
                    .files
                    .get_mut(&path)
                    .into_iter()
                    .for_each(|file| file.was_read = true);
                if server.has(Oddity::RemovesAtEnd) {
                    server.files.remove(&path);
                }
                Ok(rest)
            };
            partner.request(format!("read {path}"), end).await
        };
        Ok(stream::iter([Ok(first)]).chain(stream::once(rest)).boxed())
    }

    async fn create_directories(&self, path: &str) -> Result<(), PartnerError> {
        self.request(format!("mkdir {path}"), |_| Ok(())).await
    }

    async fn write(&self, write: PartnerWrite<'_>) -> Result<(), PartnerError> {
        let (path, may_replace, size) = (write.path, write.may_replace, write.size as usize);
        let create = |server: &mut Server| {
            if !may_replace && server.files.contains_key(path) {
                return Err(PartnerError::Exists);
            }
            if server.rejected.is_some_and(|start| path.starts_with(start)) {
                return Err(PartnerError::NotDone(TargetError::of_object(
                    "the name is forbidden",
                )));
            }
            server.offered.push(size);
            server.put(path, Bytes::new());
            Ok(())
        };
        self.request(format!("create {path}"), create).await?;
        let chunks: Vec<Bytes> = write.content.try_collect().await?;
        let close = |server: &mut Server| {
            server.put(path, chunks.concat().into());
            server.notice(path);
            Ok(())
        };
        self.request(format!("write {path}"), close).await
    }

    async fn rename(&self, from: &str, to: &str, _: bool) -> Result<(), PartnerError> {
        let rename = |server: &mut Server| {
            server.require(Oddity::ForbidsRenames, "rename")?;
            let file = server.files.remove(from).ok_or(PartnerError::Missing)?;
            server.files.insert(to.to_owned(), file);
            server.notice(to);
            Ok(())
        };
        self.request(format!("rename {from} to {to}"), rename).await
    }

    async fn remove(&self, path: &str) -> Result<(), PartnerError> {
        let remove = |server: &mut Server| {
            server.require(Oddity::ForbidsDeletes, "delete")?;
            server.files.remove(path).map(drop).ok_or(PartnerError::Missing)
        };
        self.request(format!("delete {path}"), remove).await
    }
}
