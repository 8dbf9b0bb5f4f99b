//! Clients of the tour. They report what a server of any version replies, and assert nothing about it.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use filegrid_harness::ftp::{Ftp, PASSWORD};
use filegrid_harness::wire::Wire;
use filegrid_sftp::field_reader::{FieldReader, put_string, put_u32, put_u64};
use russh::client;
use russh::keys::{PrivateKey, PrivateKeyWithHashAlg, PublicKeyOrCertificate, ssh_key};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::upgrade::facts::{Observed, sha256};
use crate::upgrade::tour::StepResult;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Header fields of the connection, which are no part of an API.
const FRAMING: [&str; 4] = ["connection", "content-length", "keep-alive", "transfer-encoding"];
/// Header fields whose values describe stored data.
const STORED: [&str; 7] = [
    "content-disposition",
    "content-range",
    "etag",
    "last-modified",
    "repr-digest",
    "upload-length",
    "upload-offset",
];

/// Sends an HTTP request with `Connection: close`, by TLS if there is a certificate to trust.
pub(crate) fn http(port: u16, certificate: Option<&Path>, request: &[u8]) -> StepResult {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut wire = match certificate {
        Some(certificate) => Wire::secure(stream, certificate),
        None => Wire::Plain(stream),
    };
    // A server that refuses a request may close early. Its response counts.
    let _ = wire.write_all(request);
    let mut bytes = Vec::new();
    let _ = wire.read_to_end(&mut bytes);
    let mut fields = [httparse::EMPTY_HEADER; 64];
    let mut response = httparse::Response::new(&mut fields);
    let httparse::Status::Complete(head_bytes) = response.parse(&bytes)? else {
        return Err("the response is incomplete".into());
    };
    let status = response.code.unwrap();
    let mut observed = Observed {
        is_success: status < 400,
        text: String::from_utf8_lossy(&bytes[..head_bytes]).into_owned(),
        shape: [format!("status {status}")].into(),
        ..Observed::default()
    };
    let mut body = bytes[head_bytes..].to_vec();
    for field in &*response.headers {
        let (name, value) = (field.name.to_lowercase(), std::str::from_utf8(field.value)?);
        if name == "transfer-encoding" {
            body = join_chunks(&body);
        } else if name == "content-type" {
            let media_type = value.split(';').next().unwrap();
            observed.shape.insert(format!("header {name}: {media_type}"));
        } else if !FRAMING.contains(&name.as_str()) {
            observed.shape.insert(format!("header {name}"));
        }
        if STORED.contains(&name.as_str()) {
            observed.values.insert(format!("header {name}: {value}"));
        }
    }
    observed.add_body(&body);
    Ok(observed)
}

fn join_chunks(mut chunks: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    while let Ok(httparse::Status::Complete((start, size @ 1..))) = httparse::parse_chunk_size(chunks) {
        let end = start + usize::try_from(size).unwrap();
        body.extend_from_slice(&chunks[start..end]);
        chunks = &chunks[end + 2..];
    }
    body
}

/// Logs in by FTP and sends commands that `; ` separates. `STOR` and `APPE` upload `body`.
pub(crate) fn ftp(port: u16, name: &str, commands: &str, body: &[u8]) -> StepResult {
    let mut ftp = Ftp::over(TcpStream::connect((Ipv4Addr::LOCALHOST, port))?);
    let mut observed = Observed::default();
    if !ftp.try_login(name) {
        observed.shape.insert("login refused".to_owned());
        return Ok(observed);
    }
    observed.is_success = true;
    observed.shape.insert("login accepted".to_owned());
    for command in commands.split_terminator("; ") {
        let verb = command.split(' ').next().unwrap();
        let is_upload = ["STOR", "APPE"].contains(&verb);
        let is_transfer = is_upload || ["RETR", "LIST", "NLST", "MLSD"].contains(&verb);
        let data = is_transfer.then(|| ftp.passive());
        let (mut code, mut text) = ftp.ask(command);
        if let Some(mut data) = data.filter(|_| code == 150) {
            let mut received = Vec::new();
            if is_upload {
                data.write_all(body)?;
            } else {
                data.read_to_end(&mut received)?;
            }
            drop(data);
            code = ftp.reply().0;
            text = format!("SHA-256 {}", sha256(&received));
        }
        if verb == "FEAT" {
            // `MLST` lists its facts in one line.
            let features = text.lines().filter_map(|line| line.strip_prefix(' '));
            let words = features.flat_map(|feature| feature.split_terminator([' ', ';']));
            observed.shape.extend(words.map(|word| format!("FEAT {word}")));
        }
        observed.is_success &= code < 400;
        observed.shape.insert(format!("{command}: {code}"));
        observed.values.insert(format!("{command}: {}", text.trim_end()));
        observed.text += &text;
    }
    Ok(observed)
}

/// Returns the SSH key of the tour's accounts.
pub(crate) fn ssh_key() -> PrivateKey {
    ssh_key::private::Ed25519Keypair::from_seed(&[7; 32]).into()
}

/// Handler that accepts every host key, and keeps it.
struct HostKey(Arc<Mutex<String>>);

impl client::Handler for HostKey {
    type Error = russh::Error;

    async fn check_server_key(&mut self, key: &PublicKeyOrCertificate) -> Result<bool, russh::Error> {
        if let PublicKeyOrCertificate::PublicKey { key, .. } = key {
            *self.0.lock().unwrap() = key.to_openssh().unwrap();
        }
        Ok(true)
    }
}

/// Logs in by SFTP with `key` or `password`, and then may `put`, `patch` or `interrupt` a path.
pub(crate) fn sftp(port: u16, words: &[&str], body: &[u8]) -> StepResult {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, sftp_session(port, words, body)).await? })
}

async fn sftp_session(port: u16, words: &[&str], body: &[u8]) -> StepResult {
    let host_key = Arc::default();
    let handler = HostKey(Arc::clone(&host_key));
    let mut session = client::connect(Arc::default(), (Ipv4Addr::LOCALHOST, port), handler).await?;
    let login = if words[1] == "key" {
        let key = PrivateKeyWithHashAlg::new(Arc::new(ssh_key()), None);
        session.authenticate_publickey(words[0], key).await?
    } else {
        session.authenticate_password(words[0], PASSWORD).await?
    };
    if !login.success() {
        return Err("login refused".into());
    }
    let mut observed = Observed::success();
    observed.shape.insert("login accepted".to_owned());
    observed
        .values
        .insert(format!("host key {}", host_key.lock().unwrap()));
    let channel = session.channel_open_session().await?;
    channel.request_subsystem(true, "sftp").await?;
    let mut stream = channel.into_stream();
    let version = exchange(&mut stream, 1, &[]).await?;
    let mut extensions = FieldReader::new(&version);
    while !extensions.is_empty() {
        let [name, data] = [(); 2].map(|()| String::from_utf8_lossy(extensions.string().unwrap()));
        observed.shape.insert(format!("extension {name} {data}"));
    }
    if let [_, _, action, path] = words {
        write_file(&mut stream, action, path, body).await?;
    }
    Ok(observed)
}

async fn write_file(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    action: &str,
    path: &str,
    body: &[u8],
) -> std::io::Result<()> {
    // WRITE alone keeps the other bytes of the file; CREAT and TRUNC replace it.
    let (flags, start) = if action == "patch" {
        (0x02, 5000)
    } else {
        (0x1a, 0)
    };
    let mut open = Vec::new();
    put_string(&mut open, path.as_bytes());
    put_u32(&mut open, flags);
    put_u32(&mut open, 0);
    let handle = exchange(stream, 3, &open).await?;
    for (offset, piece) in (start..).step_by(30_000).zip(body.chunks(30_000)) {
        let mut write = handle.clone();
        put_u64(&mut write, offset);
        put_string(&mut write, piece);
        exchange(stream, 6, &write).await?;
    }
    if action != "interrupt" {
        exchange(stream, 4, &handle).await?;
    }
    Ok(())
}

/// Sends an SFTP packet, and returns the reply after its ID.
///
/// The ID is always 3, which in `INIT` is the version.
async fn exchange(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    kind: u8,
    fields: &[u8],
) -> std::io::Result<Vec<u8>> {
    let mut packet = Vec::new();
    put_string(&mut packet, &[&[kind, 0, 0, 0, 3], fields].concat());
    stream.write_all(&packet).await?;
    let mut reply = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut reply).await?;
    if reply[0] == 101 && reply[5..9] != [0; 4] {
        return Err(std::io::Error::other(String::from_utf8_lossy(&reply)));
    }
    Ok(reply.split_off(5))
}
