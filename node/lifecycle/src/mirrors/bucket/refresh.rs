//! Refreshes: compare a listing of the bucket with the entity tags that the mirror knows.
//!
//! A refresh writes only once for an unchanged object, to record its time. Stores list in different orders, so it
//! remembers a hash of each known path that it has seen. Only a complete listing shows which objects are gone, and a
//! step confirms each change.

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
use super::census::Census;
use super::listed_markers::{ListedMarkers, Sightings};
use super::requests::{ANSWER_TIMEOUT, Bucket, answer_of};
use crate::mirrors::bucket_rules::BucketRule;
use crate::mirrors::mirror::Mirror;
use crate::mirrors::missing_files::Doubt;
use crate::mirrors::rows::{DIRECTORY, ObjectRow, object_row, row_key};
use crate::mirrors::settings::usual_refresh;
use crate::upload::{TransferError, location_of};

/// Objects that are compared at a time.
pub(super) const STEP_MAX_COUNT: usize = 250;
/// Shortest pause after a refresh, even if the next one is requested.
const REST_MIN: Duration = Duration::from_millis(100);
/// Further such pause for each later page, so that large listings take about a tenth of the time.
const PAGE_REST: Duration = Duration::from_secs(1);
/// Longest timeout of a page, which is that of a silent connection.
const PAGE_TIMEOUT_MAX: Duration = Duration::from_secs(180);
/// Pause for each request, which allows 10,000 a day. An interval below the default lifts this limit.
const REQUEST_PAUSE: Duration = Duration::from_millis(8640);
/// Interval of the refreshes if no other program writes.
const CHECK_INTERVAL: Duration = Duration::from_secs(86_400);
/// Pause after this node has refused the files of a refresh.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);

/// Schedule of the refreshes, and the running one.
pub(super) struct RefreshState {
    /// `None` also while the running refresh waits for a reply.
    pub ready: Option<Box<Refresh>>,
    due: Instant,
    /// Earliest time of a requested refresh.
    earliest: Instant,
    is_requested: bool,
    /// Longest wait for a page.
    page_timeout: Duration,
    /// Markers that wait for the next listing.
    sightings: Sightings,
    /// True once this run has found or written the identity object.
    pub has_seen_identity: bool,
}

/// A running refresh.
pub(super) struct Refresh {
    pub number: u32,
    /// `None` after the last page.
    pages: Option<BoxStream<'static, Result<ListedPage, TargetError>>>,
    /// Rest of the last page, in reverse order.
    page: ListedPage,
    requests: u32,
    /// Time that the slowest page has taken.
    slowest: Duration,
    seen: HashSet<u64>,
    skipped: u64,
    /// True once `maxFiles` has refused an entry.
    is_full: bool,
    /// The mirror's own directory, until the first refresh has created it.
    top: Option<TreePath>,
    markers: ListedMarkers,
    pub census: Census,
}

impl RefreshState {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            ready: None,
            due: now,
            earliest: now,
            is_requested: false,
            page_timeout: ANSWER_TIMEOUT,
            sightings: Sightings::new(),
            has_seen_identity: false,
        }
    }
}

impl Refresh {
    fn hash(&self, path: &str) -> u64 {
        self.seen.hasher().hash_one(path)
    }

    /// Returns a timeout for pages that this store can meet, even if it always lists slowly.
    fn page_timeout(&self) -> Duration {
        (self.slowest * 2).clamp(ANSWER_TIMEOUT, PAGE_TIMEOUT_MAX)
    }

    fn add_page(&mut self, mut page: ListedPage, rest: BoxStream<'static, Result<ListedPage, TargetError>>) {
        self.markers.note_page(&page.objects);
        page.objects.reverse();
        self.requests = self.requests.saturating_add(1);
        self.skipped += page.invalid_count;
        self.page = page;
        self.pages = Some(rest);
    }

    /// Returns true if the listing has shown the known object of a path.
    pub(super) fn has_seen(&self, path: &str) -> bool {
        self.seen.contains(&self.hash(path))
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
            && let Err(error) = self.begin_refresh(mirror, bucket)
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
            let page = answer_of(self.refresh.page_timeout, pages.into_future());
            mirror.spawn_in_bucket(page, move |state, mirror, answer| {
                refresh.slowest = refresh.slowest.max(clock::monotonic() - now);
                state.refresh.page_timeout = state.refresh.page_timeout.max(refresh.page_timeout());
                match answer {
                    Ok((Some(Ok(page)), pages)) => refresh.add_page(page, pages),
                    Ok((Some(Err(error)), _)) | Err(error) => {
                        return state.fail_refresh(mirror, &error.into());
                    }
                    Ok((None, _)) => {
                        refresh.census.changes = mirror.touched.count;
                        refresh.markers.end_listing();
                    }
                }
                state.refresh.ready = Some(refresh);
                Ok(())
            });
        } else if refresh.markers.is_waiting() {
            // They are the last page.
            refresh.page.objects = refresh.markers.release(mirror).unwrap_or_default();
            let has_more = !refresh.markers.is_waiting();
            self.refresh.ready = Some(refresh);
            return Ok(has_more);
        } else {
            self.take_census(mirror, bucket, refresh)?;
        }
        Ok(true)
    }

    fn begin_refresh(&mut self, mirror: &mut Mirror, bucket: &Bucket) -> Result<(), TransferError> {
        mirror.progress.listing += 1;
        let state = &mut self.refresh;
        state.ready = Some(Box::new(Refresh {
            number: mirror.progress.listing,
            pages: Some(bucket.target.guarded()?.list(&location_of(&mirror.files.prefix)?)),
            page: ListedPage::default(),
            requests: 0,
            slowest: Duration::ZERO,
            seen: HashSet::new(),
            skipped: 0,
            is_full: mirror.progress.is_fetching_back(),
            top: Some(mirror.files.directory.clone())
                .filter(|top| mirror.progress.bucket.refreshed_at.is_none() && top.name().is_some()),
            // The first refresh sends no events.
            markers: if mirror.progress.bucket.refreshed_at.is_some() && BucketRule::MarkerLast.applies() {
                ListedMarkers::gathering(state.sightings.clone())
            } else {
                ListedMarkers::default()
            },
            census: Census::default(),
        }));
        state.is_requested = false;
        mirror.touched.watch();
        Ok(())
    }

    pub(super) fn fail_refresh(&mut self, mirror: &mut Mirror, error: &TransferError) -> Result<(), Error> {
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
                    .get(&row_key(mirror.key, DIRECTORY, bucket.below(&path)))?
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

    pub(super) fn finish_refresh(&mut self, mirror: &mut Mirror, refresh: Box<Refresh>) {
        let now = clock::monotonic();
        mirror.note_success();
        self.status.refresh_error = None;
        let progress = &mut mirror.progress;
        self.has_unannounced |= progress.bucket.refreshed_at.is_none();
        progress.bucket.refreshed_at = Some(clock::now_ms());
        (progress.bucket.last_listing, progress.bucket.skipped) = (refresh.number, refresh.skipped);
        if progress.phase().is_listing() && progress.listing == refresh.number {
            progress.finish_listing(true, mirror.context.work.started);
            progress.bucket.distrusts_times = false;
        }
        let interval = match mirror.settings.refresh_seconds {
            None => CHECK_INTERVAL,
            Some(seconds) if Some(seconds) < usual_refresh() => Duration::from_secs(seconds.into()),
            Some(seconds) => Duration::from_secs(seconds.into()).max(REQUEST_PAUSE * refresh.requests),
        };
        let state = &mut self.refresh;
        mirror.touched.end_watch();
        state.earliest = now + REST_MIN + PAGE_REST * refresh.requests.saturating_sub(1);
        state.due = state.earliest.max(now + interval);
        state.page_timeout = refresh.page_timeout();
        state.sightings = refresh.markers.sightings;
    }
}

impl Mirror {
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
            let is_rewritten = known.is_older_than(listed) && !self.progress.bucket.distrusts_times;
            if known.is_listed_as(listed) && !known.etag.is_empty() && !is_lost && !is_rewritten {
                self.record_time(bucket, (path, known), listed);
            } else if !refresh.markers.holds_back(listed) {
                self.look_at_listed(path, listed)?;
            }
            return Ok(());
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
            (Some(_), None) if refresh.markers.holds_back(listed) => {}
            (Some(file), None) if !may_be_own && self.missing.try_lock(&Arc::from(path)) => {
                adoption.files.push(file)
            }
            (Some(_), _) => self.look_at_listed(path, listed)?,
        }
        Ok(())
    }

    fn look_at_listed(&mut self, path: &str, listed: &ObjectMeta) -> Result<(), Error> {
        self.look_at(path, Doubt::Existence, false)?;
        self.missing.note_listed(path, listed.last_modified.timestamp());
        Ok(())
    }

    /// Stores the modification time of an unchanged object, unless its row has one that counts.
    fn record_time(&mut self, bucket: &Bucket, (path, mut known): (&str, ObjectRow), listed: &ObjectMeta) {
        let time = Some(listed.last_modified.timestamp());
        let is_wanted =
            known.modified_s.is_none() || (self.progress.bucket.distrusts_times && known.modified_s != time);
        // A step may store the row by itself.
        if is_wanted
            && bucket.stores_times()
            && self.missing.get(path).is_none()
            && !self.touched.contains(path)
        {
            known.modified_s = time;
            self.rows.put(object_row(self.key, path), known.encode());
        }
    }
}
