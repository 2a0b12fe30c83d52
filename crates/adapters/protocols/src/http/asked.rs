//! A request whose route is known.

use axum::extract::Request;

use super::error::HttpError;
use super::parameters::Parameters;

pub(super) struct Asked {
    /// The first name in the path, if it has one.
    pub(super) name: String,
    /// The second, such as the key after a bucket.
    pub(super) second: String,
    pub(super) parameters: Parameters,
    pub(super) request: Request,
}

/// A URL cannot contain `>`, so `**` stands for it.
pub(super) fn pattern(text: &str) -> String {
    text.strip_suffix("**").map_or_else(|| text.to_owned(), |start| format!("{start}>"))
}

pub(super) fn number(text: &str) -> Result<u64, HttpError> {
    text.parse().map_err(|_| HttpError::bad_request(format!("{text:?} is not a number")))
}
