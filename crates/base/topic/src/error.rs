use crate::{MAX_NAME_BYTES, MAX_TOKENS};

/// Why a text is not a valid topic or pattern: which rule it breaks, and where.
///
/// `at` is a byte offset into the name, and `token` counts from 1. If several rules are broken, the byte limit is
/// reported first, then the leftmost problem, then the token limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The name is empty.
    #[error("name is empty")]
    Empty,
    /// The name has more than [`MAX_NAME_BYTES`] bytes.
    #[error("name is {bytes} bytes, the limit is {MAX_NAME_BYTES}")]
    TooLong {
        /// Its length in bytes.
        bytes: usize,
    },
    /// The name has more than [`MAX_TOKENS`] tokens.
    #[error("name has {tokens} tokens, the limit is {MAX_TOKENS}")]
    TooManyTokens {
        /// The number of tokens.
        tokens: usize,
    },
    /// The name has a leading, trailing or doubled dot.
    #[error("token {token} at byte {at} is empty")]
    EmptyToken {
        /// Where the token would be.
        at: usize,
        /// Which token.
        token: usize,
    },
    /// A token holds white space.
    #[error("white space {character:?} at byte {at} in token {token}")]
    WhiteSpace {
        /// Its byte offset.
        at: usize,
        /// In which token.
        token: usize,
        /// The white space.
        character: char,
    },
    /// A token holds a control character.
    #[error("control character {character:?} at byte {at} in token {token}")]
    ControlCharacter {
        /// Its byte offset.
        at: usize,
        /// In which token.
        token: usize,
        /// The control character.
        character: char,
    },
    /// A topic holds a wildcard, which only a pattern may have.
    #[error("wildcard '{wildcard}' at byte {at} in token {token}: a topic has none")]
    WildcardInTopic {
        /// Its byte offset.
        at: usize,
        /// In which token.
        token: usize,
        /// `*` or `>`.
        wildcard: char,
    },
    /// A pattern has a wildcard beside other characters in one token.
    #[error("wildcard '{wildcard}' at byte {at} in token {token}: it must be the whole token")]
    WildcardInsideToken {
        /// Its byte offset.
        at: usize,
        /// In which token.
        token: usize,
        /// `*` or `>`.
        wildcard: char,
    },
    /// A pattern goes on after `>`.
    #[error("wildcard '>' at byte {at} is token {token}: it must be the last")]
    RestNotLast {
        /// Its byte offset.
        at: usize,
        /// Which token it is.
        token: usize,
    },
}
