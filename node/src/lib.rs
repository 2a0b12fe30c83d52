//! The `sinew` command as a library, for the binary and the Python package. Its API may change in any release: programs
//! use `sinew-client` and `sinew-node`.

mod child;
mod cli;
mod commands;
mod contexts;
mod escape;
mod exit;
mod human;
mod init;
mod last_error;
mod logging;
mod memory;
mod operator;
mod output;
mod output_file;
mod runtime;
mod stdout;
mod supervisor;
mod tcp;
mod template;
mod trace;

use std::ffi::OsString;

use crate::cli::Cli;
use crate::output::Output;

pub use crate::commands::defaults::{Destination, client_builder};
pub use crate::exit::{Code, sdk_code};
pub use crate::init::act_as_init;
pub use crate::output_file::OutputFile;

/// Runs a command line, whose first word is the program's name. Call it once: it sets up the process's log and signals,
/// and exits the process after `--help`, a usage error or `sinew lock`.
pub fn run(arguments: &[OsString]) -> Code {
    memory::use_small_pages();
    cli::secrets::refuse_misplaced(arguments);
    let matches = cli::parse_arguments(arguments).unwrap_or_else(|error| {
        let error = cli::habits::name_variable(cli::habits::advise(error, arguments), arguments);
        cli::secrets::exit_hiding(&error, arguments)
    });
    let cli = Cli::from_matches(&matches);
    let output = Output::new(&cli.common);
    commands::run(cli, &matches, output).unwrap_or_else(|error| last_error::report(&error, arguments, output))
}
