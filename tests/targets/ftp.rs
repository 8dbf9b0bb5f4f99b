//! Targets of the kind `ftp`, and tests that write nothing, by the REST API.

use filegrid_harness::Server;
use filegrid_harness::partner::{PartnerKind, PartnerServer};
use serde_json::{Value, json};

use crate::targets::api::{assert_refused, patch, s3};
use crate::targets::messages::{create, node};
use crate::targets::mirrors::get;

/// Returns a target that no test connects to.
fn ftp() -> Value {
    json!({"name": "bank", "kind": "ftp", "host": "127.0.0.1", "username": "u", "password": "s3cr3t"})
}

/// Returns the error of a test, or an empty text.
fn test(node: &Server, id: &str, may_write: bool) -> String {
    let result = node.call(&format!("/targets/{id}/test"), json!({"write": may_write}));
    result["error"].as_str().unwrap_or_default().to_owned()
}

#[test]
#[ignore = "slow"]
fn fields_have_defaults_and_are_checked() {
    let node = node();
    let id = create(&node, &ftp(), &json!({}));
    let shown = get(&node, &format!("/targets/{id}"));
    assert_eq!(
        (&shown["tls"], &shown["maxConnections"]),
        (&json!("explicit"), &json!(2))
    );
    assert!(!shown.to_string().contains("s3cr3t"), "{shown}");
    assert_eq!(patch(&node, &id, &json!({"maxConnections": 4})).status, 200);
    // Each of these could reveal the password.
    for changes in [
        json!({"tls": "none"}),
        json!({"port": 2121}),
        json!({"certificate": "0".repeat(64)}),
    ] {
        let refused = patch(&node, &id, &changes);
        assert!(
            refused.status == 400 && refused.text().contains("password"),
            "{}",
            refused.text()
        );
    }
    for (field, value) in [
        ("host", json!("a/b")),
        ("username", json!("u\r\nDELE a")),
        ("password", json!("p\nDELE a")),
        ("path", json!("a\rb")),
        ("certificate", json!("abc")),
        ("maxConnections", json!(0)),
        ("storageClass", json!("COLD")),
    ] {
        let mut target = ftp();
        target[field] = value;
        assert_refused(&node, &target, field);
    }
}

#[test]
fn only_flows_use_ftp_servers() {
    let node = Server::start();
    let id = create(&node, &ftp(), &json!({}));
    let rule = |id: &str| json!({"path": "/a", "action": "archive", "olderThanDays": 9, "target": id});
    for (route, fields) in [
        ("/mirrors", json!({"path": "/a", "target": id})),
        ("/retention", rule(&id)),
    ] {
        let refused = node.json(&node.token, route, &fields);
        assert!(
            refused.status == 400 && refused.text().contains("only flows"),
            "{}",
            refused.text()
        );
    }
    let used = create(&node, &s3(), &json!({"endpoint": "http://127.0.0.1"}));
    assert_eq!(node.json(&node.token, "/retention", &rule(&used)).status, 201);
    let refused = patch(&node, &used, &ftp());
    assert!(
        refused.status == 400 && refused.text().contains("only flows"),
        "{}",
        refused.text()
    );
}

#[test]
#[ignore = "needs vsftpd"]
fn the_test_names_the_certificate_and_the_cause() {
    let (node, server) = (node(), PartnerServer::start(PartnerKind::Vsftpd));
    let error = |changes: Value| test(&node, &create(&node, &server.target, &changes), true);
    assert_eq!(error(json!({"prefix": "new"})), "");
    assert_eq!(server.files().names("new"), Some(Vec::new()));
    let unknown = error(json!({"certificate": null}));
    assert!(unknown.contains("unknown authority"), "{unknown}");
    assert_eq!(error(json!({"certificate": unknown.rsplit(' ').next()})), "");
    for (changes, expected) in [
        (json!({"tls": "implicit"}), "check the fields port and tls"),
        (json!({"tls": "none", "certificate": null}), "must use encryption"),
        (json!({"path": "missing"}), "does not exist"),
    ] {
        let error = error(changes);
        assert!(error.contains(expected), "{error}");
    }
    let closed = Server::start();
    let refused = test(&closed, &create(&closed, &server.target, &json!({})), false);
    assert!(refused.contains("target_networks"), "{refused}");
}

#[test]
#[ignore = "needs vsftpd"]
fn a_fatal_error_of_vsftpd_is_named_although_it_breaks_tls() {
    let node = node();
    for kind in [PartnerKind::Vsftpd, PartnerKind::VsftpdImplicit] {
        let mut server = PartnerServer::start(kind);
        // vsftpd cannot bind its own port again for a data connection.
        let port = server.target["port"].clone();
        server.reconfigure(|config| format!("{config}pasv_min_port={port}\npasv_max_port={port}\n"));
        let error = test(&node, &create(&node, &server.target, &json!({})), true);
        assert!(error.contains("after a fatal error"), "{error}");
    }
}

#[test]
#[ignore = "needs vsftpd"]
fn an_authority_of_the_operator_needs_no_pin() {
    let server = PartnerServer::start(PartnerKind::Vsftpd);
    let authority = server.root().with_file_name("authority.pem");
    std::fs::write(&authority, server.target["certificate"].as_str().unwrap()).unwrap();
    let node = Server::start_with(&[
        ("target_networks", "127.0.0.1"),
        ("outbound_ca", authority.to_str().unwrap()),
    ]);
    let error = |changes: Value| test(&node, &create(&node, &server.target, &changes), false);
    assert_eq!(error(json!({"certificate": null})), "");
    let other_name = error(json!({"certificate": null, "host": "localhost"}));
    assert!(other_name.contains("another host name"), "{other_name}");
}

#[test]
#[ignore = "needs sshd, ssh-keygen, proftpd, minio"]
fn a_test_can_leave_the_partner_unchanged() {
    let node = node();
    for kind in [PartnerKind::OpenSsh, PartnerKind::Proftpd, PartnerKind::Minio] {
        let mut server = PartnerServer::start(kind);
        let id = create(&node, &server.target, &json!({}));
        assert_eq!(test(&node, &id, false), "", "{kind:?}");
        assert!(server.files().put("in/a", b"a"));
        // MinIO keeps versions, so a deleted object would leave a directory too.
        let directory = server
            .root()
            .join(if kind == PartnerKind::Minio { "files" } else { "" });
        let changed_at = || directory.metadata().unwrap().modified().unwrap();
        let before = changed_at();
        assert_eq!(test(&node, &id, false), "", "{kind:?}");
        assert_eq!(changed_at(), before, "{kind:?}");
        assert_eq!(test(&node, &id, true), "", "{kind:?}");
        assert_ne!(changed_at(), before, "{kind:?}");
        server.kill();
        assert!(test(&node, &id, false).starts_with("cannot list"), "{kind:?}");
    }
}
