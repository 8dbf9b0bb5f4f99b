//! Tests of `filegridctl` with the credentials for the members, and without the operator's token.

use std::process::Command;

use filegrid_harness::{Server, built_programs, poll_eq, ports};
use serde_json::{Value, json};

use crate::cluster::member::Member;

/// Runs `filegridctl --json`. Without a node, its address `admin` is closed and it has a wrong token.
fn call(member: &Member, node: Option<&Server>, words: &str) -> Result<Value, String> {
    let closed = ports::reserve_address();
    let port = node.map_or(closed.port(), |node| node.port_of("admin"));
    let mut command = Command::new(built_programs::directory().join("filegridctl"));
    command
        .env("FILEGRIDCTL_MEMBERS", member.name())
        .env("FILEGRIDCTL_SECRET_FILE", member.secret())
        .env("FILEGRIDCTL_ADMIN", format!("127.0.0.1:{port}"))
        .env(
            "FILEGRIDCTL_OPERATOR_TOKEN",
            node.map_or("wrong", Server::operator_token),
        );
    let output = command.arg("--json").args(words.split(' ')).output().unwrap();
    serde_json::from_slice(&output.stdout).map_err(|_| String::from_utf8(output.stderr).unwrap())
}

/// Removes the fields that change by themselves, and those that only home nodes know.
fn stable(mut value: Value) -> Value {
    match &mut value {
        Value::Array(items) => items.iter_mut().for_each(|item| *item = stable(item.take())),
        Value::Object(fields) => {
            fields.retain(|name, _| name != "usage" && name != "heard_ms");
            fields
                .values_mut()
                .for_each(|field| *field = stable(field.take()));
        }
        _ => {}
    }
    value
}

#[test]
#[ignore = "slow"]
fn members_and_nodes_give_the_same_output() {
    let member = Member::started();
    let node = member.node(&[]);
    let by_members = |words: &str| call(&member, None, words).unwrap();
    let by_node = |words: &str| call(&member, Some(&node), words).unwrap();
    let created = by_members("association create Acme --wait 60");
    assert_eq!(created["ready"], true, "{created}");
    let key = created["associationKey"].as_str().unwrap();
    by_members("association update Acme --handle acme --max-files 5 --bin-days 3");
    let keys = by_members("api-user create acme --scopes all --root /in");
    let user = format!("{key} {}", keys["accessKey"].as_str().unwrap());
    let keys = by_members(&format!("api-user rotate {user}"));
    by_node("account create anna --access RW --max-files 3 --association acme");
    node.login(
        &["associationKey", "accessKey", "secretKey"].map(|name| keys[name].as_str().unwrap().to_owned()),
    );
    for words in [
        "association list",
        "association show acme",
        "api-user list acme",
        &format!("api-user disable {user}"),
        "account list acme",
        "node list",
        "lost",
    ] {
        assert_eq!(stable(by_members(words)), stable(by_node(words)), "{words}");
    }
    let refused = call(&member, None, "account delete anna --association acme").unwrap_err();
    assert!(
        refused.contains("needs the operator's API of a node"),
        "{refused}"
    );

    assert_eq!(by_members(&format!("api-user delete {user}"))["deleted"], true);
    assert_eq!(by_members("api-user list acme"), json!([]));
    let refused = call(&member, None, "association delete acme --force").unwrap_err();
    assert!(refused.contains("disable it first"), "{refused}");
    by_members("association disable acme");
    assert_eq!(by_members("association delete acme --wait 60")["deleted"], true);
    by_members(&format!("node drain {}", created["home"].as_str().unwrap()));
    poll_eq!(node.probe("/readyz").status, 503);
}
