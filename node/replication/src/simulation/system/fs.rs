//! Files on the simulated disk that the store uses too. A tree is a file that names rows in memory.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use filegrid_base::uring::AlignedBuf;
use filegrid_store::disk::sim::SimDisk;
use filegrid_store::disk::{DirEntry, Disk as _, DiskFile, OpenHow};
pub(crate) use filegrid_store::kv::MemoryStore as Tree;
use futures::FutureExt as _;

use super::disk::{Sick, disk_here};
use crate::file_ops::{ignore_missing, sync_parent};
use crate::rules::Rule;
use crate::simulation::world::{below, world};

pub(crate) struct File(Rc<dyn DiskFile>);

fn disk() -> io::Result<Sick<SimDisk>> {
    disk_here(false).ok_or_else(|| io::Error::other("the process has ended"))
}

/// Runs an operation of the disk, which yields but waits for nothing.
fn finish<T>(mut operation: impl Future<Output = T> + Unpin) -> T {
    loop {
        if let Some(output) = (&mut operation).now_or_never() {
            return output;
        }
    }
}

fn buffer_of(bytes: &[u8]) -> AlignedBuf {
    let mut buffer = AlignedBuf::with_capacity(bytes.len());
    buffer.append(bytes);
    buffer
}

impl File {
    fn open_as(path: &Path, create_new: bool, dsync: bool) -> io::Result<Self> {
        let how = OpenHow {
            create_new,
            dsync,
            direct: false,
            ..OpenHow::WRITE
        };
        finish(disk()?.open(path, how)).map(Self)
    }

    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Self::open_as(path, false, false)
    }

    pub(crate) fn open_to_write(path: &Path) -> io::Result<Self> {
        Self::open(path)
    }

    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        Self::open_as(path, !exists(path)?, false)
    }

    pub(crate) fn size(&self) -> io::Result<u64> {
        self.0.size()
    }

    pub(crate) fn read_at(&self, to: &mut [u8], offset: u64) -> io::Result<usize> {
        let rest = usize::try_from(self.size()?.saturating_sub(offset)).unwrap();
        let (read, buffer) = finish(self.0.read_at(buffer_of(&to[..rest.min(to.len())]), offset));
        read.inspect(|read| to[..*read].copy_from_slice(&buffer[..*read]))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        finish(self.0.write_at(buffer_of(bytes), offset)).0
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        finish(self.0.sync_data())
    }

    pub(crate) fn set_size(&self, bytes: u64) -> io::Result<()> {
        if bytes > self.size()? {
            return self.allocate(0, bytes);
        }
        finish(self.0.truncate(bytes))
    }

    pub(crate) fn allocate(&self, offset: u64, length: u64) -> io::Result<()> {
        finish(self.0.allocate(offset, length))
    }
}

pub(crate) fn write(path: &Path, offset: u64, bytes: &[u8], is_durable: bool) -> io::Result<()> {
    File::open_as(
        path,
        false,
        is_durable && !super::is_broken(Rule::SyncBeforeReply),
    )?
    .write_at(bytes, offset)
}

pub(crate) fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let file = File::open(path.as_ref())?;
    let mut bytes = vec![0; usize::try_from(file.size()?).unwrap()];
    file.read_at(&mut bytes, 0).map(|_| bytes)
}

fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<File> {
    let file = File::create(path)?;
    file.set_size(0)?;
    file.write_at(bytes, 0).map(|()| file)
}

pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let fresh = path.with_extension("new");
    overwrite(&fresh, bytes)?.sync()?;
    rename(&fresh, path)?;
    sync_parent(path)
}

pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    overwrite(to, &read(from)?).map(drop)
}

pub(crate) fn exists(path: &Path) -> io::Result<bool> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(path.parent().is_none()),
        Err(error) if error.kind() != io::ErrorKind::IsADirectory => Err(error),
        Ok(_) | Err(_) => Ok(true),
    }
}

/// No run lasts as long as a removed replica is kept.
pub(crate) fn age(path: &Path) -> io::Result<Duration> {
    File::open(path).map(|_| Duration::ZERO)
}

pub(crate) fn create_dir(path: &Path) -> io::Result<()> {
    finish(disk()?.create_dir(path))
}

pub(crate) fn sync_dir(path: &Path) -> io::Result<()> {
    finish(disk()?.sync_dir(path))
}

pub(crate) fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    finish(disk()?.rename(from.as_ref(), to.as_ref()))
}

pub(crate) fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    finish(disk()?.remove(path.as_ref()))
}

pub(crate) fn remove_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    for (name, is_directory) in list(path.as_ref())? {
        let path = path.as_ref().join(name);
        ignore_missing(if is_directory {
            remove_dir_all(path)
        } else {
            remove_file(path)
        })?;
    }
    remove_file(path)
}

pub(crate) fn list(directory: &Path) -> io::Result<Vec<DirEntry>> {
    finish(disk()?.list(directory))
}

/// Trees take no space, and no run lets a catch-up nearly fit.
pub(crate) fn occupied_bytes(_: &Path) -> u64 {
    0
}

pub(crate) fn free_bytes(path: &Path) -> io::Result<u64> {
    Ok(finish(disk()?.space(path))?.free_bytes)
}

pub(crate) fn require_version(directory: &Path) -> io::Result<()> {
    list(directory).map(drop)
}

/// Opens a tree, which has lost some of the rows that were not synced.
pub(crate) fn open_tree(path: &Path) -> io::Result<Tree> {
    if !exists(path)? {
        return create_tree(path);
    }
    let index = usize::from_le_bytes(read(path)?.try_into().unwrap());
    let world = world();
    let tree = &mut world.here().unwrap().storage.borrow_mut().trees[index];
    *tree = tree.power_cut(|all| usize::try_from(below(all as u64 + 1)).unwrap());
    Ok(tree.clone())
}

pub(crate) fn create_tree(path: &Path) -> io::Result<Tree> {
    let (world, tree) = (world(), Tree::default());
    let storage = &world.here().unwrap().storage;
    storage.borrow_mut().trees.push(tree.clone());
    let index = storage.borrow().trees.len() - 1;
    replace(path, &index.to_le_bytes()).map(|()| tree)
}
