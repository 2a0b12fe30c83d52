//! Prints the error with which a command ends.

use std::ffi::OsString;
use std::io;
use std::time::SystemTime;

use serde_json::json;

use crate::cli::secrets;
use crate::exit::{Code, code_of, words};
use crate::output::Output;
use crate::stdout;

/// The context of an error that ends a node whose log is JSON.
#[derive(Debug, thiserror::Error)]
#[error("")]
pub(crate) struct InJsonLog;

/// Prints the error on stderr, without the secrets among the `arguments`, and returns its exit code.
///
/// A command that prints a stream ends quietly when its reader has left, as in `sinew sub t | head`.
pub(crate) fn report(error: &anyhow::Error, arguments: &[OsString], output: Output) -> Code {
    let mut io_errors = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
    if io_errors.any(|cause| cause.kind() == io::ErrorKind::BrokenPipe) && stdout::is_closed() {
        return Code::Ok;
    }

    let words = words(error);
    let words = secrets::hidden(&words, arguments).unwrap_or(words);
    if error.is::<InJsonLog>() {
        let timestamp = humantime::format_rfc3339_micros(SystemTime::now()).to_string();
        output.say_always(json!({ "timestamp": timestamp, "level": "ERROR", "message": words, "target": "sinew" }));
    } else {
        output.error(words);
    }
    code_of(error)
}
