//! Waiting for the background work of a server.

use std::time::Duration;

use crate::Response;

/// Polls until a condition is true. Panics after 30 seconds.
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
#[track_caller]
pub fn poll(mut is_so: impl FnMut() -> bool) {
    for _ in 0..600 {
        if is_so() {
            return;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    panic!("the condition did not become true in time");
}

/// Repeats a request until the response has this status. Panics after 30 seconds.
///
/// For background work of the server, such as checks of its disk or its registry.
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
pub fn until(status: u16, mut ask: impl FnMut() -> Response) -> Response {
    for _ in 0..600 {
        let reply = ask();
        if reply.status == status {
            return reply;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    panic!("no response with status {status} in time");
}
