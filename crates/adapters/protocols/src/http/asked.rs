//! A request whose route is known.

use axum::body::HttpBody;
use axum::extract::Request;
use axum::http::HeaderValue;

use super::error::HttpError;
use super::message::read_body;
use super::parameters::Parameters;
use super::routes::Action;
use crate::context::Context;

pub(super) struct Asked {
    /// The first name in the path, if it has one.
    pub(super) name: String,
    /// The second, such as the key after a bucket.
    pub(super) second: String,
    pub(super) parameters: Parameters,
    pub(super) request: Request,
}

impl Asked {
    /// The last event that a client had seen before it reconnected.
    pub(super) fn last_event_id(&self) -> Option<&[u8]> {
        let header = self.request.headers().get("last-event-id").filter(|id| !id.is_empty());
        header.map(HeaderValue::as_bytes).or_else(|| self.parameters.last_event_id().map(str::as_bytes))
    }

    /// Reads a body that is no content, so that no parameter in it is ignored.
    pub(super) async fn read_parameters(&mut self, action: Action, context: &Context) -> Result<(), HttpError> {
        if action.takes_content() || self.request.body().is_end_stream() {
            return Ok(());
        }

        // A ticket allows one URL, with its parameters.
        self.parameters.refuse(&["ticket"], "it does not go with a body")?;
        let body = read_body(std::mem::take(self.request.body_mut()), context).await?;
        self.parameters.add_from_body(&body)
    }
}

/// A URL cannot contain `>`, so `**` stands for it.
pub(super) fn pattern(text: &str) -> String {
    text.strip_suffix("**").map_or_else(|| text.to_owned(), |start| format!("{start}>"))
}

pub(super) fn number(text: &str) -> Result<u64, HttpError> {
    text.parse().map_err(|_| HttpError::bad_request(format!("{text:?} is not a number")))
}
