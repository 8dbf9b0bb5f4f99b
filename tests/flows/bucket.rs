//! Flows that move their sources inside a bucket, which takes a copy and a removal.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use filegrid_harness::{Server, poll};
use filegrid_test_s3::{Request, Store, refuse, serve_connection};
use serde_json::json;

use super::flow::{Flow, send};
use super::remote::NEVER;

/// Lets a flow move `out/a.csv` in a bucket that refuses two removals, and retries the job.
///
/// Returns the numbers of objects in `out` and `done`, and of removals. `intervene` runs before each request,
/// and returns true to refuse it.
fn move_despite_refusals(keeps_tags: bool, intervene: fn(&Store, &Request) -> bool) -> [usize; 3] {
    let directory = tempfile::tempdir().unwrap();
    let store = Arc::new(Store::open(&directory.path().join("objects")).unwrap());
    let (listener, refusals) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        Arc::new(AtomicUsize::new(0)),
    );
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let (objects, count) = (Arc::clone(&store), Arc::clone(&refusals));
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (objects, count) = (Arc::clone(&objects), Arc::clone(&count));
            let handle = move |request: &Request, body: &[u8]| {
                let removes = request.method == "DELETE" || request.parameter("delete").is_some();
                if intervene(&objects, request) || (removes && count.fetch_add(1, SeqCst) < 2) {
                    return Ok(refuse("403 Forbidden", "AccessDenied"));
                }
                let response = objects.respond(request, body)?;
                if keeps_tags || !request.key.starts_with("done/") {
                    return Ok(response);
                }
                let response = String::from_utf8(response).unwrap();
                Ok(response.replacen("ETag: \"", "ETag: \"copy", 1).into_bytes())
            };
            std::thread::spawn(move || serve_connection(stream?, handle));
        }
    });
    store.insert("out/a.csv", b"1").unwrap();
    let mut server = Server::start_with(&[("target_networks", "127.0.0.1")]);
    server.allow_log("flow");
    let target = json!({
        "name": "bucket", "kind": "s3", "endpoint": endpoint, "bucket": "b", "accessKeyId": "a", "secretAccessKey": "s",
    });
    let target = send(&server, "POST", "/targets", &target).json()["id"].take();
    let settings = json!({
        "from": {"target": target, "path": "/out"}, "to": {"path": "/in"},
        "schedule": NEVER, "after": "move", "donePath": "/done",
    });
    let flow = Flow::create(&server, settings);
    flow.run(&server);
    poll(|| {
        let has_failed = refusals.load(SeqCst) > 0;
        let job = flow.send(&server, "GET", "/jobs").json()["items"][0].clone();
        if job["state"] == "failed" {
            flow.send(
                &server,
                "POST",
                &format!("/jobs/{}/retry", job["id"].as_str().unwrap()),
            );
        }
        has_failed && job.is_null()
    });
    let [out, done] = ["out/", "done/"].map(|directory| store.count_objects(directory));
    [out, done, refusals.load(SeqCst)]
}

#[test]
fn a_bucket_that_refuses_removals_gets_one_copy_of_a_finished_source() {
    for keeps_tags in [true, false] {
        assert_eq!(
            move_despite_refusals(keeps_tags, |_, _| false),
            [0, 1, 3],
            "{keeps_tags}"
        );
    }
}

#[test]
fn another_object_of_the_same_size_is_not_taken_for_the_copy() {
    let add_namesake = |store: &Store, _: &Request| {
        if store.count_objects("done/") == 0 {
            store.insert("done/a.csv", b"2").unwrap();
        }
        false
    };
    assert_eq!(move_despite_refusals(false, add_namesake), [0, 2, 3]);
}

#[test]
fn a_copy_that_cannot_be_read_is_not_doubled() {
    static READS: AtomicUsize = AtomicUsize::new(0);
    let refuse_three_reads = |_: &Store, request: &Request| {
        request.method == "GET" && request.key == "done/a.csv" && READS.fetch_add(1, SeqCst) < 3
    };
    assert_eq!(move_despite_refusals(false, refuse_three_reads), [0, 1, 3]);
}

#[test]
fn a_copy_is_recognized_without_look_ups() {
    let refuse_reads =
        |_: &Store, request: &Request| request.method != "PUT" && request.key.starts_with("done/a");
    assert_eq!(move_despite_refusals(true, refuse_reads), [0, 1, 3]);
}

#[test]
fn an_unreadable_namesake_does_not_stop_the_first_attempt() {
    let add_namesake = |store: &Store, request: &Request| {
        if store.count_objects("done/") == 0 {
            store.insert("done/a.csv", b"2").unwrap();
        }
        request.method == "GET" && request.key == "done/a.csv"
    };
    assert_eq!(move_despite_refusals(false, add_namesake), [0, 2, 3]);
}

#[test]
fn a_version_that_arrives_during_the_comparison_with_the_copy_stays() {
    let replace_source = |store: &Store, request: &Request| {
        if request.method == "GET" && request.key == "done/a.csv" {
            store.insert("out/a.csv", b"next").unwrap();
        }
        false
    };
    assert_eq!(move_despite_refusals(false, replace_source), [1, 1, 1]);
}
