//! Moves the frames of a session's pipe over one connection, and notices when that is dead.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use sinew_connection::clock::Stamp;
use sinew_connection::{Channel, ChannelReceiver, ChannelSender, End};
use sinew_link::Signs;
use sinew_uplink::{Liveness, MAX_FRAME, Pipe, Side, Verdict};

use crate::status::Counters;

/// The most bytes in one write.
const WRITE_BYTES: usize = 256 << 10;

pub(crate) struct Connection {
    receiver: ChannelReceiver,
    /// It is in `writing` during a write.
    sender: Option<ChannelSender>,
    writing: Option<BoxFuture<'static, (ChannelSender, Result<(), End>)>>,
    signs: Signs,
    pub(crate) liveness: Liveness,
}

impl Connection {
    pub(crate) fn new(Channel { sender, mut receiver, .. }: Channel, is_leaf: bool) -> Self {
        receiver.reader().stop_keep_alive();
        let signs = receiver.signs();
        let side = match signs.received() {
            _ if !is_leaf => Side::Hub,
            Some(_) => Side::QuicLeaf,
            None => Side::Leaf,
        };
        let liveness = Liveness::new(side, Instant::now());
        Self { receiver, sender: Some(sender), writing: None, signs, liveness }
    }

    /// Starts a write if it can. Returns when to call this again, at the latest.
    pub(crate) fn flush(&mut self, pipe: &mut Pipe, counters: &Counters, now: Instant) -> Result<Instant, End> {
        self.write(pipe, counters, now);
        let round_trip = pipe.round_trip().unwrap_or_default().max(self.signs.round_trip());
        let is_waiting = pipe.is_waiting() || self.liveness.is_waiting() || self.sender.is_none();
        let signs = is_waiting.then(|| self.signs.total());
        match self.liveness.check(signs, round_trip, now) {
            Verdict::Wait(until) => {
                Ok(pipe.due().filter(|_| self.sender.is_some()).map_or(until, |due| due.min(until)))
            }
            Verdict::Dead(silence) => Err(End::Silent(silence)),
            Verdict::Ping => {
                self.receiver.reader().shrink();
                pipe.ping();
                Ok(now)
            }
            Verdict::KeepAlive => {
                pipe.keep_alive(self.signs.round_trip(), now);
                Ok(now)
            }
        }
    }

    fn write(&mut self, pipe: &mut Pipe, counters: &Counters, now: Instant) {
        let (Some(sender), mut bytes) = (&mut self.sender, 0) else { return };
        pipe.clocks.now = Some(Stamp::at(now).0);
        while bytes < WRITE_BYTES
            && let Some(frame) = pipe.next_frame(now)
        {
            bytes += frame.len();
            sender.queue(frame);
        }
        if let Some(mut sender) = self.sender.take_if(|_| bytes > 0) {
            counters.sent_bytes.inc_by(bytes as u64);
            let write = async move {
                let written = sender.flush().await;
                (sender, written)
            };
            self.writing = Some(write.boxed());
        }
    }

    pub(crate) const fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Waits for a frame, or for the end of a write. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, End> {
        let Some(writing) = &mut self.writing else { return self.receiver.recv(MAX_FRAME).await.map(Some) };
        tokio::select! {
            biased;
            (sender, written) = writing => {
                (self.sender, self.writing) = (Some(sender), None);
                written.map(|()| None)
            }
            frame = self.receiver.recv(MAX_FRAME) => frame.map(Some),
        }
    }

    /// Gives the last frames time to arrive.
    pub(crate) async fn close(self) {
        if let Some(sender) = self.sender {
            let _peer_gone = tokio::time::timeout(Duration::from_secs(1), sender.finish()).await;
        }
    }
}
