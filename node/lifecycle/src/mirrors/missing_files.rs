//! Files whose objects are missing or outdated, in the order in which they are copied. Pure.
//!
//! An object is used by one request at a time: a moved file is copied from its old object before that is deleted.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use serde::{Deserialize, Serialize};

/// Uncertainty about the object of a file, which the next step has to remove.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Doubt {
    /// The mirror knows its object, or that there is none.
    #[default]
    Nothing,
    /// The target may have an object, because the result of a request is unknown.
    Existence,
    /// A listing has shown an object that the mirror did not expect.
    Version,
    /// A user wants the object compared, and repaired.
    Content,
}

/// A file whose object is missing or outdated, or that was deleted and still has one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct MissingFile {
    /// Time of the oldest change that the target lacks, in Unix milliseconds.
    pub since: i64,
    /// Number of failed attempts since the last change.
    pub attempts: u32,
    /// Reason of the last failure, as a sentence; empty if there was none.
    pub reason: String,
    /// Path from which the file was moved, where its object may be.
    pub from: Option<String>,
    /// Uncertainty about its object.
    pub doubt: Doubt,
    /// True if a request without a reply may have written an object.
    pub may_be_sent: bool,
    /// True if the target has not copied the object of `from`.
    pub is_copy_failed: bool,
    /// True if the file has left this path, and has its object at the new one.
    pub is_moved: bool,
    /// Size of content that the target lacks, as far as an event has told it.
    pub bytes: u64,
    /// True if a bucket mirror only looks at the object, so that a crash leaves no request unanswered.
    pub is_outside: bool,
    /// True if a refresh has missed the object, and the safety stop lets the file go.
    #[serde(skip)]
    pub may_remove: bool,
    /// True if the only object with the content of the file is gone.
    pub is_lost: bool,
    /// Sequence of the first event that the target lacks; 0 if a comparison has found the file.
    pub first_event: u64,
    /// Sequence of the last one. Markers wait for earlier files.
    pub last_event: u64,
    /// Version that this event has told; 0 if there was none.
    pub version: u64,
    /// True if the target has refused the last change of the object.
    #[serde(skip)]
    pub is_refused: bool,
    /// Modification time with which a listing has shown the object, in Unix seconds; 0 if none has.
    #[serde(skip)]
    pub listed_s: i64,
}

impl MissingFile {
    /// Creates a file of which only the time of its change and the doubt about its object are known.
    pub(super) fn doubted(since: i64, doubt: Doubt) -> Self {
        Self {
            since,
            doubt,
            ..Self::default()
        }
    }
}

/// State of a file in memory.
#[derive(Debug)]
struct Entry {
    file: MissingFile,
    /// True while the file waits for its turn.
    is_queued: bool,
    /// True if it has changed since its last turn.
    is_changed: bool,
    retry_at: Option<Instant>,
}

/// Missing files of a mirror.
#[derive(Debug, Default)]
pub(super) struct MissingFiles {
    files: HashMap<Arc<str>, Entry>,
    queue: VecDeque<Arc<str>>,
    retries: BTreeSet<(Instant, Arc<str>)>,
    /// Paths whose objects are in use, with the files that wait for them.
    busy: HashMap<Arc<str>, Vec<Arc<str>>>,
    /// Paths from which files were moved, with the number of those files.
    sources: HashMap<String, usize>,
    /// Files that wait for a later turn without having failed.
    deferred: HashSet<Arc<str>>,
    /// Files with the markers that wait for them.
    followers: HashMap<Arc<str>, BTreeSet<Arc<str>>>,
}

impl MissingFiles {
    /// Returns the number of files.
    pub(super) fn len(&self) -> usize {
        self.files.len()
    }

    /// Returns the number of files that wait for their turn.
    pub(super) fn queued_count(&self) -> usize {
        self.queue.len()
    }

    /// Returns a file.
    pub(super) fn get(&self, path: &str) -> Option<&MissingFile> {
        self.files.get(path).map(|entry| &entry.file)
    }

    /// Returns all files.
    pub(super) fn iter(&self) -> impl Iterator<Item = &MissingFile> {
        self.files.values().map(|entry| &entry.file)
    }

    /// Returns all files with their paths, in any order.
    pub(super) fn with_paths(&self) -> impl Iterator<Item = (&Arc<str>, &MissingFile)> {
        self.files.iter().map(|(path, entry)| (path, &entry.file))
    }

    /// Returns the number of files that wait for a later turn without having failed.
    pub(super) fn deferred_count(&self) -> usize {
        self.deferred.len()
    }

    /// Returns true for such a file.
    pub(super) fn is_deferred(&self, path: &str) -> bool {
        self.deferred.contains(path)
    }

    /// Gives a file that [`MissingFiles::next`] has returned a later turn, which counts as no failure.
    pub(super) fn defer(&mut self, path: &Arc<str>, until: Instant) {
        if let Some(entry) = self.files.get_mut(path) {
            entry.retry_at = Some(until);
            self.retries.insert((until, Arc::clone(path)));
            self.deferred.insert(Arc::clone(path));
        }
    }

    /// Gives all deferred files their turns.
    pub(super) fn end_deferrals(&mut self) {
        let mut deferred = Vec::from_iter(self.deferred.drain());
        deferred.sort_unstable();
        deferred.iter().for_each(|path| self.release(path, false));
    }

    /// Gives a marker its turn as soon as an earlier file has arrived.
    pub(super) fn wake_after(&mut self, earlier: &Arc<str>, marker: &Arc<str>) {
        let followers = self.followers.entry(Arc::clone(earlier)).or_default();
        followers.insert(Arc::clone(marker));
    }

    fn wake_followers(&mut self, path: &str) {
        for marker in self.followers.remove(path).into_iter().flatten() {
            self.release(&marker, false);
        }
    }

    /// Notes that the target has a file as it was at an event. Only its later changes wait from now on.
    pub(super) fn note_arrived(&mut self, path: &str, event: u64, now_ms: i64) {
        if let Some(entry) = self.files.get_mut(path) {
            entry.file.first_event = event.saturating_add(1);
            entry.file.since = now_ms;
            self.wake_followers(path);
        }
    }

    /// Notes if the target has refused the last change of a file's object.
    pub(super) fn note_refused(&mut self, path: &str, is_refused: bool) {
        if let Some(entry) = self.files.get_mut(path) {
            entry.file.is_refused = is_refused;
        }
    }

    /// Notes the modification time with which a listing has shown the object of a file.
    pub(super) fn note_listed(&mut self, path: &str, listed_s: i64) {
        if let Some(entry) = self.files.get_mut(path) {
            entry.file.listed_s = listed_s;
        }
    }

    /// Notes if the content of a file is lost.
    pub(super) fn note_lost(&mut self, path: &str, is_lost: bool) {
        if let Some(entry) = self.files.get_mut(path) {
            entry.file.is_lost = is_lost;
        }
    }

    /// Uses the object of a path until [`MissingFiles::end`].
    ///
    /// Returns false if it is in use, or awaits a step.
    pub(super) fn try_lock(&mut self, path: &Arc<str>) -> bool {
        let is_free = !self.files.contains_key(path) && !self.busy.contains_key(path);
        if is_free {
            self.busy.insert(Arc::clone(path), Vec::new());
        }
        is_free
    }

    /// Returns the time of the oldest change that the target lacks.
    pub(super) fn oldest(&self) -> Option<i64> {
        self.files.values().map(|entry| entry.file.since).min()
    }

    /// Adds a file, or notes another change of one, which then gets a turn at once.
    ///
    /// Returns the file to store.
    pub(super) fn add(&mut self, path: &str, change: MissingFile) -> &MissingFile {
        let path = match self.files.get_key_value(path) {
            Some((path, _)) => Arc::clone(path),
            None => Arc::from(path),
        };
        self.take_source(&path);
        if let Some(from) = &change.from {
            *self.sources.entry(from.clone()).or_default() += 1;
        }
        let entry = self.files.entry(Arc::clone(&path)).or_insert_with(|| Entry {
            file: change.clone(),
            is_queued: false,
            is_changed: false,
            retry_at: None,
        });
        let since = entry.file.since.min(change.since);
        let doubt = entry.file.doubt.max(change.doubt);
        entry.file = MissingFile {
            since,
            doubt,
            may_be_sent: entry.file.may_be_sent || change.may_be_sent,
            is_outside: entry.file.is_outside && change.is_outside,
            first_event: if entry.file.is_outside {
                change.first_event
            } else {
                entry.file.first_event.min(change.first_event)
            },
            ..change
        };
        entry.is_changed = true;
        if let Some(time) = entry.retry_at.take() {
            self.retries.remove(&(time, Arc::clone(&path)));
        }
        if !std::mem::replace(&mut entry.is_queued, true) {
            self.queue.push_back(path);
        }
        &entry.file
    }

    /// Returns true if a file that was moved from a path still lacks its new object.
    pub(super) fn is_source(&self, path: &str) -> bool {
        self.sources.contains_key(path)
    }

    /// Returns true if a file that was moved from a path has lost its content.
    pub(super) fn awaits_lost(&self, path: &str) -> bool {
        self.iter()
            .any(|file| file.is_lost && file.from.as_deref() == Some(path))
    }

    /// Forgets the path from which a file was moved, and returns it.
    pub(super) fn take_source(&mut self, path: &str) -> Option<String> {
        let from = self.files.get_mut(path)?.file.from.take()?;
        match self.sources.get_mut(&from) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.sources.remove(&from)),
        }
        Some(from)
    }

    /// Gives a file that waits for a later attempt its turn now.
    ///
    /// `is_moved` tells that its content has another object.
    pub(super) fn release(&mut self, path: &str, is_moved: bool) {
        let Some(path) = self.files.get_key_value(path).map(|(path, _)| Arc::clone(path)) else {
            return;
        };
        let Some(entry) = self.files.get_mut(&path) else {
            return;
        };
        entry.file.is_moved |= is_moved;
        if let Some(time) = entry.retry_at.take() {
            self.retries.remove(&(time, Arc::clone(&path)));
            entry.is_queued = true;
            self.queue.push_back(path);
        }
    }

    /// Notes that a request may have written the object of a file.
    ///
    /// `is_copy` tells that it was a copy at the target.
    pub(super) fn note_sent(&mut self, path: &str, is_copy: bool) {
        if let Some(entry) = self.files.get_mut(path) {
            entry.file.may_be_sent = true;
            entry.file.is_copy_failed |= is_copy;
        }
    }

    /// Returns true if the mirror has yet to look at an object that a listing has shown.
    pub(super) fn has_unexpected(&self) -> bool {
        self.files
            .values()
            .any(|entry| entry.file.doubt == Doubt::Version)
    }

    /// Removes and returns the next file whose object is not in use.
    pub(super) fn next(&mut self) -> Option<(Arc<str>, MissingFile)> {
        while let Some(path) = self.queue.pop_front() {
            self.deferred.remove(&path);
            if let Some(waiting) = self.busy.get_mut(&path) {
                waiting.push(path);
                continue;
            }
            if let Some(entry) = self.files.get_mut(&path) {
                (entry.is_queued, entry.is_changed) = (false, false);
                return Some((path, entry.file.clone()));
            }
        }
        None
    }

    /// Gives a file that [`MissingFiles::next`] has returned its turn again, before all others.
    pub(super) fn put_back(&mut self, path: &Arc<str>) {
        if let Some(entry) = self.files.get_mut(path)
            && !std::mem::replace(&mut entry.is_queued, true)
        {
            self.queue.push_front(Arc::clone(path));
        }
    }

    /// Begins a step that uses the object of a file, and perhaps that of the path from which it was moved.
    ///
    /// Returns false if that is in use. The file then waits for it.
    pub(super) fn begin(&mut self, path: &Arc<str>, from: Option<&Arc<str>>) -> bool {
        let Some(entry) = self.files.get_mut(path) else {
            return false;
        };
        if let Some(from) = from {
            if let Some(waiting) = self.busy.get_mut(from) {
                entry.is_queued = true;
                waiting.push(Arc::clone(path));
                return false;
            }
            self.busy.insert(Arc::clone(from), Vec::new());
        }
        self.busy.insert(Arc::clone(path), Vec::new());
        true
    }

    /// Ends such a step. The files that have waited for the objects get their turns first.
    pub(super) fn end(&mut self, path: &Arc<str>, from: Option<&Arc<str>>) {
        for path in std::iter::once(path).chain(from) {
            for waiting in self.busy.remove(path).into_iter().flatten().rev() {
                self.queue.push_front(waiting);
            }
        }
    }

    /// Removes a file that needs no further step. Returns false if it has changed since its last turn.
    pub(super) fn remove(&mut self, path: &Arc<str>) -> bool {
        if self.files.get(path).is_some_and(|entry| entry.is_changed) {
            return false;
        }
        self.forget(path);
        true
    }

    /// Removes a file, even if it has changed.
    pub(super) fn forget(&mut self, path: &Arc<str>) {
        self.take_source(path);
        self.deferred.remove(path);
        self.wake_followers(path);
        if let Some(Entry {
            retry_at: Some(time), ..
        }) = self.files.remove(path)
        {
            self.retries.remove(&(time, Arc::clone(path)));
        }
    }

    /// Notes that a step has failed, and that the next one follows at a time.
    ///
    /// Returns the file to store.
    pub(super) fn fail(
        &mut self,
        path: &Arc<str>,
        reason: String,
        doubt: Doubt,
        retry_at: Instant,
    ) -> Option<&MissingFile> {
        if self.files.get(path)?.file.attempts == 0 {
            // They count as failed from now on.
            self.wake_followers(path);
        }
        let entry = self.files.get_mut(path)?;
        entry.file.attempts = entry.file.attempts.saturating_add(1);
        entry.file.reason = reason;
        entry.file.doubt = entry.file.doubt.max(doubt);
        // After another change it has a turn already.
        if !entry.is_queued {
            entry.retry_at = Some(retry_at);
            self.retries.insert((retry_at, Arc::clone(path)));
        }
        Some(&entry.file)
    }

    /// Gives a file another turn, after a step that has removed a doubt or found another one.
    pub(super) fn repeat(&mut self, path: &Arc<str>, doubt: Doubt) {
        if let Some(entry) = self.files.get_mut(path) {
            // The step has not seen the cause of a doubt that came meanwhile.
            let kept = if entry.is_changed {
                entry.file.doubt
            } else {
                Doubt::Nothing
            };
            entry.file.doubt = doubt.max(kept);
            if !std::mem::replace(&mut entry.is_queued, true) {
                self.queue.push_back(Arc::clone(path));
            }
        }
    }

    /// Gives all failed files their turns, because the cause may be gone.
    pub(super) fn retry_all(&mut self) {
        let last = self.retries.last().map(|(time, _)| *time);
        if let Some(last) = last {
            self.make_due(last);
        }
    }

    /// Returns the time at which the next waiting file gets its turn.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.retries.first().map(|(time, _)| *time)
    }

    /// Gives all files their turns whose time has come.
    pub(super) fn make_due(&mut self, now: Instant) {
        while self.next_due().is_some_and(|time| time <= now)
            && let Some((_, path)) = self.retries.pop_first()
        {
            if let Some(entry) = self.files.get_mut(&path) {
                entry.retry_at = None;
                entry.is_queued = true;
                self.queue.push_back(path);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use filegrid_base::clock;
    use proptest::prelude::*;

    use super::*;

    fn change(since: i64) -> MissingFile {
        MissingFile {
            since,
            ..MissingFile::default()
        }
    }

    fn next(files: &mut MissingFiles) -> Option<Arc<str>> {
        files.next().map(|(path, _)| path)
    }

    #[test]
    fn a_file_that_changes_during_a_step_gets_another_one() {
        let mut files = MissingFiles::default();
        files.add("a", change(5));
        let path = next(&mut files).unwrap();
        assert!(files.begin(&path, None));
        assert_eq!(files.add("a", change(9)).since, 5);
        files.add("a", change(10));
        assert_eq!(next(&mut files), None, "its object is in use");
        files.end(&path, None);
        assert!(!files.remove(&path));
        assert_eq!(next(&mut files), Some(Arc::clone(&path)));
        assert!(files.begin(&path, None));
        files.end(&path, None);
        assert!(files.remove(&path));
        assert_eq!((files.len(), next(&mut files)), (0, None));
    }

    #[test]
    fn a_moved_file_is_copied_before_its_old_object_is_deleted() {
        let mut files = MissingFiles::default();
        files.add("new", change(1));
        files.add("old", change(1));
        let (new, old) = (next(&mut files).unwrap(), Arc::from("old"));
        assert!(files.begin(&new, Some(&old)));
        assert_eq!(next(&mut files), None);
        files.end(&new, Some(&old));
        assert!(files.remove(&new));
        assert_eq!(next(&mut files).as_deref(), Some("old"));
    }

    #[test]
    fn a_moved_file_waits_for_the_upload_to_its_old_path() {
        let mut files = MissingFiles::default();
        files.add("old", change(1));
        let old = next(&mut files).unwrap();
        assert!(files.begin(&old, None));
        files.add("new", change(2));
        files.add("old", change(2));
        let new = next(&mut files).unwrap();
        assert!(!files.begin(&new, Some(&old)));
        assert_eq!(next(&mut files), None);
        files.end(&old, None);
        assert_eq!(next(&mut files), Some(new));
        assert_eq!(next(&mut files), Some(old));
    }

    #[test]
    fn a_deferred_marker_gets_its_turn_when_the_earlier_file_has_arrived() {
        let mut files = MissingFiles::default();
        files.add("pay", change(1));
        files.add("pay.done", change(2));
        let [file, marker] = [(); 2].map(|()| next(&mut files).unwrap());
        files.wake_after(&file, &marker);
        files.defer(&marker, clock::monotonic() + Duration::from_secs(10));
        assert_eq!(
            (next(&mut files), files.get(&marker).unwrap().attempts),
            (None, 0)
        );
        assert!(files.remove(&file));
        assert_eq!(next(&mut files), Some(marker));
    }

    #[test]
    fn a_failed_file_is_retried_later_or_after_a_change() {
        let (mut files, now) = (MissingFiles::default(), clock::monotonic());
        let later = now + Duration::from_secs(60);
        for path in ["a", "b"] {
            files.add(path, change(1));
            let path = next(&mut files).unwrap();
            files.begin(&path, None);
            files.end(&path, None);
            let failed = files
                .fail(&path, "no".to_owned(), Doubt::Existence, later)
                .unwrap();
            assert_eq!((failed.attempts, failed.doubt), (1, Doubt::Existence));
        }
        files.make_due(now);
        assert_eq!(files.next_due(), Some(later));
        assert_eq!(next(&mut files), None);
        assert_eq!(files.add("b", change(2)).attempts, 0);
        assert_eq!(files.get("b").unwrap().doubt, Doubt::Existence);
        assert_eq!(next(&mut files).as_deref(), Some("b"));
        files.make_due(later);
        assert_eq!(files.next_due(), None);
        assert_eq!(next(&mut files).as_deref(), Some("a"));
        assert_eq!(files.oldest(), Some(1));
    }

    #[test]
    fn failed_files_can_be_retried_at_once() {
        let (mut files, now) = (MissingFiles::default(), clock::monotonic());
        for (path, hours) in [("a", 1), ("b", 2)] {
            files.add(path, change(1));
            let path = next(&mut files).unwrap();
            let later = now + Duration::from_secs(3600 * hours);
            files.begin(&path, None);
            files.end(&path, None);
            files.fail(&path, "no".to_owned(), Doubt::Nothing, later);
        }
        files.retry_all();
        assert_eq!(files.queued_count(), 2);
        let path = next(&mut files).unwrap();
        files.begin(&path, None);
        files.end(&path, None);
        files.repeat(&path, Doubt::Version);
        assert_eq!(files.queued_count(), 2);
        assert_eq!(files.get(&path).unwrap().doubt, Doubt::Version);
    }

    proptest! {
        #[test]
        fn every_change_is_followed_by_a_step(
            actions in proptest::collection::vec((0_u8..4, 0_usize..5, 0_usize..5), 1..200),
        ) {
            let (mut files, now) = (MissingFiles::default(), clock::monotonic());
            let names: Vec<Arc<str>> = ["a", "b", "c", "d", "e"].map(Arc::from).to_vec();
            let mut active: Vec<(Arc<str>, Option<Arc<str>>)> = Vec::new();
            // Changes that no step has seen yet.
            let mut unseen = [false; 5];
            for (action, name, other) in actions {
                match action {
                    0 => {
                        files.add(&names[name], change(1));
                        unseen[name] = true;
                    }
                    1 => if let Some((path, _)) = files.next() {
                        let from = Some(&names[other]).filter(|from| **from != path);
                        if files.begin(&path, from) {
                            unseen[names.iter().position(|known| *known == path).unwrap()] = false;
                            active.push((path, from.cloned()));
                        }
                    },
                    _ => if let Some((path, from)) = active.pop() {
                        files.end(&path, from.as_ref());
                        if action == 2 {
                            files.remove(&path);
                        } else {
                            files.fail(&path, String::new(), Doubt::Nothing, now);
                        }
                    },
                }
                let used = active.iter().flat_map(|(path, from)| std::iter::once(path).chain(from));
                let mut used: Vec<_> = used.collect();
                used.sort();
                let count = used.len();
                used.dedup();
                prop_assert_eq!(used.len(), count, "an object is used twice");
            }
            for (path, from) in active {
                files.end(&path, from.as_ref());
                files.remove(&path);
            }
            files.make_due(now);
            while let Some((path, _)) = files.next() {
                prop_assert!(files.begin(&path, None));
                unseen[names.iter().position(|known| *known == path).unwrap()] = false;
                files.end(&path, None);
                prop_assert!(files.remove(&path));
            }
            prop_assert_eq!((files.len(), unseen), (0, [false; 5]));
        }
    }
}
