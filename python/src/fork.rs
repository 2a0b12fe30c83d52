//! What happens at a fork.
//!
//! A server such as uWSGI forks from C, which runs none of Python's hooks. The C library's handlers run at every fork,
//! so they mark the parent's objects, and no publish or call has to ask for the id of its process.

use std::cell::Cell;

use pyo3::prelude::*;

use crate::descriptors::Inherited;
use crate::{loans, process, sigterm};

thread_local! {
    /// The thread that forks goes on in the child, and several threads may fork at once.
    static INHERITED: Cell<Option<Inherited>> = const { Cell::new(None) };
}

/// The addresses of the handlers `prepare` and `child` for `pthread_atfork`, which safe Rust cannot call.
#[pyfunction]
pub(crate) fn fork_handlers() -> (usize, usize) {
    extern "C" fn prepare() {
        let listed = process::descriptors().map(|descriptors| descriptors.list());
        let _thread_is_ending = INHERITED.try_with(|inherited| inherited.set(listed));
    }

    extern "C" fn child() {
        after_fork();
        if let Ok(Some(inherited)) = INHERITED.try_with(Cell::take) {
            inherited.close();
        }
    }

    (prepare as extern "C" fn() as usize, child as extern "C" fn() as usize)
}

/// Called in a forked child, at least once before its first connection.
#[pyfunction]
pub(crate) fn after_fork() {
    process::forget_parent();
    loans::forget_parent();
    sigterm::forget_parent();
}
