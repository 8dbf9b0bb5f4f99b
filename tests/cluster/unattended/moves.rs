//! Tests of `push --move`, and of pushes that are killed or overlap.

use std::fs;

use filegrid_harness::{Server, process, random_bytes};
use serde_json::{Value, json};

use super::proxy::{Proxy, Request};
use super::{
    MIB, MOVE, Machine, TIME_MS, assert_left_out, count, delete, local_paths, log_in_as, uploads, write,
    write_all,
};
use crate::cluster::transfers::assert_equal;

/// Kills a push while a proxy holds its request, and returns that request.
fn interrupt(machine: &mut Machine, server: &Server, words: &[&str]) -> Request {
    let (proxy, next) = Proxy::holding(server.port, Request::publishes);
    machine.ports = vec![proxy.port];
    let push = machine.start(&[words, &["--connections=1"]].concat());
    let (request, _reply) = next();
    machine.ports = vec![server.port];
    assert!(machine.fail(words).contains("another push"));
    drop(push);
    request
}

#[test]
fn a_move_removes_each_confirmed_file_although_others_fail() {
    let server = Server::start();
    let machine = Machine::new(&server);
    write_all(&machine.source, &["equal", "other"]);
    machine.push(&[]);
    assert_equal(&server, &machine.source);
    write(&machine.source, "other", b"OTHER", TIME_MS);
    write_all(&machine.source, &["d/new", "taken"]);
    server.put("/old/taken/x", b"");
    assert_eq!(
        count(&machine.push(&["--move", "--dry-run"]), "removedSources"),
        3
    );
    assert_eq!(local_paths(&machine.source).len(), 5);

    let moved = machine.run(&MOVE);
    assert_left_out(&moved, "/taken", "directory");
    assert_eq!(
        ["transferred", "removedSources"].map(|kind| count(&moved, kind)),
        [2, 3]
    );
    assert_eq!(local_paths(&machine.source), ["/d", "/taken"]);
    assert_eq!(server.get("/old/other").text(), "OTHER");
    assert!(
        machine
            .fail(&["push", "source", "", "--move"])
            .contains("write /")
    );
    let both = machine.command(&MOVE).arg("--delete").output().unwrap();
    assert_eq!(both.status.code(), Some(2));
}

#[test]
fn a_version_that_appears_during_the_upload_stays() {
    let server = Server::start();
    let (mut machine, (proxy, next)) = (
        Machine::new(&server),
        Proxy::holding(server.port, Request::publishes),
    );
    machine.ports = vec![proxy.port];
    write(&machine.source, "pay", b"100", TIME_MS);
    let mut push = machine.start(&MOVE);
    let (request, reply) = next();
    // Only its content tells it from the first.
    write(&machine.source, "pay", b"200", TIME_MS);
    reply.send(request.forward()).unwrap();
    process::wait(&mut push.0);
    assert_left_out(&machine.printed()[0], "/pay", "has changed");
    assert_eq!(local_paths(&machine.source), ["/pay"]);
    assert_eq!(fs::read(machine.source.join("pay")).unwrap(), b"200");
}

#[test]
#[ignore = "slow"]
fn a_killed_move_stores_its_files_once_whenever_its_request_arrives() {
    let server = Server::start();
    let mut machine = Machine::new(&server);
    log_in_as(&mut machine, &server, json!({"AccessRights": "WO"}));
    let cases = [10, MIB, 32 * MIB]
        .into_iter()
        .flat_map(|size| [(size, true), (size, false)]);
    for (number, (size, is_early)) in (1..).zip(cases) {
        write(&machine.source, "pay", &random_bytes(size, 1), TIME_MS);
        let request = interrupt(&mut machine, &server, &MOVE);
        if is_early {
            request.forward();
            delete(&server, "/old/pay");
        }
        // The next push may run in a new container.
        fs::remove_dir_all(machine.source.with_file_name("state")).unwrap();
        assert_eq!(count(&machine.run(&MOVE), "removedSources"), 1);
        delete(&server, "/old/pay");
        request.forward();
        assert_eq!(
            (uploads(&server).len(), local_paths(&machine.source)),
            (number, vec![]),
            "{size}"
        );
    }
}

#[test]
fn a_killed_move_sends_only_the_files_that_have_changed_since() {
    let server = Server::start();
    let mut machine = Machine::new(&server);
    write_all(&machine.source, &["a", "b", "c"]);
    interrupt(&mut machine, &server, &MOVE).forward();
    delete(&server, "/old");
    write(&machine.source, "b", b"B", TIME_MS);
    fs::remove_file(machine.source.join("c")).unwrap();
    machine.run(&MOVE);
    assert_eq!(uploads(&server), ["a", "b", "c", "b"]);
    assert_eq!(
        (server.get("/old/b").text(), local_paths(&machine.source)),
        ("B".into(), vec![])
    );
}

#[test]
fn a_file_that_another_login_may_have_sent_waits_for_a_person() {
    let server = Server::start();
    let mut machine = Machine::new(&server);
    write_all(&machine.source, &["pay"]);
    interrupt(&mut machine, &server, &MOVE);
    log_in_as(&mut machine, &server, json!({"AccessRights": "RW"}));
    write_all(&machine.source, &["next"]);
    assert_left_out(&machine.run(&MOVE), "/pay", "touch it");
    write(&machine.source, "pay", b"pay", TIME_MS + 1);
    machine.run(&MOVE);
    assert_eq!(uploads(&server), ["next", "pay"]);
    assert!(local_paths(&machine.source).is_empty());
}

#[test]
#[ignore = "slow"]
fn the_upload_of_a_source_that_has_gone_is_cancelled() {
    let server = Server::start();
    let mut machine = Machine::new(&server);
    write(&machine.source, "large", &vec![0; 32 * MIB], TIME_MS);
    interrupt(&mut machine, &server, &["push", "source/large", "/old"]);
    let unfinished = || server.ask(&server.token, "GET", "/uploads", &Value::Null).json()["items"].take();
    assert_eq!(unfinished()[0]["offset"], 32 * MIB);
    fs::remove_file(machine.source.join("large")).unwrap();
    machine.push(&[]);
    assert_eq!(unfinished(), json!([]));
}
