//! Files, sockets, timers and tasks on io_uring, or on epoll where the kernel refuses io_uring.
//!
//! Only this folder names the runtimes: monoio on io_uring, and tokio with a pool of threads for files. A process uses
//! one of them, see [`driver()`].
//!
//! Four properties of monoio shape this interface:
//!
//! - A cancelled `accept` or `open` leaks its descriptor, so both are plain system calls and never go to the ring.
//! - A dropped file cancels its own close, so a plain system call closes it first.
//! - A task that wakes itself while it runs goes to the front of the queue, so [`yield_now`] waits for the ring.
//! - A pending operation owns its buffer, so sockets only poll, and an idle socket holds no buffer.

mod aligned_buf;
mod blocking_calls;
mod buffer_pool;
mod compute;
mod driver;
mod epoll;
mod file;
mod free_ranges;
mod huge_page;
mod listener;
mod page_cache;
mod readiness;
mod ring_file;
mod runtime;
#[cfg(feature = "simulation")]
mod simulated;
mod socket;
mod sockopt;
mod task_scope;

pub use aligned_buf::AlignedBuf;
pub use blocking_calls::{call_blocking, call_for_log, read_blocking, unlink};
pub use compute::{compute, computes_on_threads, spawn_computation};
pub use driver::{Driver, driver};
pub use file::File;
#[cfg(not(feature = "simulation"))]
pub use filegrid_common::tasks::spawn_blocking;
pub use huge_page::{HUGE_PAGE_BYTES, fill_with_huge_page};
pub use listener::{Listener, check_free, listen_beside, listen_first};
pub use page_cache::is_cached;
pub use runtime::{cores, run, sleep, spawn, yield_now};
#[cfg(feature = "simulation")]
pub use simulated::{run_simulated, spawn_blocking};
pub use socket::{Socket, allow_pauses, notice_loss};
pub use sockopt::{LastPacket, has_lost_peer, tick};
pub use task_scope::task_scope;

#[cfg(test)]
mod tests;
