//! What process 1 of a container owes to the others.
//!
//! That process inherits all orphans, and the kernel does not end it on a signal that has no handler. So as process 1,
//! the command runs itself as a child, and only reaps processes and passes signals on.

use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, wait};
use signal_hook::iterator::Signals;

use crate::child::code;
use crate::exit::Code;

const PASSED_ON: [Signal; 7] =
    [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::USR1, Signal::USR2, Signal::WINCH];

/// As process 1, runs the program as a child, and exits with its code. Any other process returns at once. The program
/// and its arguments must be those of this process.
pub fn act_as_init(program: &OsStr, arguments: &[OsString]) {
    if !getpid().is_init() {
        return;
    }

    let exit_code = supervise(Command::new(program).args(arguments)).map_or_else(
        |error| {
            eprintln!("sinew: cannot run {} as a child of process 1: {error}", program.display());
            Code::Failure as u16
        },
        code,
    );
    std::process::exit(exit_code.into())
}

fn supervise(command: &mut Command) -> io::Result<ExitStatus> {
    let mut signals = Signals::new(PASSED_ON.iter().chain([&Signal::CHILD]).map(|signal| signal.as_raw()))?;

    // In this group the child would get Ctrl-C twice, and the second one ends it at once.
    let child = Pid::from_child(&command.process_group(0).spawn()?);
    if io::stdin().is_terminal() && rustix::termios::tcsetpgrp(io::stdin(), child).is_ok() {
        // It was stopped if it has used the terminal already.
        kill_process(child, Signal::CONT)?;
    }

    loop {
        for raw in signals.wait() {
            if let Some(signal) = PASSED_ON.into_iter().find(|signal| signal.as_raw() == raw) {
                kill_process(child, signal)?;
            }
        }

        while let Some((ended, status)) = wait(WaitOptions::NOHANG)? {
            if ended == child {
                return Ok(ExitStatus::from_raw(status.as_raw()));
            }
        }
    }
}
