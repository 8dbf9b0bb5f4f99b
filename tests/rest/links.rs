//! Tests of signed links.

use std::thread;

use filegrid_harness::tus::url_of;
use filegrid_harness::{Connection, Response, Server, form, poll_for, random_bytes, request, until};
use serde_json::{Value, json};

const FORM: (&str, &str) = ("Content-Type", "multipart/form-data; boundary=b0");
const TUS: (&str, &str) = ("Tus-Resumable", "1.0.0");
const ORIGIN: (&str, &str) = ("Origin", "https://other.example.com");

/// Link under test.
struct Link {
    id: String,
    /// Path of its URL.
    path: String,
}

impl Link {
    #[track_caller]
    fn create(server: &Server, body: &Value) -> Self {
        Self::create_as(server, &server.token, body)
    }

    #[track_caller]
    fn create_as(server: &Server, token: &str, body: &Value) -> Self {
        let created = server.json(token, "/api/links", body);
        assert_eq!(created.status, 201, "{}", created.text());
        assert_eq!(created.field("cache-control"), Some("no-store"));
        let created = created.json();
        let url = created["url"].as_str().unwrap();
        Self {
            id: created["id"].as_str().unwrap().to_owned(),
            path: url.strip_prefix("http://localhost").unwrap().to_owned(),
        }
    }

    /// Creates a link for an upload to `/in`.
    #[track_caller]
    fn to_upload(server: &Server, name: Option<&str>, max_bytes: Option<u64>) -> Self {
        let body = json!({"method": "upload", "paths": ["/in"], "fileName": name, "maxBytes": max_bytes});
        Self::create(server, &body)
    }

    /// Sends a request to the URL, without a token.
    fn send(&self, server: &Server, method: &str, fields: &[(&str, &str)], body: &[u8]) -> Response {
        server.request("", method, &self.path, fields, body)
    }

    fn get(&self, server: &Server) -> Response {
        self.send(server, "GET", &[], b"")
    }

    fn put(&self, server: &Server, body: &[u8]) -> Response {
        self.send(server, "PUT", &[], body)
    }

    /// Uploads a file in a form.
    fn post(&self, server: &Server, name: &str, body: &[u8]) -> Response {
        self.send(server, "POST", &[FORM], &form(&[("file", name, body)], None))
    }

    /// Begins an upload by tus of a file named `c`.
    fn begin(&self, server: &Server, length: &str) -> Response {
        let name = ("Upload-Metadata", "filename Yw==");
        self.send(
            server,
            "POST",
            &[TUS, ORIGIN, name, ("Upload-Length", length)],
            b"",
        )
    }

    fn revoke(&self, server: &Server, token: &str) -> Response {
        server.request(token, "DELETE", &format!("/api/links/{}", self.id), &[], b"")
    }
}

#[test]
fn a_download_needs_no_token_and_works_from_any_origin() {
    let server = Server::start_with(&[("cors_origins", "")]);
    let bytes = random_bytes(200_000, 1);
    server.put("/d/clip.mp4", &bytes);
    let link = Link::create(&server, &json!({"method": "download", "paths": ["/d/clip.mp4"]}));
    let whole = link.send(&server, "GET", &[ORIGIN], b"");
    assert!(whole.status == 200 && whole.body == bytes, "{}", whole.status);
    for (name, value) in [
        ("access-control-allow-origin", ORIGIN.1),
        ("cache-control", "no-store"),
        ("referrer-policy", "no-referrer"),
        ("content-type", "video/mp4"),
        ("content-disposition", "inline; filename=\"clip.mp4\""),
    ] {
        assert_eq!(whole.field(name), Some(value), "{name}");
    }
    let part = link.send(&server, "GET", &[("Range", "bytes=100000-")], b"");
    assert!(
        part.status == 206 && part.body == bytes[100_000..],
        "{}",
        part.status
    );
    assert_eq!(link.send(&server, "HEAD", &[], b"").status, 200);
    assert_eq!(link.put(&server, b"new").field("allow"), Some("GET, HEAD"));
    let renamed = json!({"method": "download", "paths": ["/d/clip.mp4"], "fileName": "a b.mp4"});
    let renamed = Link::create(&server, &renamed).get(&server);
    assert_eq!(
        renamed.field("content-disposition"),
        Some("inline; filename=\"a b.mp4\"")
    );
    let missing = Link::create(&server, &json!({"method": "download", "paths": ["/d/none"]})).get(&server);
    missing.is_problem(404);
    assert!(!missing.text().contains("/d/"), "{}", missing.text());
}

#[test]
fn an_archive_can_be_continued_and_is_new_for_each_download() {
    let server = Server::start();
    server.put("/d/a", &random_bytes(5000, 1));
    let link = Link::create(
        &server,
        &json!({"method": "zip", "paths": ["/d"], "fileName": "all.zip"}),
    );
    let first = link.get(&server);
    assert!(first.body.starts_with(b"PK\x03\x04"), "{}", first.text());
    assert_eq!(
        first.field("content-disposition"),
        Some("attachment; filename=\"all.zip\"")
    );
    server.put("/d/b", &random_bytes(5000, 2));
    let rest = link.send(&server, "GET", &[("Range", "bytes=1000-")], b"");
    assert!(
        rest.status == 206 && rest.body == first.body[1000..],
        "{}",
        rest.status
    );
    assert!(link.get(&server).body.len() > first.body.len() + 5000);
}

#[test]
fn each_kind_of_upload_stores_one_new_file() {
    let server = Server::start();
    let link = Link::to_upload(&server, Some("a"), None);
    let stored = link.put(&server, b"by PUT");
    assert_eq!(stored.status, 200, "{}", stored.text());
    assert!(stored.field("filegrid-event").is_some());
    link.put(&server, b"again").is_problem(410);
    // A refused upload does not use up the link.
    let link = Link::to_upload(&server, None, None);
    link.put(&server, b"without a name").is_problem(400);
    link.post(&server, "a", b"new").is_problem(409);
    let two = form(&[("f", "x", b"1"), ("f", "y", b"2")], None);
    link.send(&server, "POST", &[FORM], &two).is_problem(400);
    assert_eq!(link.post(&server, "b", b"by form").status, 200);
    link.post(&server, "x", b"again").is_problem(410);
    Link::to_upload(&server, Some("a"), None)
        .put(&server, b"new")
        .is_problem(409);
    let link = Link::to_upload(&server, None, None);
    let [former, begun] = [(); 2].map(|()| {
        let begun = link.begin(&server, "6");
        assert_eq!(begun.status, 201, "{}", begun.text());
        assert_eq!(begun.field("access-control-allow-origin"), Some(ORIGIN.1));
        url_of(&begun)
    });
    let append = |url: &str| {
        let fields = [
            TUS,
            ORIGIN,
            ("Upload-Offset", "0"),
            ("Content-Type", "application/offset+octet-stream"),
        ];
        server.request("", "PATCH", url, &fields, b"by tus")
    };
    // A link has one unfinished upload at most.
    append(&former).is_problem(410);
    let stored = append(&begun);
    assert_eq!(stored.status, 204);
    assert_eq!(stored.field("access-control-allow-origin"), Some(ORIGIN.1));
    link.begin(&server, "6").is_problem(410);
    for (path, text) in [("/in/a", "by PUT"), ("/in/b", "by form"), ("/in/c", "by tus")] {
        assert_eq!(server.get(path).text(), text);
    }
    assert_eq!(server.tree().len(), 5);
}

#[test]
fn a_form_is_not_stored_as_the_body_of_a_put() {
    let server = Server::start();
    let body = form(&[("file", "a", b"1")], None);
    let link = Link::to_upload(&server, Some("a"), None);
    link.send(&server, "PUT", &[FORM], &body).is_problem(415);
    let share = server
        .json(
            &server.token,
            "/shares",
            &json!({"paths": ["/in"], "access": "upload"}),
        )
        .json();
    let share = share["url"]
        .as_str()
        .unwrap()
        .strip_prefix("http://localhost")
        .unwrap();
    server
        .request("", "PUT", &format!("{share}/a"), &[FORM], &body)
        .is_problem(415);
    assert_eq!(link.put(&server, b"1").status, 200);
    // For WebDAV it is the type of the file.
    let stored = server.request(&server.token, "PUT", "/dav/form", &[FORM], &body);
    assert_eq!((stored.status, server.get("/form").body), (201, body));
}

#[test]
fn a_file_may_not_be_longer_than_its_link_allows() {
    let server = Server::start();
    let link = Link::to_upload(&server, Some("a"), Some(200_000));
    let long = random_bytes(200_001, 1);
    link.put(&server, &long).is_problem(413);
    link.post(&server, "x", &long).is_problem(413);
    link.begin(&server, "200001").is_problem(413);
    let chunked = [("Transfer-Encoding", "chunked")];
    let body = [
        format!("{:x}\r\n", long.len()).as_bytes(),
        &long,
        b"\r\n0\r\n\r\n",
    ]
    .concat();
    let mut connection = server.connect();
    let head = format!(
        "PUT {} HTTP/1.1\r\nHost: localhost\r\n{}: {}\r\n\r\n",
        link.path, chunked[0].0, chunked[0].1
    );
    connection.send(&[head.as_bytes(), &body].concat());
    connection.reply("PUT").is_problem(413);
    assert_eq!(link.put(&server, &long[1..]).status, 200);
}

#[test]
fn uploads_in_progress_hold_at_most_three_times_the_maximum() {
    let server = Server::start();
    let (link, bytes) = (
        Link::to_upload(&server, None, Some(300_000)),
        random_bytes(300_000, 1),
    );
    let whole = request(
        "",
        "POST",
        &link.path,
        &[FORM],
        &form(&[("file", "a", &bytes)], None),
    );
    let (most, rest) = whole.split_at(whole.len() - 1000);
    let mut connections: Vec<_> = (0..4).map(|_| server.connect()).collect();
    connections
        .iter_mut()
        .for_each(|connection| connection.send(most));
    let find_refused = || connections.iter().position(Connection::has_input);
    let refused = poll_for(find_refused, Option::is_some).unwrap();
    connections.swap_remove(refused).reply("POST").is_problem(413);
    let finish = |mut connection: Connection| {
        if !connection.has_input() {
            connection.send(rest);
        }
        connection.reply("POST").status
    };
    let statuses: Vec<_> = connections.into_iter().map(finish).collect();
    assert_eq!(
        statuses.iter().filter(|status| **status == 200).count(),
        1,
        "{statuses:?}"
    );
}

#[test]
fn one_of_many_parallel_uploads_succeeds() {
    let server = Server::start();
    let link = Link::to_upload(&server, None, None);
    let statuses: Vec<u16> = thread::scope(|scope| {
        let (server, link) = (&server, &link);
        let upload = |number: usize| {
            let name = number.to_string();
            scope.spawn(move || link.post(server, &name, b"x").status)
        };
        let uploads: Vec<_> = (0..16).map(upload).collect();
        uploads.into_iter().map(|upload| upload.join().unwrap()).collect()
    });
    let count = |status: u16| statuses.iter().filter(|found| **found == status).count();
    assert_eq!((count(200), count(410)), (1, 15), "{statuses:?}");
    assert_eq!(server.tree().len(), 3);
}

#[test]
#[ignore = "slow"]
fn links_end_in_time_by_revocation_and_with_their_creator() {
    let mut server = Server::start();
    server.put("/a/f", b"1");
    let download = json!({"method": "download", "paths": ["/a/f"]});
    let [kept, revoked] = [(); 2].map(|()| Link::create(&server, &download));
    let stranger = server.user("link.create", "/b");
    revoked.revoke(&server, &stranger).is_problem(404);
    assert_eq!(revoked.get(&server).status, 200);
    for _ in 0..2 {
        assert_eq!(revoked.revoke(&server, &server.token).status, 204);
        revoked.get(&server).is_problem(410);
    }
    let used = Link::to_upload(&server, Some("used"), None);
    assert_eq!(used.put(&server, b"1").status, 200);
    let short = json!({"method": "download", "paths": ["/a/f"], "expiresIn": 1});
    let short = Link::create(&server, &short);
    until(410, || short.get(&server));
    let created = server.run(&["add-user", "--scopes", "link.create file.read", "--root", "/a"]);
    let keys: Vec<_> = created
        .lines()
        .map(|line| line.split_once(": ").unwrap().1.to_owned())
        .collect();
    let own = json!({"method": "download", "paths": ["/f"]});
    let own = Link::create_as(&server, &server.login(&keys), &own);
    assert_eq!(own.get(&server).text(), "1");
    let user = format!("/admin/associations/{}/users/{}", keys[0], keys[1]);
    for (scopes, status) in [("file.read", 403), ("link.create file.read", 200)] {
        server.ask_admin(
            server.operator_token(),
            "PATCH",
            &user,
            &json!({"scopes": scopes}),
        );
        until(status, || own.get(&server));
    }
    let deleted = server.ask_admin(server.operator_token(), "DELETE", &user, &Value::Null);
    assert!(matches!(deleted.status, 200 | 204), "{}", deleted.text());
    until(403, || own.get(&server));
    server.kill_and_restart();
    assert_eq!(kept.get(&server).text(), "1");
    revoked.get(&server).is_problem(410);
    used.put(&server, b"2").is_problem(410);
}

#[test]
fn a_link_needs_the_rights_that_it_gives() {
    let server = Server::start_with(&[("external_url", "https://files.example.com/")]);
    let create = |token: &str, body: Value| server.json(token, "/api/links", &body);
    let download = json!({"method": "download", "paths": ["/f"]});
    let created = create(&server.token, download.clone()).json();
    let url = created["url"].as_str().unwrap();
    assert!(url.starts_with("https://files.example.com/l/"), "{url}");
    create(&server.user("file.read", "/"), download).is_problem(403);
    let reader = server.user("link.create file.read", "/");
    create(&reader, json!({"method": "upload", "paths": ["/"]})).is_problem(403);
    let long: Vec<_> = (0..100).map(|number| format!("/{number:0100}")).collect();
    create(&reader, json!({"method": "zip", "paths": long})).is_problem(413);
    for (method, fields) in [
        ("download", json!({"paths": []})),
        ("download", json!({"paths": ["/a", "/b"]})),
        ("download", json!({"paths": ["/a"], "maxBytes": 1})),
        ("zip", json!({"paths": ["/a"], "reference": "7"})),
        ("upload", json!({"paths": ["/a", "/b"]})),
        ("upload", json!({"paths": ["/a"], "expiresIn": 0})),
        ("upload", json!({"paths": ["/a"], "expiresIn": 604_801})),
        ("upload", json!({"paths": ["/a"], "fileName": "b/c"})),
        ("upload", json!({"paths": ["/../a"]})),
        ("upload", json!({"paths": ["/a"], "password": "x"})),
    ] {
        let mut body = fields.clone();
        body["method"] = method.into();
        create(&server.token, body).is_problem(400);
    }
}

#[test]
fn secrets_in_urls_are_not_logged() {
    let mut server = Server::start();
    server.put("/f", b"1");
    let link = Link::create(&server, &json!({"method": "download", "paths": ["/f"]}));
    let begun = Link::to_upload(&server, None, None).begin(&server, "6");
    let upload = &url_of(&begun);
    assert_eq!(link.get(&server).status, 200);
    for url in [link.path.as_str(), upload] {
        for (method, below, status) in [("GET", "/x", 404), ("DELETE", "/x", 404), ("GET", "?a=1", 0)] {
            let refused = server.request("", method, &format!("{url}{below}"), &[], b"");
            assert!(refused.status == status || status == 0, "{}", refused.text());
        }
    }
    server.stop_in_order();
    let log = server.log();
    assert!(log.contains("there is no route /l/"), "{log}");
    for url in [link.path.as_str(), upload] {
        let secret = url.rsplit('/').next().unwrap();
        assert!(secret.len() > 50 && !log.contains(secret), "{log}");
    }
}
