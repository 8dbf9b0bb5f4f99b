//! Targets that the operator reserves for one association.

use filegrid_harness::poll;
use serde_json::{Value, json};

use crate::targets::api::{assert_refused, s3};
use crate::targets::damaged_reads::{Site, files};

#[test]
#[ignore = "slow"]
fn only_its_association_uses_a_reserved_target_and_has_no_subdirectory() {
    let site = Site::start();
    let (node, objects, path) = (
        &site.server,
        site.objects.path(),
        format!("/targets/{}", site.target),
    );
    let admin = |method, path: &str, body: Value| {
        node.ask_admin(node.operator_token(), method, &format!("/admin{path}"), &body)
    };
    let reserve = |key: &Value| admin("PATCH", &path, json!({"prefix": "own", "association": key})).status;
    let mirror = |target: &Value| {
        node.json(&node.token, "/mirrors", &json!({"path": "/", "target": target}))
            .status
    };
    let (own, other) = (
        json!(node.association()),
        admin("POST", "/associations", json!({"name": "other"})).json(),
    );
    let mut fields = s3();
    fields["association"] = own.clone();
    assert_refused(node, &fields, "only the operator");
    assert_eq!(reserve(&json!(site.target)), 400);

    assert_eq!(reserve(&other["associationKey"]), 200);
    assert_eq!(site.get("/targets")["items"], json!([]));
    assert_eq!(
        node.json(&node.token, &format!("{path}/test"), &json!({})).status,
        404
    );
    assert_eq!(mirror(&json!(site.target)), 400);

    assert_eq!(reserve(&own), 200);
    assert_eq!(mirror(&json!(site.target)), 201);
    node.put("/old/a", b"content");
    poll(|| objects.join("own/old/a").exists());
    assert_eq!(reserve(&other["associationKey"]), 409);
    site.archive("/old");
    assert_eq!(reserve(&Value::Null), 409);
    assert_eq!(node.get("/old/a").text(), "content");

    let share = |prefix: &str| {
        admin(
            "POST",
            "/targets",
            json!({"name": "shared", "kind": "directory", "path": objects, "prefix": prefix}),
        )
    };
    assert_eq!(share("own/shared").status, 409);
    assert_eq!(mirror(&share("shared").json()["id"]), 201);
    poll(|| !files(&objects.join("shared/.filegrid/state")).is_empty());
    assert!(!objects.join("own/.filegrid/state").exists());
}
