//! Size checks shared by the reports.

use crate::{DecodeError, Limit};

/// Truncates a string and removes control characters, so that it passes the receiver's validation.
pub(super) fn clean(text: &mut String, longest: usize) {
    let mut end = text.len().min(longest);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
    text.retain(|c| !c.is_control());
}

pub(super) const fn bounded(bytes: &[u8], allowed: usize) -> Result<(), DecodeError> {
    if bytes.len() > allowed { Err(DecodeError::too_large(Limit::FrameBytes, bytes.len(), allowed)) } else { Ok(()) }
}

pub(super) const fn at_most(field: &'static str, actual: usize, allowed: usize) -> Result<(), DecodeError> {
    if actual > allowed { Err(DecodeError::TooLong { field, actual, allowed }) } else { Ok(()) }
}
