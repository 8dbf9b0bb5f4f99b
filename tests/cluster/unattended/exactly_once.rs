//! Runs `push --move` and `pull --follow` through a faulty proxy, with kills and overlapping runs.
//!
//! A flow delivers each pushed file to OpenSSH, and moves it to the directory that the follower copies. The seed
//! chooses the files, faults and kills; the order of simultaneous requests varies.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex};

use filegrid_harness::partner::{PartnerKind, PartnerServer};
use filegrid_harness::process::Running;
use filegrid_harness::{Patience, Server, poll_eq, random_below};
use serde_json::json;

use super::proxy::{Proxy, Request, page};
use super::{MOVE, Machine, TIME_MS, local_paths, write};

const FOLLOW: [&str; 5] = ["pull", "/sent", "copy", "--follow", "--delete"];
const STATUSES: [u16; 12] = [200, 302, 400, 401, 403, 404, 409, 413, 429, 504, 507, 521];

#[derive(Default)]
struct Faults {
    dice: u64,
    /// Uploads that the proxy has received.
    uploads_count: usize,
    /// Requests that reach the server only after a later push.
    delayed: Vec<Request>,
}

fn answer(faults: &Mutex<Faults>, request: Request) -> Vec<u8> {
    let mut faults = faults.lock().unwrap();
    faults.uploads_count += usize::from(request.publishes());
    let has_files = request.publishes() || request.head.contains("/download/");
    let fault = random_below(&mut faults.dice, if has_files { 8 } else { 50 });
    let invented = page(STATUSES[random_below(&mut faults.dice, STATUSES.len())]);
    if fault == 0 && request.publishes() {
        faults.delayed.push(request);
        return invented;
    }
    drop(faults);
    match (fault, (fault != 1).then(|| request.forward())) {
        (_, None) | (2, _) => invented,
        (3, _) => Vec::new(),
        (_, Some(reply)) => reply,
    }
}

fn content_of(number: usize) -> Vec<u8> {
    format!("{number:05}")
        .repeat(if number.is_multiple_of(7) { 60_000 } else { 1 })
        .into_bytes()
}

/// Returns the sorted numbers of the files in a directory, which must be whole.
///
/// `is_read` selects their names.
fn numbers_in(directory: &Path, is_read: fn(&str) -> bool) -> Vec<usize> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let entries = entries.filter(|entry| is_read(entry.file_name().to_str().unwrap()));
    let mut numbers = Vec::from_iter(entries.flat_map(|entry| fs::read(entry.path())).map(|bytes| {
        let number = str::from_utf8(&bytes[..5]).unwrap().parse().unwrap();
        assert!(bytes == content_of(number), "file {number} is damaged");
        number
    }));
    numbers.sort_unstable();
    numbers
}

fn run_seed(seed: u64) {
    println!("SEED={seed}");
    let (partner, server) = (
        PartnerServer::start(PartnerKind::OpenSsh),
        Server::start_with(&[("target_networks", "127.0.0.1")]),
    );
    partner.files().put("in/.keep", b"");
    server.call("/api/mkdir", json!({"Params": "/sent"}));
    let create = |route, body| {
        let reply = server.json(&server.token, route, &body);
        assert_eq!(reply.status, 201, "{}", reply.text());
        reply.json()["id"].take()
    };
    let to = json!({"target": create("/targets", partner.target.clone()), "path": "/in"});
    create(
        "/flows",
        json!({"from": {"path": "/old"}, "to": to, "name": "{job}-{name}", "after": "move", "donePath": "/sent"}),
    );
    let is_visible = |name: &str| !name.starts_with('.');
    let delivered = || numbers_in(&partner.root().join("in"), is_visible);

    let mut dice = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let faults = Arc::new(Mutex::new(Faults {
        dice: !dice,
        ..Faults::default()
    }));
    let shared = Arc::clone(&faults);
    let proxy = Proxy::start(server.port, move |request| answer(&shared, request));
    let mut machine = Machine::new(&server);
    machine.ports = vec![proxy.port];
    let (mut roll, mut files_count) = (|count| random_below(&mut dice, count), 0);
    // Without a shared home directory, only the lock in the outbox keeps pushes apart.
    if seed.is_multiple_of(2) {
        fs::write(machine.source.with_file_name("state"), "").unwrap();
    }
    let mut follower = machine.start(&FOLLOW);
    for _ in 0..16 {
        // A name returns as soon as its last file has left both the outbox and the flow.
        for name in ["a", "b", "c", "d", "e", "f", "g", "h"]
            .into_iter()
            .filter(|_| roll(3) > 0)
        {
            if !machine.source.join(name).exists() && server.get(&format!("/old/{name}")).status == 404 {
                write(&machine.source, name, &content_of(files_count), TIME_MS);
                files_count += 1;
            }
        }
        let late = std::mem::take(&mut faults.lock().unwrap().delayed);
        let killed_at = faults.lock().unwrap().uploads_count + 1 + roll(4);
        let start = |_| machine.start(&[&MOVE[..], &["--connections=3"]].concat());
        let mut pushes = Vec::from_iter((0..=roll(3)).map(start));
        Patience::CLUSTER.poll(|| {
            pushes.retain_mut(|push: &mut Running| push.0.try_wait().unwrap().is_none());
            (pushes.is_empty() || faults.lock().unwrap().uploads_count >= killed_at)
                .then_some(())
                .ok_or("pushing")
        });
        drop(pushes);
        late.iter().for_each(|request| drop(request.forward()));
        // No run has removed a last copy.
        let kept = numbers_in(&machine.source, |_| true);
        poll_eq!(
            BTreeSet::from_iter([delivered(), kept.clone()].concat()),
            BTreeSet::from_iter(0..files_count)
        );
        assert!(follower.0.try_wait().unwrap().is_none(), "the follower has ended");
        if roll(4) == 0 {
            drop(follower);
            follower = machine.start(&FOLLOW);
        }
    }

    drop(follower);
    machine.ports = vec![server.port];
    let _follower = machine.start(&FOLLOW);
    poll_eq!(
        (
            machine.run(&MOVE)["leftOutCount"].take(),
            local_paths(&machine.source)
        ),
        (json!(0), vec![])
    );
    faults
        .lock()
        .unwrap()
        .delayed
        .iter()
        .for_each(|request| drop(request.forward()));
    poll_eq!(
        server.call("/api/list/files", json!({"Params": "/old"})),
        json!([])
    );
    assert_eq!(delivered(), Vec::from_iter(0..files_count));
    poll_eq!(
        numbers_in(&machine.copy, is_visible),
        Vec::from_iter(0..files_count)
    );
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn each_file_reaches_the_partner_once_despite_kills_and_a_faulty_proxy() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse().unwrap());
    number("SEED")
        .map_or(1..=number("SEEDS").unwrap_or(2), |seed| seed..=seed)
        .for_each(run_seed);
}
