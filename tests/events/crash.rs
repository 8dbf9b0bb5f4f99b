//! Kills the node under uploads by all protocols, while a receiver fails: no event may be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};

use filegrid_harness::ftp::{Ftp, NAME};
use filegrid_harness::receiver::{Receiver, Reply, accepted};
use filegrid_harness::sftp::{PUT, Sftp, write_fields};
use filegrid_harness::signal::{self, Signal};
use filegrid_harness::wire::Wire;
use filegrid_harness::{Server, form, random_bytes, request};
use filegrid_sftp::field_reader::{FieldReader, put_string, put_u32};
use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};

use crate::events::feed::{assert_no_gap, read_all};
use crate::events::hook::{Hook, server};
use crate::events::origins::upload_by_scp;

/// Number of kills.
const ROUNDS: usize = 4;
/// Number of acknowledged changes before the first kill. Later rounds have more.
const CHANGES: usize = 40;
/// Names that each client uses, so that it also replaces files.
const NAMES: u64 = 7;

/// Paths with the size of a file, or `None` for a directory.
type Tree = BTreeMap<String, Option<u64>>;

/// Repeats a change with rising numbers until the server is killed. Reports each acknowledged one.
fn repeat(acknowledged: &Sender<()>, change: impl FnMut(u64) -> Option<()>) {
    (0..).map_while(change).for_each(|()| {
        // After the kill nobody counts any more.
        let _ = acknowledged.send(());
    });
}

/// Sends a request; returns `None` if there is no response.
fn post(server: &Server, target: &str, kind: &str, body: &[u8]) -> Option<()> {
    let mut stream = TcpStream::connect(("127.0.0.1", server.port)).ok()?;
    let fields = [("Content-Type", kind), ("Connection", "close")];
    let sent = request(&server.token, "POST", target, &fields, body);
    stream.write_all(&sent).ok()?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).ok()?;
    response.starts_with(b"HTTP/1.1 ").then_some(())
}

/// Uploads, moves or deletes by REST. A refused request counts too: a kill leaves the last one open.
fn change_by_rest(server: &Server, number: u64) -> Option<()> {
    let name = (number % NAMES).to_string();
    let json = "application/json";
    match number % 5 {
        3 => {
            let moved = json!({"Movelist": [{"from": "/rest", "to": format!("/moved-{name}")}]});
            post(server, "/api/move", json, moved.to_string().as_bytes())
        }
        4 => {
            let deleted = json!({"Filelist": [format!("/moved-{name}"), "/rest/0"]});
            post(server, "/api/delete", json, deleted.to_string().as_bytes())
        }
        _ => {
            let bytes = random_bytes(usize::try_from(number).unwrap(), number);
            let places = json!([{"field": "a", "path": "/rest"}, {"field": "b", "path": "/rest/below"}]);
            let files = [
                ("a", name.as_str(), bytes.as_slice()),
                ("b", name.as_str(), b"content".as_slice()),
            ];
            let body = form(&files, Some(json!({"files": places})));
            post(server, "/api/upload", "multipart/form-data; boundary=b0", &body)
        }
    }
}

/// Uploads a file under a temporary name, and renames it over an earlier one.
fn upload_by_ftp(ftp: &mut Ftp, path: &str) -> Option<()> {
    let (_, text) = ftp.ask("EPSV");
    let port: u16 = text.split('|').nth(3)?.parse().ok()?;
    let stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    if ftp.ask(&format!("STOR {path}.tmp")).0 != 150 {
        return None;
    }
    let mut data = match &ftp.tls {
        Some(config) => {
            let name = "localhost".try_into().unwrap();
            let connection = ClientConnection::new(Arc::clone(config), name).unwrap();
            Wire::Secure(Box::new(StreamOwned::new(connection, stream)))
        }
        None => Wire::Plain(stream),
    };
    data.write_all(b"content").ok()?;
    data.end();
    drop(data);
    if ftp.reply().0 != 226 {
        return None;
    }
    ftp.ask(&format!("RNFR {path}.tmp"));
    (ftp.ask(&format!("RNTO {path}")).0 == 250).then_some(())
}

fn upload_by_sftp(sftp: &mut Sftp, path: &str) -> Option<()> {
    let mut ask = |kind, write: &dyn Fn(&mut Vec<u8>)| {
        sftp.request(kind, write);
        sftp.packet()
    };
    let opened = ask(3, &|out| {
        put_string(out, path.as_bytes());
        put_u32(out, PUT);
        put_u32(out, 0);
    })?;
    // The reply is a status if the file cannot be opened.
    let handle = FieldReader::new(&opened[5..]).string();
    let handle = handle.ok().filter(|_| opened[0] == 102)?.to_vec();
    ask(6, &|out| write_fields(out, &handle, 0, b"content"))?;
    let closed = ask(4, &|out| put_string(out, &handle))?;
    (closed[5..9] == [0; 4]).then_some(())
}

/// Changes files by all protocols, and kills the server after a number of acknowledged changes.
fn kill_under_changes(server: &mut Server, changes: usize) {
    // Log in before, so that the kill does not interrupt that.
    let mut ftp = Ftp::login(server);
    let mut ftps = Ftp::connect(server);
    ftps.secure(server);
    assert!(ftps.try_login(NAME));
    let mut sftp = Sftp::start(server);
    let (sender, acknowledged) = channel();
    let running = &*server;
    std::thread::scope(|scope| {
        let senders: [Sender<()>; 5] = std::array::from_fn(|_| sender.clone());
        drop(sender);
        let [rest, plain, secure, ssh, scp] = senders;
        scope.spawn(move || repeat(&rest, |number| change_by_rest(running, number)));
        scope.spawn(move || {
            repeat(&plain, |number| {
                upload_by_ftp(&mut ftp, &format!("/ftp-{}", number % NAMES))
            })
        });
        scope.spawn(move || {
            repeat(&secure, |number| {
                upload_by_ftp(&mut ftps, &format!("/ftps-{}", number % NAMES))
            })
        });
        scope.spawn(move || {
            repeat(&ssh, |number| {
                upload_by_sftp(&mut sftp, &format!("/sftp-{}", number % NAMES))
            })
        });
        scope.spawn(move || {
            repeat(&scp, |number| {
                upload_by_scp(running, &format!("scp-{}", number % NAMES), "content")
            });
        });
        let counted = acknowledged.iter().take(changes).count();
        signal::send(running.pid(), Signal::KILL);
        assert_eq!(counted, changes, "the clients have stopped before the kill");
    });
    server.kill_and_restart();
}

/// Applies an event to the tree, and checks that it fits.
fn apply(tree: &mut Tree, event: &Value) {
    let data = &event["data"];
    let (path, from) = (
        data["path"].as_str().unwrap(),
        data["from"].as_str().unwrap_or_default(),
    );
    let is_in = |held: &str, directory: &str| {
        let below = held.strip_prefix(directory);
        below.is_some_and(|below| below.is_empty() || below.starts_with('/'))
    };
    let size = data["size"].as_u64();
    let fits = match event["type"].as_str().unwrap() {
        "file.created" => tree.insert(path.to_owned(), size).is_none(),
        "file.replaced" => tree.insert(path.to_owned(), size).flatten().is_some(),
        "file.deleted" => tree.remove(path).flatten().is_some(),
        "file.moved" => {
            let moved = tree.remove(from);
            tree.insert(path.to_owned(), size);
            moved == Some(size)
        }
        "directory.created" => tree.insert(path.to_owned(), None).is_none(),
        "directory.deleted" => {
            let before = tree.len();
            tree.retain(|held, _| !is_in(held, path));
            tree.len() < before
        }
        "directory.moved" => {
            let before = std::mem::take(tree);
            let renamed = |held: String| {
                if is_in(&held, from) {
                    format!("{path}{}", &held[from.len()..])
                } else {
                    held
                }
            };
            let is_there = before.contains_key(from);
            tree.extend(before.into_iter().map(|(held, size)| (renamed(held), size)));
            is_there
        }
        other => panic!("unexpected event {other}"),
    };
    assert!(fits, "{event} does not fit the tree before it");
}

/// Returns the tree that the server lists, without its root.
fn listed(server: &Server) -> Tree {
    let tree = server.call("/api/list/tree", json!({}));
    let entries = tree.as_array().unwrap().iter().skip(1);
    let entry = |entry: &Value| {
        let size = (entry["is_dir"] == false).then(|| entry["size"].as_u64().unwrap());
        (entry["path"].as_str().unwrap().to_owned(), size)
    };
    entries.map(entry).collect()
}

#[test]
#[ignore = "slow"]
fn deliveries_equal_the_history_though_node_and_receiver_fail() {
    let mut server = server();
    let fails = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&fails);
    let receiver = Receiver::start_with(move |attempt, earlier| {
        let random = crc32fast::hash(attempt.field("webhook-id").as_bytes()) % 64;
        match random {
            _ if earlier > 0 || !flag.load(Ordering::Relaxed) => Reply::Status(204),
            // Rarely, since each one occupies a connection until the node is killed.
            0 => Reply::Hang,
            1..=3 => Reply::Status(500),
            4..=6 => Reply::Close,
            7 => Reply::Field(302, "Location", "/".to_owned()),
            _ => Reply::Status(200),
        }
    });
    let hook = Hook::create(&server, &receiver, json!({"exclude": []}));
    for round in 1..=ROUNDS {
        kill_under_changes(&mut server, round * CHANGES);
    }
    // Failed deliveries are due at once after a start.
    fails.store(false, Ordering::Relaxed);
    server.stop_and_restart();
    let history = read_all(&server, &hook.cursor, "exclude=");
    assert_no_gap(&history);
    let mut tree = Tree::new();
    history.iter().for_each(|event| apply(&mut tree, event));
    assert_eq!(tree, listed(&server));
    let protocols: BTreeSet<_> = history
        .iter()
        .map(|event| event["data"]["protocol"].as_str().unwrap())
        .collect();
    assert_eq!(protocols, BTreeSet::from(["API", "FTP", "FTPS", "SCP", "SFTP"]));
    let mut delivered = receiver.accepted(history.len());
    delivered.sort_by_key(|event| event["sequence"].as_str().unwrap().to_owned());
    let facts = |events: &[Value]| {
        let facts = events
            .iter()
            .map(|event| json!([event["id"], event["type"], event["data"]["path"], event["time"]]));
        facts.collect::<Vec<_>>()
    };
    assert_eq!(facts(&delivered), facts(&history));
    let attempts = receiver.attempts();
    assert!(
        attempts.len() > accepted(&attempts).len(),
        "no delivery has failed"
    );
}
