//! A bucket mirror across an upgrade from 0.5, a failover to that release, and a rollback.

use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use filegrid_harness::{built_programs, poll, poll_eq, ports};
use filegrid_test_s3::{Request, Store, refuse, serve_connection};
use serde_json::json;

use crate::upgrade::flows::Client;
use crate::upgrade::{cluster, release_programs};

const BY_MIRROR: &str = "/history?types=file.created,file.replaced&paths=/pay/out*";

/// Keys that the nodes have written below the prefix; `None` while the store refuses that.
///
/// All requests wait while a test holds the lock.
type Writes = Arc<Mutex<Option<Vec<String>>>>;

/// Serves a store until the test ends, and returns its port.
fn serve(store: Arc<Store>, writes: Writes) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let handle = move |request: &Request, body: &[u8]| {
        let mut writes = writes.lock().unwrap();
        if request.method == "PUT" && request.key.starts_with("p/") {
            match &mut *writes {
                Some(keys) => keys.push(request.key.clone()),
                None => return Ok(refuse("403 Forbidden", "AccessDenied")),
            }
        }
        store.respond(request, body)
    };
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let handle = handle.clone();
            std::thread::spawn(move || serve_connection(stream, handle));
        }
    });
    port
}

#[test]
#[ignore = "takes minutes; needs history, curl"]
fn a_bucket_mirror_doubles_and_loses_nothing_between_two_releases() {
    let old = &release_programs::below_own_level();
    let new = built_programs::directory();
    let directory = tempfile::tempdir().unwrap();
    let objects = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::open(&objects.path().join("objects")).unwrap());
    let writes = Arc::new(Mutex::new(Some(Vec::new())));
    let endpoint = format!(
        "http://127.0.0.1:{}",
        serve(Arc::clone(&store), Arc::clone(&writes))
    );
    let port = ports::reserve();
    let (mut cluster, _, tokens) = cluster::create(directory.path(), port, old);
    let [first, second] = [port + 11, port + 21].map(|port| Client {
        port,
        token: tokens[0].clone(),
    });
    poll(|| cluster.ctl(&["cluster", "enable-groups"]).is_ok());
    cluster.wait_for_copies();
    store.insert("p/out.done", b"").unwrap();
    let target = json!({
        "name": "s3", "kind": "s3", "endpoint": endpoint, "bucket": "files", "accessKeyId": "id",
        "secretAccessKey": "secret",
    });
    let target = first.create("/targets", &target);
    let settings =
        json!({"mode": "bucket", "path": "/pay", "prefix": "p", "target": target, "refreshSeconds": 1});
    let mirror = format!("/mirrors/{}", first.create("/mirrors", &settings));
    let settle = |client: &Client| {
        for _ in 0..2 {
            let refreshed_at = || client.get(&mirror)["status"]["refreshedAt"].take();
            let before = refreshed_at();
            poll(|| refreshed_at() != before);
        }
        poll_eq!(client.get(&mirror)["status"]["isCurrent"], true);
    };

    // The release holds the removals of a busy exchange, and cannot send a file.
    settle(&first);
    (0..101).for_each(|number| first.pay(&format!("taken-{number}"), "1"));
    settle(&first);
    // A listing between two removals would split them into batches that the release does not hold.
    let mut paused = writes.lock().unwrap();
    *paused = None;
    store
        .keys("p/taken")
        .iter()
        .for_each(|key| store.remove(key).unwrap());
    drop(paused);
    poll(|| !first.get(&mirror)["status"]["heldRemovals"].is_null());
    first.pay("unsent", "2");
    cluster.wait_for_copies();
    cluster.replace("node-1", new);
    cluster.wait_for_failback();
    *writes.lock().unwrap() = Some(Vec::new());
    first.post(&format!("{mirror}/refresh"));
    first.wait_for("/bin", 101);
    settle(&first);
    first.pay("of-new", "3");
    settle(&first);

    cluster.wait_for_copies();
    cluster.kill("node-1");
    second.pay("after-failover", "4");
    settle(&second);
    cluster.start("node-1", old);
    cluster.wait_for_failback();
    settle(&first);

    for process in [
        "node-1",
        "node-2",
        "cluster/member-1",
        "cluster/member-2",
        "cluster/member-3",
    ] {
        cluster.wait_for_copies();
        cluster.replace(process, new);
        cluster.wait_for_failback();
    }
    poll(|| cluster.ctl(&["cluster", "raise-version"]).is_ok());
    settle(&first);
    assert_eq!(
        writes.lock().unwrap().clone().unwrap(),
        ["p/unsent", "p/of-new", "p/after-failover"]
    );
    first.wait_for(BY_MIRROR, 0);
    store.insert("p/out.done", b"").unwrap();
    first.wait_for(BY_MIRROR, 1);
}
