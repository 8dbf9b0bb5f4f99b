//! Tests of `filegridctl pull`.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::sync::{Arc, OnceLock, mpsc};

use filegrid_harness::{Server, blobs, poll_eq, random_bytes};
use serde_json::{Value, json};

use super::operator::PATIENCE;
use super::transfers::{Machine, StallingLink, assert_equal, assert_followed, count, local_tree, write};

const MIB: usize = 1 << 20;
const TIME_MS: i64 = 1_700_000_000_123;

fn move_entry(server: &Server, from: &str, to: &str) {
    server.call("/api/move", json!({"Movelist": [{"from": from, "to": to}]}));
}

fn names(machine: &Machine) -> Vec<String> {
    let paths = local_tree(&machine.copy, "").into_keys();
    paths.filter(|path| !path.starts_with("/mark-")).collect()
}

#[test]
#[ignore = "slow"]
fn a_pull_copies_names_times_and_empty_directories() {
    let server = Server::start();
    let machine = Machine::new(&server);
    let (source, copy, long) = (&machine.source, &machine.copy, "é".repeat(127));
    // An archive would change most of these names.
    let odd = [
        "a/same",
        "a b/same",
        "a-b/C:\\x",
        "a/ . ",
        "a/...",
        "a/+%2B&?#\n",
        "🐟/~x.part",
        &long,
    ];
    for (number, name) in (0..).zip(odd) {
        write(source, name, name.as_bytes(), 600_000_000_123 * number - 1);
    }
    for size in [0, 1, 2 * MIB - 1, 2 * MIB, 16 * MIB, 16 * MIB + 1] {
        write(
            source,
            &format!("sizes/+ {size}"),
            &random_bytes(size, 1),
            TIME_MS,
        );
    }
    (0..1200).for_each(|number| {
        write(
            source,
            &format!("many/{}/{number}", number % 7),
            b"x",
            TIME_MS + number,
        )
    });
    fs::create_dir_all(source.join("empty/within")).unwrap();
    machine.push(&[]);

    assert_eq!(count(&machine.pull(&["--dry-run"]), "transferred"), 1214);
    assert!(!copy.exists());
    let first = machine.pull(&[]);
    assert_eq!(
        (count(&first, "transferred"), &first["emptyDirectories"]),
        (1214, &json!(1))
    );
    assert_eq!(local_tree(copy, ""), local_tree(source, ""));
    assert_eq!(count(&machine.pull(&[]), "unchanged"), 1214);

    // Only checksums show this change.
    write(copy, "many/0/0", b"y", TIME_MS);
    assert_eq!(count(&machine.pull(&[]), "transferred"), 0);
    assert_eq!(machine.pull(&["--verify"])["different"], 1);
    assert_equal(&server, copy);

    for path in ["/old/sizes/+ 0", "/old/a/+%2B&?#\n"] {
        assert_eq!(count(&machine.run(&["pull", path, "single"]), "transferred"), 1);
        assert_eq!(
            count(&machine.run(&["pull", path, "single", "--delete"]), "unchanged"),
            1
        );
    }
    assert_eq!(local_tree(&copy.with_file_name("single"), "").len(), 2);
    assert!(
        machine
            .fail(&["pull", "/missing", "copy"])
            .contains("cannot list /missing")
    );
}

#[test]
#[ignore = "slow"]
fn a_pull_deletes_only_if_asked_and_follows_no_link() {
    let server = Server::start();
    let machine = Machine::new(&server);
    let (outside, copy) = (&machine.source, &machine.copy);
    for path in [
        "/old/file",
        "/old/directory/a",
        "/old/link/b",
        "/old/linked",
        "/old/skipped.tmp",
    ] {
        server.put(path, b"new");
    }
    for name in ["file/c", "directory", "gone/d", "gone/kept.tmp"] {
        write(copy, name, b"old", TIME_MS);
    }
    write(outside, "secret", b"secret", TIME_MS);
    symlink(outside, copy.join("link")).unwrap();
    symlink(outside, copy.join("gone/link")).unwrap();
    symlink(outside.join("secret"), copy.join("linked")).unwrap();
    let before = local_tree(outside, "");

    let kept = machine.pull(&["--exclude", "*.tmp"]);
    let left_out = kept["leftOut"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| entry["path"].clone());
    assert_eq!(
        Value::from_iter(left_out),
        json!(["/directory", "/file", "/link"])
    );
    assert_eq!(kept["onlyLocalPaths"], json!(["/gone"]));
    machine.pull(&["--exclude", "*.tmp", "--delete", "--dry-run"]);
    assert!(copy.join("gone/d").exists() && copy.join("file/c").exists());

    machine.pull(&["--exclude", "*.tmp", "--delete"]);
    let expected = [
        "/directory",
        "/directory/a",
        "/file",
        "/gone",
        "/gone/kept.tmp",
        "/link",
        "/link/b",
        "/linked",
    ];
    assert_eq!(names(&machine), expected);
    assert_eq!(local_tree(outside, ""), before);

    server.put("/empty/a.tmp", b"");
    let empty = [
        "pull",
        "/empty",
        "copy",
        "--delete",
        "--exclude=*.tmp",
        "--follow",
    ];
    for words in [&empty[..5], &empty] {
        assert!(machine.fail(words).contains("is empty"));
    }
    assert_eq!(names(&machine), expected);
}

#[test]
#[ignore = "slow"]
fn a_file_that_the_server_cannot_read_stops_no_other() {
    let mut server = Server::start();
    server.allow_log(" ERROR ");
    server.put("/old/lost", &random_bytes(MIB, 1));
    server.put("/old/intact", b"1");
    server.stop_in_order();
    blobs(server.data())
        .into_iter()
        .try_for_each(fs::remove_file)
        .unwrap();
    server.start_again();
    let machine = Machine::new(&server);
    assert_eq!(machine.pull(&[])["leftOut"][0]["path"], "/lost");
    assert!(machine.copy.join("intact").exists() && !machine.copy.join("lost").exists());
}

#[test]
#[ignore = "slow"]
fn a_killed_pull_shows_no_half_file_and_continues_it() {
    let server = Server::start();
    let mut machine = Machine::new(&server);
    let mut interrupt = |seed| {
        server.put("/old/large", &random_bytes(50 * MIB, seed));
        let link = StallingLink::start(server.port, 20 * MIB);
        machine.ports = vec![link.port];
        let _killed = machine.start(&["pull", "/old", "copy"]);
        link.wait_for_stall();
        machine.ports = vec![server.port];
        assert!(machine.fail(&["pull", "/old", "copy"]).contains("another pull"));
        assert!(!machine.copy.join("large").exists());
    };
    // The second version must not continue the first.
    interrupt(1);
    interrupt(2);
    // The short last chunk may have arrived too.
    let resumed_bytes = machine.pull(&[])["resumedBytes"].as_u64().unwrap();
    assert!([16 << 20, 18 << 20].contains(&resumed_bytes), "{resumed_bytes}");
    assert_equal(&server, &machine.copy);
}

/// Creates the account `acme` with folders, and returns a machine that logs in as it.
fn partner(server: &Server, folders: Value) -> Machine {
    let account = json!({
        "Username": "acme", "Password": "a long password", "Chroot": "/acme", "AccessRights": "RW", "Folders": folders,
    });
    server.call("/ftpaccounts/create", account);
    let mut machine = Machine::new(server);
    machine.login = vec![
        ("USERNAME", "acme".to_owned()),
        ("PASSWORD", "a long password".to_owned()),
    ];
    machine
}

#[test]
fn deletions_spare_what_a_login_may_not_list_or_delete() {
    let server = Server::start();
    for path in ["/acme/in/sent", "/acme/in/done/a", "/acme/out/b", "/prices/list"] {
        server.put(path, b"1");
    }
    let folders = json!([
        {"name": "in", "rights": ["upload"]},
        {"name": "in/done", "rights": ["list", "download", "delete"]},
        {"name": "prices", "path": "/prices", "rights": ["list", "download"]},
    ]);
    let machine = partner(&server, folders);
    for name in ["in/sent", "in/done/gone", "out/gone"] {
        write(&machine.copy, name, b"1", TIME_MS);
    }
    let pulled = machine.run(&["pull", "/", "copy", "--delete"]);
    assert_eq!(pulled["unlisted"], json!(["/in/"]));
    assert_eq!(pulled["onlyLocalPaths"], json!(["/in/done/gone", "/out/gone"]));
    assert!(machine.copy.join("in/sent").exists());
    assert!(
        machine
            .fail(&["pull", "/in/sub", "copy", "--delete"])
            .contains("cannot list /in/sub")
    );

    write(&machine.source, "new", b"2", TIME_MS);
    let pushed = machine.run(&["push", "source", "/", "--delete"]);
    assert_eq!(pushed["onlyInFilegridPaths"], json!(["/in/done/a", "/out"]));
    assert_eq!(pushed["leftOut"][0]["path"], "/prices/list");
    let statuses = ["/acme/in/sent", "/prices/list", "/acme/in/done/a", "/acme/out/b"];
    assert_eq!(statuses.map(|path| server.get(path).status), [200, 200, 404, 404]);
}

#[test]
fn a_pull_deletes_nothing_if_its_rights_change_before_the_list() {
    let server = Server::start();
    server.put("/acme/old/in/a", b"1");
    server.put("/acme/old/b", b"1");
    let mut machine = partner(&server, json!([]));
    machine.pull(&[]);
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    machine.ports = vec![proxy.local_addr().unwrap().port()];
    let (port, (arrivals, arrived), gate) = (server.port, mpsc::channel(), Arc::new(OnceLock::new()));
    let opened = Arc::clone(&gate);
    // Holds the requests for the list back until the gate is open.
    std::thread::spawn(move || {
        for mut near in proxy.incoming().flatten() {
            let mut far = TcpStream::connect(("127.0.0.1", port)).unwrap();
            let [mut from, mut to] = [&far, &near].map(|end| end.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            let (arrivals, gate, mut buffer) = (arrivals.clone(), Arc::clone(&gate), [0; 4096]);
            std::thread::spawn(move || {
                while let Ok(length @ 1..) = near.read(&mut buffer) {
                    if buffer.starts_with(b"POST /api/list/tree") {
                        arrivals.send(()).unwrap();
                        gate.wait();
                    }
                    far.write_all(&buffer[..length])?;
                }
                far.shutdown(Shutdown::Write)
            });
        }
    });
    let message = std::thread::scope(|scope| {
        let pull = scope.spawn(|| machine.fail(&["pull", "/old", "copy", "--delete"]));
        arrived.recv_timeout(PATIENCE).unwrap();
        let change = json!({"Id": 1, "Folders": [{"name": "old/in", "rights": ["upload"]}]});
        let status = server.ask(&server.token, "PATCH", "/ftpaccounts", &change).status;
        opened.set(()).unwrap();
        assert_eq!(status, 200);
        pull.join().unwrap()
    });
    assert!(message.contains("rights of the login have changed"), "{message}");
    assert!(machine.copy.join("in/a").exists());
}

#[test]
fn a_follower_keeps_the_files_of_a_folder_whose_parent_is_deleted() {
    let server = Server::start();
    server.put("/acme/old/a/own", b"1");
    server.put("/prices/list", b"2");
    let folders = json!([{"name": "old/a/prices", "path": "/prices", "rights": ["list", "download"]}]);
    let machine = partner(&server, folders);
    let _follower = machine.follow(&["--delete"]);
    server.call("/api/delete", json!({"Filelist": ["/acme/old/a"]}));
    server.put("/acme/old/last", b"3");
    poll_eq!(names(&machine), ["/a", "/a/prices", "/a/prices/list", "/last"]);
}

#[test]
fn a_deletion_that_the_server_refuses_stops_no_other() {
    let server = Server::start();
    for path in ["/acme/data/x/a", "/acme/gone"] {
        server.put(path, b"1");
    }
    let machine = partner(
        &server,
        json!([{"name": "x", "path": "/acme/data/x", "rights": ["list"]}]),
    );
    write(&machine.source, "new", b"2", TIME_MS);
    assert_eq!(
        machine.run(&["push", "source", "/", "--delete"])["leftOut"][0]["path"],
        "/data"
    );
    assert_eq!(
        ["/acme/data/x/a", "/acme/gone"].map(|path| server.get(path).status),
        [200, 404]
    );
}

#[test]
fn a_follower_compares_again_when_a_folder_shows_another_directory() {
    let server = Server::start();
    server.put("/first/a", b"1");
    server.put("/second/b", b"2");
    let folders = |path: &str| json!([{"name": "old", "path": path, "rights": ["list", "download"]}]);
    let machine = partner(&server, folders("/first"));
    let _follower = machine.follow(&["--delete"]);
    let change = json!({"Id": 1, "Folders": folders("/second")});
    assert_eq!(
        server.ask(&server.token, "PATCH", "/ftpaccounts", &change).status,
        200
    );
    server.put("/second/c", b"3");
    poll_eq!(
        ["a", "b", "c"].map(|name| machine.copy.join(name).exists()),
        [false, true, true]
    );
}

#[test]
#[ignore = "slow"]
fn a_follower_renames_its_files_and_continues_from_its_cursor() {
    let server = Server::start();
    let machine = Machine::new(&server);
    let copy = &machine.copy;
    for path in [
        "/old/taken",
        "/old/d/a",
        "/old/deleted",
        "/old/edited",
        "/other/b",
    ] {
        server.put(path, b"first");
    }
    let follower = machine.follow(&["--exclude", "*.tmp"]);
    let inode = fs::metadata(copy.join("d/a")).unwrap().ino();
    write(copy, "edited", b"local", TIME_MS);
    server.put("/old/c.tmp", b"second");
    for (from, to) in [
        ("/old/d/a", "/old/d/renamed"),
        ("/old/d", "/old/e"),
        ("/old/c.tmp", "/old/c"),
        ("/old/edited", "/old/moved"),
        ("/other", "/old/arrived"),
    ] {
        move_entry(&server, from, to);
    }
    server.call("/api/delete", json!({"Filelist": ["/old/deleted"]}));
    machine.wait_for_follower(&server);
    assert_eq!(fs::metadata(copy.join("e/renamed")).unwrap().ino(), inode);
    assert!(
        machine
            .printed()
            .contains(&json!({"change": "moved", "from": "/d", "path": "/e"}))
    );
    // Bytes that the server never had stay.
    assert_eq!(
        ["edited", "moved"].map(|name| fs::read(copy.join(name)).unwrap()),
        [b"local", b"first"]
    );

    // A program that takes the files does not get them again.
    drop(follower);
    fs::remove_file(copy.join("taken")).unwrap();
    server.put("/old/c", b"third!");
    let _follower = machine.follow(&["--exclude", "*.tmp"]);
    machine.wait_for_follower(&server);
    assert_eq!(fs::read(copy.join("c")).unwrap(), b"third!");
    let expected = [
        "/arrived",
        "/arrived/b",
        "/c",
        "/deleted",
        "/e",
        "/e/renamed",
        "/edited",
        "/moved",
    ];
    assert_eq!(names(&machine), expected);
}

#[test]
#[ignore = "slow"]
fn a_follower_that_is_killed_among_random_changes_ends_equal() {
    let server = Server::start();
    server.put("/old/a", b"");
    let machine = Machine::new(&server);
    let mut follower = Some(machine.follow(&["--delete"]));
    let (mut dice, mut accepted_count) = (random_bytes(20_000, 7).into_iter().map(usize::from), 0);
    let mut roll = |count: usize| dice.next().unwrap() % count;
    for step in 1..=900 {
        // Few names, so that paths are used again as files and as directories.
        let [from, to] = [(); 2].map(|()| {
            let top = if roll(8) == 0 { "/other" } else { "/old" };
            (0..=roll(3)).fold(top.to_owned(), |path, _| {
                format!("{path}/{}", ["a", "b", "c"][roll(3)])
            })
        });
        let send = |route, body| server.json(&server.token, route, &body);
        let reply = match roll(10) {
            0..4 => {
                // Sizes and times repeat, so only the content tells versions apart.
                let (path, name) = to.rsplit_once('/').unwrap();
                let meta = json!({"files": [{"field": "f", "path": path, "modifiedAt": TIME_MS}]});
                server.upload(&[("f", name, format!("{step:04}").as_bytes())], Some(meta))
            }
            4..7 => send("/api/move", json!({"Movelist": [{"from": from, "to": to}]})),
            7 => send("/api/copy", json!({"Copylist": [{"from": from, "to": to}]})),
            8 => send("/api/mkdir", json!({"Params": to})),
            _ => send("/api/delete", json!({"Filelist": [to]})),
        };
        accepted_count += usize::from(reply.status == 200);
        if roll(25) == 0 && follower.take().is_none() {
            follower = Some(machine.follow(&["--delete"]));
        }
        if step % 150 == 0 {
            follower.get_or_insert_with(|| machine.follow(&["--delete"]));
            machine.wait_for_follower(&server);
            assert_followed(&server, &machine.copy);
        }
    }
    assert!(accepted_count > 300, "{accepted_count}");
}

#[test]
fn a_released_download_ends_with_its_request() {
    let server = Server::start();
    server.put("/a", b"1");
    let id = server.call("/api/download/prepare", json!({"Filelist": ["/a"]}))["rslt"].take();
    let get = |query: &str| {
        let target = format!("/api/download/multi?id={}{query}", id.as_str().unwrap());
        server.request(&server.token, "GET", &target, &[], b"").status
    };
    assert_eq!(["&release=false", "&release=true", ""].map(get), [200, 200, 404]);
}
