use crate::Limit;

/// Why bytes from a link are not a valid frame.
///
/// Every variant is the peer's fault: the receiver closes the link and says so.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The frame kind is not one of ours.
    #[error("unknown frame kind {0:#04x}")]
    UnknownKind(u8),
    /// A length exceeds its limit. This is checked before any allocation.
    #[error("{limit} is {}, the limit is {}", .limit.with_unit(*.actual), .limit.with_unit(*.allowed))]
    TooLarge {
        /// Which limit.
        limit: Limit,
        /// The announced size.
        actual: u64,
        /// The limit's value.
        allowed: u64,
    },
    /// A text is longer than its field may be.
    #[error("{field} is {actual} bytes long, the limit is {allowed}")]
    TooLong {
        /// Which field.
        field: &'static str,
        /// Its length in bytes.
        actual: usize,
        /// What is allowed, in bytes.
        allowed: usize,
    },
    /// A list has more items than it may.
    #[error("{actual} {field}, the limit is {allowed}")]
    TooMany {
        /// What it lists.
        field: &'static str,
        /// How many there are.
        actual: usize,
        /// How many are allowed.
        allowed: usize,
    },
    /// The body ends before the field does.
    #[error("{0} is cut short")]
    Truncated(&'static str),
    /// The body goes on after its last field.
    #[error("{0} bytes after the end of the frame")]
    Trailing(usize),
    /// A field has a value that it must not have.
    #[error("{field}: {problem}")]
    Invalid {
        /// Which field.
        field: &'static str,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// A control frame that bincode refuses.
    #[error("control frame: {0}")]
    Control(String),
}

impl DecodeError {
    pub(crate) const fn invalid(field: &'static str, problem: &'static str) -> Self {
        Self::Invalid { field, problem }
    }

    /// Fails with [`Self::TooMany`] if `actual` exceeds `allowed`.
    pub(crate) const fn check_count(field: &'static str, actual: usize, allowed: usize) -> Result<(), Self> {
        if actual > allowed { Err(Self::TooMany { field, actual, allowed }) } else { Ok(()) }
    }

    pub(crate) const fn too_large(limit: Limit, actual: usize, allowed: usize) -> Self {
        Self::TooLarge { limit, actual: actual as u64, allowed: allowed as u64 }
    }
}
