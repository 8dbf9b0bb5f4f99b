//! Requests of browsers, upload widgets and download managers.

use filegrid_harness::{Server, random_bytes};
use serde_json::json;

const FORM: (&str, &str) = ("Content-Type", "multipart/form-data; boundary=b0");
const JSON: (&str, &str) = ("Content-Type", "application/json");

fn part(disposition: &str, payload: &str) -> String {
    format!("--b0\r\nContent-Disposition: form-data; {disposition}\r\n\r\n{payload}\r\n")
}

fn post(server: &Server, parts: &[String]) -> (u16, String) {
    let body = parts.concat() + "--b0--\r\n";
    let reply = server.request(&server.token, "POST", "/api/upload", &[FORM], body.as_bytes());
    (reply.status, reply.text())
}

#[test]
fn an_uploaded_folder_keeps_its_structure() {
    let server = Server::start();
    let file = |name: &str| part(&format!("name=files; filename=\"{name}\""), name);
    let names = ["photos/a/README.txt", "photos/b/README.txt", "/top.txt"];
    assert_eq!(post(&server, &names.map(file)).0, 200);
    for path in ["/photos/a/README.txt", "/photos/b/README.txt", "/top.txt"] {
        assert!(server.get(path).text().contains(path.trim_start_matches('/')));
    }
    // Only the last component of a Windows path is used.
    assert_eq!(
        post(&server, &[file("C:\\\\dir\\\\x.txt"), file("C:/dir/y.txt")]).0,
        200
    );
    assert_eq!(
        (server.get("/x.txt").status, server.get("/y.txt").status),
        (200, 200)
    );
    for name in ["../up", "a/../../up", "folder/"] {
        let (status, text) = post(&server, &[file(name)]);
        assert_eq!(status, 400, "{name}");
        assert!(text.contains(name), "{text}");
    }
}

#[test]
fn text_fields_of_widgets_are_ignored_but_not_a_misspelt_meta() {
    let server = Server::start();
    let file = part("name=filepond; filename=a.txt", "x");
    let field = |name: &str| part(&format!("name=\"{name}\""), "{}");
    assert_eq!(
        post(&server, &[field("filepond"), file.clone(), field("submit")]).0,
        200
    );
    assert_eq!(server.get("/a.txt").text(), "x");
    let (status, text) = post(&server, &[field("Meta[]"), file.clone()]);
    assert!(status == 400 && text.contains("Meta[]"), "{text}");
    let meta = part("name=Meta", r#"{"FILES":[{"Field":"filepond","Path":"/d"}]}"#);
    assert_eq!(post(&server, &[meta, file]).0, 200);
    assert_eq!(server.get("/d/a.txt").text(), "x");
}

#[test]
fn a_name_in_another_encoding_is_shown_in_the_error() {
    let server = Server::start();
    let mut body = part("name=f; filename=\"Stra?e.txt\"", "x").into_bytes();
    let at = body.iter().position(|byte| *byte == b'?').unwrap();
    body[at] = 0xdf;
    body.extend(b"--b0--\r\n");
    let reply = server.request(&server.token, "POST", "/api/upload", &[FORM], &body);
    assert_eq!(reply.status, 400);
    assert!(
        reply.text().contains("UTF-8") && reply.text().contains("Stra"),
        "{}",
        reply.text()
    );
}

#[test]
fn json_of_windows_tools_is_read_and_compressed_json_is_refused() {
    let server = Server::start();
    let ask = |fields: &[(&str, &str)], body: &[u8]| {
        server.request(&server.token, "POST", "/api/list/files", fields, body)
    };
    assert_eq!(ask(&[JSON], b"\xef\xbb\xbf{\"Params\":\"/\"}").status, 200);
    let compressed = ask(&[JSON, ("Content-Encoding", "gzip")], b"\x1f\x8b");
    assert_eq!(compressed.status, 415);
    assert_eq!(compressed.field("accept-encoding"), Some("identity"));
}

#[test]
fn a_parameter_that_would_misplace_files_is_refused() {
    let server = Server::start();
    let upload = server.request(
        &server.token,
        "POST",
        "/api/upload?path=/x",
        &[FORM],
        b"--b0--\r\n",
    );
    assert!(
        upload.status == 400 && upload.text().contains("meta"),
        "{}",
        upload.text()
    );
}

#[test]
fn text_is_sent_with_the_encoding_that_it_has() {
    let server = Server::start();
    server.put("/utf8.md", "Grüße".as_bytes());
    server.put("/latin1.txt", b"Gr\xfc\xdfe");
    let kind = |path: &str| server.get(path).field("content-type").unwrap().to_owned();
    assert_eq!(kind("/utf8.md"), "text/markdown; charset=utf-8");
    assert_eq!(kind("/latin1.txt"), "text/plain");
}

#[test]
fn ranges_of_empty_files_and_dates_in_if_range_send_everything() {
    let server = Server::start();
    server.put("/empty", b"");
    let empty = server.get_with("/empty", &[("Range", "bytes=0-99")]);
    assert_eq!((empty.status, empty.body.len()), (200, 0));
    server.put("/f", b"0123456789");
    let date = server.get("/f").field("last-modified").unwrap().to_owned();
    // A changed file may have the same date.
    let resumed = server.get_with("/f", &[("Range", "bytes=5-"), ("If-Range", &date)]);
    assert_eq!((resumed.status, resumed.body.len()), (200, 10));
}

#[test]
#[ignore = "slow"]
fn an_archive_has_empty_directories_safe_names_and_the_same_tag_each_time() {
    let server = Server::start();
    server.put("/project/src/main.rs", b"fn main() {}");
    server.put("/project/evil.bat", b"");
    let moves = json!({"Movelist": [{"from": "/project/evil.bat", "to": "/project/..\\evil.bat"}]});
    server.call("/api/move", moves);
    server.call("/api/mkdir", json!({"Params": "/project/logs"}));
    let prepare = || {
        let id = server.call("/api/download/prepare", json!({"Filelist": ["/project"]}));
        format!("/api/download/multi?id={}", id["rslt"].as_str().unwrap())
    };
    let fetch =
        |target: &str, fields: &[(&str, &str)]| server.request(&server.token, "GET", target, fields, b"");
    let whole = fetch(&prepare(), &[]);
    let has = |name: &[u8]| whole.body.windows(name.len()).any(|window| window == name);
    assert!(has(b"project/logs/") && has(b"project/src/main.rs"));
    assert!(has(b"project/.._evil.bat") && !has(b"..\\evil"));
    assert!(
        !has(b"project/src/\x00") && !has(b"src/UT"),
        "only empty directories may have entries"
    );
    let etag = whole.field("etag").unwrap();
    let rest = fetch(&prepare(), &[("Range", "bytes=100-"), ("If-Range", etag)]);
    assert_eq!(rest.status, 206);
    assert!(rest.body == whole.body[100..]);
}

#[test]
fn a_refusal_is_read_by_clients_that_send_everything_first() {
    let server = Server::start();
    let mut connection = server.connect();
    let body = random_bytes(20_000_000, 1);
    let head = format!(
        "POST /api/upload HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer no\r\nContent-Type: {}\r\n\
         Content-Length: {}\r\n\r\n",
        FORM.1,
        body.len()
    );
    connection.send(&[head.as_bytes(), &body].concat());
    let reply = connection.reply("POST");
    assert_eq!(reply.status, 401);
    let challenge = reply.field("www-authenticate").unwrap();
    assert!(challenge.contains("invalid_token"), "{challenge}");
}

#[test]
fn nothing_is_published_for_a_user_that_was_deleted_meanwhile() {
    let server = Server::start();
    let operator = server.operator_token().to_owned();
    let users = format!("/admin/associations/{}/users", server.association());
    let made = server.ask_admin(&operator, "POST", &users, &json!({"Scopes": "file.create"}));
    let made = made.json();
    let key = |name: &str| made[name].as_str().unwrap().to_owned();
    let token = server.login(&["associationKey", "accessKey", "secretKey"].map(key));
    let body = part("name=f; filename=late", "x") + "--b0--\r\n";
    let head = format!(
        "POST /api/upload HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {token}\r\nContent-Type: {}\r\n\
         Content-Length: {}\r\n\r\n",
        FORM.1,
        body.len()
    );
    let mut connection = server.connect();
    let (first, last) = body.split_at(body.len() - 1);
    connection.send(&[head.as_bytes(), first.as_bytes()].concat());
    let user = format!("{users}/{}", key("accessKey"));
    assert_eq!(
        server.ask_admin(&operator, "DELETE", &user, &json!(null)).status,
        204
    );
    connection.send(last.as_bytes());
    assert_eq!(connection.reply("POST").status, 401);
    assert_eq!(server.get("/late").status, 404);
}
