//! The source of a job at a target: its state, its download, and its fate.

use std::sync::Arc;

use filegrid_steps::StepContent;
use filegrid_targets::{ByteStream, ErrorCause, Partner, PartnerError, PartnerFile, TargetError};
use filegrid_tree::TreePath;
use futures::TryStreamExt as _;
use parking_lot::Mutex;

use crate::content::{ChecksumWriter, checksums_of};
use crate::delivery::{find, parent_of};
use crate::delivery_outcome::{Shown, look};
use crate::failure::Interruption;
use crate::flow::Flow;
use crate::job::{Checksums, FlowJob, JobId};
use crate::limits::LISTING_MAX_COUNT;
use crate::names::free_path;
use crate::plan::remote_path;

/// State of a remote file, compared with a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    Unchanged,
    Changed,
    Missing,
}

/// Result of comparing a source with an object in `donePath`.
enum Likeness {
    Equal,
    Different,
    /// The source has changed during the comparison, and no job has taken the new version.
    Outdated,
    /// The target does not let this login read one of them.
    Unreadable(TargetError),
}

/// A file at a target with the identity that a listing has shown.
pub(crate) struct RemoteSource<'a> {
    flow: &'a Flow<'a>,
    pub(crate) partner: Arc<dyn Partner>,
    path: TreePath,
    id: JobId,
    /// Reply to a look-up while the file was unchanged.
    confirmed: Mutex<Option<PartnerFile>>,
}

impl<'a> RemoteSource<'a> {
    pub(crate) fn new(flow: &'a Flow<'a>, partner: Arc<dyn Partner>, path: TreePath, id: JobId) -> Self {
        Self {
            flow,
            partner,
            path,
            id,
            confirmed: Mutex::default(),
        }
    }

    /// Lists the files in the directory of a path, without those below it.
    async fn neighbours(&self, path: &TreePath) -> Result<Vec<(TreePath, PartnerFile)>, PartnerError> {
        let directory = path.parent().unwrap_or_default();
        let listing = self
            .partner
            .list(remote_path(&directory), &|_| false, LISTING_MAX_COUNT);
        let files = match listing.await {
            Err(PartnerError::Missing) => Vec::new(),
            listing => listing?.files,
        };
        let with_path = |(name, file): (String, _)| (directory.join(&TreePath::from_walk(&name)), file);
        Ok(files.into_iter().map(with_path).collect())
    }

    /// Returns the state of the file.
    ///
    /// Some servers forbid look-ups, or show other times in them than in listings. Then a listing decides.
    pub(crate) async fn presence(&self) -> Result<Presence, Interruption> {
        let is_same = |file: &PartnerFile| JobId::of_remote(self.flow.key, &self.path, file) == self.id;
        let shown = look(self.partner.as_ref(), remote_path(&self.path)).await?;
        let confirmed = self.confirmed.lock().clone();
        let trusts_look_ups = self.partner.is_object_store() || confirmed.is_some();
        let presence = match &shown {
            Shown::File(file) if is_same(file) || confirmed.as_ref() == Some(file) => Presence::Unchanged,
            Shown::File(_) if self.partner.is_object_store() => Presence::Changed,
            Shown::Missing if trusts_look_ups => Presence::Missing,
            Shown::File(_) | Shown::Missing | Shown::Unknown => {
                match self
                    .neighbours(&self.path)
                    .await?
                    .iter()
                    .find(|(path, _)| *path == self.path)
                {
                    Some((_, file)) if is_same(file) => Presence::Unchanged,
                    Some(_) => Presence::Changed,
                    None => Presence::Missing,
                }
            }
        };
        if let (Presence::Unchanged, Shown::File(file)) = (presence, shown) {
            *self.confirmed.lock() = Some(file);
        }
        Ok(presence)
    }

    /// Begins a download.
    pub(crate) async fn open(&self) -> Result<ByteStream, PartnerError> {
        self.partner.read(remote_path(&self.path)).await
    }

    /// Writes a download to a temporary file, until the server's end of file. The listed size may be wrong.
    pub(crate) async fn spool(
        &self,
        mut bytes: ByteStream,
        listed_size: u64,
    ) -> Result<(Arc<dyn StepContent>, Checksums), Interruption> {
        let room = self.flow.room()?.map(|room| u64::try_from(room).unwrap_or(0));
        let max_bytes = room.map_or(u64::MAX, |room| room.max(listed_size));
        let (mut spool, mut sums, mut size) =
            (self.flow.context.steps.spool().await?, ChecksumWriter::new(), 0);
        while let Some(chunk) = bytes.try_next().await? {
            size += chunk.len() as u64;
            if size > max_bytes {
                let reason = "the file is longer than its listed size, and the quota has no room for it";
                return Err(Interruption::Temporary(reason.to_owned()));
            }
            sums.update(&chunk);
            spool.write(chunk).await?;
        }
        drop(bytes);
        Ok((spool.finish().await?, sums.finish()))
    }

    /// Deletes or moves the file and its marker, each only if it is unchanged.
    ///
    /// Returns true if that hit the file. `is_repeated` is true if an earlier attempt may have begun this.
    pub(crate) async fn apply_fate(&self, job: &FlowJob, is_repeated: bool) -> Result<bool, Interruption> {
        // The marker goes first: the partner may write the next file as soon as this one is gone.
        let has_kept_marker = !self.remove_marker(job, is_repeated).await?;
        let is_removed = self.presence().await? == Presence::Unchanged
            && self.remove_or_move(&self.path, is_repeated).await?;
        if has_kept_marker {
            // The jobs of the other files may have ended meanwhile.
            self.remove_marker(job, is_repeated).await?;
        }
        Ok(is_removed)
    }

    /// Removes the marker that has announced the file. Returns false if it stays for another file.
    async fn remove_marker(&self, job: &FlowJob, is_repeated: bool) -> Result<bool, Interruption> {
        let plan = &self.flow.plan;
        let Some((path, id)) = plan.marker_of(&self.path).zip(job.remote().marker) else {
            return Ok(true);
        };
        if plan
            .source_marker
            .as_ref()
            .is_some_and(|marker| marker.replaces_extension)
        {
            let needs_marker = |(other, _): &(TreePath, PartnerFile)| {
                let below = other.strip_prefix(&plan.from);
                *other != self.path
                    && plan.marker_of(other).as_ref() == Some(&path)
                    && below.is_some_and(|below| plan.takes(below.as_str(), false))
            };
            if self.neighbours(&self.path).await?.iter().any(needs_marker) {
                return Ok(false);
            }
        }
        let marker = Self::new(self.flow, Arc::clone(&self.partner), path, id);
        if marker.presence().await? == Presence::Unchanged && !self.has_successor_for(&marker).await? {
            match self.remove_or_move(&marker.path, is_repeated).await {
                Ok(_) | Err(PartnerError::Missing) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }

    /// Returns true if a marker in an object store is that of the next version. Empty ones have one tag.
    async fn has_successor_for(&self, marker: &Self) -> Result<bool, Interruption> {
        let Some(marker) = marker
            .confirmed
            .lock()
            .clone()
            .filter(|marker| marker.tag.is_some())
        else {
            return Ok(false);
        };
        let found = find(self.partner.as_ref(), remote_path(&self.path)).await?;
        Ok(found.is_some_and(|file| {
            JobId::of_remote(self.flow.key, &self.path, &file) != self.id
                && marker.modified_at >= file.modified_at
        }))
    }

    /// Finds out if an object is a copy of the present object at `path`.
    async fn compare(
        &self,
        path: &str,
        (copy_path, copy): (&str, &PartnerFile),
    ) -> Result<Likeness, PartnerError> {
        let partner = self.partner.as_ref();
        let fits = |source: &PartnerFile| source.size == copy.size && source.modified_at <= copy.modified_at;
        let Some(source) = find(partner, path).await?.filter(fits) else {
            return Ok(Likeness::Different);
        };
        if source.tag == copy.tag || source.size == 0 {
            return Ok(Likeness::Equal);
        }
        // Azure gives each copy a tag of its own, and so does S3 for some kinds of encryption.
        let checksums = async |path: &str| match partner.read(path).await {
            Ok(bytes) => checksums_of(bytes, copy.size).await,
            Err(PartnerError::Missing) => Ok(None),
            Err(error) => Err(error),
        };
        let compared = async {
            let copied = checksums(copy_path).await?;
            Ok(copied.is_some() && checksums(path).await? == copied)
        };
        let is_equal = match compared.await {
            Err(PartnerError::NotDone(error)) if error.is_refusal() || error.cause == ErrorCause::Cold => {
                return Ok(Likeness::Unreadable(error));
            }
            compared => compared?,
        };
        Ok(if find(partner, path).await? != Some(source) {
            Likeness::Outdated
        } else if is_equal {
            Likeness::Equal
        } else {
            Likeness::Different
        })
    }

    /// Deletes a file, or moves it to `donePath`. Returns false if it has changed meanwhile, and stays.
    async fn remove_or_move(&self, path: &TreePath, is_repeated: bool) -> Result<bool, PartnerError> {
        let (plan, partner) = (&self.flow.plan, self.partner.as_ref());
        let Some((done, below)) = plan.done.as_ref().zip(path.strip_prefix(&plan.from)) else {
            return partner.remove(remote_path(path)).await.map(|()| true);
        };
        let wanted = done.join(&below);
        partner
            .create_directories(parent_of(remote_path(&wanted)))
            .await?;
        let shown = look(partner, remote_path(&wanted)).await?;
        let is_listed = shown == Shown::Unknown;
        let (to, last) = match shown {
            Shown::Missing => (remote_path(&wanted).to_owned(), None),
            Shown::File(_) | Shown::Unknown => self.free_name(&wanted, is_listed).await?,
        };
        // An object store moves by a copy and a removal. If only the removal has failed, one copy is enough.
        if let Some((copy_path, copy)) = last.filter(|(_, file)| file.tag.is_some()) {
            match self.compare(remote_path(path), (&copy_path, &copy)).await? {
                Likeness::Equal => return partner.remove(remote_path(path)).await.map(|()| true),
                Likeness::Outdated => return Ok(false),
                // Another copy could double the file, and a removal could lose it.
                Likeness::Unreadable(error) if is_repeated => return Err(cannot_compare(&copy_path, &error)),
                Likeness::Different | Likeness::Unreadable(_) => {}
            }
        }
        // Without look-ups the client could not check the name again.
        partner
            .rename(remote_path(path), &to, is_listed)
            .await
            .map(|()| true)
    }

    /// Returns a free path like `wanted`, and the file with the number before it.
    ///
    /// `is_listed` avoids look-ups.
    async fn free_name(
        &self,
        wanted: &TreePath,
        is_listed: bool,
    ) -> Result<(String, Option<(String, PartnerFile)>), PartnerError> {
        let listed = if is_listed {
            self.neighbours(wanted).await?
        } else {
            Vec::new()
        };
        let last = Mutex::new(None);
        let is_taken = async |path: &str| {
            let found = if is_listed {
                let entry = listed.iter().find(|(other, _)| remote_path(other) == path);
                entry.map(|(_, file)| file.clone())
            } else {
                find(self.partner.as_ref(), path).await?
            };
            let noted = found.map(|file| *last.lock() = Some((path.to_owned(), file)));
            Ok::<_, PartnerError>(noted.is_some())
        };
        let free = free_path(remote_path(wanted), is_taken).await?;
        Ok((free, last.into_inner()))
    }
}

fn cannot_compare(copy_path: &str, cause: &TargetError) -> PartnerError {
    let text = format!(
        "cannot tell if /{copy_path} is a copy of this file: {cause}; make both readable, or move it away"
    );
    PartnerError::NotDone(TargetError::of_object(text))
}
