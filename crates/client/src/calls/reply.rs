use std::time::Duration;

use bytes::{Bytes, BytesMut};
use serde::de::DeserializeOwned;
use sinew_wire::call::{AnsweredBy, Reply as ReplyFrame, Status, not_sent};
use sinew_wire::{Headers, MAX_TEXT, Refusal};

use crate::error::calls::CallError;

/// The result of a call.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Reply {
    /// The bytes that the procedure returned.
    pub body: Bytes,
    /// Encoded, and validated on arrival.
    pub(crate) headers: Bytes,
    pub(crate) answered_by: Option<AnsweredBy>,
}

impl Reply {
    /// The bytes that the procedure returned.
    pub fn into_body(self) -> Bytes {
        self.body
    }

    /// Parses the result as JSON. The empty result of a handler that returns `Ok(())` can be read as `()`.
    ///
    /// # Errors
    /// [`CallError::Decode`] if it is not valid JSON for a `T`.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, CallError> {
        // Only for a type without content. For an `Option` or a `Value`, an empty result is still an error.
        let is_unit = self.body.is_empty() && size_of::<T>() == 0;
        let null = Bytes::from_static(b"null");
        crate::json::read(if is_unit { &null } else { &self.body })
            .map_err(|error| CallError::Decode(error.to_string()))
    }

    /// Headers of the result.
    pub fn headers(&self) -> Headers<'_> {
        Headers::decode(&self.headers).unwrap_or_default()
    }

    /// The instance that has answered, and its version. `None` for a cached result, for the reply of a subscriber, and
    /// if the client's node is older than release 0.3.0.
    pub const fn answered_by(&self) -> Option<&AnsweredBy> {
        self.answered_by.as_ref()
    }
}

impl AsRef<[u8]> for Reply {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl From<Reply> for Bytes {
    fn from(reply: Reply) -> Self {
        reply.body
    }
}

/// An owned copy of a reply frame.
#[derive(Debug)]
pub(crate) struct RawReply {
    status: Status,
    code: u16,
    retry_after_ms: u32,
    answered_by: Option<AnsweredBy>,
    headers: Bytes,
    body: Bytes,
}

impl From<ReplyFrame<'_>> for RawReply {
    fn from(reply: ReplyFrame<'_>) -> Self {
        Self {
            status: reply.status,
            code: reply.code,
            retry_after_ms: reply.retry_after_ms,
            answered_by: reply.answerer.read(),
            headers: Bytes::copy_from_slice(reply.headers.as_bytes()),
            body: Bytes::copy_from_slice(reply.body),
        }
    }
}

impl RawReply {
    /// Converts the reply for the application. `front` is the part of the body that arrived in earlier frames.
    pub(crate) fn result(mut self, procedure: &str, front: Bytes, limit: usize) -> Result<Reply, CallError> {
        // Any other reply has a reason as its body, and `front` is then an item or a result that was cut off.
        let front = if matches!(self.status, Status::Ok | Status::Application) { front } else { Bytes::new() };
        if front.len() + self.body.len() > limit {
            return Err(CallError::ResultTooLarge { limit });
        }
        if !front.is_empty() {
            let mut body = BytesMut::from(front);
            body.extend_from_slice(&self.body);
            self.body = body.freeze();
        }
        match self.status {
            Status::Ok => Ok(Reply { body: self.body, headers: self.headers, answered_by: self.answered_by }),
            status => Err(failure(procedure, status, self.code, self.retry_after_ms, self.body)),
        }
    }
}

/// Converts the status of a failed call to an error.
pub(crate) fn failure(procedure: &str, status: Status, code: u16, retry_after_ms: u32, body: Bytes) -> CallError {
    match status {
        Status::Ok | Status::Application => CallError::Application { code, body },
        Status::NoProvider => CallError::no_provider(procedure, &text(&body)),
        Status::NoPeers => CallError::NoPeers,
        Status::NotSent if code == not_sent::DECLINED => CallError::Declined(text(&body)),
        Status::NotSent => CallError::NotSent(text(&body)),
        Status::Unknown => CallError::Unknown(text(&body)),
        Status::Overloaded => CallError::Overloaded { retry_after: Duration::from_millis(retry_after_ms.into()) },
        Status::TimedOut => CallError::TimedOut { maybe_executed: code != 0 },
        Status::Cancelled => CallError::Cancelled,
        Status::Panicked => CallError::Panicked(text(&body)),
        Status::Refused => {
            let reply = ReplyFrame { body: &body, ..ReplyFrame::failure(0, status, "") };
            let unreadable = |_| Refusal::Unavailable("a refusal this client does not know".to_owned());
            CallError::Refused(reply.refusal().unwrap_or_else(unreadable))
        }
    }
}

/// Decodes an untrusted text and limits its length.
fn text(body: &[u8]) -> String {
    String::from_utf8_lossy(&body[..body.len().min(MAX_TEXT)]).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_providers_own_answer_continues_earlier_frames() {
        let error = |status| {
            let reply = RawReply::from(ReplyFrame::failure(0, status, "end"));
            reply.result("p", Bytes::from_static(b"front "), 100).expect_err("has failed")
        };

        assert!(matches!(error(Status::Application), CallError::Application { body, .. } if body == "front end"));
        assert!(matches!(error(Status::Unknown), CallError::Unknown(text) if text == "end"));
        assert!(matches!(error(Status::Panicked), CallError::Panicked(text) if text == "end"));
    }
}
