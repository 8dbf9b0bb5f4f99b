//! Requests of flows to an FTP server.

use std::sync::Arc;

use async_trait::async_trait;
use filegrid_outbound::Connector;
use futures::stream::try_unfold;
use futures::{StreamExt as _, TryStreamExt as _};

use super::listing::{ask, split};
use super::pool::{FtpPool, Lease};
use super::session::{FtpReply, receive, send};
use crate::filesystem::{FileError, FileInfo};
use crate::login_gate::LoginGate;
use crate::partner::{Entries, FileServer, ListingBudget};
use crate::settings::FtpTarget;
use crate::{ByteStream, PartnerError, TargetError};

/// Files of an FTP server, below the directory of the target.
pub(crate) struct FtpFiles(Arc<FtpPool>);

impl FtpFiles {
    /// Prepares requests to a server. Connects to nothing.
    pub(crate) fn new(target: FtpTarget, password: String, connector: Connector, gate: LoginGate) -> Self {
        Self(FtpPool::new(target, password, connector, gate))
    }

    /// Returns a connection, and the path of a file there.
    async fn open(&self, path: &str) -> Result<(Lease, String), TargetError> {
        let mut lease = self.0.lease().await?;
        let path = self.absolute(&lease.session().await?.home, path)?;
        Ok((lease, path))
    }

    /// Returns an absolute path. In a relative one, servers interpret a leading space, dash or tilde.
    fn absolute(&self, home: &str, path: &str) -> Result<String, TargetError> {
        if path.ends_with(' ') {
            // Several servers would remove the space, and act on another file.
            return Err(TargetError::of_object(
                "FTP cannot use a name that ends with a space",
            ));
        }
        let root = self.0.target.path.as_str();
        let start = if root.starts_with('/') { "" } else { home };
        let names = [start, root, path].into_iter().flat_map(|part| part.split('/'));
        let names: Vec<_> = names.filter(|name| !matches!(*name, "" | ".")).collect();
        Ok(format!("/{}", names.join("/")))
    }
}

impl Lease {
    /// Returns true if the server shows a file when it is asked by name. False proves nothing.
    async fn shows(&mut self, path: &str) -> Result<bool, PartnerError> {
        let session = self.session().await.map_err(PartnerError::not_done)?;
        let found = ask(session, path).await.map_err(PartnerError::not_done)?;
        Ok(found.is_ok())
    }

    /// Returns true if the destination of a rename exists.
    async fn is_taken(&mut self, from: &str, to: &str) -> Result<bool, PartnerError> {
        if self.shows(to).await? {
            return Ok(true);
        }
        // A server that shows the neighbour has the command and grants the right. That saves a listing for each file.
        let directory = |path| split(path).map(|(directory, _)| directory);
        if directory(from) == directory(to) && self.shows(from).await? {
            return Ok(false);
        }
        match self.info(to).await {
            Ok(_) => Ok(true),
            Err(FileError::Missing) => Ok(false),
            Err(error) => Err(PartnerError::without_effect(error)),
        }
    }

    /// Renames a file. The inner error is the reply by which the server refuses the new name.
    async fn rename(&mut self, from: &str, to: &str) -> Result<Result<(), FtpReply>, PartnerError> {
        let session = self.session().await.map_err(PartnerError::not_done)?;
        let reply = session.command(&format!("RNFR {from}")).await;
        let reply = reply.map_err(PartnerError::not_done)?;
        if reply.code != 350 {
            return Err(PartnerError::without_effect(
                self.explain(from, &reply, "RNFR").await,
            ));
        }
        let reply = session.command(&format!("RNTO {to}")).await;
        match reply.map_err(PartnerError::Failed)? {
            reply if reply.is_success() => Ok(Ok(())),
            reply if reply.is_refusal() => Ok(Err(reply)),
            reply => Err(PartnerError::Failed(reply.error("RNTO"))),
        }
    }

    async fn delete(&mut self, path: &str) -> Result<(), PartnerError> {
        let session = self.session().await.map_err(PartnerError::not_done)?;
        let reply = session.command(&format!("DELE {path}")).await;
        match reply.map_err(PartnerError::Failed)? {
            reply if reply.is_success() => Ok(()),
            reply => Err(PartnerError::of_change(self.explain(path, &reply, "DELE").await)),
        }
    }
}

#[async_trait]
impl FileServer for FtpFiles {
    async fn connect(&self) -> Result<(), TargetError> {
        let mut lease = self.0.lease().await?;
        lease.session().await?;
        Ok(())
    }

    async fn resolve_path(&self, path: &str) -> Result<String, TargetError> {
        Ok(self.open(path).await?.1)
    }

    async fn entries(&self, path: &str, budget: &mut ListingBudget) -> Result<Entries, FileError> {
        let (mut lease, path) = self.open(path).await?;
        lease.entries(&path, budget).await
    }

    async fn info(&self, path: &str) -> Result<FileInfo, FileError> {
        let (mut lease, path) = self.open(path).await?;
        lease.info(&path).await
    }

    async fn directory_info(&self, path: &str) -> Result<FileInfo, FileError> {
        let (mut lease, path) = self.open(path).await?;
        lease.directory_info(&path).await
    }

    async fn download(&self, path: &str) -> Result<ByteStream, FileError> {
        let (mut lease, path) = self.open(path).await?;
        let session = lease.session_for_transfer().await?;
        let transfer = match session.begin_download(&format!("RETR {path}")).await? {
            Ok(transfer) => transfer,
            Err(reply) => return Err(lease.explain(&path, &reply, "RETR").await),
        };
        let chunks = try_unfold((transfer, lease), |(mut transfer, mut lease)| async move {
            match receive(&mut transfer).await? {
                Some(bytes) => Ok(Some((bytes, (transfer, lease)))),
                None => lease.transferring()?.finish(transfer).await.map(|()| None),
            }
        });
        Ok(chunks.map_err(PartnerError::not_done).boxed())
    }

    async fn upload(
        &self,
        path: &str,
        mut content: ByteStream,
        may_replace: bool,
    ) -> Result<(), PartnerError> {
        let (mut lease, path) = self.open(path).await.map_err(PartnerError::not_done)?;
        if !may_replace && lease.shows(&path).await? {
            return Err(PartnerError::Exists);
        }
        let session = lease
            .session_for_transfer()
            .await
            .map_err(PartnerError::not_done)?;
        let mut transfer = match session.begin_upload(&path).await {
            Ok(Ok(transfer)) => transfer,
            Ok(Err(reply)) => {
                let directory = split(&path).map_or("/", |(directory, _)| directory);
                if !may_replace
                    && reply.is_refusal()
                    && lease.directory_info(directory).await == Err(FileError::Missing)
                {
                    return Err(PartnerError::Missing);
                }
                return Err(PartnerError::of_change(reply.error("STOR").into()));
            }
            Err(error) if error.has_no_effect() => return Err(PartnerError::NotDone(error)),
            Err(error) => return Err(PartnerError::Failed(error)),
        };
        while let Some(bytes) = content.try_next().await? {
            send(&mut transfer, &bytes).await.map_err(PartnerError::Failed)?;
        }
        session.finish(transfer).await.map_err(PartnerError::Failed)
    }

    async fn move_file(&self, from: &str, to: &str, may_replace: bool) -> Result<(), PartnerError> {
        let (mut lease, from) = self.open(from).await.map_err(PartnerError::not_done)?;
        let session = lease.session().await.map_err(PartnerError::not_done)?;
        let to = self.absolute(&session.home, to).map_err(PartnerError::NotDone)?;
        if !may_replace && lease.is_taken(&from, &to).await? {
            return Err(PartnerError::Exists);
        }
        let refused = |reply: FtpReply| PartnerError::NotDone(reply.error("RNTO"));
        let Err(reply) = lease.rename(&from, &to).await? else {
            return Ok(());
        };
        // The server may have refused because it replaces no file.
        if !may_replace || from == to || !lease.shows(&to).await? || !lease.shows(&from).await? {
            return Err(refused(reply));
        }
        match lease.delete(&to).await {
            Ok(()) | Err(PartnerError::Missing) => {}
            Err(error) => return Err(error),
        }
        let renamed = lease.rename(&from, &to).await;
        renamed
            .and_then(|renamed| renamed.map_err(refused))
            .map_err(PartnerError::into_failed)
    }

    async fn delete_file(&self, path: &str) -> Result<(), PartnerError> {
        let (mut lease, path) = self.open(path).await.map_err(PartnerError::not_done)?;
        lease.delete(&path).await
    }

    async fn make_directory(&self, path: &str) -> Result<(), FileError> {
        let (mut lease, path) = self.open(path).await?;
        match lease.session().await?.command(&format!("MKD {path}")).await? {
            reply if reply.is_success() => Ok(()),
            reply => Err(reply.error("MKD").into()),
        }
    }
}
