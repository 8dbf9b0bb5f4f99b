//! The step `call`: posts each file to a program of the customer, which passes, converts or refuses it.

use std::io::BufRead as _;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use aws_lc_rs::digest::{self, SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use filegrid_base::clock;
use filegrid_jobs::{Limit, Turns};
use filegrid_outbound::{
    ConnectionPool, Connector, OutboundClient, OutboundError, describe_status, is_forwarded, next_bytes,
    read_body, shorten, sign,
};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::{ACCEPT_ENCODING, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE};
use hyper::{Request, Response, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::content::{Cancellation, ContentReader, Pieces, StepContent, StepFile};
use crate::error::StepError;
use crate::limits::{CALL_REASON_MAX_BYTES, CALLS_MAX_COUNT};
use crate::runner::{StepJob, Threads};
use crate::settings::CallStep;
use crate::spool::{SpoolDirectory, SpoolWriter, range_of};

/// Characters that are encoded in a name (RFC 8187).
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

/// Calls the programs of all associations.
pub(crate) struct Caller {
    connector: Connector,
    directory: Arc<SpoolDirectory>,
    threads: Threads,
    turns: Arc<Turns>,
}

impl Caller {
    pub(crate) fn new(connector: Connector, directory: &Arc<SpoolDirectory>, threads: &Threads) -> Self {
        Self {
            connector,
            directory: Arc::clone(directory),
            threads: threads.clone(),
            // Programs may take minutes, and those of a few customers must not hold all turns.
            turns: Turns::new(Limit::Shared {
                all: CALLS_MAX_COUNT,
                bytes: usize::MAX,
            }),
        }
    }

    /// Posts one file after the other. `index` is that of the step in its flow.
    pub(crate) async fn run(
        &self,
        job: &StepJob,
        index: usize,
        step: &CallStep,
        mut files: Vec<StepFile>,
    ) -> Result<Vec<StepFile>, StepError> {
        let (mut spool, mut ranges) = (SpoolWriter::new(&self.directory, step.max_bytes), Vec::new());
        for file in &files {
            let _turn = self.turns.take(job.association, 0).await;
            let call = async { receive(self.post(job, index, step, file).await?, &mut spool).await };
            let range = call.await.map_err(|error| error.during("pass", &file.name))?;
            if step.fail_if_empty && file.content.size() > 0 && range.as_ref().is_some_and(Range::is_empty) {
                let reason = "the program has replied 200 without content; to pass a file, it must reply 204";
                return Err(StepError::permanent(reason).during("pass", &file.name));
            }
            ranges.push(range);
        }
        let spool = spool.finish().await?;
        for (file, range) in files.iter_mut().zip(ranges) {
            if let Some(range) = range {
                file.content = range_of(&spool, range);
            }
        }
        Ok(files)
    }

    async fn post(
        &self,
        job: &StepJob,
        index: usize,
        step: &CallStep,
        file: &StepFile,
    ) -> Result<Response<Incoming>, StepError> {
        let url = step.url.parse::<Uri>();
        let url = url.map_err(|error| StepError::permanent(format!("the URL is invalid: {error}")))?;
        let secret = job
            .secret
            .strip_prefix("whsec_")
            .and_then(|text| STANDARD.decode(text).ok());
        let secret = secret.ok_or_else(|| StepError::temporary("the flow has no valid secret"))?;
        let content = Arc::clone(&file.content);
        let hash = move |cancellation: &Cancellation| content_digest(&*content, cancellation);
        let digest = self.threads.run(job.association, hash).await?;
        let (id, time_s) = (call_id(job, index, &file.name), clock::now_s());
        let request = Request::post(url)
            .header(CONTENT_TYPE, "application/octet-stream")
            .header(CONTENT_LENGTH, file.content.size())
            .header(CONTENT_DISPOSITION, disposition(&file.name))
            .header(ACCEPT_ENCODING, "identity")
            .header("webhook-signature", sign(&[secret], &id, time_s, &digest))
            .header("webhook-timestamp", time_s)
            .header("webhook-id", id)
            .header("content-digest", digest);
        let request = request.body(FileBody(Pieces::new(&file.content)));
        let request =
            request.map_err(|error| StepError::permanent(format!("the request is invalid: {error}")))?;
        let silence = Duration::from_secs(step.timeout_seconds.into());
        let connector = self.connector.for_customer().with_idle_timeout(silence);
        let client = OutboundClient::new(connector, ConnectionPool::NONE);
        client.send(request).await.map_err(failed)
    }
}

fn failed(error: OutboundError) -> StepError {
    let cause = shorten(&error.text, CALL_REASON_MAX_BYTES);
    StepError::temporary(format!(
        "the call has failed: {cause}; check the program, url and timeoutSeconds"
    ))
}

/// Returns the place of the converted file in the spool; `None` if the file passes as it is.
async fn receive(
    response: Response<Incoming>,
    spool: &mut SpoolWriter,
) -> Result<Option<Range<u64>>, StepError> {
    let (head, mut body) = response.into_parts();
    match head.status.as_u16() {
        204 => Ok(None),
        200 => {
            let start = spool.size();
            while let Some(bytes) = next_bytes(&mut body).await.map_err(failed)? {
                spool.write(bytes).await?;
            }
            Ok(Some(start..spool.size()))
        }
        422 => {
            let reason = read_reason(body).await;
            Err(StepError::permanent(format!(
                "the program has refused it{reason}"
            )))
        }
        _ if is_forwarded(&head) => {
            let (status, reason) = (describe_status(&head), read_reason(body).await);
            Err(StepError::temporary(format!(
                "the call has failed with {status}{reason}"
            )))
        }
        status => {
            let reason = read_reason(body).await;
            Err(StepError::temporary(format!(
                "the program has replied {status} instead of 200, 204 or 422{reason}"
            )))
        }
    }
}

/// Returns the beginning of a reply after a colon, or nothing if it is empty.
async fn read_reason(body: Incoming) -> String {
    let mut reply = Vec::new();
    // The status alone describes the refusal if the rest is lost.
    let _ = read_body(body, &mut reply, CALL_REASON_MAX_BYTES).await;
    match shorten(&String::from_utf8_lossy(&reply), CALL_REASON_MAX_BYTES).trim() {
        "" => String::new(),
        reason => format!(": {reason}"),
    }
}

/// Returns the value of `Content-Digest` (RFC 9530).
fn content_digest(content: &dyn StepContent, cancellation: &Cancellation) -> Result<String, StepError> {
    let (mut reader, mut hash) = (
        ContentReader::new(content, cancellation),
        digest::Context::new(&SHA256),
    );
    while let Ok(piece @ [_, ..]) = reader.fill_buf() {
        hash.update(piece);
        let count = piece.len();
        reader.consume(count);
    }
    reader.check()?;
    Ok(format!("sha-256=:{}:", STANDARD.encode(hash.finish())))
}

/// Returns the value of `webhook-id`. The names of files are unique, and the same in each attempt.
fn call_id(job: &StepJob, index: usize, name: &str) -> String {
    let hash = digest::digest(&SHA256, name.as_bytes());
    format!("{}-{index}-{}", job.id, hex::encode(hash.as_ref().split_at(16).0))
}

/// Returns the value of `Content-Disposition` (RFC 6266), with the last name of a path.
fn disposition(path: &str) -> String {
    let name = path.rsplit('/').next().unwrap_or(path);
    let is_plain = |letter: char| matches!(letter, ' '..='~') && !"\"\\%".contains(letter);
    if name.chars().all(is_plain) {
        return format!("attachment; filename=\"{name}\"");
    }
    format!(
        "attachment; filename*=UTF-8''{}",
        utf8_percent_encode(name, ENCODED)
    )
}

/// Body of a request, which is read while it is sent.
struct FileBody(Pieces);

impl Body for FileBody {
    type Data = Bytes;
    type Error = StepError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StepError>>> {
        let piece = self.0.poll_next(context).map(Result::transpose);
        piece.map_ok(|piece| Frame::data(piece.into()))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.unread_bytes())
    }
}
