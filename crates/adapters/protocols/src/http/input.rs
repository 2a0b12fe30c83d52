//! Answers a client that has closed its sending side after its request.
//!
//! hyper takes the end of the input for a client that is gone, and drops the request. Its option `half_close` would hide
//! every client that leaves. So the end is only kept from hyper until the response has been written.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Waker};

use axum::BoxError;
use axum::body::Body;
use axum::extract::Request;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};

/// These wait for a provider or a job, which must not be spent on a client that has left. TCP does not tell such a
/// client from one that still listens.
const CANCELLED_BY_THE_END: [&str; 2] = ["/req/", "/take/"];

/// What a connection knows about its client's input. Only the connection's task uses it.
#[derive(Default)]
pub(super) struct Input {
    has_body: AtomicBool,
    hides_end: AtomicBool,
    has_hidden_end: AtomicBool,
    is_answered: AtomicBool,
}

impl Input {
    /// Call it before hyper reads on.
    pub(super) fn begin(self: &Arc<Self>, request: Request<Incoming>) -> Request {
        let is_cancelled = CANCELLED_BY_THE_END.iter().any(|start| request.uri().path().starts_with(start));
        self.has_body.store(!request.body().is_end_stream(), Relaxed);
        self.hides_end.store(!is_cancelled, Relaxed);
        self.is_answered.store(false, Relaxed);
        request.map(|body| Body::new(Watched { body, input: Arc::clone(self) }))
    }

    /// Whether the last request has a body that may be unread.
    pub(super) fn has_body(&self) -> bool {
        self.has_body.load(Relaxed)
    }

    /// Notes that the input has ended. Returns whether hyper must not learn of that yet.
    pub(super) fn hide_end(&self) -> bool {
        let hides = self.hides_end.load(Relaxed);
        self.has_hidden_end.store(hides, Relaxed);
        hides
    }

    pub(super) fn answered(&self) {
        self.is_answered.store(true, Relaxed);
    }

    /// hyper has written all that it has.
    pub(super) fn flushed(&self, reader: &Waker) {
        if !self.is_answered.load(Relaxed) {
            return;
        }

        self.hides_end.store(false, Relaxed);
        if self.has_hidden_end.load(Relaxed) {
            self.has_hidden_end.store(false, Relaxed);
            reader.wake_by_ref();
        }
    }
}

/// A body that fails if the input has ended in its middle.
struct Watched {
    body: Incoming,
    input: Arc<Input>,
}

impl HttpBody for Watched {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match Pin::new(&mut self.body).poll_frame(cx) {
            // hyper passes on all that it has read before it reads again, so nothing more can come.
            Poll::Pending if self.input.has_hidden_end.load(Relaxed) => {
                Poll::Ready(Some(Err("the connection has ended before the body".into())))
            }
            polled => polled.map_err(BoxError::from),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
