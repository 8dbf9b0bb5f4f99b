//! Two installations at one bucket.
//!
//! The node plays one of them, and the test writes the claims of the other.

use std::fs;

use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::registry::{Author, ResourceKind};
use filegrid_jobs::{JobKey, JobState};
use filegrid_journal::sim::{play_all, seeds};
use filegrid_lifecycle::fence::RESTORED_FILE;
use filegrid_lifecycle::mirrors::MirrorRequest;
use filegrid_lifecycle::mirrors::bucket_rules::{BROKEN, BucketRule};
use filegrid_tree::AssociationId;
use object_store::Attributes;
use serde_json::json;
use uuid::Uuid;

use super::buckets::ClaimReads;
use super::fixture::resource;
use super::installation::{HOST, Installation, TARGET, create_target};
use super::node::{ASSOCIATION, Node};
use super::settings::{submit, with_settings};
use super::trace::Trace;
use super::traced;

const MIRROR: JobKey = JobKey {
    association: ASSOCIATION,
    id: Uuid::from_u128(2),
};

fn claim_address() -> String {
    format!("{HOST}/.filegrid/epochs/{TARGET}")
}

fn is_superseded(node: &Node, association: AssociationId) -> bool {
    node.lifecycle
        .context
        .registrar
        .registry()
        .is_superseded(association)
}

async fn try_reclaim(node: &Node) -> Result<(), Error> {
    node.lifecycle
        .reclaim(Author::of_kind("operator", clock::now_ms()))
        .await
}

/// Creates an ordinary mirror at a protecting target, or a bucket mirror.
async fn set_up(node: &Node, protects: bool) {
    create_target(node, protects).await;
    let mode = if protects { "mirror" } else { "bucket" };
    let settings = json!({"path": "/m", "prefix": "m", "target": TARGET, "mode": mode});
    let mut mirror = with_settings(&resource(ResourceKind::Mirror, &settings), &settings);
    mirror.id = MIRROR.id;
    submit(node, None, Some(mirror)).await.unwrap();
}

impl Installation {
    fn write_claim(&self, text: String) {
        self.trace.add("another installation writes the claim");
        self.buckets
            .state()
            .write(&claim_address(), (text.into(), Attributes::new()), false);
    }

    /// Claims the bucket for an installation whose clock is ten minutes ahead.
    fn supersede(&self) {
        let now_ms = clock::now_ms() + 600_000;
        self.write_claim(json!({"epoch": now_ms, "writtenAt": now_ms}).to_string());
    }

    /// Uploads files for at least this time, and for at most about a second more.
    async fn work(&mut self, node: &Node, seconds: i64) {
        let end_ms = clock::now_ms() + 1000 * seconds;
        // A step of the clock would let the first look after a start time out.
        self.skip(0).await;
        while clock::now_ms() < end_ms {
            let path = format!("/m/{}", self.random.below(3));
            self.upload(node, &path).await;
            let left_s = (end_ms - clock::now_ms()).unsigned_abs().div_ceil(1000);
            let step_s = left_s.min(1 + self.random.below(12));
            self.skip(step_s).await;
        }
    }

    async fn assert_mirrors(&mut self, node: &Node, seconds: i64) {
        let mark = self.mark();
        self.work(node, seconds).await;
        assert!(
            self.changes_since(mark).iter().any(|line| line.contains("/m/")),
            "the mirror sends nothing"
        );
    }

    fn assert_only_claims(&self, mark: usize, claims: usize, rule: &str) {
        let changes = self.changes_since(mark);
        let has_only_claims = changes.iter().all(|line| line.contains(&claim_address()));
        assert!(has_only_claims && changes.len() == claims, "{rule}: {changes:#?}");
    }
}

fn play_old_node(seed: u64, trace: Trace) {
    let (mut world, protects, is_blind) = (Installation::new(seed, trace), seed & 1 != 0, seed & 2 != 0);
    let mut mark = 0;
    world.live(async |world, node| {
        set_up(node, protects).await;
        let seconds = 15 + world.random.below(15).cast_signed();
        world.assert_mirrors(node, seconds).await;
        assert!(!world.buckets.state().objects.contains_key(&claim_address()));
        world.supersede();
        if is_blind {
            world.buckets.state().claim_reads = ClaimReads::Failing(503, "ServiceUnavailable");
        }
        world.work(node, 30).await;
        mark = world.mark();
        world.work(node, 30).await;
        world.assert_only_claims(mark, 0, "superseded");
        assert_eq!(is_superseded(node, ASSOCIATION), !is_blind);
    });
    world.live(async |world, node| {
        world.buckets.state().claim_reads = ClaimReads::Ordinary;
        world.work(node, 20).await;
        world.assert_only_claims(mark, 0, "superseded");
        assert_eq!(is_superseded(node, AssociationId::NIL), protects);
        let mirrors = &node.lifecycle.mirrors;
        assert_eq!(mirrors.health(MIRROR).unwrap().state, JobState::Stopped);
        let refusal = mirrors
            .request(ASSOCIATION, MIRROR.id, MirrorRequest::Verify)
            .unwrap_err();
        assert!(refusal.to_string().contains("reclaim"), "{refusal}");

        try_reclaim(node).await.unwrap();
        assert!(matches!(try_reclaim(node).await, Err(Error::Conflict(_))));
        world.work(node, 58).await;
        world.assert_only_claims(mark, 1, "reclaimed");
        world.assert_mirrors(node, 30).await;
    });
}

fn play_restored_node(seed: u64, trace: Trace) {
    let mut world = Installation::new(seed, trace);
    world.live(async |world, node| {
        set_up(node, seed & 1 != 0).await;
        world.assert_mirrors(node, 15).await;
        if seed & 2 != 0 {
            world.supersede();
        }
    });
    let (mark, file) = (world.mark(), world.data.path().join(RESTORED_FILE));
    fs::write(&file, "").unwrap();
    world.live(async |world, node| world.work(node, 30).await);
    world.live(async |world, node| {
        world.work(node, 25).await;
        world.assert_only_claims(mark, 1, "restored");
        assert!(!file.exists());
        // The restart has not begun another minute.
        world.assert_mirrors(node, 30).await;
    });
}

#[test]
fn a_superseded_node_changes_nothing_after_30_seconds_until_it_reclaims() {
    play_all(seeds(4), |seed| {
        drop(traced(seed, |trace| play_old_node(seed, trace)))
    });
}

#[test]
fn a_restored_node_changes_nothing_in_its_first_minute() {
    play_all(seeds(4), |seed| {
        drop(traced(seed, |trace| play_restored_node(seed, trace)))
    });
}

#[test]
#[should_panic(expected = "superseded:")]
fn notices_an_old_node_without_the_fence() {
    BROKEN.set(Some(BucketRule::Fence));
    play_old_node(0, Trace::default());
}

#[test]
#[should_panic(expected = "restored:")]
fn notices_a_restored_node_without_the_fence() {
    BROKEN.set(Some(BucketRule::Fence));
    play_restored_node(0, Trace::default());
}

#[test]
fn invalid_claims_of_a_tenant_have_no_effect() {
    Installation::new(0, Trace::default()).live(async |world, node| {
        set_up(node, false).await;
        for text in [
            "?".to_owned(),
            json!({"epoch": u64::MAX}).to_string(),
            " ".repeat(1 << 20),
        ] {
            world.write_claim(text);
            world.skip(31).await;
            world.assert_mirrors(node, 15).await;
            assert!(matches!(try_reclaim(node).await, Err(Error::Conflict(_))));
        }
    });
}
