//! Compares what partners have uploaded with what has reached the bucket, the bin and the history.

use bytes::Bytes;
use filegrid_base::history::{Activity, ActivityKind};
use filegrid_store::EventStream;
use serde_json::Value;

use crate::simulation::bucket_mirror::address_of;
use crate::simulation::node::{ASSOCIATION, Node};
use crate::simulation::oracle::bin_files;
use crate::simulation::trace::show;

/// Beginning of the content of an unfinished file.
pub(super) const PIECE: &str = "piece";

/// A file that a partner has finished. No other has its path and its content.
#[derive(Debug)]
pub(super) struct Upload {
    pub(super) path: String,
    pub(super) bytes: Bytes,
    pub(super) is_marker: bool,
}

impl Upload {
    fn is(&self, (address, bytes): &(String, Bytes)) -> bool {
        *bytes == self.bytes && *address == address_of(&self.path)
    }
}

/// Returns the paths of the mirror's reports with a code, each with the number of its versions.
fn reports(node: &Node, code: &str) -> Vec<(String, u64)> {
    let events = &node.lifecycle.context.events;
    let page = events.read(
        ASSOCIATION,
        EventStream::Activities,
        0,
        usize::MAX,
        |_, record| {
            let activity = Activity::of(record)?;
            let facts: Value = serde_json::from_str(activity.facts).unwrap_or_default();
            let is_meant = activity.kind == ActivityKind::TransferFailed && facts["code"] == code;
            Some(is_meant.then(|| (activity.path.to_owned(), facts["count"].as_u64().unwrap_or(1))))
        },
    );
    page.unwrap().events.into_iter().flatten().collect()
}

fn count_of(reports: &[(String, u64)], path: &str) -> usize {
    let counts = reports.iter().filter(|(reported, _)| reported == path);
    counts.map(|(_, count)| usize::try_from(*count).unwrap()).sum()
}

/// Checks the rules that hold at any time. `arrivals` are the node's writes in their order.
///
/// A run without faults `is_exact`: it repeats nothing.
pub(super) fn check_arrivals(node: &Node, uploads: &[Upload], arrivals: &[(String, Bytes)], is_exact: bool) {
    for (address, bytes) in arrivals {
        assert!(
            !bytes.starts_with(PIECE.as_bytes()),
            "whole: {address} has {}",
            show(bytes)
        );
    }
    let repeated = reports(node, "repeated");
    assert!(
        !is_exact || repeated.is_empty(),
        "once: each request had its answer, yet {repeated:?}"
    );
    let arrival_of = |upload: &Upload| arrivals.iter().position(|arrival| upload.is(arrival));
    let is_doubled = |upload: &&Upload| arrivals.iter().filter(|arrival| upload.is(arrival)).count() > 1;
    for (index, upload) in uploads.iter().enumerate() {
        let doubled = uploads
            .iter()
            .filter(|other| other.path == upload.path)
            .filter(is_doubled);
        assert!(
            doubled.count() <= count_of(&repeated, &upload.path),
            "once: {}",
            upload.path
        );
        let Some(arrived) = arrival_of(upload).filter(|_| upload.is_marker) else {
            continue;
        };
        let directory = upload.path.trim_end_matches(|letter| letter != '/');
        for (at, earlier) in uploads[..index].iter().enumerate() {
            // A later version stands for a replaced one. A marker that is written again takes its new place.
            let later = uploads[at..].iter().filter(|later| later.path == earlier.path);
            let is_moved_back =
                earlier.is_marker && uploads[index..].iter().any(|later| later.path == earlier.path);
            assert!(
                !earlier.path.starts_with(directory)
                    || is_moved_back
                    || later.filter_map(arrival_of).any(|position| position <= arrived),
                "order: the bucket has {upload:?} before {earlier:?}"
            );
        }
    }
}

/// Checks the fate of each upload once the mirror is at rest. Without faults, no report may be false.
pub(super) fn check_fates(node: &Node, uploads: &[Upload], arrivals: &[(String, Bytes)], is_exact: bool) {
    let superseded = reports(node, "superseded");
    let bin = bin_files(node.store.view().as_ref());
    let is_unsent = |upload: &&Upload| !arrivals.iter().any(|arrival| upload.is(arrival));
    for upload in uploads {
        let is_kept = bin
            .values()
            .any(|row| row.crc32 == crc32fast::hash(&upload.bytes));
        assert!(is_kept || !is_unsent(&upload), "arrives: {upload:?} is lost");
        let unsent = uploads
            .iter()
            .filter(|other| other.path == upload.path)
            .filter(is_unsent)
            .count();
        let reported = count_of(&superseded, &upload.path);
        assert!(
            reported == unsent || (reported > unsent && !is_exact),
            "arrives: {reported} of {unsent} replaced versions of {} are reported",
            upload.path
        );
    }
}
