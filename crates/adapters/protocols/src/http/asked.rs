//! A request whose route is known.

use axum::body::HttpBody;
use axum::extract::Request;
use axum::http::HeaderValue;

use super::error::HttpError;
use super::message::read_body;
use super::parameters::Parameters;
use super::routes::{Action, StoreAction};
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

        let body = read_body(std::mem::take(self.request.body_mut()), context).await?;
        // Workers send their results along, which say nothing to the node.
        if matches!(action, Action::Store(StoreAction::Acknowledge))
            && !self.parameters.are_named_in(&body)
            && !names_an_outcome(&body)
        {
            return Ok(());
        }

        // A ticket allows one URL, with its parameters.
        self.parameters.refuse(&["ticket"], "it does not go with a body")?;
        self.parameters.add_from_body(&body)
    }
}

/// Whether the body asks to keep a job in any spelling, such as a bare `retry`, a multipart form or broken JSON.
fn names_an_outcome(body: &[u8]) -> bool {
    let keeps_job = |word: &[u8]| matches!(word, b"retry" | b"progress" | b"dead");
    let words = || body.split(|byte| !byte.is_ascii_alphanumeric()).filter(|word| !word.is_empty());

    let is_bare = words().nth(1).is_none() && words().any(keeps_job);
    is_bare || words().zip(words().skip(1)).any(|(name, value)| name == b"as" && keeps_job(value))
}

/// A URL cannot contain `>`, so `**` stands for it.
pub(super) fn pattern(text: &str) -> String {
    text.strip_suffix("**").map_or_else(|| text.to_owned(), |start| format!("{start}>"))
}

pub(super) fn number(text: &str) -> Result<u64, HttpError> {
    text.parse().map_err(|_| HttpError::bad_request(format!("{text:?} is not a number")))
}
