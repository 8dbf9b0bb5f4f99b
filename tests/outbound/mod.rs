//! Each kind of outbound connection, in each situation that a company's network has.
//!
//! Targets pass their whole test. The other servers refuse the request, and the node must quote their reply.

mod network;

use filegrid_harness::{Server, identity_provider, poll_for, until};
use serde_json::{Value, json};

use self::network::{GREETING, HALF_DEAD, INSIDE, Network, OUTSIDE, with_network};

const TARGET_WORKS: &str = r#""error":null"#;
const ACME_FAILURE: &str = "cannot get a certificate";

/// A column of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Situation {
    Proxy,
    ProxyRefusesHost,
    ProxyLacksLogin,
    Exception,
    ExceptionInClosedNetwork,
    /// All other situations have the self-signed certificate in `outbound_ca`.
    UntrustedCertificate,
    DeadAddresses,
}

/// Rules by which a kind of connection reaches its server.
#[derive(Clone, Copy)]
enum Route {
    /// Through the proxy, or directly into the networks of this setting.
    Customer(&'static str),
    /// Through the proxy, or directly into any network.
    Operator,
    Direct,
}

const WEBHOOKS: Route = Route::Customer("webhook_networks");
const TARGETS: Route = Route::Customer("target_networks");
const PROVIDERS: Route = Route::Customer("provider_networks");

/// A row: name, route, use of TLS, the text that shows contact with the server, and the attempt.
type Kind = (&'static str, Route, bool, &'static str, fn(&Office) -> String);

#[rustfmt::skip]
const KINDS: [Kind; 14] = [
    ("webhook",       WEBHOOKS,        true,  GREETING,     |it| try_webhook(&it.node, &it.site.service("https"))),
    ("bucket",        TARGETS,         true,  TARGET_WORKS, |it| it.try_bucket("https")),
    ("plain bucket",  TARGETS,         false, TARGET_WORKS, |it| it.try_bucket("http")),
    ("SFTP",          TARGETS,         false, TARGET_WORKS, |it| it.try_partner(&it.site.network.sftp.target)),
    ("FTP",           TARGETS,         true,  TARGET_WORKS, |it| it.try_partner(&it.site.network.ftp.target)),
    ("plain webhook", WEBHOOKS,        false, GREETING,     |it| try_webhook(&it.node, &it.site.service("http"))),
    ("call",          WEBHOOKS,        true,  GREETING,     |it| it.try_call("https")),
    ("plain call",    WEBHOOKS,        false, GREETING,     |it| it.try_call("http")),
    ("OIDC",          PROVIDERS,       true,  GREETING,     |it| it.try_provider()),
    ("ACME",          Route::Operator, true,  GREETING,     |it| it.acme_failure()),
    ("mail token",    WEBHOOKS,        true,  GREETING,     |it| it.try_mail_token()),
    ("mail",          Route::Direct,   true,  GREETING,     |it| try_webhook(&it.node, "mailto:ops@example.com")),
    ("scanner",       Route::Direct,   false, GREETING,     |it| it.try_step("scan", &json!({"kind": "scan"}))),
    ("cloud role",    Route::Direct,   false, TARGET_WORKS, |it| it.try_role()),
];

/// Returns the texts that the result of an attempt must contain.
fn expected(situation: Situation, (_, route, has_tls, contact, _): Kind) -> Vec<&'static str> {
    match (situation, route) {
        (Situation::UntrustedCertificate, _) if has_tls => vec!["certificate is self-signed", "outbound_ca"],
        (_, Route::Direct) => vec![contact],
        (Situation::ProxyRefusesHost, _) => {
            vec!["the outbound proxy", "403", "Filtered", "outbound_no_proxy"]
        }
        (Situation::ProxyLacksLogin, _) => vec!["the outbound proxy", "407", "login in outbound_proxy"],
        (Situation::ExceptionInClosedNetwork, Route::Customer(setting)) => {
            vec!["private or special address", setting]
        }
        _ => vec![contact],
    }
}

#[test]
#[ignore = "needs netns, tinyproxy, openssl, sshd, ssh-keygen, vsftpd"]
fn each_kind_of_connection_works_or_names_its_obstacle() {
    with_network(|network| {
        std::thread::scope(|scope| {
            for situation in [
                Situation::Proxy,
                Situation::ProxyRefusesHost,
                Situation::ProxyLacksLogin,
                Situation::Exception,
                Situation::ExceptionInClosedNetwork,
                Situation::UntrustedCertificate,
                Situation::DeadAddresses,
            ] {
                scope.spawn(move || check_column(Site { network, situation }));
            }
        });
    });
}

fn check_column(site: Site) {
    let directory = site.service("https");
    let mut node = site.start_node(&[("acme_names", "node.test"), ("acme_directory", &directory)]);
    node.expect_log(ACME_FAILURE);
    let (office, mut wrong) = (Office { site, node }, Vec::new());
    for kind @ (name, .., attempt) in KINDS {
        let (result, expected) = (attempt(&office), expected(site.situation, kind));
        if !expected.iter().all(|text| result.contains(text)) {
            wrong.push(format!("{name}: expected {expected:?} in {result}"));
        }
    }
    assert!(wrong.is_empty(), "{:?}:\n{}", site.situation, wrong.join("\n"));
}

#[test]
fn a_server_of_another_protocol_is_described_in_words() {
    let other = Server::start();
    let ssh = format!("127.0.0.1:{}", other.port_of("sftp"));
    let node = Server::start_with(&[
        ("smtp_url", &format!("smtp://{ssh}")),
        ("smtp_from", "files@example.com"),
        ("mail_domains", "*"),
        ("webhook_networks", "127.0.0.1"),
    ]);
    for (url, expected) in [
        (format!("https://{ssh}").as_str(), "does not speak TLS"),
        ("mailto:ops@example.com", "not SMTP: SSH-2.0"),
    ] {
        let result = try_webhook(&node, url);
        assert!(result.contains(expected), "{result}");
    }
}

/// The network as a node sees it in one situation.
#[derive(Clone, Copy)]
struct Site<'n> {
    network: &'n Network,
    situation: Situation,
}

impl Site<'_> {
    fn host(self) -> &'static str {
        match self.situation {
            Situation::Proxy | Situation::ProxyLacksLogin | Situation::UntrustedCertificate => OUTSIDE,
            Situation::ProxyRefusesHost | Situation::Exception | Situation::ExceptionInClosedNetwork => {
                INSIDE
            }
            Situation::DeadAddresses => HALF_DEAD,
        }
    }

    fn url(self, scheme: &str) -> String {
        let port = match scheme {
            "http" => self.network.http,
            "https" => self.network.https,
            "smtps" => self.network.smtps,
            _ => self.network.scanner,
        };
        format!("{scheme}://{}:{port}", self.host())
    }

    fn service(self, scheme: &str) -> String {
        self.url(scheme) + "/a/service"
    }

    fn start_node(self, further: &[(&str, &str)]) -> Server {
        let anonymous = format!("http://127.0.0.1:{}", self.network.proxy);
        let proxy = anonymous.replace("//", "//anna:secret@");
        // `localhost` has the bucket of the cloud role. `Exception` omits the login, so that any use of the proxy
        // fails, also for a data connection of FTP.
        let (proxy, exceptions, networks) = match self.situation {
            Situation::Proxy | Situation::ProxyRefusesHost => (&*proxy, "localhost", ""),
            Situation::ProxyLacksLogin => (&*anonymous, "localhost", ""),
            Situation::Exception => (&*anonymous, "localhost,inside.test", "127.0.0.1"),
            Situation::ExceptionInClosedNetwork => (&*proxy, "localhost,inside.test", ""),
            Situation::UntrustedCertificate | Situation::DeadAddresses => ("", "", "127.0.0.1,2001:db8::/64"),
        };
        let (mail, scanner) = (self.url("smtps"), self.url("clamd"));
        let mut settings = vec![
            ("outbound_proxy", proxy),
            ("outbound_no_proxy", exceptions),
            ("webhook_networks", networks),
            ("target_networks", networks),
            ("provider_networks", networks),
            ("external_url", "https://node.test"),
            ("smtp_url", &mail),
            ("smtp_from", "files@example.com"),
            ("mail_domains", "*"),
            ("scanner", &scanner),
        ];
        if self.situation != Situation::UntrustedCertificate {
            settings.push(("outbound_ca", &self.network.certificate));
        }
        settings.extend(further);
        Server::start_by(&settings, |command| {
            command.env("AWS_METADATA_ENDPOINT", self.url("http"));
        })
    }
}

/// A node at a site.
struct Office<'n> {
    site: Site<'n>,
    node: Server,
}

impl Office<'_> {
    fn try_bucket(&self, scheme: &str) -> String {
        let target = json!({
            "name": scheme, "kind": "s3", "endpoint": self.site.url(scheme), "bucket": "files",
            "accessKeyId": "a", "secretAccessKey": "b",
        });
        create_and_test(&self.node, "/targets", &target)
    }

    fn try_partner(&self, target: &Value) -> String {
        let mut target = target.clone();
        target["host"] = self.site.host().into();
        create_and_test(&self.node, "/targets", &target)
    }

    fn try_role(&self) -> String {
        let post = |route: &str, body: &Value| {
            self.node
                .ask_admin(self.node.operator_token(), "POST", route, body)
        };
        let endpoint = format!("http://localhost:{}", self.site.network.http);
        let target = json!({"name": "role", "kind": "s3", "endpoint": endpoint, "bucket": "files"});
        let id = post("/admin/targets", &target).json()["id"].take();
        post(
            &format!("/admin/targets/{}/test", id.as_str().unwrap()),
            &Value::Null,
        )
        .text()
    }

    fn try_call(&self, scheme: &str) -> String {
        self.try_step(scheme, &json!({"kind": "call", "url": self.site.service(scheme)}))
    }

    fn try_step(&self, directory: &str, step: &Value) -> String {
        let flow =
            json!({"from": {"path": format!("/{directory}")}, "to": {"path": "/out"}, "steps": [step]});
        let jobs = create(&self.node, "/flows", &flow) + "/jobs";
        self.node.put(&format!("/{directory}/file"), b"content");
        let list = || self.node.ask(&self.node.token, "GET", &jobs, &Value::Null).json();
        poll_for(list, |jobs| jobs["items"][0]["reason"].is_string()).to_string()
    }

    fn try_provider(&self) -> String {
        let mut provider =
            identity_provider::settings(&json!([{"group": "*", "accessRights": "RO", "chroot": "/"}]));
        provider["issuer"] = self.site.service("https").into();
        create_and_test(&self.node, "/providers", &provider)
    }

    fn acme_failure(&self) -> String {
        self.node.wait_for_log(ACME_FAILURE);
        self.node
            .log()
            .lines()
            .filter(|line| line.contains(ACME_FAILURE))
            .collect()
    }

    fn try_mail_token(&self) -> String {
        let node = self.site.start_node(&[
            (
                "smtp_url",
                &self.site.url("smtps").replace("//", "//files:s3cret@"),
            ),
            ("smtp_oauth_url", &(self.site.service("https") + "?client_id=a")),
        ]);
        let result = try_webhook(&node, "mailto:ops@example.com");
        assert!(result.contains("cannot get a token"), "{result}");
        result
    }
}

/// Creates a resource, and returns its route.
fn create(node: &Server, route: &str, fields: &Value) -> String {
    let created = node.json(&node.token, route, fields);
    assert_eq!(created.status, 201, "{}", created.text());
    format!("{route}/{}", created.json()["id"].as_str().unwrap())
}

fn create_and_test(node: &Server, route: &str, fields: &Value) -> String {
    let route = create(node, route, fields) + "/test";
    // An association may test one webhook a second.
    until(200, || node.ask(&node.token, "POST", &route, &Value::Null)).text()
}

fn try_webhook(node: &Server, url: &str) -> String {
    create_and_test(node, "/webhooks", &json!({"url": url, "types": ["file.deleted"]}))
}
