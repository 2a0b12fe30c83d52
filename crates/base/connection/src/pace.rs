//! Keeps the backlog of a thin link out of the buffers of its transport and relays, where nothing can overtake it.
//!
//! The writer puts markers between its frames, and the peer says when it has read each. That gives the link's rate and,
//! as in LEDBAT (RFC 6817), the time that a frame waits on its way. A round trip would include the other direction's wait.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use sinew_wire::{MeshControl, encode_mesh};

use crate::end::End;

/// How long a frame may wait behind others that were written before it, in seconds: on a thin link, and on any link.
const MIN_TARGET: f64 = 0.06;
const MAX_TARGET: f64 = 0.25;

/// From this many bytes per second on, a link gets the longest target. It has to stay busy while either node pauses.
const FAST_RATE: f64 = 10e6;

const FIRST_WINDOW: u64 = 32 << 10;

/// With fewer packets on their way, a transport would notice a loss only by a timeout.
const MIN_WINDOW: u64 = 12 << 10;
const MAX_WINDOW: u64 = 32 << 20;

/// The window of a link that would need longer than [`MAX_TARGET`] for [`MIN_WINDOW`] may shrink to two pieces.
/// Otherwise a backlog would overflow the link's buffer, and the packets of all other connections would be lost too.
const THINNEST_WINDOW: u64 = 2 * MIN_PIECE;

/// About what two packets carry. Each piece costs three small packets for its marker and its acknowledgement.
const MIN_PIECE: u64 = 2_700;

/// The most bytes between two markers, so that a fast link that turns thin is noticed soon.
const MAX_SPACING: u64 = 1 << 20;

/// The delay of the empty link is measured this often, because clocks drift and routes change.
const BASE_LIFE: Duration = Duration::from_secs(30);

/// What a link's pace has measured, for the queue that feeds the link.
#[derive(Debug, Clone, Copy)]
pub struct Capacity {
    /// A frame of more bytes would noticeably delay the frames behind it.
    pub piece: usize,
    /// The link's rate, roughly.
    pub bytes_per_second: f64,
    /// How long written frames have lately waited on their way, in seconds.
    pub wait: f64,
}

/// Limits the bytes that one link to another node has written and the peer has not read.
#[derive(Debug)]
pub struct Pace {
    start: Instant,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    window: u64,
    /// The seconds of traffic that the window was chosen to hold.
    span: f64,
    /// See [`Capacity::wait`].
    wait: f64,
    written: u64,
    /// `written` at the last marker.
    marked: u64,
    read: Progress,
    /// The unanswered markers. Bounded, because only a link that has room writes one.
    markers: VecDeque<Marker>,
    /// The least delay of a marker in seconds, including the offset between the two clocks.
    base: f64,
    base_expires: Instant,
}

/// A position in the link, and when it was reached.
#[derive(Debug, Clone, Copy)]
struct Progress {
    bytes: u64,
    at: Instant,
}

#[derive(Debug)]
struct Marker {
    written: Progress,
    /// What the peer was known to have read then.
    read: Progress,
    is_base: bool,
}

impl Pace {
    /// The pace of a link that opens now.
    pub const fn new(now: Instant) -> Self {
        let state = State {
            window: FIRST_WINDOW,
            span: MIN_TARGET,
            wait: 0.0,
            written: 0,
            marked: 0,
            read: Progress { bytes: 0, at: now },
            markers: VecDeque::new(),
            base: 0.0,
            base_expires: now,
        };
        Self { start: now, state: Mutex::new(state) }
    }

    /// The answer to a marker of the peer.
    pub fn answer(&self, now: Instant) -> MeshControl {
        MeshControl::MarkerRead { at_us: now.saturating_duration_since(self.start).as_micros() as u64 }
    }

    /// Handles the peer's answer. Wake the writer afterwards.
    ///
    /// # Errors
    /// No marker is unanswered.
    pub fn answered(&self, at_us: u64, now: Instant) -> Result<(), End> {
        let mut state = self.state.lock();
        let marker = state.markers.pop_front().ok_or_else(|| End::violation("an answer to no marker"))?;
        let newly_read = marker.written.bytes - state.read.bytes;
        state.read = Progress { bytes: marker.written.bytes, at: now };

        let delay = at_us as f64 / 1e6 - seconds(self.start, marker.written.at);
        if marker.is_base || delay < state.base {
            state.base = delay;
        }

        let waited = delay - state.base;
        let round_trip = (seconds(marker.written.at, now) - waited).max(0.0);
        let rate = (marker.written.bytes - marker.read.bytes) as f64 / seconds(marker.read.at, now).max(1e-6);

        // The repair of a lost packet holds frames back for a round trip, which is no sign of a backlog.
        let target = round_trip.max(MAX_TARGET * rate / FAST_RATE).clamp(MIN_TARGET, MAX_TARGET);
        state.wait = waited.min(target);

        // While little waits, the window at least doubles with each round trip.
        let gain = if waited < target / 4.0 { 2.0 } else { 1.0 };
        let span = gain * round_trip + target;

        // A thin link may let a first burst through at once, so the window grows only with the bytes that were read.
        let least = ((rate * MAX_TARGET) as u64).clamp(THINNEST_WINDOW, MIN_WINDOW);
        let window = ((rate * span) as u64).min(state.window + 4 * newly_read).clamp(least, MAX_WINDOW);

        // A low rate without a wait means only that there was little to send.
        if waited > target || window > state.window {
            // One late answer may be due to a lost packet or a pause, so the window shrinks in steps.
            state.window = window.max(state.window - state.window / 4);
            state.span = span;
        }
        Ok(())
    }

    /// About how many bytes each queue may add to the next write, and the capacity of a link that has a noticeable limit.
    pub(crate) fn room(&self, now: Instant) -> (usize, Option<Capacity>) {
        let state = self.state.lock();
        let room = if state.is_open(now) { state.spacing() as usize } else { 0 };
        let capacity = (state.window < MAX_WINDOW).then(|| Capacity {
            piece: (state.window / 8).max(MIN_PIECE) as usize,
            bytes_per_second: state.window as f64 / state.span,
            wait: state.wait,
        });
        (room, capacity)
    }

    /// Counts a write of whole frames, and adds the markers that are due.
    pub(crate) fn add_markers(&self, chunks: &mut Vec<Bytes>, bytes: usize, now: Instant) {
        let mut state = self.state.lock();
        // The idle time before a burst says nothing about the rate.
        if state.markers.is_empty() && bytes as u64 >= state.spacing() {
            state.read = Progress { bytes: state.written, at: now };
        }

        let is_due = state.written + bytes as u64 - state.marked >= state.spacing() && state.is_open(now);
        if is_due && now >= state.base_expires {
            state.base_expires = now + BASE_LIFE;
            chunks.insert(0, state.mark(true, now));
        }

        state.written += bytes as u64;
        if is_due {
            chunks.push(state.mark(false, now));
        }
    }
}

impl State {
    fn is_open(&self, now: Instant) -> bool {
        match self.markers.len() {
            0 => true,
            // The link has to run empty for the measurement.
            _ if now >= self.base_expires => false,
            // Frames that are larger than the window must not leave the link idle between them.
            1 => true,
            _ => self.written - self.read.bytes < self.window,
        }
    }

    fn spacing(&self) -> u64 {
        (self.window / 8).clamp(MIN_PIECE, MAX_SPACING)
    }

    fn mark(&mut self, is_base: bool, now: Instant) -> Bytes {
        self.marked = self.written;
        self.markers.push_back(Marker { written: Progress { bytes: self.written, at: now }, read: self.read, is_base });

        let mut frame = BytesMut::new();
        encode_mesh(&MeshControl::Marker, &mut frame);
        frame.freeze()
    }
}

fn seconds(from: Instant, to: Instant) -> f64 {
    to.saturating_duration_since(from).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Floods a link with an endless buffer for 100 s. Returns the part of its rate that was used, and the longest wait
    /// of a write after the first 10 s.
    fn flood(bytes_per_second: f64, way_there: f64, way_back: f64) -> (f64, f64) {
        let start = crate::clock::now();
        let at = |seconds| start + Duration::from_secs_f64(seconds);
        let pace = Pace::new(start);
        let mut arrivals = VecDeque::new();
        let mut now = 0.0;
        let mut busy_until = 0.0_f64;
        let mut busy = 0.0;
        let mut longest = 0.0_f64;

        while now < 100.0 {
            let (bytes, _) = pace.room(at(now));
            if bytes == 0 {
                let arrival: f64 = arrivals.pop_front().expect("a closed link awaits an answer");
                now = arrival + way_back;
                pace.answered(((arrival + 1_000.0) * 1e6) as u64, at(now)).expect("was asked");
                continue;
            }

            busy_until = busy_until.max(now);
            if now > 10.0 {
                longest = longest.max(busy_until - now);
            }

            let mut chunks = vec![Bytes::new()];
            pace.add_markers(&mut chunks, bytes, at(now));
            for chunk in chunks {
                if chunk.is_empty() {
                    busy += bytes as f64 / bytes_per_second;
                    busy_until += bytes as f64 / bytes_per_second;
                } else {
                    arrivals.push_back(busy_until + way_there);
                }
            }
        }
        (busy / busy_until, longest)
    }

    #[test]
    fn a_link_is_kept_busy_and_its_buffers_short() {
        for (rate, one_way) in [(250e3, 0.001), (250e3, 0.1), (10e6, 0.3), (1e9, 0.000_1)] {
            let (used, wait) = flood(rate, one_way, one_way);
            assert!(used > 0.9 && wait < 1.5, "{rate} B/s, {one_way} s: {used} used, {wait} s of waiting");
        }
    }

    #[test]
    fn little_waits_in_the_transport_of_a_radio() {
        let (used, wait) = flood(625e3, 0.02, 0.02);
        assert!(used > 0.95 && wait < 0.12, "{used} used, {wait} s of waiting");
    }

    #[test]
    fn little_waits_in_the_buffer_of_a_link_of_128_kilobits() {
        let (used, wait) = flood(16e3, 0.002, 0.002);
        assert!(used > 0.95 && wait < 0.3, "{used} used, {wait} s of waiting");
    }

    #[test]
    fn a_congested_way_back_does_not_close_the_window() {
        let (used, _) = flood(5e6, 0.01, 1.0);
        assert!(used > 0.85, "{used}");
    }
}
