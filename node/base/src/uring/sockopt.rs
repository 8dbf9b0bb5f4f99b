//! Socket calls without a safe wrapper.
#![allow(
    unsafe_code,
    reason = "there are no safe wrappers for SO_RCVLOWAT, TIOCOUTQ and TCP_INFO"
)]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

/// Sets `SO_RCVLOWAT`. Ignores errors, since it only saves wake-ups.
pub(super) fn set_receive_low_water(fd: BorrowedFd<'_>, bytes: usize) {
    let value = libc::c_int::try_from(bytes.max(1)).unwrap_or(libc::c_int::MAX);
    // SAFETY: the pointer and the length describe `value`, which outlives the call.
    unsafe {
        libc::setsockopt(
            fd.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_RCVLOWAT,
            (&raw const value).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        );
    }
}

/// Returns the number of sent bytes that the peer has not acknowledged.
pub(super) fn unacknowledged_bytes(fd: BorrowedFd<'_>) -> io::Result<u64> {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the call writes one int to the pointer, and `bytes` is one.
    let result = unsafe { libc::ioctl(fd.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(u64::try_from(bytes).unwrap_or(0))
}

/// The last packet that a TCP connection has received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastPacket {
    /// Time since it arrived, with an error of up to one [`tick`].
    pub age: Duration,
    /// True if the peer has finished sending.
    pub is_end: bool,
}

/// Returns the last packet of a connection; `None` if it is not TCP.
pub(super) fn last_packet(fd: BorrowedFd<'_>) -> Option<LastPacket> {
    /// `TCP_CLOSE_WAIT` of the kernel.
    const CLOSE_WAIT: u8 = 8;
    // SAFETY: the structure has integers only, for which zero is a value.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: the pointers describe `info` and its length, and both outlive the call, which writes no more than that.
    let result = unsafe {
        libc::getsockopt(
            fd.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &raw mut length,
        )
    };
    (result == 0).then(|| LastPacket {
        age: Duration::from_millis(info.tcpi_last_ack_recv.into()),
        is_end: info.tcpi_state == CLOSE_WAIT,
    })
}

/// Returns the resolution of the clock that stamps packets: 1 to 10 ms.
pub fn tick() -> Duration {
    let mut step = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the call writes to `step`, which outlives it.
    let result = unsafe { libc::clock_getres(libc::CLOCK_MONOTONIC_COARSE, &raw mut step) };
    let nanoseconds = u64::try_from(step.tv_nsec).ok().filter(|_| result == 0);
    nanoseconds.map_or(Duration::from_millis(10), Duration::from_nanos)
}
