//! An hour of three nodes with all features in use, and a fault each minute.
//!
//! No fault ends the node of the third machine, so its figures show what an hour leaves behind.
//!
//! Files pass a resumable upload, flows with encryption, a delivery, a copy, an archive, the bin and links, under a
//! configuration and an expectation. In the end each file must have come through once, and after their deletion no blob
//! may be left.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use filegrid_harness::{blobs, files_in};
use serde_json::{Value, json};

use super::journey::Journey;
use super::{DURATION, Plan, Stage, now, pause, wait};
use crate::netns::net::HUB;
use crate::netns::site::{Machine, Program, Site, curl};

const MINUTE: Duration = Duration::from_secs(60);

/// Returns the time between two faults. `FILEGRID_INTERVAL_S` shortens the search for a failure.
fn interval() -> Duration {
    std::env::var("FILEGRID_INTERVAL_S").map_or(MINUTE, |text| Duration::from_secs(text.parse().unwrap()))
}

/// Returns the allocated bytes of all files below a directory whose paths have a part with this name.
fn bytes_below(directory: &Path, name: &str) -> u64 {
    let files = files_in(directory, name).into_iter();
    files
        .map(|path| path.metadata().map_or(0, |found| found.blocks() * 512))
        .sum()
}

fn figures(machine: &Machine) -> String {
    let process = format!("/proc/{}", machine.pid(Program::Node));
    let status = std::fs::read_to_string(format!("{process}/status")).unwrap_or_default();
    let memory = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let memory_kib: u64 = memory.map_or(0, |text| {
        text.trim_matches([' ', '\t', 'k', 'B']).parse().unwrap()
    });
    let descriptors = std::fs::read_dir(format!("{process}/fd")).into_iter().flatten();
    let open: Vec<_> = descriptors
        .filter_map(|entry| entry.ok()?.path().read_link().ok())
        .collect();
    let is_segment = |path: &&PathBuf| path.extension().is_some_and(|text| text == "seg");
    let disk = rustix::fs::statvfs(machine.data()).unwrap();
    let parts = ["log", "tree", "quarantine"]
        .map(|name| format!("{name} {}", bytes_below(&machine.data(), name) >> 20));
    format!(
        "{} MiB of memory, {} descriptors (segments {}), {} MiB of the disk ({}), {} blobs",
        memory_kib >> 10,
        open.len(),
        open.iter().filter(is_segment).count(),
        ((disk.f_blocks - disk.f_bfree) * disk.f_frsize) >> 20,
        parts.join(", "),
        blobs(&machine.data()).len()
    )
}

fn report(moment: &str, site: &Site) {
    for machine in &site.machines {
        println!("{moment}, host {}: {}", machine.host, figures(machine));
    }
}

/// Sends a request to the operator's API of the first machine.
fn ask_operator(site: &Site, route: &str, options: &[&str]) -> Value {
    let (url, token) = (
        format!("http://127.0.0.1:8081/admin{route}"),
        site.machines[0].printed("OperatorToken: "),
    );
    let arguments = [&[url.as_str(), "--oauth2-bearer", &token], options].concat();
    serde_json::from_slice(&site.net.at(1, || curl(&arguments)).1).unwrap_or_default()
}

/// Lets a prefix of the bucket protect the installation.
fn protect(stage: &Stage) {
    let target = json!({
        "kind": "s3", "endpoint": stage.consumers.endpoint, "bucket": "files", "prefix": "protection",
        "accessKeyId": "id", "secretAccessKey": "secret",
    });
    let reply = ask_operator(&stage.site, "/backups/protect", &["--json", &target.to_string()]);
    assert_eq!(reply["target"]["protects"], true, "{reply}");
}

#[test]
#[ignore = "takes minutes; needs curl, loop, mkfs.ext4, netns, scp"]
fn many_features_survive_an_hour_of_faults() {
    let plan = Plan::new(3, 60, DURATION);
    let mut stage = Stage::new(&plan);
    let (load, net) = (stage.load.clone(), stage.site.net.clone());
    protect(&stage);
    let journeys: Vec<_> = load
        .customers
        .iter()
        .map(|customer| {
            let scratch = stage
                .site
                .directory
                .path()
                .join(format!("journey-{}", customer.name));
            net.at(HUB, || Journey::new(customer, scratch, &stage.consumers.endpoint))
        })
        .collect();
    net.at(HUB, || journeys.iter().for_each(|journey| journey.travel(0)));
    pause(interval());
    report("idle before", &stage.site);
    let travel = |journey: &Journey<'_>| {
        let rounds = (1..).take_while(|_| load.continues_after(Duration::from_secs(2)));
        1 + rounds.map(|round| journey.travel(round)).count() as u64
    };
    let rounds: Vec<_> = std::thread::scope(|scope| {
        let (net, travel) = (&net, &travel);
        let spawn = |journey| scope.spawn(move || net.at(HUB, || travel(journey)));
        let travellers: Vec<_> = journeys.iter().map(spawn).collect();
        let begun = now();
        stage.endure(
            &Plan {
                mortal_nodes: 2,
                ..plan
            },
            |number, site| {
                assert!(!travellers.iter().any(|traveller| traveller.is_finished()));
                pause((interval() * number).saturating_sub(begun.elapsed()));
                if number.is_multiple_of(10) {
                    report(&format!("minute {}", begun.elapsed().as_secs() / 60), site);
                }
            },
        );
        assert!(load.is_over.load(Ordering::Relaxed));
        travellers
            .into_iter()
            .map(|traveller| traveller.join().unwrap())
            .collect()
    });
    stage.consumers.audit(&stage.site, &load);
    for (journey, rounds) in journeys.iter().zip(rounds) {
        net.at(HUB, || {
            journey.audit(rounds, &stage.consumers.bucket);
            journey.clear();
        });
    }
    wait("the backup has everything", || {
        let status = ask_operator(&stage.site, "/backups", &[]);
        status["isProtected"] == true && status["isCurrent"] == true
    });
    // An archive of a share link keeps its files for ten minutes.
    pause(11 * MINUTE);
    report("idle after", &stage.site);
    for machine in &stage.site.machines {
        let left = blobs(&machine.data());
        assert_eq!(
            left.len(),
            load.customers.len(),
            "only the canaries may stay: {left:?}"
        );
    }
}
