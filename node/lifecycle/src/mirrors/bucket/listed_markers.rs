//! Lets the new or changed markers of a listing follow after its other objects.
//!
//! If the directory of a marker has begun on an earlier page, that page may lack a file that was written just before
//! the marker. Only the next listing is sure to have that file, so such a marker waits until it is listed again.

use std::cmp::Reverse;
use std::collections::HashSet;

use filegrid_base::clock;
use object_store::ObjectMeta;
use object_store::path::Path;

use super::markers::{has_marker_name, is_marker, reach_of};
use crate::mirrors::mirror::Mirror;
use crate::object_key::object_key;

/// Markers that one refresh follows. The next one finds the others.
const MARKERS_MAX_COUNT: usize = 10_000;

/// Keys and modification times of markers.
pub(super) type Sightings = HashSet<(Path, i64)>;

/// Markers that a refresh holds back.
#[derive(Default)]
pub(super) struct ListedMarkers {
    stage: Stage,
    markers: Vec<ObjectMeta>,
    /// Last key of the previous page, and that of the present one.
    last_keys: [Option<Path>; 2],
    /// Markers of the previous refresh whose directories span pages.
    earlier: Sightings,
    /// The same for this refresh.
    pub sightings: Sightings,
}

#[derive(Default, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The listing runs.
    Gathering,
    /// The listing has ended at this time, in Unix milliseconds. Steps still look at its other objects.
    Waiting(i64),
    /// Markers are treated like other objects.
    #[default]
    Free,
}

impl ListedMarkers {
    pub(super) fn gathering(earlier: Sightings) -> Self {
        Self {
            stage: Stage::Gathering,
            earlier,
            ..Self::default()
        }
    }

    /// Notes the objects of the next page, in the order of their keys.
    pub(super) fn note_page(&mut self, objects: &[ObjectMeta]) {
        let [_, present] = std::mem::take(&mut self.last_keys);
        let last = objects.last().map(|object| object.location.clone());
        self.last_keys = [present.clone(), last.or(present)];
    }

    /// Returns true if a new or changed object must wait because it is a marker.
    pub(super) fn holds_back(&mut self, listed: &ObjectMeta) -> bool {
        let key = listed.location.as_ref();
        if self.stage != Stage::Gathering || !is_marker(key, listed.size) {
            return false;
        }
        let sighting = (listed.location.clone(), listed.last_modified.timestamp_millis());
        let [previous, _] = &self.last_keys;
        let is_split = previous
            .as_ref()
            .is_some_and(|last| last.as_ref().starts_with(reach_of(key)));
        if self.markers.len() < MARKERS_MAX_COUNT && (!is_split || self.earlier.contains(&sighting)) {
            self.markers.push(listed.clone());
        }
        if is_split && self.sightings.len() < MARKERS_MAX_COUNT {
            self.sightings.insert(sighting);
        }
        true
    }

    pub(super) fn end_listing(&mut self) {
        self.stage = if self.markers.is_empty() {
            Stage::Free
        } else {
            Stage::Waiting(clock::now_ms())
        };
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::Waiting(_))
    }

    /// Returns the markers in reverse order; `None` while other objects of the listing await their files.
    ///
    /// Leaves out a marker if that may take long for an object of its directory, or if the mirror has changed it
    /// meanwhile. A later refresh finds it again.
    pub(super) fn release(&mut self, mirror: &Mirror) -> Option<Vec<ObjectMeta>> {
        let Stage::Waiting(listed_ms) = self.stage else {
            return None;
        };
        let mut delayed = Vec::new();
        for (path, file) in mirror.missing.with_paths() {
            if !(file.is_outside || file.listed_s > 0) || file.is_lost || file.since > listed_ms {
                continue;
            }
            if file.attempts == 0 && !mirror.missing.is_deferred(path) {
                return None;
            }
            delayed.extend(object_key(&mirror.files.prefix, path));
        }
        self.stage = Stage::Free;
        let mut markers = std::mem::take(&mut self.markers);
        markers.retain(|marker| {
            let own = marker.location.as_ref();
            let path = mirror.files.path_of(own).unwrap_or_default();
            let is_outdated = mirror
                .touched
                .contains(mirror.files.below(&path).unwrap_or_default());
            !is_outdated
                && !delayed
                    .iter()
                    .any(|key| key != own && key.starts_with(reach_of(own)))
        });
        // An empty file may be what a named marker of the same second announces.
        markers
            .sort_by_key(|marker| Reverse((marker.last_modified, has_marker_name(marker.location.as_ref()))));
        Some(markers)
    }
}
