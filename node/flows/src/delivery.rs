//! Delivers the results of a job to a partner, never twice without a person's decision.
//!
//! It sends only the requests that the settings need, and does without those that a server may forbid.
//!
//! A job notes that the server may have the whole file just before it sends the last chunk. An earlier note would make
//! each interrupted upload uncertain at a server that discards such uploads.
//!
//! The rename is one that may replace, after a check of the name: see `partner_files.rs` of the SFTP client. The jobs
//! of one flow take turns for a name.
//!
//! # Crash
//!
//! Results are delivered in rounds:
//!
//! 1. Save the temporary names, so that a later attempt can remove the files.
//! 2. Upload under these names. Before the last bytes of a file, save that the server may have all of it. From then on
//!    no second upload begins unless the server confirms the removal of the first.
//! 3. Save the intent.
//! 4. Rename each.
//!
//! Without temporary names a round has one result, whose write follows the intent. `delivery_outcome` continues after a
//! crash or a lost reply.

use std::collections::{HashMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;

use filegrid_steps::StepContent;
use filegrid_targets::{ByteStream, Partner, PartnerError, PartnerFile, PartnerWrite, TargetError};
use futures::channel::oneshot;
use futures::future::{Either, join, select};
use futures::lock::{Mutex as AsyncMutex, MutexGuard};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::content::{ChecksumWriter, stream_of};
use crate::delivery_outcome::{Shown, both_names, look, vanished};
use crate::delivery_state::{Delivery, DeliveryJournal, Parcel, Stage};
use crate::failure::{Interruption, marker_taken};
use crate::job::{Checksums, FileFacts, JobId};
use crate::marker::Marker;
use crate::names::{common_start, free_path};
use crate::settings::IfExists;

/// Results of one round, whose paths are in one row.
const ROUND_MAX_COUNT: usize = 32;

/// Lets one job of a flow at a time check a name and use it.
///
/// Many servers cannot do both in one request.
#[derive(Default)]
pub(crate) struct NameLocks([AsyncMutex<()>; 32]);

impl NameLocks {
    async fn lock(&self, path: &str) -> Option<MutexGuard<'_, ()>> {
        let lock = self
            .0
            .get(crc32fast::hash(path.as_bytes()) as usize % self.0.len())?;
        Some(lock.lock().await)
    }
}

/// A result with its path by the template.
pub(crate) type Outgoing = (String, Arc<dyn StepContent>);

/// One attempt to deliver the results of a job.
pub(crate) struct Courier<'a> {
    pub(crate) partner: &'a dyn Partner,
    pub(crate) locks: &'a NameLocks,
    /// ID of the job.
    pub(crate) job: String,
    /// Text that no other attempt has.
    pub(crate) attempt: String,
    /// Hash of the settings that decide on the content and the names.
    pub(crate) recipe: JobId,
    pub(crate) if_exists: IfExists,
    pub(crate) marker: Option<&'a Marker>,
    pub(crate) has_temporary_names: bool,
    /// Destination of the flow, if it has received results before.
    pub(crate) known_directory: Option<&'a str>,
}

/// Returns the properties of a file; `None` if it does not exist.
pub(crate) async fn find(partner: &dyn Partner, path: &str) -> Result<Option<PartnerFile>, PartnerError> {
    match partner.stat(path).await {
        Err(PartnerError::Missing) => Ok(None),
        found => found.map(Some),
    }
}

/// Returns the directory of a remote path.
pub(crate) fn parent_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(directory, _)| directory)
}

/// Converts an error. If the server has refused the request, adds the setting that avoids it.
fn with_advice(error: PartnerError, advice: &str) -> Interruption {
    let is_refusal = error.is_refusal();
    match error.into() {
        Interruption::Temporary(text) if is_refusal => Interruption::Temporary(format!("{text}; {advice}")),
        Interruption::Permanent(text) if is_refusal => Interruption::Permanent(format!("{text}; {advice}")),
        other => other,
    }
}

/// Checksums of all content, and the permission to send its last chunk.
type LastChunk = (Checksums, oneshot::Sender<()>);

/// Returns content that asks before its last chunk.
fn with_gate(content: Arc<dyn StepContent>, gate: oneshot::Sender<LastChunk>) -> ByteStream {
    let start = (
        content.size(),
        stream_of(content),
        Some((ChecksumWriter::new(), gate)),
    );
    let chunks = stream::try_unfold(start, |(left, mut chunks, mut open)| async move {
        let Some(chunk) = chunks.try_next().await? else {
            return Ok(None);
        };
        let left = left.saturating_sub(chunk.len() as u64);
        open.iter_mut().for_each(|(sums, _)| sums.update(&chunk));
        if let Some((sums, gate)) = open.take_if(|_| left == 0) {
            let (permit, permitted) = oneshot::channel();
            drop(gate.send((sums.finish(), permit)));
            let stopped = |_| PartnerError::NotDone(TargetError::of_request("the job has stopped"));
            permitted.await.map_err(stopped)?;
        }
        Ok(Some((chunk, (left, chunks, open))))
    });
    chunks.boxed()
}

impl Courier<'_> {
    /// Returns the results in order, and `None` for each marker.
    ///
    /// A shared marker follows the last of its results.
    fn with_markers<'r>(&self, results: &'r [Outgoing]) -> Vec<Option<&'r Outgoing>> {
        // Results with one path get numbers, and so markers of their own.
        let shared = self.marker.filter(|marker| marker.replaces_extension);
        let last: HashMap<_, _> = shared
            .iter()
            .flat_map(|marker| results.iter().map(|(path, _)| (marker.path_of(path), path)))
            .collect();
        let mut all = Vec::new();
        for result @ (path, _) in results {
            all.push(Some(result));
            let is_last = |marker: &Marker| last.get(&marker.path_of(path)).is_none_or(|last| *last == path);
            all.extend(self.marker.is_some_and(is_last).then_some(None));
        }
        all
    }

    /// Delivers those results that the partner does not have yet. No parcels may be left.
    pub(crate) async fn send(
        &self,
        state: &mut Delivery,
        journal: &mut impl DeliveryJournal,
        results: &[Outgoing],
    ) -> Result<(), Interruption> {
        let all = self.with_markers(results);
        if state.done > 0 && state.count != Some(all.len()) {
            let reason = "the partner has some results, and the steps now give another number of them";
            return Err(Interruption::Permanent(reason.to_owned()));
        }
        state.count = Some(all.len());
        let is_direct = self.partner.is_object_store() || !self.has_temporary_names;
        while let Some(rest @ [first, ..]) = all.get(state.done..) {
            if is_direct {
                self.write_directly(state, journal, *first).await?;
            } else {
                let round = rest.get(..ROUND_MAX_COUNT).unwrap_or(rest);
                self.upload_round(state, journal, round).await?;
                self.rename_round(state, journal).await?;
            }
        }
        Ok(())
    }

    /// Returns true if a name is taken. Only `ifExists: replace` works without this request.
    async fn exists(&self, path: &str) -> Result<bool, Interruption> {
        let advice = "if the partner forbids to look for files, set ifExists to \"replace\"";
        let found = find(self.partner, path).await;
        Ok(found.map_err(|error| with_advice(error, advice))?.is_some())
    }

    /// Returns the final path for a result, beside those of the round.
    async fn choose_path(&self, wanted: &str, round: &VecDeque<Parcel>) -> Result<String, Interruption> {
        let is_taken = async |path: &str| {
            let is_in_round = round.iter().any(|parcel| parcel.path == path);
            Ok::<_, Interruption>(is_in_round || self.exists(path).await?)
        };
        match self.if_exists {
            IfExists::Rename => free_path(wanted, is_taken).await,
            IfExists::Fail if is_taken(wanted).await? => Err(Interruption::NameTaken(format!("/{wanted}"))),
            IfExists::Fail | IfExists::Replace => Ok(wanted.to_owned()),
        }
    }

    fn marker_of(&self, result: &str) -> String {
        self.marker
            .map(|marker| marker.path_of(result))
            .unwrap_or_default()
    }

    /// Returns the next parcel of a round: a result, or else the marker of the one before.
    async fn pack(&self, state: &Delivery, result: Option<&Outgoing>) -> Result<Parcel, Interruption> {
        let before = state
            .parcels
            .back()
            .map_or(&state.last_path, |parcel| &parcel.path);
        let path = match result {
            Some((wanted, _)) => self.choose_path(wanted, &state.parcels).await?,
            None => self.marker_of(before),
        };
        if result.is_none() {
            let is_result = |parcel: &Parcel| parcel.path == path && parcel.wanted.is_some();
            if path == *before
                || state.parcels.iter().any(is_result)
                || matches!(look(self.partner, &path).await?, Shown::File(file) if file.size > 0)
            {
                return Err(marker_taken(&format!("/{path}")));
            }
        }
        let size = result.map_or(0, |(_, content)| content.size());
        Ok(Parcel {
            wanted: result.map(|(wanted, _)| wanted.clone()),
            path,
            temporary: None,
            may_replace: result.is_none() || self.if_exists == IfExists::Replace,
            facts: match size {
                0 => FileFacts::with_checksums(String::new(), 0, &ChecksumWriter::new().finish()),
                _ => FileFacts::new(String::new(), size, None, None),
            },
            stage: Stage::Partial,
            modified_at: 0,
        })
    }

    /// Writes the content of the parcel with an index, and notes its checksums.
    ///
    /// The outer error is the journal's.
    async fn write(
        &self,
        (state, index): (&mut Delivery, usize),
        journal: &mut impl DeliveryJournal,
        result: Option<&Outgoing>,
    ) -> Result<Result<(), PartnerError>, Interruption> {
        let Some(parcel) = state.parcels.get(index).cloned() else {
            return Ok(Ok(()));
        };
        let mut note_closing = async |facts: FileFacts| {
            if let Some(parcel) = state.parcels.get_mut(index) {
                (parcel.facts, parcel.stage) = (facts, Stage::Closing);
            }
            // An object names its job.
            if self.partner.is_object_store() {
                return Ok(());
            }
            journal.save(state).await
        };
        if result.is_some() && parcel.facts.size == 0 {
            note_closing(parcel.facts.clone()).await?;
        }
        let (gate, last_chunk) = oneshot::channel();
        let content = result.map(|(_, content)| with_gate(Arc::clone(content), gate));
        let write = pin!(self.partner.write(PartnerWrite {
            path: parcel.temporary.as_ref().unwrap_or(&parcel.path),
            size: parcel.facts.size,
            content: content.unwrap_or_else(|| stream::empty().boxed()),
            job: &self.job,
            may_replace: parcel.may_replace || parcel.temporary.is_some(),
        }));
        let written = match select(write, last_chunk).await {
            Either::Left((written, _)) => written,
            Either::Right((Err(_), write)) => write.await,
            Either::Right((Ok((sums, permit)), write)) => {
                let noted = async {
                    note_closing(FileFacts::with_checksums(String::new(), parcel.facts.size, &sums)).await?;
                    let _ = permit.send(());
                    Ok::<_, Interruption>(())
                };
                let (written, noted) = join(write, noted).await;
                noted?;
                written
            }
        };
        // A server that has refused the file does not have it.
        let is_refused =
            |error: &PartnerError| error.is_refusal() || !matches!(error, PartnerError::Failed(_));
        if written.as_ref().is_err_and(is_refused)
            && let Some(parcel) = state.parcels.get_mut(index)
        {
            parcel.stage = Stage::Partial;
        }
        Ok(written)
    }

    /// Works like [`Self::write`], and creates the directory if the server seems to lack it.
    async fn put(
        &self,
        (state, index): (&mut Delivery, usize),
        journal: &mut impl DeliveryJournal,
        result: Option<&Outgoing>,
    ) -> Result<Result<(), PartnerError>, Interruption> {
        let error = match self.write((state, index), journal, result).await? {
            Err(error @ PartnerError::Missing) => error,
            // FTP servers have various replies for a missing directory, and use them for other causes too.
            Err(PartnerError::NotDone(error))
                if (error.is_refusal() || !error.is_target_wide()) && !self.partner.is_object_store() =>
            {
                PartnerError::NotDone(error)
            }
            written => return Ok(written),
        };
        if let Some(directory) = self.known_directory {
            state.has_lost_destination |= self.partner.has_directory(directory).await == Ok(false);
        }
        let path = state.parcels.get(index).map_or("", |parcel| &parcel.path);
        match self.partner.create_directories(parent_of(path)).await {
            Ok(()) => self.write((state, index), journal, result).await,
            Err(PartnerError::NotDone(cause) | PartnerError::Failed(cause))
                if error == PartnerError::Missing || !cause.is_refusal() =>
            {
                Ok(Err(PartnerError::NotDone(cause)))
            }
            Err(_) => Ok(Err(error)),
        }
    }

    async fn write_directly(
        &self,
        state: &mut Delivery,
        journal: &mut impl DeliveryJournal,
        result: Option<&Outgoing>,
    ) -> Result<(), Interruption> {
        let _lock = self.locks.lock(result.map_or("", |(wanted, _)| wanted)).await;
        // A server that is down must fail before the intent.
        self.partner.connect().await?;
        let parcel = self.pack(state, result).await?;
        (state.parcels, state.has_intent, state.intent_error) = ([parcel].into(), true, None);
        if let Err(interruption) = journal.save(state).await {
            state.has_intent = false;
            return Err(interruption);
        }
        if let Err(error) = self.put((state, 0), journal, result).await? {
            state.has_intent = matches!(error, PartnerError::Failed(_));
            state.intent_error = Some(error.to_string());
            return Err(match error {
                PartnerError::Exists => error.into(),
                error => with_advice(error, "ask the partner for the right to upload there"),
            });
        }
        state.advance();
        Ok(())
    }

    async fn upload_round(
        &self,
        state: &mut Delivery,
        journal: &mut impl DeliveryJournal,
        round: &[Option<&Outgoing>],
    ) -> Result<(), Interruption> {
        for (number, result) in (state.done..).zip(round) {
            let mut parcel = self.pack(state, *result).await?;
            let (directory, name) = (
                parent_of(&parcel.path),
                format!(".{}-{number}.part", self.attempt),
            );
            parcel.temporary = Some(format!("{directory}/{name}").trim_start_matches('/').to_owned());
            state.parcels.push_back(parcel);
        }
        journal.save(state).await?;
        for (index, result) in round.iter().enumerate() {
            let advice = "if the partner forbids names such as .ID.part, set temporaryName to false";
            let written = self.put((state, index), journal, *result).await?;
            written.map_err(|error| with_advice(error, advice))?;
            let Some(parcel) = state.parcels.get_mut(index) else {
                break;
            };
            parcel.stage = Stage::Whole;
            match look(self.partner, parcel.temporary.as_deref().unwrap_or_default()).await? {
                Shown::Unknown => {}
                Shown::File(file) if file.size == parcel.facts.size => parcel.modified_at = file.modified_at,
                Shown::File(file) => {
                    return Err(Interruption::Uncertain(format!(
                        "the server shows {} of {} bytes in the temporary file for /{}; if its sizes are wrong, set \
                         temporaryName to false",
                        file.size, parcel.facts.size, parcel.path
                    )));
                }
                Shown::Missing => return Err(Interruption::Uncertain(vanished(parcel))),
            }
        }
        Ok(())
    }

    /// Gives the parcels their final names.
    ///
    /// After a refusal they stay, and the next attempt repeats the rename.
    pub(crate) async fn rename_round(
        &self,
        state: &mut Delivery,
        journal: &mut impl DeliveryJournal,
    ) -> Result<(), Interruption> {
        if state.parcels.is_empty() {
            return Ok(());
        }
        (state.has_intent, state.intent_error) = (true, None);
        let mut prepared = journal.save(state).await;
        while prepared.is_ok()
            && let Some(parcel) = state.parcels.front().cloned()
        {
            let advice = "if the partner forbids renaming, set temporaryName to false";
            match self.rename_first(state, journal).await {
                Ok(Ok(())) => state.advance(),
                Ok(Err(PartnerError::Missing)) => prepared = Err(Interruption::Uncertain(vanished(&parcel))),
                Ok(Err(error)) => {
                    state.intent_error = Some(error.to_string());
                    // Until the server has shown otherwise, the intent stays.
                    let parcel = state.parcels.front().unwrap_or(&parcel);
                    let temporary = parcel.temporary.as_deref().unwrap_or_default();
                    let is_lost = matches!(error, PartnerError::Failed(_));
                    if is_lost && self.partner.stat(temporary).await.is_err() {
                        return Err(with_advice(error, advice));
                    }
                    if (is_lost || error.is_refusal()) && self.has_both_names(parcel).await? {
                        return Err(Interruption::Uncertain(both_names(parcel)));
                    }
                    state.has_intent = false;
                    return Err(with_advice(error, advice));
                }
                Err(interruption) => prepared = Err(interruption),
            }
        }
        state.has_intent = false;
        prepared
    }

    /// Renames the first parcel. The outer error is one before the request.
    async fn rename_first(
        &self,
        state: &mut Delivery,
        journal: &mut impl DeliveryJournal,
    ) -> Result<Result<(), PartnerError>, Interruption> {
        let Some(mut parcel) = state.parcels.front().cloned() else {
            return Ok(Ok(()));
        };
        let wanted = parcel.wanted.as_deref().unwrap_or_default();
        // The path that this job has got for its name may be the name of another job.
        let is_numbered = self.if_exists == IfExists::Rename;
        let _lock = self
            .locks
            .lock(if is_numbered { common_start(wanted) } else { wanted })
            .await;
        match &parcel.wanted {
            None => parcel.path = self.marker_of(&state.last_path),
            Some(wanted) if !parcel.may_replace && self.exists(&parcel.path).await? => {
                if self.if_exists == IfExists::Fail {
                    return Err(Interruption::NameTaken(format!("/{}", parcel.path)));
                }
                parcel.path = self.choose_path(wanted, &state.parcels).await?;
                state
                    .parcels
                    .front_mut()
                    .into_iter()
                    .for_each(|first| first.path.clone_from(&parcel.path));
                journal.save(state).await?;
            }
            Some(_) => {}
        }
        // OpenSSH makes a rename that must not replace of two steps, between which a crash leaves both names.
        let temporary = parcel.temporary.unwrap_or_default();
        Ok(self.partner.rename(&temporary, &parcel.path, true).await)
    }
}
