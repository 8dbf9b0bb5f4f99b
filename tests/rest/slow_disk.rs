//! Tests of a node whose disk answers each read only when the test allows it.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Server, blobs, random_bytes};
use tempfile::TempDir;

// Operations of `linux/fuse.h`.
const GETATTR: usize = 3;
const OPEN: usize = 14;
const READ: usize = 15;
const INIT: usize = 26;

/// A read of the disk, which waits until this is dropped.
type HeldRead = mpsc::Sender<()>;

/// A read-only ext4 of which nothing is cached. Its device is a file that this process serves by FUSE.
struct SlowDisk {
    mounts: [PathBuf; 2],
    _scratch: TempDir,
}

impl SlowDisk {
    /// Covers a directory with a copy of itself. Reads are held until the receiver is dropped.
    fn cover(directory: &Path) -> (Self, mpsc::Receiver<HeldRead>) {
        let scratch = tempfile::tempdir().unwrap();
        let image = scratch.path().join("image");
        File::create(&image).unwrap().set_len(32 << 20).unwrap();
        let options = ["-q", "-b", "4096", "-O", "^has_journal", "-d"];
        assert_success(&run(Command::new("mkfs.ext4")
            .args(options)
            .arg(directory)
            .arg(&image)));
        let bytes = std::fs::read(&image).unwrap();
        let disk = Self {
            mounts: [directory.to_owned(), image.clone()],
            _scratch: scratch,
        };

        let fuse = File::options().read(true).write(true).open("/dev/fuse").unwrap();
        let mounted = Command::new("mount")
            .args([
                "-i",
                "-n",
                "-c",
                "-t",
                "fuse",
                "-o",
                "fd=0,rootmode=100400,user_id=0,group_id=0",
                "slow",
            ])
            .arg(&image)
            .stdin(fuse.try_clone().unwrap())
            .output();
        assert_success(&mounted.unwrap());
        let holder = Arc::new(OnceLock::new());
        let for_thread = Arc::clone(&holder);
        std::thread::spawn(move || serve_image(fuse, &bytes, &for_thread));
        let options = ["-t", "ext4", "-o", "loop,ro"];
        assert_success(&run(Command::new("mount")
            .args(options)
            .arg(&image)
            .arg(directory)));
        let (sender, reads) = mpsc::channel();
        holder.set(sender).unwrap();
        (disk, reads)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").args(&self.mounts).status();
    }
}

/// Serves a filesystem that is one file, until it is unmounted. Messages consist of 32-bit words.
fn serve_image(mut fuse: File, image: &[u8], holder: &OnceLock<mpsc::Sender<HeldRead>>) {
    let encode = |first: &[usize], count: usize| -> Vec<u8> {
        let words = first.iter().chain(std::iter::repeat(&0)).take(count);
        words
            .flat_map(|word| u32::try_from(*word).unwrap().to_le_bytes())
            .collect()
    };
    let mut request = vec![0; 1 << 16];
    while fuse.read(&mut request).is_ok() {
        let word = |index: usize| u32::from_le_bytes(*request[4 * index..].first_chunk().unwrap()) as usize;
        let (error, body) = match word(1) {
            // Version 7.23, without options.
            INIT => (0, encode(&[7, 23], 16)),
            GETATTR => {
                let mut words = [0; 26];
                // Inode number, size, mode and number of links.
                (words[4], words[6], words[19], words[20]) = (1, image.len(), 0o100_400, 1);
                (0, encode(&words, 26))
            }
            // `FOPEN_DIRECT_IO`, so that no cache answers instead.
            OPEN => (0, encode(&[0, 0, 1], 4)),
            READ => {
                if let Some(holder) = holder.get() {
                    let (read, released) = mpsc::channel();
                    drop(holder.send(read));
                    let _ = released.recv();
                }
                let (rest, length) = (image.get(word(12)..).unwrap_or_default(), word(14));
                (0, rest[..length.min(rest.len())].to_vec())
            }
            _ => (-libc::ENOSYS, Vec::new()),
        };
        let length = encode(&[16 + body.len()], 1);
        // The kernel refuses replies to messages that need none.
        let _ = fuse.write_all(&[&length[..], &error.to_le_bytes(), &request[8..16], &body].concat());
    }
}

/// Replaces the option `--shards` of the harness, so that all connections share a shard.
fn use_one_shard(node: &mut Command) {
    let mut arguments: Vec<_> = node.get_args().collect();
    let option = arguments
        .iter()
        .position(|argument| *argument == "--shards")
        .unwrap();
    arguments[option + 1] = "1".as_ref();
    let mut changed = Command::new(node.get_program());
    // The arguments begin with `--data`, beside which the harness reads the log.
    let log = File::create(Path::new(arguments[1]).with_extension("log")).unwrap();
    changed.args(arguments).stdout(Stdio::piped()).stderr(log);
    changed.envs(node.get_envs().filter_map(|(name, value)| Some((name, value?))));
    *node = changed;
}

#[test]
#[ignore = "needs fuse, loop, mkfs.ext4, root"]
fn a_download_that_waits_for_the_disk_blocks_no_shard() {
    let server = Server::start_by(&[("scrub_mib_s", "0")], use_one_shard);
    let cold = random_bytes(6 << 20, 1);
    server.put("/cold", &cold);
    server.put("/warm", b"1");
    let blob = blobs(server.data()).remove(0);
    let (_disk, reads) = SlowDisk::cover(blob.ancestors().find(|path| path.ends_with("blobs")).unwrap());
    std::thread::scope(|scope| {
        // A failure drops the receiver, which lets the downloads end.
        let (reads, mut held_count) = (reads, 0);
        // One download meets the pages that the disk is still filling for the other.
        let downloads = [(); 2].map(|()| scope.spawn(|| assert!(server.get("/cold").body == cold)));
        while downloads.iter().any(|download| !download.is_finished()) {
            if let Ok(_held) = reads.recv_timeout(Duration::from_millis(10)) {
                assert_eq!(server.get("/warm").body, b"1", "during read {held_count}");
                held_count += 1;
            }
        }
        assert!(held_count > 2, "the path and the content were not cold");
    });
}
