//! Tests of the replacement of the secrets key in a running cluster.

use std::sync::atomic::{AtomicBool, Ordering};

use filegrid_common::credentials::new_secrets_key;
use filegrid_common::registry::{RegistryCommand, SecretsKeyChoice};
use filegrid_harness::receiver::Receiver;
use filegrid_harness::teardown::SetOnDrop;
use filegrid_harness::{Response, Server, poll, poll_eq, tus, until};
use filegrid_meta::cluster_state::StoreCommand;
use serde_json::{Value, json};

use super::Cluster;

const CONFIGURATION: &str = "/configurations/main";
/// Header field with the password `open sesame`.
const PASSWORD: (&str, &str) = ("Authorization", "Basic Om9wZW4gc2VzYW1l");

fn admin(cluster: &Cluster, method: &str, path: &str) -> Response {
    let token = cluster.nodes[0].operator_token();
    cluster.nodes[1].ask_admin(token, method, &format!("/admin/secrets-keys{path}"), &Value::Null)
}

fn keys(cluster: &Cluster) -> Vec<Value> {
    until(200, || admin(cluster, "GET", "")).json()["items"]
        .as_array()
        .unwrap()
        .clone()
}

fn key(cluster: &Cluster, id: &str) -> Value {
    keys(cluster)
        .into_iter()
        .find(|key| key["id"] == id)
        .unwrap_or_default()
}

/// Replaces the content of the file that all nodes of the test share.
fn write_keys(cluster: &Cluster, text: &str) {
    let path = cluster.member.secrets_key();
    let draft = format!("{path}.new");
    std::fs::copy(&path, &draft).unwrap();
    std::fs::write(&draft, text).unwrap();
    std::fs::rename(draft, path).unwrap();
}

/// Creates a share link or a signed link, and returns it.
fn create(node: &Server, route: &str, body: &Value) -> Value {
    let created = node.json(&node.token, route, body);
    assert_eq!(created.status, 201, "{}", created.text());
    created.json()
}

fn open(node: &Server, link: &Value) -> Response {
    let password = [PASSWORD];
    let path = link["url"].as_str().unwrap().replace("http://localhost", "");
    node.request(
        "",
        "GET",
        &path,
        &password[..usize::from(path.starts_with("/s/"))],
        b"",
    )
}

fn signed_link(node: &Server) -> Value {
    create(
        node,
        "/api/links",
        &json!({"method": "download", "paths": ["/f"], "expiresIn": 3600}),
    )
}

fn share(node: &Server) -> Value {
    create(
        node,
        "/shares",
        &json!({"paths": ["/f"], "password": "open sesame"}),
    )
}

/// Returns the URL of an unfinished upload by a share link, which ends if the link gets a new password.
fn begin_upload_by_share(node: &Server) -> String {
    let link = json!({"access": "upload", "paths": ["/in"], "password": "open sesame"});
    let path = create(node, "/shares", &link)["url"]
        .as_str()
        .unwrap()
        .replace("http://localhost", "");
    let name = tus::pair("filename", "by-share");
    let fields = [
        PASSWORD,
        ("Tus-Resumable", "1.0.0"),
        ("Upload-Length", "2"),
        ("Upload-Metadata", &name),
    ];
    tus::url_of(&node.request("", "POST", &path, &fields, b""))
}

/// Uses everything that depends on the key at both nodes, until it is stopped.
fn use_cluster(nodes: &[Server], links: &[&Value], document: &str, stops: &AtomicBool) {
    while !stops.load(Ordering::Acquire) {
        for (node, other) in [(&nodes[0], &nodes[1]), (&nodes[1], &nodes[0])] {
            let token = node.login(node.keys());
            let applied = other.request(&token, "PUT", CONFIGURATION, &[], document.as_bytes());
            assert_eq!(
                applied.json(),
                json!({"created": [], "changed": [], "deleted": []})
            );
            for link in links.iter().copied().chain([&signed_link(other)]) {
                assert_eq!(open(node, link).text(), "content", "{link}");
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_secrets_key_is_replaced_while_clients_use_the_cluster() {
    let (mut cluster, receiver) = (
        Cluster::replicated(2, &[("webhook_networks", "127.0.0.1")]),
        Receiver::start(),
    );
    let node = &cluster.nodes[0];
    until(200, || node.upload(&[("f", "f", b"content")], None));
    let document = json!({
        "accounts": {"anna": {"accessRights": "RO", "chroot": "/", "password": "a long password"}},
        "keys": {"own": {"generate": "curve25519"}},
        "flows": {"sign": {
            "from": {"path": "/plain"}, "to": {"path": "/signed"},
            "steps": [{"kind": "encrypt", "keys": ["own"], "signer": "own"}],
        }},
        "webhooks": {"erp": {"url": receiver.url(), "types": ["file.created"]}},
    });
    let document = document.to_string();
    let applied = node
        .request(&node.token, "PUT", CONFIGURATION, &[], document.as_bytes())
        .json();
    let (shared, signed, upload) = (share(node), signed_link(node), tus::create(node, "resumed", 2));
    let shared_upload = begin_upload_by_share(node);
    let old = keys(&cluster)[0]["id"].as_str().unwrap().to_owned();
    let (old_text, new_text) = (
        std::fs::read_to_string(cluster.member.secrets_key()).unwrap(),
        new_secrets_key().unwrap(),
    );

    let stops = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| use_cluster(&cluster.nodes, &[&shared, &signed], &document, &stops));
        let _stop = SetOnDrop(&stops);
        // The first line decides nothing.
        write_keys(&cluster, &format!("{new_text}{old_text}"));
        poll(|| {
            keys(&cluster)
                .iter()
                .filter(|key| key["missingNodes"] == json!([]))
                .count()
                == 2
        });
        let new = keys(&cluster).into_iter().find(|key| key["id"] != old).unwrap();
        assert_eq!((&new["isCurrent"], &new["secrets"]), (&json!(false), &json!(0)));
        let new = new["id"].as_str().unwrap();
        assert_eq!(admin(&cluster, "POST", &format!("/{new}/use")).status, 204);
        poll_eq!(key(&cluster, &old)["secrets"], 0);
        for node in &cluster.nodes {
            poll(|| signed_link(node)["url"].as_str().unwrap().contains(new));
        }
    });
    let (node, replaced) = (&cluster.nodes[0], key(&cluster, &old));
    assert!(
        replaced["isNeeded"] == true && replaced["urlsExpireAt"].is_i64(),
        "{replaced}"
    );
    assert_eq!(tus::append(node, &upload, 0, b"12").status, 204);
    assert_eq!(tus::append(node, &shared_upload, 0, b"12").status, 204);
    let later = signed_link(node);

    write_keys(&cluster, &new_text);
    poll_eq!(keys(&cluster).len(), 1);
    open(node, &signed).is_problem(404);
    // A failover starts a node that has never had the old key.
    let token = node.token.clone();
    cluster.kill(0);
    let node = &cluster.nodes[1];
    for link in [&shared, &later] {
        assert_eq!(until(200, || open(node, link)).text(), "content");
    }
    let shown = node.request(
        &token,
        "GET",
        &format!("/shares/{}", shared["id"].as_str().unwrap()),
        &[],
        b"",
    );
    assert_eq!(shown.json()["url"], shared["url"]);
    let again = node.request(
        &node.login(node.keys()),
        "PUT",
        CONFIGURATION,
        &[],
        document.as_bytes(),
    );
    assert_eq!(again.json()["changed"], json!([]));
    until(200, || node.upload(&[("f", "last", b"1")], None));
    node.put("/plain/a", b"1");
    until(200, || node.get("/signed/a.pgp"));
    let last = receiver.wait(|all| all.iter().find(|one| one.event()["subject"] == "/last").cloned());
    assert!(last.is_signed_with(applied["created"][1]["secrets"]["secret"].as_str().unwrap()));
}

#[test]
#[ignore = "slow"]
fn a_key_is_neither_used_nor_dropped_too_early() {
    let mut cluster = Cluster::start(3, &[]);
    poll_eq!(cluster.member.store().registry().nodes().len(), 3);
    let old_text = std::fs::read_to_string(cluster.member.secrets_key()).unwrap();
    let new_text = new_secrets_key().unwrap();
    admin(&cluster, "POST", "/00000000/use").is_problem(404);
    cluster.nodes[2].stop_in_order();
    for node in &mut cluster.nodes[..2] {
        node.expect_log("is still in use");
    }
    write_keys(&cluster, &new_text);
    for node in &cluster.nodes[..2] {
        poll(|| node.log().contains("is still in use"));
        node.login(node.keys());
    }

    write_keys(&cluster, &format!("{old_text}{new_text}"));
    let stopped = format!("{:016x}", cluster.ids[2]);
    let find = |cluster: &Cluster| {
        keys(cluster)
            .into_iter()
            .find(|key| key["missingNodes"] == json!([stopped]))
    };
    poll(|| find(&cluster).is_some());
    let path = format!("/{}/use", find(&cluster).unwrap()["id"].as_str().unwrap());
    let refused = admin(&cluster, "POST", &path);
    refused.is_problem(409);
    assert!(refused.text().contains(&stopped), "{}", refused.text());
    cluster.nodes[2].start_again();
    until(204, || admin(&cluster, "POST", &path));
}

#[test]
#[ignore = "slow"]
fn a_replaced_key_opens_no_newer_share_link() {
    let cluster = Cluster::start(2, &[]);
    let node = &cluster.nodes[0];
    node.put("/f", b"content");
    let (older, newer) = (share(node), {
        let created_ms = filegrid_base::clock::now_ms();
        poll(|| filegrid_base::clock::now_ms() > created_ms);
        share(node)
    });
    let old_text = std::fs::read_to_string(cluster.member.secrets_key()).unwrap();
    let (old, new_text) = (keys(&cluster)[0]["id"].clone(), new_secrets_key().unwrap());
    write_keys(&cluster, &format!("{old_text}{new_text}"));
    poll_eq!(keys(&cluster).len(), 2);
    let new = keys(&cluster).into_iter().find(|key| key["id"] != old).unwrap();
    until(204, || {
        admin(&cluster, "POST", &format!("/{}/use", new["id"].as_str().unwrap()))
    });
    poll_eq!(key(&cluster, old.as_str().unwrap())["secrets"], 0);
    // As if the key had been replaced between the two links, and a thief had derived the second URL with it.
    let mut choice: SecretsKeyChoice = cluster.member.store().registry().secrets_key().unwrap().clone();
    choice.replaced[0].until_ms = older["createdAt"].as_i64().unwrap();
    let expected = Some(choice.current.clone());
    cluster
        .member
        .propose(&StoreCommand::Registry(RegistryCommand::ChooseSecretsKey {
            expected,
            choice,
        }));
    write_keys(&cluster, &new_text);
    until(404, || open(node, &newer));
    assert_eq!(open(node, &older).text(), "content");
    let shown = node.request(
        &node.token,
        "GET",
        &format!("/shares/{}", newer["id"].as_str().unwrap()),
        &[],
        b"",
    );
    assert_eq!(open(node, &shown.json()).text(), "content");
}
