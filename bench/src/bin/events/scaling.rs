//! Growth of the CPU time of pages, previews and purges with the number of entries.

use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use loadtest::clock;
use loadtest::process::{cpu_seconds, wait_until_idle};
use serde_json::{Value, json};

use crate::metric::{Metric, Rounds, Sample};
use crate::node::{Environment, Node};
use crate::principal::{ApiClient, block_on, text};
use crate::print_progress;

/// Ratio of the two numbers of entries.
const GROWTH: usize = 10;
/// Greatest ratio of their CPU times.
pub(crate) const CPU_GROWTH_MAX: f64 = 15.0;
/// Files of one upload or delete.
const REQUEST_FILES: usize = 500;
/// Time for which a list is read again and again, since one pass may take only milliseconds.
const LIST_MIN_TIME: Duration = Duration::from_secs(1);
/// Time for which the idle node is measured.
const IDLE_TIME: Duration = Duration::from_secs(3);
const ORDERS: [(&str, bool); 6] = [
    ("name", false),
    ("name", true),
    ("size", false),
    ("size", true),
    ("modifiedAt", false),
    ("modifiedAt", true),
];

/// Titles of the rows, each with its CPU seconds.
type Costs = Vec<(String, f64)>;

/// Measures both sizes in each round. Returns a table, and the titles of the rows that grow too much.
pub(crate) fn measure(
    environment: &Environment,
    rounds: usize,
    entries: usize,
) -> Result<(String, Vec<String>), String> {
    let mut rows: Vec<(String, [Rounds; 2])> = Vec::new();
    for round in 1..=rounds {
        let small = block_on(sample(environment, entries))?;
        let large = block_on(sample(environment, entries * GROWTH))?;
        rows.resize_with(small.len(), Default::default);
        for (row, ((title, small), (_, large))) in rows.iter_mut().zip(small.into_iter().zip(large)) {
            print_progress(&format!("round {round}, {title}: {small:.4} s and {large:.4} s"));
            row.0 = title;
            for (rounds, seconds) in row.1.iter_mut().zip([small, large]) {
                rounds.add(Sample::from([(Metric::Seconds, seconds)]));
            }
        }
    }
    let (larger, mut excessive) = (entries * GROWTH, Vec::new());
    let mut text =
        format!("| CPU s | {entries} entries | {larger} entries | times |\n|---|---:|---:|---:|\n");
    for (title, rounds) in rows {
        let [small, large] = rounds.each_ref().map(|rounds| rounds.median(Metric::Seconds));
        let times = large.zip(small).map_or(f64::NAN, |(large, small)| large / small);
        let [small, large] = rounds.each_ref().map(|rounds| rounds.show(Metric::Seconds));
        // Writing to a String cannot fail.
        let _ = writeln!(text, "| {title} | {small} | {large} | {times:.1} |");
        if !(0.0..=CPU_GROWTH_MAX).contains(&times) {
            excessive.push(title);
        }
    }
    Ok((text, excessive))
}

/// Measures all rows on a new node.
async fn sample(environment: &Environment, count: usize) -> Result<Costs, String> {
    let node = Node::start(environment)?;
    let mut meter = CpuMeter::new(node.log_in().await?.client(), node.pid()).await?;
    let mut costs = Costs::new();
    meter.fill(count, |_| "/large".to_owned()).await?;
    for (sort, is_descending) in ORDERS {
        let body = json!({"path": "/large", "sort": sort, "descending": is_descending});
        let cost = meter.list("POST", "/api/list/entries", &body, count).await?;
        let order = if is_descending { "descending" } else { "ascending" };
        costs.push((format!("list by {order} `{sort}`"), cost));
    }
    let rule = json!({"path": "/large", "action": "delete", "olderThanDays": 0, "enabled": false});
    let rule = text(&meter.client.request("POST", "/retention", &rule).await?, "id")?;
    let preview = format!("/retention/{rule}/preview");
    let cost = meter.list("POST", &preview, &Value::Null, count).await?;
    costs.push(("preview of a retention rule".to_owned(), cost));
    costs.push(("purge of one directory".to_owned(), meter.purge("/large").await?));
    meter.fill(count / 2, |number| format!("/small/{number}")).await?;
    costs.push((
        "purge of small directories".to_owned(),
        meter.purge("/small").await?,
    ));
    meter.fill(count, |_| "/deleted".to_owned()).await?;
    for numbers in requests(count) {
        let paths = numbers.map(|number| format!("/deleted/{}", name_of(number)));
        meter.delete(paths.collect()).await?;
    }
    let cost = meter.list("GET", "/bin", &Value::Null, count).await?;
    costs.push(("list of the bin".to_owned(), cost));
    Ok(costs)
}

/// Returns the numbers of the files in each request.
fn requests(count: usize) -> impl Iterator<Item = Range<usize>> {
    let starts = (0..count).step_by(REQUEST_FILES);
    starts.map(move |start| start..count.min(start + REQUEST_FILES))
}

/// Returns the name of a file. The order of the names differs from that of the uploads.
fn name_of(number: usize) -> String {
    format!(
        "file-{:016x}",
        (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    )
}

/// Client that measures the CPU time of a node.
struct CpuMeter {
    client: ApiClient,
    pid: u32,
    /// CPU seconds that the idle node uses in a second.
    idle_rate: f64,
}

impl CpuMeter {
    async fn new(client: ApiClient, pid: u32) -> Result<Self, String> {
        let before = wait_until_idle(pid)?;
        tokio::time::sleep(IDLE_TIME).await;
        let idle_rate = (cpu_seconds(pid)? - before) / IDLE_TIME.as_secs_f64();
        Ok(Self {
            client,
            pid,
            idle_rate,
        })
    }

    /// Uploads files of one byte to the directories that `directory_of` returns for their numbers.
    async fn fill(&mut self, count: usize, directory_of: impl Fn(usize) -> String) -> Result<(), String> {
        for numbers in requests(count) {
            let files = numbers.map(|number| (directory_of(number), name_of(number)));
            self.client.upload_bytes(&files.collect::<Vec<_>>()).await?;
        }
        Ok(())
    }

    async fn delete(&mut self, paths: Vec<String>) -> Result<(), String> {
        let body = json!({"Filelist": paths});
        self.client.request("POST", "/api/delete", &body).await.map(drop)
    }

    /// Returns the CPU seconds for all pages of a list with `count` entries.
    async fn list(&mut self, method: &str, path: &str, body: &Value, count: usize) -> Result<f64, String> {
        let (before, began, mut passes) = (wait_until_idle(self.pid)?, clock::now(), 0_u32);
        while passes == 0 || began.elapsed() < LIST_MIN_TIME {
            let listed = self.count_items(method, path, body.clone()).await?;
            if listed != count {
                return Err(format!("{path} has listed {listed} of {count} entries"));
            }
            passes += 1;
        }
        let idle = self.idle_rate * began.elapsed().as_secs_f64();
        Ok((cpu_seconds(self.pid)? - before - idle) / f64::from(passes))
    }

    /// Reads all pages of a list. The cursor is a field of the body, or without one a query parameter.
    async fn count_items(&mut self, method: &str, path: &str, mut body: Value) -> Result<usize, String> {
        let (mut target, mut count) = (path.to_owned(), 0);
        loop {
            let page = self.client.request(method, &target, &body).await?;
            count += page.get("items").and_then(Value::as_array).map_or(0, Vec::len);
            let Some(cursor) = page.get("cursor").and_then(Value::as_str) else {
                return Ok(count);
            };
            match body.as_object_mut() {
                Some(fields) => drop(fields.insert("cursor".to_owned(), cursor.into())),
                None => target = format!("{path}?cursor={cursor}"),
            }
        }
    }

    /// Deletes a directory, and returns the CPU seconds for its purge.
    async fn purge(&mut self, directory: &str) -> Result<f64, String> {
        self.delete(vec![directory.to_owned()]).await?;
        let (before, began) = (wait_until_idle(self.pid)?, clock::now());
        self.client.request("DELETE", "/bin", &Value::Null).await?;
        let used = wait_until_idle(self.pid)? - before;
        Ok(used - self.idle_rate * began.elapsed().as_secs_f64())
    }
}
