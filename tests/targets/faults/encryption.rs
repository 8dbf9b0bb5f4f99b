//! Buckets whose policy requires server-side encryption.

use filegrid_test_s3::{Store, refuse};
use object_store::ObjectStoreExt as _;
use serde_json::{Value, json};

use super::{FaultyStore, block_on};
use crate::targets::api::patch;
use crate::targets::messages::{create, node};
use crate::targets::mirrors::get;
use crate::targets::stores::open;

const KEY: &str = "arn:aws:kms:eu-west-1:111122223333:alias/files";

/// Starts a bucket that requires encryption headers for new objects, and refuses them elsewhere.
fn requiring(encryption: &'static str, key: Option<&'static str>) -> FaultyStore<Store> {
    let server = FaultyStore::s3();
    server.fail(move |_, request, _| {
        let begins_object =
            matches!(request.method.as_str(), "PUT" | "POST") && request.parameter("uploadId").is_none();
        let expected = [Some(encryption), key].map(|value| value.filter(|_| begins_object));
        let sent =
            ["", "-aws-kms-key-id"].map(|end| request.field(&format!("x-amz-server-side-encryption{end}")));
        (sent != expected).then(|| Ok(refuse("403 Forbidden", "AccessDenied")))
    });
    server
}

#[test]
fn uploads_copies_and_uploads_in_parts_ask_for_the_encryption() {
    for (encryption, key) in [("AES256", None), ("aws:kms", None), ("aws:kms:dsse", Some(KEY))] {
        let server = requiring(encryption, key);
        let fields = json!({"serverSideEncryption": encryption, "kmsKeyId": key});
        let target = open(&[], &server.target, &fields).unwrap();
        block_on(async {
            let (parts, large) = (&target.parts, &"large".into());
            target.store.put(&"a".into(), "1".into()).await.unwrap();
            target.store.copy(&"a".into(), &"b".into()).await.unwrap();
            let id = parts.create_multipart(large).await.unwrap();
            parts.abort_multipart(large, &id).await.unwrap();
            let id = parts.create_multipart(large).await.unwrap();
            let part = parts.put_part(large, &id, 0, "2".into()).await.unwrap();
            parts.complete_multipart(large, &id, vec![part]).await.unwrap();
            target.store.get(large).await.unwrap();
        });
    }
}

#[test]
fn users_operators_and_configurations_set_the_encryption() {
    let (server, node) = (requiring("aws:kms", Some(KEY)), node());
    let id = create(&node, &server.target, &json!({}));
    let test = || node.call(&format!("/targets/{id}/test"), json!({}))["error"].take();
    for (encryption, key, field) in [
        (Some("sse-c"), None, "serverSideEncryption"),
        (None, Some(KEY), "kmsKeyId"),
        (Some("AES256"), Some(KEY), "kmsKeyId"),
        (Some("aws:kms"), Some("a\nb"), "kmsKeyId"),
    ] {
        let refused = patch(
            &node,
            &id,
            &json!({"serverSideEncryption": encryption, "kmsKeyId": key}),
        );
        assert_eq!((refused.status, &refused.json()["field"]), (400, &json!(field)));
    }
    patch(
        &node,
        &id,
        &json!({"serverSideEncryption": "aws:kms", "kmsKeyId": KEY}),
    );
    assert_eq!(test(), Value::Null);
    patch(
        &node,
        &id,
        &json!({"serverSideEncryption": null, "kmsKeyId": null}),
    );
    assert!(test().to_string().contains("AccessDenied"));

    let mut target = server.target.clone();
    (target["serverSideEncryption"], target["kmsKeyId"]) = ("aws:kms".into(), KEY.into());
    let post = |path: &str, body| node.ask_admin(node.operator_token(), "POST", path, body).json();
    let created = post("/admin/targets", &target);
    let tested = post(
        &format!("/admin/targets/{}/test", created["id"].as_str().unwrap()),
        &Value::Null,
    );
    assert_eq!(tested.get("error"), Some(&Value::Null), "{tested}");

    for (target, key) in [(&target, Some(KEY)), (&server.target, None)] {
        let document = json!({"targets": {"s3": target}});
        let applied = node.ask(&node.token, "PUT", "/configurations/main", &document);
        assert_eq!(applied.status, 200, "{}", applied.text());
        assert_eq!(
            get(&node, "/configurations/main")["targets"]["s3"]["kmsKeyId"],
            json!(key)
        );
    }
}
