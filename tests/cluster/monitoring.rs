//! Tests of the alert rules and the dashboard in `packaging/monitoring`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use filegrid_harness::poll;
use filegrid_harness::process::{assert_success, run};
use serde_json::{Value, json};

use crate::cluster::member::Member;

/// Labels that Prometheus adds to each series.
const SCRAPE_LABELS: [&str; 2] = ["instance", "job"];
/// Start of links from alerts to the documentation.
const MANUAL: &str = "file:///usr/share/doc/filegrid/";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

fn alerts() -> String {
    read("packaging/monitoring/alerts.yml")
}

fn dashboard() -> Value {
    serde_json::from_str(&read("packaging/monitoring/dashboard.json")).unwrap()
}

/// Returns the queries of the dashboard.
fn queries(dashboard: &Value) -> Vec<String> {
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap());
    targets
        .map(|target| target["expr"].as_str().unwrap().to_owned())
        .collect()
}

/// Returns the names of metrics in a text, each with the text behind it.
fn metrics_in(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let starts = text.match_indices("filegrid_").map(|(at, _)| &text[at..]);
    starts.map(|rest| {
        let is_end = |letter: char| !letter.is_ascii_alphanumeric() && letter != '_';
        rest.split_at(rest.find(is_end).unwrap_or(rest.len()))
    })
}

/// Returns the label names in `{a="1",b=~"2"}` at the start of a text.
fn labels_of(text: &str) -> Vec<&str> {
    let inside = text.strip_prefix('{').and_then(|text| text.split_once('}'));
    let labels = inside.map_or("", |(labels, _)| labels).split(',');
    let names = labels.filter_map(|label| label.split(['=', '!']).next());
    names.map(str::trim).filter(|name| !name.is_empty()).collect()
}

/// Returns the names between two marks, such as those in `by (instance, le)`.
fn names_between<'t>(text: &'t str, start: &str, end: &str) -> Vec<&'t str> {
    let lists = text
        .split(start)
        .skip(1)
        .filter_map(|rest| rest.split(end).next());
    lists.flat_map(|list| list.split(',')).map(str::trim).collect()
}

#[test]
#[ignore = "needs promtool"]
fn alert_rules_pass_their_tests() {
    let tests = root().join("tests/cluster/alerts.yml");
    assert_success(&run(Command::new("promtool").args(["test", "rules"]).arg(tests)));
}

#[test]
#[ignore = "needs promtool"]
fn queries_of_the_dashboard_are_valid() {
    // A file of rules can contain any query. JSON is valid YAML.
    let rules = queries(&dashboard()).into_iter().enumerate().map(|(number, query)| {
        json!({ "record": format!("panel_{number}"), "expr": query.replace("$__rate_interval", "1m") })
    });
    let rules = json!({ "groups": [{ "name": "dashboard", "rules": rules.collect::<Vec<_>>() }] });
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("rules.yml");
    std::fs::write(&file, rules.to_string()).unwrap();
    assert_success(&run(Command::new("promtool").args(["check", "rules"]).arg(file)));
}

#[test]
fn the_dashboard_uses_the_selected_data_source() {
    fn check(value: &Value) {
        if let Some(source) = value.get("datasource") {
            assert_eq!(source["uid"], "${datasource}");
        }
        match value {
            Value::Array(items) => items.iter().for_each(check),
            Value::Object(fields) => fields.values().for_each(check),
            _ => {}
        }
    }
    let dashboard = dashboard();
    check(&dashboard);
    // Grafana creates the IDs at the import.
    assert!(dashboard.get("id").is_none() && dashboard.get("uid").is_none());
}

#[test]
#[ignore = "slow"]
fn metrics_and_labels_of_rules_and_dashboard_exist() {
    let member = Member::started();
    let node = member.node(&[]);
    node.put("/a", b"1");
    poll(|| member.metrics().contains("filegrid_producer_rejected_changes{"));
    member.wait(member.operator().enable_groups());
    for name in [
        "filegrid_log_lag_milliseconds{",
        "filegrid_group_wanted_replicas{",
    ] {
        poll(|| node.probe("/metrics").text().contains(name));
    }
    let scraped = node.probe("/metrics").text() + &member.metrics();
    let mut known: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for line in scraped.lines().filter(|line| !line.starts_with('#')) {
        let (name, rest) = metrics_in(line).next().unwrap();
        known.entry(name).or_default().extend(labels_of(rest));
    }
    let all: BTreeSet<&str> = known.values().flatten().copied().chain(SCRAPE_LABELS).collect();

    let dashboard = dashboard();
    let legends = dashboard.to_string();
    for text in queries(&dashboard).into_iter().chain([alerts()]) {
        for (name, rest) in metrics_in(&text) {
            let labels = known
                .get(name)
                .unwrap_or_else(|| panic!("{name} is missing in\n{scraped}"));
            for label in labels_of(rest) {
                assert!(
                    labels.contains(label) || SCRAPE_LABELS.contains(&label),
                    "{name} has no {label}"
                );
            }
        }
        let mut used = names_between(&text, "by (", ")");
        used.extend(names_between(&text, "$labels.", " "));
        for label in used {
            assert!(all.contains(label), "no metric has the label {label}");
        }
    }
    for label in names_between(&legends, "{{", "}}") {
        assert!(all.contains(label), "no metric has the label {label}");
    }
}

#[test]
fn alerts_are_documented() {
    let alerts = alerts();
    let documented = read("docs/operations/monitoring.md");
    for name in names_between(&alerts, "alert: ", "\n") {
        assert!(documented.contains(&format!("| `{name}` |")), "{name}");
    }
    for link in names_between(&alerts, "runbook_url: ", "\n") {
        let (page, anchor) = link.strip_prefix(MANUAL).unwrap().split_once('#').unwrap();
        let page = read(page);
        let headings = page.lines().filter(|line| line.starts_with('#'));
        let mut anchors = headings.map(|line| {
            let heading = line.trim_start_matches('#').trim().to_lowercase();
            heading.replace(' ', "-").replace('`', "")
        });
        assert!(anchors.any(|known| known == anchor), "{link}");
    }
}
