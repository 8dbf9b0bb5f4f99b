//! Tests of share links.

use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use filegrid_harness::tus::url_of;
use filegrid_harness::{Response, Server, form, poll_eq, random_bytes, until};
use serde_json::{Value, json};

const FORM: (&str, &str) = ("Content-Type", "multipart/form-data; boundary=b0");
const JSON: (&str, &str) = ("Content-Type", "application/json");
const TUS: (&str, &str) = ("Tus-Resumable", "1.0.0");
const BROWSER: (&str, &str) = ("Accept", "text/html,*/*;q=0.8");
const HTML: &str = "text/html; charset=utf-8";

/// Share link under test.
pub(super) struct Share {
    id: String,
    /// Path of its URL.
    pub(super) path: String,
}

impl Share {
    #[track_caller]
    pub(super) fn create(server: &Server, body: &Value) -> Self {
        Self::create_as(server, &server.token, body)
    }

    #[track_caller]
    pub(super) fn create_as(server: &Server, token: &str, body: &Value) -> Self {
        let created = server.json(token, "/shares", body);
        assert_eq!(created.status, 201, "{}", created.text());
        let created = created.json();
        let url = created["url"].as_str().unwrap();
        Self {
            id: created["id"].as_str().unwrap().to_owned(),
            path: url.strip_prefix("http://localhost").unwrap().to_owned(),
        }
    }

    /// Sends a request to the URL, or to one below it.
    pub(super) fn send(
        &self,
        server: &Server,
        method: &str,
        below: &str,
        fields: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        server.request("", method, &format!("{}{below}", self.path), fields, body)
    }

    pub(super) fn get(&self, server: &Server, below: &str) -> Response {
        self.send(server, "GET", below, &[], b"")
    }

    /// Uploads files in a form.
    fn post(&self, server: &Server, files: &[(&str, &str, &[u8])]) -> Response {
        self.send(server, "POST", "", &[FORM], &form(files, None))
    }

    pub(super) fn change(&self, server: &Server, body: &Value) -> Response {
        let target = format!("/shares/{}", self.id);
        server.request(
            &server.token,
            "PATCH",
            &target,
            &[JSON],
            body.to_string().as_bytes(),
        )
    }

    pub(super) fn status(&self, server: &Server) -> Value {
        self.show(server)["status"].clone()
    }

    pub(super) fn show(&self, server: &Server) -> Value {
        let target = format!("/shares/{}", self.id);
        server.request(&server.token, "GET", &target, &[], b"").json()
    }
}

pub(super) fn names(listed: &Response) -> Vec<String> {
    assert_eq!(listed.status, 200, "{}", listed.text());
    let listed = listed.json();
    let items = listed["items"].as_array().unwrap().iter();
    items
        .map(|item| item["name"].as_str().unwrap().to_owned())
        .collect()
}

/// Makes eight requests at once, and returns their statuses, sorted.
fn in_parallel(request: impl Fn() -> u16 + Sync) -> Vec<u16> {
    let request = &request;
    let mut statuses: Vec<_> = thread::scope(|scope| {
        let all: Vec<_> = (0..8).map(|_| scope.spawn(request)).collect();
        all.into_iter().map(|one| one.join().unwrap()).collect()
    });
    statuses.sort_unstable();
    statuses
}

fn no_brand() -> Value {
    json!({"name": null, "logo": null})
}

#[test]
fn programs_get_the_file_and_browsers_a_page() {
    let server = Server::start();
    server.put("/d/report.txt", b"hello");
    let share = Share::create(&server, &json!({"paths": ["/d/report.txt"]}));
    assert_eq!(share.path.len(), "/s/".len() + 22, "{}", share.path);
    let file = share.get(&server, "");
    assert_eq!((file.status, file.text().as_str()), (200, "hello"));
    for (name, value) in [
        ("cache-control", "no-store"),
        ("referrer-policy", "no-referrer"),
        ("content-disposition", "inline; filename=\"report.txt\""),
    ] {
        assert_eq!(file.field(name), Some(value), "{name}");
    }
    // Social networks and newsletters add parameters of their own.
    assert_eq!(share.get(&server, "?fbclid=x&utm_source=mail").text(), "hello");
    let compressed = share.send(&server, "POST", "", &[("Content-Encoding", "gzip")], b"x");
    compressed.is_problem(415);
    let page = share.send(&server, "GET", "", &[BROWSER], b"");
    assert_eq!(page.status, 200);
    assert_eq!(page.field("content-type"), Some(HTML));
    assert_eq!(page.field("referrer-policy"), Some("no-referrer"));
    assert!(!page.text().contains("report"), "{}", page.text());
    assert_eq!(names(&share.get(&server, "/entries")), ["report.txt"]);
    let facts = share.get(&server, "/info").json();
    assert_eq!(
        facts,
        json!({"needsPassword": false, "access": "read", "name": "report.txt", "brand": no_brand()})
    );
    // The page tells people that a link does not work.
    let wrong = format!("{}x", &share.path[..share.path.len() - 1]);
    for (accept, kind) in [("*/*", "application/problem+json"), (BROWSER.1, HTML)] {
        let missing = server.request("", "GET", &wrong, &[("Accept", accept)], b"");
        assert_eq!((missing.status, missing.field("content-type")), (404, Some(kind)));
    }
}

#[test]
fn visitors_see_what_is_shared_and_nothing_else() {
    let server = Server::start();
    for path in ["/d/a.txt", "/d/sub/b.txt", "/other/c.txt", "/secret"] {
        server.put(path, path.as_bytes());
    }
    let directory = Share::create(&server, &json!({"paths": ["/d"]}));
    assert_eq!(names(&directory.get(&server, "/entries")), ["a.txt", "sub"]);
    assert_eq!(names(&directory.get(&server, "/entries?path=/sub")), ["b.txt"]);
    assert_eq!(
        directory.get(&server, "/files?path=/sub/b.txt").text(),
        "/d/sub/b.txt"
    );
    let archive = directory.get(&server, "");
    assert_eq!(
        archive.field("content-disposition"),
        Some("attachment; filename=\"d.zip\"")
    );
    let has = |name: &[u8]| archive.body.windows(name.len()).any(|window| window == name);
    assert!(archive.body.starts_with(b"PK") && has(b"sub/b.txt") && !has(b"secret"));
    let several = Share::create(&server, &json!({"paths": ["/d/sub", "/other/c.txt"]}));
    assert_eq!(names(&several.get(&server, "/entries")), ["sub", "c.txt"]);
    assert_eq!(names(&several.get(&server, "/entries?path=sub")), ["b.txt"]);
    assert_eq!(several.get(&server, "/files?path=c.txt").text(), "/other/c.txt");
    let both = several.get(&server, "/files?path=c.txt&path=sub");
    assert_eq!(both.field("content-type"), Some("application/zip"));
    // An archive with a path outside would contain the file.
    for share in [&directory, &several] {
        for path in [
            "/../secret",
            "..%2Fsecret",
            "/secret",
            "/sub/../../secret",
            "a.txt/x",
        ] {
            for route in ["files", "entries"] {
                let refused = share.get(&server, &format!("/{route}?path={path}"));
                assert!(
                    matches!(refused.status, 400 | 404 | 409),
                    "{route} {path}: {}",
                    refused.status
                );
                assert!(!refused.text().contains("/d"), "{}", refused.text());
            }
        }
    }
    share_takes_no_files(&server, &directory);
}

fn share_takes_no_files(server: &Server, share: &Share) {
    share.post(server, &[("f", "x", b"1")]).is_problem(403);
    share.send(server, "PUT", "/x", &[], b"1").is_problem(403);
}

#[test]
fn a_shared_page_cannot_run_scripts() {
    let server = Server::start();
    server.put("/d/evil.html", b"<script>alert(1)</script>");
    server.put("/d/evil.svg", b"<svg xmlns='http://www.w3.org/2000/svg'/>");
    let share = Share::create(&server, &json!({"paths": ["/d"]}));
    for name in ["evil.html", "evil.svg"] {
        let file = share.send(&server, "GET", &format!("/files?path={name}"), &[BROWSER], b"");
        let policy = file.field("content-security-policy").unwrap();
        assert!(policy.starts_with("sandbox"), "{policy}");
        assert_eq!(file.field("x-content-type-options"), Some("nosniff"));
    }
}

#[test]
#[ignore = "slow"]
fn a_password_protects_everything_and_guesses_are_slowed_down() {
    let server = Server::start();
    server.put("/f", b"1");
    let share = Share::create(&server, &json!({"paths": ["/f"], "password": "open sesame"}));
    let basic = |password: &str| format!("Basic {}", STANDARD.encode(format!("any:{password}")));
    let locked = share.get(&server, "");
    locked.is_problem(401);
    let challenge = locked.field("www-authenticate").unwrap();
    assert!(challenge.starts_with("Basic "), "{challenge}");
    // A browser would ask for a name, so the page gets no such challenge.
    let fields = [("Accept", "application/json")];
    let locked = share.send(&server, "GET", "/entries", &fields, b"");
    assert_eq!(
        (locked.status, locked.field("www-authenticate")),
        (401, Some("Bearer"))
    );
    assert_eq!(
        share.get(&server, "/info").json(),
        json!({"needsPassword": true, "brand": no_brand()})
    );
    let right = basic("open sesame");
    let file = share.send(&server, "GET", "", &[("Authorization", &right)], b"");
    assert_eq!(file.text(), "1");
    let unlock = |password: &str| {
        let body = json!({"password": password}).to_string();
        share.send(&server, "POST", "/password", &[JSON], body.as_bytes())
    };
    let unlocked = unlock("open sesame");
    assert_eq!(unlocked.status, 204);
    let cookie = unlocked.field("set-cookie").unwrap();
    assert!(cookie.contains(&format!("; Path={}; ", share.path)), "{cookie}");
    assert!(cookie.contains("; HttpOnly; SameSite=Strict"), "{cookie}");
    let cookie = [("Cookie", cookie.split(';').next().unwrap())];
    assert_eq!(share.send(&server, "GET", "/files", &cookie, b"").text(), "1");
    // The cookie ends with the password.
    assert_eq!(share.change(&server, &json!({"password": "other"})).status, 200);
    let former = [cookie[0], BROWSER];
    let sent_back = share.send(&server, "GET", "/files", &former, b"");
    assert_eq!(
        (sent_back.status, sent_back.field("location")),
        (307, Some(share.path.as_str()))
    );
    let statuses: Vec<u16> = (0..8).map(|_| unlock("guess").status).collect();
    assert_eq!((statuses[0], statuses[7]), (401, 429), "{statuses:?}");
    assert_eq!(
        share.change(&server, &json!({"password": null})).json()["hasPassword"],
        false
    );
    assert_eq!(share.get(&server, "").text(), "1");
}

#[test]
fn an_upload_link_replaces_nothing_and_shows_nothing() {
    let server = Server::start();
    server.put("/in/a.txt", b"old");
    let share = Share::create(&server, &json!({"paths": ["/in"], "access": "upload"}));
    let sent = share.post(
        &server,
        &[("f", "a.txt", b"1"), ("g", "a.txt", b"2"), ("h", "b/c", b"3")],
    );
    assert_eq!((sent.status, sent.json()), (200, json!({"rslt": "OK"})));
    let put = share.send(&server, "PUT", "/a.txt", &[], b"4");
    assert_eq!((put.status, put.json()), (200, json!({"rslt": "OK"})));
    let metadata = ("Upload-Metadata", "filename YS50eHQ=");
    let begin = |length: &str| {
        let fields = [TUS, metadata, ("Upload-Length", length)];
        share.send(&server, "POST", "", &fields, b"")
    };
    let begun = begin("1");
    assert_eq!(begun.status, 201, "{}", begun.text());
    let fields = [
        TUS,
        ("Upload-Offset", "0"),
        ("Content-Type", "application/offset+octet-stream"),
    ];
    let last = server.request("", "PATCH", &url_of(&begun), &fields, b"5");
    assert_eq!(last.status, 204, "{}", last.text());
    for (path, text) in [
        ("/in/a.txt", "old"),
        ("/in/a%20(1).txt", "1"),
        ("/in/a%20(2).txt", "2"),
        ("/in/b/c", "3"),
        ("/in/a%20(3).txt", "4"),
        ("/in/a%20(4).txt", "5"),
    ] {
        assert_eq!(server.get(path).text(), text, "{path}");
    }
    for below in ["", "/files", "/files?path=a.txt", "/entries"] {
        share.get(&server, below).is_problem(403);
    }
    let facts = share.get(&server, "/info").json();
    assert_eq!((&facts["access"], facts.get("name")), (&json!("upload"), None));
    let status = share.status(&server);
    assert_eq!(
        (&status["uploads"], &status["uploadedBytes"]),
        (&json!(5), &json!(5))
    );
}

#[test]
fn uploads_end_at_the_limits_of_their_link() {
    let server = Server::start();
    let body = json!({"paths": ["/in"], "access": "both", "maxUploads": 3, "maxBytes": 200_000});
    let share = Share::create(&server, &body);
    let long = random_bytes(200_001, 1);
    share.post(&server, &[("f", "a", &long)]).is_problem(413);
    share.send(&server, "PUT", "/a", &[], &long).is_problem(413);
    assert_eq!(share.post(&server, &[("f", "a", &long[..150_000])]).status, 200);
    share
        .post(&server, &[("f", "b", &long[..60_000])])
        .is_problem(413);
    let fields = [
        TUS,
        ("Upload-Metadata", "filename Yg=="),
        ("Upload-Length", "60000"),
    ];
    share.send(&server, "POST", "", &fields, b"").is_problem(413);
    share
        .post(&server, &[("f", "b", b"1"), ("f", "c", b"1"), ("f", "d", b"1")])
        .is_problem(410);
    let statuses = in_parallel(|| share.post(&server, &[("f", "b", b"1")]).status);
    assert_eq!(statuses, [200, 200, 410, 410, 410, 410, 410, 410]);
    assert_eq!(names(&share.get(&server, "/entries")), ["a", "b", "b (1)"]);
}

#[test]
#[ignore = "slow"]
fn a_download_counts_once_and_previews_do_not() {
    let mut server = Server::start();
    let bytes = random_bytes(300_000, 1);
    server.put("/f", &bytes);
    let share = Share::create(&server, &json!({"paths": ["/f"], "maxDownloads": 3}));
    let downloads = |server: &Server| share.status(server)["downloads"].clone();
    let range = |range: &str| share.send(&server, "GET", "", &[("Range", range)], b"");
    assert_eq!(share.send(&server, "HEAD", "", &[], b"").status, 200);
    assert_eq!(share.send(&server, "GET", "", &[BROWSER], b"").status, 200);
    assert_eq!(range("bytes=0-32767").status, 206);
    // The server takes the preview back after its last byte.
    poll_eq!(downloads(&server), 0);
    assert_eq!(range("bytes=32768-199999").status, 206);
    assert_eq!(range("bytes=200000-").status, 206);
    assert_eq!(downloads(&server), 1);
    let statuses = in_parallel(|| share.get(&server, "").status);
    assert_eq!(statuses, [200, 200, 410, 410, 410, 410, 410, 410]);
    share.get(&server, "/info").is_problem(410);
    server.kill_and_restart();
    share.get(&server, "").is_problem(410);
    assert_eq!(share.change(&server, &json!({"maxDownloads": 4})).status, 200);
    assert!(share.get(&server, "").body == bytes);
}

#[test]
#[ignore = "slow"]
fn a_file_at_the_start_of_an_archive_counts_and_a_used_up_link_shows_nothing() {
    let server = Server::start();
    server.put("/d/ticket", &random_bytes(2000, 1));
    for name in ["/d/x", "/d/y"] {
        server.put(name, &[0; 30_000]);
    }
    let share = Share::create(&server, &json!({"paths": ["/d"], "maxDownloads": 1}));
    let start = |other: &str| {
        let below = format!("/files?path=ticket&path={other}");
        share.send(&server, "GET", &below, &[("Range", "bytes=0-2100")], b"")
    };
    assert_eq!(start("x").status, 206);
    start("y").is_problem(410);
    for below in ["", "/entries", "/info", "/files?path=x"] {
        share.get(&server, below).is_problem(410);
    }
    assert_eq!(share.send(&server, "HEAD", "/files?path=x", &[], b"").status, 410);
    assert_eq!(share.send(&server, "GET", "", &[BROWSER], b"").status, 410);
    let rest = [("Range", "bytes=2101-")];
    assert_eq!(
        share
            .send(&server, "GET", "/files?path=ticket&path=x", &rest, b"")
            .status,
        206
    );
}

#[test]
#[ignore = "slow"]
fn repeated_paths_are_one_archive_which_continues_only_while_the_link_has_them() {
    let server = Server::start();
    for path in ["/a", "/b", "/c"] {
        server.put(path, path.as_bytes());
    }
    let share = Share::create(&server, &json!({"paths": ["/a", "/b"]}));
    let whole = share.get(&server, "");
    let repeated = format!("/files?{}", ["path"; 1000].join("&"));
    assert!(share.get(&server, &repeated).body == whole.body);
    server.put("/a", b"new content");
    let range = [("Range", "bytes=0-")];
    assert!(share.send(&server, "GET", "", &range, b"").body == whole.body);
    share.change(&server, &json!({"paths": ["/b", "/c"]}));
    let narrowed = share.send(&server, "GET", "", &range, b"").body;
    assert!(narrowed == share.get(&server, "").body && narrowed != whole.body);
}

#[test]
#[ignore = "slow"]
fn a_counted_download_continues_after_a_crash_and_a_restart() {
    let mut server = Server::start();
    let bytes = random_bytes(300_000, 1);
    server.put("/f", &bytes);
    server.put("/g", b"g");
    for paths in [json!(["/f"]), json!(["/f", "/g"])] {
        let share = Share::create(&server, &json!({"paths": paths, "maxDownloads": 1}));
        let range =
            |server: &Server, range: &str| share.send(server, "GET", "", &[("Range", range)], b"").status;
        assert_eq!(range(&server, "bytes=0-199999"), 206);
        server.stop_and_restart();
        assert_eq!(range(&server, "bytes=200000-200009"), 206);
        server.kill_and_restart();
        share.get(&server, "").is_problem(410);
        assert_eq!(range(&server, "bytes=200000-"), 206);
        server.stop_and_restart();
        assert_eq!(range(&server, "bytes=0-"), 410);
        assert_eq!(share.status(&server)["downloads"], 1);
    }
}

#[test]
#[ignore = "slow"]
fn a_link_ends_in_time_or_with_the_rights_of_its_creator() {
    let server = Server::start();
    server.put("/a/f", b"1");
    let id = server.add_account("anna", "secret", "/a", "RW");
    let log_in = || {
        let body = json!({"username": "anna", "password": "secret"});
        let reply = server.json("", "/apiaccess/login", &body).json();
        reply["token"].as_str().unwrap().to_owned()
    };
    let token = log_in();
    let [kept, own] = ["read", "both"].map(|access| {
        let body = json!({"paths": ["/"], "access": access});
        Share::create_as(&server, &token, &body)
    });
    assert_eq!(own.post(&server, &[("f", "g", b"2")]).status, 200);
    // The root of the account cannot be seen, and another user needs the rights to see the URL.
    let reader = server.user("share.manage file.read file.list", "/a");
    let seen = server.request(&reader, "GET", "/shares", &[], b"").json();
    let seen = seen["items"].as_array().unwrap();
    assert_eq!(seen.len(), 2);
    for share in seen {
        assert_eq!(share["url"].is_string(), share["access"] == "read", "{share}");
        assert_eq!(share["createdBy"], "anna");
    }
    let change = |rights: &str| {
        let body = json!({"Id": id, "AccessRights": rights}).to_string();
        let changed = server.request(&server.token, "PATCH", "/ftpaccounts", &[JSON], body.as_bytes());
        assert_eq!(changed.status, 200);
    };
    change("RO");
    until(410, || own.post(&server, &[("f", "h", b"3")]));
    assert!(own.status(&server)["endedReason"].is_string());
    // Nobody takes a share link over.
    own.change(&server, &json!({"enabled": true}));
    own.post(&server, &[("f", "h", b"3")]).is_problem(410);
    assert_eq!(kept.get(&server, "/files?path=f").text(), "1");
    let association = format!("/admin/associations/{}", server.association());
    let forbidden = server.ask_admin(
        server.operator_token(),
        "PATCH",
        &association,
        &json!({"sharing": false}),
    );
    assert_eq!(forbidden.json()["sharing"], false);
    until(410, || kept.get(&server, "/files?path=f"));
    // The change of the account has ended its first token.
    let token = log_in();
    until(403, || server.json(&token, "/shares", &json!({"paths": ["/"]})));
    let short = Share::create(
        &server,
        &json!({"paths": ["/a/f"], "expiresAt": 1_500_000_000_000_u64}),
    );
    short.get(&server, "").is_problem(410);
    let closed = Share::create(&server, &json!({"paths": ["/a/f"], "enabled": false}));
    closed.get(&server, "").is_problem(410);
    assert_eq!(closed.change(&server, &json!({"enabled": true})).status, 200);
    assert_eq!(closed.get(&server, "").text(), "1");
    let target = format!("/shares/{}", closed.id);
    let deleted = server.request(&server.token, "DELETE", &target, &[], b"");
    assert_eq!(deleted.status, 204);
    closed.get(&server, "").is_problem(404);
}

#[test]
#[ignore = "slow"]
fn a_share_link_can_be_sent_back_and_is_checked() {
    let server = Server::start_with(&[("external_url", "https://files.example.com")]);
    let body = json!({
        "paths": ["/in"], "access": "upload", "maxUploads": "7", "description": "for Bob", "password": "x",
    });
    let created = server.json(&server.token, "/shares", &body).json();
    let url = created["url"].as_str().unwrap();
    assert!(url.starts_with("https://files.example.com/s/"), "{url}");
    assert_eq!(
        (&created["maxUploads"], &created["maxBytes"]),
        (&json!(7), &json!(10_u64 << 30))
    );
    assert!(
        created["expiresAt"].is_u64() && !created.to_string().contains("argon"),
        "{created}"
    );
    let target = format!("/shares/{}", created["id"].as_str().unwrap());
    let same = server.request(
        &server.token,
        "PATCH",
        &target,
        &[JSON],
        created.to_string().as_bytes(),
    );
    assert_eq!(same.json(), created);
    let create = |token: &str, body: Value| server.json(token, "/shares", &body);
    create(
        &server.user("share.manage file.read", "/"),
        json!({"paths": ["/f"]}),
    )
    .is_problem(403);
    create(&server.user("file.read file.list", "/"), json!({"paths": ["/f"]})).is_problem(403);
    for wrong in [
        json!({"paths": []}),
        json!({"paths": ["/a/x", "/b/x"]}),
        json!({"paths": ["/a", "/b"], "access": "upload"}),
        json!({"paths": ["/../a"]}),
        json!({"paths": ["/a"], "expiresAt": 1_797_516_000}),
        json!({"paths": ["/a"], "password": ""}),
        json!({"paths": ["/a"], "maxdownload": 1}),
    ] {
        create(&server.token, wrong).is_problem(400);
    }
}

#[test]
#[ignore = "slow"]
fn the_secret_of_a_link_is_not_logged() {
    let mut server = Server::start();
    server.put("/f", b"1");
    let share = Share::create(&server, &json!({"paths": ["/f"], "password": "open sesame"}));
    for below in ["", "/info", "/nothing/here", "/files?path=/x", "?a=1"] {
        share.get(&server, below);
    }
    share.send(&server, "PUT", "/name", &[], b"1");
    share.status(&server);
    server.stop_in_order();
    let log = server.log();
    let secret = share.path.rsplit('/').next().unwrap();
    assert!(log.contains(&share.id) && !log.contains(secret), "{log}");
    assert!(!log.contains("sesame"), "{log}");
}

#[test]
fn the_web_client_is_sent_to_any_program() {
    let server = Server::start();
    assert_eq!(server.request("", "HEAD", "/", &[], b"").status, 200);
    let page = server.request("", "GET", "/", &[], b"");
    assert_eq!(page.status, 200);
    let policy = page.field("content-security-policy").unwrap();
    assert!(
        policy.starts_with("default-src 'none'") && !policy.contains("unsafe"),
        "{policy}"
    );
    let (_, script) = page
        .text()
        .split_once("src=\"/web/")
        .map(|(a, b)| (a.to_owned(), b.to_owned()))
        .unwrap();
    let target = format!("/web/{}", script.split('"').next().unwrap());
    let plain = server.request("", "GET", &target, &[], b"");
    assert_eq!((plain.status, plain.field("content-encoding")), (200, None));
    let etag = plain.field("etag").unwrap();
    let known = server.request("", "GET", &target, &[("If-None-Match", etag)], b"");
    assert_eq!((known.status, known.body.len()), (304, 0));
    let packed = [("Accept-Encoding", "gzip")];
    let compressed = server.request("", "GET", &target, &packed, b"");
    assert_eq!(compressed.field("content-encoding"), Some("gzip"));
    assert!(compressed.body.len() < plain.body.len());
    assert_ne!(compressed.field("etag"), Some(etag));
    let head = server.request("", "HEAD", &target, &packed, b"");
    assert_eq!(head.field("content-length"), compressed.field("content-length"));
    server
        .request("", "GET", "/web/none.js", &[], b"")
        .is_problem(404);
}
