//! Control connection to an FTP server: login, commands, and the start and end of transfers.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Bytes, BytesMut};
use filegrid_outbound::limits::OUTBOUND_IDLE_TIMEOUT;
use filegrid_outbound::{Connector, OutboundError};
use futures::FutureExt as _;
use rustls::{InvalidMessage, SupportedProtocolVersion};
use suppaftp::tokio::{AsyncRustlsFtpStream, AsyncRustlsStream, TransferStream};
use suppaftp::types::Response;
use suppaftp::{FtpError, FtpResult, Mode, Status};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::tls::{FailureSlot, SessionTls, parse_pin};
use crate::TargetError;
use crate::settings::{FtpTarget, FtpTls};

/// Bytes that are read from a data connection at once.
const READ_BYTES: usize = 64 << 10;
/// Longest text of a server that an error repeats.
const TEXT_MAX_BYTES: usize = 200;

/// Data connection.
pub(super) type Transfer = TransferStream<AsyncRustlsStream>;

/// Reply of an FTP server.
#[derive(Debug)]
pub(super) struct FtpReply {
    pub(super) code: u16,
    /// All lines, with their codes.
    pub(super) text: String,
}

impl FtpReply {
    fn new(response: &Response) -> Self {
        let text = String::from_utf8_lossy(&response.body).into_owned();
        // `Status` lacks many codes.
        let code = text.lines().last().and_then(|line| line.get(..3)?.parse().ok());
        // vsftpd reports its own crash with the code of an unknown command, even after it has executed that.
        let has_crashed = code == Some(500) && text.contains("500 OOPS");
        Self {
            code: if has_crashed { 421 } else { code.unwrap_or(0) },
            text,
        }
    }

    pub(super) fn is_success(&self) -> bool {
        matches!(self.code, 200..=299)
    }

    /// Returns true if the server has not executed the command (RFC 959, section 4.2).
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self.code, 450 | 452 | 500..=550 | 553)
    }

    /// Returns true if the reply to a listing says that the directory is empty.
    ///
    /// A forbidden listing has the same codes, so only known words count.
    pub(super) fn means_no_files(&self) -> bool {
        const EMPTY: [&str; 8] = [
            "no file",
            "no such file",
            "no match",
            "no entries",
            "no data sets",
            "no members",
            "not found",
            "empty",
        ];
        const FORBIDDEN: [&str; 6] = ["denied", "permi", "allowed", "forbidden", "authori", "no access"];
        let text = self.text.to_ascii_lowercase();
        let has_any = |words: &[&str]| words.iter().any(|word| text.contains(*word));
        matches!(self.code, 450 | 550) && has_any(&EMPTY) && !has_any(&FORBIDDEN)
    }

    /// Returns true if the server does not know the command.
    pub(super) fn is_unknown_command(&self) -> bool {
        matches!(self.code, 500 | 502 | 504)
    }

    /// Returns the last line without its code.
    pub(super) fn value(&self) -> &str {
        let line = self.text.lines().last().unwrap_or_default();
        line.get(4..).unwrap_or_default().trim()
    }

    /// Describes a reply that is not the expected one.
    pub(super) fn error(&self, command: &str) -> TargetError {
        let mut text = self.value().replace(char::is_control, " ");
        text.truncate(text.floor_char_boundary(TEXT_MAX_BYTES));
        let text = format!("the FTP server replies to {command} with {} {text}", self.code);
        match self.code {
            _ if !self.is_refusal() => TargetError::temporary(text),
            500.. => TargetError::refusal(text),
            // A busy file or a full disk passes.
            _ => TargetError::of_request(text).with_no_effect(true),
        }
    }
}

/// Control connection after the login.
pub(super) struct FtpSession {
    stream: AsyncRustlsFtpStream,
    tls: Option<SessionTls>,
    failure: FailureSlot,
    /// Set when a data connection opens. The command of a transfer is sent only after that.
    has_data_connection: Arc<AtomicBool>,
    /// Absolute path of the directory in which the account begins.
    pub(super) home: String,
    /// True if the server has `MLST` and `MLSD`.
    pub(super) has_facts: bool,
    /// False while a reply is outstanding.
    ///
    /// After a failure or a cancellation, it could be taken for the next one.
    pub(super) is_reusable: bool,
}

/// Waits for an operation of `suppaftp`.
///
/// A reply that the operation has not expected is the inner error.
async fn await_reply<T>(
    failure: &FailureSlot,
    operation: impl Future<Output = FtpResult<T>>,
) -> Result<Result<T, FtpReply>, TargetError> {
    match timeout(OUTBOUND_IDLE_TIMEOUT, operation).await {
        Ok(Ok(value)) => Ok(Ok(value)),
        Ok(Err(FtpError::UnexpectedResponse(response))) => Ok(Err(FtpReply::new(&response))),
        Ok(Err(error)) => Err(failure.lock().take().unwrap_or_else(|| match error {
            FtpError::Io(error) if is_plain_text_in_tls(&error) => TargetError::temporary(
                "the FTP server has broken TLS with an unencrypted message, as vsftpd does after a fatal error; \
                 its operator should check its settings, such as the account's root and the passive ports",
            ),
            FtpError::Io(error) => OutboundError::from(error).into(),
            _ => TargetError::temporary(
                "the reply is not that of an FTP server: check the fields port and tls",
            ),
        })),
        Err(_) => Err(too_slow()),
    }
}

fn is_plain_text_in_tls(error: &std::io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    cause == Some(&rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType))
}

pub(super) fn too_slow() -> TargetError {
    TargetError::temporary("the FTP server does not respond in time")
}

/// Makes data connections go to `host`, whatever address the server names.
fn with_data_host(
    stream: AsyncRustlsFtpStream,
    connector: Connector,
    host: String,
    failure: FailureSlot,
    has_connected: Arc<AtomicBool>,
) -> AsyncRustlsFtpStream {
    stream.passive_stream_builder(move |address| {
        let (connector, host, failure) = (connector.clone(), host.clone(), Arc::clone(&failure));
        let has_connected = Arc::clone(&has_connected);
        Box::pin(async move {
            let connected = connector.connect(&host, address.port()).await;
            has_connected.store(connected.is_ok(), Ordering::Relaxed);
            connected.map_err(|cause| {
                *failure.lock() = Some(TargetError::temporary(format!(
                    "cannot open a data connection to port {}: {cause}; check the firewall of the server",
                    address.port()
                )));
                FtpError::Io(std::io::Error::other(cause))
            })
        })
    })
}

impl FtpSession {
    /// Connects and logs in.
    pub(super) async fn open(
        target: &FtpTarget,
        password: &str,
        connector: &Connector,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<Self, TargetError> {
        let socket = connector.connect(&target.host, target.port()).await?;
        let (data_host, data_connector) = if connector.uses_proxy(&target.host) {
            (target.host.clone(), connector.clone())
        } else {
            // Another look-up of the name could return another machine. The proxy's exceptions may lack the address.
            let peer = socket.peer_addr().map_err(OutboundError::from)?;
            (peer.ip().to_string(), connector.without_proxy())
        };
        let failure = FailureSlot::default();
        let pin = target.certificate.as_deref().and_then(parse_pin);
        let tls = SessionTls::new(pin, connector.verifier(), versions, &failure)?;
        let greeted = if target.tls == FtpTls::Implicit {
            let connect = AsyncRustlsFtpStream::connect_secure_implicit_with_stream;
            await_reply(&failure, connect(socket, tls.clone(), &target.host)).await?
        } else {
            await_reply(&failure, AsyncRustlsFtpStream::connect_with_stream(socket)).await?
        };
        let mut stream =
            greeted.map_err(|reply| TargetError::temporary(reply.error("the connection").text))?;
        if target.tls == FtpTls::Explicit {
            let secured = await_reply(&failure, stream.into_secure(tls.clone(), &target.host)).await?;
            stream = secured.map_err(|reply| match reply.error("the request for TLS") {
                error if error.is_refusal() => {
                    TargetError::of_target(format!("{error}; check the field tls"))
                }
                error => error,
            })?;
        }
        let has_data_connection = Arc::new(AtomicBool::new(false));
        let mut session = Self {
            stream: with_data_host(
                stream,
                data_connector,
                data_host.clone(),
                Arc::clone(&failure),
                Arc::clone(&has_data_connection),
            ),
            has_data_connection,
            tls: (target.tls != FtpTls::None).then_some(tls),
            failure,
            home: String::new(),
            has_facts: false,
            is_reusable: true,
        };
        session.log_in(&target.username, password).await?;
        if target.tls == FtpTls::Implicit {
            session.require("PBSZ 0").await?;
            session.require("PROT P").await?;
        }
        session.negotiate(data_host.contains(':')).await?;
        Ok(session)
    }

    async fn log_in(&mut self, username: &str, password: &str) -> Result<(), TargetError> {
        let mut reply = self.command(&format!("USER {username}")).await?;
        if reply.code == 331 {
            reply = self.command(&format!("PASS {password}")).await?;
        }
        if reply.is_success() {
            return Ok(());
        }
        let mut text = reply.error("the login").text;
        if !password.is_empty() {
            text = text.replace(password, "…");
        }
        // ProFTPD reports its limits of connections with the code of a wrong password.
        let words = reply.text.to_ascii_lowercase();
        let is_busy = words.contains("maximum number") || words.contains("too many");
        Err(match reply.code {
            332 | 430 | 500.. if !is_busy => {
                TargetError::of_login(format!("{text}; check username and password"))
            }
            _ => TargetError::temporary(text),
        })
    }

    /// Finds the features of the server and the home directory, and selects binary transfers.
    async fn negotiate(&mut self, is_ipv6: bool) -> Result<(), TargetError> {
        let features = self.command("FEAT").await?.text.to_ascii_uppercase();
        let has = |name| {
            features
                .lines()
                .any(|line| line.split_whitespace().next() == Some(name))
        };
        self.has_facts = has("MLST");
        if is_ipv6 || has("EPSV") {
            self.stream.set_mode(Mode::ExtendedPassive);
        }
        if has("UTF8") {
            // Servers that always use UTF-8 may refuse it.
            self.command("OPTS UTF8 ON").await?;
        }
        self.require("TYPE I").await?;
        let reply = self.require("PWD").await?;
        let quoted = reply
            .text
            .split_once('"')
            .and_then(|(_, rest)| rest.rsplit_once('"'));
        let home = quoted.map(|(home, _)| home.replace("\"\"", "\""));
        let home = home.filter(|home| home.starts_with('/'));
        let unknown = || TargetError::of_target("the FTP server does not have paths that begin with a slash");
        self.home = home.ok_or_else(unknown)?;
        Ok(())
    }

    /// Sends a command, and returns its reply, whatever the code is.
    pub(super) async fn command(&mut self, line: &str) -> Result<FtpReply, TargetError> {
        self.is_reusable = false;
        let reply = await_reply(&self.failure, self.stream.custom_command(line, &[])).await?;
        let reply = reply.map_or_else(|reply| reply, |response| FtpReply::new(&response));
        self.is_reusable = reply.code >= 200 && reply.code != 421;
        Ok(reply)
    }

    /// Sends a command without secrets, and fails unless it succeeds.
    pub(super) async fn require(&mut self, line: &str) -> Result<FtpReply, TargetError> {
        match self.command(line).await? {
            reply if reply.is_success() => Ok(reply),
            reply => Err(reply.error(line)),
        }
    }

    /// Returns true if the server has closed the idle connection, or has announced that.
    pub(super) async fn is_closed(&self) -> bool {
        self.stream
            .get_ref()
            .await
            .peek(&mut [0])
            .now_or_never()
            .is_some()
    }

    /// Returns true if a further data connection could not resume the TLS session.
    pub(super) fn lacks_tickets(&self) -> bool {
        self.tls.as_ref().is_some_and(SessionTls::is_exhausted)
    }

    /// Sends a command that returns data. The inner error is the reply by which the server declines.
    pub(super) async fn begin_download(
        &mut self,
        line: &str,
    ) -> Result<Result<Transfer, FtpReply>, TargetError> {
        self.is_reusable = false;
        let expected = [Status::AboutToSend, Status::AlreadyOpen];
        let begun = await_reply(&self.failure, self.stream.custom_data_command(line, &expected)).await?;
        self.is_reusable = begun.as_ref().is_err_and(FtpReply::is_refusal);
        Ok(begun.map(|(_, transfer)| transfer))
    }

    /// Works like [`Self::begin_download`] for `STOR`. An error tells if the command was not sent.
    pub(super) async fn begin_upload(
        &mut self,
        path: &str,
    ) -> Result<Result<Transfer, FtpReply>, TargetError> {
        self.is_reusable = false;
        self.has_data_connection.store(false, Ordering::Relaxed);
        let begun = await_reply(&self.failure, self.stream.put_with_stream(path)).await;
        let is_sent = self.has_data_connection.load(Ordering::Relaxed);
        let unsent = |error: TargetError| error.with_no_effect(true);
        let begun = match begun {
            Ok(Err(reply)) if !is_sent => {
                return Err(unsent(reply.error("the request for a data connection")));
            }
            Err(error) if !is_sent => return Err(unsent(error)),
            begun => begun?,
        };
        self.is_reusable = begun.as_ref().is_err_and(FtpReply::is_refusal);
        Ok(begun)
    }

    /// Closes a data connection, and fails unless the server confirms the whole transfer.
    pub(super) async fn finish(&mut self, transfer: Transfer) -> Result<(), TargetError> {
        let finished = await_reply(&self.failure, transfer.finish()).await?;
        finished.map_err(|reply| TargetError::temporary(reply.error("the transfer").text))?;
        self.is_reusable = true;
        Ok(())
    }

    /// Works like [`Self::finish`] after a listing. The inner error is the reply by which it fails.
    ///
    /// vsftpd and Pure-FTPd report an unreadable directory and a truncated listing with the code of a success.
    pub(super) async fn finish_listing(
        &mut self,
        mut transfer: Transfer,
    ) -> Result<Result<(), FtpReply>, TargetError> {
        // The server may have closed its side already.
        let _ = timeout(OUTBOUND_IDLE_TIMEOUT, transfer.get_mut().shutdown()).await;
        // `suppaftp` drops the text of the reply that `finish` reads. So it gets the reply to `NOOP` instead.
        let first = self.command("NOOP").await?;
        self.is_reusable = false;
        let second = await_reply(&self.failure, transfer.finish()).await?;
        let reply = match second {
            // The server has answered `NOOP` during the transfer.
            Ok(()) => None,
            Err(second) if first.code == 200 => Some(second),
            Err(_) => Some(first),
        };
        if let Some(reply) = reply {
            let words = reply.text.to_ascii_lowercase();
            let warnings = ["output truncated", "failed to open", "unable to read"];
            if let Some(warning) = warnings.iter().find(|warning| words.contains(**warning)) {
                let text = format!("the FTP server does not list the whole directory: {warning}");
                return Err(TargetError::refusal(text));
            }
            if !matches!(reply.code, 226 | 250) {
                self.is_reusable = reply.is_refusal();
                return Ok(Err(reply));
            }
        }
        self.is_reusable = true;
        Ok(Ok(()))
    }
}

/// Reads the next bytes of a data connection. Returns `None` at its end.
pub(super) async fn receive(transfer: &mut Transfer) -> Result<Option<Bytes>, TargetError> {
    let mut bytes = BytesMut::with_capacity(READ_BYTES);
    // Reading from `transfer` itself would consume the final reply, whose text `finish_listing` needs.
    let read = timeout(OUTBOUND_IDLE_TIMEOUT, transfer.get_mut().read_buf(&mut bytes)).await;
    match read.map_err(|_| too_slow())? {
        Ok(0) => Ok(None),
        // A short read must not keep the whole buffer in memory.
        Ok(length) if length < READ_BYTES / 2 => Ok(Some(Bytes::copy_from_slice(&bytes))),
        Ok(_) => Ok(Some(bytes.freeze())),
        // Many servers do not end TLS. Their reply on the control connection confirms the transfer.
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(OutboundError::from(error).into()),
    }
}

/// Writes bytes to a data connection.
pub(super) async fn send(transfer: &mut Transfer, bytes: &[u8]) -> Result<(), TargetError> {
    for piece in bytes.chunks(READ_BYTES) {
        let written = timeout(OUTBOUND_IDLE_TIMEOUT, transfer.write_all(piece)).await;
        written.map_err(|_| too_slow())?.map_err(OutboundError::from)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(line: &str) -> FtpReply {
        FtpReply {
            code: line.split_at(3).0.parse().unwrap(),
            text: line.to_owned(),
        }
    }

    #[test]
    fn only_known_words_mean_an_empty_directory() {
        for line in [
            "550 No files found.",
            "450 No files found",
            "550 *: No such file or directory",
        ] {
            assert!(reply(line).means_no_files(), "{line}");
        }
        for line in [
            "550 Permission denied.",
            "550 Not found, or access denied",
            "550 File unavailable (e.g., file not found, no access)",
            "550 Failed",
            "451 No files found",
        ] {
            assert!(!reply(line).means_no_files(), "{line}");
        }
    }
}
