//! Finds the files that a flow has not taken yet. `remote_search` lists those at a target.
//!
//! A job needs no row until it fails or acts at a partner, because its ID is a hash of its source's identity. A restart
//! finds the waiting jobs again by comparing the directory with the rows of taken files; events only make that faster.
//! The same search follows a moved directory, expired events and a full queue, so no cursor is stored. Its cost grows
//! with the files that stay below `from`.

use std::collections::{BinaryHeap, HashMap, HashSet};
use std::ops::ControlFlow;

use filegrid_base::clock;
use filegrid_tree::{FileRow, HeldVersion, TreePath, View, walk};

use crate::announcement::Announcement;
use crate::failure::Interruption;
use crate::flow::Flow;
use crate::forget::short;
use crate::held;
use crate::job::{FlowJob, JobId, written_at};
use crate::job_source::{Local, Source};
use crate::limits::JOBS_MAX_COUNT;
use crate::memory::{Relative, RowChange, Taken, inherited};
use crate::status::SkippedFiles;

/// Entries that are read without yielding the thread, and rows that are written at once.
pub(crate) const STEP_COUNT: usize = 500;
/// Local files up to which a search notes which are present, with 8 bytes each.
const PRESENT_MAX_COUNT: usize = 4_000_000;

/// A file that has no ended job.
#[derive(Debug)]
pub(crate) struct Candidate {
    pub(crate) id: JobId,
    pub(crate) job: FlowJob,
    /// True for a remote file that may still grow.
    pub(crate) must_settle: bool,
    /// True for a remote file without a time, which is downloaded only to compare it with the last one.
    pub(crate) is_repeated: bool,
}

/// Files that a search has found, in the order of their arrival.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) candidates: Vec<Candidate>,
    /// True if there are more new files than were wanted.
    pub(crate) has_more: bool,
    /// Number of all new files, and the sum of their sizes.
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    pub(crate) skipped: SkippedFiles,
    /// Paths of the first files that wait for their markers, with the beginning of that wait.
    pub(crate) unannounced: HashMap<String, i64>,
    /// Name of the last version that the flow holds.
    pub(crate) last_held: String,
}

impl Findings {
    pub(crate) fn add_unannounced(&mut self, below: &str, since: i64) {
        self.skipped.unannounced += 1;
        if self.unannounced.len() < JOBS_MAX_COUNT {
            self.unannounced.insert(below.to_owned(), since);
        }
    }

    fn count_new(&mut self, size: u64) {
        self.count += 1;
        self.bytes = self.bytes.saturating_add(size);
    }
}

/// What a local path has for a flow.
pub(crate) enum Sight {
    Nothing,
    /// A file that has waited for its marker since this time.
    Unannounced(i64),
    Owed(Box<Candidate>),
}

/// Place of a local version. At one path, held versions precede the file.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Held(String),
    Path(String),
}

/// One search of a flow's directory.
pub(crate) struct Search<'a> {
    pub(crate) flow: &'a Flow<'a>,
    /// Unfinished jobs. Their local sources are returned in any case.
    pub(crate) known: HashSet<JobId>,
    /// Number of new local files that are wanted.
    pub(crate) max_count: usize,
    /// False leaves the memory as it is.
    pub(crate) stores: bool,
    /// True forgets files that are long gone.
    pub(crate) forgets: bool,
}

/// State of a running search.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) found: Findings,
    /// Short IDs of all files.
    pub(crate) present: Vec<u64>,
    /// Rows of old and inherited files that are not stored yet.
    pub(crate) rows: Vec<RowChange>,
    pub(crate) relatives: Vec<Relative>,
    /// True for the first listing after a loss.
    pub(crate) doubts_all: bool,
}

/// Walk over the files below a local directory, in steps.
struct FileWalk<'a> {
    flow: &'a Flow<'a>,
    top: &'a TreePath,
    /// Path after which the next step begins.
    after: Option<TreePath>,
    has_ended: bool,
}

impl<'a> FileWalk<'a> {
    fn new(flow: &'a Flow<'a>, top: &'a TreePath) -> Self {
        Self {
            flow,
            top,
            after: None,
            has_ended: false,
        }
    }

    /// Returns the next paths below the directory with their versions, and `None` after the last ones.
    fn step(
        &mut self,
        view: &dyn View,
        enters: impl Fn(&TreePath) -> bool,
    ) -> Result<Option<Vec<(String, u64)>>, Interruption> {
        if self.has_ended {
            return Ok(None);
        }
        let top_bytes = self.top.as_str().trim_end_matches('/').len();
        let (mut files, mut count, start) = (Vec::new(), 0, self.after.take());
        walk(
            view,
            self.flow.key.association,
            self.top,
            start.as_ref(),
            &mut |path, row| {
                let below = path.get(top_bytes..).filter(|below| !below.is_empty());
                files.extend(
                    below
                        .zip(row.version())
                        .map(|(below, version)| (below.to_owned(), version)),
                );
                count += 1;
                if row.is_dir() && !enters(&TreePath::from_walk(path)) {
                    // Continues after the last name that the directory can have.
                    self.after = Some(TreePath::from_walk(&format!("{path}/{}", char::MAX)));
                    return ControlFlow::Break(());
                }
                if count < STEP_COUNT {
                    return ControlFlow::Continue(());
                }
                self.after = Some(TreePath::from_walk(path));
                ControlFlow::Break(())
            },
        )?;
        self.has_ended = self.after.is_none();
        Ok(Some(files))
    }
}

impl Flow<'_> {
    /// Returns true if a version with a path below `from` has a marker of its own, or needs none.
    fn is_announced(&self, view: &dyn View, source: (&str, u64)) -> Result<bool, Interruption> {
        Ok(match Announcement::find(view, (self.key, &self.plan), source)? {
            Some(marker) => marker.counts(view)?,
            None => self.plan.source_marker.is_none(),
        })
    }

    fn owed_since(&self, file: &FileRow) -> i64 {
        written_at(file).max(self.resource.created_at)
    }

    /// Looks at a local path below `from`.
    pub(crate) fn look(&self, view: &dyn View, below: &str) -> Result<Sight, Interruption> {
        let path = self.plan.source_path(below);
        let Some(file) = self
            .file(view, &path)?
            .filter(|file| self.plan.takes(below, file.is_placeholder()))
        else {
            return Ok(Sight::Nothing);
        };
        let candidate = self.local_candidate(below, &file);
        Ok(if self.memory.own(view, candidate.id, &path)?.is_some() {
            Sight::Nothing
        } else if self.is_announced(view, (below, file.version))? {
            Sight::Owed(Box::new(candidate))
        } else {
            Sight::Unannounced(self.owed_since(&file))
        })
    }

    /// Returns true if a job's local source is at its path. Until the job has begun, so must be its marker.
    pub(crate) fn has_source(
        &self,
        view: &dyn View,
        job: &FlowJob,
        has_begun: bool,
    ) -> Result<bool, Interruption> {
        let file = self.file(view, &self.plan.source_path(&job.path))?;
        Ok(file.is_some_and(|file| file.version == job.local().version)
            && (has_begun || self.is_announced(view, (&job.path, job.local().version))?))
    }

    pub(crate) fn local_candidate(&self, below: &str, file: &FileRow) -> Candidate {
        let job = FlowJob {
            path: below.to_owned(),
            source: Source::Local(Local {
                version: file.version,
                owed_since: Some(self.owed_since(file)),
                ..Local::default()
            }),
            size: file.size,
            created_at: clock::now_ms(),
            cleared_loss: self.loss.cleared_by(file),
            ..FlowJob::default()
        };
        Candidate {
            id: JobId::of_version(self.key, file.version),
            job,
            must_settle: false,
            is_repeated: false,
        }
    }

    fn candidate(&self, view: &dyn View, place: &Place) -> Result<Option<Candidate>, Interruption> {
        Ok(match place {
            Place::Held(name) => {
                HeldVersion::find(view, self.key.association, name)?.map(|held| self.held_candidate(held))
            }
            Place::Path(below) => match self.look(view, below)? {
                Sight::Owed(candidate) => Some(*candidate),
                Sight::Nothing | Sight::Unannounced(_) => None,
            },
        })
    }

    /// Stores the files in a local `donePath` as finished.
    ///
    /// Versions before 0.4.0 have written no rows for them.
    pub(crate) async fn remember_moved_sources(&self, pace: &impl AsyncFn()) -> Result<(), Interruption> {
        let Some(done) = self.plan.done.as_ref().filter(|_| !self.plan.is_fetching()) else {
            return Ok(());
        };
        let (view, mut walk) = (self.context.client.view(), FileWalk::new(self, done));
        while let Some(files) = walk.step(view.as_ref(), |_| true)? {
            let row = |(below, version): (String, u64)| {
                let taken = Taken::moved(&self.plan, &below, &done.join(&TreePath::from_walk(&below)));
                self.memory.row(JobId::of_version(self.key, version), taken)
            };
            if !files.is_empty() {
                let rows = files.into_iter().map(row).collect();
                self.context.events.write(self.key.association, rows).await?;
            }
            pace().await;
        }
        Ok(())
    }
}

impl<'a> Search<'a> {
    /// Returns a search that changes nothing.
    pub(crate) fn preview(flow: &'a Flow<'a>, max_count: usize) -> Self {
        Self {
            flow,
            known: HashSet::new(),
            max_count,
            stores: false,
            forgets: false,
        }
    }

    /// Searches. `pace` lets other work use the thread.
    pub(crate) async fn run(self, pace: &impl AsyncFn()) -> Result<Findings, Interruption> {
        let (flow, mut progress) = (self.flow, Progress::default());
        let before = flow.context.client.view();
        progress.relatives = flow.memory.relatives(before.as_ref())?;
        let first_listing = flow.first_listing_row(before.as_ref())?;
        progress.doubts_all = first_listing.is_some();
        match flow.plan.settings.from.target {
            Some(target) => self.list(target, &mut progress, pace).await?,
            None => self.walk(&mut progress, pace).await?,
        }
        progress.rows.extend(first_listing);
        if self.stores && flow.memory.begins_at().is_some() {
            progress.rows.push(flow.memory.begun_row()?);
        }
        self.store_rows(&mut progress).await?;
        if self.stores {
            flow.memory.note_begun();
        }
        if self.forgets && progress.present.len() < PRESENT_MAX_COUNT {
            progress.present.sort_unstable();
            flow.forget_markers(before.as_ref(), &progress.present, pace)
                .await?;
            flow.forget_absent(&progress.present, pace).await?;
            flow.forget_doubts(&progress.present, pace).await?;
        }
        Ok(progress.found)
    }

    pub(crate) async fn store_rows(&self, progress: &mut Progress) -> Result<(), Interruption> {
        let rows = std::mem::take(&mut progress.rows);
        if self.stores && !rows.is_empty() {
            self.flow
                .context
                .events
                .write(self.flow.key.association, rows)
                .await?;
        }
        Ok(())
    }

    /// Searches the local directory. One snapshot serves all of it, so that no renamed file is missed.
    async fn walk(&self, progress: &mut Progress, pace: &impl AsyncFn()) -> Result<(), Interruption> {
        let (flow, view) = (self.flow, self.flow.context.client.view());
        let (mut walk, mut oldest) = (FileWalk::new(flow, &flow.plan.from), BinaryHeap::new());
        // A file that is renamed over another may have the lower version, and must still follow it.
        let mut last_held = HashMap::<String, u64>::new();
        while let versions @ [.., last] =
            held::versions_after(view.as_ref(), flow.key, &progress.found.last_held)?.as_slice()
        {
            progress.found.last_held.clone_from(&last.name);
            for version in versions {
                let rank = last_held.entry(held::path_below(version)).or_default();
                *rank = version.row.version.max(*rank);
                if self
                    .known
                    .contains(&JobId::of_version(flow.key, version.row.version))
                {
                    progress
                        .found
                        .candidates
                        .push(flow.held_candidate(version.clone()));
                } else {
                    progress.found.count_new(version.row.size);
                    oldest.push((*rank, Place::Held(version.name.clone())));
                    progress.found.has_more |= oldest.len() > self.max_count && oldest.pop().is_some();
                }
            }
            pace().await;
        }
        while let Some(files) = walk.step(view.as_ref(), |directory| flow.plan.searches(directory))? {
            for (below, version) in files {
                let id = JobId::of_version(flow.key, version);
                if self.forgets && progress.present.len() < PRESENT_MAX_COUNT {
                    progress.present.push(short(id));
                }
                if self.known.contains(&id) {
                    progress
                        .found
                        .candidates
                        .extend(flow.candidate(view.as_ref(), &Place::Path(below))?);
                } else if self.is_new(view.as_ref(), (&below, version), progress)? {
                    let rank = last_held.get(&below).map_or(version, |held| version.max(*held));
                    oldest.push((rank, Place::Path(below)));
                    progress.found.has_more |= oldest.len() > self.max_count && oldest.pop().is_some();
                }
            }
            self.store_rows(progress).await?;
            pace().await;
        }
        for (_, place) in oldest.into_sorted_vec() {
            progress
                .found
                .candidates
                .extend(flow.candidate(view.as_ref(), &place)?);
            pace().await;
        }
        Ok(())
    }

    /// Counts a local file without a job. Returns true if the flow has to take it.
    fn is_new(
        &self,
        view: &dyn View,
        (below, version): (&str, u64),
        progress: &mut Progress,
    ) -> Result<bool, Interruption> {
        let (flow, path) = (self.flow, self.flow.plan.source_path(below));
        let (id_in, skipped) = (
            |flow| JobId::of_version(flow, version),
            &mut progress.found.skipped,
        );
        let (id, begins_at, takes) = (
            id_in(flow.key),
            flow.memory.begins_at(),
            flow.plan.takes(below, false),
        );
        skipped.excluded += u64::from(!takes && !flow.plan.is_marker(below));
        // No job has noted the marker of a file that was skipped, inherited, moved, or taken before 0.5.0.
        let use_marker = || {
            let marker = Announcement::find(view, (flow.key, &flow.plan), (below, version))?;
            marker
                .filter(|_| takes)
                .map_or(Ok(Vec::new()), |marker| marker.use_up(view))
        };
        // Old files stay old if the patterns change.
        if (!takes && begins_at.is_none()) || flow.memory.own(view, id, &path)?.is_some() {
            skipped.taken += u64::from(takes);
            progress.rows.extend(use_marker()?);
            return Ok(false);
        }
        let mut taken = inherited(view, &progress.relatives, id_in, &path)?;
        if let Some(begins_at) = begins_at.filter(|_| taken.is_none())
            && let Some(file) = flow.file(view, &path)?
            && written_at(&file) <= begins_at
        {
            taken = Some(Taken::skipped(&path));
        }
        if let Some(taken) = taken {
            skipped.taken += u64::from(takes);
            progress.rows.push(flow.memory.row(id, taken));
            progress.rows.extend(use_marker()?);
            return Ok(false);
        }
        let Some(file) = flow.file(view, &path)?.filter(|_| takes) else {
            return Ok(false);
        };
        if file.is_placeholder() && !flow.plan.takes(below, true) {
            skipped.unannounced += 1;
            return Ok(false);
        }
        let is_announced = flow.is_announced(view, (below, version))?;
        if is_announced {
            progress.found.count_new(file.size);
        } else {
            progress.found.add_unannounced(below, flow.owed_since(&file));
        }
        Ok(is_announced)
    }
}
