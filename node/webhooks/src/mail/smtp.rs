//! One session with the mail server. The connector opens the stream, and `lettre` speaks SMTP.

use std::error::Error as _;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd as _;
use std::pin::Pin;
use std::task::{Context, Poll};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_outbound::{ByteStream, Connector, OutboundError, shorten};
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::commands::{Auth, Data, Mail, Rcpt, Starttls};
use lettre::transport::smtp::extension::{ClientId, MailBodyParameter, MailParameter};
use lettre::transport::smtp::response::Response;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::settings::{Encryption, Login, MailSettings};
use crate::sender::ERROR_MAX_BYTES;

/// Reason why the server has not accepted a mail.
pub(super) enum Failure {
    /// A later attempt may succeed.
    NotSent(String),
    /// The mail or its recipients are refused for good.
    Rejected(String),
    /// The recipients may have it, so it counts for the limit.
    Unknown,
}

impl Failure {
    fn of(subject: &str, error: &SmtpError) -> Self {
        if error.is_permanent() {
            Self::Rejected(describe(subject, error))
        } else {
            Self::NotSent(describe(subject, error))
        }
    }

    pub(super) fn text(&self) -> String {
        match self {
            Self::NotSent(text) | Self::Rejected(text) => shorten(text, ERROR_MAX_BYTES),
            Self::Unknown => "the mail server has not confirmed the mail".to_owned(),
        }
    }
}

/// Describes a failed command, and quotes the reply. `subject` is what the server was asked to accept.
fn describe(subject: &str, error: &SmtpError) -> String {
    let cause = error
        .source()
        .map(|cause| OutboundError::of(cause).text)
        .unwrap_or_default();
    if let Some(code) = error.status() {
        return format!("the mail server refuses {subject}: {code} {cause}");
    }
    // The parser of `lettre` writes "error RULE at: INPUT".
    let cause = match cause.split_once(" at: ") {
        Some((_, input)) if error.is_response() => format!("its reply is not SMTP: {}", input.trim_end()),
        _ => cause,
    };
    format!("the mail server has not accepted {subject}: {cause}")
}

fn unreachable(error: impl Into<OutboundError>) -> String {
    format!("cannot connect to the mail server: {}", error.into())
}

/// Connects, encrypts and logs in. With OAuth, the password in `login` is the token.
pub(super) async fn connect(
    connector: &Connector,
    settings: &MailSettings,
    login: Option<Login>,
) -> Result<AsyncSmtpConnection, String> {
    let name = ClientId::Domain(settings.from.email.domain().to_owned());
    let socket = connector
        .connect(&settings.host, settings.port)
        .await
        .map_err(unreachable)?;
    let mut greeting = &b""[..];
    if settings.encryption == Encryption::StartTls {
        request_tls(&socket, &name).await?;
        greeting = b"220 ready\r\n";
    }
    let mut connection = if settings.encryption == Encryption::None {
        greet(Box::new(socket), &name).await?
    } else {
        let stream = connector
            .start_tls(&settings.host, socket)
            .await
            .map_err(unreachable)?;
        greet(Box::new(EncryptedStream { greeting, stream }), &name).await?
    };
    if let Some(login) = login {
        log_in(&mut connection, &login, settings.oauth.is_some()).await?;
    }
    Ok(connection)
}

async fn greet(stream: Box<dyn AsyncTokioStream>, name: &ClientId) -> Result<AsyncSmtpConnection, String> {
    let greeted = AsyncSmtpConnection::connect_with_transport(stream, name).await;
    greeted.map_err(|error| describe("the connection", &error))
}

/// Holds the unencrypted part of a session, up to the reply to `STARTTLS`.
///
/// `lettre` takes no certificate check of ours and never returns a stream, so this part uses a duplicate of the
/// socket. All that it has read is dropped with it, as RFC 3207, section 4.2 demands.
async fn request_tls(socket: &TcpStream, name: &ClientId) -> Result<(), String> {
    let duplicate = socket.as_fd().try_clone_to_owned().map_err(unreachable)?;
    let duplicate = TcpStream::from_std(duplicate.into()).map_err(unreachable)?;
    let mut plain = greet(Box::new(duplicate), name).await?;
    if !plain.can_starttls() {
        return Err("the mail server does not offer STARTTLS; the operator must check smtp_url".to_owned());
    }
    let reply = plain.command(Starttls).await;
    reply.map(drop).map_err(|error| describe("STARTTLS", &error))
}

async fn log_in(connection: &mut AsyncSmtpConnection, login: &Login, is_token: bool) -> Result<(), String> {
    let (mechanisms, names) = if is_token {
        (&[Mechanism::Xoauth2][..], "XOAUTH2")
    } else {
        (DEFAULT_MECHANISMS, "PLAIN or LOGIN")
    };
    if connection.server_info().get_auth_mechanism(mechanisms).is_none() {
        return Err(format!("the mail server offers no login by {names}"));
    }
    let credentials = Credentials::new(login.0.clone(), login.1.clone());
    let refused = |error| describe("the login", &error);
    if !is_token {
        return connection
            .auth(mechanisms, &credentials)
            .await
            .map(drop)
            .map_err(refused);
    }
    let command = Auth::new(Mechanism::Xoauth2, credentials, None).map_err(refused)?;
    let reply = connection.command(command).await.map_err(refused)?;
    if !reply.has_code(334) {
        return Ok(());
    }
    // The challenge has the details of a refusal, and the refusal itself follows an empty line.
    let details = STANDARD
        .decode(reply.first_word().unwrap_or_default())
        .unwrap_or_default();
    let details = login.hide_in(&String::from_utf8_lossy(&details));
    let reply = connection.command("\r\n").await;
    reply
        .map(drop)
        .map_err(|error| format!("{} {details}", refused(error)))
}

/// Sends a mail to the recipients that the server accepts. Also returns a sentence about the others.
///
/// A temporary refusal fails the whole mail, so that its repetition reaches everybody once.
pub(super) async fn transfer(
    connection: &mut AsyncSmtpConnection,
    mail: &lettre::Message,
) -> Result<(Response, String), Failure> {
    let (envelope, mut refused) = (mail.envelope(), Vec::new());
    let text = mail.formatted();
    let options = [
        envelope
            .from()
            .into_iter()
            .chain(envelope.to())
            .any(|address| !address.to_string().is_ascii())
            .then_some(MailParameter::SmtpUtfEight),
        (!text.is_ascii()).then_some(MailParameter::Body(MailBodyParameter::EightBitMime)),
    ];
    let options = options.into_iter().flatten().collect();
    let sender = Mail::new(envelope.from().cloned(), options);
    connection
        .command(sender)
        .await
        .map_err(|error| Failure::of("the sender", &error))?;
    for address in envelope.to() {
        match connection.command(Rcpt::new(address.clone(), Vec::new())).await {
            Ok(_) => {}
            Err(error) if error.is_permanent() && refused.len() + 1 < envelope.to().len() => {
                refused.push(describe(address.as_ref(), &error));
            }
            Err(error) => return Err(Failure::of(address.as_ref(), &error)),
        }
    }
    connection
        .command(Data)
        .await
        .map_err(|error| Failure::of("the mail", &error))?;
    match connection.message(&text).await {
        Ok(reply) => Ok((reply, refused.join("; "))),
        Err(error) if error.status().is_some() => Err(Failure::of("the mail", &error)),
        Err(_) => Err(Failure::Unknown),
    }
}

/// TLS stream in the form that `lettre` takes.
struct EncryptedStream {
    /// Read first. `lettre` expects a greeting, which a server does not repeat after `STARTTLS`.
    greeting: &'static [u8],
    stream: Box<dyn ByteStream>,
}

impl std::fmt::Debug for EncryptedStream {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("EncryptedStream")
    }
}

impl AsyncTokioStream for EncryptedStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl AsyncRead for EncryptedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.greeting.is_empty() {
            Pin::new(&mut self.stream).poll_read(context, buffer)
        } else {
            Pin::new(&mut self.greeting).poll_read(context, buffer)
        }
    }
}

impl AsyncWrite for EncryptedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
