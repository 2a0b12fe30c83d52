//! The writing task of a node's connection.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use sinew_link::LinkWriter;
use sinew_wire::call::{Reply, Status};
use sinew_wire::{HEADER_LEN, Limit, Refusal};

use crate::call_queue::CallQueue;
use crate::clock;
use crate::end::End;
use crate::outgoing::{Next, Outgoing, WriteBatch};
use crate::pace::Pace;

/// About how many bytes each queue adds to one write. Large enough to make system calls cheap, and small enough that
/// control frames, calls and messages don't delay each other.
const WRITE_BYTES: usize = 256 << 10;

/// How long a writer works before it yields. tokio's budget is not enough: it counts writes, and a single write of
/// thousands of small frames takes a millisecond.
const WRITE_SLICE: Duration = Duration::from_millis(5);

/// What a writer reports to its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wrote {
    /// Bytes are about to be passed to the transport, which may push back for any time.
    Begun,
    /// Bytes were passed to the transport.
    Sent {
        /// All bytes.
        bytes: usize,
        /// The part of them that belongs to calls.
        calls: usize,
    },
    /// Calls are held back by [`CallQueue::guard`]. The peer has to be pinged.
    Held,
}

/// Empties both queues into the link until `outgoing` is closed, then sends the goodbye and ends the stream.
///
/// Blocks for as long as the transport pushes back. Drop the future to stop it.
pub fn write(
    link: LinkWriter,
    outgoing: Arc<Outgoing>,
    calls: Arc<CallQueue>,
    wrote: impl FnMut(Wrote) + Send,
) -> impl Future<Output = End> + Send {
    write_paced(link, outgoing, calls, None, wrote)
}

/// As [`write()`], but messages and calls also wait for `pace`. Control frames never do.
pub async fn write_paced(
    mut link: LinkWriter,
    outgoing: Arc<Outgoing>,
    calls: Arc<CallQueue>,
    pace: Option<Arc<Pace>>,
    mut wrote: impl FnMut(Wrote) + Send,
) -> End {
    let mut batch = WriteBatch::default();
    let mut call_chunks: Vec<Bytes> = Vec::new();
    // Whether `Wrote::Held` was reported for the calls that are held back now.
    let mut held = false;
    let mut busy_since = None;
    loop {
        let now = clock::now();
        if now.saturating_duration_since(*busy_since.get_or_insert(now)) >= WRITE_SLICE {
            busy_since = None;
            tokio::task::yield_now().await;
            continue;
        }
        let (room, capacity) = pace.as_ref().map_or((WRITE_BYTES, None), |pace| pace.room(now));
        let room = room.min(WRITE_BYTES);
        batch.capacity = capacity;
        let next = outgoing.collect(now, &mut batch, room);
        if let Next::Finish(reason) = next {
            // The goodbye must be the last frame, so queued calls go first.
            let collected = std::iter::repeat_with(|| calls.collect(&mut call_chunks, usize::MAX));
            let call_bytes: usize = collected.take_while(|bytes| *bytes > 0).sum();
            let bytes = batch.bytes() + call_bytes;
            call_chunks.append(&mut batch.chunks);
            // Reported first: if the peer hangs up on the goodbye, `finish` fails although everything arrived.
            wrote(Wrote::Sent { bytes, calls: call_bytes });
            return link.finish(call_chunks).await.map_or_else(End::Broken, |()| End::Closed(reason));
        }
        let (mut call_bytes, has_bulk) = calls.collect_turn(&mut call_chunks, room, link.turn());
        // Beside a flood of messages, calls get as much of the link as the messages do.
        while has_bulk
            && call_bytes < batch.bytes().min(room)
            && let (more @ 1.., _) = calls.collect_turn(&mut call_chunks, room - call_bytes, link.turn())
        {
            call_bytes += more;
        }
        let bytes = batch.bytes() + call_bytes;
        held &= call_bytes == 0;
        batch.chunks.append(&mut call_chunks);
        if bytes > 0 {
            if let Some(pace) = &pace {
                pace.add_markers(&mut batch.chunks, bytes, now);
            }
            wrote(Wrote::Begun);
            if let Err(error) = link.send_frames(&mut batch.chunks, has_bulk).await {
                return End::Broken(error);
            }
            wrote(Wrote::Sent { bytes, calls: call_bytes });
            tokio::task::consume_budget().await;
        } else if batch.must_yield {
            tokio::task::yield_now().await;
        } else if !held && calls.is_held() {
            held = true;
            wrote(Wrote::Held);
        } else {
            busy_since = None;
            batch.release();
            call_chunks = Vec::new();
            tokio::select! {
                () = outgoing.woken() => {}
                // The peer has answered. If the guard has expired again since, it needs another ping.
                () = calls.woken() => held = false,
            }
        }
    }
}

/// Why the connection has to end, if one of its queues has overflowed or was closed. The reading task checks this,
/// because the writer is blocked in a write when the peer does not read.
pub fn overflow(outgoing: &Outgoing, calls: &CallQueue) -> Option<Refusal> {
    let full = || Refusal::Limit { limit: Limit::CallQueue, allowed: calls.max() as u64 };
    outgoing.closing().or_else(|| calls.stuck().then(full))
}

/// Produces a `NotSent` reply, as the peer would, for each call that [`CallQueue::close`] has discarded.
pub fn not_sent(calls: Vec<u64>, mut reply: impl FnMut(&[u8])) {
    let mut frame = BytesMut::new();
    for call in calls {
        frame.clear();
        Reply::failure(call, Status::NotSent, "the link was lost before the call was sent").encode(&mut frame);
        reply(&frame[HEADER_LEN..]);
    }
}

#[cfg(test)]
mod tests {
    use sinew_link::{Link, LinkConfig, Transport};
    use sinew_wire::PeerId;
    use sinew_wire::call::{CallFrame, Data, DataFlags, MAX_CHUNK};
    use tokio::io::AsyncReadExt;
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_keystroke_overtakes_the_first_burst_of_six_downloads() {
        let (near, mut far) = tokio::io::duplex(4 << 10);
        let (read, write) = tokio::io::split(near);
        let peer = PeerId::from_public_key([1; 32]);
        let link = Link::over(peer, Transport::Overlay, String::new(), read, write, &LinkConfig::default());

        let calls = CallQueue::new(4 << 20);
        calls.allow_backlog(Arc::new(sinew_core::Budget::new(1 << 30)), 1 << 30);
        tokio::spawn(super::write(link.split().1, Arc::default(), Arc::clone(&calls), |_| {}));
        tokio::task::yield_now().await;

        let send = |call, body: &[u8]| {
            let data = Data { call, flags: DataFlags::END_ITEM, body: &[] };
            calls.send_data(&data, body.into(), false).expect("has room");
        };
        (0..24).for_each(|frame| send(frame % 6, &vec![0; MAX_CHUNK]));
        tokio::task::yield_now().await;
        send(7, b"x");

        let mut ahead = 0;
        loop {
            let mut header = [0; HEADER_LEN];
            far.read_exact(&mut header).await.expect("reads");
            let mut frame = vec![0; u32::from_le_bytes(*header.first_chunk().expect("has a length")) as usize];
            far.read_exact(&mut frame).await.expect("reads");
            if CallFrame::decode(&frame).expect("is valid").call() == 7 {
                break;
            }
            ahead += frame.len();
        }
        assert!(ahead < MAX_CHUNK, "{ahead}");
    }

    #[tokio::test]
    async fn a_peer_is_pinged_again_if_the_guard_expires_after_its_answer() {
        let (read, write) = tokio::io::split(tokio::io::duplex(1 << 10).0);
        let (peer, config) = (PeerId::from_public_key([1; 32]), LinkConfig::default());
        let (_reader, link) = Link::over(peer, Transport::Overlay, String::new(), read, write, &config).split();
        let calls = CallQueue::new(1 << 10);
        // With a guard of zero, the writer always finds that the peer has been silent for too long.
        calls.guard(Duration::ZERO);
        calls.send_request(&crate::call_queue::tests::request(1), Bytes::new().into()).expect("has room");
        let (tell, mut told) = mpsc::channel(10);
        let tell = move |wrote| tell.try_send(wrote).expect("has room");
        tokio::spawn(super::write(link, Arc::default(), Arc::clone(&calls), tell));
        for _ in 0..3 {
            let asks = tokio::time::timeout(Duration::from_secs(10), told.recv()).await;
            assert_eq!(asks, Ok(Some(Wrote::Held)));
            calls.heard(clock::now());
        }
    }
}
