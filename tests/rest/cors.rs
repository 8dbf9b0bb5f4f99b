//! Tests of CORS.

use filegrid_harness::{Response, Server};
use serde_json::{Value, json};

const APP: &str = "https://app.example.com";

fn allowed(reply: &Response) -> Option<&str> {
    reply.field("access-control-allow-origin")
}

#[test]
fn pages_of_allowed_origins_read_answers_and_errors() {
    let server = Server::start();
    server.put("/f", b"1");
    let ask = |token: &str, target: &str, origin: &str| {
        server.request(token, "POST", target, &[("Origin", origin)], b"")
    };
    for (target, status) in [
        ("/api/list/files", 200),
        ("/api/list/tree", 200),
        ("/api/download/single?path=/f", 200),
        ("/api/download/single?path=/no", 404),
        ("/api/delete", 400),
        ("/api/upload", 415),
        ("/no/route", 404),
    ] {
        let reply = ask(&server.token, target, APP);
        assert_eq!((reply.status, allowed(&reply)), (status, Some(APP)), "{target}");
        assert_eq!(reply.field("vary"), Some("Origin"), "{target}");
        let exposed = reply.field("access-control-expose-headers").unwrap();
        for name in [
            "Filegrid-Event",
            "Idempotent-Replayed",
            "ETag",
            "Content-Range",
            "Content-Disposition",
            "Retry-After",
        ] {
            assert!(exposed.contains(name), "{target}");
        }
        let other = ask(&server.token, target, "https://evil.example.com");
        assert_eq!((other.status, allowed(&other)), (status, None), "{target}");
        assert_eq!(
            other.field("vary"),
            Some("Origin"),
            "caches must separate responses by origin"
        );
    }
    let refused = ask("", "/api/list/files", APP);
    assert_eq!(
        (refused.status, allowed(&refused)),
        (401, Some(APP)),
        "pages must be able to read a 401 response"
    );
}

#[test]
fn preflights_need_no_token() {
    let server = Server::start();
    for target in [
        "/api/upload",
        "/api/upload/",
        "/api/download/single?path=/f",
        "/apiaccess/auth",
    ] {
        let fields = [
            ("Origin", APP),
            ("Access-Control-Request-Method", "POST"),
            ("Access-Control-Request-Headers", "authorization,content-type"),
        ];
        let reply = server.request("", "OPTIONS", target, &fields, b"");
        assert_eq!((reply.status, allowed(&reply)), (204, Some(APP)), "{target}");
        assert!(
            reply
                .field("access-control-allow-methods")
                .unwrap()
                .contains("POST"),
            "{target}"
        );
        let headers = reply.field("access-control-allow-headers").unwrap();
        assert!(
            headers.contains("authorization") && headers.contains("content-type"),
            "{target}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn origins_are_none_by_default_and_all_with_a_star() {
    for (origins, answer) in [
        ("", None),
        ("*", Some(APP)),
        ("https://other.example.com,https://app.example.com", Some(APP)),
    ] {
        let server = Server::start_with(&[("cors_origins", origins)]);
        let fields = [("Origin", APP), ("Content-Type", "application/json")];
        let body = json!({}).to_string();
        let reply = server.request(&server.token, "POST", "/api/list/files", &fields, body.as_bytes());
        assert_eq!((reply.status, allowed(&reply)), (200, answer), "{origins}");
        assert_eq!(reply.field("vary").is_some(), !origins.is_empty(), "{origins}");
    }
}

#[test]
fn an_association_allows_its_own_origins() {
    let server = Server::start_with(&[("cors_origins", "")]);
    let admin = |method: &str, path: &str, body: &Value| {
        let target = format!("/admin/associations{path}");
        let reply = server.ask_admin(server.operator_token(), method, &target, body);
        assert!(matches!(reply.status, 200 | 201), "{}", reply.text());
        reply.json()
    };
    let ask = |token: &str, method: &str, origin: &str| {
        let fields = [("Origin", origin), ("Access-Control-Request-Method", "POST")];
        server.request(token, method, "/api/list/files", &fields, b"")
    };
    assert_eq!(allowed(&ask("", "OPTIONS", APP)), None);
    let own = format!("/{}", server.keys()[0]);
    admin("PATCH", &own, &json!({"corsOrigins": [APP]}));
    assert_eq!(admin("GET", &own, &Value::Null)["corsOrigins"], json!([APP]));
    let other = "https://other.example.com";
    let second = admin("POST", "", &json!({"name": "second"}));
    let second = format!("/{}", second["associationKey"].as_str().unwrap());
    admin("PATCH", &second, &json!({"corsOrigins": [other]}));
    for (origin, preflight, response) in [
        (APP, Some(APP), Some(APP)),
        // A preflight does not say which association it is for.
        (other, Some(other), None),
        ("https://evil.example.com", None, None),
    ] {
        let reply = ask("", "OPTIONS", origin);
        assert_eq!((reply.status, allowed(&reply)), (204, preflight), "{origin}");
        let reply = ask(&server.token, "POST", origin);
        assert_eq!((reply.status, allowed(&reply)), (200, response), "{origin}");
        assert_eq!(reply.field("vary"), Some("Origin"), "{origin}");
        assert_eq!(reply.field("access-control-allow-credentials"), None);
        let reply = ask("", "POST", origin);
        assert_eq!((reply.status, allowed(&reply)), (401, preflight), "{origin}");
    }
    admin("PATCH", &own, &json!({"corsOrigins": []}));
    assert_eq!(allowed(&ask(&server.token, "POST", APP)), None);
}
