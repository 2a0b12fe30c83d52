//! Positions in files, and the errors that name them.

use std::fmt;
use std::sync::Arc;

/// A line of a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The path of the file.
    pub file: Arc<str>,
    /// Counted from 1, or 0 for the whole file.
    pub line: usize,
}

impl Place {
    pub(crate) fn error(&self, problem: impl fmt::Display) -> Error {
        Error { at: self.clone(), problem: one_line(&problem.to_string()) }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line == 0 { f.write_str(&self.file) } else { write!(f, "{}:{}", self.file, self.line) }
    }
}

/// Why a configuration cannot be imported.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{at}: {problem}")]
pub struct Error {
    /// Where the problem is.
    pub at: Place,
    /// What is wrong there.
    pub problem: String,
}

/// Text from a file is shown on terminals and in comments, where a control character would start something new.
pub(crate) fn one_line(text: &str) -> String {
    text.chars().take(1024).map(|c| if c.is_control() { '?' } else { c }).collect()
}
