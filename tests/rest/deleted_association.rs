//! Tests of what remains of a deleted association.

use filegrid_harness::{Server, blobs, poll, random_bytes};
use serde_json::{Value, json};

use crate::rest::admin::{admin, create, delete, good, log_in};

#[test]
fn a_deleted_association_leaves_no_events_and_uploads() {
    const KEY: &str = "a7d0b3b6-3f51-4f0e-9f55-5a1c1f1f0a01";
    let server = Server::start();
    let association = format!("/{KEY}");
    let create_with_user = || {
        create(&server, "", &json!({"name": "Acme", "associationKey": KEY}));
        let scopes = json!({"scopes": "file.create event.read"});
        let keys = create(&server, &format!("{association}/users"), &scopes);
        log_in(&server, &keys).unwrap()
    };
    let events = |token: &str| server.request(token, "GET", "/events", &[], b"").text();
    let token = create_with_user();
    // Events are stored from the first request on.
    events(&token);
    assert_eq!(
        server.upload_as(&token, &[("f", "theirs", b"1")], None).status,
        200
    );
    assert!(events(&token).contains("/theirs"));
    let fields = [
        ("Tus-Resumable", "1.0.0"),
        ("Upload-Length", "9"),
        ("Upload-Metadata", "filename Zg=="),
        ("Content-Type", "application/offset+octet-stream"),
    ];
    let begun = server.request(&token, "POST", "/api/uploads", &fields, b"123");
    assert_eq!(begun.status, 201, "{}", begun.text());
    good(&admin(&server, "PATCH", &association, &json!({"enabled": false})));
    delete(&server, &association);
    let token = create_with_user();
    assert!(!events(&token).contains("/theirs"));
    let shown = good(&admin(&server, "GET", &association, &Value::Null));
    assert_eq!(shown["usage"]["uploadBytes"], 0);
}

#[test]
#[ignore = "slow"]
fn a_deleted_association_leaves_no_bin() {
    let server = Server::start();
    server.put("/in/large", &random_bytes(600_000, 1));
    server.call("/api/delete", json!({"Filelist": ["/in"]}));
    let association = format!("/{}", server.association());
    good(&admin(&server, "PATCH", &association, &json!({"enabled": false})));
    delete(&server, &association);
    poll(|| blobs(server.data()).is_empty());
    create(
        &server,
        "",
        &json!({"name": "Next", "associationKey": server.association()}),
    );
    let bin = good(&admin(
        &server,
        "GET",
        &format!("{association}/bin"),
        &Value::Null,
    ));
    assert_eq!(bin["items"], json!([]));
}
