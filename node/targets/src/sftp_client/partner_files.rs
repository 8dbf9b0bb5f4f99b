//! Requests of flows to an SFTP server.
//!
//! Version 3 of the protocol has few status codes, and some servers answer every fault with the status "failure". So a
//! file also counts as missing if a complete listing of its directory lacks it.

use std::sync::Arc;

use async_trait::async_trait;
use filegrid_base::ssh_packets::field_reader::put_string;
use futures::TryStreamExt as _;
use futures::stream;

use super::connection::OpenSession;
use super::download::read_to_end;
use super::remote_files::{
    CREATE, EXCLUSIVE, OpenHandle, READ, REPLACING_RENAME, RemoteFiles, TRANSFERS_MAX_COUNT, TRUNCATE, WRITE,
    expect_done,
};
use super::reply::{Reply, malformed};
use super::requests::Request;
use crate::filesystem::{FileError, FileInfo, FileSystem};
use crate::partner::{Entries, FileServer, ListingBudget, PROOF_MAX_COUNT};
use crate::{ByteStream, ErrorCause, ErrorEffect, PartnerError, TargetError};

/// Returns true if the server has rejected a request with a status that does not name the cause.
fn is_unexplained(error: &FileError) -> bool {
    matches!(error, FileError::Failed(error) if error.has_no_effect())
}

/// Makes a refusal of a rejection without a cause.
fn as_refusal(error: FileError) -> FileError {
    match error {
        FileError::Failed(error) if error.has_no_effect() => TargetError::refusal(error.text).into(),
        error => error,
    }
}

impl RemoteFiles {
    async fn partner_session(&self) -> Result<Arc<OpenSession>, PartnerError> {
        self.connection.session().await.map_err(PartnerError::not_done)
    }

    /// Looks for a path in the listing of its directory, after the server has answered it with `rejection`.
    async fn find_listed(&self, path: &str, rejection: FileError) -> Result<FileInfo, FileError> {
        if path.is_empty() || !is_unexplained(&rejection) {
            return Err(as_refusal(rejection));
        }
        let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
        let mut budget = ListingBudget::new(PROOF_MAX_COUNT);
        match self.entries(directory, &mut budget).await {
            Ok(entries) => {
                let found = entries.named.into_iter().find(|(listed, _)| listed == name);
                found.map(|(_, info)| info).ok_or(FileError::Missing)
            }
            Err(FileError::Failed(error)) if !error.is_transient() && error.cause != ErrorCause::Login => {
                Err(as_refusal(rejection))
            }
            Err(error) => Err(error),
        }
    }

    /// Finds out if the server has rejected a request because its path is missing.
    async fn explain(&self, path: &str, error: FileError) -> FileError {
        match self.find_listed(path, error.clone()).await {
            Err(FileError::Missing) => FileError::Missing,
            Ok(_) | Err(_) => as_refusal(error),
        }
    }

    async fn exists(&self, path: &str) -> Result<bool, PartnerError> {
        match self.info(path).await {
            Ok(_) => Ok(true),
            Err(FileError::Missing) => Ok(false),
            Err(error) => Err(PartnerError::without_effect(error)),
        }
    }

    /// Converts the error of a rename.
    ///
    /// Servers in front of object stores rename in steps, and may fail after some of them.
    async fn rename_error(&self, from: &str, error: FileError) -> PartnerError {
        match error {
            FileError::Failed(error) if error.has_no_effect() => {
                let refusal = TargetError::refusal(error.text);
                match self.exists(from).await {
                    Ok(true) => PartnerError::NotDone(refusal),
                    Ok(false) => PartnerError::Missing,
                    Err(_) => PartnerError::Failed(refusal),
                }
            }
            error => PartnerError::of_change(error),
        }
    }

    /// Opens a file for an upload.
    async fn create(&self, path: &str, may_replace: bool) -> Result<OpenHandle, PartnerError> {
        // Some servers ignore the exclusive flag. Others let an account write, but not look.
        if !may_replace {
            match self.exists(path).await {
                Ok(true) => return Err(PartnerError::Exists),
                Err(error) if !error.is_refusal() => return Err(error),
                Ok(false) | Err(_) => {}
            }
        }
        let session = self.partner_session().await?;
        let flags = WRITE | CREATE | if may_replace { TRUNCATE } else { EXCLUSIVE };
        match OpenHandle::open(session, &self.path(path), Some(flags)).await {
            Ok(file) => Ok(file),
            Err(FileError::Failed(error)) if error.effect == ErrorEffect::Unknown => {
                Err(PartnerError::Failed(error))
            }
            // Version 3 has no status for an existing path.
            Err(_) if !may_replace && self.exists(path).await == Ok(true) => Err(PartnerError::Exists),
            Err(error) => Err(PartnerError::without_effect(as_refusal(error))),
        }
    }
}

#[async_trait]
impl FileServer for RemoteFiles {
    async fn connect(&self) -> Result<(), TargetError> {
        self.connection.session().await.map(drop)
    }

    async fn resolve_path(&self, path: &str) -> Result<String, TargetError> {
        let mut home = Some(String::new());
        if !self.root.starts_with('/') {
            let session = self.connection.session().await?;
            // Many servers resolve only paths that exist.
            let request = session
                .requests
                .request(Request::RealPath, |packet| put_string(packet, b"."));
            home = match request.await {
                Ok(Reply::Names(mut names, _)) => names.pop().map(|(name, _)| name),
                Err(FileError::Failed(error)) if error.effect == ErrorEffect::Unknown => {
                    return Err(error);
                }
                Ok(_) | Err(_) => None,
            };
        }
        let start = if home.is_some() { "/" } else { "" };
        let full = format!("{}/{}/{path}", home.unwrap_or_default(), self.root);
        let names: Vec<_> = full
            .split('/')
            .filter(|name| !matches!(*name, "" | "."))
            .collect();
        Ok(format!("{start}{}", names.join("/")))
    }

    async fn entries(&self, path: &str, budget: &mut ListingBudget) -> Result<Entries, FileError> {
        let session = self.connection.session().await?;
        let directory = match OpenHandle::open(session, &self.path(path), None).await {
            Ok(directory) => directory,
            Err(error) => return Err(self.explain(path, error).await),
        };
        let mut entries = Entries::default();
        loop {
            budget.add_reply()?;
            match directory
                .request(Request::ReadDirectory, |_| {})
                .await
                .map_err(as_refusal)?
            {
                Reply::Names(names, unreadable) => {
                    for name in names.iter().map(|(name, _)| name).chain(&unreadable) {
                        budget.add_entry(name)?;
                    }
                    entries.named.extend(names);
                    entries.unreadable.extend(unreadable);
                }
                Reply::End => return Ok(entries),
                _ => return Err(malformed().into()),
            }
        }
    }

    async fn info(&self, path: &str) -> Result<FileInfo, FileError> {
        match self.stat(path).await {
            Ok(info) => Ok(info),
            Err(error) => self.find_listed(path, error).await,
        }
    }

    async fn download(&self, path: &str) -> Result<ByteStream, FileError> {
        let session = self.connection.session().await?;
        // The size only keeps the read-ahead inside the file. Some mailboxes drop a file that is examined while open.
        let size = match self.stat(path).await {
            Ok(info) => info.file_size()?,
            Err(_) => 0,
        };
        match OpenHandle::open(session, &self.path(path), Some(READ)).await {
            Ok(file) => Ok(read_to_end(file, size)),
            Err(error) => Err(self.explain(path, error).await),
        }
    }

    async fn upload(&self, path: &str, content: ByteStream, may_replace: bool) -> Result<(), PartnerError> {
        let file = self.create(path, may_replace).await?;
        let failed = |error| PartnerError::without_effect(error).into_failed();
        let (step, mut end) = (file.data_max_bytes(), 0);
        let pieces = content.map_ok(move |mut chunk| {
            let mut pieces = Vec::new();
            while !chunk.is_empty() {
                let piece = chunk.split_to(step.min(chunk.len()));
                let offset = end;
                end += piece.len() as u64;
                pieces.push(Ok::<_, PartnerError>((offset, piece)));
            }
            stream::iter(pieces)
        });
        let handle = &file;
        let writes = pieces
            .try_flatten()
            .try_for_each_concurrent(TRANSFERS_MAX_COUNT, |(offset, piece)| async move {
                handle.write(offset, &piece).await.map_err(failed)
            });
        writes.await?;
        // A server may offer the extension and refuse it. A lost connection also fails the next request.
        let _ = file.sync().await;
        file.close().await.map_err(failed)
    }

    async fn move_file(&self, from: &str, to: &str, may_replace: bool) -> Result<(), PartnerError> {
        let session = self.partner_session().await?;
        if !may_replace && self.exists(to).await? {
            return Err(PartnerError::Exists);
        }
        // The plain rename of OpenSSH links and then unlinks. After a crash between the two, the partner would have
        // the file while its temporary name still exists.
        let is_atomic = session.requests.supports(REPLACING_RENAME);
        let renamed = if is_atomic {
            self.send_replacing_rename(&session, from, to).await
        } else {
            self.send_rename(&session, from, to).await
        };
        let error = match renamed {
            Ok(()) => return Ok(()),
            Err(error) => self.rename_error(from, error).await,
        };
        // A plain rename replaces no file. Without its source, the destination is the result of an earlier rename.
        let may_be_taken = may_replace && !is_atomic && from != to && error.is_refusal();
        if !may_be_taken || self.exists(to).await != Ok(true) || self.exists(from).await != Ok(true) {
            return Err(error);
        }
        match self.delete_file(to).await {
            Ok(()) | Err(PartnerError::Missing) => {}
            Err(error) => return Err(error),
        }
        let renamed = self.send_rename(&session, from, to).await;
        renamed.map_err(|error| PartnerError::of_change(error).into_failed())
    }

    async fn delete_file(&self, path: &str) -> Result<(), PartnerError> {
        let (session, full_path) = (self.partner_session().await?, self.path(path));
        let request = session
            .requests
            .request(Request::Remove, |packet| put_string(packet, &full_path));
        match request.await.and_then(expect_done) {
            Ok(()) => Ok(()),
            Err(error) => Err(PartnerError::of_change(self.explain(path, error).await)),
        }
    }

    async fn make_directory(&self, path: &str) -> Result<(), FileError> {
        self.create_directory(path).await.map_err(as_refusal)
    }
}
