//! Webhooks that send mails, against aiosmtpd.

use std::net::TcpListener;
use std::process::{Command, Stdio};

use filegrid_base::clock;
use filegrid_harness::process::{Running, assert_success, run, spawn};
use filegrid_harness::receiver::{Receiver, Reply};
use filegrid_harness::signal::{self, Signal};
use filegrid_harness::{Server, poll, poll_eq, until};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::events::hook::Hook;

const TO: &str = "mailto:ops@example.com";

struct MailServer {
    _process: Running,
    directory: TempDir,
    port: String,
}

impl MailServer {
    fn start(mode: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        if mode != "plain" {
            let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=mail -days 1 \
                             -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:TRUE \
                             -keyout key.pem -out certificate.pem";
            assert_success(&run(Command::new("openssl")
                .args(arguments.split(' '))
                .current_dir(&directory)));
        }
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/events/mail_server.py");
        let mut python = Command::new("python3");
        let process = Running(spawn(
            python
                .arg(script)
                .arg(directory.path())
                .arg(mode)
                .stderr(Stdio::null()),
        ));
        let read_port = || std::fs::read_to_string(directory.path().join("port")).unwrap_or_default();
        poll(|| read_port().ends_with('\n'));
        Self {
            _process: process,
            port: read_port().trim_end().to_owned(),
            directory,
        }
    }

    /// Starts a node that uses this server without TLS.
    fn node(&self) -> Server {
        node(&format!("smtp://127.0.0.1:{}", self.port), "")
    }

    fn mails(&self) -> Vec<Value> {
        let lines = std::fs::read_to_string(self.directory.path().join("mails")).unwrap_or_default();
        lines
            .lines()
            .map_while(|line| serde_json::from_str(line).ok())
            .collect()
    }

    /// Waits for the mail with an index.
    #[track_caller]
    fn mail(&self, index: usize) -> Value {
        poll(|| self.mails().len() > index);
        self.mails().swap_remove(index)
    }
}

fn node(url: &str, ca: &str) -> Server {
    Server::start_with(&[
        ("smtp_url", url),
        ("smtp_from", "Files <files@example.com>"),
        ("mail_domains", "example.com"),
        ("outbound_ca", ca),
        ("webhook_networks", "127.0.0.1"),
    ])
}

#[test]
#[ignore = "needs python3, python:aiosmtpd"]
fn the_first_event_is_sent_at_once_and_later_ones_are_collected() {
    let mails = MailServer::start("plain");
    let mut server = mails.node();
    let fields = json!({"types": ["file.created"], "description": "Bank"});
    let hook = Hook::create_for(&server, "mailto:ops@example.com,o'neil+edi@EXAMPLE.com", fields);
    assert_eq!(hook.show(&server)["digestSeconds"], 300);
    server.put("/in/größe.csv", b"abc");
    let first = mails.mail(0);
    assert_eq!(
        first["recipients"],
        json!(["ops@example.com", "o'neil+edi@EXAMPLE.com"])
    );
    let headers = &first["headers"];
    assert_eq!(headers["subject"], "[Bank] file.created /in/größe.csv");
    assert_eq!(
        (&headers["from"], &headers["bcc"]),
        (&json!("Files <files@example.com>"), &Value::Null)
    );
    assert_eq!(headers["auto-submitted"], "auto-generated");
    assert!(
        first["text"]
            .as_str()
            .unwrap()
            .contains("  bytes: 3\n  by: user AK_"),
        "{first}"
    );

    let names: Vec<_> = (0..105).map(|number| format!("{number}.csv")).collect();
    let files: Vec<_> = names.iter().map(|name| ("f", name.as_str(), &b""[..])).collect();
    assert_eq!(server.upload(&files, None).status, 200);
    poll(|| hook.show(&server)["status"]["lag"] == 0 && hook.show(&server)["status"]["pending"] == 0);
    server.stop_and_restart();
    server.put("/last.csv", b"");
    poll_eq!(hook.show(&server)["status"]["lag"], 0);
    server.kill_and_restart();
    poll_eq!(hook.show(&server)["status"]["lag"], 0);
    assert_eq!(mails.mails().len(), 1);

    hook.set(&server, json!({"digestSeconds": 1}));
    let second = mails.mail(1);
    assert!(
        second["headers"]["subject"]
            .as_str()
            .unwrap()
            .ends_with(".csv and 105 more"),
        "{second}"
    );
    let text = second["text"].as_str().unwrap();
    assert_eq!(text.matches("file.created /").count(), 100);
    assert!(text.contains("Further events that are not listed: 6\n"), "{text}");
    assert_ne!(second["headers"]["message-id"], headers["message-id"]);
}

#[test]
#[ignore = "needs python3, python:aiosmtpd"]
fn a_refused_mail_is_repeated_with_its_message_id_after_a_kill() {
    let mails = MailServer::start("plain");
    let (mut server, refuse) = (mails.node(), mails.directory.path().join("refuse"));
    std::fs::write(&refuse, "").unwrap();
    let hook = Hook::create_for(&server, TO, json!({"types": ["file.created"]}));
    server.put("/a.csv", b"");
    poll(|| {
        hook.show(&server)["status"]["lastError"]
            .as_str()
            .is_some_and(|error| error.contains("451"))
    });
    signal::send(server.pid(), Signal::KILL);
    std::fs::remove_file(refuse).unwrap();
    server.restart();
    poll(|| mails.mails().iter().any(|mail| mail["isRefused"] == false));
    let all = mails.mails();
    assert!(
        all.len() > 1
            && all
                .iter()
                .all(|mail| mail["headers"]["message-id"] == all[0]["headers"]["message-id"])
    );
    poll_eq!(
        hook.call(&server, "GET", "/deliveries", &Value::Null)["items"][0]["state"],
        "delivered"
    );
    assert_eq!(
        hook.request(&server, "POST", "/deliveries/0/retry", &Value::Null)
            .status,
        409
    );
}

#[test]
#[ignore = "needs python3, python:aiosmtpd"]
fn a_mail_is_delivered_although_the_server_never_says_goodbye() {
    let mails = MailServer::start("plain");
    std::fs::write(mails.directory.path().join("linger"), "").unwrap();
    let server = mails.node();
    let sent = Hook::create_for(&server, TO, json!({})).call(&server, "POST", "/test", &Value::Null);
    assert_eq!(
        (&sent["reply"], &sent["error"]),
        (&json!("250 queued"), &Value::Null)
    );
}

#[test]
#[ignore = "needs python3, python:aiosmtpd, openssl"]
fn logins_work_by_both_kinds_of_tls_and_only_with_a_known_certificate() {
    for (mode, scheme, query) in [("starttls", "smtp", "?tls=required"), ("implicit", "smtps", "")] {
        let mails = MailServer::start(mode);
        let ca = mails.directory.path().join("certificate.pem");
        let test = |password: &str, ca: &str| {
            let server = node(
                &format!(
                    "{scheme}://files%40example.com:{password}@127.0.0.1:{}{query}",
                    mails.port
                ),
                ca,
            );
            Hook::create_for(&server, TO, json!({})).call(&server, "POST", "/test", &Value::Null)
        };
        for (password, ca, cause) in [
            ("p%3Aw%2Fd", "", "certificate"),
            ("wrong", ca.to_str().unwrap(), "535"),
        ] {
            let failed = test(password, ca);
            assert!(
                failed["error"].as_str().unwrap().contains(cause),
                "{mode}: {failed}"
            );
        }
        assert_eq!(test("p%3Aw%2Fd", ca.to_str().unwrap())["reply"], "250 queued");
        let mail = mails.mail(0);
        assert_eq!(
            (&mail["headers"]["subject"], &mail["isEncrypted"]),
            (&json!("[filegrid] webhook.test"), &json!(true))
        );
    }
    let plain = MailServer::start("plain");
    let server = node(&format!("smtp://127.0.0.1:{}?tls=required", plain.port), "");
    let failed = Hook::create_for(&server, TO, json!({})).call(&server, "POST", "/test", &Value::Null);
    assert!(
        failed["error"].as_str().unwrap().contains("STARTTLS") && plain.mails().is_empty(),
        "{failed}"
    );
}

#[test]
#[ignore = "needs python3, python:aiosmtpd"]
fn an_association_sends_a_hundred_mails_an_hour() {
    let mails = MailServer::start("plain");
    let server = mails.node();
    let fields = json!({"types": ["file.created"], "digestSeconds": 0});
    let hooks: Vec<_> = (0..51)
        .map(|_| Hook::create_for(&server, TO, fields.clone()))
        .collect();
    server.put("/a", b"");
    mails.mail(50);
    server.put("/b", b"");
    mails.mail(99);
    poll(|| hooks.iter().all(|hook| hook.show(&server)["status"]["lag"] == 0));
    assert_eq!(
        hooks[0].request(&server, "POST", "/test", &Value::Null).status,
        429
    );
    assert_eq!(mails.mails().len(), 100);
}

#[test]
fn a_silent_mail_server_delays_no_other_webhook() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let (server, receiver) = (
        node(&format!("smtp://{}", silent.local_addr().unwrap()), ""),
        Receiver::start(),
    );
    let fields = json!({"types": ["file.created"]});
    let waiting = Hook::create_for(&server, TO, fields.clone());
    server.put("/a", b"");
    let _connection = silent.accept().unwrap();
    Hook::create(&server, &receiver, fields);
    server.put("/b", b"");
    receiver.accepted(1);
    assert_eq!(waiting.show(&server)["status"]["pending"], 1);
}

#[test]
#[ignore = "slow"]
fn recipients_need_the_permission_of_the_operator() {
    let refusal = |server: &Server, body: Value| {
        let reply = server.json(&server.token, "/webhooks", &body);
        assert_eq!(reply.status, 400, "{body}");
        reply.text()
    };
    assert!(refusal(&Server::start(), json!({"url": TO})).contains("smtp_url"));
    let unused = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut server = node(&format!("smtp://{}", unused.local_addr().unwrap()), "");
    let eleven = format!("mailto:{}", ["a@example.com"; 11].join(","));
    for (body, cause) in [
        (
            json!({"url": "mailto:ops@example.com,a@example.org"}),
            "mail_domains",
        ),
        (
            json!({"url": "mailto:a%example.org@example.com"}),
            "addresses in ASCII",
        ),
        (
            json!({"url": "mailto:a@example.org@example.com"}),
            "addresses in ASCII",
        ),
        (
            json!({"url": "mailto:a@example.com?cc=b@example.org"}),
            "addresses in ASCII",
        ),
        (json!({"url": "mailto:a\r\nb@example.com"}), "addresses in ASCII"),
        (json!({"url": "mailto:"}), "addresses in ASCII"),
        (json!({"url": eleven}), "more than 10"),
        (json!({"url": TO, "link": true}), "link"),
        (json!({"url": TO, "digestSeconds": 86_401}), "digestSeconds"),
        (
            json!({"url": "http://127.0.0.1/", "digestSeconds": 1}),
            "digestSeconds",
        ),
    ] {
        assert!(refusal(&server, body.clone()).contains(cause), "{body}");
    }
    let hook = Hook::create_for(&server, TO, json!({}));
    for url in ["mailto:a@example.org", "http://127.0.0.1/"] {
        assert_eq!(
            hook.request(&server, "PATCH", "", &json!({"url": url})).status,
            400,
            "{url}"
        );
    }
    server.set("mail_domains", "example.org");
    server.stop_and_restart();
    let failed = hook.call(&server, "POST", "/test", &Value::Null);
    assert!(
        failed["error"].as_str().unwrap().contains("mail_domains"),
        "{failed}"
    );
}

#[test]
#[ignore = "needs python3, python:aiosmtpd"]
fn a_new_user_gets_no_waiting_events_of_an_earlier_directory() {
    let mails = MailServer::start("plain");
    let (server, scopes) = (mails.node(), "webhook.manage file.list");
    let hook = Hook::create_as(
        &server,
        &server.user(scopes, "/c"),
        TO,
        json!({"types": ["file.created"]}),
    );
    server.put("/c/=?utf-8?q?other?=", b"");
    assert_eq!(
        mails.mail(0)["headers"]["subject"],
        "[filegrid] file.created /=\\?utf-8?q?other?="
    );
    server.put("/c/former", b"");
    server.call("/api/delete", json!({"Filelist": ["/c"]}));
    let deleted_ms = clock::now_ms();
    poll(|| clock::now_ms() > deleted_ms && hook.show(&server)["status"]["lag"] == 0);
    server.call("/api/mkdir", json!({"Params": "/c"}));
    let taken = hook.for_user(&server.user(scopes, "/c"));
    taken.set(&server, json!({"url": "mailto:new@example.com"}));
    poll_eq!(hook.deliveries(&server, "failed").len(), 1);
    server.put("/c/present", b"");
    poll_eq!(hook.show(&server)["status"]["lag"], 0);
    taken.set(&server, json!({"digestSeconds": 0}));
    assert_eq!(
        mails.mail(1)["headers"]["subject"],
        "[filegrid] file.created /present"
    );
}

#[test]
#[ignore = "needs python3, python:aiosmtpd"]
fn invitations_and_resets_are_mailed_and_a_request_reveals_no_account() {
    let mails = MailServer::start("plain");
    let mut server = mails.node();
    server.set("external_url", "https://files.example.com");
    server.stop_and_restart();
    let ask = |route: &str, body: Value| server.ask("", "POST", route, &body);
    let account =
        json!({"Username": "anna", "AccessRights": "RW", "Chroot": "/anna", "Email": "anna@example.com"});
    let id = server.call("/ftpaccounts/create", account)["id"].take();
    let invited = server
        .ask(
            &server.token,
            "POST",
            &format!("/ftpaccounts/id/{id}/invitation"),
            &json!({}),
        )
        .json();
    assert_eq!(
        (&invited["sentTo"], &invited["url"]),
        (&json!("anna@example.com"), &Value::Null)
    );
    let follow = |index: usize, password: &str| {
        let text = mails.mail(index)["text"].as_str().unwrap().to_owned();
        let (_, rest) = text.split_once("https://files.example.com/#invitation=").unwrap();
        let chosen = ask(
            "/apiaccess/password",
            json!({"token": rest.lines().next(), "password": password}),
        );
        assert_eq!(chosen.status, 200, "{}", chosen.text());
        assert_eq!(
            ask(
                "/apiaccess/login",
                json!({"username": "anna", "password": password})
            )
            .status,
            200
        );
    };
    follow(0, "the first password");
    for name in ["nobody", "anna", "anna"] {
        let response = ask("/apiaccess/reset", json!({"username": name}));
        assert_eq!((response.status, response.text()), (204, String::new()));
    }
    follow(1, "the second password");
    // This mail follows any that the repeated request may have caused.
    server.ask(
        &server.token,
        "POST",
        &format!("/ftpaccounts/id/{id}/invitation"),
        &json!({}),
    );
    assert_eq!(
        mails.mail(2)["headers"]["subject"],
        "[filegrid] Choose the password of your account"
    );
}

#[test]
#[ignore = "needs python3, python:aiosmtpd"]
fn a_closed_mailbox_is_reported_and_the_others_get_the_mail() {
    let mails = MailServer::start("plain");
    let server = mails.node();
    let hook = Hook::create_for(
        &server,
        "mailto:gone@example.com,ops@example.com",
        json!({"types": ["file.created"]}),
    );
    server.put("/a", b"1");
    assert_eq!(mails.mail(0)["recipients"], json!(["ops@example.com"]));
    poll_eq!(hook.show(&server)["status"]["health"]["state"], "blocked");
    assert!(
        hook.show(&server)["status"]["health"]["cause"]
            .to_string()
            .contains("gone@example.com")
    );
}

#[test]
#[ignore = "needs python3, python:aiosmtpd, openssl"]
fn a_token_replaces_the_password_and_a_refused_one_is_not_kept() {
    let mails = MailServer::start("starttls");
    let count = std::sync::atomic::AtomicUsize::new(0);
    let issuer = Receiver::start_with(move |_, _| {
        let is_first = count.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == 0;
        let token = if is_first { "first" } else { "second" };
        Reply::Json(json!({"access_token": token, "expires_in": 3600}))
    });
    let mut server = Server::start_with(&[
        (
            "smtp_url",
            &format!(
                "smtp://files%40example.com:s3cret@127.0.0.1:{}?tls=required",
                mails.port
            ),
        ),
        (
            "smtp_oauth_url",
            &format!("{}?client_id=files&scope=mail", issuer.url()),
        ),
        ("smtp_from", "files@example.com"),
        ("webhook_networks", "127.0.0.1"),
        (
            "outbound_ca",
            mails.directory.path().join("certificate.pem").to_str().unwrap(),
        ),
        ("mail_domains", "example.com"),
    ]);
    server.allow_log("webhook");
    let hook = Hook::create_for(&server, TO, json!({}));
    let error = hook.call(&server, "POST", "/test", &Value::Null)["error"].to_string();
    assert!(
        error.contains("refuses the login: 535") && error.contains("401"),
        "{error}"
    );
    for _ in 0..2 {
        let sent = until(200, || hook.request(&server, "POST", "/test", &Value::Null));
        assert_eq!(sent.json()["error"], Value::Null);
    }
    let requests = issuer.attempts();
    assert_eq!((requests.len(), mails.mails().len()), (2, 2));
    assert_eq!(
        requests[1].body,
        b"grant_type=client_credentials&client_id=files&scope=mail&client_secret=s3cret"
    );
}

#[test]
#[ignore = "needs python3, python:aiosmtpd"]
fn a_sender_with_an_umlaut_announces_its_encoding() {
    let mails = MailServer::start("plain");
    let url = format!("smtp://127.0.0.1:{}", mails.port);
    let settings = [
        ("smtp_url", url.as_str()),
        ("smtp_from", "büro@example.com"),
        ("mail_domains", "example.com"),
    ];
    let server = Server::start_with(&settings);
    Hook::create_for(&server, TO, json!({})).call(&server, "POST", "/test", &Value::Null);
    assert!(mails.mail(0)["options"].to_string().contains("SMTPUTF8"));
}

/// Creates an account with an address, and returns its route.
fn account_with_address(server: &Server, name: &str, address: &str) -> String {
    let account = json!({
        "Username": name, "Password": "correct horse", "AccessRights": "RW", "Chroot": "/", "Email": address
    });
    let id = server.call("/ftpaccounts/create", account)["id"].take();
    format!("/ftpaccounts/id/{id}")
}

#[test]
#[ignore = "needs python3, python:aiosmtpd"]
fn a_reset_by_address_ends_no_invitation_and_no_session() {
    let mails = MailServer::start("plain");
    let mut server = mails.node();
    server.set("external_url", "https://files.example.com");
    server.stop_and_restart();
    let ask = |route: &str, body: Value| server.ask("", "POST", route, &body);
    let post = |route: &str, body: Value| server.ask(&server.token, "POST", route, &body);
    let get = |token: &str, route: &str| server.ask(token, "GET", route, &Value::Null);
    let is_open = |text: &Value| {
        let (_, rest) = text.as_str().unwrap().split_once("#invitation=").unwrap();
        ask("/apiaccess/password", json!({"token": rest.lines().next()})).status == 200
    };
    assert_eq!(post("/brands", json!({"name": "Acme"})).status, 201);
    let anna = account_with_address(&server, "anna", "anna@example.com");
    let invited = post(&format!("{anna}/invitation"), json!({"send": false})).json();
    ask("/apiaccess/reset", json!({"username": "Anna@Example.com"}));
    let text = mails.mail(0)["text"].take();
    assert!(is_open(&text) && is_open(&invited["url"]));
    let (text, port) = (text.as_str().unwrap(), server.port_of("sftp"));
    assert!(text.contains("with Acme") && text.contains(&format!("SFTP port: {port}")));

    let bert = account_with_address(&server, "bert@example.com", "office@example.com");
    let login = json!({"username": "bert@example.com", "password": "correct horse"});
    let session = ask("/apiaccess/login", login).json();
    for _ in 0..5 {
        ask("/apiaccess/reset", json!({"username": "BERT@example.com"}));
    }
    // A second stored reset would have ended the first.
    assert!(is_open(&mails.mail(1)["text"]));
    let stored = get(&server.token, &bert).json()["invitation"].take();
    assert!(stored["issuer"].is_null() && stored["expiresAt"].is_i64());
    assert_eq!(get(session["token"].as_str().unwrap(), "/me").status, 200);
}

#[test]
#[ignore = "needs python3, python:aiosmtpd"]
fn invitations_leave_the_mails_of_webhooks() {
    let mails = MailServer::start("plain");
    let server = mails.node();
    let route = account_with_address(&server, "anna", "anna@example.com") + "/invitation";
    for _ in 0..100 {
        assert_eq!(server.ask(&server.token, "POST", &route, &json!({})).status, 201);
    }
    let _hook = Hook::create_for(&server, TO, json!({"types": ["file.created"]}));
    server.put("/in/a.csv", b"abc");
    assert_eq!(mails.mail(100)["recipients"], json!(["ops@example.com"]));
}

#[test]
#[ignore = "needs python3, python:aiosmtpd"]
fn a_delayed_reset_is_repeated_while_its_link_is_valid() {
    let mails = MailServer::start("plain");
    let (mut server, refuse) = (mails.node(), mails.directory.path().join("refuse"));
    server.set("external_url", "https://files.example.com");
    server.stop_and_restart();
    server.expect_log("the mail of a password reset");
    std::fs::write(&refuse, "").unwrap();
    let [_, bert, _] = ["anna", "bert", "gone"].map(|name| {
        let route = account_with_address(&server, name, &format!("{name}@example.com"));
        server.ask("", "POST", "/apiaccess/reset", &json!({"username": name}));
        route
    });
    poll_eq!(server.log().matches("password reset is delayed").count(), 2);
    server.ask(
        &server.token,
        "DELETE",
        &format!("{bert}/invitation"),
        &Value::Null,
    );
    // The node gives up on the withdrawn link and on the closed mailbox.
    poll_eq!(server.log().matches("cannot send the mail").count(), 2);
    std::fs::remove_file(refuse).unwrap();
    let accepted = || mails.mails().into_iter().find(|mail| mail["isRefused"] == false);
    poll(|| accepted().is_some());
    assert_eq!(accepted().unwrap()["recipients"], json!(["anna@example.com"]));
}
