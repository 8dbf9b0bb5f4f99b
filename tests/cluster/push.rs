//! Tests of `filegridctl push`. Those of `import files` cover the engine that both share.

use std::fs;

use filegrid_harness::{Server, random_bytes};
use serde_json::{Value, json};

use super::transfers::{Machine, StallingLink, assert_equal, count, write};

const MIB: usize = 1 << 20;
const TIME_MS: i64 = 1_700_000_000_123;

fn unfinished_uploads(server: &Server) -> Value {
    server.ask(&server.token, "GET", "/uploads", &Value::Null).json()["items"].take()
}

#[test]
#[ignore = "slow"]
fn a_push_skips_what_is_excluded_or_unchanged_and_deletes_only_if_asked() {
    let server = Server::start();
    let machine = Machine::new(&server);
    for name in ["a/1", "a/2.tmp", "only-excluded/3.tmp", "logs/4", "b"] {
        write(&machine.source, name, name.as_bytes(), TIME_MS);
    }
    let options = ["--exclude", "*.tmp", "--exclude", "/logs"];
    let planned = machine.push(&[&options[..], &["--dry-run"]].concat());
    assert_eq!((count(&planned, "transferred"), server.tree().len()), (2, 1));
    machine.push(&options);
    assert_eq!(
        server.tree(),
        ["/", "/old", "/old/a", "/old/a/1", "/old/b", "/old/only-excluded"]
    );

    // Clients such as rclone store whole seconds.
    let meta = json!({"files": [{"field": "f", "path": "/old", "modifiedAt": TIME_MS - 123}]});
    assert_eq!(server.upload(&[("f", "b", b"b")], Some(meta)).status, 200);
    for path in ["/old/gone/5", "/old/gone/6.tmp", "/old/logs/7", "/older/8"] {
        server.put(path, b"x");
    }
    let second = machine.push(&options);
    assert_eq!(
        (count(&second, "unchanged"), &second["onlyInFilegridPaths"]),
        (2, &json!(["/gone/5"]))
    );
    assert_eq!(server.get("/old/gone/5").status, 200);
    machine.push(&[&options[..], &["--delete"]].concat());
    let statuses =
        ["/old/gone/5", "/old/gone/6.tmp", "/old/logs/7", "/older/8"].map(|path| server.get(path).status);
    assert_eq!(statuses, [404, 200, 200, 200]);

    let only_excluded = [
        "push",
        "source/only-excluded",
        "/old",
        "--delete",
        "--exclude",
        "*.tmp",
    ];
    assert!(machine.fail(&only_excluded).contains("is empty"));
    write(&machine.source, "logs/a", b"", TIME_MS);
    assert!(
        machine
            .fail(&["push", "source/logs/a", "/old", "--delete"])
            .contains("is a directory")
    );
    assert_eq!(server.get("/old/a/1").status, 200);

    // One file goes into the directory, and says nothing of its other files.
    machine.run(&["push", "source/logs/4", "/old", "--delete"]);
    assert_eq!(
        (server.get("/old/4").text(), server.get("/old/b").status),
        ("logs/4".into(), 200)
    );
    assert_eq!(
        count(&machine.run(&["push", "source/logs/4", "/old"]), "unchanged"),
        1
    );
}

#[test]
#[ignore = "slow"]
fn an_account_pushes_with_its_own_rights() {
    let server = Server::start();
    let mut machine = Machine::new(&server);
    write(&machine.source, "a", b"1", TIME_MS);
    for (name, rights) in [("anna", "RW"), ("bert", "WO"), ("carl", "RO")] {
        server.add_account(name, "a long password", &format!("/{name}"), rights);
    }
    let log_in = |machine: &mut Machine, name: &str, password: &str| {
        machine.login = vec![("USERNAME", name.to_owned()), ("PASSWORD", password.to_owned())];
    };
    log_in(&mut machine, "anna", "a long password");
    assert_eq!(machine.push(&[])["compared"], true);
    assert_eq!(server.get("/anna/old/a").text(), "1");

    // Without the right to list or to replace, the old file is named, and the new one arrives.
    log_in(&mut machine, "bert", "a long password");
    assert_eq!(machine.push(&[])["compared"], false);
    write(&machine.source, "b", b"2", TIME_MS);
    assert_eq!(machine.push(&[])["leftOut"][0]["path"], "/a");
    assert_eq!(server.get("/bert/old/b").text(), "2");
    assert!(machine.fail(&["pull", "/old", "copy"]).contains("file.list"));

    log_in(&mut machine, "carl", "a long password");
    assert!(machine.fail(&["push", "source", "/old"]).contains("file.create"));
    log_in(&mut machine, "anna", "a wrong password");
    assert!(
        machine
            .fail(&["push", "source", "/old"])
            .contains("cannot log in")
    );
    machine.login.clear();
    assert!(
        machine
            .fail(&["push", "source", "/old"])
            .contains("FILEGRIDCTL_USERNAME")
    );
}

#[test]
#[ignore = "slow"]
fn the_bytes_of_a_refused_file_do_not_count_as_resumed() {
    let server = Server::start();
    server.add_account("bert", "a long password", "/bert", "WO");
    server.put("/bert/old/large", b"1");
    let mut machine = Machine::new(&server);
    machine.login = vec![
        ("USERNAME", "bert".to_owned()),
        ("PASSWORD", "a long password".to_owned()),
    ];
    write(&machine.source, "large", &vec![0; 70 * MIB], TIME_MS);
    let pushed = machine.push(&[]);
    assert_eq!(
        (&pushed["leftOut"][0]["path"], &pushed["resumedBytes"]),
        (&json!("/large"), &json!(0))
    );
}

#[test]
#[ignore = "slow"]
fn a_killed_push_continues_its_large_file_unless_that_has_changed() {
    let server = Server::start();
    let mut machine = Machine::new(&server);
    let interrupt = |machine: &mut Machine, bytes| {
        let link = StallingLink::start(server.port, bytes);
        machine.ports = vec![link.port];
        let _killed = machine.start(&["push", "source", "/old"]);
        link.wait_for_stall();
        machine.ports = vec![server.port];
    };
    // One upload, and two parts.
    for (size, sent_bytes) in [(40 * MIB, 20 * MIB), (70 * MIB + 1, 50 * MIB)] {
        write(&machine.source, "null/C:\\a b", &random_bytes(size, 1), TIME_MS);
        interrupt(&mut machine, sent_bytes);
        let resumed_bytes = machine.push(&[])["resumedBytes"].as_u64().unwrap();
        assert!(resumed_bytes >= 16 << 20, "{resumed_bytes}");
        assert_equal(&server, &machine.source);
    }
    write(&machine.source, "changed", &random_bytes(40 * MIB, 2), TIME_MS);
    interrupt(&mut machine, 20 * MIB);
    write(&machine.source, "changed", &random_bytes(40 * MIB, 3), TIME_MS);
    assert_eq!(machine.push(&[])["resumedBytes"], 0);
    assert_equal(&server, &machine.source);
    assert_eq!(unfinished_uploads(&server), json!([]));
    let records = machine.source.with_file_name("state/filegridctl/uploads");
    assert_eq!(fs::read_dir(records).unwrap().count(), 0);
}

#[test]
#[ignore = "slow"]
fn a_large_file_replaces_another_within_a_tight_quota() {
    let server = Server::start();
    let machine = Machine::new(&server);
    let association = format!("/admin/associations/{}", server.association());
    let quota = json!({"maxBytes": 100 * MIB});
    let changed = server.ask_admin(server.operator_token(), "PATCH", &association, &quota);
    assert_eq!(changed.status, 200, "{}", changed.text());
    for seed in 1..=2 {
        write(
            &machine.source,
            "large",
            &random_bytes(70 * MIB, seed),
            TIME_MS + seed as i64,
        );
        assert_eq!(count(&machine.push(&[]), "transferred"), 1);
    }
    assert_equal(&server, &machine.source);
    write(&machine.source, "more", &random_bytes(40 * MIB, 3), TIME_MS);
    assert!(machine.fail(&["push", "source", "/old"]).contains("quota"));
    assert_eq!(unfinished_uploads(&server), json!([]));
}

#[test]
fn a_form_with_a_wrong_checksum_stores_nothing() {
    let server = Server::start();
    let upload = |crc32: &str| {
        let meta =
            json!({"files": [{"field": "f", "path": "/"}, {"field": "g", "path": "/", "crc32": crc32}]});
        server.upload(&[("f", "a", b"1"), ("g", "b", b"abc")], Some(meta))
    };
    upload("352441c3").is_problem(460);
    for malformed in ["", "352441c", "+52441c2", "352441c2f"] {
        upload(malformed).is_problem(400);
    }
    assert_eq!(server.tree(), ["/"]);
    assert_eq!(upload("352441C2").status, 200);
}
