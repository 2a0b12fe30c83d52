//! Reports a test that cannot run on this machine. The tests of single crates include this file by its path.

use std::fs::File;
use std::io::Write;

/// Call it on the test's own thread, and then return. Rust counts the test as passed, so the gate sets
/// `SINEW_TEST_NOTES` to a file that it prints in its report.
pub(crate) fn skip(reason: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    let line = format!("SKIPPED {}::{test} - {reason}\n", env!("CARGO_CRATE_NAME"));
    eprint!("{line}");

    if let Some(path) = std::env::var_os("SINEW_TEST_NOTES") {
        let mut notes = File::options().create(true).append(true).open(path).expect("the notes can be opened");
        notes.write_all(line.as_bytes()).expect("the notes are writable");
    }
}
