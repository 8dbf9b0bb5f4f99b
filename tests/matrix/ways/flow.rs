//! A flow as a way to copy one file.

use serde_json::{Value, json};

use super::Client;
use super::http::string;
use crate::matrix::run::wait_for;
use crate::matrix::way::Condition::Absent;
use crate::matrix::way::Login::Token;
use crate::matrix::way::{Job, Outcome, Verb, Way};

pub(crate) const ROUTE: Way = Way::request(Verb::Copy, Token, route)
    .needs(&["flow.manage", "file.create", "file.read", "file.list"])
    .only_if(&[Absent])
    .covers(&[
        "GET POST /flows",
        "GET PATCH DELETE /flows/{id}",
        "POST /flows/{id}/run",
        "POST /flows/{id}/preview",
        "GET /flows/{id}/jobs",
    ]);

/// Creates a flow for the source alone, runs it once, and deletes it.
fn route(client: Client, job: &Job) -> Outcome<Vec<u8>> {
    let (http, (from, name)) = (client.http(), job.source.rsplit_once('/').unwrap());
    let pattern: String = name
        .chars()
        .flat_map(|one| "\\*?[]{}".contains(one).then_some('\\').into_iter().chain([one]))
        .collect();
    let settings = json!({
        "from": {"path": from}, "match": format!("/{pattern}"), "schedule": "0 0 29 2 *",
        "to": {"path": job.parent()}, "name": job.name().replace('{', "{{"),
    });
    let flow = format!(
        "/flows/{}",
        string(&http.json("POST", "/flows", &settings)?.json()["id"])
    );
    let ask = |method, below: &str| http.json(method, &format!("{flow}{below}"), &Value::Null);
    let found = ask("POST", "/preview")?.json()["items"].take();
    ask("POST", "/run")?;
    wait_for("the run does not end", || {
        ask("GET", "").unwrap().json()["status"]["lastRunAt"].as_i64()
    });
    let left = ask("GET", "/jobs")?.json()["items"].take();
    ask("DELETE", "")?;
    match (found.get(0), left.get(0)) {
        (Some(_), None) => Ok(Vec::new()),
        _ => Err(format!("found {found}, left {left}")),
    }
}
