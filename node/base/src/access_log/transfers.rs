//! Transfer log: a line for each transfer of FTP, SFTP and SCP, beside its line in the access log.
//!
//! Programs for version 0.1.0 read these lines. They exist only as text.

use std::fmt::Display;
use std::io::Write as _;
use std::time::Duration;

use filegrid_common::safe_text::is_unsafe;

use super::{Entry, Format, WRITER, shown};
use crate::metrics::ClientProtocol;

/// Target by which `FILEGRID_LOG` selects these lines, for example `info,transfer=off`.
const TARGET: &str = "transfer";

/// Fields of a transfer that its [`Entry`] does not have.
#[derive(Debug, Clone, Copy)]
pub struct Transfer<'a> {
    /// Command of FTP; `put` or `get` for SFTP and SCP.
    pub verb: &'a str,
    /// Argument of the FTP command; for SFTP and SCP the path that the account sees.
    pub path: &'a str,
    /// Outcome: `whole`, `closed`, `broken`, `unknown`, or the code of an FTP reply.
    pub done: &'a str,
}

/// Returns true if the lines are written. They follow the access log, unless `FILEGRID_LOG` names them.
pub(super) fn is_enabled(format: Format, has_access_log: bool) -> bool {
    let is_named = std::env::var("FILEGRID_LOG").is_ok_and(|filter| filter.contains(TARGET));
    format == Format::Text
        && (has_access_log || is_named)
        && tracing::enabled!(target: TARGET, tracing::Level::INFO)
}

impl Transfer<'_> {
    /// Logs the transfer, unless `FILEGRID_LOG` excludes it.
    pub fn write(&self, entry: &Entry<'_>) {
        if let Some(writer) = WRITER.get().filter(|writer| writer.has_transfers) {
            writer.append(|line| self.write_text(entry, line, &super::Now, entry.duration()));
        }
    }

    fn write_text(
        &self,
        entry: &Entry<'_>,
        line: &mut Vec<u8>,
        time: &impl Display,
        duration: Duration,
    ) -> std::io::Result<()> {
        let (protocol, peer, user, bytes) = (
            entry.protocol.name(),
            entry.client,
            shown(entry.user),
            entry.bytes,
        );
        let (verb, path, done) = (self.verb, shown(self.path), self.done);
        write!(
            line,
            "{time}  INFO {TARGET}: protocol={protocol:?} peer={peer} user={user:?} verb={verb:?} "
        )?;
        if matches!(entry.protocol, ClientProtocol::Ftp | ClientProtocol::Ftps) {
            return writeln!(
                line,
                "path={path:?} bytes={bytes} ms={} done={done:?}",
                duration.as_millis()
            );
        }
        // This path has no quotes, unless a client could add lines or fields with it.
        if path.contains(|character: char| is_unsafe(character) || character == '=') {
            return writeln!(line, "path={path:?} bytes={bytes} done={done:?}");
        }
        writeln!(line, "path={path} bytes={bytes} done={done:?}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(protocol: ClientProtocol, path: &str) -> String {
        let entry = Entry {
            protocol,
            ..crate::access_log::tests::entry()
        };
        let (verb, done, mut line) = ("put", "closed", Vec::new());
        let transfer = Transfer { verb, path, done };
        transfer
            .write_text(&entry, &mut line, &"now", Duration::ZERO)
            .unwrap();
        String::from_utf8(line).unwrap()
    }

    #[test]
    fn paths_of_sftp_have_quotes_only_if_they_need_them() {
        assert_eq!(
            text(ClientProtocol::Sftp, "/a b"),
            "now  INFO transfer: protocol=\"SFTP\" peer=127.0.0.1 user=\"anna\" verb=\"put\" path=/a b bytes=5 \
             done=\"closed\"\n"
        );
        assert!(text(ClientProtocol::Sftp, "/a\nb").contains(r#" path="/a\nb" "#));
        assert!(text(ClientProtocol::Sftp, "/a bytes=1").contains(r#" path="/a bytes=1" "#));
    }
}
