//! `sinew`: the node and its command line.

use std::process::ExitCode;

/// mimalloc suits the load: many small buffers allocated and freed on several threads.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().collect();
    if let Some((program, rest)) = arguments.split_first() {
        sinew::act_as_init(program, rest);
    }
    sinew::run(&arguments).into()
}
