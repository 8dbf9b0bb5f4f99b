//! Tests of logins by LDAP, against OpenLDAP and against Samba's Active Directory.

use std::io::Write as _;
use std::net::TcpListener;

use filegrid_harness::directory::{BASE, PERSON_PASSWORD, SERVICE_PASSWORD, Samba, Slapd, in_own_network};
use filegrid_harness::sftp::{Sftp, own_key};
use filegrid_harness::totp::code;
use filegrid_harness::{poll, ports};

use super::*;

const NEW_PASSWORD: &str = "Another horse 2";

/// Node with a directory.
struct Company {
    server: Server,
    /// Route of the provider.
    route: String,
}

impl Company {
    fn with(server: Server, provider: &Value) -> Self {
        let id = text(&send(&server, "POST /providers", provider, 201)["id"]);
        let route = format!("/providers/{id}");
        Self { server, route }
    }

    /// Returns a directory with `anna` and `bert` in `sales`, which is in `staff`, and with `carl`.
    fn of_slapd(settings: &[(&str, &str)]) -> (Slapd, Self) {
        let slapd = Slapd::start();
        slapd.add_people(&["anna", "bert", "carl"]);
        slapd.add_group(
            "sales",
            &[
                Slapd::person("anna"),
                Slapd::person("bert"),
                Slapd::group("staff"),
            ],
        );
        slapd.add_group("staff", &[Slapd::group("sales")]);
        let provider = slapd.provider(&rules(&json!({})));
        let company = Self::with(slapd.start_node(settings), &provider);
        (slapd, company)
    }

    fn log_in(&self, name: &str, password: &str) -> Response {
        self.server.ask(
            "",
            "POST",
            "/apiaccess/login",
            &json!({"username": name, "password": password}),
        )
    }

    #[track_caller]
    fn token(&self, name: &str) -> String {
        text(&expect(200, self.log_in(name, PERSON_PASSWORD))["token"])
    }

    /// Returns the name of the account that a person reaches.
    #[track_caller]
    fn account_of(&self, name: &str, password: &str) -> String {
        let token = text(&expect(200, self.log_in(name, password))["token"]);
        text(&send_as(&self.server, &token, "GET /me", NONE, 200)["name"])
    }

    #[track_caller]
    fn add_key(&self, name: &str) {
        send_as(
            &self.server,
            &self.token(name),
            "PATCH /me",
            &json!({"rsaKey": own_key()}),
            200,
        );
    }

    fn admits_key(&self, name: &str) -> bool {
        sftp::runtime()
            .block_on(sftp::login_by(&self.server, name, Secret::OwnKey))
            .is_ok()
    }

    /// Changes the provider, which also empties the cache of passwords.
    #[track_caller]
    fn change(&self, fields: &Value) {
        send(&self.server, &format!("PATCH {}", self.route), fields, 200);
    }

    #[track_caller]
    fn refresh(&self, status: u16) {
        send(
            &self.server,
            &format!("POST {}/refresh", self.route),
            NONE,
            status,
        );
    }

    fn test(&self, name: &str) -> Value {
        send(
            &self.server,
            &format!("POST {}/test", self.route),
            &json!({"username": name}),
            200,
        )
    }

    fn health(&self) -> Value {
        let mut jobs = send(&self.server, "GET /jobs", NONE, 200);
        assert_eq!(jobs["items"][0]["kind"], "provider");
        jobs["items"][0]["health"].take()
    }
}

/// Returns one rule for `staff`, in another spelling than the directory's.
fn rules(more: &Value) -> Value {
    let mut rule = json!({
        "group": "CN=Staff, OU=Groups, DC=example, DC=test", "role": "colleague", "chroot": "/home/{name}",
    });
    rule.as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    json!([rule])
}

#[test]
#[ignore = "needs slapd"]
fn a_member_of_a_nested_group_logs_in_on_every_protocol() {
    let (slapd, company) = Company::of_slapd(&[]);
    let server = &company.server;
    assert!(programs_admit(server, PERSON_PASSWORD));
    assert_eq!(company.account_of("ANNA", PERSON_PASSWORD), NAME);
    assert_eq!(account_named(server, NAME)["chroot"], "/home/anna");
    // The cache has served the other protocols and spellings.
    assert_eq!(slapd.binds_of(NAME), 1);
    assert!(!server.log().contains(PERSON_PASSWORD) && !server.log().contains(SERVICE_PASSWORD));

    let test = company.test("Bert");
    assert_eq!(
        test["groups"],
        json!([Slapd::group("sales"), Slapd::group("staff")]),
        "{test}"
    );
    assert_eq!([&test["ok"], &test["rule"]], [&json!(true), &json!(0)]);
    assert_eq!(
        [&company.test("carl")["ok"], &company.test("carl")["rule"]],
        [&json!(false), NONE]
    );
    assert!(account_named(server, "bert").is_null());
    assert_eq!(
        send_as(server, "", "GET /apiaccess/oidc", NONE, 200)["items"],
        json!([])
    );

    slapd.set(&Slapd::person(NAME), "userPassword", &[NEW_PASSWORD]);
    expect(200, company.log_in(NAME, NEW_PASSWORD));
    let secured = format!("ldaps://127.0.0.1:{}", slapd.tls_port);
    company.change(&json!({"urls": [secured], "bindPassword": SERVICE_PASSWORD}));
    expect(401, company.log_in(NAME, PERSON_PASSWORD));
    expect(200, company.log_in(NAME, NEW_PASSWORD));
}

#[test]
#[ignore = "needs slapd"]
fn the_directory_receives_no_password_of_a_person_without_access() {
    let (slapd, company) = Company::of_slapd(&[]);
    // The server would accept the first, and finds `anna` for the last two.
    for (name, password) in [
        (NAME, ""),
        ("carl", PERSON_PASSWORD),
        ("*", PERSON_PASSWORD),
        ("ａnna", PERSON_PASSWORD),
        ("anna ", PERSON_PASSWORD),
    ] {
        expect(401, company.log_in(name, password));
    }
    for guard in [
        json!({"allowedNetworks": ["192.0.2.0/24"]}),
        json!({"protocols": ["sftp"]}),
    ] {
        company.change(&json!({"rules": rules(&guard)}));
        expect(401, company.log_in(NAME, PERSON_PASSWORD));
    }
    assert_eq!([slapd.binds_of(NAME), slapd.binds_of("carl")], [0, 0]);
    assert!(account_named(&company.server, NAME).is_null());

    // All spellings share the guesses of one name.
    company.change(&json!({"rules": rules(&json!({}))}));
    let spellings = [
        "bert", "Bert", "bErt", "beRt", "berT", "BErt", "BERt", "BERT", "bERT", "beRT", "BeRt", "bErT",
    ];
    let statuses = spellings.map(|name| company.log_in(name, "a guess").status);
    assert_eq!(statuses.last(), Some(&429), "{statuses:?}");
}

#[test]
#[ignore = "needs slapd"]
fn a_person_who_leaves_loses_sessions_and_keys_and_may_return() {
    let (slapd, company) = Company::of_slapd(&[]);
    let anna = Slapd::person(NAME);
    company.add_key(NAME);
    company.add_key("bert");
    slapd.set(&anna, "pwdAccountLockedTime", &["20990101000000Z"]);
    company.refresh(204);
    assert!(company.admits_key(NAME), "a lockout closes nobody");

    let both = [anna.clone(), Slapd::person("bert")];
    for (dn, attribute, leaving, returning) in [
        (&anna, "pwdAccountLockedTime", vec!["000001010000Z"], vec![]),
        (
            &Slapd::group("sales"),
            "member",
            vec![&*both[1]],
            vec![&*both[0], &*both[1]],
        ),
    ] {
        let mut session = Sftp::start_by(&company.server, NAME, Secret::OwnKey);
        slapd.set(dn, attribute, &leaving);
        company.refresh(204);
        assert!(session.has_ended());
        assert_eq!(account_named(&company.server, NAME)["closedByProvider"], true);
        assert!(!company.admits_key(NAME) && company.admits_key("bert"));
        expect(401, company.log_in(NAME, PERSON_PASSWORD));
        slapd.set(dn, attribute, &returning);
        company.refresh(204);
        assert!(company.admits_key(NAME));
    }
}

#[test]
#[ignore = "needs slapd"]
fn no_name_of_a_group_keeps_people_who_leave_from_being_closed() {
    let (slapd, mut company) = Company::of_slapd(&[]);
    company.server.allow_log("provider");
    let escaped = r#"\#sales \<\"north\"\;\>"#;
    slapd.add_group(escaped, &[Slapd::person("carl")]);
    for (group, name, state) in [
        (Slapd::group(escaped), NAME, "working"),
        (format!("no attribute=x,{BASE}"), "bert", "failing"),
    ] {
        let both = [
            rules(&json!({"group": group}))[0].take(),
            rules(&json!({}))[0].take(),
        ];
        company.change(&json!({"rules": both}));
        company.add_key(name);
        slapd.change(&format!("dn: {}\nchangetype: delete", Slapd::person(name)));
        company.refresh(204);
        assert!(!company.admits_key(name));
        assert_eq!(company.health()["state"], state);
    }
}

#[test]
#[ignore = "needs slapd"]
fn the_node_notices_a_deleted_person_by_itself() {
    let (slapd, company) = Company::of_slapd(&[("TEST_HOUSEKEEPING_S", "1")]);
    company.add_key(NAME);
    let token = company.token(NAME);
    let password = new_app_password(&company.server, &token);
    assert!(programs_admit(&company.server, &password));
    slapd.change(&format!("dn: {}\nchangetype: delete", Slapd::person(NAME)));
    poll(|| !company.admits_key(NAME));
    send_as(&company.server, &token, "GET /me", NONE, 401);
    assert!(!programs_admit(&company.server, &password));
}

#[test]
#[ignore = "needs slapd"]
fn a_renamed_person_keeps_the_account_and_a_namesake_gets_another() {
    let (slapd, company) = Company::of_slapd(&[]);
    let server = &company.server;
    company.change(&json!({"rules": rules(&json!({"group": "*"}))}));
    company.add_key(NAME);
    slapd.change(&format!(
        "dn: {}\nchangetype: modrdn\nnewrdn: uid=anne\ndeleteoldrdn: 1",
        Slapd::person(NAME)
    ));
    slapd.add_people(&[NAME]);
    slapd.set(&Slapd::person(NAME), "userPassword", &[NEW_PASSWORD]);
    company.refresh(204);
    assert_eq!(company.account_of("anne", PERSON_PASSWORD), NAME);
    assert_eq!(company.account_of(NAME, NEW_PASSWORD), "anna-2");
    assert_eq!(account_named(server, "anna-2")["chroot"], "/home/anna-2");
    assert!(company.admits_key(NAME) && !company.admits_key("anna-2"));
    let history = || send(server, "GET /history?actor=anna-2", NONE, 200).to_string();
    poll(|| history().contains("login.succeeded"));

    // A local account wins, until it is bound to the directory.
    let bert = server.add_account("bert", PASSWORD, "/home/bert", "RW");
    for spelling in ["bert", "Bert"] {
        expect(401, company.log_in(spelling, PERSON_PASSWORD));
    }
    assert!(
        company
            .test("bert")
            .to_string()
            .contains("a local account has this name")
    );
    let provider = company.route.rsplit('/').next().unwrap();
    send(
        server,
        "PATCH /ftpaccounts",
        &json!({"Id": bert, "Provider": provider, "Email": "b@example.com"}),
        200,
    );
    assert_eq!(company.account_of("bert", PERSON_PASSWORD), "bert");

    slapd.change(&format!(
        "dn: cn=twin,{BASE}\nobjectClass: inetOrgPerson\nsn: twin\nuid: carl\nuserPassword: {PERSON_PASSWORD}"
    ));
    expect(401, company.log_in("carl", PERSON_PASSWORD));
}

#[test]
#[ignore = "needs slapd"]
fn an_outage_is_reported_and_closes_nobody() {
    let (mut slapd, mut company) = Company::of_slapd(&[]);
    company.server.allow_log("provider");
    company.server.add_account("local", PASSWORD, "/local", "RW");
    company.add_key(NAME);
    let password = new_app_password(&company.server, &company.token(NAME));
    slapd.stop();
    company.refresh(503);
    // These are no failed logins, so the throttle lets the person in afterwards.
    for _ in 0..12 {
        assert!(
            !expect(503, company.log_in("bert", PERSON_PASSWORD))
                .to_string()
                .contains("127.0.0.1")
        );
    }
    expect(200, company.log_in("local", PASSWORD));
    assert!(company.admits_key(NAME) && programs_admit(&company.server, &password));
    assert!(
        text(&company.health()["cause"]).contains("ldap://127.0.0.1"),
        "{}",
        company.health()
    );
    slapd.start_again();
    company.token("bert");
    company.refresh(204);
    assert_eq!(company.health()["state"], "working");

    for fault in [
        json!({"baseDn": format!("ou=groups,{BASE}")}),
        json!({"baseDn": BASE, "bindPassword": "expired"}),
    ] {
        company.change(&fault);
        company.refresh(503);
        assert_ne!(company.log_in("nobody", PERSON_PASSWORD).status, 200);
        assert!(company.admits_key(NAME));
        assert_eq!(company.health()["state"], "failing");
    }
    let mut moved = rules(&json!({}));
    moved
        .as_array_mut()
        .unwrap()
        .push(rules(&json!({"group": Slapd::group("moved")}))[0].take());
    company.change(&json!({"bindPassword": SERVICE_PASSWORD, "rules": moved}));
    company.refresh(204);
    assert!(
        text(&company.health()["cause"]).contains("cn=moved"),
        "{}",
        company.health()
    );
}

#[test]
#[ignore = "needs slapd"]
fn dead_silent_and_babbling_servers_are_passed_over() {
    let (slapd, company) = Company::of_slapd(&[]);
    let [silent, endless] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let ports = [
        ports::reserve(),
        silent.local_addr().unwrap().port(),
        endless.local_addr().unwrap().port(),
        slapd.port,
    ];
    std::thread::spawn(move || {
        for mut stream in endless.incoming().flatten().take(20) {
            let head = [0x30, 0x84, 0x7f, 0xff, 0xff, 0xff];
            let _ = stream
                .write_all(&head)
                .and_then(|()| stream.write_all(&vec![0; 8 << 20]));
        }
    });
    let urls = ports.map(|port| format!("ldap://127.0.0.1:{port}"));
    company.change(&json!({"urls": urls, "bindPassword": SERVICE_PASSWORD}));
    company.token(NAME);
    let stages = company.test(NAME)["stages"].take();
    for (index, cause) in [
        "no server accepts",
        "no reply within 5 seconds",
        "longer than",
        "accepts",
    ]
    .iter()
    .enumerate()
    {
        assert!(text(&stages[index]["detail"]).contains(cause), "{stages}");
    }
}

#[test]
#[ignore = "needs slapd"]
fn a_rule_can_demand_a_second_factor() {
    let (_slapd, company) = Company::of_slapd(&[]);
    let server = &company.server;
    company.change(&json!({"rules": rules(&json!({"requireTotp": true}))}));
    assert!(!programs_admit(server, PERSON_PASSWORD));
    let token = company.token(NAME);
    send_as(server, &token, "POST /api/list/entries", &json!({}), 403);
    let begun = send_as(server, &token, "POST /me/totp", NONE, 200);
    let secret = text(&begun["secret"]);
    let confirmation = json!({"enrolment": begun["enrolment"], "code": code(&secret, 0)});
    send_as(server, &token, "POST /me/totp/confirm", &confirmation, 200);
    company.refresh(204);
    assert_eq!(
        expect(401, log_in(server, PERSON_PASSWORD, None))["code"],
        "code-required"
    );
    assert!(!programs_admit(server, PERSON_PASSWORD));
    let token = text(&expect(200, log_in(server, PERSON_PASSWORD, Some(&code(&secret, 1))))["token"]);
    assert!(programs_admit(server, &new_app_password(server, &token)));
}

#[test]
#[ignore = "needs slapd"]
fn only_an_administrator_of_the_whole_tree_decides_where_passwords_go() {
    let (slapd, mut company) = Company::of_slapd(&[]);
    company.server.allow_log("provider");
    let server = &company.server;
    let provider = slapd.provider(&rules(&json!({})));
    send(server, "POST /providers", &provider, 409);
    let scopes =
        "file.list file.read file.create file.delete file.rename ftpaccount.create ftpaccount.update";
    for request in ["POST /providers", "POST /providers/ldap/test"] {
        send_as(server, &server.user(scopes, "/sales"), request, &provider, 403);
    }
    let change = format!("PATCH {}", company.route);
    send_as(
        server,
        &server.user(scopes, "/"),
        &change,
        &json!({"rules": rules(&json!({"role": "administrator"}))}),
        403,
    );
    for fault in [
        json!({"rules": rules(&json!({"group": "staff"}))}),
        json!({"urls": ["https://127.0.0.1"]}),
        json!({"nameAttribute": "uid)(cn=*"}),
        json!({"issuer": "https://id.example"}),
        json!({"kind": "oidc"}),
    ] {
        send(server, &change, &fault, 400);
    }

    // Neither a test nor a change sends the stored password to a new address.
    let id = company.route.rsplit('/').next().unwrap();
    let urls = json!([format!("ldaps://127.0.0.1:{}", slapd.tls_port)]);
    let unsaved = send(
        server,
        "POST /providers/ldap/test",
        &json!({"id": id, "urls": urls}),
        200,
    );
    assert!(
        unsaved.to_string().contains("bindPassword is missing"),
        "{unsaved}"
    );
    company.token(NAME);
    company.change(&json!({"urls": urls}));
    expect(503, company.log_in(NAME, PERSON_PASSWORD));

    // A node trusts no unknown certificate, and reaches no private network by default.
    for (settings, cause) in [
        (vec![("provider_networks", "127.0.0.0/8")], "certificate"),
        (vec![], "provider_networks"),
    ] {
        let test = send(
            &Server::start_with(&settings),
            "POST /providers/ldap/test",
            &provider,
            200,
        );
        assert!(test["ok"] == false && test.to_string().contains(cause), "{test}");
    }
}

#[test]
#[ignore = "needs netns, samba"]
fn people_of_an_active_directory_log_in_and_leave() {
    in_own_network(|| {
        let samba = Samba::start();
        for name in ["anna", "bert", "carl", "dora", "emil"] {
            samba.tool(&["user", "create", name, PERSON_PASSWORD]);
        }
        samba.tool(&["group", "add", "Sales"]);
        samba.tool(&["group", "add", "Staff"]);
        samba.tool(&["group", "addmembers", "Sales", "anna"]);
        samba.tool(&["group", "addmembers", "Staff", "Sales"]);
        let group = |name: &str| format!("CN={name},CN=Users,DC=example,DC=test");
        let rules = json!([
            {"group": group("Staff"), "role": "colleague", "chroot": "/home/{name}"},
            {"group": group("Domain Users"), "role": "partner", "chroot": "/guests/{name}"},
        ]);
        let company = Company::with(samba.start_node(), &samba.provider(&rules));
        let server = &company.server;
        let test = company.test("Anna");
        assert!(
            test["ok"] == true
                && test["groups"]
                    .as_array()
                    .unwrap()
                    .contains(&group("Staff").into()),
            "{test}"
        );
        assert!(programs_admit(server, PERSON_PASSWORD));
        for name in ["anna", "bert", "carl", "dora", "emil"] {
            company.add_key(name);
        }
        assert_eq!(account_named(server, "bert")["chroot"], "/guests/bert");
        expect(401, company.log_in("bert", ""));
        assert!(company.test("dc$").to_string().contains("not that of a person"));

        samba.tool(&["user", "setpassword", "anna", "--newpassword", NEW_PASSWORD]);
        samba.tool(&[
            "user",
            "rename",
            "anna",
            "--samaccountname",
            "anne",
            "--force-new-cn",
            "Müller\\, Anne",
            "--upn",
            "anne@example.test",
        ]);
        samba.tool(&["user", "create", "anna", PERSON_PASSWORD]);
        samba.tool(&["user", "disable", "bert"]);
        samba.tool(&["user", "delete", "carl"]);
        samba.tool(&["user", "setexpiry", "dora", "--days", "0"]);
        samba.tool(&[
            "user",
            "setpassword",
            "emil",
            "--newpassword",
            NEW_PASSWORD,
            "--must-change-at-next-login",
        ]);
        let dead = format!("ldaps://127.0.0.1:{}", ports::reserve());
        company.change(&json!({"urls": [dead, "ldap://127.0.0.1"], "bindPassword": SERVICE_PASSWORD}));
        company.refresh(204);
        assert_eq!(company.health()["state"], "working", "{}", company.health());
        assert_eq!(
            ["anna", "bert", "carl", "dora", "emil"].map(|name| company.admits_key(name)),
            [true, false, false, false, true]
        );
        expect(401, company.log_in("anne", PERSON_PASSWORD));
        assert_eq!(company.account_of("anne", NEW_PASSWORD), NAME);
        assert_eq!(company.account_of(NAME, PERSON_PASSWORD), "anna-2");
        assert!(text(&expect(401, company.log_in("emil", NEW_PASSWORD))["detail"]).contains("new password"));
        samba.tool(&["user", "enable", "bert"]);
        company.token("bert");
        assert!(company.admits_key("bert"));
    });
}
