//! Cost of events and webhooks for uploads.

use std::fmt::Write as _;
use std::time::Duration;

use loadtest::schedule::Until;
use serde_json::Value;

use crate::metric::{Metric, Rounds, Sample};
use crate::node::{Environment, Node};
use crate::principal::block_on;
use crate::print_progress;
use crate::receiver::Receiver;

/// Nodes that are compared, with the number of their webhooks; `None` if events were never enabled.
const NODES: [(&str, Option<usize>); 4] = [
    ("events never requested", None),
    ("no webhooks", Some(0)),
    ("1 webhook", Some(1)),
    ("10 webhooks", Some(10)),
];
/// Uploads before each measurement.
const WARM_UP: Duration = Duration::from_millis(500);
/// Duration of each measurement.
const MEASURED: Duration = Duration::from_secs(2);

/// Measures the nodes in turn in each round, and returns a table.
pub(crate) fn measure(environment: &Environment, rounds: usize) -> Result<String, String> {
    let receiver = Receiver::start()?;
    let mut results = NODES.map(|_| Rounds::default());
    for round in 1..=rounds {
        for ((title, webhooks), results) in NODES.into_iter().zip(&mut results) {
            let sample = sample(environment, &receiver, webhooks)?;
            print_progress(&format!("uploads, round {round}, {title}: {sample:.1?}"));
            results.add(sample);
            // Writes back dirty pages now, so that they do not burden the next node.
            rustix::fs::sync();
        }
    }
    let mut text =
        "| uploads of 4 KiB on 16 connections | a second | times | CPU µs until the last reply |\n\
         |---|---:|---:|---:|\n"
            .to_owned();
    let median = |results: &Rounds| results.median(Metric::RequestsPerSecond);
    let base = results.first().and_then(median).unwrap_or(f64::NAN);
    for ((title, _), results) in NODES.into_iter().zip(&results) {
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "| {title} | {} | {:.2} | {} |",
            results.show(Metric::RequestsPerSecond),
            median(results).unwrap_or(f64::NAN) / base,
            results.show(Metric::CpuPerRequest)
        );
    }
    Ok(text)
}

/// Measures uploads to a new node.
fn sample(environment: &Environment, receiver: &Receiver, webhooks: Option<usize>) -> Result<Sample, String> {
    let node = Node::start(environment)?;
    let user = block_on(async {
        let user = node.log_in().await?;
        if let Some(count) = webhooks {
            // From the first request for events on, the association stores them.
            let mut client = user.client();
            client.request("GET", "/events?cursor=now", &Value::Null).await?;
            user.create_webhooks(receiver, 0..count).await?;
        }
        Ok(user)
    })?;
    let results = user.upload_files(node.pid(), "/files", WARM_UP, Until::Time(MEASURED))?;
    // Frees the memory of the arrivals.
    drop(receiver.take(0, Duration::ZERO));
    // Files of this size are hashed before their reply. Deliveries that
    // lag behind are not counted: `rates` has their cost.
    let cpu_us = results.usage.server_us_per_request;
    Ok(Sample::from([
        (Metric::RequestsPerSecond, results.all.per_second),
        (Metric::CpuPerRequest, cpu_us.unwrap_or(f64::NAN)),
    ]))
}
