//! Tests the limits of share links against parallel requests and power cuts.

use filegrid_base::clock;
use filegrid_tree::{Command, NewFile, Precondition, Protocol, TreePath};
use futures::future::join_all;

use crate::disk::sim::{Faults, SimDisk};
use crate::kv::MemoryStore;
use crate::simulation::life::{Life, association};
use crate::{
    ChangeId, ChangeSource, DownloadCount, ShareLimits, ShareUsage, Store, StoreError, UploadLink,
    forgotten_share_row, share_usage,
};

const LOG: u8 = 0;
const ID: &str = "one";
const BEGIN: DownloadCount = DownloadCount::Begin { max: Some(3) };

/// Uploads a file by a share link that takes 3 files and 100 bytes.
async fn upload(store: &Store, name: &str, bytes: usize) -> Result<ChangeId, StoreError> {
    let (content, blob) = store.small_content(vec![7; bytes])?;
    let file = NewFile {
        path: TreePath::parse(name).unwrap(),
        content,
        base: Precondition::Numbered { fixed: 0 },
        mtime: None,
    };
    let source = ChangeSource {
        link: Some(UploadLink {
            id: ID.to_owned(),
            until_ms: clock::now_ms() + 60_000,
            max_bytes: None,
            reference: String::new(),
            share: Some(ShareLimits {
                max_uploads: Some(3),
                max_bytes: 100,
                password_mark: None,
                directory_mark: None,
            }),
        }),
        ..ChangeSource::from(Protocol::Api)
    };
    let publish = Command::Publish {
        files: vec![file],
        make_parents: true,
    };
    let blobs = blob.into_iter().collect();
    store
        .commit(association(LOG), source, publish, blobs, Vec::new())
        .await
}

fn usage(store: &Store) -> ShareUsage {
    share_usage(store.view().as_ref(), association(LOG), ID).unwrap()
}

#[test]
fn parallel_requests_never_exceed_a_limit_and_counts_survive_a_power_cut() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let store = life.store_of(association(LOG)).clone();
    let full = life.pool.run_until(upload(&store, "a", 101));
    assert!(matches!(full, Err(StoreError::ShareFull)), "{full:?}");
    let uploads = (0..9).map(|_| upload(&store, "a", 10));
    let uploads = life.pool.run_until(join_all(uploads));
    assert_eq!(uploads.iter().filter(|upload| upload.is_ok()).count(), 3);
    let count = |count| store.count_download(association(LOG), ID.to_owned(), count);
    let downloads = life.pool.run_until(join_all((0..9).map(|_| count(BEGIN))));
    assert_eq!(downloads.iter().filter(|download| download.is_ok()).count(), 3);
    life.pool.run_until(count(DownloadCount::Return)).unwrap();
    let expected = usage(&store);
    assert_eq!(
        (expected.downloads, expected.uploads, expected.uploaded_bytes),
        (2, 3, 30)
    );
    assert!(expected.entries >= 3);
    drop(life);
    // The tree has lost all rows, and gets them from the log.
    let (disk, rows) = (disk.power_cycle(Faults::default()), rows.power_cut(|_| 0));
    let mut life = Life::open(&disk, &rows).unwrap();
    let store = life.store_of(association(LOG)).clone();
    assert_eq!(usage(&store), expected);
    let late = life.pool.run_until(upload(&store, "a", 10));
    assert!(matches!(late, Err(StoreError::ShareUsedUp(_))), "{late:?}");
}

#[test]
fn a_download_that_ends_after_its_link_leaves_nothing() {
    let (disk, rows) = (SimDisk::new(1, Faults::default()), MemoryStore::default());
    let mut life = Life::open(&disk, &rows).unwrap();
    let (key, store) = (association(LOG), life.store_of(association(LOG)).clone());
    let count = |count| store.count_download(key, ID.to_owned(), count);
    life.pool.run_until(count(BEGIN)).unwrap();
    let committer = &life.committers[usize::from(LOG)];
    let forget = committer.write_consumer_rows(vec![forgotten_share_row(key, ID)]);
    life.pool.run_until(forget).unwrap();
    life.pool.run_until(count(DownloadCount::Return)).unwrap();
    assert_eq!(usage(&store), ShareUsage::default());
}
