//! Tests of what folders mean for the control of other users, and for jobs.

use filegrid_harness::poll;
use filegrid_harness::receiver::Receiver;

use super::*;

const ACCOUNT_SCOPES: &str = "ftpaccount.create ftpaccount.get ftpaccount.update ftpaccount.delete";

fn sales() -> Value {
    json!({"name": "sales", "path": "/teams/sales", "rights": ["list", "download"]})
}

fn closed(name: &str) -> Value {
    json!({"name": name, "rights": []})
}

fn flow(from: &str, to: &str) -> Value {
    json!({"from": {"path": from}, "to": {"path": to}, "settleSeconds": 0})
}

fn set_folders(server: &Server, token: &str, id: &Value, folders: &[Value]) {
    expect(
        200,
        server.ask(
            token,
            "PATCH",
            "/ftpaccounts",
            &json!({"Id": id, "Folders": folders}),
        ),
    );
}

#[test]
fn a_folder_gives_no_control_over_users_with_more_rights_there() {
    let server = Server::start();
    let scopes = format!("{ACCOUNT_SCOPES} user.manage");
    anna(
        &server,
        &json!({"scopes": scopes, "folders": [sales(), closed("hr")]}),
    );
    let (desk, provisioning) = (token(&server, PASSWORD), server.user(ACCOUNT_SCOPES, "/"));
    for (name, root, access, status) in [
        ("payroll", "/home/hr/in", "RW", 404),
        ("chief", "/home", "RW", 403),
        ("erp", "/teams/sales", "RW", 403),
        ("reader", "/teams/sales", "RO", 200),
        ("clerk", "/home/open", "RW", 200),
    ] {
        let id = anna(
            &server,
            &json!({"username": name, "chroot": root, "accessRights": access}),
        );
        let route = format!("/ftpaccounts/id/{id}");
        expect(
            status,
            server.ask(
                &desk,
                "PATCH",
                "/ftpaccounts",
                &json!({"Id": id, "Chroot": "/open"}),
            ),
        );
        expect(status, server.ask(&desk, "DELETE", &route, NONE));
        if status != 200 {
            expect(
                200,
                server.ask(
                    &provisioning,
                    "PATCH",
                    "/ftpaccounts",
                    &json!({"Id": id, "Enabled": false}),
                ),
            );
            expect(200, server.ask(&provisioning, "DELETE", &route, NONE));
        }
    }

    // A deputy without folders would have that control.
    let key = json!({"scopes": "ftpaccount.delete", "root": "/sales"});
    expect(403, server.ask(&desk, "POST", "/users", &key));
    let deputy = json!({
        "Username": "deputy", "Password": PASSWORD, "AccessRights": "RO", "Chroot": "/sales",
        "Scopes": "ftpaccount.delete",
    });
    expect(403, server.ask(&desk, "POST", "/ftpaccounts/create", &deputy));
}

#[test]
fn a_flow_needs_rights_only_on_its_paths_and_its_owner_sees_it_stopped() {
    let server = Server::start();
    let id = anna(
        &server,
        &json!({"scopes": "flow.manage", "folders": [sales(), closed("hr")]}),
    );
    let own = token(&server, PASSWORD);
    for (from, to) in [("/hr/in", "/out"), ("/sales", "/out"), ("/in", "/hr")] {
        expect(403, server.ask(&own, "POST", "/flows", &flow(from, to)));
    }
    let created = expect(201, server.ask(&own, "POST", "/flows", &flow("/in", "/out")));
    let route = format!("/flows/{}", text(&created["id"]));
    let reason =
        |token: &str| expect(200, server.ask(token, "GET", &route, NONE))["status"]["stoppedReason"].take();
    assert!(reason(&own).is_null());
    expect(
        403,
        server.ask(&own, "PATCH", &route, &json!({"failedPath": "/hr"})),
    );

    set_folders(&server, &server.token, &id, &[closed("in/secret")]);
    let own = token(&server, PASSWORD);
    poll(|| reason(&own).is_string());
    assert_eq!(
        expect(200, server.ask(&own, "GET", "/jobs", NONE))["items"][0]["id"],
        created["id"]
    );
    expect(403, server.ask(&own, "GET", &format!("{route}/jobs"), NONE));
}

#[test]
fn a_shared_folder_stops_no_job_whose_directory_contains_its_name() {
    let receiver = Receiver::start();
    let server = Server::start_with(&[("webhook_networks", "127.0.0.1")]);
    let id = anna(
        &server,
        &json!({"scopes": "webhook.manage retention.manage flow.manage"}),
    );
    server.put("/home/sales/old.csv", b"1");
    let jobs = [
        (
            "/webhooks",
            json!({"url": receiver.url(), "types": ["file.created"]}),
        ),
        (
            "/retention",
            json!({"path": "/", "action": "delete", "olderThanDays": 30}),
        ),
        ("/flows", flow("/sales/in", "/out")),
    ];
    let own = token(&server, PASSWORD);
    let routes = jobs.clone().map(|(route, job)| {
        let created = expect(201, server.ask(&own, "POST", route, &job));
        format!("{route}/{}", text(&created["id"]))
    });

    set_folders(&server, &server.token, &id, &[sales()]);
    let own = token(&server, PASSWORD);
    server.put("/home/sales/in/new.csv", b"1");
    poll(|| server.get("/home/out/new.csv").status == 200);
    assert!(receiver.accepted(1)[0].to_string().contains("/new.csv"));
    for ((kind, job), route) in jobs.iter().zip(&routes) {
        let changed = expect(200, server.ask(&own, "PATCH", route, &json!({"enabled": true})));
        assert!(changed["status"]["stoppedReason"].is_null(), "{changed}");
        // A new job would open what the folder hides.
        expect(403, server.ask(&own, "POST", kind, job));
    }
    let wider = json!({"from": {"path": "/sales"}});
    expect(403, server.ask(&own, "PATCH", &routes[2], &wider));

    // This folder hides nothing.
    let prices = json!({"name": "prices", "path": "/prices", "rights": ["list"]});
    set_folders(&server, &server.token, &id, &[prices]);
    let own = token(&server, PASSWORD);
    expect(201, server.ask(&own, "POST", jobs[0].0, &jobs[0].1));
    expect(403, server.ask(&own, "POST", "/flows", &flow("/prices", "/out")));
}

#[test]
fn a_shared_folder_opens_no_closed_folder_below_its_name_to_jobs() {
    let server = Server::start();
    let id = anna(&server, &json!({"scopes": "flow.manage"}));
    let created = expect(
        201,
        server.ask(
            &token(&server, PASSWORD),
            "POST",
            "/flows",
            &flow("/sales", "/out"),
        ),
    );
    set_folders(&server, &server.token, &id, &[closed("sales/hr"), sales()]);
    let route = format!("/flows/{}", text(&created["id"]));
    poll(|| {
        expect(200, server.ask(&server.token, "GET", &route, NONE))["status"]["stoppedReason"].is_string()
    });
}

#[test]
fn a_manager_cannot_replace_its_closed_folder_by_a_shared_one() {
    let server = Server::start();
    let id = anna(
        &server,
        &json!({"scopes": ACCOUNT_SCOPES, "folders": [closed("hr")]}),
    );
    let desk = token(&server, PASSWORD);
    let shared = json!([{"name": "hr", "path": "/open", "rights": ["list"]}]);
    let deputy = json!({
        "Username": "deputy", "Password": PASSWORD, "AccessRights": "RW", "Chroot": "/", "Folders": shared,
    });
    expect(
        403,
        server.ask(
            &desk,
            "PATCH",
            "/ftpaccounts",
            &json!({"Id": id, "Folders": shared}),
        ),
    );
    expect(403, server.ask(&desk, "POST", "/ftpaccounts/create", &deputy));
}

#[test]
fn a_manager_redirects_no_uploads_from_a_directory_that_its_folder_hides() {
    let server = Server::start();
    anna(&server, &json!({"scopes": ACCOUNT_SCOPES, "folders": [sales()]}));
    let id = anna(&server, &json!({"username": "shop"}));
    server.put("/home/sales/order.csv", b"1");
    let inbox = json!({"name": "sales", "path": "/open", "rights": ["upload"]});
    let change = json!({"Id": id, "Folders": [inbox]});
    expect(
        403,
        server.ask(&token(&server, PASSWORD), "PATCH", "/ftpaccounts", &change),
    );
}

#[test]
fn a_retry_takes_no_file_out_of_a_folder_that_was_closed_since() {
    let server = Server::start();
    let id = anna(&server, &json!({"scopes": "flow.manage"}));
    let mut settings = flow("/in", "/out");
    (settings["after"], settings["failedPath"]) = (json!("delete"), json!("/failed"));
    server.put("/home/out/a.txt", b"there");
    let created = expect(
        201,
        server.ask(&token(&server, PASSWORD), "POST", "/flows", &settings),
    );
    let route = format!("/flows/{}", text(&created["id"]));
    server.put("/home/in/a.txt", b"new");
    poll(|| server.get("/home/failed/a.txt").status == 200);
    let change = json!({"failedPath": "/other", "ifExists": "replace"});
    expect(
        200,
        server.ask(&token(&server, PASSWORD), "PATCH", &route, &change),
    );

    set_folders(&server, &server.token, &id, &[closed("failed")]);
    let own = token(&server, PASSWORD);
    let jobs = expect(200, server.ask(&own, "GET", &format!("{route}/jobs"), NONE));
    let retry = format!("{route}/jobs/{}/retry", text(&jobs["items"][0]["id"]));
    let refused = expect(409, server.ask(&own, "POST", &retry, NONE));
    assert!(text(&refused["detail"]).contains("closed"), "{refused}");
    assert_eq!(server.get("/home/out/a.txt").body, b"there");
}

#[test]
fn a_manager_removes_its_own_folder_that_covers_nothing() {
    let server = Server::start();
    let id = anna(&server, &json!({"scopes": ACCOUNT_SCOPES, "folders": [sales()]}));
    set_folders(&server, &token(&server, PASSWORD), &id, &[]);
    let shown = expect(
        200,
        server.ask(&server.token, "GET", &format!("/ftpaccounts/id/{id}"), NONE),
    );
    assert!(shown["folders"].is_null(), "{shown}");
}

#[test]
fn a_preview_lists_the_jobs_that_a_change_would_stop_and_changes_nothing() {
    let server = Server::start();
    let id = anna(&server, &json!({"scopes": "flow.manage"}));
    expect(
        201,
        server.ask(&token(&server, PASSWORD), "POST", "/flows", &flow("/in", "/out")),
    );
    let key = server.user("flow.manage file.list file.read file.create", "/");
    let created = expect(201, server.ask(&key, "POST", "/flows", &flow("/a", "/b")));
    let user = format!("/users/{}/dependents", text(&created["createdBy"]));
    let account = (
        format!("/ftpaccounts/id/{id}/dependents"),
        format!("/accounts/{id}/dependents"),
    );
    let user = (user.clone(), user);
    for ((of_client, of_operator), change, count) in [
        (&account, json!({"enabled": false}), 1),
        (&account, json!({"folders": [closed("out")]}), 1),
        (&account, json!({"folders": [sales(), closed("hr")]}), 0),
        (&user, json!({"scopes": "file.read"}), 1),
        (&user, json!({"enabled": false}), 1),
        (&user, json!({"description": "Shop"}), 0),
    ] {
        // A job that an earlier preview had stopped would be missing.
        for response in [
            server.ask(&server.token, "POST", of_client, &change),
            as_operator(&server, "POST", of_operator, &change),
        ] {
            assert_eq!(
                expect(200, response)["items"].as_array().unwrap().len(),
                count,
                "{change}"
            );
        }
    }
}

#[test]
fn a_manager_redirects_no_upload_folder_that_it_does_not_reach() {
    let server = Server::start();
    anna(&server, &json!({"scopes": ACCOUNT_SCOPES}));
    let inbox = json!({"name": "in", "path": "/hr/in", "rights": ["upload"]});
    let id = anna(&server, &json!({"username": "payroll", "folders": [inbox]}));
    let desk = token(&server, PASSWORD);
    for (status, mut change) in [
        (403, json!({"Folders": []})),
        (403, json!({"Chroot": "/open", "Folders": []})),
        (
            403,
            json!({"Folders": [{"name": "in", "path": "/open", "rights": ["upload"]}]}),
        ),
        (200, json!({"Description": "Payroll", "Enabled": false})),
        (200, json!({"AccessRights": "RO"})),
        (403, json!({"AccessRights": "RW", "Folders": []})),
    ] {
        change["Id"] = id.clone();
        expect(status, server.ask(&desk, "PATCH", "/ftpaccounts", &change));
    }
    expect(
        200,
        server.ask(&desk, "DELETE", &format!("/ftpaccounts/id/{id}"), NONE),
    );
}

#[test]
fn a_flow_cannot_use_the_target_of_a_job_with_hidden_files() {
    let server = Server::start_with(&[("target_networks", "127.0.0.1")]);
    anna(
        &server,
        &json!({"scopes": "flow.manage target.manage", "folders": [sales()]}),
    );
    let own = token(&server, PASSWORD);
    let chief = server.user("flow.manage target.manage file.list file.read", "/home");
    let partner = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let target = json!({
        "name": "bank", "kind": "ftp", "host": "127.0.0.1", "port": partner.local_addr().unwrap().port(),
        "username": "acme", "password": "secret", "enabled": false,
    });
    let target = expect(201, server.ask(&chief, "POST", "/targets", &target))["id"].take();
    for (status, user, path) in [
        (201, &chief, "/a"),
        (201, &own, "/b"),
        (201, &chief, "/sales"),
        (403, &own, "/c"),
    ] {
        let sends = json!({"from": {"path": path}, "to": {"target": target, "path": path}, "enabled": false});
        expect(status, server.ask(user, "POST", "/flows", &sends));
    }
}

#[test]
fn the_contract_of_a_preview_requires_no_id() {
    let server = Server::start();
    let document = expect(200, server.ask("", "GET", "/openapi.json", NONE));
    let body = &document["paths"]["/ftpaccounts/id/{id}/dependents"]["post"]["requestBody"];
    let reference = text(&body["content"]["application/json"]["schema"]["$ref"]);
    assert!(document.pointer(reference.trim_start_matches('#')).unwrap()["required"].is_null());
}
