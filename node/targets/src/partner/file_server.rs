//! Partner with directories and renames: an SFTP or FTP server, or a directory of the node.

use std::sync::Arc;

use async_trait::async_trait;
use filegrid_base::rate_limit::RateLimit;
use futures::stream::try_unfold;
use futures::{StreamExt as _, TryStreamExt as _};

use super::content::with_length;
use super::listing::{ListingBudget, with_listing_timeout};
use super::names::{NameLocks, check_path, is_valid_name, join};
use super::{ByteStream, Partner, PartnerError, PartnerFile, PartnerListing, PartnerWrite};
use crate::TargetError;
use crate::filesystem::{FileError, FileInfo, missing_root};
use crate::upload_rate::{self, CHUNK_MAX_BYTES};

/// Requests of one protocol. Paths begin at the directory of the target, and are valid.
///
/// No implementation repeats a request that changes something.
#[async_trait]
pub(crate) trait FileServer: Send + Sync + 'static {
    /// Logs in, unless a connection is open.
    async fn connect(&self) -> Result<(), TargetError>;

    /// See [`Partner::resolve`].
    async fn resolve_path(&self, path: &str) -> Result<String, TargetError> {
        Ok(format!("/{path}"))
    }

    /// Lists the files and directories in a directory, without links. Charges the budget for each entry.
    async fn entries(&self, path: &str, budget: &mut ListingBudget) -> Result<Entries, FileError>;

    /// Returns the properties of a file or directory.
    async fn info(&self, path: &str) -> Result<FileInfo, FileError>;

    /// Works like [`Self::info`] for a path that is probably a directory.
    async fn directory_info(&self, path: &str) -> Result<FileInfo, FileError> {
        self.info(path).await
    }

    /// Reads a file up to the end that the server signals.
    async fn download(&self, path: &str) -> Result<ByteStream, FileError>;

    /// Writes a whole file. With `may_replace` it looks nothing up.
    async fn upload(&self, path: &str, content: ByteStream, may_replace: bool) -> Result<(), PartnerError>;

    /// Renames a file in one step, so that it never has both names.
    async fn move_file(&self, from: &str, to: &str, may_replace: bool) -> Result<(), PartnerError>;

    /// Deletes a file.
    async fn delete_file(&self, path: &str) -> Result<(), PartnerError>;

    /// Creates a directory, whose parent must exist.
    async fn make_directory(&self, path: &str) -> Result<(), FileError>;
}

/// Contents of one directory.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    pub(crate) named: Vec<(String, FileInfo)>,
    /// Names that no request can contain. Those that are not UTF-8 have replacement characters.
    pub(crate) unreadable: Vec<String>,
}

/// Files of a server, below the prefix of the target.
pub(crate) struct FilePartner<S> {
    server: S,
    prefix: String,
    limit: Option<Arc<RateLimit>>,
    locks: NameLocks,
}

impl<S: FileServer> FilePartner<S> {
    pub(crate) fn new(server: S, prefix: &str, limit: Option<Arc<RateLimit>>) -> Self {
        Self {
            server,
            prefix: prefix.to_owned(),
            limit,
            locks: NameLocks::default(),
        }
    }

    fn path(&self, path: &str) -> Result<String, PartnerError> {
        check_path(path)?;
        Ok(join(&self.prefix, path))
    }

    /// Passes on an error. An unmounted disk must not look as if its files were removed.
    async fn confirm(&self, error: PartnerError) -> PartnerError {
        if error != PartnerError::Missing {
            return error;
        }
        match self.server.directory_info("").await {
            Ok(_) => error,
            Err(cause) => PartnerError::not_done(missing_root(cause)),
        }
    }

    /// Works like [`Self::confirm`] for a request that must also work where look-ups are forbidden.
    async fn confirm_if_allowed(&self, error: PartnerError) -> PartnerError {
        match self.confirm(error.clone()).await {
            confirmed if confirmed.is_refusal() => error,
            confirmed => confirmed,
        }
    }

    async fn confirmed<T: Send>(&self, result: Result<T, FileError>) -> Result<T, PartnerError> {
        match result {
            Ok(value) => Ok(value),
            Err(error) => Err(self.confirm(PartnerError::without_effect(error)).await),
        }
    }

    async fn walk(
        &self,
        root: &str,
        enters: &(dyn for<'p> Fn(&'p str) -> bool + Send + Sync),
        max_entries: usize,
    ) -> Result<PartnerListing, PartnerError> {
        let (mut listing, mut budget) = (PartnerListing::default(), ListingBudget::new(max_entries));
        let mut pending = vec![String::new()];
        while let Some(directory) = pending.pop() {
            let entries = self.server.entries(&join(root, &directory), &mut budget).await;
            let entries = match self.confirmed(entries).await {
                // The partner has removed it since the listing of its parent.
                Err(PartnerError::Missing) if !directory.is_empty() => continue,
                Err(PartnerError::NotDone(error)) if !directory.is_empty() => {
                    let text = format!("cannot list /{directory}: {error}");
                    return Err(PartnerError::NotDone(TargetError { text, ..error }));
                }
                entries => entries?,
            };
            let unreadable = entries.unreadable.iter().map(|name| join(&directory, name));
            listing.invalid_names.extend(unreadable);
            for (name, info) in entries.named {
                let path = join(&directory, &name);
                budget.add_path(&path).map_err(PartnerError::NotDone)?;
                if !is_valid_name(&name) {
                    listing.invalid_names.push(path);
                } else if info.is_directory {
                    pending.extend(Some(path).filter(|path| enters(path)));
                } else {
                    listing.files.push((path, file_of(info)));
                }
            }
        }
        Ok(listing)
    }

    async fn is_directory(&self, path: &str) -> Result<bool, PartnerError> {
        match self.confirmed(self.server.directory_info(path).await).await {
            Ok(info) => Ok(info.is_directory),
            Err(PartnerError::Missing) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Works like [`Self::is_directory`]. Returns `None` if the server refuses the look-up.
    async fn shows_directory(&self, path: &str) -> Result<Option<bool>, PartnerError> {
        match self.is_directory(path).await {
            Err(error) if error.is_refusal() => Ok(None),
            shown => shown.map(Some),
        }
    }

    /// Creates a directory, unless it exists. Its parent must exist.
    async fn create_directory(&self, path: &str) -> Result<(), PartnerError> {
        // Partners count refused requests, and often forbid changes above their inbox.
        if self.shows_directory(path).await? == Some(true) {
            return Ok(());
        }
        let Err(error) = self.server.make_directory(path).await else {
            return Ok(());
        };
        // Another job may have been faster. Without a look-up, an existing directory looks like a forbidden one.
        match (self.shows_directory(path).await?, error) {
            (Some(true), _) | (None, FileError::Exists) => Ok(()),
            (None, FileError::Failed(error)) if error.is_refusal() => Ok(()),
            (Some(false), FileError::Exists) => Err(PartnerError::NotDone(TargetError::of_object(format!(
                "cannot create the directory /{path}: a file has this name"
            )))),
            (_, error) => {
                Err(PartnerError::without_effect(error).naming(&format!("create the directory /{path}")))
            }
        }
    }

    async fn move_file(&self, from: &str, to: &str, may_replace: bool) -> Result<(), PartnerError> {
        let lock = self.locks.lock(to).await;
        let moved = self.server.move_file(from, to, may_replace).await;
        drop(lock);
        let Err(error @ (PartnerError::Missing | PartnerError::Exists)) = moved else {
            return moved;
        };
        // Callers take a missing source for an earlier rename, and an existing destination for another's file.
        match self.confirmed(self.server.info(from).await).await {
            Err(refused) if refused.is_refusal() => return Err(error),
            found => drop(found?),
        }
        Err(match error {
            PartnerError::Missing => PartnerError::NotDone(TargetError::refusal(
                "the directory of the new name does not exist",
            )),
            error => error,
        })
    }
}

fn file_of(info: FileInfo) -> PartnerFile {
    PartnerFile {
        size: info.size,
        modified_at: info.modified_at,
        ..PartnerFile::default()
    }
}

/// Delays content according to the limit of the bandwidth.
fn throttle(content: ByteStream, limit: Arc<RateLimit>) -> ByteStream {
    let start = (content, bytes::Bytes::new(), limit);
    let chunks = try_unfold(start, |(mut content, mut rest, limit)| async move {
        while rest.is_empty() {
            let Some(next) = content.try_next().await? else {
                return Ok(None);
            };
            rest = next;
        }
        let chunk = rest.split_to(rest.len().min(CHUNK_MAX_BYTES));
        upload_rate::wait(&limit, chunk.len()).await;
        Ok(Some((chunk, (content, rest, limit))))
    });
    chunks.boxed()
}

#[async_trait]
impl<S: FileServer> Partner for FilePartner<S> {
    fn is_object_store(&self) -> bool {
        false
    }

    async fn connect(&self) -> Result<(), PartnerError> {
        self.server.connect().await.map_err(PartnerError::not_done)
    }

    async fn resolve(&self, path: &str) -> Result<String, PartnerError> {
        let path = self.path(path)?;
        self.server
            .resolve_path(&path)
            .await
            .map_err(PartnerError::not_done)
    }

    async fn list(
        &self,
        directory: &str,
        enters: &(dyn for<'p> Fn(&'p str) -> bool + Send + Sync),
        max_entries: usize,
    ) -> Result<PartnerListing, PartnerError> {
        with_listing_timeout(self.walk(&self.path(directory)?, enters, max_entries)).await
    }

    async fn stat(&self, path: &str) -> Result<PartnerFile, PartnerError> {
        let info = self.confirmed(self.server.info(&self.path(path)?).await).await?;
        info.file_size().map_err(PartnerError::NotDone)?;
        Ok(file_of(info))
    }

    async fn has_directory(&self, path: &str) -> Result<bool, PartnerError> {
        self.is_directory(&self.path(path)?).await
    }

    async fn read(&self, path: &str) -> Result<ByteStream, PartnerError> {
        match self.server.download(&self.path(path)?).await {
            Ok(content) => Ok(content),
            Err(error) => Err(self.confirm_if_allowed(PartnerError::without_effect(error)).await),
        }
    }

    async fn create_directories(&self, path: &str) -> Result<(), PartnerError> {
        let path = self.path(path)?;
        if self.shows_directory(&path).await? == Some(true) {
            return Ok(());
        }
        let mut directory = String::new();
        for name in path.split('/').filter(|name| !name.is_empty()) {
            directory = join(&directory, name);
            self.create_directory(&directory).await?;
        }
        Ok(())
    }

    async fn write(&self, write: PartnerWrite<'_>) -> Result<(), PartnerError> {
        let path = self.path(write.path)?;
        // The file exists by the time that its content fails.
        let mut content = with_length(write.content, write.size)
            .map_err(PartnerError::into_failed)
            .boxed();
        if let Some(limit) = &self.limit {
            content = throttle(content, Arc::clone(limit));
        }
        let _lock = self.locks.lock(&path).await;
        match self.server.upload(&path, content, write.may_replace).await {
            Err(error) if error.is_refusal() => Err(error.naming(&format!("write /{}", write.path))),
            Err(error) if !write.may_replace => Err(self.confirm_if_allowed(error).await),
            written => written,
        }
    }

    async fn rename(&self, from: &str, to: &str, may_replace: bool) -> Result<(), PartnerError> {
        let moved = self
            .move_file(&self.path(from)?, &self.path(to)?, may_replace)
            .await;
        moved.map_err(|error| error.naming(&format!("rename /{from} to /{to}")))
    }

    async fn remove(&self, path: &str) -> Result<(), PartnerError> {
        match self.server.delete_file(&self.path(path)?).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self
                .confirm_if_allowed(error)
                .await
                .naming(&format!("delete /{path}"))),
        }
    }
}
