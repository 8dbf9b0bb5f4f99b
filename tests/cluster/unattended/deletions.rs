//! Tests of the conditions of `--delete`.

use std::fs;
use std::os::unix::net::UnixListener;

use filegrid_harness::Server;
use serde_json::json;

use super::{MIN_AGE, Machine, delete, local_paths, log_in_as, while_changing, write_all};

#[test]
#[ignore = "slow"]
fn a_push_deletes_only_after_all_files_have_arrived() {
    let server = Server::start();
    server.put("/old/monday", b"1");
    let mut machine = Machine::new(&server);
    log_in_as(
        &mut machine,
        &server,
        json!({"AccessRights": "RW", "DeniedNames": ["*.exe"]}),
    );
    write_all(&machine.source, &["a", "tuesday.exe"]);
    let push = |young| {
        (
            while_changing(young, || machine.push(&["--delete", MIN_AGE]))["deleted"].take(),
            server.get("/old/monday").status,
        )
    };
    let tuesday = machine.source.join("tuesday");
    assert_eq!(push(None), (json!(false), 200));
    fs::remove_file(machine.source.join("tuesday.exe")).unwrap();
    fs::write(&tuesday, "half").unwrap();
    assert_eq!(push(Some(tuesday.as_path())), (json!(false), 200));
    // No run can send a socket, so nothing waits for it.
    let _socket = UnixListener::bind(machine.source.join("socket")).unwrap();
    write_all(&machine.source, &["tuesday"]);
    assert_eq!(push(None), (json!(true), 404));
}

#[test]
fn emptying_a_destination_needs_an_option() {
    let server = Server::start();
    let machine = Machine::new(&server);
    for path in ["/old/nas/a", "/old/nas/b"] {
        server.put(path, b"1");
    }
    machine.pull(&[]);
    fs::create_dir(machine.source.join("nas")).unwrap();
    let has_files = || {
        [
            server.get("/old/nas/a").status == 200,
            machine.copy.join("nas/a").exists(),
        ]
    };
    for (side, words) in [
        ["push", "source", "/old", "--delete"],
        ["pull", "/old", "copy", "--delete"],
    ]
    .iter()
    .enumerate()
    {
        let with = |max| [&words[..], &["--allow-empty-source", "--max-delete", max]].concat();
        assert!(machine.fail(words).contains("--allow-empty-source"));
        assert!(machine.fail(&with("1")).contains("would delete 2 files"));
        assert!(
            machine
                .fail(&words.map(|word| word.trim_start_matches("/old")))
                .contains("write /")
        );
        assert!(has_files()[side]);
        machine.run(&with("2"));
        assert!(!has_files()[side]);
    }
}

#[test]
fn a_follower_ends_before_it_deletes_too_much() {
    let server = Server::start();
    let machine = Machine::new(&server);
    for path in ["/old/d/a", "/old/d/b"] {
        server.put(path, b"1");
    }
    drop(machine.follow(&["--delete"]));
    delete(&server, "/old/d");
    let error = machine.fail(&["pull", "/old", "copy", "--follow", "--delete", "--max-delete=0"]);
    assert!(error.contains("--max-delete allows 0"), "{error}");
    assert_eq!(local_paths(&machine.copy), ["/d", "/d/a", "/d/b"]);
}
