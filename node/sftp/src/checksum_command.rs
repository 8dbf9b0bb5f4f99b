//! Commands `md5sum`, `sha1sum` and `sha256sum`, by which rclone and other clients verify files.
//!
//! rclone deletes an upload whose command fails, so a command must work wherever the upload has worked.
//!
//! `md5sum` exists because rclone tries only MD5 and SHA-1 by default, and S3 offers it only MD5.
//!
//! # Layout
//!
//! The replies of a session are its standard output, in the format of GNU coreutils. Each [`STREAM_SWITCH`] in them
//! changes between standard output and standard error, because a relay carries only one stream.

use std::pin::pin;

use filegrid_base::access_log::report_error;
use filegrid_base::error::Error;
use filegrid_files::FileHash;
use futures::StreamExt as _;
use futures::future::{Either, select};
use serde::{Deserialize, Serialize};

use super::flow_control::Outlet;
use super::queued_request::RequestReceiver;
use super::reply::status_of;
use super::scp::command::words;
use super::session::Session;
use crate::limits::CHECKSUM_PATHS_MAX_COUNT;

/// Byte before and after a text for standard error. No command contains it.
pub(super) const STREAM_SWITCH: u8 = 0;

/// Parsed command line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChecksumCommand {
    hash: FileHash,
    /// Paths as sent by the client.
    paths: Vec<String>,
    /// True if the connection has an SFTP session, which counts for `maxSessions` in place of the command.
    pub(super) is_beside_session: bool,
}

impl ChecksumCommand {
    /// Parses a command line; `None` for other programs, for options, and for too many paths.
    pub(super) fn parse(line: &[u8]) -> Option<Self> {
        if line.contains(&STREAM_SWITCH) {
            return None;
        }
        let mut words = words(std::str::from_utf8(line).ok()?)?.into_iter();
        let hash = match words.next()?.rsplit('/').next()? {
            "md5sum" => FileHash::Md5,
            "sha1sum" => FileHash::Sha1,
            "sha256sum" => FileHash::Sha256,
            _ => return None,
        };
        let mut paths: Vec<_> = words.collect();
        if let Some(at) = paths.iter().position(|word| word.starts_with('-'))
            && paths.remove(at) != "--"
        {
            return None;
        }
        (paths.len() <= CHECKSUM_PATHS_MAX_COUNT).then_some(Self {
            hash,
            paths,
            is_beside_session: false,
        })
    }

    /// Serialises the command for the relay to another node.
    pub(super) fn write(&self) -> String {
        // Strings, booleans and unit variants always have a JSON form.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Parses a command from another node.
    pub(super) fn read(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    /// Returns true if the command waits for the end of its standard input.
    ///
    /// The input of other commands must end only with their channel, because that end cancels them, also across a
    /// relay.
    pub(super) fn reads_input(&self) -> bool {
        self.paths.is_empty()
    }

    /// Runs the command until its end, or until the client closes the channel.
    pub(super) async fn serve(&self, session: &Session, mut input: RequestReceiver) {
        if self.reads_input() {
            // rclone detects a command by its hash of no input.
            match input.next().await {
                None => session.outlet.send(result_line(&self.hash.of_nothing(), "-")),
                Some(_) => send_failure(&session.outlet, "cannot hash standard input; name a file"),
            }
            return;
        }
        let answered = pin!(self.answer(session));
        let closed = pin!(async { while input.next().await.is_some() {} });
        if matches!(select(answered, closed).await, Either::Right(_)) {
            session.outlet.fails();
        }
    }

    async fn answer(&self, session: &Session) {
        for name in &self.paths {
            match self.hash_of(session, name).await {
                Ok(hash) => session.outlet.send(result_line(&hash, name)),
                Err(error) => {
                    report_error(&error, session.log.id);
                    let Some(refused) = status_of(&session.files.path_mask().hide(error)) else {
                        return session.outlet.fails();
                    };
                    send_failure(&session.outlet, &format!("cannot hash {name}: {}", refused.text));
                }
            }
        }
    }

    async fn hash_of(&self, session: &Session, name: &str) -> Result<Vec<u8>, Error> {
        session.files.pace().await?;
        let path = session.file_path(name)?;
        // The connection is not idle while a large file is read.
        session
            .files
            .hash(&path, self.hash, || session.flow.touch())
            .await
    }
}

/// Sends a line to standard error, and makes the exit status a failure.
pub(super) fn send_failure(outlet: &Outlet, text: &str) {
    let text = text.replace(char::is_control, "?");
    let switch = char::from(STREAM_SWITCH);
    outlet.send(format!("{switch}{text}\n{switch}").into_bytes());
    outlet.fails();
}

/// Returns the line for a file. It begins with a backslash if the name has escapes.
fn result_line(hash: &[u8], name: &str) -> Vec<u8> {
    let escaped = name
        .replace('\\', "\\\\")
        .replace('\n', "\\n")
        .replace('\r', "\\r");
    let mark = if escaped == name { "" } else { "\\" };
    format!("{mark}{}  {escaped}\n", hex::encode(hash)).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scp::command::Scp;

    #[test]
    fn command_lines_are_read() {
        let command = ChecksumCommand::parse(br#"/usr/bin/md5sum a\ b -- '-c' "d\e\$""#).unwrap();
        assert_eq!(command.hash, FileHash::Md5);
        assert_eq!(command.paths, ["a b", "-c", r"d\e$"]);
        let too_many = format!("md5sum{}", " a".repeat(CHECKSUM_PATHS_MAX_COUNT + 1));
        for other in [
            "",
            "md5 -r",
            "md5sum -c a",
            "md5sum 'a",
            "md5sum a\0",
            too_many.as_str(),
        ] {
            assert_eq!(ChecksumCommand::parse(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn a_relayed_command_is_not_taken_for_scp() {
        let command = ChecksumCommand::parse(b"sha1sum a").unwrap();
        assert_eq!(Scp::read(&command.write()), None);
        assert_eq!(ChecksumCommand::read(&command.write()), Some(command));
    }
}
