//! A run of a rule: finds files in bounded steps, records them, and acts on them.
//!
//! The list of the next entries is stored before the rule acts on them, and again afterwards. So the record of a run is
//! complete even if the process ends in its middle.
//!
//! Each removal is a change of its own, because a list would fail as a whole if one file was replaced.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use filegrid_auth::stopped_reason;
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::trusted_clock;
use filegrid_common::registry::Resource;
use filegrid_flows::OpenSources;
use filegrid_jobs::rows::{REMOVED_ROWS_MAX_COUNT, encode, keys_between, read};
use filegrid_jobs::{JobKey, TimeSlice};
use filegrid_store::{ChangeSource, StoreError};
use filegrid_tree::{Actor, Command, Origin, Protocol, RemoveKind, Row, TreeError, TreePath, View, lookup};
use futures::{StreamExt as _, stream};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use super::archive::{Archive, find_version};
use super::kept::missing_kept_path;
use super::records::{EntryList, RetentionRun, StoredRun, list_row, read_runs, run_row};
use super::rules::{Rule, RuleScope};
use super::settings::{RetentionAction, RetentionSettings};
use super::walk::{FOUND_MAX_BYTES, RetentionEntry, RetentionWalk, memory_bytes};
use crate::context::LifecycleContext;
use crate::mirrors::older_data_reason;

/// Entries of a list.
const LIST_MAX_COUNT: usize = 500;
/// Bytes of a list of files to archive, after which the record shows progress.
const ARCHIVED_LIST_MAX_BYTES: u64 = 1 << 30;
/// Runs of a rule that are kept: those of a year.
const RUNS_MAX_COUNT: usize = 400;
/// Length of the lists of one run: some 500,000 files.
const RUN_LISTS_MAX_BYTES: usize = 32 << 20;
/// Length of the lists of all runs of a rule. The oldest runs are removed first.
const ALL_LISTS_MAX_BYTES: usize = 64 << 20;
/// Deletes and moves in flight. They share the writes of the log.
const CHANGES_MAX_COUNT: usize = 32;
/// Shortest time for a list, so that clients of a busy node notice little: 5,000 files a second.
const LIST_MIN_TIME: Duration = Duration::from_millis(100);
/// Pause before a change that was refused for a moment is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

type Entries = Vec<RetentionEntry>;

/// A run that has begun.
pub(super) struct RuleRun<'c> {
    context: &'c LifecycleContext,
    key: JobKey,
    stored: StoredRun,
    source: ChangeSource,
    slice: TimeSlice,
    /// A version of the registry with the files of the rule in it; `None` if the rule must not go on.
    ///
    /// Its lock lets one change in flight at a time use the slice.
    present_scope: Mutex<Option<(u64, Option<RuleScope>)>>,
    /// True once a failure of this node is logged. Most are the same for all files.
    has_logged: AtomicBool,
}

/// Returns the reason why a rule must not run; `None` if it may.
pub(super) fn stopped_rule(context: &LifecycleContext, resource: &Resource) -> Option<String> {
    let registry = context.registrar.current();
    let settings = match serde_json::from_str::<RetentionSettings>(&resource.settings) {
        Ok(settings) => settings,
        Err(error) => return Some(format!("its settings cannot be read: {error}")),
    };
    stopped_reason(&registry, &resource.into(), settings.needed_scopes())
        .or_else(|| missing_kept_path(&registry, context.client.view().as_ref(), resource))
        .or_else(|| {
            let reason = settings
                .removes()
                .then(|| older_data_reason(context, resource.association))?;
            reason.unwrap_or_else(|_| Some("the state of the mirrors cannot be read".to_owned()))
        })
}

/// Creates a run, and removes old ones. The caller stores its row.
pub(super) async fn create_run(
    context: &LifecycleContext,
    resource: &Resource,
    requested_by: Option<String>,
) -> Result<StoredRun, Error> {
    let key = JobKey::of(resource);
    let runs = read_runs(context.client.view().as_ref(), key)?;
    let number = runs.last().map_or(1, |run| run.number + 1);
    remove_old_runs(context, key, &runs).await?;
    let rule =
        serde_json::from_str(&resource.settings).map_err(|error| Error::Internal(error.to_string()))?;
    let run = RetentionRun {
        id: number.to_string(),
        started_at: clock::now_ms(),
        ended_at: None,
        requested_by,
        files: 0,
        bytes: 0,
        directories: 0,
        failed: 0,
        error: None,
        is_list_complete: true,
        rule,
    };
    Ok(StoredRun {
        run,
        number,
        lists: 0,
        list_bytes: 0,
    })
}

/// Removes the oldest runs if there are too many, or if their lists are too long.
async fn remove_old_runs(context: &LifecycleContext, key: JobKey, runs: &[StoredRun]) -> Result<(), Error> {
    let mut bytes = 0;
    let latest = runs.iter().rev().take(RUNS_MAX_COUNT - 1).take_while(|run| {
        bytes += run.list_bytes;
        bytes <= ALL_LISTS_MAX_BYTES
    });
    let old = runs.get(..runs.len() - latest.count()).unwrap_or_default();
    let (Some(first), Some(last)) = (old.first(), old.last()) else {
        return Ok(());
    };
    loop {
        let (from, to) = (list_row(key, first.number, 0), list_row(key, last.number + 1, 0));
        let view = context.client.view();
        let mut removed = keys_between(view.as_ref(), &from, &to, REMOVED_ROWS_MAX_COUNT)?;
        let is_last = removed.len() < REMOVED_ROWS_MAX_COUNT;
        if is_last {
            removed.extend(old.iter().map(|run| run_row(key, run.number)));
        }
        let rows = removed.into_iter().map(|key| (key, None)).collect();
        match context.events.write(key.association, rows).await {
            // The next run tries again.
            Err(StoreError::Full) => return Ok(()),
            written => written?,
        }
        if is_last {
            return Ok(());
        }
    }
}

/// Completes the record of a run that was interrupted, for example by the end of the process.
///
/// Returns false if the run has ended before.
pub(super) async fn complete_interrupted(
    context: &LifecycleContext,
    key: JobKey,
    number: u64,
) -> Result<bool, Error> {
    let view = context.client.view();
    let stored = read::<StoredRun>(view.as_ref(), &run_row(key, number))?;
    let Some(mut stored) = stored.filter(|stored| stored.run.ended_at.is_none()) else {
        return Ok(false);
    };
    let mut rows = Vec::new();
    if let Some(last) = stored.lists.checked_sub(1) {
        let list = read::<EntryList>(view.as_ref(), &list_row(key, number, last))?;
        if let Some(list) = list.filter(|list| !list.is_done) {
            let (action, mut entries) = (stored.run.rule.action, list.into_entries());
            entries.retain(|entry| is_done(view.as_ref(), key, action, entry));
            let list = encode(&EntryList::new(&entries, true))?;
            stored.count(&entries, list.len());
            rows.push((list_row(key, number, last), Some(list)));
        }
    }
    stored.run.ended_at = Some(clock::now_ms());
    stored.run.error = Some("the server was stopped; another run follows".to_owned());
    rows.push((run_row(key, number), Some(encode(&stored)?)));
    write(context, key, rows).await?;
    Ok(true)
}

/// Returns true if a rule has acted on an entry.
fn is_done(view: &dyn View, key: JobKey, action: RetentionAction, entry: &RetentionEntry) -> bool {
    let (path, association) = (TreePath::from_walk(&entry.path), key.association);
    if action == RetentionAction::Archive {
        let row = find_version(view, association, &path, entry.version);
        return row.is_some_and(|row| row.is_remote());
    }
    match lookup(view, association, &path) {
        Ok(Some(Row::File(file))) => file.version != entry.version,
        Ok(Some(Row::Dir(_))) => entry.version != 0,
        _ => true,
    }
}

impl StoredRun {
    /// Adds entries on which the rule has acted, whose list has this length.
    fn count(&mut self, entries: &[RetentionEntry], list_bytes: usize) {
        self.list_bytes += list_bytes;
        for entry in entries {
            if entry.error.is_some() {
                self.run.failed += 1;
            } else if entry.version == 0 {
                self.run.directories += 1;
            } else {
                self.run.files += 1;
                self.run.bytes += entry.size;
            }
        }
    }
}

impl<'c> RuleRun<'c> {
    pub(super) fn new(
        context: &'c LifecycleContext,
        key: JobKey,
        stored: StoredRun,
        slice: TimeSlice,
    ) -> Self {
        let origin = Origin {
            actor: Actor::Retention(key.id.to_string()),
            ..Origin::default()
        };
        Self {
            context,
            key,
            stored,
            source: ChangeSource {
                origin: Some(Arc::new(origin)),
                ..Protocol::Api.into()
            },
            slice,
            present_scope: Mutex::new(None),
            has_logged: AtomicBool::new(false),
        }
    }

    /// Runs the rule to its end, and returns it. May be dropped at any time: see [`complete_interrupted`].
    pub(super) async fn finish(mut self) -> JobKey {
        let ended = self.act_on_all().await;
        self.stored.run.ended_at = Some(clock::now_ms());
        self.stored.run.error = ended.err().map(|error| self.describe(&error));
        let stored = self.store(Vec::new()).await;
        let run = &self.stored.run;
        tracing::info!(
            association = %self.key.association,
            rule = %self.key.id,
            run = run.id,
            files = run.files,
            bytes = run.bytes,
            failed = run.failed,
            error = run.error,
            "retention rule has run"
        );
        if let Err(error) = stored {
            tracing::error!(rule = %self.key.id, %error, "cannot store the record of a retention rule");
        }
        self.key
    }

    /// Returns the text of an error for clients, and logs the first one that they must not see.
    fn describe(&self, error: &Error) -> String {
        match error {
            Error::Disk(_) | Error::Damaged(_) | Error::Internal(_) => {
                if !self.has_logged.swap(true, Ordering::Relaxed) {
                    let rule = self.key.id;
                    tracing::error!(%rule, %error, "a retention rule cannot act on a file");
                }
                "the server has failed; its log has the reason".to_owned()
            }
            _ => error.to_string(),
        }
    }

    async fn act_on_all(&mut self) -> Result<(), Error> {
        let scope = self.read_rules().await?;
        let mut archive = None;
        if scope.rule.settings.action == RetentionAction::Archive {
            archive = Some(Archive::open(self.context, &scope.rule).await?);
        }
        let mut walk = RetentionWalk::new(scope, trusted_clock::now().at_most(self.stored.run.started_at));
        let mut found = Vec::new();
        while !walk.is_at_end() || !found.is_empty() {
            let renew = &mut async || self.slice.renew().await;
            while !walk.is_at_end() && found.len() < LIST_MAX_COUNT && memory_bytes(&found) < FOUND_MAX_BYTES
            {
                let view = self.context.client.view();
                walk.step(view.as_ref(), &mut found, usize::MAX, renew).await?;
                self.slice.yield_turn().await;
            }
            walk.scope = self.read_rules().await?;
            for entry in std::mem::take(&mut found) {
                if walk.scope.contains_entry(&entry, renew).await {
                    found.push(entry);
                }
            }
            let next = found.split_off(list_length(&found, archive.is_some()));
            let entries = std::mem::replace(&mut found, next);
            if !entries.is_empty() {
                self.act_on_list(&walk.scope.rule, archive.as_ref(), entries)
                    .await?;
            }
        }
        // The record has the reason why the last entries were left out.
        self.read_rules().await.map(drop)
    }

    /// Returns true if the rules, as they are now, still ask for the action on an entry.
    async fn is_wanted(&self, entry: &RetentionEntry) -> bool {
        let mut present = self.present_scope.lock().await;
        let version = self.context.registrar.registry().version();
        if present.as_ref().is_none_or(|(read_at, _)| *read_at != version) {
            *present = Some((version, self.read_rules().await.ok()));
        }
        let Some((_, Some(scope))) = &*present else {
            return false;
        };
        scope
            .contains_entry(entry, &mut async || self.slice.renew().await)
            .await
    }

    /// Reads the rules from the registry.
    ///
    /// Fails if the rule must not run any more, or has other settings than at the beginning.
    async fn read_rules(&self) -> Result<RuleScope, Error> {
        let registry = self.context.registrar.current();
        let resource = registry
            .resource(self.key.association, self.key.id)
            .ok_or_else(|| Error::Conflict("the rule was deleted".to_owned()))?;
        if let Some(reason) = stopped_rule(self.context, resource) {
            return Err(Error::Conflict(reason));
        }
        let compiled = async |_: usize| {
            self.slice.renew().await;
            Ok(())
        };
        let scope =
            RuleScope::new(&registry, self.context.client.view().as_ref(), resource, compiled).await?;
        if scope.rule.settings != self.stored.run.rule {
            return Err(Error::Conflict("the rule was changed".to_owned()));
        }
        Ok(scope)
    }

    /// Acts on some entries, and records the result.
    async fn act_on_list(
        &mut self,
        rule: &Rule,
        archive: Option<&Archive<'_>>,
        entries: Vec<RetentionEntry>,
    ) -> Result<(), Error> {
        let begin = Instant::now();
        let is_listed = self.stored.list_bytes < RUN_LISTS_MAX_BYTES;
        let row = list_row(self.key, self.stored.number, self.stored.lists);
        if is_listed {
            self.stored.lists += 1;
            let list = encode(&EntryList::new(&entries, false))?;
            self.store(vec![(row.clone(), Some(list))]).await?;
        } else {
            self.stored.run.is_list_complete = false;
        }
        let count = archive.map_or(CHANGES_MAX_COUNT, |_| Archive::uploads_max_count(&entries));
        let (directories, files): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|entry| entry.version == 0);
        let (files, spared) = self.spare_sources(rule, files)?;
        let acted = stream::iter(files).map(|file| self.act(rule, archive, file));
        let mut done: Vec<_> = acted.buffered(count).collect().await;
        done.extend(spared.into_iter().map(Some));
        // One after the other, because the outer ones are empty only after the inner ones are gone.
        for directory in directories {
            done.push(self.act(rule, archive, directory).await);
        }
        let done: Vec<_> = done.into_iter().flatten().collect();
        let list = encode(&EntryList::new(&done, true))?;
        self.stored.count(&done, if is_listed { list.len() } else { 0 });
        let rows = if is_listed {
            vec![(row, Some(list))]
        } else {
            Vec::new()
        };
        self.store(rows).await?;
        if let Some(archive) = archive {
            archive.check()?;
        }
        sleep_until(begin + LIST_MIN_TIME).await;
        Ok(())
    }

    /// Splits files into those on which the rule may act, and those that a flow needs at their paths.
    fn spare_sources(&self, rule: &Rule, files: Vec<RetentionEntry>) -> Result<(Entries, Entries), Error> {
        if !rule.settings.removes() {
            return Ok((files, Vec::new()));
        }
        let (view, mut free, mut spared) = (self.context.client.view(), Vec::new(), Vec::new());
        let sources = OpenSources::of(
            view.as_ref(),
            &self.context.registrar.current(),
            self.key.association,
        );
        for mut file in files {
            if sources.contains(view.as_ref(), &TreePath::from_walk(&file.path), file.version)? {
                file.error = Some("a flow has not finished with it".to_owned());
                spared.push(file);
            } else {
                free.push(file);
            }
        }
        Ok((free, spared))
    }

    /// Acts on an entry. Returns `None` if it has changed, so that the rule is not about it any more.
    async fn act(
        &self,
        rule: &Rule,
        archive: Option<&Archive<'_>>,
        mut entry: RetentionEntry,
    ) -> Option<RetentionEntry> {
        let (path, version) = (TreePath::from_walk(&entry.path), entry.version);
        // Keeps the target as it is, until the tree refers to the object.
        let mut _guard = None;
        let command = match (archive, rule.new_path(&entry.path)) {
            (Some(_), _) if !self.is_wanted(&entry).await => return None,
            (Some(archive), _) => match archive.copy(&path, version).await {
                Ok(Some((file, guard))) => {
                    _guard = Some(guard);
                    Command::Offload { files: vec![file] }
                }
                Ok(None) => return None,
                Err(error) => {
                    entry.error = Some(error);
                    return Some(entry);
                }
            },
            (None, Some(to)) if version != 0 => Command::MoveVersion {
                from: path.clone(),
                to,
                version,
            },
            _ => Command::Remove {
                path: path.clone(),
                what: if version == 0 {
                    RemoveKind::EmptyDirectory
                } else {
                    RemoveKind::FileVersion(version)
                },
            },
        };
        entry.error = match self.commit(&entry, command).await? {
            // A file that was replaced meanwhile keeps its new content here.
            Ok(()) if archive.is_some() && !self.is_remote(&path, version) => return None,
            Ok(()) => None,
            Err(StoreError::Tree(
                TreeError::Stale(_)
                | TreeError::NotFound(_)
                | TreeError::NotEmpty(_)
                | TreeError::IsDirectory(_),
            )) => return None,
            // The texts contain paths that the user may not know.
            Err(StoreError::Tree(TreeError::Exists(_))) => Some("its new path exists already".to_owned()),
            Err(StoreError::Tree(TreeError::NotDirectory(_))) => {
                Some("a directory of its path is a file".to_owned())
            }
            Err(error) => Some(self.describe(&error.into())),
        };
        Some(entry)
    }

    fn is_remote(&self, path: &TreePath, version: u64) -> bool {
        let view = self.context.client.view();
        let row = find_version(view.as_ref(), self.key.association, path, version);
        row.is_some_and(|row| row.is_remote())
    }

    /// Commits the command for an entry, and waits while the node accepts no changes.
    ///
    /// Returns `None` if the rules have changed meanwhile, and leave the entry out.
    async fn commit(&self, entry: &RetentionEntry, command: Command) -> Option<Result<(), StoreError>> {
        let association = self.key.association;
        while self.is_wanted(entry).await {
            let (client, source) = (&self.context.client, self.source.clone());
            match client.commit(association, source, command.clone()).await {
                Err(StoreError::Behind | StoreError::TooFewCopies) => sleep(RETRY_PAUSE).await,
                done => return Some(done.map(drop)),
            }
        }
        None
    }

    /// Stores the state of the run together with other rows.
    async fn store(&self, mut rows: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> Result<(), Error> {
        rows.push((run_row(self.key, self.stored.number), Some(encode(&self.stored)?)));
        write(self.context, self.key, rows).await
    }
}

/// Writes rows of a rule. On a full disk nothing is written, so that files are still deleted.
pub(super) async fn write(
    context: &LifecycleContext,
    key: JobKey,
    rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
) -> Result<(), Error> {
    match context.events.write(key.association, rows).await {
        Err(StoreError::Full) => Ok(()),
        written => Ok(written?),
    }
}

/// Returns the number of entries for the next list.
fn list_length(entries: &[RetentionEntry], is_archive: bool) -> usize {
    let max_bytes = if is_archive {
        ARCHIVED_LIST_MAX_BYTES
    } else {
        u64::MAX
    };
    let mut bytes = 0_u64;
    let fitting = entries.iter().take(LIST_MAX_COUNT).take_while(|entry| {
        let has_room = bytes < max_bytes;
        bytes = entry.size.saturating_add(bytes);
        has_room
    });
    fitting.count()
}
