//! Tests that a clean stop leaves no work on the files of the logs, which only some replicas would get.

use crate::disk::sim::{Faults, SimDisk};
use crate::kv::MemoryStore;
use crate::log::LogOptions;
use crate::simulation::life::{Life, OPTIONS};

#[test]
fn a_log_that_closes_while_it_makes_segments_leaves_none_unfinished() {
    // Each segment takes several writes, so that the stop can interrupt it.
    let options = LogOptions {
        segment_bytes: 3 << 20,
        first_segment_bytes: 3 << 20,
        ready_segments: 16,
        ..OPTIONS
    };
    for seed in 0..4 {
        let disk = SimDisk::new(seed, Faults::default());
        let mut life = Life::open_with(&disk, &MemoryStore::default(), options).unwrap();
        life.close().unwrap();
        let unfinished = disk.files(|path| path.extension().is_some_and(|extension| extension == "new"));
        assert_eq!(unfinished, [], "seed {seed}");
        let count = disk.operations();
        life.pool.run_until_stalled();
        assert_eq!(disk.operations(), count, "seed {seed}");
    }
}
