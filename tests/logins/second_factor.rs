//! Tests of the second factor.

use filegrid_harness::sftp::own_key;
use filegrid_harness::totp::code;

use super::*;

/// Sets up a second factor, and returns its secret and the recovery codes.
pub(super) fn enrol(server: &Server) -> (String, Vec<String>) {
    let own = token(server, PASSWORD);
    let begun = expect(200, server.ask(&own, "POST", "/me/totp", NONE));
    let secret = text(&begun["secret"]);
    let confirm = |steps| {
        let body = json!({"enrolment": begun["enrolment"], "code": code(&secret, steps)});
        server.ask(&own, "POST", "/me/totp/confirm", &body)
    };
    expect(400, confirm(10));
    // Until it is confirmed, nobody is locked out.
    expect(200, log_in(server, PASSWORD, None));
    let codes = serde_json::from_value(expect(200, confirm(0))["recoveryCodes"].take()).unwrap();
    (secret, codes)
}

#[test]
#[ignore = "slow"]
fn the_password_works_only_with_a_code_and_each_code_once() {
    let mut server = Server::start();
    anna(&server, &json!({"selfService": true, "rsaKey": own_key()}));
    let (secret, recovery) = enrol(&server);
    assert_eq!(recovery.len(), 10);
    assert!(text(&expect(401, log_in(&server, PASSWORD, None))["type"]).ends_with("code-required"));
    assert!(!programs_admit(&server, PASSWORD));
    assert!(ssh_admits(&server, Secret::OwnKey));

    let codes = [code(&secret, 1), recovery[3].to_lowercase()];
    // A wrong password neither tells of the second factor nor uses the code up.
    assert!(
        !text(&expect(401, log_in(&server, "a guess", Some(&codes[0])))["type"]).ends_with("code-required")
    );
    for code in &codes {
        let statuses: Vec<_> = std::thread::scope(|scope| {
            let attempts = [(); 2].map(|()| scope.spawn(|| log_in(&server, PASSWORD, Some(code)).status));
            attempts.map(|attempt| attempt.join().unwrap()).into()
        });
        assert!(statuses.contains(&200) && statuses.contains(&401), "{statuses:?}");
    }
    server.kill_and_restart();
    for code in &codes {
        expect(401, log_in(&server, PASSWORD, Some(code)));
    }
    let own = text(&expect(200, log_in(&server, PASSWORD, Some(&recovery[0])))["token"]);
    assert!(programs_admit(&server, &new_app_password(&server, &own)));
    expect(204, server.ask(&own, "DELETE", "/me/totp", NONE));
    assert!(programs_admit(&server, PASSWORD));
}

#[test]
fn wrong_codes_are_throttled() {
    let server = Server::start();
    anna(&server, &json!({"selfService": true}));
    enrol(&server);
    let mut statuses = (0..20).map(|_| log_in(&server, PASSWORD, Some("AAAA-AAAA")).status);
    assert_eq!(statuses.find(|status| *status != 401), Some(429));
}

#[test]
#[ignore = "slow"]
fn an_account_that_needs_a_factor_can_only_enrol_also_after_a_reset() {
    let server = Server::start();
    let id = anna(
        &server,
        &json!({"requireTotp": true, "rsaKey": own_key(), "scopes": "ftpaccount.list"}),
    );
    let assert_locked = || {
        let own = token(&server, PASSWORD);
        assert_eq!(
            expect(200, server.ask(&own, "GET", "/me", NONE))["mustEnrol"],
            true
        );
        expect(
            403,
            server.ask(&own, "POST", "/api/list/entries", &json!({"path": "/"})),
        );
        expect(403, server.ask(&own, "GET", "/ftpaccounts", NONE));
        assert!(!ssh_admits(&server, Secret::OwnKey));
        assert!(!Ftp::connect(&server).try_login(NAME));
    };
    assert_locked();
    let (_, recovery) = enrol(&server);
    let own = text(&expect(200, log_in(&server, PASSWORD, Some(&recovery[0])))["token"]);
    expect(200, server.ask(&own, "GET", "/ftpaccounts", NONE));
    assert!(ssh_admits(&server, Secret::OwnKey));

    expect(
        200,
        server.ask(
            &server.token,
            "PATCH",
            "/ftpaccounts",
            &json!({"Id": id, "resetTotp": true}),
        ),
    );
    expect(401, server.ask(&own, "GET", "/me", NONE));
    assert_locked();
}

#[test]
fn an_enrolment_is_valid_only_for_its_account() {
    let server = Server::start();
    let id = anna(&server, &json!({"selfService": true}));
    let begun = expect(
        200,
        server.ask(&token(&server, PASSWORD), "POST", "/me/totp", NONE),
    );
    server.delete_account(id.as_u64().unwrap());
    anna(&server, &json!({"selfService": true}));
    let body = json!({"enrolment": begun["enrolment"], "code": code(&text(&begun["secret"]), 0)});
    expect(
        400,
        server.ask(&token(&server, PASSWORD), "POST", "/me/totp/confirm", &body),
    );
}
