//! No transfer is faster than the bandwidth of its association. A busy machine can only make it slower.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::matrix::run::{Cell, Run};
use crate::matrix::table::Column;
use crate::matrix::trial::NAME;
use crate::matrix::way::Verb;

/// Rate, and length of the file.
const BYTES_PER_S: usize = 300_000;
/// Shortest duration: a second, less the first and the last bytes, which need not wait.
const DURATION_MIN: Duration = Duration::from_millis(750);

#[test]
#[ignore = "slow"]
fn transfers_keep_to_the_bandwidth() {
    Run::of(Column::Bandwidth).threads(32).test(bandwidth);
}

fn bandwidth(cell: &Cell) {
    let mut trial = cell.trial();
    let job = trial.job_with(NAME, BYTES_PER_S);
    let limit = match cell.way.verb {
        Verb::Upload => "uploadBytesPerSecond",
        _ => "downloadBytesPerSecond",
    };
    trial.site.set(&json!({limit: BYTES_PER_S}));
    let (client, started) = (trial.connect(&job), Instant::now());
    let outcome = cell.way.take(client, &job);
    let duration = started.elapsed();
    trial.assert_done(&job, outcome);
    assert!(
        duration >= DURATION_MIN,
        "the bytes of a second took {duration:?}"
    );
}
