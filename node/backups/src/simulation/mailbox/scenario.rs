//! One run: partners and programs exchange files, while the store fails and the node restarts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use filegrid_base::clock;
use filegrid_base::uring::run_simulated;
use filegrid_files::limits::SENDER_QUIET_TIME;
use filegrid_store::disk::sim::Random;
use filegrid_targets::simulate_stores;
use filegrid_tree::{BinPolicy, Command, Protocol, TreePath};
use object_store::Attributes;
use tokio::time::{advance, sleep};

use super::oracle::{PIECE, Upload, check_arrivals, check_fates};
use crate::simulation::bucket_mirror::{address_of, attach, status_of};
use crate::simulation::buckets::{Buckets, StoreFaults};
use crate::simulation::data::Data;
use crate::simulation::guarded_target::Conditions;
use crate::simulation::memory_target::MemoryTarget;
use crate::simulation::node::{ASSOCIATION, Node};
use crate::simulation::oracle::{bin_files, tree_files};
use crate::simulation::trace::{BEGIN_MS, Trace, show};

const ACTIONS_COUNT: u32 = 40;
/// Names that partners use again and again.
const UPLOADS: [&str; 4] = ["/m/in/a", "/m/in/a", "/m/in/z", "/m/in/d/a"];
const BIN: BinPolicy = BinPolicy {
    keeps_deleted: true,
    keeps_replaced: false,
};
/// Longer than the quiet time of a sender, so that an upload after a restart is no further piece.
const RESTART_MS: i64 = 6000;
/// Time in which the node answers an action without faults.
const MOMENT: Duration = Duration::from_millis(300);

/// An object that the program has dropped with its marker, and that no partner has fetched.
struct Dropped {
    marker: String,
    bytes: Bytes,
    /// Version of the marker's file before.
    old_marker: Option<u64>,
}

pub(super) struct Scenario {
    /// True if freeing the disk removes whole entries of the bin.
    pub(super) purges_whole_entries: bool,
    random: Random,
    trace: Trace,
    buckets: Buckets,
    data: Data,
    /// False for a run without faults and crashes.
    has_faults: bool,
    actions_left: u32,
    serial: u32,
    uploads: Vec<Upload>,
    dropped: BTreeMap<String, Dropped>,
}

impl Scenario {
    pub(super) fn new(seed: u64, trace: Trace) -> Self {
        let mut random = Random::new(seed);
        let buckets = Buckets::new(random.next_u64(), trace.clone());
        let stores = buckets.clone();
        simulate_stores(Box::new(move |settings, prefix| {
            Arc::new(MemoryTarget::new(&stores, settings, prefix))
        }));
        Self {
            purges_whole_entries: false,
            has_faults: !random.one_in(4),
            random,
            trace,
            buckets,
            data: Data::new(seed, false),
            actions_left: ACTIONS_COUNT,
            serial: 0,
            uploads: Vec::new(),
            dropped: BTreeMap::new(),
        }
    }

    /// Plays all lives of the node. Panics if a rule does not hold.
    pub(super) fn play(mut self) {
        let mut start_ms = Some(BEGIN_MS);
        while let Some(now_ms) = start_ms {
            start_ms = run_simulated(now_ms, async {
                (!self.live().await).then(|| clock::now_ms() + RESTART_MS)
            });
            self.data.crash(&mut self.random);
        }
    }

    /// Runs the node until its crash or stop. Returns true after the final checks.
    async fn live(&mut self) -> bool {
        self.trace.add("start");
        let node = Node::start(&mut self.data, self.random.next_u64() | 1).await;
        if self.actions_left == ACTIONS_COUNT {
            self.set_up(&node).await;
        }
        while self.actions_left > 0 {
            self.actions_left -= 1;
            match self.random.below(40) {
                0 => {
                    node.stop().await;
                    return false;
                }
                1 | 2 if self.has_faults => return false,
                3..=5 if self.has_faults => self.change_faults(),
                6 | 7 => self.deliver_late(),
                8..=13 => self.take(),
                14..=19 => self.drop_object(&node).await,
                20..=24 => self.upload_marker(&node).await,
                25..=27 => self.skip(&node, 3).await,
                _ => self.upload_file(&node).await,
            }
            sleep(Duration::from_millis(self.random.below(4).pow(3) * 5)).await;
            self.check(&node).await;
        }
        self.finish(&node).await;
        true
    }

    async fn set_up(&mut self, node: &Node) {
        let conditions = [Conditions::All, Conditions::OfUploads, Conditions::Ignored][self.index_below(3)];
        let has_unique_tags = self.random.one_in(3);
        let prepares_listings = self.random.one_in(2);
        self.trace.add(format_args!(
            "conditions: {conditions:?}, unique tags: {has_unique_tags}, prepared: {prepares_listings}"
        ));
        self.buckets.state().guarded.conditions = conditions;
        self.buckets.state().guarded.has_unique_tags = has_unique_tags;
        self.buckets.state().guarded.has_consistent_listings = true;
        self.buckets.state().guarded.prepares_listings = prepares_listings;
        self.write_outside("/m/old/deep/uncached", "invoice".into());
        attach(node, Some(2)).await;
        node.upload("/m/old/deep/cached", &"video".into(), None, BIN)
            .await;
        self.skip(node, 1).await;
        self.delete(node, "/m/old").await;
        if self.purges_whole_entries {
            node.change(Command::EmptyBin, BIN).await.unwrap();
        } else {
            node.store
                .purge_bin(ASSOCIATION, i64::MAX, u64::MAX)
                .await
                .unwrap();
        }
        let kept = Vec::from_iter(
            bin_files(node.store.view().as_ref())
                .into_values()
                .map(|row| row.size),
        );
        assert!(kept == [7], "kept: the bin has files of the sizes {kept:?}");
    }

    fn index_below(&mut self, count: usize) -> usize {
        usize::try_from(self.random.below(count as u64)).unwrap()
    }

    fn content(&mut self, kind: &str) -> Bytes {
        self.serial += 1;
        format!("{kind}{}", self.serial).into()
    }

    fn change_faults(&mut self) {
        let faults = StoreFaults {
            one_in: [0, 30, 10, 4][self.index_below(4)],
            is_down: self.random.one_in(6),
            refuses_deletes: false,
        };
        self.trace.add(format_args!("{faults:?}"));
        self.buckets.state().faults = faults;
    }

    fn deliver_late(&self) {
        let mut state = self.buckets.state();
        while let Some(request) = state.guarded.late.pop() {
            let line = format!("late {request}");
            self.trace
                .add(format_args!("{line}: {:?}", state.execute(request)));
        }
    }

    /// Lets the program take all objects that partners have sent.
    fn take(&self) {
        let mut state = self.buckets.state();
        let keys = Vec::from_iter(state.below(&address_of("/m/in")).map(|(key, _)| key.to_owned()));
        self.trace.add(format_args!("the program takes {keys:?}"));
        for key in keys {
            state.destroy(&address_of(&format!("/m/in/{key}")));
        }
    }

    /// Uploads a file in one request, or as a sender that may write it in pieces.
    async fn upload_file(&mut self, node: &Node) {
        let path = UPLOADS[self.index_below(UPLOADS.len())];
        let protocol = [Protocol::Api, Protocol::Sftp][self.index_below(2)];
        // Within the quiet time, the next upload would be a further piece.
        let senders = &node.lifecycle.context.senders;
        if senders
            .busy_for(ASSOCIATION, &TreePath::from_walk(path))
            .is_some()
        {
            self.skip(node, SENDER_QUIET_TIME.as_secs()).await;
        }
        for _ in 0..self.random.below(3) * u64::from(protocol == Protocol::Sftp) {
            let piece = self.content(PIECE);
            self.trace.add(format_args!("upload {path} {}", show(&piece)));
            node.upload_by(protocol, path, &piece, BIN).await;
            sleep(Duration::from_millis(self.random.below(200))).await;
        }
        let bytes = self.content("#");
        self.upload(node, protocol, path.to_owned(), bytes, false).await;
    }

    async fn upload_marker(&mut self, node: &Node) {
        let mut bytes = self.content("marker");
        let path = match self.random.below(4) {
            0 => {
                bytes.clear();
                format!("/m/in/flag-{}", self.serial)
            }
            1 => "/m/in/_SUCCESS".to_owned(),
            _ => format!("{}.done", UPLOADS[self.index_below(UPLOADS.len())]),
        };
        self.upload(node, Protocol::Api, path, bytes, true).await;
    }

    async fn upload(&mut self, node: &Node, protocol: Protocol, path: String, bytes: Bytes, is_marker: bool) {
        self.trace
            .add(format_args!("upload {path} {} by {protocol:?}", show(&bytes)));
        node.upload_by(protocol, &path, &bytes, BIN).await;
        self.uploads.push(Upload {
            path,
            bytes,
            is_marker,
        });
    }

    async fn delete(&self, node: &Node, path: &str) {
        self.trace.add(format_args!("delete {path}"));
        let paths = vec![TreePath::from_walk(path)];
        let root = TreePath::root();
        node.change(Command::Delete { paths, root }, BIN).await.unwrap();
    }

    fn write_outside(&self, path: &str, bytes: Bytes) {
        self.trace
            .add(format_args!("the program writes {path} {}", show(&bytes)));
        let content = (bytes, Attributes::new());
        self.buckets.state().write(&address_of(path), content, true);
    }

    /// Lets the program write an object, and then its empty marker, which may exist already.
    async fn drop_object(&mut self, node: &Node) {
        // A store that ignores the conditions of deletes could remove the next object of a name.
        let reuses_names = self.buckets.state().guarded.conditions == Conditions::All;
        let number = if reuses_names {
            self.random.below(3)
        } else {
            self.serial.into()
        };
        let path = format!("/m/out/b{number}");
        if self.dropped.contains_key(&path) {
            return;
        }
        // The first marker is listed before its file, and the second one after it.
        let marker = if number % 2 == 0 {
            format!("/m/out/a{number}")
        } else {
            format!("{path}.done")
        };
        let old_marker = tree_files(node.store.view().as_ref())
            .get(&marker)
            .map(|row| row.version);
        if old_marker.is_some() {
            // Times have seconds.
            advance(Duration::from_secs(1)).await;
        }
        let bytes = self.content("dropped");
        self.write_outside(&path, bytes.clone());
        sleep(Duration::from_millis(self.random.below(20))).await;
        self.write_outside(&marker, Bytes::new());
        self.dropped.insert(
            path,
            Dropped {
                marker,
                bytes,
                old_marker,
            },
        );
    }

    /// Lets the partner fetch and delete each file whose marker is new.
    async fn fetch(&mut self, node: &Node) {
        let tree = tree_files(node.store.view().as_ref());
        for path in tree
            .keys()
            .filter(|path| path.starts_with("/m/out/b") && !path.ends_with(".done"))
        {
            assert!(self.dropped.contains_key(path), "once: {path} has returned");
        }
        let is_announced = |_: &String, dropped: &mut Dropped| {
            tree.get(&dropped.marker).map(|row| row.version) != dropped.old_marker
        };
        for (path, dropped) in Vec::from_iter(self.dropped.extract_if(.., is_announced)) {
            // The entity tag begins with the CRC32.
            let etag = tree
                .get(&path)
                .and_then(|row| row.remote()?.etag)
                .unwrap_or_default();
            let is_there = etag.starts_with(&format!("{:08x}", crc32fast::hash(&dropped.bytes)));
            assert!(
                is_there,
                "order: the partner sees {} before {path}",
                dropped.marker
            );
            self.delete(node, &path).await;
        }
    }

    async fn check(&mut self, node: &Node) {
        assert!(node.is_running(), "rest: a task of the node has ended");
        let status = status_of(node);
        let is_held = status
            .bucket
            .as_ref()
            .is_some_and(|bucket| bucket.held_removals.is_some());
        assert!(
            !is_held && status.held_deletes.is_none() && status.conflicts == 0,
            "rest: {status:?}"
        );
        check_arrivals(
            node,
            &self.uploads,
            &self.buckets.state().guarded.arrivals,
            !self.has_faults,
        );
        self.fetch(node).await;
    }

    /// Moves the clock, and watches the node work.
    async fn skip(&mut self, node: &Node, seconds: u64) {
        advance(Duration::from_secs(seconds)).await;
        for _ in 0..15 {
            sleep(MOMENT / 15).await;
            self.fetch(node).await;
        }
    }

    /// Ends all faults, and waits until both sides have everything.
    async fn finish(&mut self, node: &Node) {
        self.trace.add("the faults end");
        self.buckets.state().faults = StoreFaults::default();
        self.skip(node, 11).await;
        self.deliver_late();
        let mut unrest = None;
        // The long pauses cover the longest wait of a failed file, and that of a summary.
        for seconds in [3600, 10, 10, 10].repeat(6) {
            self.take();
            self.skip(node, seconds).await;
            self.check(node).await;
            let tree = tree_files(node.store.view().as_ref());
            let waiting = tree
                .keys()
                .filter(|path| path.starts_with("/m/in/"))
                .chain(self.dropped.keys());
            let status = status_of(node);
            let waiting = Vec::from_iter(waiting);
            unrest = (!waiting.is_empty() || !status.is_current).then(|| format!("{waiting:?} {status:?}"));
            if unrest.is_none() {
                break;
            }
        }
        assert!(unrest.is_none(), "rest: {}", unrest.unwrap());
        self.skip(node, 3600).await;
        let arrivals = &self.buckets.state().guarded.arrivals;
        check_fates(node, &self.uploads, arrivals, !self.has_faults);
    }
}
