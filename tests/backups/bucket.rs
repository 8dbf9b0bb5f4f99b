//! A bucket in this process that records writing requests, and can refuse them.

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex};

use filegrid_test_s3::{Request, Store, refuse, serve_connection};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::requests::pause;

/// Returns true if the bucket must refuse a writing request with this key and body.
type Refusal = fn(&str, &[u8]) -> bool;

/// What an object of a backup saves.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Saved {
    /// A round with files of an association.
    Files,
    /// A round with accounts and settings.
    Registry,
    /// A round of the history.
    History,
    /// A backup of a metadata member, which has the registry too.
    Member,
}

impl Saved {
    /// Returns `None` for other objects, such as contents.
    pub(crate) fn by(key: &str) -> Option<Self> {
        match key.split('/').collect::<Vec<_>>()[..] {
            [".filegrid", "backups", ..] => Some(Self::Member),
            [".filegrid", "state", stream, ..] if stream.ends_with("-history") => Some(Self::History),
            // An AssociationKey has hyphens, and the ID of a node has none.
            [".filegrid", "state", stream, ..] if stream.contains('-') => Some(Self::Files),
            [".filegrid", "state", ..] => Some(Self::Registry),
            _ => None,
        }
    }
}

/// S3 server with one bucket.
pub(crate) struct Bucket {
    pub(crate) store: Store,
    address: SocketAddr,
    /// Writing requests with their bodies, including refused ones.
    writes: Mutex<Vec<(Request, Vec<u8>)>>,
    refusal: Mutex<Refusal>,
    /// Key of an object whose requests wait until this is emptied.
    pub(crate) withheld: Mutex<Option<String>>,
    _directory: TempDir,
}

impl Bucket {
    pub(crate) fn start() -> Arc<Self> {
        Self::listen(TcpListener::bind("127.0.0.1:0").unwrap())
    }

    pub(crate) fn listen(listener: TcpListener) -> Arc<Self> {
        let directory = tempfile::tempdir().unwrap();
        let bucket = Arc::new(Self {
            store: Store::open(&directory.path().join("objects")).unwrap(),
            address: listener.local_addr().unwrap(),
            writes: Mutex::default(),
            refusal: Mutex::new(|_, _| false),
            withheld: Mutex::default(),
            _directory: directory,
        });
        let served = Arc::downgrade(&bucket);
        let handle = move |request: &Request, body: &[u8]| match served.upgrade() {
            Some(bucket) => bucket.respond(request, body),
            None => Err(std::io::Error::other("the test has ended")),
        };
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let handle = handle.clone();
                std::thread::spawn(move || serve_connection(stream, handle));
            }
        });
        bucket
    }

    fn respond(&self, request: &Request, body: &[u8]) -> std::io::Result<Vec<u8>> {
        while self.withheld.lock().unwrap().as_ref() == Some(&request.key) {
            pause(1);
        }
        if !matches!(request.method.as_str(), "GET" | "HEAD") {
            self.writes.lock().unwrap().push((request.clone(), body.to_vec()));
            // The rule may delay a request, which must not delay the others.
            let refusal = *self.refusal.lock().unwrap();
            if refusal(&request.key, body) {
                return Ok(refuse("403 Forbidden", "AccessDenied"));
            }
        }
        self.store.respond(request, body)
    }

    /// Returns the fields of a target.
    pub(crate) fn target(&self) -> Value {
        json!({
            "name": format!("bucket {}", self.address.port()), "kind": "s3", "bucket": "files",
            "endpoint": format!("http://{}", self.address), "accessKeyId": "id", "secretAccessKey": "secret",
        })
    }

    /// Returns the options with which `filegrid restore` reads the bucket.
    pub(crate) fn restore_options(&self) -> [String; 4] {
        [
            "--from=s3://files".to_owned(),
            format!("--set=endpoint=http://{}", self.address),
            "--set=accessKeyId=id".to_owned(),
            "--set=secretAccessKey=secret".to_owned(),
        ]
    }

    /// Replaces the rule for refusals.
    pub(crate) fn refuse(&self, refusal: Refusal) {
        *self.refusal.lock().unwrap() = refusal;
    }

    /// Removes the objects with a prefix.
    pub(crate) fn remove_all(&self, prefix: &str) {
        for key in self.store.keys(prefix) {
            self.store.remove(&key).unwrap();
        }
    }

    /// Returns method and key of each writing request so far.
    pub(crate) fn writes(&self) -> Vec<String> {
        let writes = self.writes.lock().unwrap();
        writes
            .iter()
            .map(|(request, _)| format!("{} {}", request.method, request.key))
            .collect()
    }

    /// Returns the key of each upload of a content.
    pub(crate) fn uploads_of(&self, content: &str) -> Vec<String> {
        let writes = self.writes.lock().unwrap();
        let uploads = writes.iter().filter(|(_, body)| body == content.as_bytes());
        uploads.map(|(request, _)| request.key.clone()).collect()
    }

    /// Returns the keys of an association's rounds, the oldest first.
    pub(crate) fn rounds(&self, association: &str) -> Vec<String> {
        self.store.keys(&format!(".filegrid/state/{association}/"))
    }

    /// Returns the keys of one kind of backup.
    pub(crate) fn saved_keys(&self, kind: Saved) -> Vec<String> {
        let mut keys = self.store.keys(".filegrid/");
        keys.retain(|key| Saved::by(key) == Some(kind));
        keys
    }

    /// Returns the number of objects with rounds of the registry.
    pub(crate) fn registry_rounds(&self) -> usize {
        self.saved_keys(Saved::Registry).len()
    }

    /// Returns the contents of the objects by which a server claims its targets.
    pub(crate) fn claims(&self) -> Vec<Vec<u8>> {
        let keys = self.store.keys(".filegrid/epochs/");
        keys.iter().filter_map(|key| self.store.content(key)).collect()
    }
}
