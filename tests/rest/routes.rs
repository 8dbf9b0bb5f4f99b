//! Tests that apply to all routes.

use filegrid_harness::{Response, Server, form};
use serde_json::{Value, json};

use crate::rest::forge::Forge;

const JSON: &str = "application/json";
const FORM: &str = "application/x-www-form-urlencoded";

/// Route with requests that succeed when repeated.
struct Route {
    path: &'static str,
    query: String,
    allow: &'static str,
    /// Needed scopes, separated by a space.
    scope: &'static str,
    /// Content type and content of valid bodies.
    bodies: Vec<(&'static str, String)>,
}

impl Route {
    fn json_and_form(path: &'static str, scope: &'static str, json: &Value, form: &str) -> Self {
        Self {
            path,
            query: String::new(),
            allow: "POST",
            scope,
            bodies: vec![(JSON, json.to_string()), (FORM, form.to_owned())],
        }
    }

    /// Returns a route that needs no token and has one response.
    fn open(path: &'static str) -> Self {
        Self {
            path,
            query: String::new(),
            allow: "GET, HEAD",
            scope: "",
            bodies: vec![("", String::new())],
        }
    }

    fn download(path: &'static str, query: String) -> Self {
        Self {
            path,
            query,
            allow: "GET, HEAD, POST",
            scope: "file.read",
            bodies: vec![("", String::new())],
        }
    }

    /// Sends a request with a body. `slash` is appended to the path.
    fn call(
        &self,
        server: &Server,
        token: &str,
        method: &str,
        slash: &str,
        body: &(&str, String),
    ) -> Response {
        let target = format!("{}{slash}{}", self.path, self.query);
        let kind = [("Content-Type", body.0)];
        let fields = if body.0.is_empty() { &kind[..0] } else { &kind };
        server.request(token, method, &target, fields, body.1.as_bytes())
    }
}

/// Returns all routes, for a server with the files `/d/f`, `/d/g` and `/m`.
fn routes(server: &Server) -> Vec<Route> {
    server.put("/d/f", b"1");
    server.put("/d/g", b"2");
    server.put("/m", b"3");
    server.add_account("anna", "secret", "/", "RO");
    let id = server.call("/api/download/prepare", json!({"Filelist": ["/d"]}))["rslt"].clone();
    let [association, access, secret] = server.keys() else {
        panic!()
    };
    let there_and_back = json!({"Movelist": [{"from": "/m", "to": "/n"}, {"from": "/n", "to": "/m"}]});
    let params = json!({"Params": "/d"});
    vec![
        Route::json_and_form(
            "/apiaccess/auth",
            "",
            &json!({"AssociationKey": association, "AccessKey": access, "SecretKey": secret}),
            &format!("AssociationKey={association}&AccessKey={access}&SecretKey={secret}"),
        ),
        Route::json_and_form(
            "/apiaccess/login",
            "",
            &json!({"username": "anna", "password": "secret"}),
            "username=anna&password=secret&session=",
        ),
        Route::open("/.well-known/jwks.json"),
        Route::open("/openapi.json"),
        Route::open("/docs"),
        Route {
            path: "/api/upload",
            query: String::new(),
            allow: "POST",
            scope: "file.create",
            bodies: vec![(
                "multipart/form-data; boundary=b0",
                String::from_utf8(form(&[("f", "up", b"4")], None)).unwrap(),
            )],
        },
        Route::download("/api/download/single", "?path=/d/f".to_owned()),
        Route::json_and_form(
            "/api/download/prepare",
            "file.read",
            &json!({"Filelist": ["/d", "/m"]}),
            "Filelist[]=%2Fd&Filelist[]=%2Fm",
        ),
        Route::download("/api/download/multi", format!("?id={}", id.as_str().unwrap())),
        Route::json_and_form("/api/list/files", "file.list", &params, "Params=%2Fd"),
        Route::json_and_form("/api/list/dirs", "file.list", &params, "Params=%2Fd"),
        Route::json_and_form(
            "/api/list/entries",
            "file.list",
            &json!({"path": "/d", "limit": 1, "descending": true, "match": "*"}),
            "path=%2Fd&limit=1&descending=true&match=*",
        ),
        Route::json_and_form("/api/list/tree", "file.list", &params, "Params=%2Fd&Limit=9"),
        Route {
            path: "/events",
            query: String::new(),
            allow: "GET, HEAD",
            scope: "event.read",
            bodies: vec![("", String::new())],
        },
        Route::json_and_form(
            "/api/mkdir",
            "file.create",
            &json!({"Params": "/made/it"}),
            "Params=made/it",
        ),
        Route::json_and_form(
            "/api/move",
            "file.rename",
            &there_and_back,
            "Movelist[0][from]=/m&Movelist[0][to]=/n&Movelist[1][from]=/n&Movelist[1][to]=/m",
        ),
        Route {
            path: "/api/copy",
            query: String::new(),
            allow: "POST",
            scope: "file.create file.read",
            bodies: vec![(JSON, json!({"Copylist": []}).to_string())],
        },
        Route::json_and_form(
            "/api/delete",
            "file.delete",
            &json!({"Filelist[]": ["/nope"]}),
            "Filelist=/nope&Filelist[]=/nope",
        ),
    ]
}

#[test]
#[ignore = "slow"]
fn every_route_answers_json_and_forms_with_and_without_a_slash() {
    let server = Server::start();
    for route in routes(&server) {
        for method in route.allow.split(", ") {
            for (body, slash) in route.bodies.iter().flat_map(|body| [(body, ""), (body, "/")]) {
                let token = if route.scope.is_empty() { "" } else { &server.token };
                let reply = route.call(&server, token, method, slash, body);
                assert_eq!(
                    reply.status,
                    200,
                    "{method} {}{slash} {body:?}: {}",
                    route.path,
                    reply.text()
                );
                let changes = matches!(
                    route.path,
                    "/api/upload" | "/api/mkdir" | "/api/move" | "/api/copy" | "/api/delete"
                );
                assert_eq!(reply.field("filegrid-event").is_some(), changes, "{}", route.path);
                if changes {
                    assert_eq!(reply.json(), json!({"rslt": "OK"}), "{}", route.path);
                }
            }
        }
    }
    assert_eq!(
        server.tree(),
        ["/", "/d", "/d/f", "/d/g", "/m", "/made", "/made/it", "/up"]
    );
}

#[test]
#[ignore = "slow"]
fn every_route_demands_a_token_and_its_scope() {
    const SCOPES: [&str; 6] = [
        "file.create",
        "file.read",
        "file.list",
        "file.rename",
        "file.delete",
        "edge",
    ];
    let server = Server::start();
    // The rights are those that the token and the registry both grant. The first user has all scopes except
    // `edge`.
    let forge = Forge::of(&server);
    for route in routes(&server).iter().filter(|route| !route.scope.is_empty()) {
        // A response to HEAD has no text to check.
        let mut methods = route.allow.rsplit(", ");
        let method = methods.find(|method| *method != "HEAD").unwrap();
        let body = &route.bodies[0];
        let refused = route.call(&server, "", method, "", body);
        refused.is_problem(401);
        assert_eq!(
            refused.field("www-authenticate"),
            Some("Bearer"),
            "{}",
            route.path
        );
        let others: Vec<_> = SCOPES
            .iter()
            .copied()
            .filter(|scope| !route.scope.contains(scope))
            .collect();
        let refused = route.call(&server, &forge.scoped(&others.join(" ")), method, "", body);
        refused.is_problem(403);
        let detail = refused.json()["detail"].as_str().unwrap().to_owned();
        let scope = route.scope.split(' ').next().unwrap();
        assert!(detail.contains(scope), "{}: {detail}", route.path);
        assert!(
            !others.iter().any(|other| detail.contains(other)),
            "{}: {detail}",
            route.path
        );
        let allowed = route.call(&server, &forge.scoped(route.scope), method, "", body);
        assert_eq!(allowed.status, 200, "{}: {}", route.path, allowed.text());
    }
}

#[test]
#[ignore = "slow"]
fn every_route_names_the_methods_it_has() {
    let server = Server::start();
    for route in routes(&server) {
        for method in ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "TRACE", "get"] {
            if route.allow.split(", ").any(|allowed| allowed == method) {
                continue;
            }
            let refused = route.call(&server, &server.token, method, "", &("", String::new()));
            assert_eq!(refused.status, 405, "{method} {}", route.path);
            assert_eq!(
                refused.field("allow"),
                Some(route.allow),
                "{method} {}",
                route.path
            );
            if method != "HEAD" {
                refused.is_problem(405);
            }
        }
    }
    for path in [
        "/api",
        "/api/",
        "/api/uploadsx",
        "/api/upload//",
        "/api/upload/x",
        "/API/upload",
    ] {
        server
            .request(&server.token, "POST", path, &[], b"")
            .is_problem(404);
    }
}

#[test]
#[ignore = "slow"]
fn every_route_names_an_unknown_field() {
    let server = Server::start();
    for route in routes(&server) {
        for (kind, body) in &route.bodies {
            let body = match *kind {
                JSON => body.replacen('{', r#"{"Colour":"red","#, 1),
                FORM => format!("{body}&Colour=red"),
                _ => continue,
            };
            let refused = route.call(&server, &server.token, "POST", "", &(kind, body));
            refused.is_problem(400);
            assert!(
                refused.text().contains("Colour"),
                "{}: {}",
                route.path,
                refused.text()
            );
        }
    }
    let inside = json!({"Movelist": [{"from": "/m", "to": "/n", "Colour": 1}]});
    let refused = server.json(&server.token, "/api/move", &inside);
    refused.is_problem(400);
    assert!(refused.text().contains("Colour"));
    for meta in [
        json!({"files": [], "Colour": 1}),
        json!({"files": [{"field": "f", "path": "/", "Colour": 1}]}),
    ] {
        let refused = server.upload(&[("f", "new", b"1")], Some(meta));
        refused.is_problem(400);
        assert!(refused.text().contains("Colour"));
    }
    assert!(!server.tree().contains(&"/new".to_owned()));
}

#[test]
#[ignore = "slow"]
fn every_route_accepts_names_in_any_case() {
    let server = Server::start();
    for route in routes(&server) {
        for (kind, body) in route
            .bodies
            .iter()
            .filter(|(kind, _)| [JSON, FORM].contains(kind))
        {
            for (name, other) in [
                ("\"F", "\"f"),
                ("\"f", "\"F"),
                ("Params", "PARAMS"),
                ("[from]", "[From]"),
            ] {
                let body = body.replace(name, other);
                let token = if route.scope.is_empty() { "" } else { &server.token };
                let reply = route.call(&server, token, "POST", "", &(kind, body.clone()));
                assert_eq!(reply.status, 200, "{} {body}: {}", route.path, reply.text());
            }
        }
    }
    let twice = json!({"Params": "/d", "params": "/d"});
    server.json(&server.token, "/api/mkdir", &twice).is_problem(400);
}

#[test]
fn bodies_that_are_no_request_are_refused() {
    let server = Server::start();
    server.put("/kept", b"1");
    let send = |target: &str, kind: &str, body: &str| {
        let fields = [("Content-Type", kind)];
        server.request(&server.token, "POST", target, &fields, body.as_bytes())
    };
    for (target, body) in [
        ("/api/delete", "{\"Filelist\":[\"/kept\"]"),
        ("/api/delete", "{\"Filelist\":[\"/kept\"]} more"),
        ("/api/delete", "{\"Filelist\":[\"/kept\"],\"Filelist\":[]}"),
        ("/api/delete", "{\"Filelist\":[\"/kept\"],\"Filelist[]\":[]}"),
        ("/api/delete", "{\"Filelist\":\"/kept\"}"),
        ("/api/delete", "{\"Filelist\":[null,\"/kept\"]}"),
        ("/api/delete", "[[\"/kept\"]]"),
        ("/api/delete", "\"/kept\""),
        ("/api/delete", "{}"),
        ("/api/delete", ""),
        ("/api/move", "{\"Movelist\":[{\"from\":\"/kept\"}]}"),
        ("/api/move", "{\"Movelist\":{\"from\":\"/kept\",\"to\":\"/x\"}}"),
        ("/api/mkdir", "[\"/made\"]"),
        ("/api/mkdir", "{\"Params\":1}"),
        ("/api/list/tree", "{\"Limit\":0}"),
        ("/api/list/tree", "{\"Limit\":-1}"),
        ("/api/list/tree", "{\"Limit\":\"many\"}"),
        ("/api/download/prepare", "{\"Filelist\":[]}"),
        ("/apiaccess/auth", "[\"a\",\"b\",\"c\"]"),
        (
            "/apiaccess/auth",
            "{\"AssociationKey\":1,\"AccessKey\":\"b\",\"SecretKey\":\"c\"}",
        ),
        ("/apiaccess/auth", ""),
    ] {
        let reply = send(target, JSON, body);
        assert_eq!(reply.status, 400, "{target} {body}: {}", reply.text());
        reply.is_problem(400);
    }
    for (target, body) in [
        ("/api/mkdir", "Params=/a&Params=/b"),
        ("/api/move", "Movelist=/kept"),
        ("/api/move", "Movelist[0][from]=/kept&Movelist[1][to]=/x"),
        // The default content type of curl -d.
        ("/api/delete", "{\"Filelist\":[\"/kept\"]}"),
    ] {
        let reply = send(target, FORM, body);
        assert_eq!(reply.status, 400, "{target} {body}: {}", reply.text());
    }
    assert_eq!(server.tree(), ["/", "/kept"]);
    // An empty body has no fields, and `Params` is optional.
    assert_eq!(send("/api/list/files", "", "").json()[0]["name"], "kept");
    assert_eq!(
        send("/api/list/files", "application/json; charset=utf-8", "{}").status,
        200
    );
}
