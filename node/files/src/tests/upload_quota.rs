//! Tests that upload resources count towards the quota.

use std::sync::Arc;

use filegrid_base::error::Error;
use filegrid_store::disk::sim::{Faults, SimDisk};
use filegrid_store::kv::MemoryStore;
use filegrid_store::simulation::audit::{audit, audit_uploads};
use filegrid_store::simulation::life::{Life, association};
use filegrid_store::{ChangeSource, Quota, QuotaCheck, StoreError, UploadInfo, UploadState};
use filegrid_tree::{Command, NewFile, Precondition, Protocol, TreePath};

use super::Bytes;
use crate::ActiveUpload;

const LOG: u8 = 0;

/// Returns a client whose association may store so many bytes.
fn client(max_bytes: u64) -> ChangeSource {
    let association = Quota {
        max_bytes: Some(max_bytes),
        max_files: None,
    };
    ChangeSource {
        quota: Some(Arc::new(QuotaCheck {
            association,
            account: None,
        })),
        ..Protocol::Api.into()
    }
}

/// Returns true if the quota has no room for a file of this length.
fn is_refused(life: &mut Life, source: &ChangeSource, length: usize) -> bool {
    let store = life.stores[usize::from(LOG)].clone();
    let (content, blob) = store.small_content(vec![7; length]).unwrap();
    let file = NewFile {
        path: TreePath::parse("/b").unwrap(),
        content,
        base: Precondition::Any,
        mtime: None,
    };
    let command = Command::Publish {
        files: vec![file],
        make_parents: true,
    };
    let done = store.commit(
        association(LOG),
        source.clone(),
        command,
        blob.into_iter().collect(),
        Vec::new(),
    );
    matches!(life.pool.run_until(done), Err(StoreError::Quota(_)))
}

/// Receives bytes of an upload of `length`, and publishes it once it has all of them.
async fn receive(mut upload: ActiveUpload, length: u64, bytes: usize) -> Result<ActiveUpload, Error> {
    upload.info.length = Some(length);
    let bytes = vec![7; bytes];
    let announced = Some(bytes.len() as u64);
    let (content, broken) = upload.receive(&mut Bytes(&bytes), announced, false).await?;
    assert!(broken.is_none());
    if upload.is_complete(&content) {
        upload.publish(content).await?;
    } else {
        upload.store(content).await?;
    }
    Ok(upload)
}

#[test]
fn an_unfinished_upload_counts_once() {
    let rows = MemoryStore::default();
    let mut life = Life::open(&SimDisk::new(1, Faults::default()), &rows).unwrap();
    let (key, source) = (association(LOG), client(1000));
    let store = life.stores[usize::from(LOG)].clone();
    let create = |name: &str| {
        let info = UploadInfo {
            path: name.to_owned(),
            creator: "AK_1".to_owned(),
            account: Some(5),
            root: "/".to_owned(),
            length: None,
            is_new: false,
            metadata: String::new(),
            link: None,
        };
        ActiveUpload::create(&store, key, source.clone(), info).unwrap()
    };
    let first = life.pool.run_until(receive(create("/a"), 1000, 600)).unwrap();
    assert_eq!(store.usage(key).unwrap().upload_bytes, 600);
    assert_eq!(store.upload_bytes_of(key, 5).unwrap(), 600);
    audit_uploads(&rows);
    assert!(is_refused(&mut life, &source, 401));
    let second = life.pool.run_until(receive(create("/c"), 1000, 401));
    assert!(matches!(second, Err(Error::QuotaExceeded(_))));
    let state = store.upload_state(key, first.id().unwrap()).unwrap();
    let Some(UploadState::Unfinished(open)) = state else {
        panic!("the upload has ended")
    };
    let resumed = ActiveUpload::resume(&store, source.clone(), *open);
    life.pool.run_until(receive(resumed, 1000, 400)).unwrap();
    let stored = store.usage(key).unwrap();
    assert_eq!((stored.files.bytes, stored.upload_bytes), (1000, 0));
    assert!(is_refused(&mut life, &source, 1));
    audit(&rows);
}
