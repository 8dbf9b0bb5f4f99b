//! Stores that fail as the real services do, and the node's reactions to them.

mod azure;
mod bucket_guards;
mod buckets;
mod conditions;
mod container;
mod encryption;
mod flows;
mod listings;
mod mailbox;
mod mirrors;
mod s3;
mod store_ways;

use std::io::Result;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use filegrid_harness::{Server, poll};
use filegrid_test_s3::{Request, Store, respond, serve_connection};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::container::Container;
use crate::targets::mirrors::{create_mirror, get, node, wait_until_current};
use crate::targets::servers::BUCKET;

/// Size of a file that is uploaded in two parts.
const LARGE_BYTES: usize = 9 << 20;

/// Handles a request in place of the store, or returns `None`. An error closes the connection.
type Fault<S> = Box<dyn FnMut(&S, &Request, &[u8]) -> Option<Result<Vec<u8>>> + Send>;

/// Store in this process, whose responses a test can replace.
pub(crate) struct FaultyStore<S> {
    pub(crate) store: Arc<S>,
    fault: Arc<Mutex<Fault<S>>>,
    address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
    /// Fields of a target that uses the store.
    pub(crate) target: Value,
    directory: Option<TempDir>,
}

impl<S: Send + Sync + 'static> FaultyStore<S> {
    fn start(store: S, handle: fn(&S, &Request, &[u8]) -> Result<Vec<u8>>, mut target: Value) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        target["endpoint"] = format!("http://{address}").into();
        let server = Self {
            store: Arc::new(store),
            fault: Arc::new(Mutex::new(Box::new(|_, _, _| None))),
            address,
            is_stopped: Arc::default(),
            target,
            directory: None,
        };
        let (store, fault) = (Arc::clone(&server.store), Arc::clone(&server.fault));
        let is_stopped = Arc::clone(&server.is_stopped);
        let handle = move |request: &Request, body: &[u8]| {
            let replaced = fault.lock().unwrap()(&store, request, body);
            replaced.unwrap_or_else(|| handle(&store, request, body))
        };
        std::thread::spawn(move || {
            let streams = listener.incoming().flatten();
            for stream in streams.take_while(|_| !is_stopped.load(Ordering::SeqCst)) {
                let handle = handle.clone();
                std::thread::spawn(move || serve_connection(stream, handle));
            }
        });
        server
    }

    /// Replaces the fault.
    pub(crate) fn fail(
        &self,
        fault: impl FnMut(&S, &Request, &[u8]) -> Option<Result<Vec<u8>>> + Send + 'static,
    ) {
        *self.fault.lock().unwrap() = Box::new(fault);
    }

    /// Sends a response to the next `count` requests of a kind.
    fn reply(&self, mut count: usize, is_meant: fn(&Request) -> bool, response: Vec<u8>) {
        self.fail(move |_, request, _| {
            count = count.checked_sub(1).filter(|_| is_meant(request))?;
            Some(Ok(response.clone()))
        });
    }

    /// Starts a node with files, and waits until a mirror has them. Returns its path in the API.
    fn mirror(&self, files: &[(&str, &[u8])]) -> (Server, String) {
        let mut node = node();
        // Backups meet the same faults, at any time.
        node.allow_log("backup");
        for (path, bytes) in files {
            node.put(path, bytes);
        }
        let mirror = create_mirror(&node, &self.target, json!({"path": "/"}));
        wait_until_current(&node, &mirror);
        (node, mirror)
    }
}

impl FaultyStore<Store> {
    pub(crate) fn s3() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(&directory.path().join("objects")).unwrap();
        let target = json!({
            "name": "s3", "kind": "s3", "bucket": BUCKET, "accessKeyId": "id", "secretAccessKey": "secret",
        });
        let mut server = Self::start(store, Store::respond, target);
        server.directory = Some(directory);
        server
    }

    /// Removes the objects by which mirrors recognise the bucket.
    fn remove_identity(&self) {
        let keys = self.store.keys(".filegrid/mirrors/");
        assert!(!keys.is_empty());
        keys.iter().for_each(|key| self.store.remove(key).unwrap());
    }

    /// Starts a store for a target of Google, whose XML API is that of S3.
    fn google() -> Self {
        let mut server = Self::s3();
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
        server.target = json!({
            "name": "gcs", "kind": "gcs", "endpoint": server.target["endpoint"], "bucket": BUCKET,
            "serviceAccountKey": {
                "client_email": "test@example.com", "private_key_id": "1", "private_key": key.serialize_pem(),
            },
        });
        server
    }
}

impl FaultyStore<Container> {
    fn azure() -> Self {
        let target = json!({
            "name": "azure", "kind": "azure", "account": "account", "container": BUCKET, "accountKey": "a2V5",
        });
        let handle =
            |container: &Container, request: &Request, body: &[u8]| Ok(container.respond(request, body));
        Self::start(Container::default(), handle, target)
    }
}

impl<S> Drop for FaultyStore<S> {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        // The thread waits for a connection.
        let _ = TcpStream::connect(self.address);
    }
}

/// Returns an error document with a message.
fn explained(status: &str, code: &str, message: &str) -> Vec<u8> {
    let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
    respond(status, "", &body)
}

/// Runs requests to a target that is opened directly.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap().block_on(future)
}

/// Uploads a file to `/old`, and runs a rule that archives it. Returns the run.
fn archive(node: &Server, target: &Value, bytes: &[u8]) -> Value {
    node.put("/old/file", bytes);
    // A run leaves out files whose checksum is not computed yet.
    poll(|| {
        let tree = node.call("/api/list/tree", json!({"Params": "/old"}));
        tree.as_array()
            .unwrap()
            .iter()
            .any(|entry| entry["checksum"] != "")
    });
    let create = |path: &str, fields: &Value| {
        let created = node.json(&node.token, path, fields);
        assert_eq!(created.status, 201, "{}", created.text());
        created.json()["id"].as_str().unwrap().to_owned()
    };
    let target = create("/targets", target);
    let rule = json!({"path": "/old", "action": "archive", "olderThanDays": 0, "target": target});
    let rule = format!("/retention/{}", create("/retention", &rule));
    let run = format!("{rule}/runs/{}", create(&format!("{rule}/run"), &json!({})));
    poll(|| !get(node, &run)["endedAt"].is_null());
    get(node, &run)
}
