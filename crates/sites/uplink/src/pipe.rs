//! Carries messages in order and once each over one connection after another.
//!
//! Messages are cut into *parts*, so that a large one delays nothing in another lane. Both ends count the parts. A new
//! connection starts with these counts, and repeats the parts that have not arrived.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::clocks::Clocks;
use crate::message::{Violation, decode, encode};
use crate::window::Window;

/// The largest message, with its head. But see [`Lane::max_message`].
pub const MAX_MESSAGE: usize = 2 << 20;

/// The largest frame.
pub const MAX_FRAME: usize = 16_000;

const LARGEST_PART: usize = MAX_FRAME - 16;

/// With smaller turns, the headers of call frames would take a noticeable part of the link.
const SMALLEST_TURN: usize = 4 << 10;

/// An acknowledgement follows after this many bytes, or after this delay.
const ACK_BYTES: usize = 2 << 10;
const ACK_DELAY: Duration = Duration::from_millis(200);

/// Every fourth part starts its search at another lane than the first, so that no lane starves.
const TURNS: [[Lane; 3]; 8] = {
    use Lane::{Control, Copies, Topics};
    let mut turns = [[Control, Topics, Copies]; 8];
    (turns[3], turns[7]) = ([Topics, Control, Copies], [Copies, Control, Topics]);
    turns
};

/// The messages of one lane keep their order. The lanes are listed by priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lane {
    /// Interest, results and calls.
    Control,
    /// Live messages and retained values.
    Topics,
    /// The pages of streams.
    Copies,
}

impl Lane {
    /// The largest message.
    pub const fn max_message(self) -> usize {
        match self {
            Self::Copies => MAX_MESSAGE + sinew_wire::MAX_STORED_PAYLOAD,
            Self::Control | Self::Topics => MAX_MESSAGE,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
enum Frame {
    /// The body is the next part of a lane's message, and with `true` its last.
    Part(Lane, bool),
    /// The number of parts received, and for how many milliseconds the last one has waited for this frame.
    Ack(u64, u32),
    Ping,
    Pong,
}

/// What a frame has brought.
#[derive(Debug, PartialEq, Eq)]
pub enum Received {
    /// A whole message.
    Message(Bytes),
    /// A part of one.
    Part,
    /// Only a sign of life.
    Sign,
}

#[derive(Debug)]
struct Unacknowledged {
    frame: Bytes,
    /// When it was written to this connection, and the bytes that were acknowledged by then.
    written: Option<(Instant, u64)>,
}

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Bytes>,
    bytes: usize,
    /// The start of a message that is arriving.
    arriving: Vec<u8>,
}

/// One end of a session. Its owner bounds what it queues, by [`Pipe::has_room`].
#[derive(Debug, Default)]
pub struct Pipe {
    /// The clocks of both ends.
    pub clocks: Clocks,
    lanes: [Queue; 3],
    turn: usize,
    unacknowledged: VecDeque<Unacknowledged>,
    /// How many of them this connection has got, and their bytes.
    written: (usize, usize),
    /// The parts that the other end has acknowledged, and their bytes.
    acknowledged: (u64, u64),
    window: Window,
    received: u64,
    /// The bytes to acknowledge, and when the first and the last of them came.
    owed: Option<(usize, Instant, Instant)>,
    wants_ping: bool,
    pinged: Option<Instant>,
    owes_pong: bool,
}

impl Pipe {
    /// Queues a message of at most [`Lane::max_message`] bytes.
    pub fn send(&mut self, lane: Lane, message: Bytes) {
        let queue = &mut self.lanes[lane as usize];
        queue.bytes += message.len();
        queue.messages.push_back(message);
    }

    /// Whether a message would soon be sent. Until then it should wait where it can still be dropped or overtaken.
    pub fn has_room(&self, lane: Lane) -> bool {
        self.queued(lane) < self.window.bytes / 4
    }

    /// How many bytes of one call's bulk data should be queued at a time, so that other calls can overtake the rest.
    pub fn turn(&self) -> usize {
        (self.window.bytes / 4).max(SMALLEST_TURN)
    }

    /// The bytes that wait in a lane.
    pub fn queued(&self, lane: Lane) -> usize {
        self.lanes[lane as usize].bytes
    }

    /// Whether the other end has acknowledged everything.
    pub fn is_empty(&self) -> bool {
        self.unacknowledged.is_empty() && self.lanes.iter().all(|queue| queue.messages.is_empty())
    }

    /// Whether the other end has acknowledged everything in one lane.
    pub fn has_delivered(&self, lane: Lane) -> bool {
        let is_in_lane =
            |part: &Unacknowledged| matches!(decode(&part.frame), Ok((Frame::Part(its, _), _)) if its == lane);
        self.queued(lane) == 0 && !self.unacknowledged.iter().any(is_in_lane)
    }

    /// Whether the other end owes an answer.
    pub const fn is_waiting(&self) -> bool {
        self.written.0 > 0 || self.pinged.is_some()
    }

    /// The number of parts received, for the greeting of the next connection.
    pub const fn received(&self) -> u64 {
        self.received
    }

    /// The mean time that an answer takes.
    pub const fn round_trip(&self) -> Option<Duration> {
        self.window.round_trip
    }

    /// Asks for a sign of life, unless an answer is owed anyway.
    pub const fn ping(&mut self) {
        self.wants_ping = !self.is_waiting();
    }

    /// Repeats the last acknowledgement, which the other end does not answer. So the transport's `round_trip`, unless it
    /// is zero for unknown, takes the place of a ping's.
    pub fn keep_alive(&mut self, round_trip: Duration, now: Instant) {
        self.window.round_trip = Some(round_trip).filter(|time| !time.is_zero()).or(self.window.round_trip);
        self.owed.get_or_insert((0, now, now));
        self.hurry();
    }

    /// Starts on a new connection, to an end that has `received` this many parts.
    pub fn resume(&mut self, received: u64) -> Result<(), Violation> {
        self.unacknowledged.iter_mut().for_each(|part| part.written = None);
        (self.written, self.window, self.owed, self.pinged, self.owes_pong) = Default::default();
        self.clocks.resume();
        self.acknowledge(received).map(drop)
    }

    /// When [`Pipe::next_frame`] will have an acknowledgement.
    pub fn due(&self) -> Option<Instant> {
        self.owed.map(|(_, first, _)| first + ACK_DELAY)
    }

    /// Acknowledges at once what has been received.
    pub fn hurry(&mut self) {
        self.owed.iter_mut().for_each(|(bytes, ..)| *bytes = ACK_BYTES.max(*bytes));
    }

    /// The next frame to write, if there is one and the window allows it.
    pub fn next_frame(&mut self, now: Instant) -> Option<Bytes> {
        // An end that only sends has nothing to acknowledge, so it repeats an acknowledgement to carry its clock.
        if !self.owes_pong && self.clocks.must_answer(self.lanes.iter().any(|queue| queue.bytes > 0)) {
            self.keep_alive(Duration::ZERO, now);
        }

        if let Some((.., last)) =
            self.owed.take_if(|(bytes, first, _)| *bytes >= ACK_BYTES || *first + ACK_DELAY <= now)
        {
            return Some(encode(&Frame::Ack(self.received, (now - last).as_millis() as u32), &self.clocks.write()));
        } else if std::mem::take(&mut self.owes_pong) {
            return Some(encode(&Frame::Pong, &self.clocks.write()));
        } else if std::mem::take(&mut self.wants_ping) {
            self.pinged = Some(now);
            return Some(encode(&Frame::Ping, &self.clocks.write()));
        } else if self.written.1 >= self.window.bytes {
            return None;
        }
        if self.written.0 == self.unacknowledged.len() {
            let frame = self.cut()?;
            self.unacknowledged.push_back(Unacknowledged { frame, written: None });
        }
        let part = &mut self.unacknowledged[self.written.0];
        part.written = Some((now, self.acknowledged.1));
        self.written = (self.written.0 + 1, self.written.1 + part.frame.len());
        Some(part.frame.clone())
    }

    fn cut(&mut self) -> Option<Bytes> {
        let lane = TURNS[self.turn].into_iter().find(|lane| self.queued(*lane) > 0)?;
        self.turn = (self.turn + 1) % TURNS.len();
        let queue = &mut self.lanes[lane as usize];
        let message = queue.messages.front_mut()?;
        let part = message.split_to(message.len().min(LARGEST_PART).min(self.window.bytes / 4));
        let is_last = message.is_empty();
        if is_last {
            queue.messages.pop_front();
        }
        queue.bytes -= part.len();
        Some(encode(&Frame::Part(lane, is_last), &part))
    }

    /// Takes a frame that has arrived.
    pub fn receive(&mut self, frame: &Bytes, now: Instant) -> Result<Received, Violation> {
        let (head, body) = decode(frame)?;
        self.clocks.received_bytes += frame.len() as u64;
        if !matches!(head, Frame::Part(..)) {
            self.clocks.read(&body);
        }

        match (head, body) {
            (Frame::Part(lane, is_last), part) => {
                self.received += 1;
                let (bytes, first, _) = self.owed.unwrap_or((0, now, now));
                self.owed = Some((bytes + frame.len(), first, now));
                let arriving = &mut self.lanes[lane as usize].arriving;
                if is_last && arriving.is_empty() {
                    return Ok(Received::Message(part));
                } else if arriving.len() + part.len() > lane.max_message() {
                    return Err(Violation::new("a message is too large"));
                }
                arriving.extend_from_slice(&part);
                return Ok(if is_last { Received::Message(std::mem::take(arriving).into()) } else { Received::Part });
            }
            (Frame::Ack(received, held_ms), _) => {
                if let Some((at, before)) = self.acknowledge(received)? {
                    let took = (now - at).saturating_sub(Duration::from_millis(held_ms.into()));
                    self.window.measured(took, self.acknowledged.1 - before);
                }
            }
            (Frame::Ping, _) => self.owes_pong = true,
            (Frame::Pong, _) => {
                self.window.round_trip = self.pinged.take().map(|at| now - at).or(self.window.round_trip)
            }
        }
        Ok(Received::Sign)
    }

    /// Returns when the last of these parts was written, if that was to this connection.
    fn acknowledge(&mut self, received: u64) -> Result<Option<(Instant, u64)>, Violation> {
        let parts =
            received.checked_sub(self.acknowledged.0).filter(|parts| *parts <= self.unacknowledged.len() as u64);
        let parts = parts.ok_or_else(|| Violation::new("it counts parts that were not sent"))?;
        let mut last = None;
        for Unacknowledged { frame, written } in self.unacknowledged.drain(..parts as usize) {
            self.acknowledged = (self.acknowledged.0 + 1, self.acknowledged.1 + frame.len() as u64);
            if written.is_some() {
                self.written = (self.written.0 - 1, self.written.1 - frame.len());
            }
            last = written;
        }
        Ok(last)
    }
}
