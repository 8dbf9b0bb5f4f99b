//! End of a test: values that must outlive its nodes, and threads that must stop.
//!
//! A node that outlives its target logs an error, which fails the test. So the test's thread owns such values, and
//! drops them after all local variables, in whatever order the test has declared those.

use std::any::Any;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

thread_local! {
    static KEPT: RefCell<VecDeque<Box<dyn Any>>> = RefCell::default();
}

/// Keeps a value until the current thread ends.
///
/// Later values are dropped first, so a server ends before its directory.
///
/// The value's `drop` must neither panic nor keep further values.
pub fn keep(value: impl Any) {
    KEPT.with_borrow_mut(|kept| kept.push_front(Box::new(value)));
}

/// Creates a directory for a storage target, which is removed when the current thread ends.
pub fn target_directory() -> PathBuf {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_owned();
    keep(directory);
    path
}

/// Sets a flag when it is dropped, also by a panic.
///
/// A scope would otherwise wait for threads that wait for the flag.
pub struct SetOnDrop<'f>(pub &'f AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}
