//! Conditional requests at stores that honour, ignore or refuse them.

use std::io::ErrorKind;
use std::sync::mpsc;

use filegrid_targets::{ErrorCause, OpenTarget};
use filegrid_test_s3::{Request, refuse, respond};
use futures::TryStreamExt as _;
use object_store::path::Path;
use object_store::{Attribute, Attributes, ObjectMeta, ObjectStoreExt as _};
use serde_json::json;

use super::{FaultyStore, block_on};
use crate::targets::real_buckets::check_conditions;
use crate::targets::stores::open;

fn is_condition(name: &str) -> bool {
    name.ends_with("-match")
}

fn has_condition(request: &Request) -> bool {
    request.method != "GET" && request.fields.iter().any(|(name, _)| is_condition(name))
}

/// Stores the object `a`, and returns its description.
async fn original(target: &OpenTarget) -> ObjectMeta {
    target.store.put(&"a".into(), "content".into()).await.unwrap();
    target.store.head(&"a".into()).await.unwrap()
}

#[test]
fn changed_objects_survive_whatever_the_store_does_with_conditions() {
    for reaction in [
        "honours",
        "ignores",
        "refuses",
        "refuses for parts",
        "never matches",
        "gets none",
    ] {
        let server = FaultyStore::s3();
        server.fail(move |store, request, body| {
            let mut plain = has_condition(request).then(|| request.clone())?;
            plain
                .fields
                .retain(|(name, _)| !is_condition(name) || name.contains("source"));
            let unknown = Some(Ok(refuse("501 Not Implemented", "NotImplemented")));
            match reaction {
                "ignores" => Some(store.respond(&plain, body)),
                "refuses" => unknown,
                "refuses for parts" if request.method == "POST" => unknown,
                "never matches" => request
                    .field("if-match")
                    .map(|_| Ok(refuse("412 No", "PreconditionFailed"))),
                "gets none" => Some(Ok(refuse("500 Error", "InternalError"))),
                _ => None,
            }
        });
        let mut target = server.target.clone();
        target["conditionalWrites"] = (reaction != "gets none").into();
        let (found, guards) = (
            check_conditions(&target),
            ["honours", "refuses for parts"].contains(&reaction),
        );
        assert_eq!(
            (found.guards_writes, found.guards_all),
            (guards, guards),
            "{reaction}"
        );
        assert_eq!(server.store.keys(""), [""; 0], "{reaction}");
    }
}

#[test]
fn a_change_is_repeated_only_if_it_had_no_effect() {
    let server = FaultyStore::s3();
    let target = open(&[], &server.target, &json!({})).unwrap();
    block_on(async {
        let (bucket, from) = (target.guarded().unwrap(), original(&target).await);
        for (status, code, no_effect_and_changed) in [
            ("", "a lost reply", Some((false, false))),
            ("500 Error", "InternalError", Some((false, false))),
            ("200 OK", "InternalError", Some((false, false))),
            ("200 OK", "PreconditionFailed", Some((true, true))),
            ("409 Conflict", "ConditionalRequestConflict", Some((true, true))),
            ("404 Not Found", "NoSuchKey", Some((true, true))),
            ("404 Not Found", "NoSuchBucket", Some((true, false))),
            ("403 Forbidden", "AccessDenied", Some((true, false))),
            ("503 Busy", "SlowDown", None),
        ] {
            let mut reply = Some(if status.is_empty() {
                Err(ErrorKind::Other.into())
            } else {
                Ok(refuse(status, code))
            });
            server.fail(move |_, _, _| reply.take());
            let error = bucket
                .copy(&from, &"b".into(), Attributes::new(), None)
                .await
                .err();
            assert_eq!(
                error.map(|error| (error.has_no_effect(), error.cause == ErrorCause::Changed)),
                no_effect_and_changed,
                "{code}"
            );
        }
        let (key, id) = (Path::from("c"), "dropped".to_owned());
        let part = object_store::multipart::PartId {
            content_id: "1".to_owned(),
        };
        let error = bucket.complete(&key, &id, vec![part], None).await.unwrap_err();
        assert!(error.is_refusal() && error.has_no_effect() && error.cause != ErrorCause::Changed);
    });
}

#[test]
fn a_probe_tells_missing_rights_from_wrong_credentials_and_leaves_nothing() {
    for (method, code) in [
        ("PUT", "AccessDenied"),
        ("DELETE", "AccessDenied"),
        ("PUT", "InvalidAccessKeyId"),
    ] {
        let server = FaultyStore::s3();
        server
            .fail(move |_, request, _| (request.method == method).then(|| Ok(refuse("403 Forbidden", code))));
        let target = open(&[], &server.target, &json!({})).unwrap();
        let refusal = block_on(target.guarded().unwrap().probe()).map(|found| found.refusal.unwrap());
        assert_eq!(
            (refusal.is_ok(), server.store.count_objects("")),
            (code == "AccessDenied", 0)
        );
    }
}

#[test]
fn copies_of_any_size_get_class_and_encryption_despite_odd_metadata() {
    let (server, (sender, requests)) = (FaultyStore::s3(), mpsc::channel());
    server.fail(move |store, request, body| {
        let mut request = request.clone();
        if request.key != "a" {
            sender.send(request).unwrap();
            return None;
        }
        request
            .fields
            .push(("x-amz-meta-author".to_owned(), "Jürgen".to_owned()));
        request
            .fields
            .push(("x-amz-meta-long".to_owned(), "ü".repeat(500)));
        request
            .fields
            .push(("content-encoding".to_owned(), "gzip".to_owned()));
        Some(store.respond(&request, body))
    });
    let fields = json!({"storageClass": "STANDARD_IA", "serverSideEncryption": "aws:kms", "kmsKeyId": "k"});
    let target = open(&[], &server.target, &fields).unwrap();
    block_on(async {
        let mut from = original(&target).await;
        // The store ends each range with its object.
        for (key, size, last_range) in [
            ("b", 7, None),
            ("c", (5 << 30) + 2, Some("bytes=5368709120-5368709121")),
        ] {
            from.size = size;
            let attributes = target.store.get(&from.location).await.unwrap().attributes;
            target
                .guarded()
                .unwrap()
                .copy(&from, &key.into(), attributes, None)
                .await
                .unwrap();
            let sent: Vec<Request> = requests.try_iter().collect();
            for (name, value) in [
                ("x-amz-storage-class", Some("STANDARD_IA")),
                ("x-amz-server-side-encryption", Some("aws:kms")),
                ("x-amz-server-side-encryption-aws-kms-key-id", Some("k")),
                ("x-amz-meta-author", Some("J%C3%BCrgen")),
                ("x-amz-meta-long", None),
                ("content-encoding", Some("gzip")),
            ] {
                assert_eq!(sent[0].field(name), value, "{key}: {name}");
            }
            let last = sent
                .iter()
                .find(|request| request.parameter("partNumber") == Some("11"));
            assert_eq!(
                last.and_then(|last| last.field("x-amz-copy-source-range")),
                last_range
            );
            assert_eq!(sent.last().unwrap().field("if-none-match"), Some("*"));
            assert_eq!(server.store.content(key).unwrap(), b"content");
        }
    });
}

#[test]
fn google_gets_generations_as_conditions() {
    let (server, (sender, conditions)) = (FaultyStore::google(), mpsc::channel());
    server.fail(move |_, request, _| {
        for (name, value) in request.fields.iter().filter(|(name, _)| is_condition(name)) {
            sender
                .send(format!("{} {name}: {value}", request.method))
                .unwrap();
        }
        let fields =
            "ETag: \"e\"\r\nx-goog-generation: 7\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n";
        Some(Ok(respond("200 OK", fields, "")))
    });
    let target = open(&[], &server.target, &json!({})).unwrap();
    block_on(async {
        let (bucket, old) = (target.guarded().unwrap(), original(&target).await);
        bucket
            .put(&old.location, "new".into(), Attributes::new(), Some(&old))
            .await
            .unwrap();
        bucket
            .copy(&old, &"b".into(), Attributes::new(), None)
            .await
            .unwrap();
        bucket.delete(&old).await.unwrap();
    });
    assert_eq!(
        conditions.try_iter().collect::<Vec<_>>(),
        [
            "PUT x-goog-if-generation-match: 7",
            "PUT x-goog-if-generation-match: 0",
            "PUT x-goog-copy-source-if-generation-match: 7",
            "DELETE x-goog-if-generation-match: 7",
        ]
    );
}

#[test]
fn a_pending_copy_of_azure_has_an_effect_although_its_state_is_refused() {
    let server = FaultyStore::azure();
    server.fail(|_, request, _| {
        let status = if request.method == "PUT" {
            "202 Accepted"
        } else {
            "403 Forbidden"
        };
        (request.key == "b").then(|| Ok(respond(status, "x-ms-copy-status: pending\r\n", "")))
    });
    let target = open(&[], &server.target, &json!({})).unwrap();
    block_on(async {
        let (bucket, from) = (target.guarded().unwrap(), original(&target).await);
        assert!(
            !bucket
                .copy(&from, &"b".into(), Attributes::new(), None)
                .await
                .unwrap_err()
                .has_no_effect()
        );
    });
}

#[test]
fn neither_a_missing_bucket_nor_half_a_listing_passes_for_missing_objects() {
    let server = FaultyStore::s3();
    let target = open(&[], &server.target, &json!({})).unwrap();
    block_on(async {
        target.check_present().await.unwrap();
        server.reply(2, |_| true, respond("404 Not Found", "", ""));
        assert!(target.check_present().await.unwrap_err().is_target_wide());
        let page = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
        server.reply(1, |_| true, respond("200 OK", "", page));
        target
            .guarded()
            .unwrap()
            .list(&Path::default())
            .try_next()
            .await
            .unwrap_err();
    });
}

#[test]
fn mirrored_objects_have_their_media_type_unless_it_runs_scripts() {
    let server = FaultyStore::s3();
    let _mirror = server.mirror(&[("/a.MP4", b"1"), ("/a.html", b"2"), ("/a.svg", b"3")]);
    let (target, binary) = (
        open(&[], &server.target, &json!({})).unwrap(),
        "application/octet-stream",
    );
    block_on(async {
        for (key, expected) in [("a.MP4", "video/mp4"), ("a.html", binary), ("a.svg", binary)] {
            let found = target.store.get(&key.into()).await.unwrap();
            assert_eq!(
                found.attributes.get(&Attribute::ContentType),
                Some(&expected.into())
            );
        }
    });
}
