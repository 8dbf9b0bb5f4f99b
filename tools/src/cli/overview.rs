//! `filegridctl jobs` and `traffic`: the answers to the question whether all is well.

use std::fmt::Write as _;

use clap::Args;
use filegrid_common::calendar;
use serde_json::{Value, json};

use crate::admin_client::AdminClient;
use crate::history::{printed, text_at};
use crate::output::{CommandOutput, size};

#[derive(Debug, Args)]
pub(super) struct Traffic {
    /// Key, handle or name of the association [default: all].
    #[arg(long)]
    association: Option<String>,
    /// Earliest time, such as 2027-01-31 or 2027-01-31T06:00:00+01:00 [default: a day ago].
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Time that the hours precede.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Some of hour, association and protocol, separated by commas: what the sums are split by.
    #[arg(long, value_name = "NAMES", default_value = "association,protocol")]
    by: String,
    /// Print CSV, for a spreadsheet.
    #[arg(long)]
    csv: bool,
}

/// Returns the output of a list, with a line for each item and for each node that has not replied.
fn output(page: &Value, name: &str, line: impl Fn(&Value) -> String, if_empty: &str) -> CommandOutput {
    let list = |field: &str| {
        page.get(field)
            .and_then(Value::as_array)
            .cloned()
            .unwrap_or_default()
    };
    let (items, nodes) = (list("items"), list("unavailableNodes"));
    let mut text: String = items.iter().map(line).collect();
    for node in &nodes {
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "node {} does not reply: its associations are missing",
            text_at(node, "")
        );
    }
    let text = if text.is_empty() {
        format!("{if_empty}\n")
    } else {
        text
    };
    CommandOutput::new(text, json!({name: items, "unavailable_nodes": nodes}))
}

fn time_at(value: &Value, pointer: &str) -> Option<String> {
    value.pointer(pointer)?.as_i64().map(calendar::rfc3339)
}

/// Lists the jobs that do not work. The exit status is 1 if there is one, or if a node has not replied.
pub(super) fn list_jobs(client: &AdminClient) -> Result<CommandOutput, String> {
    let line = |job: &Value| {
        // Texts of clients are quoted, so that they pass for no other line.
        let [description, cause] =
            ["/description", "/health/cause"].map(|pointer| Value::from(text_at(job, pointer)));
        let [kind, id, association, state, remedy] = [
            "/kind",
            "/id",
            "/associationKey",
            "/health/state",
            "/health/remedy",
        ]
        .map(|pointer| text_at(job, pointer));
        let owner = if association.is_empty() {
            String::new()
        } else if kind == "recovery" {
            format!(" of {association}")
        } else {
            format!(" ({id}) of {association}")
        };
        let since =
            time_at(job, "/health/failingSince").map_or_else(String::new, |time| format!(" since {time}"));
        format!("{kind} {description}{owner}: {state}{since}\n    {cause}\n    {remedy}\n")
    };
    let all_is_well = "all jobs work";
    let mut output = output(&client.get("/admin/jobs")?, "jobs", line, all_is_well);
    output.status = u8::from(output.text.trim_end() != all_is_well);
    Ok(output)
}

impl Traffic {
    pub(super) fn run(&self, client: &AdminClient) -> Result<CommandOutput, String> {
        let association = self
            .association
            .as_deref()
            .map(|name| client.association_key(Some(name)));
        let parameters = [
            ("association", association.transpose()?.map(|key| key.to_string())),
            ("since", self.since.clone()),
            ("until", self.until.clone()),
            ("by", Some(self.by.clone())),
        ];
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(
            parameters
                .into_iter()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        let path = format!("/admin/traffic?{}", query.finish());
        if self.csv {
            return printed(
                std::io::copy(&mut client.download(&path, "text/csv")?, &mut std::io::stdout()).map(drop),
            );
        }
        let line = |row: &Value| {
            let [uploads, received, downloads, sent, jobs, failures] = [
                "uploads",
                "uploadedBytes",
                "downloads",
                "downloadedBytes",
                "jobs",
                "failures",
            ]
            .map(|field| row.get(field).and_then(Value::as_u64).unwrap_or(0));
            let hour = time_at(row, "/hour").unwrap_or_default();
            let group = [
                hour.as_str(),
                text_at(row, "/associationKey"),
                text_at(row, "/protocol"),
            ];
            let group: Vec<_> = group.into_iter().filter(|part| !part.is_empty()).collect();
            format!(
                "{}  {uploads} uploads ({}), {downloads} downloads ({}), {jobs} jobs, {failures} failures\n",
                group.join("  "),
                size(received),
                size(sent),
            )
        };
        Ok(output(
            &client.get(&path)?,
            "sums",
            line,
            "no transfers in this period",
        ))
    }
}
