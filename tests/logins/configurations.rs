//! Tests of logins to accounts that a configuration is about to change.

use filegrid_harness::poll;
use filegrid_harness::totp::code;

use super::second_factor::enrol;
use super::*;

/// Sends a document that gives `anna` a description.
fn put(server: &Server, query: &str, fields: &[(&str, &str)]) -> Response {
    let account = json!({"chroot": "/home", "accessRights": "RW", "selfService": true, "description": "new"});
    let document = json!({"accounts": {NAME: account}}).to_string();
    let target = format!("/configurations/main?adopt=true{query}");
    server.request(&server.token, "PUT", &target, fields, document.as_bytes())
}

fn plan(server: &Server) -> String {
    let response = put(server, "&dryRun=true", &[]);
    assert_eq!(response.status, 200, "{}", response.text());
    response.field("etag").unwrap().to_owned()
}

fn read(server: &Server, ending: &str) -> Value {
    let target = format!("/ftpaccounts/id/1{ending}");
    expect(200, server.ask(&server.token, "GET", &target, NONE))
}

#[test]
#[ignore = "slow"]
fn the_first_login_of_an_imported_account_keeps_a_plan_valid_but_a_new_password_does_not() {
    let server = Server::start();
    let hash = "$1$LFdBbzSY$Pe0SuCUvGKUvvQs3yV0x7.";
    anna(&server, &json!({"password": null, "passwordHash": hash}));
    let tag = plan(&server);
    token(&server, "imported password");
    poll(|| read(&server, "")["lastLoginAt"].is_i64());
    assert_eq!(plan(&server), tag);

    let change = json!({"password": PASSWORD});
    expect(200, as_operator(&server, "PATCH", "/accounts/1", &change));
    expect(412, put(&server, "", &[("If-Match", &tag)]));
}

#[test]
#[ignore = "slow"]
fn logins_with_codes_and_app_passwords_keep_a_plan_valid() {
    let server = Server::start();
    anna(&server, &json!({"selfService": true}));
    let (secret, recovery) = enrol(&server);
    let own = text(&expect(200, log_in(&server, PASSWORD, Some(&recovery[0])))["token"]);
    let app_password = new_app_password(&server, &own);
    let tag = plan(&server);
    for code in [&code(&secret, 1), &recovery[1]] {
        expect(200, log_in(&server, PASSWORD, Some(code)));
    }
    assert!(programs_admit(&server, &app_password));
    poll(|| read(&server, "/passwords")["items"][0]["lastUsedAt"].is_i64());
    expect(200, put(&server, "", &[("If-Match", &tag)]));
    assert_eq!(read(&server, "")["description"], "new");
}
