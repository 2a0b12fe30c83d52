use std::time::{Duration, Instant};

use sinew_link::{Fill, LinkError, LinkReader};
use sinew_wire::Frame;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::clock;
use crate::end::End;

/// How long the last frames and the goodbye may take.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Used instead of [`CLOSE_TIMEOUT`] when the peer is silent, or when a link between nodes is broken or is being
/// replaced by a new one.
pub const SHORT_CLOSE_TIMEOUT: Duration = Duration::from_millis(50);

/// How long a connection's task works before it yields to other tasks.
pub const TIME_SLICE: Duration = Duration::from_millis(1);

/// Frames handled between two readings of the clock.
const FRAMES_PER_CHECK: usize = 8;

/// What one role does with the frames of its peer. No method may block.
pub trait Handler {
    /// Handles a frame that arrived at `now`. An error ends the connection.
    fn frame(&mut self, frame: Frame<'_>, now: Instant) -> Result<(), End>;

    /// Whether the last frame may have taken a whole time slice by itself.
    fn was_expensive(&mut self) -> bool {
        false
    }

    /// Called after each batch of frames, even a failed one, for work that is done once per batch.
    fn batch_done(&mut self) {}
}

/// The reading half of a link, and the task that writes to it. Dropping it stops that task.
///
/// Its owner selects on [`Connection::readable`] and on timers of its own, then calls [`Connection::dispatch`] and
/// [`Connection::yield_now`].
#[derive(Debug)]
pub struct Connection {
    reader: LinkReader,
    /// `None` once the task's result was taken.
    writer: Option<AbortOnDropHandle<End>>,
    backlog: bool,
}

impl Connection {
    /// Spawns `writer`, which owns the sending half of the link.
    pub fn new(reader: LinkReader, writer: impl Future<Output = End> + Send + 'static) -> Self {
        Self { reader, writer: Some(AbortOnDropHandle::new(tokio::spawn(writer))), backlog: false }
    }

    /// The reading half of the link, for access to its activity counters and its buffer.
    pub const fn reader(&mut self) -> &mut LinkReader {
        &mut self.reader
    }

    /// Waits until a whole frame is buffered, or either direction has ended. Cancel safe.
    pub async fn readable(&mut self) -> Result<(), End> {
        let filled = match &mut self.writer {
            // Poll the writer first, so that its exit is noticed even if the peer never stops sending.
            Some(writer) => tokio::select! {
                biased;
                end = writer => {
                    self.writer = None;
                    return Err(end.unwrap_or(End::Broken(LinkError::ClosedHere)));
                }
                filled = self.reader.fill() => filled,
            },
            None => self.reader.fill().await,
        };
        if filled? == Fill::Frames { Ok(()) } else { Err(End::Eof) }
    }

    /// Whether the [`End`] from [`Connection::readable`] came from the writer. If so, frames may be left to read.
    pub const fn writer_ended(&self) -> bool {
        self.writer.is_none()
    }

    /// Passes buffered frames to `handler`, for one [`TIME_SLICE`] from `now` at most.
    pub fn dispatch(&mut self, handler: &mut impl Handler, now: Instant) -> Result<(), End> {
        let outcome = self.handle_frames(handler, now);
        handler.batch_done();
        outcome
    }

    fn handle_frames(&mut self, handler: &mut impl Handler, now: Instant) -> Result<(), End> {
        self.backlog = false;
        while !self.backlog {
            for _ in 0..FRAMES_PER_CHECK {
                let Some(frame) = self.reader.next_frame()? else { return Ok(()) };
                handler.frame(frame, now)?;
                if handler.was_expensive() {
                    break;
                }
            }
            self.backlog = clock::since(now) >= TIME_SLICE;
        }
        Ok(())
    }

    /// Whether the last [`Connection::dispatch`] used up its time slice.
    pub const fn has_backlog(&self) -> bool {
        self.backlog
    }

    /// Makes the next [`Connection::yield_now`] yield, after other work that may have taken a whole time slice.
    pub const fn end_slice(&mut self) {
        self.backlog = true;
    }

    /// Yields if the time slice or tokio's budget is used up, so that a busy peer does not starve other tasks.
    pub async fn yield_now(&mut self) {
        if std::mem::take(&mut self.backlog) {
            tokio::task::yield_now().await;
        } else {
            tokio::task::consume_budget().await;
        }
    }

    /// Handles frames until the peer ends its stream or `limit` has passed. If a frame ends the connection first, as a
    /// goodbye does, returns that [`End`].
    pub async fn read_to_end(&mut self, handler: &mut impl Handler, limit: Duration) -> Option<End> {
        let reading = async {
            while let Ok(Fill::Frames) = self.reader.fill().await {
                if let Err(end) = self.dispatch(handler, clock::now()) {
                    return Some(end);
                }
                self.yield_now().await;
            }
            None
        };
        timeout(limit, reading).await.ok().flatten()
    }

    /// Gives the writer up to `limit` to send its goodbye. When this returns, the writer has stopped.
    pub async fn close(&mut self, limit: Duration) {
        if let Some(mut writer) = self.writer.take()
            && timeout(limit, &mut writer).await.is_err()
        {
            writer.abort();
            let _aborted = writer.await;
        }
    }
}

/// Sleeps until `deadline`, or forever if there is none.
pub async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}
