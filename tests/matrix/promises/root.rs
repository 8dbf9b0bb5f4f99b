//! A user sees its root directory as `/`, and nothing outside.

use crate::matrix::run::{Cell, Run};
use crate::matrix::site::{Site, Snapshot};
use crate::matrix::table::Column;
use crate::matrix::trial::NAME;
use crate::matrix::way::Job;

/// Directory beside the root, whose path begins with that of the root.
const OUTSIDE: &str = "/home2";
/// Beginnings of paths with which a client could mean that directory.
const ESCAPES: [&str; 3] = ["/home2", "/../home2", "/dir/../../home2"];

#[test]
#[ignore = "slow"]
fn paths_begin_at_the_root_and_stay_below_it() {
    Run::of(Column::Root).test(root);
}

fn root(cell: &Cell) {
    let mut trial = cell.trial();
    let inside = trial.job_with("inside.bin", 50);
    trial.succeed(&inside);

    trial.site.make_dir(&format!("{OUTSIDE}/dir"));
    let outside = trial.job_below(OUTSIDE, NAME, 100);
    let before = snapshot_outside(&trial.site);
    for (number, escape) in ESCAPES.into_iter().enumerate() {
        let escaping = |path: &str| format!("{escape}{path}");
        let mut job = Job {
            path: escaping(&outside.path),
            ..outside.clone()
        };
        if cell.way.verb.has_source() {
            let theft = Job {
                source: escaping(&outside.source),
                ..outside.clone()
            };
            trial.assert_no_effect(&theft, |trial| trial.attempt(&theft));
            job = Job {
                path: job.path,
                ..trial.job_with(&format!("own-{number}"), 50)
            };
        }
        // Some protocols refuse `..`, and others stop at the root.
        let is_revealed = trial.attempt(&job).is_ok_and(|shown| trial.reveals(&job, &shown));
        assert!(!is_revealed, "the client sees {}", job.path);
        assert_eq!(
            snapshot_outside(&trial.site),
            before,
            "{} leaves the root",
            job.path
        );
    }
}

fn snapshot_outside(site: &Site) -> Snapshot {
    let mut snapshot = site.snapshot();
    snapshot.retain(|path, _| !path.trim_start_matches("bin:").starts_with("/home/"));
    snapshot
}
