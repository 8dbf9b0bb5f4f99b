//! Changes of targets beside work that depends on them.

use bytes::Bytes;
use filegrid_common::registry::ResourceKind;
use filegrid_lifecycle::target_change::check_associations;
use filegrid_tree::{BinPolicy, Command, OffloadedFile, Protocol, RemoteContent, Row, TreePath, lookup};
use futures::FutureExt as _;
use serde_json::json;

use super::fixture::{ASSOCIATION, resource, settle, with_node};

#[test]
fn the_removal_of_a_target_sees_the_queued_commit_of_a_dropped_job() {
    with_node(async |node| {
        let context = &node.lifecycle.context;
        let target = resource(ResourceKind::Target, &json!({}));
        let bin = BinPolicy {
            keeps_deleted: false,
            keeps_replaced: false,
        };
        node.upload("/a/f", &Bytes::from_static(b"1"), None, bin).await;
        settle().await;
        let row = |path| {
            lookup(
                context.client.view().as_ref(),
                ASSOCIATION,
                &TreePath::from_walk(path),
            )
        };
        let (Ok(Some(Row::Dir(directory))), Ok(Some(Row::File(file)))) = (row("/a"), row("/a/f")) else {
            panic!("the upload is missing")
        };
        let files = vec![OffloadedFile {
            directory: directory.id,
            name: "f".to_owned(),
            version: file.version,
            remote: RemoteContent {
                target: target.id.into_bytes(),
                key: "f".to_owned(),
                etag: None,
            },
        }];
        let commit = context
            .client
            .commit(ASSOCIATION, Protocol::Api.into(), Command::Offload { files });
        assert!(commit.now_or_never().is_none());
        let refusal = check_associations(context, &target, None).await.unwrap_err();
        assert!(refusal.contains("a file has its only content there"), "{refusal}");
    });
}
