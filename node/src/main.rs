//! `sinew`: the node and its command line.

use std::process::ExitCode;

/// mimalloc suits the load: many small buffers allocated and freed on several threads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    sinew::run(&std::env::args_os().collect::<Vec<_>>()).into()
}
