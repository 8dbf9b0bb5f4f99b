//! Ports for programs that cannot bind port 0, or that must restart at the same address.
//!
//! A lock file reserves a range against all other tests, also those of other processes and users. The ranges lie
//! outside the kernel's ephemeral ports, so no other socket receives such a port while its server is down.

use std::fs::{self, File, Permissions};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::net::sockopt::set_socket_reuseaddr;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with};

use crate::{Patience, teardown};

/// Ports in a range: enough for `tools/example/run`.
pub const RANGE_COUNT: u16 = 40;
/// First ports of the ranges. Services tend to use lower ports.
const FIRST_PORTS: RangeInclusive<u16> = 12_000..=65_000;
/// Directory of the lock files.
///
/// It ignores `TMPDIR`, which may differ between users who share the ports.
const LOCKS: &str = "/tmp/filegrid-test-ports";

/// Reserves [`RANGE_COUNT`] free ports of 127.0.0.1 until this thread ends, and returns the first.
#[track_caller]
pub fn reserve() -> u16 {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let mut ranges = first_ports();
    // A range that was just released may still have closing connections, so each search begins elsewhere.
    let start = std::process::id() as usize * 101 + CALLS.fetch_add(1, Ordering::Relaxed);
    let start = start % ranges.len();
    ranges.rotate_left(start);
    let (first, lock) = Patience::USUAL.poll(|| {
        let mut locked = ranges.iter().filter_map(|first| Some((*first, lock(*first)?)));
        let free = locked.find(|(first, _)| (*first..first + RANGE_COUNT).all(is_free));
        free.ok_or_else(|| format!("cannot reserve ports: all are in use, or {LOCKS} is not writable"))
    });
    teardown::keep(lock);
    first
}

/// Reserves ports like [`reserve`], and returns the address of the first. Nothing listens there.
#[track_caller]
pub fn reserve_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, reserve()).into()
}

/// Returns the first ports of the ranges without ephemeral ports.
///
/// If the kernel leaves no such range, returns those of all ranges.
fn first_ports() -> Vec<u16> {
    let text = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap_or_default();
    let mut bounds = text.split_whitespace().map_while(|port| port.parse::<u16>().ok());
    let (low, high) = bounds.next().zip(bounds.next()).unwrap_or((32_768, 60_999));
    let all = FIRST_PORTS.step_by(RANGE_COUNT.into());
    let (outside, inside): (Vec<_>, _) = all.partition(|first| first + RANGE_COUNT <= low || *first > high);
    if outside.is_empty() { inside } else { outside }
}

/// Locks the file of a range, unless another test has done so.
fn lock(first: u16) -> Option<File> {
    if fs::create_dir(LOCKS).is_ok() {
        fs::set_permissions(LOCKS, Permissions::from_mode(0o1777)).ok()?;
    }
    let path = Path::new(LOCKS).join(first.to_string());
    if let Ok(created) = File::create_new(&path) {
        created.set_permissions(Permissions::from_mode(0o644)).ok()?;
    }
    // A lock needs no right to write, so the file of another user serves too.
    let file = File::open(path).ok()?;
    file.try_lock().ok()?;
    Some(file)
}

/// Returns true if a server could listen on a port.
///
/// The probe does not listen: a process that another thread is starting holds a copy of it for a moment.
fn is_free(port: u16) -> bool {
    let probe = socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )
    .unwrap();
    set_socket_reuseaddr(&probe, true).unwrap();
    bind(&probe, &SocketAddr::from((Ipv4Addr::LOCALHOST, port))).is_ok()
}
