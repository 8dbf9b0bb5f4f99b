//! The library with HTTP file servers other than filegrid.

use std::net::SocketAddr;
use std::process::{Child, Command};
use std::time::Duration;

use filegrid_harness::{Patience, ports};
use loadtest::files::Files;
use loadtest::profile::{Mix, Profile};
use loadtest::run::{Outcome, run};
use loadtest::run_config::{Access, Directories, HttpAccess, RunConfig, Store};
use loadtest::schedule::{Pace, Until};
use loadtest::target::{Protocol, Target};
use loadtest::thresholds::Thresholds;
use loadtest::tls::Trust;
use rustix::process::{Pid, Signal, kill_process};

use crate::share::{Framing, serve};

fn by_put() -> HttpAccess {
    HttpAccess {
        store: Store::Put,
        directories: Directories::Mkcol,
        headers: "X-Password: horse\r\n".to_owned(),
        signer: None,
        archive: Some("?zip".to_owned()),
        trust: Trust::System,
    }
}

fn by_form() -> HttpAccess {
    let act = |what: &str| vec![("act".to_owned(), what.to_owned())];
    HttpAccess {
        store: Store::Form {
            action: "{}?to=there".to_owned(),
            field: "f".to_owned(),
            fields: act("put"),
        },
        directories: Directories::Form {
            action: "{}".to_owned(),
            field: "name".to_owned(),
            fields: act("mkdir"),
        },
        ..by_put()
    }
}

fn plan(access: HttpAccess, server: SocketAddr, profile: Profile) -> RunConfig {
    RunConfig {
        access: Access::Http(access),
        targets: vec![Target::parse(Protocol::Http, &format!("http://{server}")).unwrap()],
        profile,
        mix: Mix::default(),
        files: Files {
            root: "/run".to_owned(),
            sizes: "uniform:0..100KiB".parse().unwrap(),
            seed: 3,
            prepared: if profile.is_prepared() { 10 } else { 0 },
            slots: 4,
            connections: 3,
        },
        connections: 3,
        threads: 1,
        pace: Pace::Closed,
        until: Until::Requests(40),
        warm_up: Duration::ZERO,
        verify: true,
        keep: false,
        is_prepared: false,
        timeout: Duration::from_secs(60),
        grace: Duration::from_secs(10),
        seed: 3,
        pids: Vec::new(),
        settle: None,
        json: None,
        html: None,
        quiet: true,
        thresholds: Thresholds::default(),
    }
}

#[track_caller]
fn went_well(outcome: &Outcome, requests: u64) {
    let figures = &outcome.results;
    assert_eq!(
        (figures.all.requests, figures.errors_count()),
        (requests, 0),
        "{:?}",
        figures.errors
    );
    assert!(outcome.is_complete, "{:?}", outcome.notes);
}

const PROFILES: [Profile; 5] = [
    Profile::Upload,
    Profile::Download,
    Profile::Mixed,
    Profile::List,
    Profile::Archive,
];

#[test]
#[ignore = "slow"]
fn every_profile_runs_is_verified_and_leaves_nothing() {
    for framing in [Framing::Length, Framing::Chunks, Framing::End] {
        for access in [by_put(), by_form()] {
            let (server, share) = serve(framing);
            for profile in PROFILES {
                went_well(&run(plan(access.clone(), server, profile)).unwrap(), 40);
                assert!(share.lock().unwrap().entries.is_empty());
            }
            let share = share.lock().unwrap();
            let all_carry = share
                .requests
                .iter()
                .all(|asked| asked.headers.contains("X-Password: horse\r\n"));
            assert!(all_carry);
            // A connection is used again wherever the server allows it.
            let each_once = share.connections == share.requests.len();
            assert_eq!(
                (share.connections == 15, each_once),
                (framing != Framing::End, framing == Framing::End)
            );
        }
    }
}

#[test]
fn connections_that_are_ended_while_they_rest_are_made_anew() {
    let (server, share) = serve(Framing::Gone);
    let access = HttpAccess {
        directories: Directories::Implied,
        ..by_put()
    };
    let mut plan = plan(access, server, Profile::Upload);
    (plan.connections, plan.files.connections) = (1, 1);
    plan.pace = Pace::Open { per_second: 5.0 };
    plan.until = Until::Requests(8);
    (plan.verify, plan.keep) = (false, true);
    went_well(&run(plan).unwrap(), 8);
    assert_eq!(share.lock().unwrap().connections, 8);
}

#[test]
fn directories_may_come_with_their_files() {
    let (server, share) = serve(Framing::Length);
    let access = HttpAccess {
        directories: Directories::Implied,
        ..by_put()
    };
    went_well(&run(plan(access, server, Profile::Mixed)).unwrap(), 40);
    let share = share.lock().unwrap();
    assert!(share.requests.iter().all(|asked| asked.method != "MKCOL"));
}

#[test]
fn what_is_wrong_is_seen() {
    let (server, share) = serve(Framing::Chunks);
    share.lock().unwrap().is_wrong = true;
    for profile in [Profile::Download, Profile::Archive] {
        let mut plan = plan(by_put(), server, profile);
        plan.files.sizes = "1KiB".parse().unwrap();
        assert_eq!(run(plan).unwrap().results.wrong_count(), 40);
    }
    // A page is not an archive, even if the format of archives is not compared.
    let mut other = by_put();
    other.archive = Some("?tar".to_owned());
    let mut no_archive = plan(other, server, Profile::Archive);
    no_archive.files.sizes = "1KiB".parse().unwrap();
    assert_eq!(run(no_archive).unwrap().results.wrong_count(), 40);
    let mut refused = by_put();
    refused.archive = None;
    let outcome = run(plan(refused, server, Profile::Archive)).unwrap();
    assert_eq!(outcome.results.errors[0].kind, "unsupported");
}

#[test]
fn what_is_kept_stays_where_the_outcome_says() {
    let (server, share) = serve(Framing::Length);
    let mut plan = plan(by_put(), server, Profile::Mixed);
    plan.keep = true;
    let outcome = run(plan).unwrap();
    went_well(&outcome, 40);
    assert_eq!(outcome.root, "/run");
    assert!(
        outcome.notes.contains(&"/run was kept".to_owned()),
        "{:?}",
        outcome.notes
    );
    let share = share.lock().unwrap();
    let prepared = share
        .entries
        .keys()
        .filter(|path| path.starts_with("/run/files/"));
    assert_eq!(prepared.count(), 10);
    assert!(share.requests.iter().all(|asked| asked.method != "DELETE"));
}

/// Running nginx.
struct Nginx {
    child: Child,
    address: SocketAddr,
    directory: tempfile::TempDir,
}

impl Nginx {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path().display();
        std::fs::create_dir(directory.path().join("files")).unwrap();
        // nginx cannot choose a free port itself.
        let address = ports::reserve_address();
        let users = match rustix::process::geteuid().is_root() {
            true => "user root;",
            false => "",
        };
        let config = format!(
            "daemon off; {users} pid {place}/pid; error_log stderr; events {{}}\n\
             http {{ access_log off; client_body_temp_path {place}/body; proxy_temp_path {place}/p; \
             fastcgi_temp_path {place}/f; uwsgi_temp_path {place}/u; scgi_temp_path {place}/s;\n\
             server {{ listen {address}; root {place}/files; client_max_body_size 0; keepalive_requests 7; \
             autoindex on; location / {{ dav_methods PUT DELETE MKCOL; }} }} }}\n"
        );
        std::fs::write(directory.path().join("nginx.conf"), config).unwrap();
        let child = Command::new("nginx")
            .arg("-c")
            .arg(directory.path().join("nginx.conf"))
            .spawn()
            .unwrap_or_else(|error| panic!("cannot run nginx: {error}"));
        let started = Self {
            child,
            address,
            directory,
        };
        Patience::USUAL.poll(|| std::net::TcpStream::connect(address));
        started
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // SIGKILL would leave the workers running.
        let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        let _ = self.child.wait();
    }
}

#[test]
#[ignore = "needs nginx"]
fn nginx_is_served_by_put() {
    let nginx = Nginx::start();
    for profile in [Profile::Upload, Profile::Download, Profile::Mixed, Profile::List] {
        let access = HttpAccess {
            archive: None,
            ..by_put()
        };
        went_well(&run(plan(access, nginx.address, profile)).unwrap(), 40);
    }
    assert!(
        std::fs::read_dir(nginx.directory.path().join("files"))
            .unwrap()
            .next()
            .is_none()
    );
}

#[test]
#[ignore = "needs nginx"]
fn a_server_that_forks_is_seen_whole() {
    let nginx = Nginx::start();
    let mut plan = plan(by_put(), nginx.address, Profile::Upload);
    plan.files.sizes = "1MiB".parse().unwrap();
    plan.pids = vec![nginx.child.id()];
    plan.settle = Some(0.0);
    let outcome = run(plan).unwrap();
    went_well(&outcome, 40);
    // The first process does nothing itself: its worker does everything.
    let usage = outcome.results.usage;
    assert!(usage.server_cpu_s.unwrap() > 0.005, "{usage:?}");
    assert!(usage.server_cpu_after_s.unwrap() >= 0.0, "{usage:?}");
    assert!(usage.server_memory_peak_bytes.unwrap() > 100 << 10, "{usage:?}");
}
