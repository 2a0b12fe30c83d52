//! `sinew`: the node and its command line.

mod cli;
mod commands;
mod contexts;
mod escape;
mod exit;
mod human;
mod logging;
mod memory;
mod operator;
mod output;
mod runtime;
mod stdout;
mod supervisor;
mod template;

use std::process::ExitCode;

use crate::cli::Cli;
use crate::output::Output;

fn main() -> ExitCode {
    memory::use_small_pages();
    cli::secrets::refuse_misplaced();
    let matches = cli::definition().get_matches();
    let cli = Cli::from_matches(&matches);
    let output = Output::new(&cli.common);
    match commands::run(cli, &matches, output) {
        Ok(code) => code.into(),
        Err(error) => exit::report(&error, output),
    }
}
