//! Flows at stores that refuse a part, fail at the last request, or unpack objects.

use filegrid_harness::poll;
use filegrid_test_s3::{Request, refuse};
use serde_json::json;

use super::{FaultyStore, LARGE_BYTES, block_on, explained};
use crate::flows::flow::Flow;
use crate::targets::messages::{create, node};
use crate::targets::partners::{open, read, write};

#[test]
fn a_delivery_repeats_each_request_but_the_one_that_publishes() {
    let (server, large) = (FaultyStore::s3(), vec![7; LARGE_BYTES]);
    let is_start: fn(&Request) -> bool = |request| request.parameter("uploads").is_some();
    block_on(async {
        let partner = open(&server.target, &json!({}));
        for (name, is_meant, arrives) in [
            ("start", is_start, true),
            (
                "part",
                |request| request.parameter("partNumber") == Some("2"),
                true,
            ),
            ("completion", super::s3::is_completion, false),
        ] {
            server.reply(1, is_meant, refuse("503 Service Unavailable", "SlowDown"));
            let written = write(&*partner, name, &large, false).await;
            assert_eq!(written.is_ok(), arrives, "{name}: {written:?}");
            assert!(
                server.store.content(name).as_ref() == arrives.then_some(&large),
                "{name}"
            );
        }
    });
}

#[test]
#[ignore = "slow"]
fn an_uncertain_delivery_quotes_the_store() {
    let (server, mut node) = (FaultyStore::s3(), node());
    node.allow_log("flow");
    let error = explained("500 Internal Server Error", "InternalError", "Please try again.");
    server.reply(1, |request| request.method == "PUT", error);
    let to = json!({"target": create(&node, &server.target, &json!({})), "path": "/"});
    let flow = Flow::create(&node, json!({"from": {"path": "/out"}, "to": to}));
    node.put("/out/pay.xml", b"1");
    let job = flow.wait_for_job(&node, "uncertain");
    assert!(
        job.to_string().contains("InternalError: Please try again."),
        "{job}"
    );
    flow.retry(&node, &job);
    poll(|| server.store.content("pay.xml").is_some());
}

#[test]
fn a_gzip_object_at_google_is_read_as_it_is_stored() {
    let server = FaultyStore::google();
    server.store.insert("plain", b"text").unwrap();
    server.fail(|_, request, _| {
        let accepts_gzip = request.field("accept-encoding") == Some("gzip");
        if request.key == "plain" {
            return accepts_gzip.then(|| Ok(refuse("400 Bad Request", "NotPacked")));
        }
        let head = "HTTP/1.1 200 OK\r\nETag: \"1\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\
                    x-goog-stored-content-encoding: gzip\r\nx-goog-stored-content-length: 6\r\n\
                    Transfer-Encoding: chunked\r\n";
        let rest = match request.method.as_str() {
            "HEAD" => "\r\n",
            _ if accepts_gzip => "Content-Encoding: gzip\r\n\r\n6\r\npacked\r\n0\r\n\r\n",
            _ => "\r\n8\r\nunpacked\r\n0\r\n\r\n",
        };
        Some(Ok([head, rest].concat().into_bytes()))
    });
    block_on(async {
        let partner = open(&server.target, &json!({}));
        assert_eq!(partner.stat("gzip").await.unwrap().size, 6);
        assert_eq!(read(&*partner, "gzip").await.unwrap(), b"packed");
        assert_eq!(read(&*partner, "plain").await.unwrap(), b"text");
    });
}
