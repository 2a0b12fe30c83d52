//! Broadcasts the live view's frames to a node's viewers.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::body::Body;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use tokio::sync::watch;

use crate::gzip::{Encoding, Piece};

/// A node's viewers and their current frame. Clones share them.
///
/// All viewers share each frame by reference, and a slow viewer skips frames. So a viewer never costs more than one
/// buffered frame.
#[derive(Debug, Clone)]
pub struct Viewers(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    max: usize,
    count: watch::Sender<usize>,
    frame: watch::Sender<Frame>,
    sent: AtomicU64,
    skipped: AtomicU64,
    refused: AtomicU64,
}

/// An encoded server-sent event.
#[derive(Debug, Clone, Default)]
struct Frame {
    number: u64,
    event: Arc<Piece>,
}

/// Viewer counters for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ViewerStats {
    /// Connected viewers.
    pub viewers: usize,
    /// Frames given to a viewer.
    pub sent: u64,
    /// Frames that slow viewers skipped.
    pub skipped: u64,
    /// Viewers refused at the limit.
    pub refused: u64,
}

/// One viewer. Dropping it frees its slot.
#[derive(Debug)]
struct Viewer {
    viewers: Viewers,
    frame: watch::Receiver<Frame>,
    last: u64,
}

impl Viewers {
    /// The default viewer limit.
    pub const MAX: usize = 64;

    /// Allows up to `max` viewers.
    pub fn new(max: usize) -> Self {
        Self(Arc::new(Inner { max, ..Inner::default() }))
    }

    /// Connected viewers.
    pub fn count(&self) -> usize {
        *self.0.count.borrow()
    }

    /// The viewer limit.
    pub fn max(&self) -> usize {
        self.0.max
    }

    /// Watches the number of viewers.
    pub fn watch(&self) -> watch::Receiver<usize> {
        self.0.count.subscribe()
    }

    /// Broadcasts a frame: a JSON object without line breaks. Compression can take milliseconds. Don't call it
    /// concurrently.
    pub fn show(&self, json: &[u8]) {
        let number = self.0.frame.borrow().number + 1;
        let event = [format!("event: frame\nid: {number}\ndata: ").as_bytes(), json, b"\n\n"].concat();
        self.0.frame.send_replace(Frame { number, event: Arc::new(Piece::new(event.into())) });
    }

    /// The current counters.
    pub fn stats(&self) -> ViewerStats {
        ViewerStats {
            viewers: self.count(),
            sent: self.0.sent.load(Ordering::Relaxed),
            skipped: self.0.skipped.load(Ordering::Relaxed),
            refused: self.0.refused.load(Ordering::Relaxed),
        }
    }

    /// Adds a viewer, and returns its frames as server-sent events; `None` at the limit. They end with `stopped`.
    /// `shown` is called whenever the viewer takes one.
    pub fn respond(
        &self,
        request: &HeaderMap,
        stopped: impl Future<Output = ()> + Send + 'static,
        shown: impl Fn() + Send + Sync + 'static,
    ) -> Option<Response> {
        let headers = [
            (header::CONTENT_TYPE, "text/event-stream"),
            (header::CACHE_CONTROL, "no-store"),
            (header::VARY, "accept-encoding"),
        ];
        let accepted = request.get(header::ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
        let encoding = Encoding::accepted(accepted.unwrap_or_default());
        let gzip = matches!(encoding, Encoding::Gzip(_)).then_some([(header::CONTENT_ENCODING, "gzip")]);
        let frames = self.join()?.stream(encoding, stopped, shown);
        Some((headers, gzip, Body::from_stream(frames)).into_response())
    }

    fn join(&self) -> Option<Viewer> {
        let admitted = self.0.count.send_if_modified(|count| {
            let is_room = *count < self.0.max;
            *count += usize::from(is_room);
            is_room
        });
        if !admitted {
            self.0.refused.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        let frame = self.0.frame.subscribe();
        let last = frame.borrow().number;
        Some(Viewer { viewers: self.clone(), frame, last })
    }
}

impl Default for Viewers {
    fn default() -> Self {
        Self::new(Self::MAX)
    }
}

impl Viewer {
    /// Waits for a new frame and returns the latest, skipping any in between. Cancel safe.
    async fn next(&mut self) -> Option<Arc<Piece>> {
        self.frame.changed().await.ok()?;
        let frame = self.frame.borrow_and_update().clone();
        let skipped = frame.number.saturating_sub(self.last).saturating_sub(1);
        self.viewers.0.skipped.fetch_add(skipped, Ordering::Relaxed);
        self.viewers.0.sent.fetch_add(1, Ordering::Relaxed);
        self.last = frame.number;
        Some(frame.event)
    }

    fn stream(
        self,
        mut encoding: Encoding,
        stopped: impl Future<Output = ()> + Send + 'static,
        shown: impl Fn() + Send + Sync + 'static,
    ) -> Pin<Box<dyn Stream<Item = Result<Bytes, std::convert::Infallible>> + Send>> {
        // Confirms the connection at once, and makes the browser reconnect quickly after a node restart.
        let begin = encoding.begin(&Piece::new(Bytes::from_static(b"retry: 1000\n\n")));
        let frames = stream::unfold(Some((self, encoding, Box::pin(stopped))), |state| async move {
            let (mut viewer, mut encoding, mut stopped) = state?;
            let event = tokio::select! {
                biased;
                () = &mut stopped => None,
                event = viewer.next() => event,
            };
            match event {
                Some(event) => Some((encoding.append(&event), Some((viewer, encoding, stopped)))),
                None => Some((encoding.finish()?, None)),
            }
        });
        Box::pin(stream::iter([begin]).chain(frames).inspect(move |_| shown()).map(Ok))
    }
}

impl Drop for Viewer {
    fn drop(&mut self) {
        self.viewers.0.count.send_modify(|count| *count = count.saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(event: Option<Arc<Piece>>) -> String {
        String::from_utf8(Encoding::Plain.append(&event.expect("a frame comes")).to_vec()).expect("text")
    }

    #[tokio::test]
    async fn a_slow_viewer_sees_the_newest_frame_and_the_others_are_counted() {
        let viewers = Viewers::default();
        viewers.show(b"{\"before\":1}");
        let mut viewer = viewers.join().expect("there is room");
        for n in 2..=5 {
            viewers.show(format!("{{\"n\":{n}}}").as_bytes());
        }
        assert_eq!(text(viewer.next().await), "event: frame\nid: 5\ndata: {\"n\":5}\n\n");
        viewers.show(b"{}");
        assert_eq!(text(viewer.next().await), "event: frame\nid: 6\ndata: {}\n\n");
        assert_eq!(viewers.stats(), ViewerStats { viewers: 1, sent: 2, skipped: 3, refused: 0 });
    }

    #[test]
    fn viewers_are_limited_and_free_their_slots() {
        let viewers = Viewers::new(2);
        let (first, second) = (viewers.join(), viewers.join());
        assert!(first.is_some() && second.is_some() && viewers.join().is_none());
        drop(first);
        assert_eq!(viewers.count(), 1);
        let third = viewers.join();
        assert!(third.is_some() && viewers.join().is_none());
        assert_eq!(viewers.stats().refused, 2);
    }
}
