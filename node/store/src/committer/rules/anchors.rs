//! Anchors: the places of the entries that share links open.
//!
//! An anchor names a directory by its ID, so the move of a parent changes none. The committer changes an anchor when a
//! change moves or deletes the entry itself. Nothing needs to be at the place yet.
//!
//! Without anchors, paths would have to be rewritten for each link when a parent moves. Following the stored events
//! would need a consumer that never falls behind.
//!
//! Anchors are rows of the home node. The registry keeps the paths that the owner has set, so a move needs no metadata
//! cluster, and nodes and members of earlier versions see nothing new. A lost disk loses the anchors.
//!
//! A replacement is recognised by its user, its time and the age of the new file. WinSCP and office programs replace a
//! file in several requests, and nothing else tells these from a later file of the same name.
//!
//! # Layout
//!
//! Row of a consumer: `w`, `b`, association (16), ID of the link (16), index of the path (1); mark (4, little endian),
//! [`AnchorState`] (1), directory (16), name.
//!
//! The state is 0 for a present entry, 1 for a deleted one, and 2 for one that has left the root of the link. The mark
//! is the CRC32 of the root and the path in the link's settings. A node binds each link without a matching row to the
//! entry at that path, at its start and at each use.
//!
//! # Crash
//!
//! A change and its anchors are in one batch of the log. Only memory has the departures, so a restart between the
//! delete and the rename of a replacement ends the link.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;

use filegrid_tree::{Actor, AssociationId, Change, DirId, EventKind, Id, Op, Row, View};
use uuid::Uuid;

use crate::committer::transaction::Transaction;
use crate::limits::{ANCHOR_CHANGES_MAX_COUNT, ANCHOR_STEPS_MAX_COUNT, REPLACEMENT_MAX_MS};
use crate::{Consumer, StoreError};

/// Association, link and index of the path.
type AnchorKey = (AssociationId, Uuid, u8);
/// Directory and name.
type Place<'a> = (DirId, &'a str);

/// Place of an entry that a share link opens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Anchor {
    /// CRC32 of the path in the settings of the link. An anchor with another one is obsolete.
    pub mark: u32,
    /// Fate of the entry.
    pub state: AnchorState,
    /// Directory that contains the entry.
    pub directory: DirId,
    /// Name in that directory.
    pub name: String,
}

/// Fate of a shared entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnchorState {
    /// The entry is at the place, or the first one that arrives there will be shared.
    Present = 0,
    /// The entry, or a directory above it, was deleted.
    Deleted = 1,
    /// The entry has left the root of the link's creator.
    MovedOut = 2,
}

impl Anchor {
    /// Returns the anchors of a link, by the index of their paths.
    ///
    /// # Errors
    ///
    /// The tree cannot be read.
    pub fn of_link(
        view: &dyn View,
        association: AssociationId,
        link: Uuid,
    ) -> Result<BTreeMap<u8, Self>, StoreError> {
        let mut anchors = BTreeMap::new();
        let (from, to) = (
            key_of((association, link, 0)),
            key_of((association, link, u8::MAX)),
        );
        view.scan(&from, &to, &mut |key, value| {
            anchors.extend(key.last().copied().zip(Self::decode(value)));
            ControlFlow::Continue(())
        })?;
        Ok(anchors)
    }

    /// Returns the next link that has anchors, in the order of the keys.
    ///
    /// # Errors
    ///
    /// The tree cannot be read.
    pub fn next_link(
        view: &dyn View,
        after: Option<(AssociationId, Uuid)>,
    ) -> Result<Option<(AssociationId, Uuid)>, StoreError> {
        let (first, to) = Consumer::Anchor.range();
        let from = after.map_or(first, |(association, link)| key_of((association, link, u8::MAX)));
        let mut next = None;
        view.scan(&from, &to, &mut |key, _| {
            next = parse_key(key).map(|(association, link, _)| (association, link));
            ControlFlow::Break(())
        })?;
        Ok(next)
    }

    /// Returns the row that sets or removes an anchor, for [`EventLog::write`](crate::EventLog::write).
    #[must_use]
    pub fn row(key: (AssociationId, Uuid, u8), anchor: Option<&Self>) -> (Vec<u8>, Option<Vec<u8>>) {
        let encode = |anchor: &Self| {
            let (mark, state) = (anchor.mark.to_le_bytes(), [anchor.state as u8]);
            [&mark[..], &state, &anchor.directory.0, anchor.name.as_bytes()].concat()
        };
        (key_of(key), anchor.map(encode))
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (mark, rest) = value.split_first_chunk()?;
        let (state, rest) = rest.split_first()?;
        let (directory, name) = rest.split_first_chunk()?;
        Some(Self {
            mark: u32::from_le_bytes(*mark),
            state: match state {
                0 => AnchorState::Present,
                2 => AnchorState::MovedOut,
                _ => AnchorState::Deleted,
            },
            directory: Id(*directory),
            name: String::from_utf8_lossy(name).into_owned(),
        })
    }
}

fn key_of((association, link, index): AnchorKey) -> Vec<u8> {
    Consumer::Anchor.key(&[association.as_bytes(), link.as_bytes(), &[index]])
}

fn parse_key(key: &[u8]) -> Option<AnchorKey> {
    let rest = key.strip_prefix(Consumer::Anchor.key(&[]).as_slice())?;
    let (association, rest) = AssociationId::split_from(rest)?;
    let (link, index) = rest.split_first_chunk()?;
    Some((association, Uuid::from_bytes(*link), *index.first()?))
}

/// Time and cause of a change.
#[derive(Debug, Clone)]
struct Moment {
    /// Version that no earlier file exceeds, and that no other change has.
    version: u64,
    time_ms: i64,
    actor: Actor,
}

/// Last move or delete of a shared entry, which may be a step of its replacement.
#[derive(Debug, Clone)]
struct Departure {
    moment: Moment,
    is_directory: bool,
    /// Name before a rename inside the directory, by which office programs set the old file aside.
    former_name: Option<String>,
    /// True if the new file has got the former name.
    is_replaced: bool,
}

impl Departure {
    fn is_continued_by(&self, next: &Moment) -> bool {
        let elapsed_ms = next.time_ms.saturating_sub(self.moment.time_ms);
        !self.is_directory && next.actor == self.moment.actor && elapsed_ms.abs() <= REPLACEMENT_MAX_MS
    }
}

/// Anchor in the memory of the committer.
#[derive(Debug, Clone)]
struct Tracked {
    anchor: Anchor,
    departure: Option<Box<Departure>>,
}

impl Tracked {
    /// Returns the places whose changes concern it.
    fn places(&self) -> impl Iterator<Item = Place<'_>> {
        let is_live = self.anchor.state == AnchorState::Present || self.departure.is_some();
        let former = self.departure.iter().flat_map(|last| &last.former_name);
        let names = former.chain(is_live.then_some(&self.anchor.name));
        names.map(|name| (self.anchor.directory, name.as_str()))
    }

    fn is_at(&self, (directory, name): Place<'_>) -> bool {
        let anchor = &self.anchor;
        anchor.state == AnchorState::Present && anchor.directory == directory && anchor.name == name
    }

    /// Notes that an entry leaves a place. `to` is `None` if it is deleted.
    fn leave(
        &mut self,
        (directory, name): Place<'_>,
        to: Option<Place<'_>>,
        is_directory: bool,
        now: &Moment,
    ) {
        let anchor = &mut self.anchor;
        if anchor.state != AnchorState::Present || anchor.directory != directory {
            return;
        }
        if anchor.name != name {
            // The new file leaves the former name again.
            self.departure
                .take_if(|last| last.is_replaced && last.former_name.as_deref() == Some(name));
            return;
        }
        let last = self.departure.take().filter(|last| last.is_continued_by(now));
        let (former_name, is_replaced) =
            last.map_or((None, false), |last| (last.former_name, last.is_replaced));
        let former_name = match (to, former_name) {
            (Some((to_directory, to_name)), _) => {
                (anchor.directory, anchor.name) = (to_directory, to_name.to_owned());
                (to_directory == directory).then(|| name.to_owned())
            }
            (None, Some(former_name)) if is_replaced => {
                anchor.name = former_name;
                return;
            }
            (None, former_name) => {
                anchor.state = AnchorState::Deleted;
                former_name
            }
        };
        self.departure = Some(Box::new(Departure {
            moment: now.clone(),
            is_directory,
            former_name,
            is_replaced: false,
        }));
    }

    /// Notes that an entry arrives at a place. `is_moved` is true for a file that a client has renamed.
    fn arrive(&mut self, (directory, name): Place<'_>, row: &Row, is_moved: bool, now: &Moment) {
        let anchor = &mut self.anchor;
        let Some(last) = self.departure.as_mut().filter(|_| anchor.directory == directory) else {
            return;
        };
        let (is_own, is_former) = (anchor.name == name, last.former_name.as_deref() == Some(name));
        let is_atomic = last.moment.version == now.version && last.is_directory == matches!(row, Row::Dir(_));
        // A client that replaces a file has stored the new one before it removes the old one.
        let is_older = matches!(row, Row::File(file) if file.version <= last.moment.version);
        let replaces = is_moved && is_older && last.is_continued_by(now);
        if anchor.state == AnchorState::Present {
            last.is_replaced |= replaces && is_former;
        } else if (is_own && is_atomic) || (replaces && (is_own || is_former)) {
            (anchor.state, anchor.name) = (AnchorState::Present, name.to_owned());
            self.departure = None;
        }
    }
}

/// Anchors of a log after all queued changes.
#[derive(Debug, Default)]
pub(crate) struct AnchorIndex {
    anchors: HashMap<AnchorKey, Tracked>,
    /// Hash of each place that concerns an anchor. The anchor compares the place itself.
    places: BTreeSet<(u64, AnchorKey)>,
    hasher: RandomState,
}

/// Anchors that a change concerns, as they are after it.
#[derive(Default)]
pub(super) struct FollowedAnchors(AnchorIndex);

impl AnchorIndex {
    /// Reads the anchors of the associations that `is_own` accepts.
    pub(crate) fn read(view: &dyn View, is_own: &dyn Fn(AssociationId) -> bool) -> Result<Self, StoreError> {
        let (mut index, (from, to)) = (Self::default(), Consumer::Anchor.range());
        view.scan(&from, &to, &mut |key, value| {
            if parse_key(key).is_some_and(|(association, ..)| is_own(association)) {
                index.note_row(key, Some(value));
            }
            ControlFlow::Continue(())
        })?;
        Ok(index)
    }

    /// Notes a row of any consumer.
    pub(crate) fn note_row(&mut self, key: &[u8], value: Option<&[u8]>) {
        if let Some(key) = parse_key(key) {
            let anchor = value.and_then(Anchor::decode);
            let departure = None;
            self.set(key, anchor.map(|anchor| Tracked { anchor, departure }));
        }
    }

    /// Notes the anchors of a change that was appended.
    pub(super) fn note(&mut self, followed: FollowedAnchors) {
        for (key, tracked) in followed.0.anchors {
            self.set(key, Some(tracked));
        }
    }

    fn keys_at(&self, place: Place<'_>) -> impl Iterator<Item = AnchorKey> + use<'_> {
        let hash = self.hasher.hash_one(place);
        let from = self.places.range((hash, (AssociationId::NIL, Uuid::nil(), 0))..);
        from.map_while(move |(other, key)| (*other == hash).then_some(*key))
    }

    fn set(&mut self, key: AnchorKey, tracked: Option<Tracked>) {
        if let Some(old) = self.anchors.remove(&key) {
            for place in old.places() {
                self.places.remove(&(self.hasher.hash_one(place), key));
            }
        }
        let Some(tracked) = tracked else { return };
        for place in tracked.places() {
            self.places.insert((self.hasher.hash_one(place), key));
        }
        self.anchors.insert(key, tracked);
    }

    /// Leaves each link that has an anchor at a place with no other one that the place concerns.
    ///
    /// Otherwise moves would collect more anchors on one file than its delete may end. The anchor that was there
    /// `before` stays, because its row does not change.
    fn end_duplicates(&mut self, place: Place<'_>, before: &Self) {
        let keys: Vec<_> = self.keys_at(place).collect();
        for of_link in keys.chunk_by(|one, other| one.1 == other.1) {
            let is_at = |index: &Self, key: &AnchorKey| {
                index.anchors.get(key).is_some_and(|tracked| tracked.is_at(place))
            };
            let present = of_link.iter().filter(|key| is_at(self, key));
            let Some(kept) = present.max_by_key(|key| is_at(before, key)) else {
                continue;
            };
            for key in of_link.iter().filter(|key| *key != kept) {
                if let Some(mut tracked) = self.anchors.get(key).cloned() {
                    if tracked.is_at(place) {
                        tracked.anchor.state = AnchorState::Deleted;
                    }
                    tracked.departure = None;
                    self.set(*key, Some(tracked));
                }
            }
        }
    }
}

/// Follows the entries through a change, and puts the rows of changed anchors.
///
/// `version` is that of the change.
///
/// # Errors
///
/// [`StoreError::TooManyAnchors`] if the change concerns too many anchors.
pub(super) fn follow(
    transaction: &mut Transaction<'_>,
    before: &AnchorIndex,
    change: &Change,
    version: u64,
) -> Result<FollowedAnchors, StoreError> {
    let is_watched = |place: Place<'_>| before.keys_at(place).next().is_some();
    let is_concerned = |op: &Op| match op {
        Op::Remove { directory, name, .. } | Op::Detach { directory, name, .. } => {
            is_watched((*directory, name))
        }
        Op::Rename {
            from_directory,
            from_name,
            to_directory,
            to_name,
            ..
        } => is_watched((*from_directory, from_name)) || is_watched((*to_directory, to_name)),
        Op::Put { .. } | Op::Purge { .. } => false,
    };
    if before.places.is_empty() || !change.ops.iter().any(is_concerned) {
        return Ok(FollowedAnchors::default());
    }
    let now = Moment {
        version,
        time_ms: change.time,
        actor: change.origin().actor,
    };
    let mut follower = Follower {
        before,
        after: AnchorIndex::default(),
        steps: 0,
    };
    let kinds = change.events().map_or(&[][..], |events| events.kinds);
    for (index, op) in change.ops.iter().enumerate() {
        follower.apply(op, kinds.get(index) == Some(&(EventKind::FileMoved as u8)), &now)?;
    }
    let changed =
        follower.after.anchors.iter().filter(|(key, tracked)| {
            before.anchors.get(*key).map(|old| &old.anchor) != Some(&tracked.anchor)
        });
    if changed.clone().count() > ANCHOR_CHANGES_MAX_COUNT {
        return Err(StoreError::TooManyAnchors);
    }
    transaction.put(changed.map(|(key, tracked)| Anchor::row(*key, Some(&tracked.anchor))));
    Ok(FollowedAnchors(follower.after))
}

/// Applies the operations of a change to copies of the anchors: the log may still refuse it.
struct Follower<'a> {
    before: &'a AnchorIndex,
    after: AnchorIndex,
    steps: usize,
}

impl Follower<'_> {
    fn apply(&mut self, op: &Op, is_moved: bool, now: &Moment) -> Result<(), StoreError> {
        match op {
            Op::Put {
                directory, name, row, ..
            } => {
                let at = (*directory, name.as_str());
                self.update(at, |tracked| tracked.arrive(at, row, false, now))
            }
            Op::Remove { directory, name, .. } | Op::Detach { directory, name, .. } => {
                let (at, is_directory) = ((*directory, name.as_str()), matches!(op, Op::Detach { .. }));
                self.update(at, |tracked| tracked.leave(at, None, is_directory, now))
            }
            Op::Rename {
                from_directory,
                from_name,
                to_directory,
                to_name,
                row,
            } => {
                let (from, to) = (
                    (*from_directory, from_name.as_str()),
                    (*to_directory, to_name.as_str()),
                );
                let (kept, is_directory) =
                    (row.deletion().is_none().then_some(to), matches!(row, Row::Dir(_)));
                self.update(from, |tracked| tracked.leave(from, kept, is_directory, now))?;
                self.update(to, |tracked| tracked.arrive(to, row, is_moved, now))?;
                self.after.end_duplicates(to, self.before);
                Ok(())
            }
            Op::Purge { .. } => Ok(()),
        }
    }

    fn update(&mut self, place: Place<'_>, change: impl Fn(&mut Tracked)) -> Result<(), StoreError> {
        let keys: BTreeSet<_> = self
            .before
            .keys_at(place)
            .chain(self.after.keys_at(place))
            .collect();
        self.steps += keys.len();
        if self.steps > ANCHOR_STEPS_MAX_COUNT {
            return Err(StoreError::TooManyAnchors);
        }
        for key in keys {
            let known = self
                .after
                .anchors
                .get(&key)
                .or_else(|| self.before.anchors.get(&key));
            if let Some(mut tracked) = known.cloned() {
                change(&mut tracked);
                self.after.set(key, Some(tracked));
            }
        }
        Ok(())
    }
}
