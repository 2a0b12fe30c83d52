//! The byte streams between machines. Like TCP they keep the order, stall during a partition, and can be reset.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::dice::Dice;
use super::trace;

/// With this many unread bytes, a writer waits.
const WINDOW: usize = 256 << 10;

#[derive(Debug, Default)]
pub(super) struct Wires {
    /// Machines on different sides hear nothing of each other. The default side is 0.
    pub(super) sides: BTreeMap<usize, usize>,
    /// Nothing passes from the first machine to the second, but gossip finds another way.
    pub(super) stalled: BTreeSet<(usize, usize)>,
    /// A pipe is removed when its reader is dropped.
    pipes: BTreeMap<u64, Pipe>,
    /// The pipes with something on its way.
    busy: BTreeSet<u64>,
    last_id: u64,
}

#[derive(Debug, Default)]
struct Pipe {
    from: usize,
    to: usize,
    /// Each piece with the time at which it was written. An empty one ends the stream.
    in_flight: VecDeque<(Duration, Bytes)>,
    arrived: BytesMut,
    unread: usize,
    has_ended: bool,
    /// The writer has died without a word.
    is_mute: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

impl Wires {
    pub(super) fn are_apart(&self, a: usize, b: usize) -> bool {
        self.sides.get(&a).unwrap_or(&0) != self.sides.get(&b).unwrap_or(&0)
    }

    /// Delivers what is due. Call it between two rounds of turns.
    pub(super) fn deliver(&mut self, dice: &Dice, delay_ms: u64) {
        for id in std::mem::take(&mut self.busy) {
            let Some(&Pipe { from, to, .. }) = self.pipes.get(&id) else { continue };
            let is_open = !self.are_apart(from, to) && !self.stalled.contains(&(from, to));
            let pipe = self.pipes.get_mut(&id).unwrap();

            while is_open
                && pipe.in_flight.front().is_some_and(|(sent, _)| *sent + dice.millis(0..delay_ms) <= trace::now())
                && let Some((_, piece)) = pipe.in_flight.pop_front()
            {
                trace::record((id, &piece));
                pipe.has_ended |= piece.is_empty();
                pipe.arrived.extend_from_slice(&piece);
                wake(&mut pipe.reader);
            }

            if !pipe.in_flight.is_empty() {
                self.busy.insert(id);
            }
        }
    }

    /// Breaks the connections of a machine, and loses what is on its way.
    pub(super) fn reset(&mut self, machine: usize) {
        for pipe in self.pipes.values_mut().filter(|pipe| pipe.from == machine || pipe.to == machine) {
            pipe.in_flight.clear();
            pipe.is_mute = true;
            pipe.has_ended = true;
            wake(&mut pipe.reader);
        }
    }

    /// Keeps the others from learning that the connections of a machine end.
    pub(super) fn mute(&mut self, machine: usize) {
        self.pipes.values_mut().filter(|pipe| pipe.from == machine).for_each(|pipe| pipe.is_mute = true);
    }

    fn send(&mut self, id: u64, piece: &[u8]) {
        if let Some(pipe) = self.pipes.get_mut(&id).filter(|pipe| !pipe.is_mute) {
            pipe.unread += piece.len();
            pipe.in_flight.push_back((trace::now(), Bytes::copy_from_slice(piece)));
            self.busy.insert(id);
        }
    }
}

pub(super) struct Sender(Arc<Mutex<Wires>>, u64);

pub(super) struct Receiver(Arc<Mutex<Wires>>, u64);

pub(super) fn pipe(shared: &Arc<Mutex<Wires>>, from: usize, to: usize) -> (Sender, Receiver) {
    let wires = &mut *shared.lock();
    wires.last_id += 1;
    wires.pipes.insert(wires.last_id, Pipe { from, to, ..Pipe::default() });
    (Sender(Arc::clone(shared), wires.last_id), Receiver(Arc::clone(shared), wires.last_id))
}

impl AsyncWrite for Sender {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut wires = self.0.lock();
        if let Some(pipe) = wires.pipes.get_mut(&self.1).filter(|pipe| pipe.unread >= WINDOW) {
            pipe.writer = Some(context.waker().clone());
            return Poll::Pending;
        }

        let piece = &bytes[..bytes.len().min(WINDOW / 4)];
        if !piece.is_empty() {
            wires.send(self.1, piece);
        }
        Poll::Ready(Ok(piece.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().send(self.1, &[]);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.0.lock().send(self.1, &[]);
    }
}

impl AsyncRead for Receiver {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, room: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut wires = self.0.lock();
        let pipe = wires.pipes.get_mut(&self.1).unwrap();
        if pipe.arrived.is_empty() && !pipe.has_ended {
            pipe.reader = Some(context.waker().clone());
            return Poll::Pending;
        }

        let count = pipe.arrived.len().min(room.remaining());
        room.put_slice(&pipe.arrived.split_to(count));
        pipe.unread -= count;
        wake(&mut pipe.writer);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.0.lock().pipes.remove(&self.1);
    }
}
