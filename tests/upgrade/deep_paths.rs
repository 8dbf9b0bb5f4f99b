//! Test of stored paths beyond the limits of depth and length, which 0.2.0 has accepted.

use std::process::{Command, Stdio};

use filegrid_harness::{Response, Server};
use serde_json::{Value, json};

use crate::upgrade::release_programs;

/// Starts the last release. After a restart, the server is this version.
fn start_release() -> Server {
    let mut release = Command::new(release_programs::last().join("filegrid"));
    Server::start_by(&[], |command| {
        let variables = command.get_envs().filter_map(|(key, value)| Some((key, value?)));
        release.args(command.get_args()).envs(variables);
        release.stdout(Stdio::piped()).stderr(Stdio::null());
        *command = release;
    })
}

fn move_entry(server: &Server, from: &str, to: &str) -> Response {
    let body = json!({"Movelist": [{"from": from, "to": to}]});
    server.json(&server.token, "/api/move", &body)
}

fn paths(listing: &Value) -> Vec<String> {
    let entries = listing.as_array().unwrap().iter();
    entries
        .map(|entry| entry["path"].as_str().unwrap().to_owned())
        .collect()
}

fn paged(server: &Server, limit: usize) -> Vec<String> {
    let mut all = paths(&server.call("/api/list/tree", json!({"Limit": limit})));
    loop {
        let page = paths(&server.call("/api/list/tree", json!({"Limit": limit, "Cursor": all.last()})));
        if page.is_empty() {
            return all;
        }
        all.extend(page);
    }
}

#[test]
#[ignore = "takes minutes; needs history"]
fn stored_paths_beyond_the_limits_stay_usable() {
    let mut server = start_release();
    let (deep, long) = ("/d".repeat(2000), format!("/{}", "n".repeat(254)).repeat(14));
    server.put(&format!("{deep}/f"), b"bottom");
    server.call("/api/mkdir", json!({"Params": format!("/a{long}")}));
    server.put(&format!("/b{long}/f"), b"1");
    let moved = format!("/a{long}/b");
    assert_eq!(move_entry(&server, "/b", &moved).status, 200);
    let before = server.tree();
    assert_eq!(before.len(), 2033);
    server.stop_and_restart();

    assert_eq!(server.tree(), before);
    assert_eq!(paged(&server, 7), before);
    let directories = before.iter().filter(|path| *path != "/" && !path.ends_with("/f"));
    assert!(
        paths(&server.call("/api/list/dirs", json!({})))
            .iter()
            .eq(directories)
    );
    let prepare = |path: &str| {
        server.json(
            &server.token,
            "/api/download/prepare",
            &json!({"Filelist": [path]}),
        )
    };
    let target = format!(
        "/api/download/multi?id={}",
        prepare("/d").json()["rslt"].as_str().unwrap()
    );
    let archive = server.request(&server.token, "GET", &target, &[], b"");
    assert_eq!(archive.text().matches("bottom").count(), 1);
    prepare("/").is_problem(413);

    server.put(&format!("{deep}/f"), b"replaced");
    move_entry(&server, "/d", "/a/d").is_problem(400);
    move_entry(&server, "/a", "/longer").is_problem(400);
    for (from, to) in [("/a", "/c"), ("/c", "/a"), (&moved, "/b"), (&deep, "/up")] {
        assert_eq!(move_entry(&server, from, to).status, 200);
    }
    assert_eq!(server.get("/up/f").text(), "replaced");
    assert_eq!(prepare("/").status, 200);
    server.call("/api/delete", json!({"Filelist": ["/a", "/b", "/d"]}));
    assert_eq!(server.tree(), ["/", "/up", "/up/f"]);
}
