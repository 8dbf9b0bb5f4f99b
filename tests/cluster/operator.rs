//! Tests of operator commands that nodes carry out.

use filegrid_common::registry::AssociationChange;
use filegrid_harness::{Server, poll, poll_eq, until};
use filegrid_tree::AssociationId;
use filegridctl::client::OperatorClient;
use filegridctl::settings;
use serde_json::{Value, json};

use crate::cluster::member::{Member, event_of};
use crate::cluster::relay::Pair;

/// Timeout in seconds for an association on its home node.
pub(crate) const WAIT_S: u64 = 60;
/// Timeout for work that nodes do in the background.
pub(crate) const PATIENCE: std::time::Duration = std::time::Duration::from_secs(WAIT_S);

impl Member {
    /// Returns a client with an operator's rights for this member.
    pub(crate) fn operator(&self) -> OperatorClient {
        let variables = [
            ("FILEGRIDCTL_MEMBERS", self.name()),
            ("FILEGRIDCTL_SECRET_FILE", self.secret()),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value));
        OperatorClient::new(settings::load(None, variables.into_iter()).unwrap())
    }
}

/// Logs in with new API keys and returns the token.
fn token(server: &Server, keys: &Value) -> String {
    let keys = json!({
        "AssociationKey": keys["associationKey"], "AccessKey": keys["accessKey"], "SecretKey": keys["secretKey"],
    });
    let answer = until(200, || server.json("", "/apiaccess/auth", &keys));
    answer.json()["token"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn an_association_of_the_command_line_is_used_and_deleted_with_its_files() {
    let member = Member::started();
    let first = member.node(&[]);
    let operator = first.operator_client();
    let second = member.second_node(&first, &[], None);
    let home = event_of(&first.json(&first.token, "/api/mkdir", &json!({"Params": "/here"}))).node;
    poll(|| member.store().producers().iter().any(|of| of.node != home));
    // The second node becomes the home, because it has no association yet.
    let made = operator
        .create_association("Acme", None, None, WAIT_S)
        .unwrap()
        .json;
    assert_ne!(made["home"], format!("{home:016x}"));
    assert_eq!(made["ready"], true);
    let key: AssociationId = made["associationKey"].as_str().unwrap().parse().unwrap();
    let scopes = filegrid_common::registry::Scopes::all();
    let keys = operator.create_user(key, scopes, "/", "").unwrap().json;
    let user = token(&second, &keys);
    event_of(&second.upload_as(&user, &[("f", "a", b"1")], None));
    let listed = second.json(&user, "/api/list/files", &json!({}));
    assert_eq!(listed.json()[0]["name"], "a");

    let disable = AssociationChange {
        enabled: Some(false),
        ..AssociationChange::default()
    };
    operator.update_association(key, disable).unwrap();
    poll_eq!(second.json(&user, "/api/list/files", &json!({})).status, 401);
    let deleted = operator.delete_association(key, false, WAIT_S).unwrap().json;
    assert_eq!(deleted["deleted"], true);
    assert!(member.store().registry().association_state(key).is_none());
    // The other association is unchanged.
    event_of(&first.upload(&[("f", "b", b"1")], None));
}

#[test]
#[ignore = "slow"]
fn any_node_lists_and_ends_the_sessions_of_others() {
    let Pair { home, other, .. } = &Pair::start();
    let mut upload = other.connect();
    // The body stops after its first bytes, so that the request goes on.
    let head = format!(
        "PUT /dav/large HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {}\r\nContent-Length: 9000000\r\n\r\nbytes",
        other.token
    );
    upload.send(head.as_bytes());
    let listed = |server: &Server| {
        let token = server.operator_token();
        let listed = server.ask_admin(token, "GET", "/admin/sessions", &Value::Null);
        assert_eq!(listed.status, 200, "{}", listed.text());
        listed.json()["items"].clone()
    };
    // The home node lists the request, and the other one shows its list.
    poll_eq!(listed(other)[0]["path"], "/large");
    let sessions = listed(other);
    assert_eq!(sessions.as_array().unwrap().len(), 1, "{sessions}");
    assert_eq!(listed(home)[0]["id"], sessions[0]["id"]);
    let id = sessions[0]["id"].as_str().unwrap();
    other.operator_client().end_session(id).unwrap();
    assert_eq!(upload.reply("PUT").status, 502);
    poll_eq!(listed(other), json!([]));
    assert_eq!(home.get("/large").status, 404);
}

#[test]
#[ignore = "slow"]
fn any_node_shows_what_only_the_home_node_knows() {
    let Pair { home, other, .. } = &Pair::start();
    let get = |path: &str| {
        let reply = until(200, || {
            other.ask_admin(other.operator_token(), "GET", path, &Value::Null)
        });
        reply.json()
    };
    home.add_account("anna", "correct horse", "/anna", "RW");
    // The server sends nothing to private addresses, so the delivery stays.
    let webhook = json!({"url": "http://127.0.0.1:9/", "types": ["file.created"]});
    let webhook = home.json(&home.token, "/webhooks", &webhook).json();
    let webhook = format!("/admin/webhooks/{}", webhook["id"].as_str().unwrap());
    home.put("/anna/a", b"12345");
    let association = format!("/admin/associations/{}", home.association());
    poll_eq!(get(&association)["usage"]["bytes"], 5);
    assert_eq!(get("/admin/associations")["items"][0]["usage"]["bytes"], 5);
    poll_eq!(
        get(&format!("{association}/accounts"))["items"][0]["usage"]["bytes"],
        5
    );
    poll_eq!(get("/admin/webhooks")["items"][0]["status"]["pending"], 1);
    poll_eq!(
        get(&format!("{webhook}/deliveries"))["items"][0]["path"],
        "/anna/a"
    );
}
