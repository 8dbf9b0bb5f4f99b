//! Drops the tasks of a runtime at its end.
//!
//! monoio leaks a task that holds its own waker, with all its files. That matters if the process continues.

use std::cell::RefCell;
use std::collections::HashMap;
use std::pin::pin;

use futures::future::{AbortHandle, Abortable, LocalBoxFuture};

use super::runtime::{spawn_plain, yield_now};

/// Number of times that tasks are aborted: one that is dropped may start others.
const ROUNDS_MAX_COUNT: usize = 100;

thread_local! {
    /// Running tasks; `None` outside of a scope.
    static TASKS: RefCell<Option<Tasks>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Tasks {
    handles: HashMap<u64, AbortHandle>,
    last_number: u64,
}

/// Runs `main`, and then drops all tasks that this thread has started meanwhile.
pub async fn task_scope<T>(main: impl Future<Output = T>) -> T {
    TASKS.set(Some(Tasks::default()));
    let output = pin!(main).await;
    for _ in 0..ROUNDS_MAX_COUNT {
        let handles: Vec<_> = TASKS.with_borrow(|tasks| {
            tasks
                .iter()
                .flat_map(|tasks| tasks.handles.values().cloned())
                .collect()
        });
        if handles.is_empty() {
            break;
        }
        handles.iter().for_each(AbortHandle::abort);
        yield_now().await;
    }
    TASKS.set(None);
    output
}

pub(super) fn is_open() -> bool {
    TASKS.with_borrow(Option::is_some)
}

/// Starts a task that ends with the scope.
pub(super) fn spawn(task: LocalBoxFuture<'static, ()>) {
    let (handle, registration) = AbortHandle::new_pair();
    let number = TASKS.with_borrow_mut(|tasks| {
        let tasks = tasks.get_or_insert_default();
        tasks.last_number += 1;
        tasks.handles.insert(tasks.last_number, handle);
        tasks.last_number
    });
    spawn_plain(async move {
        // An error means that the scope has ended.
        let _ = Abortable::new(task, registration).await;
        TASKS.with_borrow_mut(|tasks| tasks.as_mut().map(|tasks| tasks.handles.remove(&number)));
    });
}
