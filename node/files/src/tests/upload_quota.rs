//! Tests that upload resources count towards the quota.

use filegrid_base::error::Error;
use filegrid_common::registry::Edit;
use filegrid_store::disk::sim::{Faults, SimDisk};
use filegrid_store::kv::MemoryStore;
use filegrid_store::simulation::audit::{audit, audit_uploads};
use filegrid_store::simulation::life::{Life, association};
use filegrid_store::{ChangeSource, StoreError};
use filegrid_tree::{Command, Id, NewFile, Precondition, TreePath};

use super::{Bytes, LOG, User, create, resume};
use crate::ActiveUpload;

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
async fn receive(mut upload: ActiveUpload, length: u64, bytes: usize) -> Result<Id, Error> {
    upload.set_length(length)?;
    upload.append(Bytes(&vec![7; bytes]), Some(bytes as u64)).await?;
    Ok(upload.status()?.id)
}

#[test]
fn an_unfinished_upload_counts_once() {
    let rows = MemoryStore::default();
    let mut life = Life::open(&SimDisk::new(1, Faults::default()), &rows).unwrap();
    let store = life.stores[usize::from(LOG)].clone();
    let files = User::new(Edit::Set(1000)).enter(&store);
    let (key, source) = (association(LOG), files.source());
    let first = life
        .pool
        .run_until(receive(create(&files, "/a"), 1000, 600))
        .unwrap();
    assert_eq!(store.usage(key).unwrap().upload_bytes, 600);
    audit_uploads(&rows);
    assert!(is_refused(&mut life, &source, 401));
    let second = life.pool.run_until(receive(create(&files, "/c"), 1000, 401));
    assert!(matches!(second, Err(Error::QuotaExceeded(_))));
    life.pool
        .run_until(receive(resume(&files, first), 1000, 400))
        .unwrap();
    let stored = store.usage(key).unwrap();
    assert_eq!((stored.files.bytes, stored.upload_bytes), (1000, 0));
    assert!(is_refused(&mut life, &source, 1));
    audit(&rows);
}
