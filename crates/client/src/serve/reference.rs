//! What a caller gets in place of a failure's text that the handler has not chosen to send.

use std::fmt;
use std::io::{self, Write};

use tracing::Level;

/// Links what a caller is told of a failure to the details in the provider's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailureReference(u32);

impl FailureReference {
    pub(crate) fn new() -> Self {
        Self(rand::random())
    }

    /// The text for the caller.
    pub fn notice(self) -> String {
        format!("the provider has failed; its log has the details under the reference {self}")
    }

    /// Logs the details of the failure, and returns the text for the caller.
    pub fn log(self, procedure: &str, details: &str) -> String {
        // The details are nowhere else, so a program without a logger prints them, as it would print a panic.
        if tracing::enabled!(Level::ERROR) {
            tracing::error!(procedure, reference = %self, details, "a handler has failed");
        } else {
            let _nowhere_to_tell =
                writeln!(io::stderr(), "the handler of {procedure} has failed (reference {self}): {details:?}");
        }
        self.notice()
    }
}

impl fmt::Display for FailureReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}
