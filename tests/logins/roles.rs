//! Tests of roles: their assignment, their edits, and what an editor may do.

use filegrid_harness::identity_provider::{self, SETTINGS};
use filegrid_harness::poll;
use filegrid_harness::sftp::own_key;

use super::providers::sign_on;
use super::*;

const FILE_SCOPES: &str = "file.list file.read file.create file.delete file.rename";
const ACCOUNT_SCOPES: &str = "ftpaccount.create ftpaccount.update ftpaccount.list ftpaccount.get";

#[track_caller]
fn create(server: &Server, name: &str, mut fields: Value) -> Value {
    fields["Username"] = name.into();
    fields["RsaKey"] = own_key().into();
    send(server, "POST /ftpaccounts/create", &fields, 200)
}

#[track_caller]
fn change(server: &Server, name: &str, mut fields: Value) -> Value {
    fields["Id"] = account_named(server, name)["id"].take();
    send(server, "PATCH /ftpaccounts", &fields, 200);
    account_named(server, name)
}

fn folder_names(account: &Value) -> Vec<String> {
    let folders = account["folders"].as_array().into_iter().flatten();
    folders.map(|folder| text(&folder["name"])).collect()
}

fn folder(name: &str) -> Value {
    json!({"name": name, "rights": ["list", "download"]})
}

fn cluster_version(server: &Server) -> Value {
    send(server, "GET /me", NONE, 200)["clusterVersion"].take()
}

#[test]
fn a_partner_of_a_script_exchanges_files_and_publishes_none() {
    let server = Server::start();
    let fields = json!({"Username": NAME, "Password": PASSWORD, "Role": "Partner"});
    let account = send(&server, "POST /ftpaccounts/create", &fields, 200);
    assert_eq!(
        [&account["role"], &account["chroot"]],
        ["partner", "/partners/anna"]
    );
    assert_eq!(account["overrides"], json!([]));
    server.put("/partners/anna/out/prices.csv", b"1");
    let own = token(&server, PASSWORD);
    send_as(&server, &own, "POST /shares", &json!({"paths": ["/out"]}), 403);
    assert_eq!(server.upload_as(&own, &[("f", "a.csv", b"1")], None).status, 403);
    assert_eq!(Ftp::login(&server).listing("NLST"), ["in", "out"]);
    let password = json!({"password": "only mine 12345", "currentPassword": PASSWORD});
    send_as(&server, &own, "PATCH /me", &password, 200);

    let unknown = json!({"Username": "bert", "Password": PASSWORD, "Role": "parner"});
    let refusal = send(&server, "POST /ftpaccounts/create", &unknown, 400);
    assert!(
        text(&refusal["detail"]).contains("partner, colleague"),
        "{refusal}"
    );
}

#[test]
fn an_edit_reaches_each_account_except_in_its_overrides() {
    let mut server = Server::start();
    create(&server, "plain", json!({"Role": "partner"}));
    let own = create(
        &server,
        "own",
        json!({"Role": "partner", "MaxFiles": 5, "Folders": [folder("returns")]}),
    );
    assert_eq!(own["overrides"], json!(["folders/returns", "maxFiles"]));
    create(
        &server,
        "other",
        json!({"AccessRights": "rw", "Chroot": "/other"}),
    );

    let edit = json!({
        "maxFiles": 5, "maxBytes": 1000, "chroot": "/new/{name}", "folders": [folder("out"), folder("news")],
    });
    let preview = send(&server, "POST /roles/partner/dependents", &edit, 200);
    assert!(
        preview["accounts"] == 2 && preview["openedFolders"] == json!(["in"]),
        "{preview}"
    );
    assert_eq!(folder_names(&account_named(&server, "plain")), ["in", "out"]);
    assert_eq!(send(&server, "PATCH /roles/partner", &edit, 200)["accounts"], 2);
    // An override stays one while the role has its value, and across unrelated changes.
    change(&server, "own", json!({"Description": "kept"}));
    server.kill_and_restart();
    send(&server, "PATCH /roles/partner", &json!({"maxFiles": 9}), 200);
    let [plain, own, other] = ["plain", "own", "other"].map(|name| account_named(&server, name));
    assert_eq!(folder_names(&plain), ["out", "news"]);
    assert_eq!(folder_names(&own), ["out", "returns", "news"]);
    assert_eq!(
        [&plain["maxFiles"], &own["maxFiles"], &own["maxBytes"]],
        [9, 5, 1000]
    );
    assert_eq!(plain["chroot"], "/partners/plain");
    assert!(other["maxBytes"].is_null() && other["role"].is_null());
    assert!(
        server
            .tree()
            .iter()
            .any(|path| path.starts_with("/partners/plain/news"))
    );

    let own = change(
        &server,
        "own",
        json!({"MaxFiles": 9, "MaxBytes": null, "Folders": [folder("out")]}),
    );
    assert_eq!(own["overrides"], json!(["folders/news", "maxBytes"]));
    // A client that sends a response back changes nothing.
    let returned = server.request(
        &server.token,
        "PATCH",
        "/ftpaccounts",
        &[],
        own.to_string().as_bytes(),
    );
    expect(200, returned);
    assert_eq!(account_named(&server, "own"), own);
    let found = |role: &str| {
        send(
            &server,
            &format!("GET /ftpaccounts/search?role={role}"),
            NONE,
            200,
        )["total"]
            .take()
    };
    assert_eq!([found("partner"), found(""), found("device")], [2, 1, 0]);
}

#[test]
fn joining_replaces_rights_and_keeps_own_limits_and_leaving_keeps_all() {
    let server = Server::start();
    let fields = json!({
        "AccessRights": "RW", "Chroot": "/old", "MaxFiles": 5, "Scopes": "history.read", "Folders": [folder("x")],
    });
    create(&server, NAME, fields);
    let joined = change(&server, NAME, json!({"Role": "partner"}));
    assert_eq!([&joined["accessRights"], &joined["chroot"]], ["RO", "/old"]);
    assert_eq!(folder_names(&joined), ["in", "out"]);
    assert_eq!(
        [&joined["scopes"], &joined["overrides"]],
        [NONE, &json!(["maxFiles"])]
    );

    let colleague = change(&server, NAME, json!({"Role": "colleague"}));
    assert_eq!([&colleague["allowSharing"], &colleague["folders"]], [NONE, NONE]);
    assert_eq!(colleague["maxFiles"], 5);

    send(&server, "PATCH /roles/colleague", &json!({"maxBytes": 7}), 200);
    send(&server, "DELETE /roles/colleague", NONE, 409);
    let left = change(&server, NAME, json!({"Role": null}));
    assert_eq!([&left["role"], &left["maxBytes"]], [NONE, &json!(7)]);
    send(&server, "DELETE /roles/colleague", NONE, 204);
    assert!(send(&server, "GET /roles/colleague", NONE, 200)["maxBytes"].is_null());
    send(&server, "DELETE /roles/colleague", NONE, 409);
}

#[test]
fn a_repeated_assignment_changes_nothing_more() {
    let server = Server::start();
    create(&server, NAME, json!({"AccessRights": "RW", "Chroot": "/anna"}));
    let request = json!({"Role": "partner", "Folders": [folder("out"), folder("returns")]});
    let first = change(&server, NAME, request.clone());
    assert_eq!(folder_names(&first), ["out", "returns"]);
    assert_eq!(change(&server, NAME, request), first);
}

#[test]
fn a_role_leads_no_account_into_the_directory_of_another() {
    let server = Server::start();
    create(&server, "acme", json!({"Role": "partner"}));
    change(&server, "acme", json!({"Username": "acme-old"}));
    let mut namesake = json!({"Username": "acme", "RsaKey": own_key(), "Role": "partner"});
    assert_eq!(
        send(&server, "POST /ftpaccounts/create", &namesake, 409)["field"],
        "Chroot"
    );
    namesake["Chroot"] = "/partners/acme-new".into();
    send(&server, "POST /ftpaccounts/create", &namesake, 200);
    // Both accounts stand for the same `{name}`.
    let personal = json!({"folders": [{"name": "archive", "path": "/archive/{name}", "rights": ["list"]}]});
    send(&server, "PATCH /roles/partner", &personal, 409);
    for name in ["..", "a/b"] {
        let fields = json!({"Username": name, "RsaKey": own_key(), "Role": "partner"});
        send(&server, "POST /ftpaccounts/create", &fields, 400);
    }

    let manager = server.user(&format!("{FILE_SCOPES} {ACCOUNT_SCOPES}"), "/sales");
    let fields = json!({"Username": "beta", "RsaKey": own_key(), "Role": "partner"});
    send_as(&server, &manager, "POST /ftpaccounts/create", &fields, 200);
    assert_eq!(account_named(&server, "beta")["chroot"], "/sales/partners/beta");
}

#[test]
fn a_personal_root_is_the_accounts_own_by_each_way() {
    let server = Server::start();
    let joining = json!({"Role": "partner", "Chroot": "/partners/{name}"});
    create(&server, "acme", json!({"AccessRights": "RW", "Chroot": "/old"}));
    assert_eq!(change(&server, "acme", joining)["chroot"], "/partners/acme");
    let above =
        json!({"Username": "partners", "RsaKey": own_key(), "Role": "colleague", "Chroot": "/{name}"});
    send(&server, "POST /ftpaccounts/create", &above, 409);
    create(&server, "partner", above);

    let account = json!({"role": "partner", "chroot": "/partners/{name}", "rsaKey": own_key()});
    let mut document = json!({"accounts": {"beta": account}});
    for name in ["beta", "gamma", "gamma"] {
        document["accounts"]["beta"]["username"] = name.into();
        send(&server, "PUT /configurations/c", &document, 200);
    }
    assert_eq!(account_named(&server, "gamma")["chroot"], "/partners/beta");
}

#[test]
fn a_change_of_one_field_keeps_what_the_role_gives() {
    let server = Server::start();
    let rights = json!(["list", "download", "upload"]);
    let role = json!({"name": "camera", "rights": rights, "chroot": "/", "trustCloseNotify": true});
    let shown = send(&server, "POST /roles", &role, 201)["accessRights"].take();
    let repeated = json!({"accessRights": shown, "description": "doors"});
    assert_eq!(
        send(&server, "PATCH /roles/camera", &repeated, 200)["rights"],
        rights
    );
    for note in ["front", "back"] {
        let document =
            json!({"accounts": {"door": {"role": "camera", "rsaKey": own_key(), "description": note}}});
        send(&server, "PUT /configurations/c", &document, 200);
        assert_eq!(account_named(&server, "door")["trustCloseNotify"], true);
    }
}

#[test]
#[ignore = "slow"]
fn a_change_that_waits_for_its_hash_undoes_no_edit_of_the_role() {
    let server = &Server::start();
    let id = create(server, "acme", json!({"Role": "partner"}))["id"].take();
    let ask = |method, route, fields: Value| server.ask(&server.token, method, route, &fields).status;
    std::thread::scope(|scope| {
        for number in 0..12 {
            let fields = json!({"Username": format!("p{number}"), "Password": PASSWORD, "Role": "device"});
            scope.spawn(move || ask("POST", "/ftpaccounts/create", fields));
        }
        poll(|| send(server, "GET /ftpaccounts", NONE, 200)[1].is_object());
        let count = send(server, "GET /ftpaccounts", NONE, 200)
            .as_array()
            .unwrap()
            .len();
        let fields = json!({"Id": id, "Password": PASSWORD, "Rights": ["list"]});
        let waiting = scope.spawn(move || ask("PATCH", "/ftpaccounts", fields));
        poll(|| send(server, "GET /ftpaccounts", NONE, 200)[(count + 1).min(12)].is_object());
        let closing = json!({"folders": [{"name": "out", "rights": []}]});
        send(server, "PATCH /roles/partner", &closing, 200);
        assert!([200, 409].contains(&waiting.join().unwrap()));
    });
    let account = account_named(server, "acme");
    assert_eq!(account["folders"], json!([{"name": "out", "rights": []}]));
}

#[test]
fn a_role_gives_nothing_that_its_editor_or_its_assigner_lacks() {
    let server = Server::start();
    let shared = json!({
        "name": "shared", "accessRights": "RO", "folders": [{"name": "p", "path": "/secret", "rights": ["list"]}],
    });
    send(&server, "POST /roles", &shared, 201);
    let local = server.user(&format!("{FILE_SCOPES} {ACCOUNT_SCOPES}"), "/sales");
    let account = |role: &str| json!({"Username": "x", "RsaKey": own_key(), "Role": role, "Chroot": "/x"});
    for role in ["shared", "administrator"] {
        send_as(&server, &local, "POST /ftpaccounts/create", &account(role), 403);
    }
    send_as(
        &server,
        &local,
        "PATCH /roles/device",
        &json!({"maxFiles": 1}),
        403,
    );
    assert!(
        !send_as(&server, &local, "GET /roles", NONE, 200)
            .to_string()
            .contains("/secret")
    );

    // Without its closed folder, the account would write where the editor cannot.
    let closed = json!({"name": "closed", "accessRights": "RO", "folders": [{"name": "hr", "rights": []}]});
    send(&server, "POST /roles", &closed, 201);
    create(
        &server,
        NAME,
        json!({"Role": "closed", "Chroot": "/team", "AccessRights": "RW"}),
    );
    let reader = server.user(&format!("file.list file.read {ACCOUNT_SCOPES}"), "/");
    for edit in [
        json!({"folders": null}),
        json!({"scopes": "user.manage"}),
        json!({"accessRights": "RW"}),
    ] {
        send_as(&server, &reader, "PATCH /roles/closed", &edit, 403);
    }
    send_as(
        &server,
        &reader,
        "PATCH /roles/closed",
        &json!({"maxFiles": 1}),
        200,
    );

    // A manager who may not share passes that on, and cannot lift it by the role.
    let fields = json!({
        "Role": "colleague", "Chroot": "/", "Scopes": ACCOUNT_SCOPES, "AllowSharing": false, "Password": PASSWORD,
    });
    create(&server, "boss", fields);
    let login = json!({"username": "boss", "password": PASSWORD});
    let boss = text(&send_as(&server, "", "POST /apiaccess/login", &login, 200)["token"]);
    let created = send_as(
        &server,
        &boss,
        "POST /ftpaccounts/create",
        &account("device"),
        200,
    );
    assert_eq!(created["overrides"], json!(["allowSharing"]));
    send_as(
        &server,
        &boss,
        "PATCH /roles/partner",
        &json!({"allowSharing": true}),
        403,
    );
}

#[test]
fn a_faulty_role_or_one_that_an_account_cannot_follow_is_refused() {
    let server = Server::start();
    for (fields, named) in [
        (json!({"name": "a b", "accessRights": "RW"}), "name"),
        (json!({"name": "a"}), "accessRights"),
        (
            json!({"name": "a", "accessRights": "RW", "chroot": "/home/%u"}),
            "chroot",
        ),
        (
            json!({"name": "a", "accessRights": "RW", "maxFiles": "many"}),
            "maxFiles",
        ),
        (
            json!({"name": "a", "accessRights": "RW", "expiresAt": "2030-01-01T00:00:00Z"}),
            "expiresAt",
        ),
        (
            json!({"name": "a", "accessRights": "WO", "scopes": "history.read"}),
            "scopes",
        ),
    ] {
        let refusal = send(&server, "POST /roles", &fields, 400);
        assert!(text(&refusal["detail"]).contains(named), "{refusal}");
    }
    send(
        &server,
        "POST /roles",
        &json!({"name": "Partner", "accessRights": "RW"}),
        409,
    );
    send(&server, "PATCH /roles/partner", &json!({"name": "other"}), 400);
    send(&server, "GET /roles/other", NONE, 404);

    create(
        &server,
        "camera",
        json!({"Role": "colleague", "AccessRights": "WO"}),
    );
    let refusal = send(
        &server,
        "PATCH /roles/colleague",
        &json!({"scopes": "history.read"}),
        400,
    );
    assert!(text(&refusal["detail"]).contains("camera"), "{refusal}");
    assert!(send(&server, "GET /roles/colleague", NONE, 200)["scopes"].is_null());
}

#[test]
fn accounts_that_are_created_during_edits_end_with_the_last_one() {
    let server = Server::start();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for count in 1..=20 {
                send(&server, "PATCH /roles/device", &json!({"maxFiles": count}), 200);
            }
        });
        for number in 0..40 {
            let fields =
                json!({"Username": format!("camera-{number}"), "RsaKey": own_key(), "Role": "device"});
            let status = server
                .ask(&server.token, "POST", "/ftpaccounts/create", &fields)
                .status;
            assert!([200, 409].contains(&status), "{status}");
        }
    });
    let accounts = send(&server, "GET /ftpaccounts", NONE, 200);
    assert!(!accounts.as_array().unwrap().is_empty());
    for account in accounts.as_array().unwrap() {
        assert_eq!(
            [&account["maxFiles"], &account["overrides"]],
            [&json!(20), &json!([])]
        );
    }
}

#[test]
#[ignore = "slow"]
fn edits_of_a_role_refuse_no_login() {
    let server = Server::start();
    // A first login takes longest, because it waits for the history.
    let names = Vec::from_iter((0..30).map(|number| format!("partner-{number}")));
    for name in &names {
        let fields = json!({"Username": name, "Password": PASSWORD, "Role": "partner"});
        send(&server, "POST /ftpaccounts/create", &fields, 200);
    }
    std::thread::scope(|scope| {
        let logins = scope.spawn(|| {
            for name in &names {
                let login = json!({"username": name, "password": PASSWORD});
                send_as(&server, "", "POST /apiaccess/login", &login, 200);
            }
        });
        for count in (1..).take_while(|_| !logins.is_finished()) {
            let edit = json!({"deniedNames": [format!("*.{count}")]});
            send(&server, "PATCH /roles/partner", &edit, 200);
        }
    });
}

#[test]
fn a_configuration_has_roles_which_its_accounts_follow() {
    let server = Server::start();
    let mut document = json!({
        "roles": {
            "supplier": {"accessRights": "rw", "chroot": "/suppliers/{name}", "allowSharing": false, "maxFiles": 5},
        },
        "accounts": {"acme": {"role": "supplier", "rsaKey": own_key(), "allowSharing": true, "maxFiles": null}},
    });
    send(&server, "PUT /configurations/c", &document, 200);
    create(&server, "beta", json!({"Role": "supplier"}));
    let unchanged = json!({"created": [], "changed": [], "deleted": []});
    assert_eq!(send(&server, "PUT /configurations/c", &document, 200), unchanged);
    let shown = send(&server, "GET /configurations/c", NONE, 200);
    assert_eq!(send(&server, "PUT /configurations/c", &shown, 200), unchanged);

    document["roles"]["supplier"] =
        json!({"accessRights": "RO", "chroot": "/elsewhere/{name}", "maxFiles": 6});
    send(&server, "PUT /configurations/c", &document, 200);
    let [acme, beta] = ["acme", "beta"].map(|name| account_named(&server, name));
    assert_eq!(
        [&acme["accessRights"], &acme["chroot"], &beta["accessRights"]],
        ["RO", "/suppliers/acme", "RO"]
    );
    assert_eq!([&acme["maxFiles"], &beta["maxFiles"]], [NONE, &json!(6)]);

    let other = json!({"roles": {"supplier": {"accessRights": "RW"}}});
    send(&server, "PUT /configurations/other?adopt=true", &other, 409);
    send(&server, "PATCH /roles/device", &json!({"maxFiles": 1}), 200);
    let device = json!({"roles": {"device": {"accessRights": "WO"}}});
    send(&server, "PUT /configurations/other", &device, 409);
    send(&server, "PUT /configurations/other?adopt=true", &device, 200);

    send(&server, "DELETE /configurations/c", NONE, 409);
    change(&server, "beta", json!({"Role": ""}));
    send(&server, "DELETE /configurations/c", NONE, 200);
    send(&server, "GET /roles/supplier", NONE, 404);
}

#[test]
fn a_rule_names_a_role_whose_edits_reach_its_people() {
    let server = Server::start_with(&SETTINGS);
    send(
        &server,
        "POST /roles",
        &json!({"name": "staff", "accessRights": "RW", "maxFiles": 5, "allowSharing": false}),
        201,
    );
    let rules = json!([{"group": "*", "role": "staff", "chroot": "/home/{name}", "maxFiles": 7}]);
    let provider = text(
        &send(
            &server,
            "POST /providers",
            &identity_provider::settings(&rules),
            201,
        )["id"],
    );
    sign_on(&server, &provider, "1", NAME, "any");
    let person = change(&server, NAME, json!({"Protocols": ["http"]}));
    assert_eq!(
        [&person["maxFiles"], &person["allowSharing"]],
        [&json!(7), &json!(false)]
    );

    let edit = json!({"accessRights": "RO", "allowSharing": null});
    for request in ["POST /roles/staff/dependents", "PATCH /roles/staff"] {
        assert_eq!(send(&server, request, &edit, 200)["accounts"], 1);
    }
    assert_eq!(
        send(&server, "GET /ftpaccounts/search?role=staff", NONE, 200)["total"],
        1
    );
    let person = account_named(&server, NAME);
    assert_eq!(
        [&person["accessRights"], &person["allowSharing"]],
        [&json!("RO"), NONE]
    );
    assert_eq!(person["protocols"], json!(["http"]));
    send(&server, "DELETE /roles/staff", NONE, 409);
    send(
        &server,
        "PATCH /ftpaccounts",
        &json!({"Id": person["id"], "Role": "colleague"}),
        400,
    );
    for rule in [
        json!({"group": "*", "role": "staff"}),
        json!({"group": "*", "role": "none", "chroot": "/"}),
    ] {
        send(
            &server,
            &format!("PATCH /providers/{provider}"),
            &json!({"rules": [rule]}),
            400,
        );
    }
}

#[test]
fn below_version_0_6_a_built_in_role_only_supplies_values() {
    let mut server = Server::start();
    server.begin_at_version_0_5();
    let partner = create(&server, "acme", json!({"Role": "partner"}));
    assert_eq!(
        [&partner["role"], &partner["allowSharing"]],
        [NONE, &json!(false)]
    );
    assert_eq!(
        change(&server, "acme", json!({"Role": "device"}))["accessRights"],
        "WO"
    );
    expect(
        200,
        server.request(
            &server.token,
            "POST",
            "/ftpaccounts/import?role=partner",
            &[],
            b"username\nbeta",
        ),
    );
    send(&server, "PATCH /roles/partner", &json!({}), 200);
    assert_eq!(cluster_version(&server), "0.5");

    send(&server, "PATCH /roles/partner", &json!({"maxFiles": 5}), 200);
    assert_eq!(cluster_version(&server), "0.6");
    assert_eq!(
        create(&server, "gamma", json!({"Role": "partner"}))["role"],
        "partner"
    );
}
