//! Errors inside a success, refusals, passing errors and cold objects of S3 and Google.

use std::sync::mpsc;

use filegrid_harness::{poll, random_bytes};
use filegrid_targets::TargetError;
use filegrid_test_s3::{Request, refuse, respond};
use object_store::ObjectStoreExt as _;
use serde_json::{Value, json};

use super::{FaultyStore, LARGE_BYTES, archive, block_on, explained};
use crate::targets::messages::create;
use crate::targets::mirrors::node;
use crate::targets::stores::open;

/// Number of requests for a fault that never ends.
const ALWAYS: usize = usize::MAX;

fn is_copy(request: &Request) -> bool {
    request.field("x-amz-copy-source").is_some()
}

pub(super) fn is_completion(request: &Request) -> bool {
    request.method == "POST" && request.parameter("uploadId").is_some()
}

#[test]
fn a_copy_counts_only_with_its_result() {
    let server = FaultyStore::s3();
    server.store.insert("a", b"content").unwrap();
    let target = open(&[], &server.target, &json!({})).unwrap();
    block_on(async {
        let copy = async || target.store.copy(&"a".into(), &"b".into()).await;
        for response in [
            refuse("200 OK", "ServiceUnavailable"),
            refuse("200 OK", "Strange"),
            respond("200 OK", "", "<?xml version=\"1.0\"?>\n  "),
        ] {
            server.reply(ALWAYS, is_copy, response);
            copy().await.unwrap_err();
        }
        server.reply(1, is_copy, refuse("200 OK", "ServiceUnavailable"));
        copy().await.unwrap();
    });
    assert_eq!(server.store.content("b").unwrap(), b"content");
}

#[test]
fn only_wrong_credentials_fail_the_whole_target() {
    let server = FaultyStore::s3();
    let target = open(&[], &server.target, &json!({})).unwrap();
    block_on(async {
        for (status, code, message, is_target_wide) in [
            ("403 Forbidden", "AccessDenied", "Access Denied", false),
            (
                "403 Forbidden",
                "AccessDenied",
                "Forbidden: Invalid signature",
                true,
            ),
            ("403 Forbidden", "SignatureDoesNotMatch", "", true),
            ("400 Bad Request", "ExpiredToken", "", true),
        ] {
            server.fail(move |_, request, _| {
                Some(Ok(match request.method.as_str() {
                    "HEAD" => respond(status, "", ""),
                    _ => explained(status, code, message),
                }))
            });
            let name = "a".into();
            for result in [
                target.store.head(&name).await.map(drop),
                target.store.put(&name, "x".into()).await.map(drop),
                target.store.delete(&name).await,
            ] {
                let error = TargetError::from(result.unwrap_err());
                let reach = (error.is_target_wide(), error.is_refusal());
                assert_eq!(reach, (is_target_wide, !is_target_wide), "{code}: {error}");
            }
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_mirror_repeats_a_refused_upload_within_seconds() {
    let server = FaultyStore::s3();
    let codes = [
        "RequestTimeout",
        "OperationAborted",
        "KMS.ThrottlingException",
        "AccessDenied",
        "Strange",
    ];
    let mut left = codes.to_vec();
    server.fail(move |_, request, _| {
        let at = left
            .iter()
            .position(|code| request.method == "PUT" && *code == request.key)?;
        let code = left.remove(at);
        let status = match code {
            "AccessDenied" => "403 Forbidden",
            "OperationAborted" => "409 Conflict",
            _ => "400 Bad Request",
        };
        Some(Ok(refuse(status, code)))
    });
    let (node, _) = server.mirror(&[]);
    for code in codes {
        node.put(&format!("/{code}"), b"x");
    }
    poll(|| codes.iter().all(|code| server.store.content(code).is_some()));
}

#[test]
#[ignore = "slow"]
fn an_upload_whose_parts_are_refused_begins_again_at_once() {
    let large = random_bytes(LARGE_BYTES, 1);
    let is_part = |request: &Request| request.parameter("partNumber").is_some();
    for (is_meant, status, code) in [
        (
            is_completion as fn(&Request) -> bool,
            "400 Bad Request",
            "InvalidPart",
        ),
        (is_completion, "200 OK", "InvalidPart"),
        (is_completion, "404 Not Found", "NoSuchUpload"),
        (is_part, "404 Not Found", "NoSuchUpload"),
    ] {
        let (server, mut node, mut refused) = (FaultyStore::s3(), node(), None);
        node.allow_log("backup");
        // The first upload is never completed, and the credentials may not abort it.
        server.fail(move |_, request, _| {
            let id = request.parameter("uploadId")?;
            if request.method == "DELETE" {
                return Some(Ok(refuse("403 Forbidden", "AccessDenied")));
            }
            let is_first = refused.get_or_insert_with(|| id.to_owned()) == id;
            (is_first && is_meant(request)).then(|| Ok(refuse(status, code)))
        });
        let run = archive(&node, &server.target, &large);
        assert_eq!(
            (&run["files"], &run["failed"]),
            (&json!(1), &json!(0)),
            "{code}: {run}"
        );
        assert!(node.get("/old/file").body == large, "{code}");
    }
}

#[test]
#[ignore = "slow"]
fn a_completed_upload_is_not_repeated_after_a_refusal() {
    let (server, (parts, sent)) = (FaultyStore::s3(), mpsc::channel());
    server.fail(move |store, request, body| {
        if request.parameter("partNumber").is_some() {
            parts.send(()).unwrap();
        }
        let refused = |_| refuse("400 Bad Request", "InvalidPart");
        is_completion(request).then(|| store.respond(request, body).map(refused))
    });
    let large = random_bytes(LARGE_BYTES, 1);
    let _running = server.mirror(&[("/large", &large)]);
    assert!(server.store.content("large") == Some(large));
    assert_eq!(sent.try_iter().count(), 2);
}

#[test]
#[ignore = "slow"]
fn a_download_restores_an_object_of_intelligent_tiering() {
    let (server, mut node, (restores, restored)) = (FaultyStore::s3(), node(), mpsc::channel());
    node.allow_log("backup");
    assert_eq!(archive(&node, &server.target, b"invoice")["files"], 1);
    server.fail(move |_, request, body| {
        if request.parameter("restore").is_none() {
            let is_read = request.method == "GET" && request.key.contains("archive");
            return is_read.then(|| Ok(refuse("403 Forbidden", "InvalidObjectState")));
        }
        if String::from_utf8_lossy(body).contains("<Days>") {
            return Some(Ok(refuse("400 Bad Request", "InvalidArgument")));
        }
        restores.send(()).unwrap();
        Some(Ok(respond("202 Accepted", "", "")))
    });
    let refused = node.get("/old/file");
    assert_eq!(refused.status, 503);
    assert!(refused.text().contains("restoring"), "{}", refused.text());
    restored.try_recv().unwrap();
}

#[test]
#[ignore = "slow"]
fn the_class_archive_of_google_is_readable_at_once() {
    let (mut server, mut node) = (FaultyStore::google(), node());
    node.allow_log("backup");
    server.target["storageClass"] = "ARCHIVE".into();
    assert_eq!(archive(&node, &server.target, b"invoice")["files"], 1);
    assert_eq!(node.get("/old/file").text(), "invoice");
}

#[test]
#[ignore = "slow"]
fn the_test_names_the_checksum_that_helps() {
    let (server, node) = (FaultyStore::s3(), node());
    let error_with = |checksum: Option<&str>| {
        let id = create(&node, &server.target, &json!({"checksum": checksum}));
        let result = node.request(&node.token, "POST", &format!("/targets/{id}/test"), &[], b"");
        result.json()["error"].clone()
    };
    let lock =
        "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object Lock";
    for (needs_header, message, failing, helping) in [
        (true, lock, None, "sha256"),
        (
            false,
            "Unsupported checksum algorithm",
            Some("sha256"),
            "signature",
        ),
    ] {
        server.fail(move |_, request, _| {
            let is_wrong = request.field("x-amz-checksum-sha256").is_some() != needs_header;
            (request.method == "PUT" && is_wrong)
                .then(|| Ok(explained("400 Bad Request", "InvalidRequest", message)))
        });
        let error = error_with(failing);
        assert!(
            error
                .as_str()
                .unwrap()
                .ends_with(&format!("set checksum to \"{helping}\"")),
            "{error}"
        );
        assert_eq!(error_with(Some(helping)), Value::Null);
    }
}
