//! The step `scan`: a client of ClamAV's daemon, with its command `INSTREAM`.
//!
//! Only the reply `OK` passes a file. But unless the daemon has `AlertExceedsMax`, it also sends that reply after it
//! has skipped content, and no command shows its settings. So it gets a probe that exceeds a limit of any daemon.

use std::future::poll_fn;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use filegrid_base::clock;
use filegrid_jobs::{Limit, Turns};
use filegrid_outbound::{Connector, OutboundError, shorten};
use filegrid_tree::AssociationId;
use hyper::http::uri::Authority;
use parking_lot::Mutex;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::content::{Pieces, StepContent, StepFile};
use crate::error::StepError;
use crate::limits::{SCANNER_PROBE_INTERVAL, SCANNER_TIMEOUT, SCANS_MAX_COUNT};

/// Reason why a node cannot scan.
pub(crate) const NO_SCANNER: &str = "the node has no scanner; the operator must set scanner";
const DEFAULT_PORT: u16 = 3310;
const REPLY_MAX_BYTES: usize = 512;
/// Beginning of the findings for content that was skipped because of a limit.
const EXCEEDED: &str = "Heuristics.Limits.Exceeded";
/// Beginning of the findings for content that was skipped because of a password.
const ENCRYPTED: &str = "Heuristics.Encrypted";
/// Archives inside each other in the probe. `MaxRecursion` is 17, and may be raised to 100.
const PROBE_DEPTH: usize = 128;

/// Address of ClamAV's daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScannerAddress {
    /// Host and port.
    Tcp(String, u16),
    /// Path of a Unix socket.
    Unix(PathBuf),
}

impl ScannerAddress {
    /// Parses the setting `scanner`; `None` if it is empty.
    ///
    /// # Errors
    ///
    /// A message for the operator.
    pub fn parse(url: &str) -> Result<Option<Self>, String> {
        let wrong = || {
            format!(
                "scanner: {url:?} is not a scanner; expected clamd://HOST:PORT, or clamd:///PATH for a Unix socket"
            )
        };
        if url.is_empty() {
            return Ok(None);
        }
        let rest = url.strip_prefix("clamd://").ok_or_else(wrong)?;
        if rest.starts_with('/') {
            return Ok(Some(Self::Unix(rest.into())));
        }
        let authority: Authority = rest.trim_end_matches('/').parse().map_err(|_| wrong())?;
        let port = match authority.as_str().strip_prefix(authority.host()) {
            Some("") => Some(DEFAULT_PORT),
            Some(_) if !authority.host().is_empty() => authority.port_u16(),
            _ => None,
        };
        Ok(Some(Self::Tcp(
            authority.host().to_owned(),
            port.ok_or_else(wrong)?,
        )))
    }
}

/// The operator's scanner, which all associations share.
pub(crate) struct Scanner {
    address: ScannerAddress,
    connector: Connector,
    max_bytes: u64,
    turns: Arc<Turns>,
    /// Time of the last successful probe.
    ///
    /// A failure resets it, since the daemon may start again with other settings.
    probed_at: Mutex<Option<Instant>>,
}

impl Scanner {
    pub(crate) fn new(address: ScannerAddress, max_bytes: u64, connector: &Connector) -> Self {
        Self {
            address,
            connector: connector.for_own_service(SCANNER_TIMEOUT),
            max_bytes,
            turns: Turns::new(Limit::Fixed {
                all: SCANS_MAX_COUNT,
                association: SCANS_MAX_COUNT / 2,
            }),
            probed_at: Mutex::new(None),
        }
    }

    /// Fails unless the scanner calls a file clean.
    pub(crate) async fn scan(&self, association: AssociationId, file: &StepFile) -> Result<(), StepError> {
        let found = self.examine(association, &file.content).await;
        let Some(finding) = found.map_err(|error| error.during("scan", &file.name))? else {
            return Ok(());
        };
        Err(
            if finding.starts_with(EXCEEDED) || finding.starts_with(ENCRYPTED) {
                let text =
                    format!("the scanner has skipped content ({finding}); ask for a smaller or plainer file");
                StepError::permanent(text).during("scan", &file.name)
            } else {
                let text =
                    format!("the scanner has found {finding}; do not open the file, and inform its sender");
                StepError::permanent(text).during("pass", &file.name)
            },
        )
    }

    /// Returns the finding for some content; `None` if all of it is clean.
    async fn examine(
        &self,
        association: AssociationId,
        content: &Arc<dyn StepContent>,
    ) -> Result<Option<String>, StepError> {
        if content.size() > self.max_bytes {
            return Err(StepError::permanent(format!(
                "it is larger than {} MiB; the operator can raise scanner_max_mib",
                self.max_bytes >> 20
            )));
        }
        let _turn = self.turns.take(association, 0).await;
        let probed_at = *self.probed_at.lock();
        if probed_at.is_none_or(|at| clock::monotonic().duration_since(at) >= SCANNER_PROBE_INTERVAL) {
            let finding = self.ask(&(Arc::new(probe()) as _)).await?;
            if !finding.is_some_and(|finding| finding.starts_with(EXCEEDED)) {
                return Err(StepError::temporary(
                    "the scanner calls skipped content clean; the operator must set AlertExceedsMax in clamd.conf",
                ));
            }
            *self.probed_at.lock() = Some(clock::monotonic());
        }
        self.ask(content)
            .await
            .inspect_err(|_| *self.probed_at.lock() = None)
    }

    /// Sends content over a new connection, and returns the finding.
    async fn ask(&self, content: &Arc<dyn StepContent>) -> Result<Option<String>, StepError> {
        let ask = async {
            match &self.address {
                ScannerAddress::Tcp(host, port) => {
                    let stream = self.connector.connect(host, *port).await.map_err(unreachable)?;
                    exchange(stream, content).await
                }
                ScannerAddress::Unix(path) => {
                    exchange(UnixStream::connect(path).await.map_err(unreachable)?, content).await
                }
            }
        };
        let reply = timeout(SCANNER_TIMEOUT, ask).await;
        reply.map_err(|_| unreachable(io::Error::from(io::ErrorKind::TimedOut)))?
    }
}

/// The text has no address, which customers must not learn.
fn unreachable(error: impl Into<OutboundError>) -> StepError {
    let error = error.into();
    StepError::temporary(format!(
        "the scanner does not reply: {error}; the operator must check it"
    ))
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    content: &Arc<dyn StepContent>,
) -> Result<Option<String>, StepError> {
    let mut pieces = Pieces::new(content);
    let mut sent = stream.write_all(b"zINSTREAM\0").await;
    // Each piece has its length before it, and an empty one ends the stream.
    while sent.is_ok() {
        let piece = poll_fn(|context| pieces.poll_next(context))
            .await?
            .unwrap_or_default();
        sent = stream.write_u32(piece.len() as u32).await;
        if piece.is_empty() {
            break;
        }
        sent = sent.and(stream.write_all(&piece).await);
    }
    // A daemon that refuses the stream has replied before it closed the connection.
    let mut reply = Vec::new();
    let mut reader = BufReader::new(stream.take(REPLY_MAX_BYTES as u64));
    let read = reader.read_until(0, &mut reply).await;
    let Some(reply) = reply.strip_suffix(&[0]) else {
        let cause = sent.and(read).err();
        return Err(unreachable(
            cause.unwrap_or_else(|| io::ErrorKind::UnexpectedEof.into()),
        ));
    };
    let reply = shorten(&String::from_utf8_lossy(reply), REPLY_MAX_BYTES);
    let verdict = reply.strip_prefix("stream: ").unwrap_or_default();
    if let Some(finding) = verdict.strip_suffix(" FOUND") {
        return Ok(Some(finding.to_owned()));
    }
    if verdict == "OK" {
        return sent.map(|()| None).map_err(unreachable);
    }
    let remedy = if reply.contains("size limit") {
        "raise StreamMaxLength to scanner_max_mib"
    } else {
        "check it"
    };
    Err(StepError::temporary(format!(
        "the scanner has replied {reply:?}; the operator must {remedy}"
    )))
}

/// Returns nested gzip files (RFC 1952), each with one stored block (RFC 1951, section 3.2.4).
fn probe() -> Vec<u8> {
    const HEADER: [u8; 11] = [0x1F, 0x8B, 8, 0, 0, 0, 0, 0, 0, 3, 1];
    // The daemon remembers the files that it has called clean.
    let core = format!("probe of filegrid at {}", clock::now_us()).into_bytes();
    (0..PROBE_DEPTH).fold(core, |inner, _| {
        let length = inner.len() as u16;
        let (checksum, size) = (
            crc32fast::hash(&inner).to_le_bytes(),
            u32::from(length).to_le_bytes(),
        );
        [
            &HEADER[..],
            &length.to_le_bytes(),
            &(!length).to_le_bytes(),
            &inner,
            &checksum,
            &size,
        ]
        .concat()
    })
}
