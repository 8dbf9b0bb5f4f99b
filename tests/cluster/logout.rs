//! Tests of logouts in a cluster.

use filegrid_harness::{Server, until};
use serde_json::json;

use crate::cluster::relay::Pair;

#[test]
#[ignore = "slow"]
fn a_logout_at_one_node_ends_the_login_at_all() {
    let pair = Pair::start();
    let post = |server: &Server, token: &str, target: &str| server.json(token, target, &json!({}));
    let token = pair.home.login(pair.home.keys());
    let renewed = post(&pair.home, &token, "/apiaccess/renew").json();
    let renewed = renewed["token"].as_str().unwrap();
    assert_eq!(post(&pair.other, &token, "/apiaccess/logout").status, 204);
    for server in [&pair.home, &pair.other] {
        until(401, || post(server, renewed, "/apiaccess/renew"));
        assert_eq!(post(server, &server.token, "/api/list/entries").status, 200);
    }
}
