//! Tests that logs and lists of failures have no secrets, and no lines or terminal controls of clients.

use filegrid_harness::Server;
use serde_json::{Value, json};

const FORM: (&str, &str) = ("Content-Type", "application/x-www-form-urlencoded");

#[test]
#[ignore = "slow"]
fn no_log_has_a_secret_that_a_client_has_misplaced() {
    for format in ["text", "json"] {
        let mut server = Server::start_with(&[("log_format", format)]);
        let secret_of = |reply: Value| {
            reply["url"]
                .as_str()
                .unwrap()
                .rsplit('/')
                .next()
                .unwrap()
                .to_owned()
        };
        let share = secret_of(
            server
                .json(&server.token, "/shares", &json!({"paths": ["/"]}))
                .json(),
        );
        let link = json!({"method": "upload", "paths": ["/"], "expiresIn": 600.0});
        let link = secret_of(server.json(&server.token, "/api/links", &link).json());
        let (key, token) = (server.keys()[2].clone(), server.token.clone());
        for target in [
            format!("//s/{share}"),
            format!("/x/s/{share}/files"),
            format!("/x/l/{link}"),
        ] {
            server.request("", "GET", &target, &[], b"").is_problem(404);
            server
                .ask_admin(server.operator_token(), "GET", &target, &Value::Null)
                .is_problem(404);
        }
        server
            .request("", "GET", &format!("/x/{token}"), &[], b"")
            .is_problem(404);
        let swapped = json!({"AssociationKey": server.association(), "AccessKey": key, "SecretKey": "x"});
        server.json("", "/apiaccess/auth", &swapped).is_problem(401);
        for (fields, body, expected) in [
            (&[FORM][..], r#"{"Password":"tr0ub4dor"}"#, "this looks like JSON"),
            (&[FORM], "Password:tr0ub4dor", "unknown field `…`"),
            (&[FORM], "MaxBytes=tr0ub4dor", "MaxBytes: expected a whole number"),
            (&[], r#"{"Password":4711081542}"#, "Password: expected a string"),
        ] {
            let refused = server.request(&token, "POST", "/ftpaccounts/create", fields, body.as_bytes());
            refused.is_problem(400);
            assert!(refused.text().contains(expected), "{}", refused.text());
        }
        let meta = json!({"files": "tr0ub4dor"});
        server.upload(&[("f", "f", b"1")], Some(meta)).is_problem(400);
        let failures = server.ask_admin(server.operator_token(), "GET", "/admin/failures", &Value::Null);
        server.stop_in_order();
        let signature = token.rsplit('.').next().unwrap();
        assert!(server.log().contains("/x/s/…/files"));
        for text in [server.log(), failures.text()] {
            assert!(text.contains("sk_…"), "{text}");
            for secret in [&share, &link, &key, signature, "tr0ub4dor", "4711081542"] {
                assert!(!text.contains(secret), "{secret}: {text}");
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn no_value_adds_a_line_or_controls_the_terminal() {
    let name = "a\nforged\u{1b}[2J\u{9b}\u{202e}";
    for format in ["text", "json"] {
        let mut server = Server::start_with(&[("log_format", format)]);
        server.call("/api/mkdir", json!({"Params": name}));
        server.stop_in_order();
        // The warning about a wrong filter repeats it without quotes.
        let mut other = Server::start_by(&[("log_format", format)], |command| {
            command.env("FILEGRID_LOG", format!("x={name}"));
        });
        other.allow_log("ignoring FILEGRID_LOG");
        other.stop_in_order();
        for log in [server.log(), other.log()] {
            assert!(log.contains("a\\nforged"), "{log}");
            assert!(
                !log.contains("\nforged") && !log.contains(['\u{1b}', '\u{9b}', '\u{202e}']),
                "{log}"
            );
        }
    }
}
