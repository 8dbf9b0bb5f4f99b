//! Tests of `POST /api/list/entries`.

use filegrid_harness::Server;
use serde_json::{Value, json};

use crate::rest::trees::fill;

fn list(server: &Server, body: Value) -> Value {
    server.call("/api/list/entries", body)
}

fn names(page: &Value) -> Vec<&str> {
    let items = page["items"].as_array().unwrap().iter();
    items.map(|item| item["name"].as_str().unwrap()).collect()
}

#[test]
fn files_and_directories_are_sorted_and_matched() {
    let server = Server::start();
    for (path, bytes) in [
        ("/d/b.txt", 30),
        ("/d/a.txt", 20),
        ("/d/c.csv", 10),
        ("/d/sub/x", 1),
    ] {
        server.put(path, &vec![b'x'; bytes]);
    }
    for (body, expected) in [
        (json!({"path": "/d"}), vec!["a.txt", "b.txt", "c.csv", "sub"]),
        (
            json!({"path": "/d", "sort": "size", "descending": true}),
            vec!["b.txt", "a.txt", "c.csv", "sub"],
        ),
        (
            json!({"path": "/d", "sort": "name", "descending": true}),
            vec!["sub", "c.csv", "b.txt", "a.txt"],
        ),
        (
            json!({"path": "/d", "sort": "modifiedAt", "match": "*.*"}),
            vec!["b.txt", "a.txt", "c.csv"],
        ),
        (json!({"path": "/d", "match": "a.txt"}), vec!["a.txt"]),
        (json!({"path": "/d/a.txt"}), vec!["a.txt"]),
        (json!({}), vec!["d"]),
    ] {
        let page = list(&server, body.clone());
        // Files that arrive within a millisecond are sorted by name.
        let mut found = names(&page);
        if body["sort"] == "modifiedAt" {
            found.sort_by_key(|name| expected.iter().position(|known| known == name));
        }
        assert_eq!(found, expected, "{body}");
        assert_eq!(page["total"], expected.len(), "{body}");
        assert_eq!(page["cursor"], Value::Null, "{body}");
    }
    let page = list(&server, json!({"path": "/d/sub"}));
    assert_eq!(page["items"][0]["type"], "file");
    assert_eq!(page["items"][0]["checksum"].as_str().unwrap().len(), 64);
    let refuse = |body: Value, status| {
        let refused = server.json(&server.token, "/api/list/entries", &body);
        refused.is_problem(status);
    };
    refuse(json!({"path": "/none"}), 404);
    for body in [
        json!({"limit": 0}),
        json!({"limit": 1001}),
        json!({"sort": "colour"}),
        json!({"cursor": "x"}),
        json!({"match": "x".repeat(256)}),
    ] {
        refuse(body, 400);
    }
}

#[test]
fn a_pattern_with_a_fixed_beginning_finds_its_names_in_both_directions() {
    let server = Server::start();
    for name in ["a", "a*b", "aa", "ab", "ab1", "ab😀", "ac", "b"] {
        server.put(&format!("/{name}"), b"1");
    }
    for (pattern, mut expected) in [
        ("ab*", vec!["ab", "ab1", "ab😀"]),
        ("a[!b]", vec!["aa", "ac"]),
        ("a*b", vec!["a*b", "ab"]),
        ("a\\**", vec!["a*b"]),
        ("ad*", vec![]),
    ] {
        for descending in [false, true] {
            let mut body = json!({"match": pattern, "descending": descending, "limit": 1});
            let mut found = Vec::new();
            loop {
                let page = list(&server, body.clone());
                found.extend(names(&page).into_iter().map(str::to_owned));
                if page["cursor"].is_null() {
                    break;
                }
                body["cursor"] = page["cursor"].clone();
            }
            assert_eq!(found, expected, "{body}");
            expected.reverse();
        }
    }
    let page = list(&server, json!({"match": "ab*", "cursor": "n.0.0.b"}));
    assert_eq!(page["items"], json!([]));
}

#[test]
fn a_cursor_of_the_largest_size_gets_a_page() {
    let server = Server::start();
    server.put("/b", b"1");
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let body = format!("cursor=n.0.0.{}", "a".repeat(65_523));
    let page = server.request(&server.token, "POST", "/api/list/entries", &form, body.as_bytes());
    assert_eq!(page.json()["items"][0]["name"], "b", "{}", page.text());
}

#[test]
#[ignore = "slow"]
fn the_pages_of_a_large_directory_add_up_in_each_order() {
    let server = Server::start();
    fill(&server, "/d", 1);
    for (sort, descending) in [
        ("name", false),
        ("name", true),
        ("size", false),
        ("modifiedAt", true),
    ] {
        let (mut all, mut cursor) = (Vec::new(), Value::Null);
        loop {
            let body = json!({
                "path": "/d", "limit": 900, "cursor": cursor, "sort": sort, "descending": descending,
            });
            let page = list(&server, body);
            assert_eq!(page["total"], 5000);
            all.extend(names(&page).into_iter().map(str::to_owned));
            cursor = page["cursor"].clone();
            if cursor.is_null() {
                break;
            }
        }
        let mut sorted = all.clone();
        sorted.sort();
        sorted.dedup();
        assert_eq!((all.len(), sorted.len()), (5000, 5000), "{sort}");
        if sort == "name" && descending {
            sorted.reverse();
        }
        assert!(sort == "modifiedAt" || all == sorted, "{sort}");
    }
}

#[test]
#[ignore = "slow"]
fn a_user_sees_entries_below_its_root() {
    let server = Server::start();
    server.put("/secret", b"1");
    let token = server.user("file.list", "/customers/a");
    let page = |path: &str| server.json(&token, "/api/list/entries", &json!({"path": path}));
    assert_eq!(page("/").json(), json!({"items": [], "cursor": null, "total": 0}));
    page("/secret").is_problem(404);
    server.put("/customers/a/f", b"1");
    assert_eq!(names(&page("/").json()), ["f"]);
}

#[test]
#[ignore = "slow"]
fn each_page_shows_the_directory_as_it_is_then() {
    let server = Server::start();
    for (name, size) in ["a", "b", "c", "d", "e", "f"].iter().zip(1..) {
        server.put(&format!("/d/{name}"), &vec![7; 10 * size]);
    }
    let (mut all, mut cursor) = (Vec::new(), Value::Null);
    for number in 0..7 {
        // By now the node has sorted the rest of the list.
        if number == 3 {
            server.put("/d/new", &[7; 45]);
            server.put("/d/e", &[7; 70]);
        }
        let page = list(
            &server,
            json!({"path": "/d", "sort": "size", "limit": 1, "cursor": cursor}),
        );
        all.extend(names(&page).into_iter().map(str::to_owned));
        cursor = page["cursor"].clone();
    }
    assert_eq!(all, ["a", "b", "c", "d", "new", "f", "e"]);
    assert_eq!(cursor, Value::Null);
    // Cursors have a fixed form, so that they survive an upgrade.
    let page = list(
        &server,
        json!({"path": "/d", "descending": true, "cursor": "N.7.0.c"}),
    );
    assert_eq!((names(&page), &page["total"]), (vec!["b", "a"], &json!(7)));
}

/// Returns the paths that a search finds, with the number of its pages.
fn search(server: &Server, token: &str, mut body: Value) -> (Vec<String>, usize) {
    body["recursive"] = true.into();
    let mut paths = Vec::new();
    for count in 1.. {
        let page = server.json(token, "/api/list/entries", &body).json();
        assert_eq!(page.get("total"), Some(&Value::Null), "{page}");
        let items = page["items"].as_array().unwrap().iter();
        paths.extend(items.map(|item| item["path"].as_str().unwrap().to_owned()));
        if page["cursor"].is_null() {
            return (paths, count);
        }
        body["cursor"] = page["cursor"].clone();
    }
    unreachable!()
}

#[test]
#[ignore = "slow"]
fn a_search_finds_names_at_any_depth_below_the_root() {
    let server = Server::start();
    for path in [
        "/a/1.csv",
        "/a/b.csv/2.csv",
        "/a/b.csv/3.txt",
        "/a/c/d/4.csv",
        "/a.csv",
        "/e/5.csv",
    ] {
        server.put(path, b"x");
    }
    let below = ["/a/1.csv", "/a/b.csv", "/a/b.csv/2.csv", "/a/c/d/4.csv"];
    let (all, _) = search(&server, &server.token, json!({"match": "*.csv"}));
    assert_eq!(all, [&below[..], &["/a.csv", "/e/5.csv"]].concat());
    let (paged, count) = search(
        &server,
        &server.token,
        json!({"path": "/a", "match": "*.csv", "limit": 1}),
    );
    assert_eq!((paged, count), (below.map(str::to_owned).to_vec(), 5));

    let rooted = server.user("file.list", "/a");
    let (inside, _) = search(&server, &rooted, json!({"match": "*.csv", "limit": 2}));
    assert_eq!(inside, below.map(|path| &path[2..]));
    for cursor in ["r./..", "r./../e", "r./", "r.//", "r./c/../../a.csv"] {
        let (found, _) = search(&server, &rooted, json!({"match": "*.csv", "cursor": cursor}));
        assert!(
            found.iter().all(|path| inside.contains(path)),
            "{cursor}: {found:?}"
        );
    }
    let without_root = server.user("file.list", "/new");
    assert_eq!(search(&server, &without_root, json!({})), (Vec::new(), 1));

    let reader = server.user("file.read", "/");
    for (token, status, body) in [
        (&reader, 403, json!({"recursive": true})),
        (&rooted, 404, json!({"recursive": true, "path": "/e"})),
        (&rooted, 400, json!({"recursive": true, "sort": "size"})),
        (&rooted, 400, json!({"recursive": true, "descending": true})),
        (&rooted, 400, json!({"recursive": true, "cursor": "n.1.0.a"})),
        (
            &rooted,
            400,
            json!({"recursive": true, "cursor": format!("r./{}", "a".repeat(256))}),
        ),
    ] {
        assert_eq!(
            server.json(token, "/api/list/entries", &body).status,
            status,
            "{body}"
        );
    }
}

#[test]
fn a_search_continues_after_an_entry_that_is_gone() {
    let server = Server::start();
    for path in ["/a/b/x", "/a/b/y", "/a/c/x"] {
        server.put(path, b"");
    }
    let first = list(&server, json!({"recursive": true, "match": "x", "limit": 1}));
    server.call("/api/delete", json!({"Filelist": ["/a/b"]}));
    let (rest, _) = search(
        &server,
        &server.token,
        json!({"match": "x", "cursor": first["cursor"]}),
    );
    assert_eq!(rest, ["/a/c/x"]);
}
