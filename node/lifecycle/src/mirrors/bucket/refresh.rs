//! Refreshes: compare a listing of the bucket with the entity tags that the mirror knows.
//!
//! A refresh writes nothing for an unchanged object. Stores list in different orders, so it remembers a hash of each
//! known path that it has seen. Only a complete listing shows which objects are gone, and a step confirms each change.

use std::collections::HashSet;
use std::hash::BuildHasher as _;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_targets::{ListedPage, TargetError, is_internal};
use filegrid_tree::{RemoteContent, Row, TreePath, View, lookup};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use object_store::ObjectMeta;

use super::BucketState;
use super::adoption::Adoption;
use super::requests::Bucket;
use crate::mirrors::bucket_rules::BucketRule;
use crate::mirrors::mirror::Mirror;
use crate::mirrors::missing_files::Doubt;
use crate::mirrors::phase::Input;
use crate::mirrors::rows::{MARKER, object_row, path_of, read_objects, row_key};
use crate::mirrors::settings::usual_refresh;
use crate::upload::{TransferError, location_of};

/// Objects that are compared at a time.
const STEP_MAX_COUNT: usize = 250;
/// Pause after a refresh as a multiple of its duration, so that refreshes take a tenth of the time.
const REST_FACTOR: u32 = 9;
/// Pause for each request, which allows 10,000 a day. An interval below the default lifts this limit.
const REQUEST_PAUSE: Duration = Duration::from_millis(8640);
/// Interval of the refreshes if no other program writes.
const CHECK_INTERVAL: Duration = Duration::from_secs(86_400);
/// Pause after this node has refused the files of a refresh.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);

/// Schedule of the refreshes, and the running one.
pub(super) struct RefreshState {
    /// `None` also while the running refresh waits for a reply.
    ready: Option<Box<Refresh>>,
    due: Instant,
    /// Earliest time of a requested refresh.
    earliest: Instant,
    is_requested: bool,
}

/// A running refresh.
struct Refresh {
    number: u32,
    begun: Instant,
    /// `None` after the last page.
    pages: Option<BoxStream<'static, Result<ListedPage, TargetError>>>,
    /// Rest of the last page, in reverse order.
    page: ListedPage,
    requests: u32,
    seen: HashSet<u64>,
    skipped: u64,
    /// True once `maxFiles` has refused an entry.
    is_full: bool,
    /// The mirror's own directory, until the first refresh has created it.
    top: Option<TreePath>,
    census: Census,
}

/// Pass over the known objects after a listing. If some are gone and may go, a second pass queues them.
#[derive(Default)]
struct Census {
    after: Option<String>,
    is_second: bool,
    /// Number of the changes of objects at its beginning.
    changes: u64,
    objects: u64,
    bytes: u64,
    gone: u64,
    /// True if an object of an earlier refresh remains. A later one may have reached an emptied bucket.
    has_witness: bool,
    example: String,
}

impl RefreshState {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            ready: None,
            due: now,
            earliest: now,
            is_requested: false,
        }
    }
}

impl Refresh {
    fn hash(&self, path: &str) -> u64 {
        self.seen.hasher().hash_one(path)
    }
}

impl BucketState {
    /// Looks at the object of a path in the tree.
    ///
    /// For a directory, and without a path, all objects are listed.
    pub(in crate::mirrors) fn request_refresh(
        &mut self,
        mirror: &mut Mirror,
        path: Option<&str>,
    ) -> Result<(), Error> {
        if let Some(path) = path.filter(|_| mirror.has_room())
            && let Some(below) = mirror.files.below(path).filter(|below| !below.is_empty())
            && !matches!(
                lookup(
                    mirror.context.client.view().as_ref(),
                    mirror.key.association,
                    &TreePath::from_walk(path)
                )?,
                Some(Row::Dir(_))
            )
        {
            return mirror.look_at(below, Doubt::Existence, false);
        }
        self.refresh.is_requested = true;
        // The user may have given the credentials further rights.
        self.next_probe = self.next_probe.min(Some(self.refresh.earliest));
        Ok(())
    }

    /// Looks at an object that a reader could not read, and at its files.
    ///
    /// Their own keys may have their content.
    pub(in crate::mirrors) fn inspect(
        &mut self,
        mirror: &mut Mirror,
        object: &RemoteContent,
    ) -> Result<(), Error> {
        let is_own = object.target == *mirror.files.target.as_bytes();
        let Some(bucket) = self.open.as_ref().filter(|_| is_own) else {
            return Ok(());
        };
        let files = bucket.dependents(object)?.into_iter();
        let paths = files.filter_map(|file| Some(file.path?.to_string()));
        for path in paths.chain(mirror.files.path_of(&object.key)) {
            // A step that reads the object itself would otherwise repeat without a pause.
            if mirror
                .files
                .below(&path)
                .is_some_and(|below| mirror.missing.get(below).is_none())
            {
                self.request_refresh(mirror, Some(&path))?;
            }
        }
        Ok(())
    }

    /// Does the next part of a refresh. Returns true if more can follow at once.
    pub(super) fn refresh_next(
        &mut self,
        mirror: &mut Mirror,
        bucket: &Rc<Bucket>,
        now: Instant,
    ) -> Result<bool, Error> {
        if self.upkeep.is_draining {
            return Ok(false);
        }
        let (has_room, state) = (mirror.has_room(), &mut self.refresh);
        let is_wanted = state.is_requested || mirror.progress.phase().is_listing();
        if !mirror.touched.is_watched()
            && now >= if is_wanted { state.earliest } else { state.due }
            && let Err(error) = self.begin_refresh(mirror, bucket, now)
        {
            return self.fail_refresh(mirror, &error).map(|()| false);
        }
        // Steady uploads keep the queue full, and must not stop the refresh.
        let own = mirror
            .missing
            .iter()
            .filter(|file| file.is_outside && file.attempts == 0);
        let Some(mut refresh) = self
            .refresh
            .ready
            .take_if(|_| has_room || own.count() < STEP_MAX_COUNT)
        else {
            return Ok(false);
        };
        if refresh.top.is_some() || !refresh.page.objects.is_empty() || !refresh.page.directories.is_empty() {
            self.compare_page(mirror, bucket, refresh)?;
        } else if let Some(pages) = refresh.pages.take() {
            mirror.touched.watch();
            mirror.spawn_in_bucket(pages.into_future(), |state, mirror, (page, pages)| {
                match page {
                    Some(Ok(mut page)) => {
                        page.objects.reverse();
                        refresh.requests = refresh.requests.saturating_add(1);
                        refresh.skipped += page.invalid_count;
                        (refresh.page, refresh.pages) = (page, Some(pages));
                    }
                    Some(Err(error)) => return state.fail_refresh(mirror, &error.into()),
                    None => refresh.census.changes = mirror.touched.count,
                }
                state.refresh.ready = Some(refresh);
                Ok(())
            });
        } else if mirror.count_objects(&mut refresh)? || mirror.begin_removals(&mut refresh.census) {
            self.refresh.ready = Some(refresh);
        } else {
            self.finish_refresh(mirror, &refresh, now);
        }
        Ok(true)
    }

    fn begin_refresh(
        &mut self,
        mirror: &mut Mirror,
        bucket: &Bucket,
        now: Instant,
    ) -> Result<(), TransferError> {
        mirror.progress.listing += 1;
        let state = &mut self.refresh;
        state.ready = Some(Box::new(Refresh {
            number: mirror.progress.listing,
            begun: now,
            pages: Some(bucket.target.guarded()?.list(&location_of(&mirror.files.prefix)?)),
            page: ListedPage::default(),
            requests: 0,
            seen: HashSet::new(),
            skipped: 0,
            is_full: mirror.progress.is_fetching_back(),
            top: Some(mirror.files.directory.clone())
                .filter(|top| mirror.progress.bucket.refreshed_at.is_none() && top.name().is_some()),
            census: Census::default(),
        }));
        state.is_requested = false;
        mirror.touched.watch();
        Ok(())
    }

    fn fail_refresh(&mut self, mirror: &mut Mirror, error: &TransferError) -> Result<(), Error> {
        self.status.refresh_error = Some(error.to_string());
        let state = &mut self.refresh;
        state.is_requested = true;
        mirror.touched.end_watch();
        if !matches!(error, TransferError::Target(error) if error.is_target_wide()) {
            state.earliest = clock::monotonic() + FAILURE_PAUSE;
        }
        mirror.note_background_failure(error)
    }

    /// Compares some entries of a page, and adopts the new ones.
    fn compare_page(
        &mut self,
        mirror: &mut Mirror,
        bucket: &Rc<Bucket>,
        mut refresh: Box<Refresh>,
    ) -> Result<(), Error> {
        // This listing has shown these objects, so they count as older than it.
        let listing = (refresh.number - 1, mirror.progress.bucket.refreshed_at.is_some());
        let (view, mut adoption) = (
            mirror.context.client.view(),
            Adoption {
                listing,
                directories: Vec::from_iter(refresh.top.take()),
                ..Adoption::default()
            },
        );
        for _ in 0..STEP_MAX_COUNT {
            if let Some(object) = refresh.page.objects.pop() {
                mirror.compare_object(view.as_ref(), bucket, &object, (&mut refresh, &mut adoption))?;
            } else if let Some(path) = refresh
                .page
                .directories
                .pop()
                .and_then(|key| bucket.adopted_path(key.as_ref()))
                && !refresh.is_full
                && mirror
                    .rows
                    .get(&row_key(mirror.key, MARKER, bucket.below(&path)))?
                    .is_none()
            {
                adoption.directories.push(path);
            }
        }
        if adoption.files.is_empty() && adoption.directories.is_empty() {
            self.refresh.ready = Some(refresh);
            return Ok(());
        }
        let bucket = Rc::clone(bucket);
        let adopt = async move {
            let result = adoption.run(&bucket).await;
            (bucket, adoption, result)
        };
        mirror.spawn_in_bucket(adopt, |state, mirror, (bucket, adoption, result)| {
            for file in &adoption.files {
                mirror.missing.end(&Arc::from(bucket.below(&file.path)), None);
            }
            for file in adoption
                .created
                .iter()
                .filter_map(|index| adoption.files.get(*index))
            {
                let hash = refresh.hash(bucket.below(&file.path));
                refresh.seen.insert(hash);
                mirror.count_followed(bucket.below(&file.path), None, Some(file.size));
            }
            refresh.skipped += (adoption.files.len() - adoption.created.len()) as u64;
            refresh.is_full |= adoption.is_full;
            match result {
                Ok(()) => state.refresh.ready = Some(refresh),
                Err(error) => state.fail_refresh(mirror, &error)?,
            }
            Ok(())
        });
        Ok(())
    }

    fn finish_refresh(&mut self, mirror: &mut Mirror, refresh: &Refresh, now: Instant) {
        mirror.note_success();
        self.status.refresh_error = None;
        let progress = &mut mirror.progress;
        self.has_unannounced |= progress.bucket.refreshed_at.is_none();
        progress.bucket.refreshed_at = Some(clock::now_ms());
        (progress.bucket.last_listing, progress.bucket.skipped) = (refresh.number, refresh.skipped);
        if progress.phase().is_listing() && progress.listing == refresh.number {
            progress.finish_listing(true, mirror.context.work.started);
        }
        let interval = match mirror.settings.refresh_seconds {
            None => CHECK_INTERVAL,
            Some(seconds) if Some(seconds) < usual_refresh() => Duration::from_secs(seconds.into()),
            Some(seconds) => Duration::from_secs(seconds.into()).max(REQUEST_PAUSE * refresh.requests),
        };
        let state = &mut self.refresh;
        mirror.touched.end_watch();
        // A refresh may have stood still for hours, for example while the log was full.
        state.earliest = now + ((now - refresh.begun) * REST_FACTOR).min(CHECK_INTERVAL);
        state.due = state.earliest.max(now + interval);
    }
}

impl Mirror {
    /// Lets the files follow whose removal waits.
    pub(in crate::mirrors) fn confirm_removals(&mut self) {
        if self.progress.bucket.removals.held().is_some() {
            self.progress.bucket.removals.confirm();
            self.progress.apply(Input::List);
        }
    }

    fn compare_object(
        &mut self,
        view: &dyn View,
        bucket: &Bucket,
        listed: &ObjectMeta,
        (refresh, adoption): (&mut Refresh, &mut Adoption),
    ) -> Result<(), Error> {
        let Some(full_path) = self.files.path_of(listed.location.as_ref()) else {
            refresh.skipped += u64::from(!is_internal(listed.location.as_ref()));
            return Ok(());
        };
        let path = self.files.below(&full_path).unwrap_or_default();

        if let Some(known) = self.object(path)? {
            refresh.seen.insert(refresh.hash(path));
            let is_lost = self.missing.get(path).is_some_and(|file| file.is_lost);
            let is_same = known.is_listed_as(listed) && !known.etag.is_empty() && !is_lost;
            return if is_same {
                Ok(())
            } else {
                self.look_at(path, Doubt::Existence, false)
            };
        }
        let row = lookup(view, self.key.association, &TreePath::from_walk(&full_path))?;
        let may_be_own = (self.touched.contains(path) && BucketRule::DistrustOldPages.applies())
            || self.may_be_own_work(path)?
            || !self.rows.is_row_written(&object_row(self.key, path));
        match (bucket.file_of(listed, None), row) {
            (None, _) | (_, Some(Row::Dir(_))) => refresh.skipped += 1,
            // The file was recovered, and the rows of the mirror were not.
            (Some(file), Some(Row::File(row)))
                if row.remote().as_ref() == Some(&file.remote)
                    && self.missing.get(path).is_none()
                    && !may_be_own =>
            {
                self.put_object(
                    path,
                    &self.object_of(&row, file.remote.etag.as_deref().unwrap_or_default()),
                )?;
            }
            (Some(_), None) if refresh.is_full && !may_be_own => refresh.skipped += 1,
            (Some(file), None) if !may_be_own && self.missing.try_lock(&Arc::from(path)) => {
                adoption.files.push(file)
            }
            (Some(_), _) => self.look_at(path, Doubt::Existence, false)?,
        }
        Ok(())
    }

    /// Compares some known objects with the complete listing. Returns false after the last one.
    fn count_objects(&mut self, refresh: &mut Refresh) -> Result<bool, Error> {
        let view = self.context.client.view();
        let page = read_objects(
            view.as_ref(),
            &self.rows,
            self.key,
            "",
            refresh.census.after.as_deref(),
            STEP_MAX_COUNT,
        )?;
        for (path, object) in page
            .entries
            .iter()
            .filter(|(path, _)| page.end.as_ref().is_none_or(|end| path <= end))
        {
            let path = path_of(path);
            let (is_listed, census) = (refresh.seen.contains(&refresh.hash(&path)), &mut refresh.census);
            census.objects += 1;
            census.bytes = census.bytes.saturating_add(object.size);
            if object.listing >= refresh.number {
                // It was stored during the listing.
            } else if is_listed {
                census.has_witness |= object.listing < self.progress.bucket.last_listing;
            } else if self.progress.phase().is_verification() {
                self.look_at(&path, Doubt::Content, false)?;
            } else if census.is_second || !self.would_remove(view.as_ref(), &path, object.version)? {
                self.look_at(&path, Doubt::Existence, census.is_second)?;
            } else {
                census.gone += 1;
                census.example = path;
            }
        }
        refresh.census.after = page.end.map(|end| path_of(&end));
        Ok(refresh.census.after.is_some())
    }

    /// Returns true if the file of a path would follow the delete of an object with this version.
    fn would_remove(&self, view: &dyn View, path: &str, version: u64) -> Result<bool, Error> {
        let Some(row) = self
            .mirrored_row(view, &self.files.full_path(path))?
            .filter(|_| !self.repairs_objects())
        else {
            return Ok(false);
        };
        let is_at_key = row.remote().and_then(|remote| self.files.path_of(&remote.key))
            == Some(self.files.full_path(path));
        Ok(is_at_key
            || (row.version == version && !self.may_be_own_work(path)? && self.conflict(path)?.is_none()))
    }

    /// Asks the safety stop after the first pass. Returns true if a second one follows.
    fn begin_removals(&mut self, census: &mut Census) -> bool {
        if std::mem::replace(&mut census.is_second, true) {
            return false;
        }
        if census.changes == self.touched.count && self.transfers.is_empty() {
            // A crash after an adoption leaves the totals behind the rows.
            (self.progress.objects, self.progress.bytes) = (census.objects, census.bytes);
        }
        let (gone, stop) = (census.gone, &mut self.progress.bucket.removals);
        stop.begin_comparison();
        if (!census.has_witness && BucketRule::DistrustEmptyBucket.applies())
            || self
                .context
                .registrar
                .registry()
                .removal_hold(self.key.association)
                .is_some()
        {
            stop.stop();
        }
        let may_remove =
            gone > 0 && stop.may_delete_all(clock::now_ms(), census.objects, gone, &census.example);
        stop.caught_up();
        may_remove
    }
}
