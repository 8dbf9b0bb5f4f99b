//! Gives a node a wall clock or a small filesystem of its own.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::Server;
use crate::process::{assert_success, run};

/// A wall clock that can leap. Needs `faketime`.
pub struct WallClock(TempDir);

impl WallClock {
    /// Creates a clock that differs by some days.
    #[must_use]
    pub fn with_offset(days: i64) -> Self {
        let clock = Self(tempfile::tempdir().unwrap());
        clock.set_offset(days);
        clock
    }

    /// Changes the difference. A process notices that within a second.
    pub fn set_offset(&self, days: i64) {
        let fresh = self.0.path().join("fresh");
        std::fs::write(&fresh, format!("{days:+}d\n")).unwrap();
        std::fs::rename(fresh, self.file()).unwrap();
    }

    /// Returns the file with the difference, such as `-3d`, for a script that sets the clock.
    #[must_use]
    pub fn file(&self) -> PathBuf {
        self.0.path().join("offset")
    }

    /// Makes a process use this clock.
    pub fn apply(&self, command: &mut Command) {
        let directories = std::fs::read_dir("/usr/lib").unwrap().flatten();
        let mut paths = directories.map(|directory| directory.path().join("faketime/libfaketimeMT.so.1"));
        command.env("LD_PRELOAD", paths.find(|path| path.exists()).unwrap());
        command.env("FAKETIME_TIMESTAMP_FILE", self.file());
        for name in [
            "FAKETIME_CACHE_DURATION",
            "FAKETIME_DONT_FAKE_MONOTONIC",
            "NO_FAKE_STAT",
        ] {
            command.env(name, "1");
        }
        command.env("FAKETIME_FORCE_MONOTONIC_FIX", "0");
    }
}

/// A filesystem of 400 MiB that holds `DATA` until its node is dropped. Needs root and loop devices.
pub struct Volume(PathBuf);

/// Mount of a [`Volume`]. The node owns it, because a node that outlives its disk logs errors.
pub(crate) struct Mount(PathBuf);

impl Volume {
    /// Stops a node, moves its `DATA` to a new filesystem, and starts it again.
    pub fn move_node(server: &mut Server, mkfs: &str, options: &[&str]) -> Self {
        server.stop_in_order();
        let data = server.data().to_owned();
        let (image, old) = (data.with_extension("image"), data.with_extension("old"));
        std::fs::rename(&data, &old).unwrap();
        std::fs::create_dir(&data).unwrap();
        File::create(&image).unwrap().set_len(400 << 20).unwrap();
        assert_success(&run(Command::new(mkfs).arg("-q").args(options).arg(&image)));
        assert_success(&run(Command::new("mount")
            .args(["-o", "loop"])
            .args([&image, &data])));
        server.own_mount(Mount(data.clone()));
        let volume = Self(data.clone());
        let _ = std::fs::remove_file(old.join("ballast"));
        assert_success(&run(Command::new("cp").arg("-a").args([old.join("."), data])));
        server.allow_log("refusing uploads");
        server.start_again();
        volume
    }

    /// Lets another program take the free space, except for some MiB. Returns its file.
    pub fn leave_free(&self, mib: u64) -> PathBuf {
        let (disk, path) = (rustix::fs::statvfs(&self.0).unwrap(), self.0.join("foreign"));
        let file = File::options().create(true).append(true).open(&path).unwrap();
        let end = file.metadata().unwrap().len();
        let length = (disk.f_bavail * disk.f_frsize).saturating_sub(mib << 20);
        // btrfs may refuse the last MiB.
        for offset in (end..end + length).step_by(1 << 20) {
            if rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), offset, 1 << 20).is_err() {
                break;
            }
        }
        path
    }

    /// Returns the mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        // A node cannot be killed while it waits for a frozen filesystem.
        let _ = Command::new("fsfreeze").arg("--unfreeze").arg(&self.0).output();
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // The kernel closes the files of a killed process's rings a moment later.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
