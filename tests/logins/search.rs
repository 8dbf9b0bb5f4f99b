//! `/ftpaccounts/search`: filters, orders and pages.

use filegrid_harness::Server;
use serde_json::json;

use super::{NONE, expect};

#[test]
fn accounts_are_filtered_sorted_and_paged_within_the_root_of_the_caller() {
    let server = Server::start();
    for number in (0..102).rev() {
        let name = format!("P{number:03}");
        let account = json!({
            "Username": name, "Email": format!("{number}@example.com"), "Chroot": format!("/{}/{name}", number % 2),
            "AccessRights": "RW",
        });
        assert!(server.json(&server.token, "/ftpaccounts/create", &account).status < 300);
    }
    let search = |token: &str, query: &str| {
        expect(
            200,
            server.ask(token, "GET", &format!("/ftpaccounts/search?{query}"), NONE),
        )
    };
    let first = search(&server.token, "");
    assert_eq!(
        (&first["total"], &first["items"][0]["username"]),
        (&json!(102), &json!("P000"))
    );
    let last = search(
        &server.token,
        &format!("cursor={}", first["cursor"].as_str().unwrap()),
    );
    assert_eq!(
        (&last["cursor"], &last["items"][1]["username"]),
        (NONE, &json!("P101"))
    );
    let found = search(&server.token, "match=p01&sort=-username");
    assert_eq!(
        (&found["total"], &found["items"][0]["username"]),
        (&json!(10), &json!("P019"))
    );

    let manager = server.user("ftpaccount.list", "/1");
    assert_eq!(search(&manager, "")["total"], 51);
    for query in ["match=P000", "match=/1/", "id=102"] {
        assert_eq!(search(&manager, query)["total"], 0, "{query}");
    }
    server
        .ask(&manager, "GET", "/ftpaccounts/search?sort=size", NONE)
        .is_problem(400);
}
