//! Bucket mirrors: refused settings and changes, health, and the space of evicted files.

use filegrid_harness::dav::Dav;
use filegrid_harness::ftp::Ftp;
use filegrid_harness::limits::set_limits;
use filegrid_harness::sftp::{DENIED, NAME, PUT, Sftp, account};
use filegrid_harness::{Response, Server, poll, poll_eq, until};
use filegrid_test_s3::{Store, refuse};
use object_store::ObjectStoreExt as _;
use serde_json::{Value, json};

use super::FaultyStore;
use crate::targets::mirrors::{at_target, get, node, wait_until_current};

/// A node with a target whose bucket has the object `p/a`.
struct Site {
    node: Server,
    s3: FaultyStore<Store>,
    target: String,
}

fn with(mut base: Value, fields: &Value) -> Value {
    base.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    base
}

#[track_caller]
fn id_of(created: &Response) -> String {
    assert_eq!(created.status, 201, "{}", created.text());
    created.json()["id"].as_str().unwrap().to_owned()
}

/// Returns the code and the field of a problem, or else the status.
fn outcome(response: &Response) -> String {
    if response.status < 400 {
        return response.status.to_string();
    }
    let problem = response.json();
    println!("{problem}");
    let words: Vec<_> = ["code", "field"]
        .iter()
        .filter_map(|name| problem[name].as_str())
        .collect();
    words.join(" ")
}

impl Site {
    fn start() -> Self {
        let (mut node, s3) = (node(), FaultyStore::s3());
        node.allow_log("backup");
        s3.store.insert("p/a", b"12345").unwrap();
        let target = id_of(&node.json(&node.token, "/targets", &s3.target));
        Self { node, s3, target }
    }

    /// Returns the settings that store `/d/b` below the prefix `p`, with some changes.
    fn settings(&self, changes: &Value) -> Value {
        with(
            json!({"path": "/d/b", "prefix": "p", "mode": "bucket", "target": self.target}),
            changes,
        )
    }

    /// Creates such a mirror, and returns its path in the API.
    fn attach(&self, changes: &Value) -> String {
        let id = id_of(
            &self
                .node
                .json(&self.node.token, "/mirrors", &self.settings(changes)),
        );
        let mirror = format!("/mirrors/{id}");
        wait_until_current(&self.node, &mirror);
        mirror
    }

    #[track_caller]
    fn expect(&self, method: &str, path: &str, body: &Value, expected: &str) {
        assert_eq!(
            outcome(&self.node.ask(&self.node.token, method, path, body)),
            expected,
            "{method} {path} {body}"
        );
    }

    fn admin(&self, method: &str, path: &str, body: &Value) -> Response {
        self.node
            .ask_admin(self.node.operator_token(), method, path, body)
    }

    fn status(&self, mirror: &str) -> Value {
        get(&self.node, mirror)["status"].take()
    }

    fn has_fault(&self, mirror: &str, stage: &str) -> bool {
        self.status(mirror)["health"]["faults"]
            .as_array()
            .unwrap()
            .iter()
            .any(|fault| fault["stage"] == stage)
    }

    fn refresh(&self, mirror: &str) {
        self.expect("POST", &format!("{mirror}/refresh"), &Value::Null, "204");
    }

    fn delete_object(&self) {
        at_target(&self.s3.target, async |store| {
            store.delete(&"p/a".into()).await.unwrap()
        });
    }

    fn delete_association(&self) {
        let path = format!("/admin/associations/{}", self.node.association());
        assert_eq!(self.admin("PATCH", &path, &json!({"enabled": false})).status, 200);
        self.admin("DELETE", &path, &Value::Null);
        until(404, || self.admin("GET", &path, &Value::Null));
    }
}

fn moving(from: &str, to: &str) -> Value {
    json!({"Movelist": [{"from": from, "to": to}]})
}

#[test]
#[ignore = "slow"]
fn the_mode_needs_rights_a_fitting_target_and_a_directory_of_its_own() {
    let site = Site::start();
    let (node, cold) = (&site.node, json!({"name": "cold", "storageClass": "GLACIER"}));
    let reader = node.user("mirror.manage file.read file.list", "/");
    assert_eq!(
        outcome(&node.json(&reader, "/mirrors", &site.settings(&json!({})))),
        "missing-scope"
    );
    let mirror = site.attach(&json!({}));
    for (action, expected) in [("confirm", "missing-scope"), ("refresh", "204")] {
        assert_eq!(
            outcome(&node.ask(&reader, "POST", &format!("{mirror}/{action}"), &Value::Null)),
            expected
        );
    }
    let other = id_of(&node.json(&node.token, "/targets", &with(site.s3.target.clone(), &cold)));
    for (changes, expected) in [
        (json!({"path": "/d", "prefix": "q"}), "mirror-overlap path"),
        (json!({"path": "/d/b/c", "prefix": "q"}), "mirror-overlap path"),
        (json!({"path": "/e", "prefix": "p/q"}), "invalid-field prefix"),
        (
            json!({"path": "/e", "prefix": "q", "target": other}),
            "invalid-field target",
        ),
        (
            json!({"path": "/e", "prefix": "q", "refreshSeconds": 0}),
            "invalid-field refreshSeconds",
        ),
    ] {
        site.expect(
            "POST",
            "/mirrors?confirm=true",
            &site.settings(&changes),
            expected,
        );
    }
    site.expect("PATCH", &format!("/targets/{}", site.target), &cold, "conflict");
    let flow = json!({"from": {"path": "/out"}, "to": {"target": site.target, "path": "/p/in"}});
    site.expect("POST", "/flows", &flow, "conflict target");
}

#[test]
#[ignore = "slow"]
fn a_preview_counts_objects_only_for_those_who_may_create_the_mirror() {
    const PREVIEW: &str = "/mirrors/bucket/preview";
    let site = Site::start();
    let node = &site.node;
    let preview = |changes: Value| node.json(&node.token, PREVIEW, &site.settings(&changes)).json();
    for key in ["p/sub/b.csv", "pq/c", ".filegrid/held/d"] {
        site.s3.store.insert(key, b"1").unwrap();
    }
    for (changes, count) in [
        (json!({}), 2),
        (json!({"prefix": ""}), 3),
        (json!({"prefix": "q"}), 0),
        (json!({"exclude": ["*.csv"]}), 1),
    ] {
        let expected = json!({"objects": count, "hasMore": false, "error": null});
        assert_eq!(preview(changes), expected);
    }
    assert_eq!(get(node, "/mirrors")["items"], json!([]));

    let reader = node.user("mirror.manage file.read file.list", "/");
    for mode in ["bucket", "copy"] {
        let settings = site.settings(&json!({"mode": mode}));
        assert_eq!(outcome(&node.json(&reader, PREVIEW, &settings)), "missing-scope");
    }
    let below = node.user("mirror.manage file.read file.list file.create file.delete", "/d");
    let settings = site.settings(&json!({}));
    let refused = node.json(&below, PREVIEW, &settings);
    assert!(refused.status >= 400);
    assert_eq!(
        outcome(&refused),
        outcome(&node.json(&below, "/mirrors", &settings))
    );
    let settings = site.settings(&json!({"prefix": "p/../q"}));
    site.expect("POST", PREVIEW, &settings, "invalid-field prefix");

    site.s3
        .fail(|_, _, _| Some(Ok(refuse("403 Forbidden", "AccessDenied"))));
    let failed = preview(json!({}));
    assert!(
        failed["objects"].is_null() && failed["error"].is_string(),
        "{failed}"
    );
}

#[test]
#[ignore = "slow"]
fn an_overlap_says_whether_another_prefix_can_work() {
    for (prefix, advice) in [("", "no prefix is free"), ("p", "neither inside nor above")] {
        let site = Site::start();
        site.attach(&json!({"prefix": prefix}));
        let second = site.settings(&json!({"path": "/e", "prefix": "p/q"}));
        let refused = site.node.json(&site.node.token, "/mirrors", &second);
        assert_eq!(outcome(&refused), "invalid-field prefix");
        assert!(refused.text().contains(advice), "{}", refused.text());
    }
}

#[test]
#[ignore = "slow"]
fn the_place_contains_no_files_of_other_roots_or_associations() {
    let site = Site::start();
    let share = |fields: Value| site.admin("POST", "/admin/targets", &with(site.s3.target.clone(), &fields));
    let shared = id_of(&share(json!({"prefix": "all"})));
    let below = site
        .node
        .user("mirror.manage file.read file.list file.create file.delete", "/d");
    let settings = site.settings(&json!({"target": shared}));
    assert_eq!(
        outcome(&site.node.json(&below, "/mirrors", &settings)),
        "forbidden"
    );
    for prefix in ["", "all", "all/00000000-0000-4000-8000-000000000001/x"] {
        site.expect(
            "POST",
            "/mirrors",
            &site.settings(&json!({"prefix": prefix})),
            "mirror-overlap prefix",
        );
    }
    let reserved = id_of(&share(
        json!({"prefix": "own", "association": site.node.association()}),
    ));
    site.s3.store.insert("own/p/a", b"1").unwrap();
    site.attach(&json!({"target": reserved}));
    // Without the reservation, the objects would be in a directory of the association.
    assert_eq!(
        site.admin(
            "PATCH",
            &format!("/admin/targets/{reserved}"),
            &with(site.s3.target.clone(), &json!({"association": null}))
        )
        .status,
        409
    );
    site.attach(&json!({"path": "/e", "target": shared}));
    let inside = format!("all/{}/p/x", site.node.association());
    assert_eq!(outcome(&share(json!({"prefix": inside}))), "mirror-overlap");
    // A target of an association cannot block the operator, and its mirror can still be disabled.
    let mirror = site.attach(&json!({"path": "/f"}));
    id_of(&share(json!({"prefix": "p/x"})));
    site.expect("PATCH", &mirror, &json!({"enabled": false}), "200");
}

#[test]
#[ignore = "slow"]
fn reviving_files_and_downloading_a_bucket_need_a_confirmation() {
    let site = Site::start();
    let (mirror, bucket) = (site.attach(&json!({"mode": "mirror"})), json!({"mode": "bucket"}));
    assert!(get(&site.node, &mirror).get("refreshSeconds").is_none());
    site.expect("POST", &format!("{mirror}/refresh"), &Value::Null, "conflict");
    site.expect("PATCH", &mirror, &bucket, "confirmation-required mode");
    site.expect("PATCH", &format!("{mirror}?confirm=true"), &bucket, "200");
    until(200, || site.node.get("/d/b/a"));

    let copy = site.settings(&json!({"path": "/", "prefix": "q", "mode": "copy"}));
    site.expect("POST", "/mirrors", &copy, "confirmation-required path");
    let document = json!({"mirrors": {"copy": copy}});
    for (query, expected) in [
        ("?dryRun=true", "conflict"),
        ("?confirm=true", "200"),
        ("", "200"),
    ] {
        site.expect("PUT", &format!("/configurations/c{query}"), &document, expected);
    }
    let second = site.settings(&json!({"path": "/e", "prefix": "r"}));
    site.expect("POST", "/mirrors", &second, "confirmation-required path");
}

#[test]
#[ignore = "slow"]
fn null_turns_refreshes_off_and_a_request_finds_one_object() {
    let site = Site::start();
    let apply = |changes: Value, expected| {
        site.expect(
            "PUT",
            "/configurations/c",
            &json!({"mirrors": {"m": site.settings(&changes)}}),
            expected,
        );
        get(&site.node, "/mirrors")["items"][0].take()
    };
    let off = json!({"refreshSeconds": null});
    assert_eq!(
        apply(off.clone(), "200").get("refreshSeconds"),
        Some(&Value::Null)
    );
    let shown = apply(json!({}), "200");
    assert_eq!(shown["refreshSeconds"], 60);
    let mirror = format!("/mirrors/{}", shown["id"].as_str().unwrap());
    for change in [shown, off, json!({"enabled": true})] {
        site.expect("PATCH", &mirror, &change, "200");
    }
    assert_eq!(get(&site.node, &mirror).get("refreshSeconds"), Some(&Value::Null));
    wait_until_current(&site.node, &mirror);
    site.s3.store.insert("p/new", b"1").unwrap();
    for (path, expected) in [("/d/new", "invalid-field path"), ("/d/b/new", "204")] {
        site.expect(
            "POST",
            &format!("{mirror}/refresh"),
            &json!({"path": path}),
            expected,
        );
    }
    until(200, || site.node.get("/d/b/new"));
    // A document strands no files either.
    apply(json!({"prefix": "q"}), "conflict");
    site.expect("DELETE", "/configurations/c", &Value::Null, "conflict");
}

#[test]
#[ignore = "slow"]
fn files_keep_their_mirror_until_they_are_fetched_back() {
    let site = Site::start();
    let mirror = site.attach(&json!({}));
    site.s3
        .fail(|_, _, _| Some(Ok(refuse("403 Forbidden", "AccessDenied"))));
    for change in [json!({}), json!({"mode": "mirror"}), json!({"enabled": false})] {
        site.expect("PATCH", &mirror, &change, "200");
        site.expect("DELETE", &mirror, &Value::Null, "bucket-needed");
        site.expect("PATCH", &mirror, &json!({"prefix": "q"}), "bucket-needed");
        site.expect("PATCH", &mirror, &json!({"path": "/e"}), "bucket-needed");
        site.expect("POST", "/api/move", &moving("/d", "/e"), "bucket-needed");
        Dav::with_token(&site.node, &site.node.token).expect(
            409,
            "MOVE",
            "/d/b",
            &["Destination: /dav/e"],
            b"",
        );
    }
    site.s3.fail(|_, _, _| None);
    site.expect("PATCH", &mirror, &json!({"enabled": true}), "200");
    until(204, || {
        site.node.ask(&site.node.token, "DELETE", &mirror, &Value::Null)
    });
    site.delete_object();
    site.node.call("/api/move", moving("/d", "/e"));
    assert_eq!(site.node.get("/e/b/a").text(), "12345");
}

#[test]
#[ignore = "slow"]
fn detaching_and_deleting_an_account_or_association_leave_the_objects() {
    let site = Site::start();
    let (node, mirror) = (&site.node, site.attach(&json!({})));
    site.expect("PATCH", &mirror, &json!({"enabled": false}), "200");
    node.call("/api/delete", json!({"Filelist": ["/d"]}));
    site.expect("DELETE", &mirror, &Value::Null, "bucket-needed");
    node.empty_bin();
    site.expect("DELETE", &mirror, &Value::Null, "204");

    let mirror = site.attach(&json!({}));
    node.delete_account(account(node, NAME, "/d/b", "RW"));
    wait_until_current(node, &mirror);
    site.delete_association();
    assert_eq!(site.s3.store.content("p/a").unwrap(), b"12345");
}

#[test]
#[ignore = "slow"]
fn credentials_that_only_read_give_a_read_only_directory() {
    let mut site = Site::start();
    account(&site.node, NAME, "/", "RW");
    site.node.put("/d/b/old", b"1");
    site.node.call("/api/delete", json!({"Filelist": ["/d/b/old"]}));
    let denied = || Ok(refuse("403 Forbidden", "AccessDenied"));
    site.s3
        .fail(move |_, request, _| (!matches!(&*request.method, "GET" | "HEAD")).then(denied));
    let mirror = site.attach(&json!({}));
    site.node.put("/d/beside", b"1");
    let entry = get(&site.node, "/bin")["items"][0]["id"].take();
    for (path, body) in [
        ("/api/delete", json!({"Filelist": ["/d/b/a"]})),
        ("/api/delete", json!({"Filelist": ["/"]})),
        ("/api/move", moving("/d/b/a", "/a")),
        ("/api/move", moving("/d/beside", "/d/b/x")),
        (
            "/api/copy",
            json!({"Copylist": [{"from": "/d/beside", "to": "/d/b/x"}]}),
        ),
        (&format!("/bin/{}/restore", entry.as_str().unwrap()), json!({})),
    ] {
        site.expect("POST", path, &body, "read-only-directory");
    }
    Dav::of(&site.node, NAME).expect(403, "MKCOL", "/d/b/x", &[], b"");
    assert_eq!(
        Sftp::start(&site.node).try_open("/d/b/x", PUT).err(),
        Some(DENIED)
    );
    site.s3.store.insert("p/new", b"1").unwrap();
    site.refresh(&mirror);
    until(200, || site.node.get("/d/b/new"));

    site.s3
        .fail(|_, _, _| Some(Ok(refuse("404 Not Found", "NoSuchBucket"))));
    site.node.kill_and_restart();
    for (is_enabled, status) in [(true, 403), (false, 201), (true, 403)] {
        site.expect("PATCH", &mirror, &json!({"enabled": is_enabled}), "200");
        Dav::of(&site.node, NAME).expect(status, "PUT", "/d/b/x", &[], b"1");
    }
    site.delete_association();
}

#[test]
#[ignore = "slow"]
fn health_and_metrics_show_all_faults_and_the_unsent_bytes() {
    let site = Site::start();
    let (node, mirror) = (&site.node, site.attach(&json!({})));
    site.delete_object();
    site.s3.remove_identity();
    site.refresh(&mirror);
    poll(|| site.has_fault(&mirror, "removals"));
    node.put("/d/b/sent", b"123");
    poll_eq!(site.status(&mirror)["objects"].take(), 2);
    site.s3
        .fail(|_, _, _| Some(Ok(refuse("404 Not Found", "NoSuchBucket"))));
    site.refresh(&mirror);
    poll(|| site.has_fault(&mirror, "refresh"));
    assert!(site.has_fault(&mirror, "removals"));
    node.put("/d/b/unsent", b"1234");
    let names = [
        "mirror_unsent_bytes",
        "mirror_cached_bytes",
        "mirror_held_deletes",
        "evicted_bytes",
        "stored_bytes",
    ];
    poll_eq!(
        names.map(|name| node.metric(&format!("filegrid_{name}")).to_string()),
        ["4", "3", "1", "5", "7"]
    );
    poll(|| node.metric("filegrid_mirror_unsent_age_milliseconds") > 0.0);

    let disabled = node.ask(&node.token, "PATCH", &mirror, &json!({"enabled": false}));
    assert_eq!(disabled.status, 200);
    node.put("/d/b/later", b"12");
    poll_eq!(site.status(&mirror)["unsentBytes"].take(), 6);
}

#[test]
#[ignore = "slow"]
fn a_lost_file_raises_an_alarm() {
    let mut site = Site::start();
    site.node.allow_log("bucket");
    let mirror = site.attach(&json!({"refreshSeconds": null}));
    site.delete_object();
    site.refresh(&mirror);
    poll(|| site.has_fault(&mirror, "lost"));
    poll(|| {
        site.admin("GET", "/admin/status", &Value::Null)
            .text()
            .contains("FilegridBucketFilesLost")
    });
}

#[test]
#[ignore = "slow"]
fn evicted_files_count_for_the_quota_and_not_for_the_disk() {
    let mut site = Site::start();
    let mirror = site.attach(&json!({}));
    account(&site.node, NAME, "/", "RW");
    let free_bytes = |path: &str| -> u64 {
        let reply = Ftp::login(&site.node).expect(&format!("AVBL {path}"), 213);
        reply.split_whitespace().next_back().unwrap().parse().unwrap()
    };
    assert_eq!(free_bytes("/d/b"), 1 << 50);
    let disk_mib = free_bytes("/d") >> 20;
    set_limits(&site.node, None, &json!({"maxBytes": 100}));
    assert_eq!(free_bytes("/d/b"), 95);

    site.expect("PATCH", &mirror, &json!({"enabled": false}), "200");
    site.node.put("/local", b"1");
    for path in ["/d/b/a", "/local"] {
        site.node.call("/api/delete", json!({"Filelist": [path]}));
    }
    // The bins give way shortly before uploads are refused, the oldest entries first.
    site.node.set("low_water_mib", &(disk_mib * 94 / 100).to_string());
    site.node.stop_and_restart();
    site.node.wait_for_log("removed the oldest files from the bins");
    let bin = get(&site.node, "/bin")["items"].take();
    assert_eq!((&bin[0]["path"], &bin[1]), (&json!("/d/b/a"), &Value::Null));
}
