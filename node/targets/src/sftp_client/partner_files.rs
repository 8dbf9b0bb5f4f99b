//! Requests of flows to an SFTP server.

use std::sync::Arc;

use async_trait::async_trait;
use filegrid_base::ssh_packets::field_reader::put_string;
use futures::stream;
use futures::{StreamExt as _, TryStreamExt as _};

use super::connection::OpenSession;
use super::remote_files::{
    CREATE, EXCLUSIVE, OpenHandle, REPLACING_RENAME, RemoteFiles, TRANSFERS_MAX_COUNT, TRUNCATE, WRITE,
    expect_done,
};
use super::reply::{Reply, malformed};
use super::requests::Request;
use crate::filesystem::{FileError, FileInfo, FileSystem};
use crate::partner::{Entries, FileServer, ListingBudget};
use crate::{ByteStream, PartnerError};

impl RemoteFiles {
    async fn partner_session(&self) -> Result<Arc<OpenSession>, PartnerError> {
        self.connection.session().await.map_err(PartnerError::not_done)
    }

    async fn exists(&self, path: &str) -> Result<bool, PartnerError> {
        match self.stat(path).await {
            Ok(_) => Ok(true),
            Err(FileError::Missing) => Ok(false),
            Err(error) => Err(PartnerError::without_effect(error)),
        }
    }

    /// Opens a file for an upload.
    async fn create(&self, path: &str, may_replace: bool) -> Result<OpenHandle, PartnerError> {
        // Some servers ignore the exclusive flag. Others let an account write, but not look.
        match self.exists(path).await {
            Ok(true) if !may_replace => return Err(PartnerError::Exists),
            Err(PartnerError::NotDone(error)) if error.is_refusal => {}
            checked => drop(checked?),
        }
        let session = self.partner_session().await?;
        let flags = WRITE | CREATE | if may_replace { TRUNCATE } else { EXCLUSIVE };
        match OpenHandle::open(Arc::clone(&session), &self.path(path), Some(flags)).await {
            Ok(file) => Ok(file),
            Err(FileError::Failed(error)) if session.requests.is_closed() || error == malformed() => {
                Err(PartnerError::Failed(error))
            }
            // Version 3 has no status for an existing path.
            Err(_) if !may_replace && self.exists(path).await == Ok(true) => Err(PartnerError::Exists),
            Err(error) => Err(PartnerError::without_effect(error)),
        }
    }
}

#[async_trait]
impl FileServer for RemoteFiles {
    async fn entries(&self, path: &str, budget: &mut ListingBudget) -> Result<Entries, FileError> {
        let session = self.connection.session().await?;
        let directory = OpenHandle::open(session, &self.path(path), None).await?;
        let mut entries = Entries::default();
        loop {
            budget.add_reply()?;
            match directory.request(Request::ReadDirectory, |_| {}).await? {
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
        self.stat(path).await
    }

    async fn download(&self, path: &str) -> Result<ByteStream, FileError> {
        let size = self.stat(path).await?.file_size()?;
        let content = self.read(path, 0..size).await?;
        Ok(content.map_err(PartnerError::not_done).boxed())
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
        let is_atomic = session.requests.supports(REPLACING_RENAME);
        let is_taken = !(may_replace && is_atomic) && self.exists(to).await?;
        if is_taken && !may_replace {
            return Err(PartnerError::Exists);
        }
        if is_atomic {
            // The plain rename of OpenSSH links and then unlinks. After a crash between the two, the partner would
            // have the file while its temporary name still exists.
            let renamed = self.send_replacing_rename(&session, from, to).await;
            return renamed.map_err(PartnerError::of_change);
        }
        if !is_taken {
            let renamed = self.send_rename(&session, from, to).await;
            return renamed.map_err(PartnerError::of_change);
        }
        // Without its source, the destination is the result of an earlier rename.
        self.stat(from).await.map_err(PartnerError::without_effect)?;
        match self.delete_file(to).await {
            Ok(()) | Err(PartnerError::Missing) => {}
            Err(error) => return Err(error),
        }
        let renamed = self.send_rename(&session, from, to).await;
        renamed.map_err(|error| PartnerError::of_change(error).into_failed())
    }

    async fn delete_file(&self, path: &str) -> Result<(), PartnerError> {
        let (session, path) = (self.partner_session().await?, self.path(path));
        let request = session
            .requests
            .request(Request::Remove, |packet| put_string(packet, &path));
        request
            .await
            .and_then(expect_done)
            .map_err(PartnerError::of_change)
    }

    async fn make_directory(&self, path: &str) -> Result<(), FileError> {
        self.create_directory(path).await
    }
}
