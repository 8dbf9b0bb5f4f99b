//! Commands on files and directories that need no data connection, such as CWD, DELE, MDTM and HASH.
//!
//! The committer checks that a deleted path is a file or an empty directory, because an earlier check could be
//! outdated.

use filegrid_base::error::Error;
use filegrid_common::calendar;
use filegrid_tree::{Command, FileRow, RemoveKind, Row, TreeError, TreePath};

use super::command::{FtpCommand, HashAlgorithm};
use super::reply::{FtpReply, quoted};
use super::session::{CommandResult, Session};
use super::session_state::{Context, chmod_path, is_site_quota};

impl Session {
    /// Executes a command that needs no data connection.
    pub(super) async fn execute_file_command(
        &mut self,
        command: FtpCommand,
        context: Context,
    ) -> Result<CommandResult, Error> {
        match command {
            FtpCommand::Cwd(path) => self.enter(&path),
            FtpCommand::Cdup => self.enter(".."),
            FtpCommand::Pwd => {
                let path = self.state.current.path().to_string();
                Ok(FtpReply::new(257, format!("{} is the current directory", quoted(&path))).into())
            }
            FtpCommand::Mkd(path) => self.make_dir(&path).await,
            FtpCommand::Rmd(path) => self.remove(self.path(&path)?, RemoveKind::EmptyDirectory).await,
            FtpCommand::Dele(path) => self.remove_file(&path).await,
            FtpCommand::Rnfr(path) => self.rename_from(&path),
            FtpCommand::Rnto(path) => self.rename_to(context, &path).await,
            FtpCommand::Size(path) => {
                let target = self.upload_target(self.file_path(&path)?)?;
                let size = match target.resumable()? {
                    Some(upload) => upload.row.size,
                    None => target.files.file(&target.path)?.size,
                };
                Ok(FtpReply::new(213, size.to_string()).into())
            }
            FtpCommand::Mdtm(argument) => self.modified(&argument).await,
            FtpCommand::Mfmt(time, path) => {
                self.set_time(time, &path).await?;
                Ok(FtpReply::new(213, format!("Modify={}; {path}", calendar::in_seconds(time))).into())
            }
            FtpCommand::Mlst(path) => self.mlst(path.as_deref()),
            FtpCommand::Hash(path) => self.hash(&path).await,
            FtpCommand::Bare(algorithm, path) => Ok(match self.hash_of(algorithm, &path).await? {
                Some((_, hash)) => FtpReply::new(250, hash.to_ascii_uppercase()).into(),
                None => hash_not_ready(),
            }),
            FtpCommand::Allo(announced) => {
                // The upload may replace a file, which STOR names.
                let room = self.files()?.room_for_any()?;
                room.check(announced.unwrap_or(0))?;
                Ok(FtpReply::new(200, "Space is allocated as bytes arrive").into())
            }
            FtpCommand::Site(text) if is_site_quota(&text) => self.quota().await,
            FtpCommand::Site(text) => {
                if let Some(path) = chmod_path(&text) {
                    self.files()?.row(&self.path(path)?)?;
                }
                // Clients treat any other code as a failure.
                Ok(FtpReply::new(200, "Files have no modes here: nothing was changed").into())
            }
            FtpCommand::Avbl(path) => {
                // An invalid path gets the space of the root.
                let (files, path) = (self.files()?, self.path(path.as_deref().unwrap_or(".")).ok());
                let space = files.space_at(path.as_ref().unwrap_or(files.root())).await?;
                Ok(FtpReply::new(213, space.free_bytes.to_string()).into())
            }
            _ => Ok(FtpReply::new(502, "Not offered here").into()),
        }
    }

    /// Executes SITE QUOTA, whose reply is for people.
    async fn quota(&self) -> Result<CommandResult, Error> {
        let space = self.files()?.space().await?;
        let free_bytes = space.has_byte_quota.then(|| readable_bytes(space.free_bytes));
        let free_files = space.free_files.map(|files| files.to_string());
        let lines = vec![
            "Quota of your directory, with everything in it".to_owned(),
            quota_line("Bytes", &readable_bytes(space.used_bytes), free_bytes),
            quota_line("Files and directories", &space.used_files.to_string(), free_files),
            "End".to_owned(),
        ];
        Ok(FtpReply::lines(200, lines).into())
    }

    fn file(&self, text: &str) -> Result<FileRow, Error> {
        self.files()?.file(&self.file_path(text)?)
    }

    fn enter(&mut self, text: &str) -> Result<CommandResult, Error> {
        let (files, path) = (self.files()?, self.path(text)?);
        if let Some(Row::File(_)) = files.row_of_directory(&path)? {
            return Err(TreeError::NotDirectory(path.to_string()).into());
        }
        let below = files.shown(&path);
        let shown = quoted(&below.to_string());
        self.state.current.enter(below);
        Ok(FtpReply::new(250, format!("{shown} is the current directory")).into())
    }

    async fn make_dir(&self, text: &str) -> Result<CommandResult, Error> {
        let (files, path) = (self.files()?, self.path(text)?);
        files.change(files.mkdir_command(&path, false)).await?;
        Ok(FtpReply::new(257, format!("{} is there now", quoted(&self.shown(&path)))).into())
    }

    async fn remove(&self, path: TreePath, what: RemoveKind) -> Result<CommandResult, Error> {
        self.files()?.change(Command::Remove { path, what }).await?;
        Ok(FtpReply::new(250, "Removed").into())
    }

    /// Removes a file and the resumable upload to it, which looks like a file to its account.
    async fn remove_file(&self, text: &str) -> Result<CommandResult, Error> {
        let target = self.upload_target(self.file_path(text)?)?;
        let is_resumable = target.resumable()?.is_some();
        if is_resumable {
            target.end_interrupted(None).await?;
        }
        match self.remove(target.path, RemoveKind::File).await {
            Err(Error::NotFound(_)) if is_resumable => Ok(FtpReply::new(250, "Removed").into()),
            removed => removed,
        }
    }

    fn rename_from(&mut self, text: &str) -> Result<CommandResult, Error> {
        let (files, path) = (self.files()?, self.path(text)?);
        files.row(&path)?;
        files.check_not_root(&path)?;
        self.state.set_rename_source(path);
        Ok(FtpReply::new(350, "Send the new name with RNTO").into())
    }

    async fn rename_to(&self, context: Context, text: &str) -> Result<CommandResult, Error> {
        let Some(from) = context.renamed else {
            return Ok(FtpReply::new(503, "Send RNFR first").into());
        };
        let files = self.files()?;
        let to = match files.row(&from)? {
            Some(Row::File(_)) => self.file_path(text)?,
            Some(Row::Dir(_)) | None => self.path(text)?,
        };
        let command = Command::Move {
            moves: vec![(from, to)],
            replace: true,
        };
        files.change(command).await?;
        Ok(FtpReply::new(250, "Renamed").into())
    }

    async fn set_time(&self, mtime: i64, text: &str) -> Result<(), Error> {
        let target = self.upload_target(self.path(text)?)?;
        // lftp may take an old file of equal size for its own. With the new time, no mirror would send it again.
        target.check_not_replacing()?;
        let path = target.path;
        target.files.change(Command::SetTime { path, mtime }).await?;
        Ok(())
    }

    /// Executes MDTM, which returns the modification time.
    ///
    /// Old clients set the time with `MDTM YYYYMMDDHHMMSS path`. That is tried if the whole argument names no
    /// file.
    async fn modified(&self, argument: &str) -> Result<CommandResult, Error> {
        let found = self.file(argument);
        if let (Err(_), Some((text, path))) = (&found, argument.split_once(' '))
            && let Some(time) = calendar::parse(text)
        {
            if !self.state.is_writable() {
                return Ok(FtpReply::new(550, "This account is read-only").into());
            }
            self.set_time(time, path).await?;
            return Ok(FtpReply::new(213, calendar::in_seconds(time)).into());
        }
        Ok(FtpReply::new(213, calendar::in_seconds(found?.mtime)).into())
    }

    async fn hash(&self, path: &str) -> Result<CommandResult, Error> {
        let algorithm = self.state.hash_algorithm;
        Ok(match self.hash_of(algorithm, path).await? {
            Some((size, hash)) => {
                FtpReply::new(213, format!("{} 0-{size} {hash} {path}", algorithm.name())).into()
            }
            None => hash_not_ready(),
        })
    }

    /// Returns the size of a file and its hash in hex; `None` if the hash is not computed in time.
    async fn hash_of(&self, algorithm: HashAlgorithm, text: &str) -> Result<Option<(u64, String)>, Error> {
        let select: fn(&FileRow) -> Option<String> = match algorithm {
            HashAlgorithm::Crc32 => |row| row.has_crc32().then(|| format!("{:08x}", row.crc32)),
            HashAlgorithm::Sha256 => |row| row.sha256.map(hex::encode),
        };
        self.files()?.checksum(&self.file_path(text)?, select).await
    }
}

fn hash_not_ready() -> CommandResult {
    FtpReply::new(450, "The file is not summed yet: ask again").into()
}

/// Returns a line of the reply to SITE QUOTA.
fn quota_line(what: &str, used: &str, free: Option<String>) -> String {
    match free {
        Some(free) => format!("{what}: {used} used, {free} free"),
        None => format!("{what}: {used} used, no quota"),
    }
}

/// Returns a number of bytes for people, such as `1.5 GiB`.
fn readable_bytes(bytes: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|&(_, shift)| bytes >> shift > 0) {
        Some((unit, shift)) => {
            let tenths = (u128::from(bytes) * 10) >> shift;
            format!("{}.{} {unit}", tenths / 10, tenths % 10)
        }
        None => format!("{bytes} bytes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_counts_are_readable() {
        for (bytes, text) in [
            (0, "0 bytes"),
            (1023, "1023 bytes"),
            (1024, "1.0 KiB"),
            (1_600_000_000, "1.4 GiB"),
            (u64::MAX, "16777215.9 TiB"),
        ] {
            assert_eq!(readable_bytes(bytes), text);
        }
        assert_eq!(quota_line("Bytes", "1", None), "Bytes: 1 used, no quota");
    }
}
