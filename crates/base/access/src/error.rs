//! Errors of parsing, verifying and editing.

/// Why an input or an edit was rejected. The operation changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A mistake in a list.
    #[error("line {line}: {problem}")]
    Line {
        /// Counted from 1.
        line: usize,
        /// What is wrong with the line.
        problem: String,
    },
    /// A value or an edit breaks a rule, which the text names.
    #[error("{0}")]
    Invalid(String),
    /// A generated text cannot be decoded.
    #[error("the {0} is incomplete or damaged: copy it again in full")]
    Damaged(&'static str),
    /// A signature or hash does not match.
    #[error("the {0} was changed after signing, or belongs to another realm")]
    NotAuthentic(&'static str),
    /// The list is authentic, but too old.
    #[error("the access list or its realm key has been replaced by a newer one")]
    Outdated,
    /// Both sides of a merge changed these entries.
    #[error("both versions changed {}: make the change again in the newest list", .0.join(", "))]
    Conflict(Vec<String>),
    /// A bound is exceeded.
    #[error("{actual} {what} exceed the limit of {limit}")]
    Limit {
        /// What was counted.
        what: &'static str,
        /// The count.
        actual: usize,
        /// The bound.
        limit: usize,
    },
}

impl Error {
    pub(crate) fn at(self, line: usize) -> Self {
        Self::Line { line, problem: self.to_string() }
    }
}

pub(crate) fn within(what: &'static str, actual: usize, limit: usize) -> Result<(), Error> {
    if actual <= limit { Ok(()) } else { Err(Error::Limit { what, actual, limit }) }
}

/// Formats an [`Error::Invalid`].
macro_rules! invalid {
    ($($text:tt)+) => { $crate::error::Error::Invalid(format!($($text)+)) };
}

/// Returns an [`Error::Invalid`] unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($text:tt)+) => {
        if !$condition {
            return Err($crate::error::invalid!($($text)+));
        }
    };
}

pub(crate) use {ensure, invalid};
