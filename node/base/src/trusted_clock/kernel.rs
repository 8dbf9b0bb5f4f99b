//! The kernel's opinion of its wall clock.
//!
//! A lone machine cannot tell a month of downtime from a wrong clock. It asks the kernel whether a service synchronizes
//! the clock. That is why the systemd unit allows `adjtimex`.
#![allow(unsafe_code, reason = "adjtimex(2) has no safe wrapper")]

/// Difference that the two readings of the clock may have, in seconds.
const READINGS_APART_MAX_S: u64 = 60;

/// Returns true if the kernel's clock is synchronized, for example by NTP, and shows about `wall_ms`.
///
/// A library can give this process another time than the kernel has.
pub(super) fn vouches_for(wall_ms: i64) -> bool {
    // SAFETY: the structure has integers only, for which zero is a value.
    let mut state: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid during the call. With no mode set, the call only fills the structure.
    let status = unsafe { libc::adjtimex(&raw mut state) };
    let is_synchronized = status >= 0 && status != libc::TIME_ERROR;
    is_synchronized && state.time.tv_sec.abs_diff(wall_ms / 1000) <= READINGS_APART_MAX_S
}
