//! Tests of `--marker`, `--min-age` and the order of files.

use filegrid_harness::{Server, process};
use serde_json::json;

use super::proxy::{Proxy, Request};
use super::{
    MIN_AGE, Machine, TIME_MS, assert_left_out, count, local_paths, log_in_as, uploads, while_changing,
    write, write_all,
};

const MARKER: &str = "--marker={stem}.done";

#[test]
#[ignore = "slow"]
fn a_marker_follows_its_files_and_waits_for_those_that_are_young_or_fail() {
    let server = Server::start();
    let mut machine = Machine::new(&server);
    log_in_as(
        &mut machine,
        &server,
        json!({"AccessRights": "RW", "DeniedNames": ["*.exe"]}),
    );
    write_all(&machine.source, &["a.done", "a.pdf", "b.done", "c.done", "c.exe"]);
    // Like the part of `rsync --partial`, it has an old modification time.
    write(&machine.source, "b.pdf", b"half", 0);
    let options = ["--move", MARKER, MIN_AGE];
    let first = while_changing(Some(&machine.source.join("b.pdf")), || machine.push(&options));
    assert_left_out(&first, "/c.exe", "name");
    assert_eq!(count(&first, "postponed"), 3);
    assert_eq!(uploads(&server), ["a.pdf", "a.done"]);

    write_all(&machine.source, &["b.pdf"]);
    while_changing(None, || machine.push(&options));
    assert_eq!(uploads(&server)[2..], ["b.pdf", "b.done"]);
    assert_eq!(local_paths(&machine.source), ["/c.done", "/c.exe"]);
}

#[test]
fn a_marker_that_is_written_again_during_a_push_waits_for_the_next() {
    let server = Server::start();
    let (mut machine, (proxy, next)) = (
        Machine::new(&server),
        Proxy::holding(server.port, Request::publishes),
    );
    machine.ports = vec![proxy.port];
    write_all(&machine.source, &["a.done", "a.pdf"]);
    let mut push = machine.start(&["push", "source", "/old", MARKER]);
    let (request, reply) = next();
    for name in ["a.pdf", "a.done"] {
        write(&machine.source, name, b"new", TIME_MS);
    }
    reply.send(request.forward()).unwrap();
    assert!(process::wait(&mut push.0).success());
    assert_eq!(uploads(&server), ["a.pdf"]);
}

#[test]
fn a_pull_fetches_markers_last_too() {
    let server = Server::start();
    let machine = Machine::new(&server);
    write_all(&machine.source, &["a.done", "b.done"]);
    // Nobody waits for a time in the far future.
    write(&machine.source, "a.pdf", b"1", 2 * TIME_MS);
    machine.push(&[]);
    server.put("/old/b.pdf", b"young");
    process::wait(
        &mut machine
            .start(&["pull", "/old", "copy", MARKER, "--min-age=1h", "-v"])
            .0,
    );
    let fetched = machine
        .printed()
        .into_iter()
        .filter(|line| line["change"] == "fetched");
    assert_eq!(
        Vec::from_iter(fetched.map(|line| line["path"].clone())),
        ["/a.pdf", "/a.done"]
    );
}

#[test]
fn one_connection_keeps_the_order_of_small_and_large_files() {
    let server = Server::start();
    let machine = Machine::new(&server);
    let names = ["0", "1", "2", "3", "4"];
    for (name, size) in names.into_iter().zip([500, 300_000].into_iter().cycle()) {
        write(&machine.source, name, &vec![0; size], TIME_MS);
    }
    machine.push(&["--connections=1"]);
    assert_eq!(uploads(&server), names);
}
