//! The sending half of a link whose frames come from an outbox and, where they belong to calls, from a lane.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use sinew_link::{LinkError, LinkWriter};
use sinew_wire::call::{Reply, Status};
use sinew_wire::{HEADER_LEN, Refusal};

use crate::call_queue::CallQueue;
use crate::outgoing::{Next, Outgoing, WriteBatch};

/// About how much of each of the two goes out with one write. Large enough that system calls don't count, small enough
/// that a control frame is not kept waiting, nor calls by messages, nor messages by calls.
const WRITE_BYTES: usize = 256 << 10;

/// How long a writer works before other tasks have their turn. tokio's budget counts writes, and one of thousands of small
/// frames takes a millisecond.
const STRETCH: Duration = Duration::from_millis(5);

/// What a writer tells of its work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wrote {
    /// So much was handed to the transport.
    Sent {
        /// All bytes.
        bytes: usize,
        /// Those of calls.
        calls: usize,
    },
    /// Calls wait behind the [guard](CallQueue::guard) of the lane: the peer is to be asked whether it is there.
    Held,
}

/// Writes what stands in an outbox and in a lane until the outbox is closed, then the goodbye and the end of the
/// stream. Serves sessions of clients as well as links between nodes: what they have in common are these two.
///
/// `wrote` hears of all that goes out, and of what has to wait.
///
/// Returns the reason of the goodbye. Waits as long as the transport pushes back: whoever needs it to end drops it.
pub async fn write(
    mut link: LinkWriter,
    outbox: Arc<Outgoing>,
    lane: Arc<CallQueue>,
    mut wrote: impl FnMut(Wrote) + Send,
) -> Result<Refusal, LinkError> {
    let mut batch = WriteBatch::default();
    let mut calls: Vec<Bytes> = Vec::new();
    // Told once, for as long as it lasts.
    let mut held = false;
    let mut busy_since = None;
    loop {
        let now = Instant::now();
        if now.saturating_duration_since(*busy_since.get_or_insert(now)) >= STRETCH {
            busy_since = None;
            tokio::task::yield_now().await;
            continue;
        }
        let next = outbox.collect(now, &mut batch, WRITE_BYTES);
        if let Next::Finish(reason) = next {
            // The goodbye is the last word: all that waits goes before it.
            let of_calls = lane.collect(&mut calls, usize::MAX);
            let bytes = batch.bytes() + of_calls;
            calls.append(&mut batch.chunks);
            // Told before: a peer that hangs up at the goodbye makes an error of an end at which all has arrived.
            wrote(Wrote::Sent { bytes, calls: of_calls });
            link.finish(calls).await?;
            return Ok(reason);
        }
        let of_calls = lane.collect(&mut calls, WRITE_BYTES);
        let bytes = batch.bytes() + of_calls;
        held &= of_calls == 0;
        batch.chunks.append(&mut calls);
        if bytes > 0 {
            link.send(&mut batch.chunks).await?;
            wrote(Wrote::Sent { bytes, calls: of_calls });
            tokio::task::consume_budget().await;
        } else if !held && lane.is_held() {
            held = true;
            wrote(Wrote::Held);
        } else {
            busy_since = None;
            batch.release();
            calls = Vec::new();
            tokio::select! {
                () = outbox.woken() => {}
                // The peer was heard; if that is too long ago by now, it is to be asked again.
                () = lane.woken() => held = false,
            }
        }
    }
}

/// Replies to calls whose requests were thrown away before they were written ([`CallQueue::close`]): the certainty that they
/// were not executed, in the form in which a peer would say so.
pub fn not_sent(calls: Vec<u64>, mut reply: impl FnMut(&[u8])) {
    let mut frame = BytesMut::new();
    for call in calls {
        frame.clear();
        Reply::failure(call, Status::NotSent, "the link was lost before").encode(&mut frame);
        reply(&frame[HEADER_LEN..]);
    }
}

#[cfg(test)]
mod tests {
    use sinew_link::{Link, LinkConfig, Transport};
    use sinew_wire::PeerId;
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_peer_whose_answer_was_noticed_late_is_asked_again() {
        let (read, write) = tokio::io::split(tokio::io::duplex(1 << 10).0);
        let (peer, config) = (PeerId::from_public_key([1; 32]), LinkConfig::default());
        let (_reader, link) = Link::over(peer, Transport::Overlay, String::new(), read, write, &config).split();
        let lane = CallQueue::new(1 << 10);
        // Whenever the writer looks, the peer was heard too long ago.
        lane.guard(Duration::ZERO);
        lane.push_always(|out| sinew_wire::call::encode_cancel(1, out));
        let (tell, mut told) = mpsc::channel(10);
        let tell = move |wrote| tell.try_send(wrote).expect("has room");
        tokio::spawn(super::write(link, Arc::default(), Arc::clone(&lane), tell));
        for _ in 0..3 {
            let asks = tokio::time::timeout(Duration::from_secs(10), told.recv()).await;
            assert_eq!(asks, Ok(Some(Wrote::Held)));
            lane.heard(Instant::now());
        }
    }
}
