//! Selects io_uring, or epoll where the kernel refuses it.

use std::io;
use std::sync::OnceLock;

use io_uring::{Probe, opcode};

/// Entries of the submission queue. More operations at once only cost another system call.
pub(super) const RING_ENTRIES: u32 = 1024;

/// Operations that the runtime uses.
const OPERATIONS: [u8; 6] = [
    opcode::PollAdd::CODE,
    opcode::Read::CODE,
    opcode::Write::CODE,
    opcode::Fsync::CODE,
    opcode::Close::CODE,
    opcode::AsyncCancel::CODE,
];

/// Kernel interface for sockets and files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Driver {
    /// io_uring for both.
    IoUring,
    /// epoll for sockets, and threads for files.
    Epoll,
}

impl Driver {
    /// Returns the name for metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::IoUring => "io_uring",
            Self::Epoll => "epoll",
        }
    }
}

/// Returns the driver of this process.
///
/// The first call selects it, and logs a warning if the kernel refuses io_uring.
#[must_use]
pub fn driver() -> Driver {
    static SELECTED: OnceLock<Driver> = OnceLock::new();
    *SELECTED.get_or_init(|| match try_ring() {
        Ok(()) => Driver::IoUring,
        Err(error) => {
            tracing::warn!(
                %error,
                "cannot use io_uring, so the node runs on epoll and is slower; allow it in the seccomp profile of the \
                 container or in the systemd unit, and by the sysctl kernel.io_uring_disabled"
            );
            Driver::Epoll
        }
    })
}

/// Creates a ring as a shard does, and checks that it has all operations.
fn try_ring() -> io::Result<()> {
    let ring = ring_options().build(RING_ENTRIES)?;
    // A seccomp profile may allow the setup only.
    ring.submit()?;
    let mut probe = Probe::new();
    ring.submitter().register_probe(&mut probe)?;
    if OPERATIONS.iter().all(|operation| probe.is_supported(*operation)) {
        return Ok(());
    }
    Err(io::Error::other("the kernel lacks some of its operations"))
}

/// Returns the options of a ring.
///
/// A busy shard enters the kernel all the time, so completions can wait for that instead of interrupting it.
pub(super) fn ring_options() -> io_uring::Builder {
    let mut options = io_uring::IoUring::builder();
    options.setup_coop_taskrun().setup_single_issuer();
    options
}
