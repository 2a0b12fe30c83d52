//! `sinew._native`: the SDK, the node and the command for Python. It moves bytes; the API is in `python/sinew`.
//!
//! No thread of the runtime ever touches the interpreter. An SDK future becomes an [`operation::Operation`], which a
//! Python thread polls. Its waker only makes a socket readable, on which that thread or its event loop waits.

mod arguments;
mod arrays;
mod batches;
mod calls;
mod client;
mod demand;
mod descriptors;
mod failure;
mod fork;
mod lease;
mod loans;
mod lock;
mod log;
mod marks;
mod messages;
mod node;
mod objects;
mod operation;
mod process;
mod pulse;
mod receipt;
mod runner;
mod schedules;
mod serve;
mod services;
mod sigterm;
mod source;
mod streams;
mod task;
mod transaction;
mod value;
mod views;
mod work;

use std::ffi::OsString;
use std::io::Write;

use pyo3::prelude::*;

/// Runs the `sinew` command, and returns its exit code. `python` and `own_arguments` have started this process.
#[pyfunction]
fn command(py: Python<'_>, arguments: Vec<OsString>, python: OsString, own_arguments: Vec<OsString>) -> u8 {
    sinew::act_as_init(&python, &own_arguments);
    let code = py.detach(|| sinew::run(&arguments));
    // Rust flushes only when its own `main` returns.
    let _closed = std::io::stdout().flush();
    code as u8
}

// Starting the runtime, and the tables in `_waiting.py`, rely on the interpreter's lock.
#[pymodule(gil_used = true)]
mod _native {
    #[pymodule_export]
    use crate::{
        arrays::Arrays,
        batches::{Batch, serve_batches},
        calls::{Sender, call, describe, gather, open_call},
        client::{Client, connect},
        command,
        demand::{Demand, follow_demand},
        fork::{after_fork, fork_handlers},
        lease::Lease,
        lock::{Lock, take_lock},
        log::log_lines,
        marks::mark_for,
        messages::{Message, Subscription, publish, subscribe},
        node::{Node, merged_settings, start_node},
        objects::{Objects, open_objects},
        operation::{Operation, Port},
        process::failing_exit_handler,
        pulse::Pulse,
        receipt::{Receipt, store},
        runner::{Attempt, Runner, start_runner},
        schedules::{list_schedules, schedule, unschedule},
        serve::{Call, serve},
        services::{announce, find, lookup, lookup_report, services_report, settle, watch_services},
        source::{ReadAhead, Source},
        streams::{Bucket, Stream, list_streams, open_bucket},
        transaction::Transaction,
        views::{View, presence, retained},
        work::{Consumer, Delivery, Queue, open_queue},
    };

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
