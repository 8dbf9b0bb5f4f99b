//! Implements the log's file traits on the simulated disk.

use std::io;
use std::path::Path;
use std::sync::Arc;

use filegrid_journal::sim::{DirEntry, DiskModel, Faults};
use parking_lot::{Mutex, MutexGuard};

use super::{Disk, DiskFile};

/// A simulated disk in one of its lives. Clones share the disk.
#[derive(Clone)]
pub struct SimDisk {
    world: Arc<Mutex<DiskModel>>,
    life: u32,
}

struct SimFile {
    disk: SimDisk,
    inode: u64,
}

impl SimDisk {
    /// Creates an empty disk.
    #[must_use]
    pub fn new(seed: u64, faults: Faults) -> Self {
        Self {
            world: Arc::new(Mutex::new(DiskModel::new(seed, faults))),
            life: 0,
        }
    }

    /// Cuts the power and switches it on again. All handles of the old life fail from now on.
    #[must_use]
    pub fn power_cycle(&self, faults: Faults) -> Self {
        self.next_life(DiskModel::power_cut, faults)
    }

    /// Kills the process that uses the disk. All its handles fail from now on.
    ///
    /// Its unsynced writes are still lost if the power fails later.
    #[must_use]
    pub fn kill(&self, faults: Faults) -> Self {
        self.next_life(DiskModel::kill, faults)
    }

    fn next_life(&self, end: fn(&mut DiskModel), faults: Faults) -> Self {
        let mut world = self.model();
        end(&mut world);
        world.set_faults(faults);
        let life = world.life();
        drop(world);
        Self {
            world: Arc::clone(&self.world),
            life,
        }
    }

    /// Returns an independent disk with the same content.
    #[must_use]
    pub fn copy(&self) -> Self {
        let world = self.model().clone();
        Self {
            life: world.life(),
            world: Arc::new(Mutex::new(world)),
        }
    }

    /// Returns the content of the disk.
    pub fn model(&self) -> MutexGuard<'_, DiskModel> {
        self.world.lock()
    }
}

impl Disk for SimDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.model().create_dir(self.life, path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.model().sync_dir(self.life, path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let world = self.model();
        world.check(self.life)?;
        world.list(path)
    }

    fn open(&self, path: &Path, create_new: bool) -> io::Result<Arc<dyn DiskFile>> {
        let inode = self.model().open(self.life, path, create_new)?;
        Ok(Arc::new(SimFile {
            disk: self.clone(),
            inode,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.model().rename(self.life, from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.model().remove(self.life, path)
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let world = self.disk.model();
        world.check(self.disk.life)?;
        Ok(world.read(self.inode, buffer, offset))
    }

    fn write_durably(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut world = self.disk.model();
        world.check(self.disk.life)?;
        // The bytes are in flight when the power or the write fails, so any part of them may reach the disk.
        world.write(self.inode, bytes, offset)?;
        world.count(self.disk.life)?;
        world.sync(self.inode, Some((offset, bytes.len())));
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut world = self.disk.model();
        world.count(self.disk.life)?;
        world.sync(self.inode, None);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        let world = self.disk.model();
        world.check(self.disk.life)?;
        Ok(world.length(self.inode))
    }
}
