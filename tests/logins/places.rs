//! Tests of the directories that accounts get, and of the patterns for the names in them.

use filegrid_harness::dav::Dav;
use filegrid_harness::identity_provider::{self, SETTINGS, cookie_of};

use super::providers::{accounts, sign_on};
use super::*;

#[track_caller]
fn ask(server: &Server, status: u16, method: &str, target: &str, body: &Value) -> Value {
    expect(status, server.ask(&server.token, method, target, body))
}

fn exists(server: &Server, path: &str) -> bool {
    let listed = server.ask(&server.token, "POST", "/api/list/entries", &json!({"path": path}));
    listed.status == 200
}

fn inbox() -> Value {
    json!({"name": "in", "rights": ["upload"]})
}

fn with_rule(rule: &Value) -> (Server, String) {
    let server = Server::start_with(&SETTINGS);
    let settings = identity_provider::settings(&json!([rule]));
    let id = text(&ask(&server, 201, "POST", "/providers", &settings)["id"]);
    (server, id)
}

#[test]
fn a_folder_is_created_by_its_grant_and_not_again() {
    let server = Server::start();
    let id = anna(
        &server,
        &json!({"folders": [inbox(), {"name": "closed", "rights": []}]}),
    );
    assert!(exists(&server, "/home/in") && !exists(&server, "/home/closed"));

    server.call("/api/delete", json!({"Filelist": ["/home/in"]}));
    server.put("/home/file", b"stays");
    let shared = json!({"name": "prices", "path": "/shared/prices", "rights": ["list"]});
    let change = json!({"Id": id, "Folders": [inbox(), {"name": "file", "rights": ["list"]}, shared]});
    ask(&server, 200, "PATCH", "/ftpaccounts", &change);
    assert!(exists(&server, "/shared/prices") && !exists(&server, "/home/in"));
    assert_eq!(server.get("/home/file").text(), "stays");

    expect(
        200,
        as_operator(&server, "PATCH", "/accounts/1", &json!({"chroot": "/next"})),
    );
    assert!(exists(&server, "/next/in"));
}

/// Starts a server on which `anna` sees everything, and a partner has these folders below `/acme`.
fn with_folders(names: &[&str]) -> Server {
    let server = Server::start();
    anna(&server, &json!({"chroot": "/"}));
    let folder = |name: &&str| json!({"name": name, "rights": ["list", "download", "upload"]});
    let folders: Vec<_> = names.iter().map(folder).collect();
    let partner = json!({"username": "acme", "chroot": "/acme", "accessRights": "RO", "folders": folders});
    anna(&server, &partner);
    server
}

#[test]
fn the_first_mkdir_of_a_granted_folder_succeeds() {
    let mut server = with_folders(&["in", "out"]);
    server.kill_and_restart();
    let (mut ftp, dav) = (Ftp::login(&server), Dav::of(&server, NAME));
    for (code, status) in [(257, 201), (550, 405)] {
        ftp.expect("MKD /acme", code);
        ftp.expect("MKD /acme/in", code);
        dav.expect(status, "MKCOL", "/acme/out", &[], b"");
    }
}

#[test]
fn a_prepared_directory_replaces_only_an_unused_folder() {
    let server = with_folders(&["copied", "moved/in", "restored", "used/in"]);
    server.put("/new/a", b"1");
    server.put("/file", b"2");
    let pairs = json!([{"from": "/file", "to": "/acme/used/in/b"}, {"from": "/new", "to": "/acme/used"}]);
    ask(&server, 409, "POST", "/api/move", &json!({"Movelist": pairs}));
    server.put("/acme/used/in/b", b"2");
    let last = json!({"Movelist": [pairs[1]]});
    ask(&server, 409, "POST", "/api/move", &last);

    let dav = Dav::of(&server, NAME);
    for (status, method, name) in [
        (412, "MOVE", "used"),
        (201, "COPY", "copied"),
        (201, "MOVE", "moved"),
    ] {
        let to = format!("Destination: /dav/acme/{name}");
        dav.expect(status, method, "/new", &[&to, "Overwrite: F"], b"");
    }
    server.put("/old/a", b"1");
    server.call("/api/delete", json!({"Filelist": ["/old"]}));
    let bin = ask(&server, 200, "GET", "/bin", NONE);
    let route = format!("/bin/{}/restore", text(&bin["items"][0]["id"]));
    ask(&server, 200, "POST", &route, &json!({"to": "/acme/restored"}));
    for name in ["copied", "moved", "restored"] {
        assert_eq!(server.get(&format!("/acme/{name}/a")).text(), "1");
    }
}

#[test]
fn a_caller_who_only_reads_creates_no_folder() {
    let server = Server::start();
    let reader = server.user("ftpaccount.create file.list file.read", "/");
    for (name, token, is_created) in [("a", &reader, false), ("b", &server.token, true)] {
        let account = json!({
            "Username": name, "Password": PASSWORD, "AccessRights": "RO", "Chroot": "/home",
            "Folders": [{"name": "out", "rights": ["list"]}],
        });
        expect(200, server.ask(token, "POST", "/ftpaccounts/create", &account));
        assert_eq!(exists(&server, "/home/out"), is_created);
    }
}

#[test]
fn configurations_and_providers_create_folders() {
    let rule = json!({"group": "*", "accessRights": "RO", "chroot": "/home/{name}", "folders": [inbox()]});
    let (server, provider) = with_rule(&rule);
    cookie_of(&sign_on(&server, &provider, "1", "kim", "staff"));
    assert!(exists(&server, "/home/kim/in"));

    let document = json!({"accounts": {
        "acme": {"accessRights": "RO", "chroot": "/acme", "password": PASSWORD, "folders": [inbox()]},
        "plain": {"accessRights": "RW", "chroot": "/plain", "password": PASSWORD},
    }});
    ask(&server, 200, "PUT", "/configurations/main?dryRun=true", &document);
    assert!(!exists(&server, "/acme"));
    ask(&server, 200, "PUT", "/configurations/main", &document);
    assert!(exists(&server, "/acme/in") && !exists(&server, "/plain"));
}

#[test]
fn a_first_login_gets_a_prepared_directory_but_none_of_another_account() {
    let (server, provider) =
        with_rule(&json!({"group": "*", "accessRights": "RW", "chroot": "/home/{name}"}));
    let folder = |name: &str| json!([{"name": "x", "path": format!("/home/{name}"), "rights": ["list"]}]);
    let id = anna(
        &server,
        &json!({"chroot": "/home/dept/anna", "folders": folder("former")}),
    );
    ask(
        &server,
        200,
        "PATCH",
        "/ftpaccounts",
        &json!({"Id": id, "Folders": folder("sales")}),
    );
    cookie_of(&sign_on(&server, &provider, "first", "info", "staff"));
    expect(204, as_operator(&server, "DELETE", "/accounts/2", NONE));
    server.put("/home/prepared/welcome.txt", b"1");
    for (name, root) in [
        ("info", "/home/info-2"),
        ("dept", "/home/dept-2"),
        ("sales", "/home/sales-2"),
        ("former", "/home/former-2"),
        ("sale", "/home/sale"),
        ("prepared", "/home/prepared"),
    ] {
        cookie_of(&sign_on(&server, &provider, name, name, "staff"));
        assert_eq!(accounts(&server).last().unwrap()["chroot"], root);
    }
}

#[test]
fn upload_alone_allows_the_lock_of_a_new_name() {
    let server = Server::start();
    anna(&server, &json!({"accessRights": "RO", "folders": [inbox()]}));
    let dav = Dav::of(&server, NAME);
    let lock = dav.lock(201, "/in/a", &[], "exclusive");
    dav.expect(204, "PUT", "/in/a", &[&format!("If: ({lock})")], b"order");
    dav.expect(204, "UNLOCK", "/in/a", &[&format!("Lock-Token: {lock}")], b"");
    assert_eq!(server.get("/home/in/a").text(), "order");
}

#[test]
fn denied_names_have_alternatives_and_keep_their_literal_meaning() {
    let server = Server::start();
    // Forms and `filegridctl` send one text.
    anna(
        &server,
        &json!({"deniedNames": "*.{exe,bat,cmd}, ?.txt, {*}, a[, [[:digit:]]*"}),
    );
    let dav = Dav::of(&server, NAME);
    for path in [
        "/a.EXE",
        "/a.bat.part",
        "/a.%7Bexe,bat,cmd%7D",
        "/%C3%A9.txt",
        "/%7Ba%7D",
        "/a%5B",
        "/7a",
    ] {
        dav.expect(403, "PUT", path, &[], b"1");
    }
    dav.expect(201, "PUT", "/ab.txt", &[], b"1");
}

#[test]
fn lists_and_bare_endings_cause_warnings() {
    let server = Server::start();
    let count = |reply: &Value| reply["warnings"].as_array().map(Vec::len);
    let doubtful = [
        "*.exe, *.bat",
        "*.exe;*.bat",
        "*.exe *.bat",
        "*.{exe, bat}",
        ".exe",
        "*.[exe,bat]",
        "*.exe ",
        "bat",
        "*.{bat}",
    ];
    let mut account =
        json!({"accessRights": "RW", "chroot": "/a", "password": PASSWORD, "deniedNames": doubtful});
    let document = json!({"accounts": {"a": account}});
    let plan = ask(&server, 200, "PUT", "/configurations/main?dryRun=true", &document);
    assert_eq!(count(&plan["created"][0]), Some(9));
    account["username"] = json!("a");
    let created = ask(&server, 200, "POST", "/ftpaccounts/create", &account);
    assert_eq!(count(&created), Some(9));
    assert_eq!(
        count(&ask(&server, 200, "PATCH", "/ftpaccounts", &created)),
        Some(9)
    );
    assert_eq!(count(&accounts(&server)[0]), Some(9));
    let sound = json!({"Id": 1, "DeniedNames": ["*.{exe,bat}", ".DS_Store", "Report *.pdf", "*[,;]*"]});
    assert_eq!(
        ask(&server, 200, "PATCH", "/ftpaccounts", &sound),
        json!({"rslt": "OK"})
    );

    let flow = json!({"from": {"path": "/in"}, "to": {"path": "/out"}, "match": ".csv", "enabled": false});
    let webhook =
        json!({"url": format!("http://127.0.0.1:{}/", server.port), "paths": [".csv"], "enabled": false});
    for (route, settings) in [("/flows", flow), ("/webhooks", webhook)] {
        let created = ask(&server, 201, "POST", route, &settings);
        assert_eq!(count(&created), Some(1), "{route}");
        let route = format!("{route}/{}", text(&created["id"]));
        assert_eq!(count(&ask(&server, 200, "PATCH", &route, &created)), Some(1));
    }
}
