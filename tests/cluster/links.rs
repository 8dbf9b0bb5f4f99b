//! Tests of signed links through the relay: every node creates, serves and revokes them.

use filegrid_harness::Server;
use serde_json::json;

use crate::cluster::relay::Pair;

/// Creates a link, and returns its ID and the path of its URL.
fn create(server: &Server, method: &str, path: &str, name: &str) -> (String, String) {
    let body = json!({"method": method, "paths": [path], "fileName": name});
    let created = server.json(&server.token, "/api/links", &body);
    assert_eq!(created.status, 201, "{}", created.text());
    let created = created.json();
    let text = |name: &str| created[name].as_str().unwrap().to_owned();
    let url = text("url").replace("http://localhost", "");
    (text("id"), url)
}

#[test]
#[ignore = "slow"]
fn a_link_works_at_every_node() {
    let pair = Pair::start();
    let (home, other) = (&pair.home, &pair.other);
    for (name, creator, server) in [("a", home, other), ("b", other, home), ("c", other, other)] {
        let (_, url) = create(creator, "upload", "/in", name);
        let stored = server.request("", "PUT", &url, &[], name.as_bytes());
        assert_eq!(stored.status, 200, "{}", stored.text());
        creator.request("", "PUT", &url, &[], b"again").is_problem(410);
        let (id, url) = create(creator, "download", &format!("/in/{name}"), name);
        assert_eq!(server.request("", "GET", &url, &[], b"").text(), name);
        let target = format!("/api/links/{id}");
        let revoked = server.request(&server.token, "DELETE", &target, &[], b"");
        assert_eq!(revoked.status, 204, "{}", revoked.text());
        creator.request("", "GET", &url, &[], b"").is_problem(410);
    }
}
