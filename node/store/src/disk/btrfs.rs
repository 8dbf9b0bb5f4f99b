//! What btrfs needs beyond other filesystems.
#![allow(
    unsafe_code,
    reason = "the ioctl that creates a subvolume has no safe wrapper"
)]

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::ioctl::{Opcode, Setter, ioctl, opcode};

const MAGIC: rustix::fs::FsWord = 0x9123_683e;
/// Inode number of the root of each subvolume.
const SUBVOLUME_INODE: u64 = 256;
/// `struct btrfs_ioctl_vol_args`: an unused descriptor (8), and a name that ends with a zero.
type VolumeArguments = [u8; 4096];
/// `BTRFS_IOC_SUBVOL_CREATE`.
const CREATE_SUBVOLUME: Opcode = opcode::write::<VolumeArguments>(0x94, 14);

/// Returns true if a file is on btrfs.
pub(super) fn contains(file: BorrowedFd<'_>) -> bool {
    rustix::fs::fstatfs(file).is_ok_and(|system| system.f_type == MAGIC)
}

/// Makes a subvolume in a directory, unless it exists. Snapshots of the directory leave it out.
///
/// Replaces a plain directory of that name if it has nothing but `file`: copies and snapshots have one there.
pub(super) fn make_subvolume(parent: &Path, name: &str, file: &str) -> io::Result<()> {
    let (directory, path) = (File::open(parent)?, parent.join(name));
    if !contains(directory.as_fd()) {
        return Err(io::ErrorKind::Unsupported.into());
    }
    match std::fs::symlink_metadata(&path) {
        Ok(found) if found.ino() == SUBVOLUME_INODE => return Ok(()),
        Ok(_) => {
            let _ = std::fs::remove_file(path.join(file));
            std::fs::remove_dir(&path)?;
        }
        Err(_) => {}
    }
    let mut arguments: VolumeArguments = [0; _];
    let places = arguments.iter_mut().skip(size_of::<i64>());
    places.zip(name.bytes()).for_each(|(place, byte)| *place = byte);
    // SAFETY: on btrfs this opcode only reads a structure of this length.
    unsafe { ioctl(&directory, Setter::<CREATE_SUBVOLUME, _>::new(arguments)) }?;
    Ok(())
}
