//! Steps of a catch-up at moments that no run is likely to meet.

use std::path::{Path, PathBuf};

use filegrid_base::uring::run_simulated;

use super::BEGIN_MS;
use super::world::{Trace, World, world};
use crate::file_ops::create_directories;
use crate::frame::FileOp;
use crate::limits::CHANGED_FILES_MAX_COUNT;
use crate::link::{Changed, Link, Phase};
use crate::staging::{Distrusted, Staging, Way};
use crate::system::{self, fs};

const ROOT: &str = "/learner";
const BLOBS: &str = "shard-00/blobs/00";

/// Runs a test on the disk of a node, during a catch-up.
fn during_catch_up(test: impl FnOnce(&Staging)) {
    run_simulated(BEGIN_MS, async {
        World::begin(1, None, Trace::default());
        world().running.set(1);
        create_directories(&Path::new(ROOT).join(BLOBS)).unwrap();
        let staging = Staging::new(Path::new(ROOT), Distrusted::default());
        let _tree = staging.begin(Way::Full, |_| Ok(())).unwrap();
        test(&staging);
    });
    World::end();
}

#[test]
fn an_orphan_whose_name_is_used_again_stays() {
    during_catch_up(|staging| {
        let (again, unused) = (Path::new(BLOBS).join("again"), Path::new(BLOBS).join("unused"));
        let stored = [&again, &unused].map(|blob| Path::new(ROOT).join(blob));
        stored
            .iter()
            .for_each(|blob| drop(fs::File::create(blob).unwrap()));
        staging.discard_others(Path::new(BLOBS), &[]).unwrap();
        staging.switch().unwrap();
        staging.keep(&again);
        while staging.remove_orphan() {}
        assert_eq!(stored.map(|blob| fs::exists(&blob).unwrap()), [true, false]);
    });
}

#[test]
fn a_catch_up_ends_when_too_many_files_have_changed() {
    during_catch_up(|_| {
        let (mut link, _queues) = Link::new(1, system::now(), Vec::new());
        link.enter(Phase::Copying(Changed::new()));
        for number in 0..CHANGED_FILES_MAX_COUNT {
            link.note(&FileOp::Create(PathBuf::from(number.to_string())));
        }
        assert_eq!(link.check(), Ok(()));
        link.note(&FileOp::Create(PathBuf::from("last")));
        assert!(link.check().is_err());
    });
}
