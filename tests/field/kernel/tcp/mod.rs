//! One end of a TCP connection. The real kernel's TCP would run its timers in real time.
//!
//! It has the handshake, also from both ends at once, delayed acknowledgements, retransmission, flow and congestion
//! control, keep-alives and resets. It lacks selective acknowledgements, so it recovers more slowly than Linux does.

mod congestion;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use self::congestion::Congestion;
use super::{Errno, Outcome};
use crate::network::packet::{MTU, Segment, SegmentKind, TCP_HEADERS};

const MSS: u64 = (MTU - TCP_HEADERS) as u64;

/// The size of the buffer in each direction.
const BUFFER: usize = 1 << 20;

/// The bits of a sequence number below the connection's number. So a segment of an earlier connection never fits.
const SEQUENCE_BITS: u32 = 32;

const ACK_DELAY: Duration = Duration::from_millis(40);
const HANDSHAKE_RETRIES: u32 = 6;
const DATA_RETRIES: u32 = 15;

/// How long a connection stays after its program has closed it.
const ABANDONED_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub(super) struct KeepAlive {
    pub(super) idle: Duration,
    pub(super) interval: Duration,
    pub(super) probes: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Opening,
    Open,
    Closed,
}

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) keep_alive: Option<KeepAlive>,
    pub(super) most_unsent: usize,
    pub(super) error: Option<Errno>,
    state: State,
    abandoned_at: Option<Duration>,
    outgoing: Vec<Segment>,

    /// The bytes from `acknowledged` on.
    sending: VecDeque<u8>,
    /// The sequence number of the FIN, once the program has finished.
    end: Option<u64>,
    is_finishing: bool,
    acknowledged: u64,
    next: u64,
    highest: u64,
    peer_window: u64,
    congestion: Congestion,
    duplicates: u32,
    /// The sequence number up to which losses are being repaired.
    repairing: Option<u64>,
    /// A segment whose round trip is being measured: its end, and when it was sent.
    timed: Option<(u64, Duration)>,
    retransmit_at: Option<Duration>,

    /// The next sequence number of the peer, once its SYN has come.
    expected: Option<u64>,
    received: VecDeque<u8>,
    early: BTreeMap<u64, Segment>,
    has_peer_finished: bool,
    acknowledge_at: Option<Duration>,
    last_heard: Duration,
    probes: u32,
}

/// The answer to a segment that belongs to no connection.
pub(super) fn reset_for(segment: &Segment) -> Option<Segment> {
    (segment.kind != SegmentKind::Reset).then(|| Segment {
        kind: SegmentKind::Reset,
        sequence: 0,
        acknowledged: Some(segment.sequence),
        window: 0,
        data: Vec::new(),
    })
}

const fn is_same_connection(one: u64, other: u64) -> bool {
    one >> SEQUENCE_BITS == other >> SEQUENCE_BITS
}

impl Connection {
    /// No two connections may have the same number.
    pub(super) const fn new(number: u64, now: Duration) -> Self {
        let first = number << SEQUENCE_BITS;
        Self {
            keep_alive: None,
            most_unsent: BUFFER,
            error: None,
            state: State::Opening,
            abandoned_at: None,
            outgoing: Vec::new(),
            sending: VecDeque::new(),
            end: None,
            is_finishing: false,
            acknowledged: first,
            next: first,
            highest: first,
            peer_window: BUFFER as u64,
            congestion: Congestion::new(),
            duplicates: 0,
            repairing: None,
            timed: None,
            retransmit_at: None,
            expected: None,
            received: VecDeque::new(),
            early: BTreeMap::new(),
            has_peer_finished: false,
            acknowledge_at: None,
            last_heard: now,
            probes: 0,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.state == State::Open
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state == State::Closed
    }

    pub(super) const fn is_abandoned(&self) -> bool {
        self.abandoned_at.is_some()
    }

    pub(super) const fn has_peer_finished(&self) -> bool {
        self.has_peer_finished
    }

    pub(super) fn unread(&self) -> usize {
        self.received.len()
    }

    pub(super) fn has_room(&self) -> bool {
        let unsent = self.sending.len().saturating_sub((self.highest - self.acknowledged) as usize);
        self.is_open() && self.sending.len() < BUFFER && unsent < self.most_unsent
    }

    pub(super) fn write(&mut self, data: &[u8]) -> Outcome<usize> {
        if self.is_closed() || self.is_finishing {
            return Err(self.error.take().unwrap_or(libc::EPIPE));
        }
        if !self.has_room() {
            return Err(libc::EAGAIN);
        }

        let count = data.len().min(BUFFER - self.sending.len()).min(self.most_unsent.max(MSS as usize));
        self.sending.extend(&data[..count]);
        Ok(count)
    }

    pub(super) fn read(&mut self, room: usize, peeks: bool, now: Duration) -> Outcome<Vec<u8>> {
        if self.received.is_empty() && !self.has_peer_finished {
            let nothing = if self.is_closed() { Ok(Vec::new()) } else { Err(libc::EAGAIN) };
            return self.error.take().map_or(nothing, Err);
        }

        let data = copy(&self.received, 0, room.min(self.received.len()));
        if !peeks {
            if self.window() < BUFFER as u64 / 2 {
                self.acknowledge_at = Some(now);
            }
            self.received.drain(..data.len());
        }
        Ok(data)
    }

    pub(super) const fn finish(&mut self) {
        self.is_finishing = true;
    }

    /// The program has closed its socket. Unread data resets the connection.
    pub(super) fn abandon(&mut self, resets: bool, now: Duration) {
        self.abandoned_at = Some(now);
        self.is_finishing = true;

        if resets || !self.received.is_empty() || !self.is_open() {
            self.reset();
        }
    }

    pub(super) fn receive(&mut self, segment: &Segment, now: Duration) {
        let answers_this = segment.acknowledged.is_none_or(|number| is_same_connection(number, self.acknowledged));
        let is_from_peer = self.expected.is_none_or(|number| is_same_connection(number, segment.sequence));

        match segment.kind {
            SegmentKind::Reset if answers_this => {
                return self.fail(if self.is_open() { libc::ECONNRESET } else { libc::ECONNREFUSED });
            }
            _ if !answers_this => return self.outgoing.extend(reset_for(segment)),
            // The peer has begun anew. It will answer the acknowledgement with a reset.
            _ if !is_from_peer => return self.acknowledge_at = Some(now),
            SegmentKind::Syn => {
                self.expected.get_or_insert(segment.sequence + 1);
                self.acknowledge_at = Some(now);
            }
            _ if self.expected.is_none() => return,
            _ => self.take_data(segment, now),
        }

        self.last_heard = now;
        self.probes = 0;
        if let Some(number) = segment.acknowledged.filter(|_| !self.is_closed()) {
            self.take_acknowledgement(number, segment, now);
        }
    }

    /// Runs the timers, and returns the segments to send.
    pub(super) fn poll(&mut self, now: Duration) -> Vec<Segment> {
        let is_due = |time: Option<Duration>| time.is_some_and(|time| time <= now);

        if is_due(self.abandoned_at.map(|time| time + ABANDONED_TIMEOUT)) {
            self.reset();
        }
        if !self.is_closed() && is_due(self.retransmit_at) {
            self.time_out(now);
        }
        if is_due(self.probe_at()) {
            self.probe();
        }

        match self.state {
            State::Opening if self.next == self.acknowledged || is_due(self.acknowledge_at) => self.send_first(now),
            State::Open => self.send_data(now),
            _ => {}
        }

        if self.is_open() && is_due(self.acknowledge_at) {
            self.emit(SegmentKind::Plain, self.next, Vec::new());
        }
        if self.has_peer_finished && self.end.is_some_and(|end| self.acknowledged > end) {
            self.state = State::Closed;
        }
        std::mem::take(&mut self.outgoing)
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        let give_up_at = self.abandoned_at.map(|time| time + ABANDONED_TIMEOUT);
        let timers = [self.retransmit_at, self.acknowledge_at, self.probe_at(), give_up_at];
        timers.into_iter().flatten().min().filter(|_| !self.is_closed())
    }

    fn take_data(&mut self, segment: &Segment, now: Duration) {
        let mut expected = self.expected.expect("the peer's SYN has come");
        let is_empty = segment.data.is_empty() && segment.kind == SegmentKind::Plain;
        if is_empty && segment.sequence >= expected {
            return;
        }
        if self.is_abandoned() && !segment.data.is_empty() {
            return self.reset();
        }

        // Every second segment is acknowledged at once, and so is anything unusual.
        let is_usual = segment.sequence == expected && segment.kind == SegmentKind::Plain && self.early.is_empty();
        self.acknowledge_at = Some(if is_usual && self.acknowledge_at.is_none() { now + ACK_DELAY } else { now });
        if segment.data.len() as u64 > self.window() {
            return;
        }

        self.early.insert(segment.sequence, segment.clone());
        while let Some(first) = self.early.first_entry().filter(|first| *first.key() <= expected) {
            let first = first.remove();
            let Some(new) = first.data.get((expected - first.sequence) as usize..) else { continue };

            self.received.extend(new);
            self.has_peer_finished |= first.kind == SegmentKind::Fin;
            expected += new.len() as u64 + u64::from(first.kind == SegmentKind::Fin);
        }
        self.expected = Some(expected);
    }

    fn take_acknowledgement(&mut self, number: u64, segment: &Segment, now: Duration) {
        let in_flight = self.next - self.acknowledged;
        let is_same_window = std::mem::replace(&mut self.peer_window, segment.window) == segment.window;
        if segment.window < MSS {
            // A peer that answers is alive, however long its program does not read.
            self.congestion.timeouts = self.congestion.timeouts.min(DATA_RETRIES - 1);
        }

        if number <= self.acknowledged {
            let is_duplicate = in_flight > 0 && is_same_window && segment.data.is_empty() && self.is_open();
            self.duplicates += u32::from(is_duplicate);
            if self.duplicates == 3 && self.repairing.is_none() {
                self.repairing = Some(self.highest);
                self.congestion.halve(in_flight);
                self.send_first(now);
            }
            return;
        }

        let progress = number - self.acknowledged;
        self.sending.drain(..self.sending.len().min(progress as usize));
        self.state = State::Open;
        self.acknowledged = number;
        self.next = self.next.max(number);
        self.duplicates = 0;
        self.congestion.timeouts = 0;
        if let Some((_, sent)) = self.timed.take_if(|(end, _)| number >= *end) {
            self.congestion.measure(now - sent);
        }

        self.retransmit_at = (number < self.highest).then(|| now + self.congestion.timeout());
        self.repairing.take_if(|end| number >= *end);
        match self.repairing {
            Some(_) => self.send_first(now),
            None => self.congestion.grow(progress, in_flight),
        }
    }

    fn send_data(&mut self, now: Duration) {
        let data_end = self.acknowledged + self.sending.len() as u64;
        if self.is_finishing {
            self.end.get_or_insert(data_end);
        }

        let limit = self.acknowledged + self.congestion.window.min(self.peer_window);
        while self.next < self.end.map_or(data_end, |end| end + 1) {
            if (self.next + MSS).min(data_end) > limit {
                // If the peer's window is closed, the timeout probes it.
                self.retransmit_at.get_or_insert_with(|| now + self.congestion.timeout());
                return;
            }
            self.send_from(self.next, now);
        }
    }

    /// Sends the oldest segment that the peer lacks.
    fn send_first(&mut self, now: Duration) {
        self.send_from(self.acknowledged, now);
    }

    fn send_from(&mut self, sequence: u64, now: Duration) {
        let offset = (sequence - self.acknowledged) as usize;
        let data = copy(&self.sending, offset, (MSS as usize).min(self.sending.len() - offset));
        let data_end = sequence + data.len() as u64;
        let kind = match self.state {
            State::Opening => SegmentKind::Syn,
            _ if self.end == Some(data_end) => SegmentKind::Fin,
            _ => SegmentKind::Plain,
        };

        let end = data_end + u64::from(kind != SegmentKind::Plain);
        // The acknowledgement of a repeated segment does not say which copy it answers.
        self.timed = if sequence < self.highest { None } else { self.timed.or(Some((end, now))) };
        self.next = self.next.max(end);
        self.highest = self.highest.max(end);
        self.retransmit_at.get_or_insert_with(|| now + self.congestion.timeout());
        self.emit(kind, sequence, data);
    }

    fn time_out(&mut self, now: Duration) {
        if self.congestion.timeouts >= if self.is_open() { DATA_RETRIES } else { HANDSHAKE_RETRIES } {
            return self.fail(libc::ETIMEDOUT);
        }

        self.congestion.time_out(self.next - self.acknowledged);
        self.next = self.acknowledged;
        self.repairing = None;
        self.retransmit_at = None;
        self.send_first(now);
    }

    fn probe_at(&self) -> Option<Duration> {
        let keep_alive = self.keep_alive.filter(|_| self.is_open() && self.retransmit_at.is_none())?;
        Some(self.last_heard + keep_alive.idle + keep_alive.interval * self.probes)
    }

    fn probe(&mut self) {
        if self.keep_alive.is_some_and(|keep_alive| self.probes >= keep_alive.probes) {
            return self.fail(libc::ETIMEDOUT);
        }

        self.probes += 1;
        self.emit(SegmentKind::Plain, self.acknowledged - 1, Vec::new());
    }

    fn reset(&mut self) {
        if !self.is_closed() && self.expected.is_some() {
            self.emit(SegmentKind::Reset, self.next, Vec::new());
        }
        self.state = State::Closed;
    }

    const fn fail(&mut self, error: Errno) {
        self.state = State::Closed;
        self.error = Some(error);
    }

    fn emit(&mut self, kind: SegmentKind, sequence: u64, data: Vec<u8>) {
        self.acknowledge_at = None;
        self.outgoing.push(Segment { kind, sequence, acknowledged: self.expected, window: self.window(), data });
    }

    fn window(&self) -> u64 {
        BUFFER.saturating_sub(self.received.len()) as u64
    }
}

fn copy(buffer: &VecDeque<u8>, offset: usize, length: usize) -> Vec<u8> {
    let (front, back) = buffer.as_slices();
    let range = |skipped: usize, size: usize| {
        offset.saturating_sub(skipped).min(size)..(offset + length).saturating_sub(skipped).min(size)
    };

    [&front[range(0, front.len())], &back[range(front.len(), back.len())]].concat()
}
